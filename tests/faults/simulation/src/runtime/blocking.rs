//! Runs blocking code, such as the uploader of backups, as a task of the simulation.
//!
//! The code gets a thread of its own, but only for its stack: the thread runs in the turns of its task, and the simulation's
//! thread stands still meanwhile. So a seed still decides the order of everything.
//!
//! ```text
//!  the simulation:  poll --hands its state over--+                      +--> Pending, other tasks run
//!  the thread:                                   +--> runs until `wait` +
//! ```

use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::{Pin, pin};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::{Context, Poll, Waker};
use std::{cell, thread};

use super::scheduler::Baton;

/// A turn of the thread. Without a waker the task was dropped, and the thread has to unwind.
type Turn = (Baton, Option<Waker>);

/// The result of blocking code. Dropping this ends the code in its current [`wait`], as a kill ends a process.
pub struct Blocking<T> {
    turns: Sender<Turn>,
    returned: Receiver<Baton>,
    result: Receiver<thread::Result<T>>,
    is_done: bool,
}

/// The thread's way to its task.
struct Link {
    turns: Receiver<Turn>,
    returned: Sender<Baton>,
    waker: Waker,
}

/// The payload with which a thread unwinds when its task was dropped.
struct Dropped;

thread_local! {
    static LINK: cell::RefCell<Option<Link>> = const { cell::RefCell::new(None) };
}

/// Runs code that may call [`wait`].
pub fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    let (turn_sender, turns) = channel();
    let (returned, baton_receiver) = channel();
    let (result_sender, result) = channel();
    thread::spawn(move || {
        LINK.set(Some(Link { turns, returned: returned.clone(), waker: Waker::noop().clone() }));
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            await_turn();
            work()
        }));
        // The task is in the middle of its turn, and takes both.
        drop(result_sender.send(outcome));
        drop(LINK.take());
        drop(returned.send(Baton::take()));
    });
    Blocking { turns: turn_sender, returned: baton_receiver, result, is_done: false }
}

/// Blocks until a future is done, while the other tasks run. Only for code in [`blocking`].
pub fn wait<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        let waker = with_link(|link| link.waker.clone());
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        with_link(|link| link.returned.send(Baton::take()).expect("the task is in its turn"));
        await_turn();
    }
}

fn await_turn() {
    let (baton, waker) = with_link(|link| link.turns.recv()).expect("a dropped task gives a turn");
    baton.put();
    match waker {
        Some(waker) => with_link(|link| link.waker = waker),
        None => resume_unwind(Box::new(Dropped)),
    }
}

fn with_link<T>(act: impl FnOnce(&mut Link) -> T) -> T {
    LINK.with_borrow_mut(|link| act(link.as_mut().expect("only blocking code waits")))
}

impl<T> Blocking<T> {
    /// Lets the thread run until it waits or ends.
    fn give_turn(&mut self, waker: Option<Waker>) -> Option<thread::Result<T>> {
        self.turns.send((Baton::take(), waker)).expect("the thread waits for its turn");
        self.returned.recv().expect("the thread returns the simulation").put();
        let result = self.result.try_recv().ok();
        self.is_done = result.is_some();
        result
    }
}

impl<T> Future for Blocking<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        match self.give_turn(Some(context.waker().clone())) {
            None => Poll::Pending,
            Some(Ok(output)) => Poll::Ready(output),
            Some(Err(panic)) => resume_unwind(panic),
        }
    }
}

impl<T> Drop for Blocking<T> {
    fn drop(&mut self) {
        if !self.is_done {
            drop(self.give_turn(None));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use openraft_rt::AsyncRuntime;
    use parking_lot::Mutex;

    use super::*;
    use crate::runtime::{Scheduler, SimRuntime, scheduler};

    #[test]
    fn blocking_code_sees_the_simulated_time_and_ends_with_its_task() {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let noted = seen.clone();
        let count_seconds = move || {
            for _ in 0..5 {
                wait(SimRuntime::sleep(Duration::from_secs(1)));
                noted.lock().push(Duration::from_nanos(scheduler::now()).as_secs());
            }
        };
        let running = async {
            let time_max = Duration::from_millis(3500);
            let has_ended = SimRuntime::timeout(time_max, blocking(count_seconds)).await.is_ok();
            SimRuntime::sleep(Duration::from_secs(10)).await;
            (has_ended, blocking(|| 7).await)
        };
        assert_eq!(Scheduler::new(1).run(running), Ok((false, 7)));
        assert_eq!(Arc::into_inner(seen).map(Mutex::into_inner), Some(vec![1, 2, 3]));
    }
}
