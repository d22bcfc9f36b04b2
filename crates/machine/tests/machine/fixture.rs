//! The machine of one member on a simulated disk, with a log that the test holds.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_disk::{Disk, FaultyDisk};
use kvorum_machine::{
    BATCH_FORMAT_VERSION, BatchOutcome, COMMAND_FORMAT_VERSION, Checkpoint, CheckpointError,
    CheckpointInfo, CheckpointReader, CheckpointReceiver, CheckpointStep, CheckpointWriter,
    Checkpoints, CommandError, LogExtent, Machine, OpenError, Opened, Origin, Outcome, Payload,
    RejectedState, SnapshotBase,
};
use kvorum_mvcc::{Config, Maintainer, View};
use kvorum_proto::entry::{
    Batch, Command, CommandKind, Entry, LeaseCheckpoint, LeaseCheckpoints, LeaseExpire, LeaseRef,
};
use kvorum_proto::wire::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
    TxnRequest,
};
use kvorum_types::{Incarnation, LeaseId, MemberId, Position};
use prost::Message;

pub const ME: (MemberId, Incarnation) = (MemberId(0xa), Incarnation(1));

/// An error of a checkpoint, of the store or of the machine.
pub type Failure = Box<dyn Error>;

pub fn member_dir() -> PathBuf {
    PathBuf::from("/data/member")
}

pub fn state_dir() -> PathBuf {
    member_dir().join("state")
}

/// Small limits, so that few keys fill several blocks and little is cached for readers.
pub fn options() -> Config {
    Config {
        block_bytes: 256,
        value_block_bytes: 256,
        batch_bytes: 512,
        segment_bytes: 64 << 10,
        compaction_step_changes: 4,
        held_bytes_max: 2000,
        ..Config::default()
    }
}

/// Limits with which a segment is full at 1 KiB.
pub fn tiny_options() -> Config {
    Config { batch_bytes: 8, segment_bytes: 1 << 10, ..options() }
}

/// A machine and everything it needs. The log is held by the test, so it survives every restart.
pub struct Fixture {
    pub disk: FaultyDisk,
    pub options: Config,
    pub machine: Machine,
    pub maintainer: Maintainer,
    pub checkpoints: Checkpoints,
    pub origin: Origin,
    pub refused: Vec<RejectedState>,
    pub log: Vec<Payload>,
    pub purged: Option<u64>,
}

impl Fixture {
    pub fn new() -> Fixture {
        Fixture::with(FaultyDisk::new(), Vec::new(), None).expect("an empty disk opens")
    }

    /// Opens a machine on an existing disk. The whole log is durable.
    pub fn with(
        disk: FaultyDisk,
        log: Vec<Payload>,
        purged: Option<u64>,
    ) -> Result<Fixture, OpenError> {
        Fixture::with_options(disk, options(), log, purged)
    }

    pub fn with_options(
        disk: FaultyDisk,
        options: Config,
        log: Vec<Payload>,
        purged: Option<u64>,
    ) -> Result<Fixture, OpenError> {
        Fixture::importing(disk, options, log, purged, &[])
    }

    /// Opens a machine that may import one of `files`.
    pub fn importing(
        disk: FaultyDisk,
        options: Config,
        log: Vec<Payload>,
        purged: Option<u64>,
        files: &[kvorum_machine::SnapshotFile],
    ) -> Result<Fixture, OpenError> {
        let shared = Arc::new(disk.clone());
        let extent = LogExtent { purged };
        let opened =
            kvorum_machine::open_or_import(shared, &member_dir(), options.clone(), extent, files)?;
        let Opened { machine, maintainer, checkpoints, origin, refused } = opened;
        Ok(Fixture {
            disk,
            options,
            machine,
            maintainer,
            checkpoints,
            origin,
            refused,
            log,
            purged,
        })
    }

    /// Kills the process, and opens the machine again without applying the log.
    pub fn reopen(self) -> Result<Fixture, OpenError> {
        let Fixture { disk, options, log, purged, .. } = self;
        Fixture::with_options(disk, options, log, purged)
    }

    /// Restarts the machine and applies the entries that its state does not include.
    pub fn restart(self) -> Result<Fixture, OpenError> {
        let mut fixture = self.reopen()?;
        fixture.replay();
        Ok(fixture)
    }

