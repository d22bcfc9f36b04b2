//! This member, as the uploader sees it.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use kvorum_backup::{Event, Executor, Location, Source};
use kvorum_consensus::{Backup, BackupRules, MinRate, WallClock};
use kvorum_machine::Pin;
use kvorum_types::ClusterId;
use tracing::warn;

use super::lag::Lag;
use crate::api::components::Components;

/// A full backup is read in bursts, with a whole request and its retries in between.
const RATE_WINDOW: Duration = Duration::from_secs(5 * 60);

/// The size of one read of a full backup.
const READ_BYTES: usize = 1 << 20;

pub(super) struct MemberSource<'a> {
    pub(super) components: &'a Components,
    pub(super) location: &'a Location,
    pub(super) executor: &'a Executor,
    pub(super) wall_clock: WallClock,
    pub(super) lag: Arc<Lag>,
}

impl Source for MemberSource<'_> {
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
        let confirmed = self.executor.block_on(self.components.member.read_barrier());
        matches!(confirmed, Ok(Ok(()))) && self.generation() == Some(generation)
    }

    fn pin(&self) -> io::Result<Pin> {
        self.executor.block_on(self.components.member.pin())?.map_err(io::Error::other)
    }

    fn backup(&self, pin: Pin) -> io::Result<Box<dyn Read + '_>> {
        let rules = BackupRules {
            rate: MinRate { window: RATE_WINDOW, ..MinRate::default() },
            ..BackupRules::default()
        };
        let backup = self.executor.block_on(self.components.member.backup_of(Some(pin), rules))?;
        let reader = BackupReader {
            executor: self.executor,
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
        self.lag.note(&event);
        let (metrics, url) = (&self.components.metrics.backups, self.location.url());
        match event {
            Event::Needs(_) => {}
            Event::Leads(leads) => metrics.is_uploader.set(leads),
            Event::Sent(bytes) => metrics.sent_bytes.add(bytes),
            Event::SavedFull => metrics.fulls.increment(),
            Event::Saved(revision) => {
                metrics.saved_revision.set(revision);
                self.components.metrics.operations.backed_up.set(self.unix_seconds());
            }
            Event::Gap(revision) => {
                metrics.gaps.increment();
                warn!(
                    url,
                    revision,
                    "the chain of backups is broken: uploading a full backup; see what is left with `kvorum snapshot list`"
                );
            }
            Event::Failed(_) if self.components.member.is_stopped() => {}
            Event::Failed(error) => {
                metrics.failures.increment();
                if let Some(suppressed) = self.components.warnings.pass("backup location") {
                    warn!(url, %error, suppressed, "cannot save backups, retrying; check the location and its credentials");
                }
            }
        }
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
