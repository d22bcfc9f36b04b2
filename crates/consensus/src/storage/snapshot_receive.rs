//! Receives a checkpoint from another member, by the message sequence drawn in `snapshot_send`.
//!
//! A member that has a checkpoint asks for only the changes after it, and keeps its segments.
//!
//! A snapshot for which the disk has no space is refused before any of it is sent. The sender offers it again and
//! again, so the member catches up as soon as there is space.
//!
//! Once all chunks are stored, the snapshot is installed even if the connection breaks or the leader changes. The member then
//! needs only an increment.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use kvorum_disk::is_out_of_space;
use kvorum_machine::{Checkpoint, CheckpointReceiver, SnapshotBase};
use kvorum_mvcc::disk_bytes_max;
use kvorum_policy::catch_up::progress;
use kvorum_proto::peer::message::Body;
use kvorum_proto::peer::{self, CatchUpStage};
use kvorum_types::Position;
use openraft::async_runtime::Select2;

use super::checkpoints::Transfers;
use super::snapshot_send::{CHUNK_BYTES, NO_CHUNK, invalid, receive};
use crate::environment::{PipeRx, PipeTx, Runtime, SnapshotSaved};
use crate::peers::messages::{codec, compression};

/// The interval at which a busy receiver sends acknowledgements.
const ACK_INTERVAL: Duration = Duration::from_secs(1);
const _: () =
    assert!(2 * ACK_INTERVAL.as_millis() < super::snapshot_send::IDLE_TIME_MAX.as_millis());

/// A snapshot needs the disk space that its sender reports, plus a margin of `1 / SPARE_DIVISOR`.
const SPARE_DIVISOR: u64 = 8;

/// The time for which a broken transfer can be resumed. Its part takes disk space, and the base of an increment keeps the member
/// from freeing any replaced segment.
const RESUME_TIME_MAX: Duration = Duration::from_secs(60);

/// The received part of a snapshot whose transfer broke off. The next transfer of the same snapshot resumes from there.
#[derive(Default)]
pub(crate) struct Incoming {
    partial: Option<PartialSnapshot>,
    /// The time at which the transfer of `partial` broke off.
    broke_at: Duration,
    /// True after an incremental snapshot was unusable. The next one must be a full snapshot.
    needs_whole: bool,
    /// The number of snapshots in a row that could not be stored although there was space.
    failure_count: u32,
}

/// The chunks of a snapshot that were checked and written.
///
/// - Until the last chunk has come, `receiver` holds whole chunks, and at most `bytes`.
struct PartialSnapshot {
    position: Position,
    bytes: u64,
    /// The state that the snapshot continues. None if it is whole.
    base: Option<SnapshotBase>,
    receiver: CheckpointReceiver,
}

impl Incoming {
    /// One failure may be that of an increment that does not fit.
    pub(crate) fn keeps_failing(&self) -> bool {
        self.failure_count > 1
    }

    fn record_failure(&mut self, error: &io::Error) {
        self.failure_count += u32::from(!is_out_of_space(error.kind()));
    }

    /// Receives a checkpoint, beginning where an earlier transfer of it broke off. The disk must keep `left_bytes` free
    /// beside it.
    pub(crate) async fn receive<R: Runtime>(
        &mut self,
        tx: &mut impl PipeTx,
        rx: &mut impl PipeRx,
        header: &peer::SnapshotHeader,
        left_bytes: u64,
        transfers: &Transfers,
    ) -> io::Result<Checkpoint> {
        let begun = transfers.clock.now();
        let (header, base) = self.agree::<R>(tx, rx, header, transfers).await?;
        let is_increment = base.is_some();
        let mut partial = self.resume(&header, base, left_bytes, transfers).await?;
        loop {
            let received_bytes = partial.receiver.received_bytes();
            debug_assert!(
                received_bytes.is_multiple_of(CHUNK_BYTES as u64)
                    && received_bytes <= partial.bytes,
                "a snapshot of {} bytes resumes at {received_bytes}",
                partial.bytes
            );
            transfers.reception.record(progress(
                CatchUpStage::Transfer,
                received_bytes,
                partial.bytes,
            ));
            let next_number = received_bytes / CHUNK_BYTES as u64;
            let ack = peer::SnapshotAck { next_number, ..peer::SnapshotAck::default() };
            let received = async {
                codec::send(tx, Body::SnapshotAck(ack)).await?;
                receive::<R>(rx).await
            };
            let chunk =
                received.await.and_then(|body| expect_chunk(body, next_number, partial.bytes));
            let chunk = match chunk {
                Ok(chunk) => chunk,
                Err(error) => {
                    // The part received so far is intact, and is retained.
                    self.partial = Some(partial);
                    self.broke_at = transfers.clock.now();
                    return Err(error);
                }
            };
            let last = chunk.last;
            // Set in advance, so that after any error below, an increment is retried as a full snapshot.
            let needed_whole = std::mem::replace(&mut self.needs_whole, is_increment);
            partial =
                write(partial, chunk, transfers).await.inspect_err(|it| self.record_failure(it))?;
            if last {
                let finished = complete::<R, _>(tx, transfers, finish(partial, transfers)).await;
                let (checkpoint, sync_took) = finished.inspect_err(|it| self.record_failure(it))?;
                let took = transfers.clock.now().saturating_sub(begun);
                transfers.observers.report_save(SnapshotSaved { took, sync_took });
                self.needs_whole = false;
                self.failure_count = 0;
                return Ok(checkpoint);
            }
            self.needs_whole = needed_whole;
        }
    }

