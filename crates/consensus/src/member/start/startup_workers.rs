//! Runs the workers that a start needs before the member has threads for them.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use kvorum_wal::{Done, Reader, Writer};
use tokio::sync::oneshot;

use crate::environment::{Runtime, Step};
use crate::storage::Checkpointer;

/// The longest pause between two turns of the workers while something else is awaited. The end of that wait wakes them
/// at once; only requests from other tasks may be delayed by this.
const REST: Duration = Duration::from_millis(2);

type Resting = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The workers that are needed before the member runs, stepped by hand.
pub(crate) struct StartupWorkers {
    pub(crate) writer: Writer,
    pub(crate) reader: Reader,
    pub(crate) checkpointer: Option<Checkpointer>,
    rest: fn() -> Resting,
}

impl StartupWorkers {
    pub(crate) fn new<R: Runtime>(writer: Writer, reader: Reader) -> StartupWorkers {
        StartupWorkers { writer, reader, checkpointer: None, rest: || Box::pin(R::sleep(REST)) }
    }

    /// Steps each worker once. True if any of them did something.
    fn turn(&mut self) -> io::Result<bool> {
        let written = self.writer.step()?;
        // Segments to be removed can wait until the member runs.
        let read = self.reader.step(Duration::ZERO);
        let checkpointer = self.checkpointer.as_mut();
        let stepped = checkpointer.is_some_and(|worker| worker.step() == Step::Again);
        Ok(!written.idle || !read.idle || stepped)
    }

    /// Submits a write to the log, and waits until it is durable.
    pub(crate) async fn write(&mut self, submit: impl FnOnce(Done)) -> io::Result<()> {
        let (done_tx, done) = oneshot::channel();
        submit(Box::new(move |done| drop(done_tx.send(done))));
        self.drive(done).await?.map_err(io::Error::other)?
    }

    /// Runs `future` to its end, and steps the workers meanwhile.
    pub(crate) async fn drive<F: Future + Send>(&mut self, future: F) -> io::Result<F::Output> {
        let mut future = Box::pin(future);
        let mut resting: Option<Resting> = None;
        poll_fn(|context| {
            loop {
                if let Poll::Ready(output) = future.as_mut().poll(context) {
                    return Poll::Ready(Ok(output));
                }
                match self.turn() {
                    Ok(true) => {}
                    // The future waits for a connection or a timer. The workers may get something to do meanwhile.
                    Ok(false) => match resting.get_or_insert_with(self.rest).as_mut().poll(context)
                    {
                        Poll::Ready(()) => resting = None,
                        Poll::Pending => return Poll::Pending,
                    },
                    Err(error) => return Poll::Ready(Err(error)),
                }
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use kvorum_disk::FaultyDisk;
    use kvorum_types::{ClusterId, MemberId};
    use kvorum_wal::Wal;

    use super::*;
    use crate::environment::TokioRuntime;

    /// Regression test: a member that fetched its state at its start kept a CPU core busy all the while.
    #[test]
    fn the_workers_rest_while_something_else_is_waited_for() {
        let (disk, options) = (Arc::new(FaultyDisk::new()), kvorum_wal::Options::default());
        let Wal { writer, reader, .. } =
            kvorum_wal::open(disk, Path::new("/wal"), ClusterId(1), MemberId(1), options)
                .expect("an empty log");
        let mut startup = StartupWorkers::new::<TokioRuntime>(writer, reader);
        let checks = TokioRuntime::new(1).block_on(async {
            let (mut checks, mut waited) = (0, Box::pin(TokioRuntime::sleep(20 * REST)));
            let waiting = poll_fn(|context| {
                checks += 1;
                waited.as_mut().poll(context)
            });
            startup.drive(waiting).await.expect("the log works");
            checks
        });
        // There are fewer polls if the machine pauses.
        assert!(checks <= 40, "polled {checks} times");
    }
}