    /// Applies the log entries that the state does not include.
    pub fn replay(&mut self) {
        let first = next_index(&self.machine);
        for index in first..self.log.len() {
            let payload = self.log[index].clone();
            self.machine.apply(position(index as u64), payload, None).expect("the log applies");
        }
        self.machine.publish();
    }

    /// Appends an entry to the log, applies it and publishes the result.
    pub fn apply(&mut self, payload: Payload) -> Vec<BatchOutcome> {
        let outcomes = self.apply_unpublished(payload);
        self.machine.publish();
        outcomes
    }

    pub fn apply_unpublished(&mut self, payload: Payload) -> Vec<BatchOutcome> {
        let position = position(self.log.len() as u64);
        self.log.push(payload.clone());
        self.machine.apply(position, payload, Some(ME)).expect("the entry applies")
    }

    /// Applies one command that this member proposed.
    pub fn command(&mut self, kind: CommandKind, request: Bytes) -> Outcome {
        let mut outcomes = self.apply(commands([(kind, request)]));
        outcomes.pop().expect("the batch is mine").outcomes.pop().expect("it has one command")
    }

    pub fn put(&mut self, key: &str, value: &str) -> Outcome {
        let request = put(key, value);
        self.command(CommandKind::Put, request.encode_to_vec().into())
    }

    pub fn put_leased(&mut self, key: &str, value: &str, lease: i64) -> Outcome {
        let request = PutRequest { lease, ..put(key, value) };
        self.command(CommandKind::Put, request.encode_to_vec().into())
    }

    /// Grants a lease. Returns the index of the entry with the grant.
    pub fn grant(&mut self, id: i64, ttl: i64) -> Result<u64, CommandError> {
        let granted = self.log.len() as u64;
        self.grant_reply(id, ttl).map(|_| granted)
    }

    pub fn grant_reply(&mut self, id: i64, ttl: i64) -> Outcome {
        let request = LeaseGrantRequest { id, ttl };
        self.command(CommandKind::LeaseGrant, request.encode_to_vec().into())
    }

    pub fn revoke(&mut self, id: i64) -> Outcome {
        let request = LeaseRevokeRequest { id };
        self.command(CommandKind::LeaseRevoke, request.encode_to_vec().into())
    }

    /// Revokes expired leases, as the leader of `term` would.
    pub fn expire(&mut self, term: u64, leases: &[(i64, u64)]) -> Outcome {
        let leases = leases.iter().map(|(id, granted)| LeaseRef { id: *id, granted: *granted });
        let request = LeaseExpire { term, leases: leases.collect() };
        self.command(CommandKind::LeaseExpire, request.encode_to_vec().into())
    }

    /// Stores the remaining TTL of a lease, as the leader of `term` would.
    pub fn checkpoint_lease(&mut self, term: u64, lease: LeaseCheckpoint) -> Outcome {
        let request = LeaseCheckpoints { term, leases: vec![lease] };
        self.command(CommandKind::LeaseCheckpoint, request.encode_to_vec().into())
    }

    /// The term of the next entry.
    pub fn term(&self) -> u64 {
        position(self.log.len() as u64).term
    }

    /// The keys attached to a lease. None if the lease does not exist.
    pub fn keys_of(&self, id: i64) -> Option<Vec<String>> {
        let view = self.machine.reader().leases();
        view.get(LeaseId(id))?;
        Some(view.keys(LeaseId(id)).map(|key| String::from_utf8_lossy(key).into()).collect())
    }

    pub fn delete(&mut self, key: &str, end: &str) -> Outcome {
        let request = delete(key, end);
        self.command(CommandKind::DeleteRange, request.encode_to_vec().into())
    }

    pub fn txn(&mut self, request: &TxnRequest) -> Outcome {
        self.command(CommandKind::Txn, request.encode_to_vec().into())
    }

    pub fn compact(&mut self, revision: i64) -> Outcome {
        let request = CompactionRequest { revision, physical: false };
        self.command(CommandKind::Compaction, request.encode_to_vec().into())
    }

    pub fn view(&self) -> View {
        self.machine.reader().store().view()
    }