    /// Asks for an increment if the sender offers one. Returns the header of what it will send, and the base state of
    /// the increment.
    async fn agree<R: Runtime>(
        &self,
        tx: &mut impl PipeTx,
        rx: &mut impl PipeRx,
        offered: &peer::SnapshotHeader,
        transfers: &Transfers,
    ) -> io::Result<(peer::SnapshotHeader, Option<SnapshotBase>)> {
        let position = |header: &peer::SnapshotHeader| Position::new(header.term, header.index);
        let checkpoints = transfers.checkpoints.clone();
        // A resumed transfer must keep its base, or the new chunks would not continue those already written.
        let base = match self.partial.as_ref().filter(|part| part.position == position(offered)) {
            _ if !offered.offers_increment || self.needs_whole => None,
            Some(partial) => partial.base.clone(),
            None => transfers.run(move || checkpoints.snapshot_base()).await?,
        };
        let Some(base) = base else { return Ok((offered.clone(), None)) };
        let ack = peer::SnapshotAck { since_revision: base.revision(), ..Default::default() };
        codec::send(tx, Body::SnapshotAck(ack)).await?;
        match receive::<R>(rx).await? {
            Body::SnapshotHeader(header) if position(&header) == position(offered) => {
                // The sender may be unable to make the increment, and then announces a full snapshot again.
                let base = (header.since_revision != 0).then_some(base);
                Ok((header, base))
            }
            _ => Err(invalid("the peer sent another message instead of a header")),
        }
    }

    async fn resume(
        &mut self,
        header: &peer::SnapshotHeader,
        base: Option<SnapshotBase>,
        left_bytes: u64,
        transfers: &Transfers,
    ) -> io::Result<PartialSnapshot> {
        let position = Position::new(header.term, header.index);
        let bytes = header.bytes;
        let disk_bytes = disk_bytes(header);
        let partial = self.partial.take();
        let checkpoints = transfers.checkpoints.clone();
        // This runs on a worker because it may delete the files of an older transfer, which takes the disk a moment.
        let resume = move || {
            let is_same = |partial: &PartialSnapshot| {
                (partial.position, partial.bytes, partial.base.is_some())
                    == (position, bytes, base.is_some())
            };
            let partial = partial.filter(is_same);
            let received_bytes =
                partial.as_ref().map_or(0, |partial| partial.receiver.received_bytes());
            // A disk that does not report its free space counts as having enough.
            if let Some(available_bytes) = checkpoints.available_bytes() {
                let needed_bytes = needed_bytes(disk_bytes, received_bytes, bytes);
                check_space(needed_bytes, left_bytes, available_bytes)?;
            }
            Ok(partial.unwrap_or_else(|| {
                let receiver = checkpoints.receive(base.clone());
                PartialSnapshot { position, bytes, base, receiver }
            }))
        };
        transfers.run(resume).await?
    }
}

/// The most disk space that a snapshot needs. A segment holds each key twice, so that may be more than the snapshot's length.
pub(crate) fn whole_bytes(header: &peer::SnapshotHeader) -> u64 {
    let of_sender = if header.disk_bytes == 0 { u64::MAX } else { header.disk_bytes };
    needed_bytes(of_sender.min(disk_bytes_max(header.bytes)), 0, header.bytes)
}

/// The disk space that a snapshot takes. Its length stands in if the header has none.
fn disk_bytes(header: &peer::SnapshotHeader) -> u64 {
    if header.disk_bytes == 0 { header.bytes } else { header.disk_bytes.min(header.bytes) }
}

