//! Sends a checkpoint to another member, by the protocol in `docs/formats/peer.md`.
//!
//! ```text
//! sender                              receiver
//!   header ------------------------>
//!          <------------------------ ack: wants chunk n (what an earlier transfer left)
//!   chunk n, n+1, .. (a few ahead) >
//!          <------------------------ ack: wants chunk m
//!          <------------------------ ack, every second while it verifies and installs
//!          <------------------------ ack: installed
//! ```
//!
//! The file being sent cannot be deleted meanwhile. So a transfer is given up if the receiver takes it too slowly, or
//! if newer checkpoints have replaced the file and the disk gets full. The receiver keeps what it has by then, and goes
//! on from there if it is offered the same snapshot again.
//!
//! A receiver that refuses a snapshot after receiving all of it may have found it damaged, by a failing disk here. Then
//! the file is read again here. If it is damaged, it is sent to no other member, and a new checkpoint is written.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kvorum_machine::{CheckpointError, CheckpointInfo, CheckpointReader};
use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use openraft::storage::Snapshot;
use openraft::vote::leader_id_std::CommittedLeaderId;

use super::applier::ApplierHandle;
use super::checkpoints::{SnapshotData, Transfers};
use super::min_rate::{MinRate, RateMeter};
use crate::environment::{Environment, MESSAGE_BYTES_MAX, PipeRx, PipeTx, Runtime, Rx, Tx};
use crate::messages::{Node, Vote, codec, compression};

/// The size of every chunk but the last.
pub(crate) const CHUNK_BYTES: usize = 256 * 1024;
const _: () = assert!(CHUNK_BYTES < MESSAGE_BYTES_MAX, "a chunk is sent as one message");
/// The most chunks that are sent before the receiver acknowledges them.
const CHUNKS_AHEAD_MAX: u64 = 8;
/// The longest silence of the other side before the transfer is given up.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The lowest rate at which a receiver may take a snapshot, counting only the time spent waiting for it.
const RATE_MIN: MinRate = MinRate { bytes_per_second: 200 * 1024, window: Duration::from_secs(30) };

/// A checkpoint to send.
pub(crate) struct Source {
    transfers: Transfers,
    /// The applier, which is asked for a new checkpoint if this one is damaged.
    applier: ApplierHandle,
    info: CheckpointInfo,
}

impl Source {
    pub(crate) fn new(
        transfers: &Transfers,
        applier: &ApplierHandle,
        snapshot: &Snapshot<CommittedLeaderId<u64>, u64, Node, SnapshotData>,
    ) -> io::Result<Source> {
        match &snapshot.snapshot {
            SnapshotData::Own(info) => Ok(Source::of(transfers, applier, info.clone())),
            SnapshotData::Received(_) => {
                Err(io::Error::other("a received snapshot is not sent to others"))
            }
        }
    }

    pub(crate) fn of(
        transfers: &Transfers,
        applier: &ApplierHandle,
        info: CheckpointInfo,
    ) -> Source {
        Source { transfers: transfers.clone(), applier: applier.clone(), info }
    }

    fn header(&self, vote: Option<&Vote>) -> peer::SnapshotHeader {
        let membership = self.info.membership.as_ref();
        peer::SnapshotHeader {
            vote: vote.map(codec::vote_to_wire),
            index: self.info.position.index,
            term: self.info.position.term,
            membership: membership.map(|(_, bytes)| bytes.clone()).unwrap_or_default(),
            membership_at: membership.map(|(position, _)| codec::position_to_wire(*position)),
            bytes: self.info.bytes,
        }
    }

    async fn open(&self) -> io::Result<Arc<CheckpointReader>> {
        let (checkpoints, info) = (self.transfers.checkpoints.clone(), self.info.clone());
        if checkpoints.is_damaged(&info) {
            // An earlier request may have failed for lack of disk space.
            self.applier.want_checkpoint();
            return Err(io::Error::other("the newest checkpoint is damaged: writing a new one"));
        }
        let opened = self.transfers.run(move || checkpoints.open(&info)).await?;
        opened.map(Arc::new).map_err(io::Error::other)
    }

    /// Verifies the file again, and requests a new checkpoint if it is damaged. The damaged one stays until then,
    /// because the engine needs a snapshot that reaches up to the log.
    async fn examine(&self) {
        let (checkpoints, info) = (self.transfers.checkpoints.clone(), self.info.clone());
        let (applier, warnings) = (self.applier.clone(), self.transfers.warnings.clone());
        let examine = move || {
            if let Err(error) = checkpoints.examine(&info)
                && let Some(suppressed) = warnings.pass(&format!("examine: {error}"))
            {
                tracing::warn!(
                    %error,
                    suppressed,
                    checkpoint = %info.position,
                    "a peer refused this checkpoint, and it cannot be verified: check this member's disk; if the file \
                     is damaged, a new one is written"
                );
            }
            if checkpoints.is_damaged(&info) {
                applier.want_checkpoint();
            }
        };
        // If the worker has stopped, so has the member.
        drop(self.transfers.run(examine).await);
    }

