//! Receives a checkpoint from another member, by the message sequence drawn in `snapshot_send`.
//!
//! A snapshot for which the disk has no space is refused before any of it is sent. The sender offers it again and
//! again, so the member catches up as soon as there is space.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kvorum_machine::{Checkpoint, CheckpointError, CheckpointReceiver};
use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::Position;
use openraft::async_runtime::Select2;

use super::checkpoints::Transfers;
use super::snapshot_send::{CHUNK_BYTES, receive};
use crate::environment::{PipeRx, PipeTx, Runtime};
use crate::messages::{codec, compression};

/// The interval at which a busy receiver sends acknowledgements.
const ACK_INTERVAL: Duration = Duration::from_secs(1);
const _: () = assert!(2 * ACK_INTERVAL.as_millis() < super::snapshot_send::SILENCE_MAX.as_millis());

/// The disk space that a snapshot needs until the store that it replaces is gone, in halves of the snapshot's length:
/// its own file, and a new store that is a quarter longer, with some to spare.
const ROOM_HALVES: u64 = 5;

/// The received part of a snapshot whose transfer broke off. The next transfer of the same snapshot goes on from there.
#[derive(Default)]
pub(crate) struct Incoming {
    partial: Option<PartialSnapshot>,
}

/// The chunks of a snapshot that were checked and written.
///
/// - Until the last chunk has come, `receiver` holds whole chunks, and at most `bytes`.
struct PartialSnapshot {
    position: Position,
    bytes: u64,
    receiver: CheckpointReceiver,
}

/// Receives a checkpoint, beginning where an earlier transfer of it broke off. The disk must keep `left_bytes` free
/// beside it.
pub(crate) async fn receive_checkpoint<R: Runtime>(
    tx: &mut impl PipeTx,
    rx: &mut impl PipeRx,
    header: &peer::SnapshotHeader,
    left_bytes: u64,
    transfers: &Transfers,
    incoming: &mut Incoming,
) -> io::Result<Checkpoint> {
    let position = Position::new(header.term, header.index);
    let mut partial = incoming.resume(position, header.bytes, left_bytes, transfers).await?;
    loop {
        let received_bytes = partial.receiver.received_bytes();
        debug_assert!(
            received_bytes.is_multiple_of(CHUNK_BYTES as u64) && received_bytes <= partial.bytes,
            "a snapshot of {} bytes resumes at {received_bytes}",
            partial.bytes
        );
        let next_number = received_bytes / CHUNK_BYTES as u64;
        let ack = peer::SnapshotAck { next_number, ..peer::SnapshotAck::default() };
        let received = async {
            tx.send(&[codec::encode(0, Body::SnapshotAck(ack))]).await?;
            receive::<R>(rx).await
        };
        let chunk = received.await.and_then(|body| expect_chunk(body, next_number, partial.bytes));
        let chunk = match chunk {
            Ok(chunk) => chunk,
            Err(error) => {
                // The part received so far is intact, and is kept.
                incoming.partial = Some(partial);
                return Err(error);
            }
        };
        let last = chunk.last;
        partial = write(partial, chunk, transfers).await?;
        if last {
            return with_acks::<R, _>(tx, finish(partial, transfers)).await?;
        }
    }
}

impl Incoming {
    async fn resume(
        &mut self,
        position: Position,
        bytes: u64,
        left_bytes: u64,
        transfers: &Transfers,
    ) -> io::Result<PartialSnapshot> {
        let (partial, checkpoints) = (self.partial.take(), transfers.checkpoints.clone());
        // This runs on a worker because it may delete the file of an older transfer, which takes the disk a moment.
        let resume = move || {
            let partial =
                partial.filter(|partial| (partial.position, partial.bytes) == (position, bytes));
            let received_bytes =
                partial.as_ref().map_or(0, |partial| partial.receiver.received_bytes());
            // A disk that does not report its free space counts as having enough.
            if let Some(available_bytes) = checkpoints.available_bytes() {
                check_room(bytes, received_bytes, left_bytes, available_bytes)?;
            }
            match partial {
                Some(partial) => Ok(partial),
                None => {
                    let receiver = checkpoints.receive().map_err(io::Error::other)?;
                    Ok(PartialSnapshot { position, bytes, receiver })
                }
            }
        };
        transfers.run(resume).await?
    }
}

fn check_room(bytes: u64, received: u64, left: u64, available: u64) -> io::Result<()> {
    let needed = (bytes / 2).saturating_mul(ROOM_HALVES).saturating_sub(received);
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
        // If the worker has stopped, the file is deleted at the next start.
        drop(transfers.run(move || drop(partial)).await);
    }
}

fn invalid(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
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
        return Err(invalid("a snapshot chunk is damaged"));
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

async fn finish(partial: PartialSnapshot, transfers: &Transfers) -> io::Result<Checkpoint> {
    let position = partial.position;
    let finished: Result<Checkpoint, CheckpointError> =
        transfers.run(move || partial.receiver.finish()).await?;
    let checkpoint = finished.map_err(io::Error::other)?;
    if checkpoint.position() != position {
        return Err(invalid("the snapshot has another position than announced"));
    }
    Ok(checkpoint)
}

/// Waits for `work`, and acknowledges every second that it is still running, so that the sender does not give up.
pub(crate) async fn with_acks<R: Runtime, A: Send>(
    tx: &mut impl PipeTx,
    work: impl Future<Output = A> + Send,
) -> io::Result<A> {
    let mut work = Box::pin(work);
    loop {
        match R::select2(work.as_mut(), R::sleep(ACK_INTERVAL)).await {
            Select2::First(done) => return Ok(done),
            Select2::Second(()) => {
                let ack = peer::SnapshotAck { next_number: u64::MAX, ..Default::default() };
                tx.send(&[codec::encode(0, Body::SnapshotAck(ack))]).await?;
            }
        }
    }
}

/// Tells the sender why its snapshot is refused.
pub(crate) async fn refuse(tx: &mut impl PipeTx, reason: String) {
    let ack = peer::SnapshotAck { refusal: reason, ..peer::SnapshotAck::default() };
    // Sending fails if the sender has gone away.
    drop(tx.send(&[codec::encode(0, Body::SnapshotAck(ack))]).await);
}

/// The received part of a snapshot. Its lock lets in one transfer at a time.
pub(crate) type IncomingSlot = Arc<tokio::sync::Mutex<Incoming>>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_needs_space_for_its_file_and_a_new_store() {
        assert!(check_room(1_000, 0, 0, 2_500).is_ok());
        assert!(check_room(1_000, 400, 100, 2_200).is_ok(), "a part was received before");
        let refused = check_room(1_000, 400, 100, 2_199).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::StorageFull);
        let text = "not enough disk space for a snapshot: it needs 2100 bytes and must leave 100 free, but only \
                    2199 are available";
        assert_eq!(refused.to_string(), text);
        assert!(check_room(u64::MAX, 0, u64::MAX, u64::MAX - 1).is_err());
    }
}
