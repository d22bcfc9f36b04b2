//! The fault of a restore: takes a backup of a member and bootstraps a new cluster of one member on it.
//!
//! Before its first write the new member must hold what the old one held at the revision of the backup. The new machine
//! has no faults. Faults of the old one may prevent a backup, but never leave half of one.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures_util::FutureExt;
use kvorum_consensus::{
    Backup, BackupError, BackupOptions, Bootstrap, Identity, InitialMember, bootstrap_member,
};
use kvorum_disk::FaultyDisk;
use kvorum_machine::{BackupCheck, BackupFile};
use kvorum_mvcc::Read;
use kvorum_proto::entry::CommandKind;
use kvorum_proto::wire::PutRequest;
use kvorum_types::{ClusterId, MemberId};
use openraft_rt::AsyncRuntime;
use prost::Message;
use tokio::sync::oneshot;

use super::disk_layout::{DATA_DIR, WAL_DIR};
use super::node::Node;
use super::workers::run_worker;
use super::{SimMember, World, start_member};
use crate::machine_id::MachineId;
use crate::runtime::{SimRuntime, scheduler};

/// The id of the restored cluster.
const RESTORED: ClusterId = ClusterId(0x52);

/// The id of its only member, which no member of the first cluster has.
const ALONE: MemberId = MemberId(1_000);

/// The bytes of a backup read at a time.
const CHUNK_BYTES: usize = 16 << 10;

/// The time in which the new cluster has to answer.
const PATIENCE: Duration = Duration::from_secs(30);

const BACKUP: &str = "/backup";

async fn read(member: &SimMember) -> Result<Vec<u8>, BackupError> {
    read_backup(member.backup(BackupOptions::default()).await?).await
}

pub(super) async fn read_backup(backup: Backup) -> Result<Vec<u8>, BackupError> {
    let mut bytes = Vec::new();
    loop {
        let chunk = backup.read_at(bytes.len() as u64, CHUNK_BYTES).await?;
        if chunk.is_empty() {
            return Ok(bytes);
        }
        bytes.extend_from_slice(&chunk);
    }
}

impl World {
    /// Takes a backup of a member, if it gives one, and restores a cluster from it.
    pub async fn restore(&self, id: MachineId) {
        let Some(source) = self.member(id) else { return };
        let (answer, answered) = oneshot::channel();
        let asked = source.clone();
        let reading = async move {
            let _ = answer.send(read(&asked).await);
        };
        self.spawn_on(id, reading.boxed());
        let bytes = match answered.await {
            Ok(Ok(bytes)) => bytes,
            Ok(Err(error)) => return self.record(format_args!("no backup of {id}: {error}")),
            Err(_) => return self.record(format_args!("no backup of {id}: it has stopped")),
        };
        match self.found_on((id, &source), &bytes).await {
            Ok(()) => self.record(format_args!("a cluster was founded on a backup of {id}")),
            Err(what) => self.record_error(format_args!("a backup of {id} cannot be used: {what}")),
        }
    }

    async fn found_on(
        &self,
        (id, source): (MachineId, &SimMember),
        bytes: &[u8],
    ) -> Result<(), String> {
        let disk = FaultyDisk::new();
        disk.set_contents(Path::new(BACKUP), bytes).map_err(|error| error.to_string())?;
        let backup = BackupFile::verify(&disk, Path::new(BACKUP), BackupCheck::Digest);
        let backup = backup.map_err(|error| error.to_string())?;
        let revision = backup.summary().revision;
        let (name, peer_urls) = ("restored".to_owned(), vec!["http://restored:2380".to_owned()]);
        let alone = InitialMember { id: ALONE, name, peer_urls };
        let bootstrap = Bootstrap {
            cluster: RESTORED,
            member: ALONE,
            members: vec![alone],
            bump_revision: 0,
            mark_compacted: false,
            is_attempt: false,
        };
        let (data_dir, wal_dir) = (Path::new(DATA_DIR), Path::new(WAL_DIR));
        let wal = self.profile().wal.clone();
        bootstrap_member(Arc::new(disk.clone()), data_dir, wal_dir, wal, &backup, bootstrap)
            .map_err(|error| error.to_string())?;
        let group = scheduler::new_group();
        let (answer, answered) = oneshot::channel();
        let (world, source) = (self.clone(), source.clone());
        let node = Node { disk, group, ..Node::new(MachineId(ALONE.0), self.profile()) };
        let running = async move {
            let _ = answer.send(world.run_restored(&node, (id, &source), revision).await);
        };
        scheduler::spawn_in(group, running.boxed());
        let ended = SimRuntime::timeout(PATIENCE, answered).await;
        scheduler::end(group);
        match ended {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err("the restored member has stopped".to_owned()),
            Err(_) => Err("the restored member does not answer in time".to_owned()),
        }
    }

    /// Starts the restored member, compares it with the source, and writes to it.
    async fn run_restored(
        &self,
        node: &Node,
        (id, source): (MachineId, &SimMember),
        revision: i64,
    ) -> Result<(), String> {
        let identity = Identity {
            cluster: RESTORED,
            member: ALONE,
            initial_members: Vec::new(),
            initialise: false,
        };
        let started = start_member(node.start_with(identity, None, self)).await;
        let (member, workers) = started.map_err(|error| error.to_string())?;
        let here = member.reader().store().view();
        let there = source.reader().store().view();
        if here.revision() != revision {
            return Err(format!("its revision is {}, not {revision}", here.revision()));
        }
        if here.compact_revision() == there.compact_revision() {
            match (here.hash(revision), there.hash(revision)) {
                (Ok(here), Ok(there)) if here.hash == there.hash => {}
                // The source's disk says nothing about the backup.
                (Ok(_), Err(_)) if self.is_corrupt(id) || self.may_fail(id) => {}
                hashes => return Err(format!("it differs at {revision}: {hashes:?}")),
            }
        }
        for worker in workers.all {
            let running = run_worker(self.clone(), node.id, worker, Arc::new(AtomicU64::new(0)));
            drop(SimRuntime::spawn(running));
        }
        let (key, value) = ("restored".into(), "1".into());
        let put = PutRequest { key, value, ..PutRequest::default() }.encode_to_vec();
        let written = member.propose(CommandKind::Put, put.into()).await;
        written.map_err(|error| format!("it refuses a write: {error}"))?;
        member.read_barrier().await.map_err(|error| format!("it cannot be read: {error}"))?;
        let now = member.reader().store().revision();
        if now > revision { Ok(()) } else { Err(format!("its revision after a write is {now}")) }
    }
}