    /// Reads a chunk, compressed if that makes it shorter.
    async fn read(
        &self,
        reader: &Arc<CheckpointReader>,
        number: u64,
    ) -> io::Result<peer::SnapshotChunk> {
        let reader = reader.clone();
        let read = move || {
            let raw = reader.read_at(number * CHUNK_BYTES as u64, CHUNK_BYTES)?;
            Ok::<_, CheckpointError>((raw.len(), compression::compress(&raw).ok_or(raw)))
        };
        let (raw_bytes, bytes) = self.transfers.run(read).await?.map_err(io::Error::other)?;
        let (bytes, raw_bytes) = match bytes {
            Ok(compressed) => (compressed, raw_bytes),
            Err(raw) => (raw, 0),
        };
        self.transfers.sent.add(raw_bytes.max(bytes.len()), bytes.len());
        let crc32c = crc32c::crc32c(&bytes);
        let raw_bytes = u32::try_from(raw_bytes).unwrap_or(u32::MAX);
        Ok(peer::SnapshotChunk { number, crc32c, bytes, last: false, raw_bytes })
    }
}

/// Sends a snapshot, waits until it is installed, and returns the receiver's vote. A snapshot sent without a vote is
/// only received, and the vote in its answer means nothing.
pub(crate) async fn push<E: Environment>(
    tx: Tx<E>,
    rx: Rx<E>,
    source: Source,
    vote: Vote,
) -> io::Result<Vote> {
    let ack = transfer::<E>(tx, rx, source, Some(&vote)).await?;
    codec::vote_from_wire(ack.vote).map_err(io::Error::other)
}

/// Sends a snapshot that the other member has requested.
pub(crate) async fn answer<E: Environment>(tx: Tx<E>, rx: Rx<E>, source: Source) -> io::Result<()> {
    transfer::<E>(tx, rx, source, None).await.map(drop)
}

async fn transfer<E: Environment>(
    mut tx: Tx<E>,
    mut rx: Rx<E>,
    source: Source,
    vote: Option<&Vote>,
) -> io::Result<peer::SnapshotAck> {
    let reader = source.open().await?;
    let header = Body::SnapshotHeader(source.header(vote));
    tx.send(&[codec::encode(0, header)]).await?;
    let mut ack = accepted(receive_ack::<E::Runtime>(&mut rx).await?)?;
    let chunk_count = source.info.bytes.div_ceil(CHUNK_BYTES as u64).max(1);
    let mut number = ack.next_number;
    let clock = &source.transfers.clock;
    let mut rate_meter = RateMeter::new(RATE_MIN, clock.now());
    while !ack.installed {
        if source.transfers.should_drop(&source.info) {
            return Err(io::Error::other("the disk is full, and a newer snapshot replaces this"));
        }
        if number < chunk_count && number < ack.next_number.saturating_add(CHUNKS_AHEAD_MAX) {
            rate_meter.pause(clock.now());
            let mut chunk = source.read(&reader, number).await?;
            rate_meter.resume(clock.now());
            chunk.last = number + 1 == chunk_count;
            tx.send(&[codec::encode(0, Body::SnapshotChunk(chunk))]).await?;
            number += 1;
        } else {
            let told = receive_ack::<E::Runtime>(&mut rx).await?;
            if number == chunk_count && !told.refusal.is_empty() {
                source.examine().await;
            }
            ack = accepted(told)?;
            // A receiver that has all chunks still has to verify and install the snapshot.
            if ack.next_number < chunk_count {
                let taken_bytes = ack.next_number.saturating_mul(CHUNK_BYTES as u64);
                rate_meter.check(clock.now(), taken_bytes).map_err(|slow| {
                    let what = format!("the receiver is too slow: {slow}");
                    io::Error::new(io::ErrorKind::TimedOut, what)
                })?;
            }
        }
    }
    Ok(ack)
}

async fn receive_ack<R: Runtime>(rx: &mut impl PipeRx) -> io::Result<peer::SnapshotAck> {
    match receive::<R>(rx).await? {
        Body::SnapshotAck(ack) => Ok(ack),
        _ => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the peer sent another message instead of an ack",
        )),
    }
}

fn accepted(ack: peer::SnapshotAck) -> io::Result<peer::SnapshotAck> {
    if ack.refusal.is_empty() { Ok(ack) } else { Err(io::Error::other(ack.refusal)) }
}

/// Receives the next message of a transfer.
pub(crate) async fn receive<R: Runtime>(rx: &mut impl PipeRx) -> io::Result<Body> {
    let timed_out = |_| io::Error::from(io::ErrorKind::TimedOut);
    let message = R::timeout(SILENCE_MAX, rx.receive()).await.map_err(timed_out)??;
    let message = message.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
    let (_, body) = codec::decode(message)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok(body)
}
