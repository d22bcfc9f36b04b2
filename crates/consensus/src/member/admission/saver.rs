//! Saves what a running member learns about its peers, and gives it back to the member at the next start.
//!
//! The other components keep these facts in memory, and touch no file.

use std::io;
use std::sync::Arc;

use super::refusals::forced_peers;
use crate::environment::Environment;
use crate::member::files::Directory;
use crate::member::files::formats::{
    FORCED_PEERS, Format, KNOWN_URLS, LIFECYCLE, RESTORING, Record, STARTS, WITNESS,
};
use crate::membership::autopilot::{KnownUrls, Pilot};
use crate::peers::PeerList;
use crate::raft::witness::Seen;
use crate::storage::Transfers;

/// The task that keeps the files current, and their content.
pub(crate) struct Saver<E: Environment> {
    pub(super) pilot: Arc<Pilot<E>>,
    pub(super) transfers: Transfers,
    pub(super) directory: Directory,
    record: Record,
    forced_peers: PeerList,
    known_urls: KnownUrls,
    /// None while the file is corrupt.
    seen: Option<Seen>,
}

impl<E: Environment> Saver<E> {
    /// Reads the files, and gives their facts to the components of a member that does not run yet. Blocks.
    pub(crate) fn load(
        directory: Directory,
        pilot: Arc<Pilot<E>>,
        transfers: Transfers,
        is_state_in_attempt: bool,
    ) -> io::Result<Saver<E>> {
        let raft = &pilot.raft;
        let record = directory.read(&LIFECYCLE)?.filter(|record| record.member == raft.id);
        let record = record.unwrap_or(Record { member: raft.id, ..Record::default() });
        let forced_peers = directory.read(&FORCED_PEERS)?.unwrap_or_default();
        let known_urls = directory.read(&KNOWN_URLS)?.unwrap_or_default();
        let must_take_over = directory.has(&RESTORING)?;
        raft.attempt.set_must_take_over(must_take_over);
        // Raft reports its configuration only once it runs. Until then the state speaks for a record that is corrupt.
        raft.attempt.set_quorum(record.attempt_quorum.max(is_state_in_attempt.into()));
        raft.peers.refusals.split_peers.lock().clone_from(&record.split_peers);
        raft.peers.refusals.forced_peers.lock().clone_from(&forced_peers);
        pilot.known_urls.lock().clone_from(&known_urls);
        raft.witness.knowledge.lock().home = record.witness_home;
        let mut seen = Some(Seen::default());
        if raft.settings.witness.is_some() {
            seen = directory.read(&WITNESS)?.unwrap_or(seen);
            raft.witness.knowledge.lock().resume(seen);
        }
        Ok(Saver { pilot, transfers, directory, record, forced_peers, known_urls, seen })
    }

    /// Runs until the member stops. A first start and a split brain are saved at once, and the rest within a heartbeat.
    pub(crate) async fn run(mut self) {
        let Pilot { raft, health, .. } = &*self.pilot.clone();
        loop {
            let split = Box::pin(raft.peers.refusals.split_changed.notified());
            let urgent = E::select2(Box::pin(health.starts.changed.notified()), split);
            E::select2(Box::pin(urgent), Box::pin(raft.pause(raft.heartbeat_interval()))).await;
            // One file that cannot be written does not hold up the others.
            let results = [
                self.save_starts().await,
                self.save_record().await,
                self.save_seen().await,
                self.save_addresses().await,
            ];
            let Some(error) = results.into_iter().find_map(Result::err) else { continue };
            if let Some(suppressed) = raft.may_warn("facts about the peers") {
                tracing::warn!(
                    %error,
                    suppressed,
                    "cannot save what this member knows of its peers, retrying; new members may have to wait: check the disk"
                );
            }
            E::sleep(raft.election_timeout()).await;
        }
    }

    async fn save_starts(&self) -> io::Result<()> {
        let Pilot { raft, health, .. } = &*self.pilot;
        // A removed id is refused anyway.
        let Some(starts) = health.starts.unsaved(|id| !raft.has_removed(id)) else { return Ok(()) };
        self.write(&STARTS, Some(starts.clone())).await?;
        health.starts.set_saved(starts);
        Ok(())
    }

    async fn save_record(&mut self) -> io::Result<()> {
        let raft = &self.pilot.raft;
        let mut split_peers = raft.peers.refusals.split_peers.lock().clone();
        split_peers.retain(|id| !raft.has_removed(*id));
        let record = Record {
            member: self.record.member,
            split_peers,
            attempt_quorum: raft.attempt.quorum(),
            witness_home: raft.witness.knowledge.lock().home,
        };
        if record != self.record {
            self.write(&LIFECYCLE, record.clone()).await?;
            self.record = record;
        }
        Ok(())
    }

    async fn save_seen(&mut self) -> io::Result<()> {
        let raft = &self.pilot.raft;
        let seen =
            raft.settings.witness.as_ref().and_then(|_| raft.witness.knowledge.lock().known());
        if seen.is_some() && seen.map(|it| it.holder) != self.seen.map(|it| it.holder) {
            self.write(&WITNESS, seen).await?;
            self.seen = seen;
        }
        Ok(())
    }

    async fn save_addresses(&mut self) -> io::Result<()> {
        let known_urls = self.pilot.known_urls.lock().clone();
        if known_urls != self.known_urls {
            self.write(&KNOWN_URLS, known_urls.clone()).await?;
            self.known_urls = known_urls;
        }
        // Only the addresses of a forced cluster are saved, and never its refusal: the operator may abandon that cluster.
        let peers = forced_peers(&self.pilot.raft);
        if peers != self.forced_peers {
            let directory = self.directory.clone();
            let list = peers.clone();
            self.transfers.run(move || directory.write_or_remove(&FORCED_PEERS, &list)).await??;
            self.forced_peers = peers;
        }
        Ok(())
    }

    /// Replaces a file on the checkpoint worker.
    async fn write<T: Send + 'static>(
        &self,
        format: &'static Format<T>,
        value: T,
    ) -> io::Result<()> {
        let directory = self.directory.clone();
        self.transfers.run(move || directory.write(format, &value)).await?
    }
}