/// The disk space for the rest of a snapshot of `bytes`, which takes `disk_bytes` as a whole.
fn needed_bytes(disk_bytes: u64, received_bytes: u64, bytes: u64) -> u64 {
    let whole = u128::from(disk_bytes) + u128::from(disk_bytes / SPARE_DIVISOR);
    let missing = u128::from(bytes.saturating_sub(received_bytes));
    u64::try_from(whole.saturating_mul(missing) / u128::from(bytes.max(1))).unwrap_or(u64::MAX)
}

fn check_space(needed: u64, left: u64, available: u64) -> io::Result<()> {
    if available < needed.saturating_add(left) {
        let what = format!(
            "not enough disk space for a snapshot: it needs {needed} bytes and must leave {left} free, but only \
             {available} are available"
        );
        return Err(io::Error::new(io::ErrorKind::StorageFull, what));
    }
    Ok(())
}

/// Deletes the received part of a broken transfer, to free its disk space. A transfer in progress keeps its part: it
/// has checked the space for itself.
pub(crate) async fn delete_partial(slot: &IncomingSlot, transfers: &Transfers) {
    let partial = slot.try_lock().ok().and_then(|mut incoming| incoming.partial.take());
    if let Some(partial) = partial {
        // If the worker has stopped, the files are deleted at the next start.
        drop(transfers.run(move || drop(partial)).await);
    }
}

/// Deletes the received part of each broken transfer that is not resumed in time. The sender may be gone for good.
pub(crate) async fn delete_abandoned_partials<R: Runtime>(
    slot: IncomingSlot,
    transfers: Transfers,
) {
    loop {
        R::sleep(RESUME_TIME_MAX / 6).await;
        let now = transfers.clock.now();
        if slot.try_lock().is_ok_and(|incoming| now >= incoming.broke_at + RESUME_TIME_MAX) {
            delete_partial(&slot, &transfers).await;
        }
    }
}

/// The offset in the file at which chunk `number` begins; `None` beyond any file.
pub(crate) fn bytes_before(number: u64) -> Option<u64> {
    number.checked_mul(CHUNK_BYTES as u64)
}

/// Checks that a message is the intact chunk `next_number` of a file with `bytes` bytes.
pub(crate) fn expect_chunk(
    body: Body,
    next_number: u64,
    bytes: u64,
) -> io::Result<peer::SnapshotChunk> {
    let Body::SnapshotChunk(chunk) = body else {
        return Err(invalid("the peer sent another message instead of a chunk"));
    };
    if chunk.number != next_number {
        return Err(invalid("a snapshot chunk is out of order"));
    }
    let chunk_bytes = match chunk.raw_bytes as usize {
        0 => chunk.bytes.len(),
        raw_bytes => raw_bytes,
    };
    let before = bytes_before(next_number)
        .ok_or_else(|| invalid("a snapshot chunk has an impossible number"))?;
    // Only the last chunk may be short: a resumed transfer derives the chunk number from the bytes received.
    let is_whole = chunk_bytes == CHUNK_BYTES;
    let after = before + chunk_bytes as u64;
    if chunk.last != (after == bytes)
        || (!chunk.last && !is_whole)
        || after > bytes
        || chunk_bytes > CHUNK_BYTES
    {
        return Err(invalid("a snapshot chunk has the wrong length"));
    }
    if crc32c::crc32c(&chunk.bytes) != chunk.crc32c {
        return Err(invalid("a snapshot chunk is corrupt"));
    }
    Ok(chunk)
}

async fn write(
    mut partial: PartialSnapshot,
    chunk: peer::SnapshotChunk,
    transfers: &Transfers,
) -> io::Result<PartialSnapshot> {
    let write = move || {
        let bytes = match chunk.raw_bytes as usize {
            0 => chunk.bytes,
            raw_bytes => compression::decompress(&chunk.bytes, raw_bytes)?,
        };
        partial.receiver.write(&bytes).map_err(io::Error::other)?;
        Ok(partial)
    };
    transfers.run(write).await?
}

/// Returns the checkpoint, and the time that it took to sync its segments.
async fn finish(
    partial: PartialSnapshot,
    transfers: &Transfers,
) -> io::Result<(Checkpoint, Duration)> {
    let position = partial.position;
    let Transfers { clock, reception, .. } = transfers.clone();
    reception.record(progress(CatchUpStage::Index, 0, 0));
    let finish = move || {
        let begun = clock.now();
        let mut synced_at = begun;
        let finished = partial.receiver.finish_with(|indexed_count, record_count| {
            if indexed_count == 0 {
                synced_at = clock.now();
            }
            if indexed_count == record_count {
                reception.record(progress(CatchUpStage::Switch, 0, record_count));
            } else {
                reception.record(progress(CatchUpStage::Index, indexed_count, record_count));
            }
        });
        (finished, synced_at.saturating_sub(begun))
    };
    let (finished, sync_took) = transfers.run(finish).await?;
    let checkpoint = finished.map_err(io::Error::other)?;
    if checkpoint.position() != position {
        return Err(invalid("the snapshot has another position than announced"));
    }
    Ok((checkpoint, sync_took))
}

