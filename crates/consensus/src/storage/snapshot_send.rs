//! Sends a checkpoint to another member, by the protocol in `docs/formats/peer.md`.
//!
//! ```text
//! sender                              receiver
//!   header ------------------------>
//!          <------------------------ ack: has the state up to a revision      (only if both know increments)
//!   header, of what follows it ---->
//!          <------------------------ ack: wants chunk n (what an earlier transfer left)
//!   chunk n, n+1, .. (a few ahead) >
//!          <------------------------ ack: wants chunk m
//!          <------------------------ ack with its progress, every second while it installs
//!          <------------------------ ack: installed
//! ```
//!
//! The snapshot is encoded from the checkpoint's segments, which cannot be freed meanwhile. So a transfer is aborted if
//! the receiver is too slow (see below), or if newer checkpoints have replaced this one and the disk gets full. The
//! receiver keeps what it has by then, and resumes from there if it is offered the same snapshot again.
//!
//! Every record is verified before it is sent. A corrupt one fails the transfer, and the next checkpoint has it repaired.
//!
//! # Slow receivers
//!
//! A large snapshot may take hours, so no fixed deadline fits it. The sender checks the receiver's progress instead:
//!
//! | stage | progress | minimum rate |
//! |---|---|---|
//! | transfer | bytes acknowledged | 30 KiB/s, over 30 s |
//! | index | records indexed | 1,000 a second, over a minute |
//! | switch | its end | 20,000 records a second, after a first minute |

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kvorum_machine::{CheckpointError, CheckpointInfo, CheckpointReader};
use kvorum_policy::catch_up::progress;
use kvorum_proto::peer::message::Body;
use kvorum_proto::peer::{self, CatchUpProgress, CatchUpStage};
use kvorum_types::MemberId;
use parking_lot::Mutex;

use super::applier::ApplierHandle;
use super::catch_ups::Offer;
use super::checkpoints::Transfers;
use super::min_rate::{RateMeter, TooSlow};
use crate::environment::{MESSAGE_BYTES_MAX, PipeRx, PipeTx, Runtime};
use crate::peers::messages::{Vote, codec, compression};

/// The size of every chunk but the last.
pub(crate) const CHUNK_BYTES: usize = 256 * 1024;
const _: () = assert!(CHUNK_BYTES < MESSAGE_BYTES_MAX, "a chunk is sent as one message");
/// The most chunks that are sent before the receiver acknowledges them.
const CHUNKS_AHEAD_MAX: u64 = 8;
/// The longest time without a message from the other side before the transfer is aborted.
pub(crate) const IDLE_TIME_MAX: Duration = Duration::from_secs(10);
/// The chunk number in the acknowledgements of a receiver that expects no chunk now.
pub(super) const NO_CHUNK: u64 = u64::MAX;

/// The lowest rate of the transfer, counting only the time spent waiting for the receiver. It is a quarter of 1 Mbit/s, because
/// a link that narrow also carries entries, and perhaps a snapshot for another member.
const BYTES_PER_SECOND_MIN: u64 = 30 * 1024;
const TRANSFER_WINDOW: Duration = Duration::from_secs(30);

/// The lowest rate of indexing, about a thousandth of the usual one. The window also covers the sync of the last segment, and
/// the reading of one key table, during which no record is indexed.
const INDEXED_PER_SECOND_MIN: u64 = 1_000;
const INSTALL_WINDOW: Duration = Duration::from_secs(60);

/// The lowest rate of the switch. It visits only keys with a lease or a quota, but those may be all.
const SWITCHED_PER_SECOND_MIN: u64 = 20_000;

/// The header of a snapshot, and its bytes.
type Opened = (peer::SnapshotHeader, Arc<Mutex<CheckpointReader>>);

/// A checkpoint to send.
pub(crate) struct Source<'a> {
    transfers: &'a Transfers,
    /// The applier, which is asked for a new checkpoint if the manifest of this one is corrupt.
    applier: &'a ApplierHandle,
    info: CheckpointInfo,
    offer: Offer<'a>,
}

