//! Reads of background tasks, which wait for the repair of damaged records.

use kvorum_consensus::RepairError;
use kvorum_mvcc::ReadError;
use kvorum_peer::CoreMember;
use tokio::task::spawn_blocking;

/// Runs `work` on a blocking thread, and again after each repair that it needs. The outer error is that of a repair; it is
/// [`RepairError::Stopped`] also if the thread has not returned.
pub(crate) async fn read_mended<T: Send + 'static>(
    member: &CoreMember,
    mut work: impl Fn() -> Result<T, ReadError> + Send + 'static,
) -> Result<Result<T, ReadError>, RepairError> {
    let mut waiter = member.repairs().waiter();
    loop {
        let read;
        (read, work) =
            spawn_blocking(move || (work(), work)).await.or(Err(RepairError::Stopped))?;
        match read {
            Err(ReadError::Damaged { revision }) => waiter.wait(revision).await?,
            read => return Ok(read),
        }
    }
}
