//! The clock that tasks see, which is that of their group.

use std::fmt;
use std::future::Future;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use openraft_rt::Instant;

use super::GroupId;
use super::scheduler;

/// A time on a group's clock, in nanoseconds.
///
/// It remembers the group, because a simulated client calls into a member from a task of its own. A time that the member has
/// taken must then still be measured on the member's clock.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct SimInstant(pub u64, GroupId);

/// The time on the clock of the running task's group.
pub(super) fn now_here() -> SimInstant {
    SimInstant(scheduler::shown_here(), scheduler::here())
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

impl Instant for SimInstant {
    fn now() -> SimInstant {
        now_here()
    }

    fn elapsed(&self) -> Duration {
        scheduler::shown(self.1).saturating_sub(Duration::from_nanos(self.0))
    }
}

impl Add<Duration> for SimInstant {
    type Output = SimInstant;

    fn add(self, duration: Duration) -> SimInstant {
        SimInstant(self.0.saturating_add(nanos(duration)), self.1)
    }
}

impl AddAssign<Duration> for SimInstant {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub<Duration> for SimInstant {
    type Output = SimInstant;

    fn sub(self, duration: Duration) -> SimInstant {
        SimInstant(self.0.saturating_sub(nanos(duration)), self.1)
    }
}

impl SubAssign<Duration> for SimInstant {
    fn sub_assign(&mut self, duration: Duration) {
        *self = *self - duration;
    }
}

impl Sub<SimInstant> for SimInstant {
    type Output = Duration;

    fn sub(self, other: SimInstant) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(other.0))
    }
}

/// A future that ends when its group's clock shows the deadline.
#[derive(Debug)]
pub struct Sleep {
    deadline: SimInstant,
    /// The timer, once the future was polled.
    timer: Option<(u64, u64)>,
}

impl Sleep {
    /// Sleeps until this time.
    pub fn until(deadline: SimInstant) -> Sleep {
        Sleep { deadline, timer: None }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if now_here().0 >= self.deadline.0 {
            return Poll::Ready(());
        }
        let before = self.timer.take();
        self.timer = Some(scheduler::set_timer(self.deadline.0, before, context.waker().clone()));
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(timer) = self.timer {
            scheduler::forget_timer(timer);
        }
    }
}

/// The error for a future that was not ready before its deadline.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Elapsed;

impl fmt::Display for Elapsed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the deadline has passed")
    }
}

/// A future with a deadline.
#[derive(Debug)]
pub struct Timeout<F> {
    future: Pin<Box<F>>,
    sleep: Sleep,
}

impl<F> Timeout<F> {
    /// Limits `future` to the time before `deadline`.
    pub fn new(deadline: SimInstant, future: F) -> Timeout<F> {
        Timeout { future: Box::pin(future), sleep: Sleep::until(deadline) }
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Poll::Ready(output) = self.future.as_mut().poll(context) {
            return Poll::Ready(Ok(output));
        }
        Pin::new(&mut self.sleep).poll(context).map(|()| Err(Elapsed))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use openraft_rt::AsyncRuntime;
    use tokio::sync::oneshot;

    use super::*;
    use crate::runtime::{Scheduler, SimRuntime};

    #[test]
    fn a_client_that_calls_into_a_member_measures_on_the_members_clock() {
        let running = async {
            SimRuntime::sleep(Duration::from_secs(20)).await;
            let member = scheduler::new_group();
            scheduler::set_clock(member, Duration::ZERO, 1_000);
            let (start_tx, start_rx) = oneshot::channel();
            scheduler::spawn_in(
                member,
                async { start_tx.send(SimInstant::now()).unwrap() }.boxed(),
            );
            let start = start_rx.await.unwrap();
            SimRuntime::sleep(Duration::from_millis(1_500)).await;
            start.elapsed().as_secs()
        };
        assert_eq!(Scheduler::new(1).run(running), Ok(1));
    }
}
