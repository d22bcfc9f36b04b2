//! A state machine on a disk in memory. Its log is assumed to be as long as what was applied.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_disk::FaultyDisk;
use kvorum_machine::{
    BATCH_FORMAT_VERSION, BatchOutcome, COMMAND_FORMAT_VERSION, Checkpoint, CheckpointError,
    CheckpointInfo, CheckpointStep, Checkpoints, FatalError, LogExtent, Machine, OpenError, Opened,
    Payload,
};
use kvorum_mvcc::{Config, Maintainer};
use kvorum_proto::entry::{Batch, Command, CommandKind, Entry};
use kvorum_proto::wire::PutRequest;
use kvorum_types::{ClusterId, Incarnation, MemberId, Position};
use prost::Message;

/// The member whose batches get outcomes.
pub const ME: (MemberId, Incarnation) = (MemberId(0xa), Incarnation(1));

/// The bytes of a snapshot that arrive at a time.
const CHUNK_BYTES: usize = 1000;

/// The directory of the machine's files.
pub fn member_dir() -> PathBuf {
    PathBuf::from("/data/member")
}

/// Options with small blocks, so that few keys fill several of them.
pub fn options() -> Config {
    Config {
        block_bytes: 256,
        value_block_bytes: 256,
        batch_bytes: 512,
        segment_bytes: 64 << 10,
        ..Config::default()
    }
}

/// A machine with its disk, its store and its checkpoints.
pub struct Rig {
    pub disk: FaultyDisk,
    pub machine: Machine,
    pub maintainer: Maintainer,
    pub checkpoints: Checkpoints,
}

impl Rig {
    /// The machine of a new member.
    pub fn new() -> Rig {
        Rig::open(FaultyDisk::new(), LogExtent::default()).expect("an empty disk opens")
    }

    /// The machine of a member that starts on existing files.
    pub fn open(disk: FaultyDisk, log: LogExtent) -> Result<Rig, OpenError> {
        let opened = kvorum_upgrade::open(Arc::new(disk.clone()), &member_dir(), options(), log)?;
        let Opened { machine, maintainer, checkpoints, .. } = opened;
        Ok(Rig { disk, machine, maintainer, checkpoints })
    }

    /// Applies the next entry and publishes the result.
    pub fn apply(&mut self, payload: Payload) -> Result<Vec<BatchOutcome>, FatalError> {
        let applied = self.machine.applied();
        let position = applied
            .map_or(Position::new(1, 0), |applied| Position::new(applied.term, applied.index + 1));
        let outcomes = self.machine.apply(position, payload, Some(ME))?;
        self.machine.publish();
        Ok(outcomes)
    }

    /// Puts a key. The put must succeed.
    pub fn put(&mut self, key: &str, value: &str, lease: i64) {
        let (key, value) = (key.as_bytes().to_vec().into(), value.as_bytes().to_vec().into());
        let request = PutRequest { key, value, lease, ..PutRequest::default() };
        let outcomes = self.apply(commands(&[(CommandKind::Put, request.encode_to_vec())]));
        let outcomes = outcomes.expect("a put applies");
        let outcome = outcomes.first().and_then(|batch| batch.outcomes.first());
        assert!(matches!(outcome, Some(Ok(_))), "a put came to {outcome:?}");
    }

    /// Writes everything in memory behind, to the store.
    pub fn maintain(&mut self) {
        while !self.maintainer.step(Duration::ZERO).expect("the store works").idle {}
        self.maintainer.flush().expect("the store works");
    }

    /// Writes a checkpoint of the published state.
    pub fn checkpoint(&mut self) -> CheckpointInfo {
        let pending = self.machine.checkpoint(Arc::new(|| ())).expect("something was applied");
        self.maintainer.flush().expect("the store works");
        let mut writer = self.checkpoints.writer(pending);
        loop {
            match writer.step(|_| true).expect("a checkpoint is written") {
                CheckpointStep::Done(info) => return info,
                CheckpointStep::More => {}
                step => panic!("the segments are not sealed: {step:?}"),
            }
        }
    }

    /// The snapshot of a checkpoint; with `since`, only the changes after that revision.
    pub fn snapshot(&self, info: &CheckpointInfo, since: Option<i64>) -> Vec<u8> {
        let mut reader = self.checkpoints.read(info, since).expect("the manifest is intact");
        let bytes = reader.read_at(0, usize::MAX).expect("the segments are intact");
        assert_eq!(bytes.len() as u64, reader.bytes(), "the announced length");
        bytes.to_vec()
    }

    /// Receives a snapshot, which must continue the newest checkpoint if there is one.
    pub fn receive(&self, bytes: &[u8]) -> Result<Checkpoint, CheckpointError> {
        let mut receiver = self.checkpoints.receive(self.checkpoints.snapshot_base());
        bytes.chunks(CHUNK_BYTES).try_for_each(|chunk| receiver.write(chunk))?;
        receiver.finish()
    }

    /// A backup of the published state.
    pub fn backup(&self) -> Vec<u8> {
        let pin = self.machine.pin().expect("something was applied");
        let mut backup = self.checkpoints.backup(pin, ClusterId::default(), None);
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < backup.bytes() {
            let read = backup.read_at(bytes.len() as u64, usize::MAX);
            bytes.extend_from_slice(&read.expect("a backup is read"));
        }
        bytes
    }
}

/// An entry with one batch of this member.
pub fn commands(commands: &[(CommandKind, Vec<u8>)]) -> Payload {
    Payload::Commands(entry(commands))
}

/// Encodes an entry with one batch of this member.
pub fn entry(commands: &[(CommandKind, Vec<u8>)]) -> Bytes {
    let command = |(kind, request): &(CommandKind, Vec<u8>)| Command {
        kind: *kind as i32,
        format_version: COMMAND_FORMAT_VERSION,
        user: String::new(),
        auth_revision: 0,
        request: request.clone().into(),
    };
    let batch = Batch {
        origin: ME.0.0,
        incarnation: ME.1.0,
        sequence: 1,
        commands: commands.iter().map(command).collect(),
        format_version: BATCH_FORMAT_VERSION,
    };
    Entry { batches: vec![batch], second: None }.encode_to_vec().into()
}