impl<'a> Source<'a> {
    /// Begins the catch-up of a member: from now on, the log after the checkpoint is retained.
    pub(crate) fn new(
        to: MemberId,
        info: CheckpointInfo,
        transfers: &'a Transfers,
        applier: &'a ApplierHandle,
    ) -> Source<'a> {
        let offer = transfers.catch_ups.offer(to, info.position.index);
        Source { transfers, applier, info, offer }
    }

    /// Begins the snapshot, with only the changes after `since` if that is possible.
    async fn open(&self, since: Option<i64>, vote: Option<&Vote>) -> io::Result<Opened> {
        let checkpoints = self.transfers.checkpoints.clone();
        let info = self.info.clone();
        let reader = self.transfers.run(move || checkpoints.read(&info, since)).await?;
        // Without a new checkpoint, every retry would read the same corrupt manifest.
        if reader.as_ref().is_err_and(CheckpointError::is_corruption) {
            self.applier.want_checkpoint();
        }
        let reader = reader.map_err(io::Error::other)?;
        let membership = self.info.membership.as_ref();
        let header = peer::SnapshotHeader {
            vote: vote.map(codec::vote_to_wire),
            index: self.info.position.index,
            term: self.info.position.term,
            membership: membership.map(|(_, bytes)| bytes.clone()).unwrap_or_default(),
            membership_at: membership.map(|(position, _)| codec::position_to_wire(*position)),
            bytes: reader.bytes(),
            offers_increment: since.is_none(),
            since_revision: reader.since().unwrap_or(0),
            disk_bytes: reader.disk_bytes(),
        };
        Ok((header, Arc::new(Mutex::new(reader))))
    }

    /// Reads a chunk, compressed if that makes it shorter.
    async fn read(
        &self,
        reader: &Arc<Mutex<CheckpointReader>>,
        number: u64,
    ) -> io::Result<peer::SnapshotChunk> {
        let reader = reader.clone();
        let read = move || {
            let raw = reader.lock().read_at(number * CHUNK_BYTES as u64, CHUNK_BYTES)?;
            let compressed = compression::compress(&raw);
            Ok::<_, CheckpointError>((raw, compressed))
        };
        let (raw, compressed) = self.transfers.run(read).await?.map_err(io::Error::other)?;
        let raw_bytes = if compressed.is_some() { raw.len() } else { 0 };
        let mut sent = self.transfers.sent.lock();
        sent.bytes += raw.len() as u64;
        let bytes = compressed.unwrap_or(raw);
        sent.sent_bytes += bytes.len() as u64;
        let crc32c = crc32c::crc32c(&bytes);
        let raw_bytes = u32::try_from(raw_bytes).unwrap_or(u32::MAX);
        Ok(peer::SnapshotChunk { number, crc32c, bytes, last: false, raw_bytes })
    }
}

/// Sends a snapshot, and returns the receiver's last acknowledgement. A leader sends its `vote`, and the acknowledgement
/// then has the receiver's. A snapshot that the receiver has requested is sent without one.
pub(crate) async fn transfer<R: Runtime>(
    mut tx: impl PipeTx,
    mut rx: impl PipeRx,
    source: Source<'_>,
    vote: Option<&Vote>,
) -> io::Result<peer::SnapshotAck> {
    // Offer the whole snapshot. A receiver that has an earlier state asks for the increment, and gets a second header.
    let mut since = None;
    let (bytes, reader, ack) = loop {
        let (header, reader) = source.open(since, vote).await?;
        let bytes = header.bytes;
        codec::send(&mut tx, Body::SnapshotHeader(header)).await?;
        let ack = receive_ack::<R>(&mut rx).await?;
        if since.is_some() || ack.since_revision == 0 {
            break (bytes, reader, ack);
        }
        since = Some(ack.since_revision);
    };
    let (mut ack, mut rate) =
        send_chunks::<R>(&mut tx, &mut rx, &source, (bytes, reader), ack).await?;
    // The reader is gone, so the installation keeps no segment of this member.
    while !ack.installed {
        source.offer.record(ack.progress.unwrap_or(progress(CatchUpStage::Index, 0, 0)));
        if let Some(progress) = ack.progress {
            rate.check(progress, source.transfers.clock.now())?;
        }
        ack = receive_ack::<R>(&mut rx).await?;
    }
    source.offer.begin_replay();
    Ok(ack)
}

/// Keeps a few chunks in flight, from the one that the receiver wants first. Returns its first acknowledgement after the last one.
async fn send_chunks<R: Runtime>(
    tx: &mut impl PipeTx,
    rx: &mut impl PipeRx,
    source: &Source<'_>,
    (bytes, reader): (u64, Arc<Mutex<CheckpointReader>>),
    mut ack: peer::SnapshotAck,
) -> io::Result<(peer::SnapshotAck, ReceiverRate)> {
    let clock = &source.transfers.clock;
    let chunk_count = bytes.div_ceil(CHUNK_BYTES as u64).max(1);
    let stored = |number: u64| progress(CatchUpStage::Transfer, number * CHUNK_BYTES as u64, bytes);
    let wants_chunk = |ack: &peer::SnapshotAck| !ack.installed && ack.next_number < chunk_count;
    // A receiver that has to delete its state first wants no chunk until it has.
    let mut rate = ReceiverRate::new(stored(0), clock.now());
    while !ack.installed && !wants_chunk(&ack) {
        rate.check(stored(0), clock.now())?;
        ack = receive_ack::<R>(rx).await?;
    }
    let mut number = ack.next_number.min(chunk_count);
    rate = ReceiverRate::new(stored(number), clock.now());
    while wants_chunk(&ack) {
        source.offer.record(stored(ack.next_number));
        if source.transfers.should_drop(&source.info) {
            return Err(io::Error::other("the disk is full, and a newer snapshot replaces this"));
        }
        if number < chunk_count.min(ack.next_number + CHUNKS_AHEAD_MAX) {
            // Time spent on this member's disk must not count against the receiver's rate.
            rate.meter.pause(clock.now());
            let mut chunk = source.read(&reader, number).await?;
            rate.meter.resume(clock.now());
            chunk.last = number + 1 == chunk_count;
            codec::send(tx, Body::SnapshotChunk(chunk)).await?;
            number += 1;
        } else {
            ack = receive_ack::<R>(rx).await?;
            if wants_chunk(&ack) {
                rate.check(stored(ack.next_number), clock.now())?;
            }
        }
    }
    Ok((ack, rate))
}