    /// Runs one step of the store's maintainer. Returns true if it is idle.
    pub fn step(&mut self) -> bool {
        self.maintainer.step(Duration::ZERO).expect("the store works").idle
    }

    /// Runs the store's maintainer until it is idle, and deletes unused segments.
    pub fn maintain(&mut self) {
        self.try_maintain().expect("the store works");
    }

    pub fn try_maintain(&mut self) -> Result<(), Failure> {
        for _ in 0..100_000 {
            if self.maintainer.step(Duration::ZERO)?.idle {
                // Changes that do not fill a block would otherwise not be written.
                self.maintainer.flush()?;
                self.checkpoints.free_all_unused();
                return Ok(());
            }
        }
        panic!("the maintainer never rests");
    }

    /// Begins a checkpoint of the published state.
    pub fn begin_checkpoint(&mut self) -> CheckpointWriter {
        let pending = self.machine.checkpoint(Arc::new(|| ())).expect("something was applied");
        self.checkpoints.writer(pending)
    }

    /// Writes a checkpoint of the published state, and deletes unused segments.
    pub fn checkpoint(&mut self) -> Result<CheckpointInfo, Failure> {
        let writer = self.begin_checkpoint();
        let info = finish_checkpoint(writer, &mut self.maintainer)?;
        self.checkpoints.free_all_unused();
        Ok(info)
    }

    /// The whole snapshot of the newest checkpoint.
    pub fn snapshot(&self) -> Vec<u8> {
        let info = self.checkpoints.latest().expect("there is a checkpoint");
        let mut reader = self.checkpoints.read(&info, None).expect("the manifest is intact");
        reader.read_at(0, usize::MAX).expect("the segments are intact").to_vec()
    }
}

/// Runs a checkpoint to its end. The maintainer does nothing but seal.
pub fn finish_checkpoint(
    mut writer: CheckpointWriter,
    maintainer: &mut Maintainer,
) -> Result<CheckpointInfo, Failure> {
    loop {
        match writer.step(|_| true)? {
            CheckpointStep::Sealing if maintainer.flush()?.lacks_space => {
                return Err("no space to seal".into());
            }
            CheckpointStep::Sealing | CheckpointStep::More => {}
            CheckpointStep::Done(info) => return Ok(info),
            CheckpointStep::Abandoned => return Err("abandoned".into()),
        }
    }
}

/// Sends a whole snapshot from one member to another, chunk by chunk.
pub fn transfer(
    from: &Checkpoints,
    info: &CheckpointInfo,
    to: &Checkpoints,
    chunk_bytes: usize,
) -> Result<Checkpoint, CheckpointError> {
    send(from.read(info, None)?, to.receive(None), chunk_bytes)
}

/// Sends only what `base`, a checkpoint of `to`, lacks.
pub fn transfer_increment(
    from: &Checkpoints,
    info: &CheckpointInfo,
    to: &Checkpoints,
    base: SnapshotBase,
    chunk_bytes: usize,
) -> Result<Checkpoint, CheckpointError> {
    let reader = from.read(info, Some(base.revision()))?;
    assert_eq!(reader.since(), Some(base.revision()), "the sender knows all deletions");
    send(reader, to.receive(Some(base)), chunk_bytes)
}

fn send(
    mut reader: CheckpointReader,
    mut receiver: CheckpointReceiver,
    chunk_bytes: usize,
) -> Result<Checkpoint, CheckpointError> {
    loop {
        let chunk = reader.read_at(receiver.received_bytes(), chunk_bytes)?;
        if chunk.is_empty() {
            assert_eq!(receiver.received_bytes(), reader.bytes(), "the announced length");
            return receiver.finish();
        }
        receiver.write(&chunk)?;
    }
}

/// Receives these bytes as a whole snapshot.
pub fn receive(to: &Checkpoints, bytes: &[u8]) -> Result<Checkpoint, CheckpointError> {
    let mut receiver = to.receive(None);
    receiver.write(bytes)?;
    receiver.finish()
}

pub fn next_index(machine: &Machine) -> usize {
    machine.applied().map_or(0, |position| position.index as usize + 1)
}

pub fn last_index(log: &[Payload]) -> Option<u64> {
    (log.len() as u64).checked_sub(1)
}