/// Waits for `work`, and tells the sender the progress every second meanwhile.
pub(crate) async fn with_acks<R: Runtime, A: Send>(
    tx: &mut impl PipeTx,
    transfers: &Transfers,
    work: impl Future<Output = A> + Send,
) -> io::Result<A> {
    let mut work = Box::pin(work);
    loop {
        match R::select2(work.as_mut(), R::sleep(ACK_INTERVAL)).await {
            Select2::First(done) => return Ok(done),
            Select2::Second(()) => {
                let progress = transfers.reception.progress();
                let ack =
                    peer::SnapshotAck { next_number: NO_CHUNK, progress, ..Default::default() };
                codec::send(tx, Body::SnapshotAck(ack)).await?;
            }
        }
    }
}

/// Like [`with_acks`], but it completes `work` even if the connection breaks.
pub(crate) async fn complete<R: Runtime, A: Send>(
    tx: &mut impl PipeTx,
    transfers: &Transfers,
    work: impl Future<Output = A> + Send,
) -> A {
    let mut work = pin!(work);
    match with_acks::<R, _>(tx, transfers, work.as_mut()).await {
        Ok(done) => done,
        Err(_broken) => work.await,
    }
}

/// Asks a peer for a snapshot that reaches `index_min`, and returns the header of the one that it offers.
pub(crate) async fn request<R: Runtime>(
    tx: &mut impl PipeTx,
    rx: &mut impl PipeRx,
    index_min: u64,
) -> io::Result<peer::SnapshotHeader> {
    codec::send(tx, Body::SnapshotRequest(peer::SnapshotRequest { index_min })).await?;
    match receive::<R>(rx).await? {
        Body::SnapshotHeader(header) => Ok(header),
        Body::SnapshotAck(ack) => Err(io::Error::other(ack.refusal)),
        _ => Err(invalid("the peer sent no snapshot")),
    }
}

/// Ends the transfer of a requested snapshot. The sender only needs this to close the connection.
pub(crate) async fn confirm(tx: &mut impl PipeTx) {
    drop(codec::send(tx, installed(None)).await);
}

/// The last acknowledgement of a transfer.
pub(crate) fn installed(vote: Option<peer::Vote>) -> Body {
    // Senders before 0.5.0 would take a chunk number of 0 for the progress of the transfer, and fail it as too slow.
    let next_number = NO_CHUNK;
    Body::SnapshotAck(peer::SnapshotAck {
        installed: true,
        vote,
        next_number,
        ..Default::default()
    })
}

/// Tells the sender why its snapshot is refused.
pub(crate) async fn refuse(tx: &mut impl PipeTx, reason: String) {
    let ack = peer::SnapshotAck { refusal: reason, ..peer::SnapshotAck::default() };
    // Sending fails if the sender has gone away.
    drop(codec::send(tx, Body::SnapshotAck(ack)).await);
}

/// The received part of a snapshot. Its lock lets in one transfer at a time.
pub(crate) type IncomingSlot = Arc<tokio::sync::Mutex<Incoming>>;

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: a follower deleted its state for a snapshot of long keys, which then did not fit.
    #[test]
    fn a_snapshot_may_take_more_than_its_length() {
        let header =
            |disk_bytes| peer::SnapshotHeader { bytes: 1000, disk_bytes, ..Default::default() };
        assert!((1900..2200).contains(&whole_bytes(&header(1900))));
        assert!((300..400).contains(&whole_bytes(&header(300))), "it is compressed");
        assert_eq!(whole_bytes(&header(0)), whole_bytes(&header(90_000)));
    }

    #[test]
    fn a_snapshot_needs_space_for_the_segments_that_are_missing() {
        assert_eq!(needed_bytes(800, 0, 4_000), 900);
        assert_eq!(needed_bytes(800, 1_000, 4_000), 675, "a part was received before");
        assert_eq!(needed_bytes(u64::MAX, 0, 1), u64::MAX);
        assert!(check_space(2_100, 100, 2_200).is_ok());
        let refused = check_space(2_100, 100, 2_199).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::StorageFull);
        let text = "not enough disk space for a snapshot: it needs 2100 bytes and must leave 100 free, but only \
                    2199 are available";
        assert_eq!(refused.to_string(), text);
        assert!(check_space(u64::MAX, u64::MAX, u64::MAX - 1).is_err());
    }
}
