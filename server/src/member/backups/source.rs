//! This member, as the uploader sees it.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use kvorum_backup::{Event, Executor, Source};
use kvorum_consensus::{Backup, BackupOptions, MinRate, WallClock};
use kvorum_machine::Pin;
use kvorum_types::ClusterId;
use tokio::time::timeout;

use super::monitor::Monitor;
use crate::api::components::Components;

/// The number of election timeouts for which a confirmation is awaited.
const CONFIRM_ELECTIONS_MAX: u32 = 2;

/// A full backup is read in bursts, with a whole request and its retries in between. Requests have their own time limits.
const RATE: MinRate = MinRate { bytes_per_second: 1, window: Duration::from_secs(60 * 60) };

/// The size of one read of a full backup.
const READ_BYTES: usize = 1 << 20;

pub(super) struct MemberSource {
    pub(super) components: Components,
    pub(super) executor: Executor,
    pub(super) wall_clock: WallClock,
    pub(super) monitor: Arc<Monitor>,
}

impl Source for MemberSource {
    fn cluster(&self) -> ClusterId {
        self.components.member.status().cluster
    }

    /// A cluster gets its history with the first member that has published itself.
    fn generation(&self) -> Option<u64> {
        let (member, status) = (&self.components.member, self.components.member.status());
        let is_published = || member.reader().members().iter().any(|it| !it.client_urls.is_empty());
        (status.is_leader && !member.is_stopped() && is_published()).then_some(status.term)
    }

    fn confirm(&self, generation: u64) -> bool {
        let Components { member, config, .. } = &self.components;
        let leads = || self.generation() == Some(generation);
        let time_max = CONFIRM_ELECTIONS_MAX * config.raft.election_timeout;
        let barrier =
            async { matches!(timeout(time_max, member.read_barrier()).await, Ok(Ok(()))) };
        leads() && self.executor.block_on(barrier).unwrap_or(false) && leads()
    }

    fn pin(&self) -> io::Result<Pin> {
        self.executor.block_on(self.components.member.pin())?.map_err(io::Error::other)
    }

    fn backup(&self, pin: Pin) -> io::Result<Box<dyn Read + '_>> {
        let rules = BackupOptions { rate: RATE, ..BackupOptions::default() };
        let backup = self.executor.block_on(self.components.member.backup_of(Some(pin), rules))?;
        let reader = BackupReader {
            executor: &self.executor,
            backup: backup.map_err(io::Error::other)?,
            offset: 0,
        };
        Ok(Box::new(io::BufReader::with_capacity(READ_BYTES, reader)))
    }

    fn unix_seconds(&self) -> u64 {
        self.wall_clock.unix_seconds()
    }

    fn now(&self) -> Duration {
        self.components.clock.now()
    }

    fn report(&self, event: Event<'_>) {
        self.monitor.note(&event);
    }
}

struct BackupReader<'a> {
    executor: &'a Executor,
    backup: Backup,
    offset: u64,
}

impl Read for BackupReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self
            .executor
            .block_on(self.backup.read_at(self.offset, into.len()))?
            .map_err(io::Error::other)?;
        into[..read.len()].copy_from_slice(&read);
        self.offset += read.len() as u64;
        Ok(read.len())
    }
}