/// The term rises from time to time, as in a real log.
pub fn position(index: u64) -> Position {
    Position::new(1 + index / 16, index)
}

/// An entry with one batch proposed by this member.
pub fn commands(commands: impl IntoIterator<Item = (CommandKind, Bytes)>) -> Payload {
    let commands = commands.into_iter().map(|(kind, request)| command(kind, request)).collect();
    let batch = Batch {
        origin: ME.0.0,
        incarnation: ME.1.0,
        sequence: 1,
        commands,
        format_version: BATCH_FORMAT_VERSION,
    };
    entry(vec![batch])
}

pub fn command(kind: CommandKind, request: Bytes) -> Command {
    Command {
        kind: kind as i32,
        format_version: COMMAND_FORMAT_VERSION,
        user: String::new(),
        auth_revision: 0,
        request,
    }
}

pub fn entry(batches: Vec<Batch>) -> Payload {
    Payload::Commands(Entry { batches, second: None }.encode_to_vec().into())
}

pub fn put(key: &str, value: &str) -> PutRequest {
    PutRequest { key: bytes(key), value: bytes(value), ..PutRequest::default() }
}

pub fn delete(key: &str, end: &str) -> DeleteRangeRequest {
    DeleteRangeRequest { key: bytes(key), range_end: bytes(end), prev_kv: false }
}

pub fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// The files in a directory, with their lengths.
pub fn files(disk: &FaultyDisk, dir: &Path) -> Vec<(String, usize)> {
    let mut files = Vec::new();
    for name in disk.list(dir).unwrap_or_default() {
        let path = dir.join(&name);
        match disk.contents(&path) {
            Ok(content) => files.push((name, content.len())),
            Err(_) => {
                for (inner, length) in self::files(disk, &path) {
                    files.push((format!("{name}/{inner}"), length));
                }
            }
        }
    }
    files
}

/// The paths in the state directory whose name has this prefix, sorted.
pub fn state_files(disk: &FaultyDisk, prefix: &str) -> Vec<PathBuf> {
    let names = disk.list(&state_dir()).unwrap_or_default().into_iter();
    names.filter(|name| name.starts_with(prefix)).map(|name| state_dir().join(name)).collect()
}

/// The log index in the name of each manifest, oldest first.
pub fn manifest_indexes(disk: &FaultyDisk) -> Vec<u64> {
    let index = |path: &PathBuf| path.file_name()?.to_str()?.split('-').nth(1)?.parse().ok();
    state_files(disk, "manifest-").iter().map(|path| index(path).expect("a number")).collect()
}

/// The total length of the member's files.
pub fn used_bytes(disk: &FaultyDisk) -> u64 {
    files(disk, &member_dir()).iter().map(|(_, length)| *length as u64).sum()
}

/// The offset of the checksum that ends the header of a manifest or snapshot.
pub fn header_end(bytes: &[u8]) -> usize {
    48 + u32::from_le_bytes(bytes[12..16].try_into().unwrap()) as usize
}

/// The segments that a manifest names, each with the offset of its key table. Shares no code with the machine.
pub fn named_segments(disk: &FaultyDisk, manifest: &Path) -> Vec<(PathBuf, u64)> {
    #[derive(Message)]
    struct Metadata {
        #[prost(bytes = "vec", tag = "18")]
        listing: Vec<u8>,
    }
    let bytes = disk.contents(manifest).unwrap();
    let listing = Metadata::decode(&bytes[48..header_end(&bytes)]).unwrap().listing;
    let number = |bytes: &[u8]| u64::from_le_bytes(*bytes.first_chunk().unwrap());
    let path = |seal| state_dir().join(format!("segment-{:012}", number(seal)));
    listing[32..].chunks(36).map(|seal| (path(seal), number(&seal[8..]))).collect()
}

/// The files in the state directory that are neither a manifest nor named by one.
pub fn unnamed_files(disk: &FaultyDisk) -> Vec<PathBuf> {
    let mut named = state_files(disk, "manifest-");
    let segments = named.iter().flat_map(|manifest| named_segments(disk, manifest));
    named.extend(segments.map(|(path, _)| path).collect::<Vec<_>>());
    state_files(disk, "").into_iter().filter(|path| !named.contains(path)).collect()
}