async fn receive_ack<R: Runtime>(rx: &mut impl PipeRx) -> io::Result<peer::SnapshotAck> {
    match receive::<R>(rx).await? {
        Body::SnapshotAck(ack) if ack.refusal.is_empty() => Ok(ack),
        Body::SnapshotAck(ack) => Err(io::Error::other(ack.refusal)),
        _ => Err(invalid("the peer sent another message instead of an ack")),
    }
}

/// Receives the next message of a transfer.
pub(crate) async fn receive<R: Runtime>(rx: &mut impl PipeRx) -> io::Result<Body> {
    let timed_out = |_| io::Error::from(io::ErrorKind::TimedOut);
    let message = R::timeout(IDLE_TIME_MAX, rx.receive()).await.map_err(timed_out)??;
    let message = message.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
    let (_, body) = codec::decode(message)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok(body)
}

pub(super) fn invalid(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// The check of one receiver.
///
/// - `stage` never goes back, so a receiver cannot begin a new window by itself.
struct ReceiverRate {
    stage: CatchUpStage,
    meter: RateMeter,
}

impl ReceiverRate {
    /// Begins to measure the stage that `progress` is in.
    fn new(progress: CatchUpProgress, now: Duration) -> ReceiverRate {
        let stage = progress.stage();
        let (per_second, window) = match stage {
            CatchUpStage::Transfer => (BYTES_PER_SECOND_MIN, TRANSFER_WINDOW),
            CatchUpStage::Index => (INDEXED_PER_SECOND_MIN, INSTALL_WINDOW),
            // Nothing is reported as done, so the first window is the last.
            CatchUpStage::Switch | CatchUpStage::Replay | CatchUpStage::Unspecified => {
                let work_time = Duration::from_secs(progress.total / SWITCHED_PER_SECOND_MIN);
                (SWITCHED_PER_SECOND_MIN, INSTALL_WINDOW + work_time)
            }
        };
        ReceiverRate {
            stage,
            meter: RateMeter::starting_at(progress.done, per_second, window, now),
        }
    }

    /// Fails if the receiver is below the minimum rate of its stage.
    fn check(&mut self, progress: CatchUpProgress, now: Duration) -> io::Result<()> {
        if progress.stage() > self.stage {
            *self = ReceiverRate::new(progress, now);
        }
        self.meter.check(now, progress.done).map_err(|TooSlow { taken_count, waited }| {
            let work = match self.stage {
                CatchUpStage::Transfer => format!("{taken_count} bytes"),
                CatchUpStage::Index => format!("{taken_count} records indexed"),
                _ => "no switch to the new state".to_owned(),
            };
            let what = format!("the receiver is too slow: {work} in {} s", waited.as_secs());
            io::Error::new(io::ErrorKind::TimedOut, what)
        })
    }
}

#[cfg(test)]
mod tests {
    use kvorum_policy::catch_up::progress;

    use super::CatchUpStage::{Index, Switch, Transfer};
    use super::*;

    const RECORD_COUNT: u64 = 100_000_000;

    /// The second within a day at which a receiver with this rate is dropped, and the reason.
    fn dropped(stage: CatchUpStage, per_second: u64) -> Option<(u64, String)> {
        let mut rate = ReceiverRate::new(progress(Transfer, 0, 1), Duration::ZERO);
        (0..24 * 3600).find_map(|second| {
            let progress = progress(stage, second * per_second, RECORD_COUNT);
            Some((second, rate.check(progress, Duration::from_secs(second)).err()?.to_string()))
        })
    }

    #[test]
    fn a_receiver_is_dropped_only_below_the_rate_of_its_stage() {
        let slow = |second, work: &str| Some((second, format!("the receiver is too slow: {work}")));
        assert_eq!(dropped(Transfer, 30 * 1024), None);
        assert_eq!(dropped(Transfer, 30_000), slow(30, "900000 bytes in 30 s"));
        assert_eq!(dropped(Index, 1_000), None);
        assert_eq!(dropped(Index, 999), slow(60, "59940 records indexed in 60 s"));
        assert_eq!(dropped(Switch, 0), slow(5060, "no switch to the new state in 5060 s"));
    }

    #[test]
    fn bytes_of_an_earlier_transfer_do_not_count() {
        let resumed = progress(Transfer, 1 << 30, 1 << 31);
        let mut rate = ReceiverRate::new(resumed, Duration::ZERO);
        assert!(rate.check(resumed, TRANSFER_WINDOW).is_err());
    }
}
