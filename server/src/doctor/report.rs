//! A member's report on itself, and its settings for a bug report.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use kvorum_consensus::{Clock, WallClock};
use kvorum_metrics::Histogram;
use kvorum_peer::{CoreMember, PeerTransport};
use kvorum_proto::peer::{BackupState, CertificateExpiry, CompactionHash, PeerLatency, Report};
use kvorum_watch::Hub;

use super::samples::{Buckets, Gauges, Samples, Totals};
use crate::config::version::VERSIONS;
use crate::config::{Address, AutoCompaction, MemberConfig, ServerUrl};
use crate::limits::fairness::Clients;
use crate::limits::space::Space;
use crate::net::certificates::MemberTls;
use crate::storage::Storage;
use crate::tasks::backup_status::BackupStatus;
use crate::telemetry::metrics::Metrics;

/// The components that a member's doctor reads.
pub(crate) struct Sources {
    pub(crate) config: Arc<MemberConfig>,
    pub(crate) member: CoreMember,
    pub(crate) transport: Arc<PeerTransport>,
    pub(crate) hub: Hub,
    pub(crate) space: Arc<Space>,
    pub(crate) clients: Arc<Clients>,
    pub(crate) backups: Arc<BackupStatus>,
    /// None if the member has no real files.
    pub(crate) storage: Option<Arc<Storage>>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) tls: MemberTls,
    pub(crate) clock: Clock,
    pub(crate) wall_clock: WallClock,
}

impl Sources {
    pub(super) fn gauges(&self) -> Gauges {
        Gauges {
            at: self.clock.now(),
            unix_seconds: self.wall_clock.unix_seconds(),
            in_use_bytes: self.member.reader().in_use_bytes(),
            available_bytes: self.space.last_check().map(|check| check.available_bytes),
            blocked_watchers: self.hub.stats().blocked,
            dropped_audit_lines: self.metrics.events.audit_lines_dropped.total(),
        }
    }

    pub(super) fn totals(&self, calls: &Histogram) -> Totals {
        let peers = self.member.reachable().into_iter();
        let round_trips =
            peers.map(|id| (id, Buckets(self.metrics.observed.round_trips(id).buckets())));
        Totals {
            calls: Buckets(calls.buckets()),
            syncs: Buckets(self.metrics.events.wal_sync.buckets()),
            round_trips: round_trips.collect(),
            refusals: self.metrics.limits.refusals(),
        }
    }

    /// The report, without its uptime and the result of the comparison.
    pub(super) fn report(&self, base: Report, samples: &Samples, totals: &Totals) -> Report {
        let config = &self.config;
        let now = self.gauges();
        let baseline = samples.baseline();
        let none = Buckets::default();
        let round_trips = totals.round_trips.iter().map(|(id, buckets)| PeerLatency {
            member_id: id.0,
            latency: Some(buckets.since(baseline.round_trips.get(id).unwrap_or(&none))),
        });
        let quota = self.space.quota_bytes().and_then(|quota| {
            samples.capacity(&now, quota, |it| Some(quota.saturating_sub(it.in_use_bytes)))
        });
        let disk = self.space.last_check().and_then(|check| {
            let needed = check.needed_bytes;
            samples.capacity(&now, needed, |it| Some(it.available_bytes?.saturating_sub(needed)))
        });
        let (plain_urls, open_client_urls) = exposed_urls(config);
        let certificates = self.tls.days_left().into_iter();
        Report {
            version: VERSIONS.kvorum.to_owned(),
            unix_seconds: now.unix_seconds,
            syncs: Some(totals.syncs.since(&baseline.syncs)),
            round_trips: round_trips.collect(),
            quota,
            disk,
            compacts_by_policy: config.maintenance.auto_compaction != AutoCompaction::Off,
            compacts_near_quota: config.maintenance.compact_near_quota,
            certificates: certificates
                .map(|(file, days_left)| CertificateExpiry { file, days_left })
                .collect(),
            backups: Some(self.backups()),
            location: self.backups.state(now.at),
            storage: self.storage.as_ref().map(|storage| storage.state()),
            plain_urls,
            open_client_urls,
            blocked_watchers: samples.blocked_watchers(&now),
            dropped_audit_lines: samples.dropped_audit_lines(&now),
            refusals: samples.recent_refusals(totals),
            exceeded_quotas: samples.exceeded_quotas(),
            hashes: self.hashes(),
            ..base
        }
    }

    pub(super) fn hashes(&self) -> Vec<CompactionHash> {
        let hashes = self.member.reader().store().compaction_hashes().into_iter();
        hashes
            .map(|it| CompactionHash {
                revision: it.revision,
                compact_revision: it.compact_revision,
                hash: it.hash,
            })
            .collect()
    }

    fn backups(&self) -> BackupState {
        let metrics = &self.metrics.backups;
        let taken_at = self.metrics.operations.backed_up.value().unsigned_abs();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        BackupState {
            has_location: metrics.is_configured.value() == 1,
            is_uploader: metrics.is_uploader.value() == 1,
            saved_revision: metrics.saved_revision.value(),
            age_seconds: self.backups.age(self.clock.now()).as_secs(),
            failure_count: metrics.failures.total(),
            snapshot_age_seconds: (taken_at > 0).then(|| now.saturating_sub(taken_at)),
        }
    }
}

/// One line for each group of settings. Secrets are in files, of which only the paths appear. The token of the cluster and the
/// URLs of other services are left out: operators put secrets into those.
pub(crate) fn describe_settings(config: &MemberConfig) -> Vec<String> {
    let backup = &config.backup;
    let mut role = config.role.clone();
    role.witness_url = role.witness_url.map(|_| "set".to_owned());
    vec![
        format!("{:?}", config.storage),
        format!("{:?}", config.network),
        format!("{:?}", config.raft),
        format!("{role:?}"),
        format!("{:?}", config.clients),
        format!("{:?}", config.gateway),
        format!("{:?}", config.security),
        format!("{:?}", config.auth),
        format!("{:?}", config.external),
        format!("{:?}", config.maintenance),
        format!("{:?}", config.resources),
        format!(
            "Backups {{ uploads: {}, restores: {}, interval: {:?}, retention: {:?}, recipient_count: {} }}",
            backup.url.is_some(),
            backup.restore_from.is_some(),
            backup.interval,
            backup.retention,
            backup.recipients.len(),
        ),
    ]
}

/// The URLs that other machines may reach: those without TLS, and those for clients that need no certificate.
fn exposed_urls(config: &MemberConfig) -> (Vec<String>, Vec<String>) {
    let is_exposed = |url: &&ServerUrl| match url.address() {
        Address::Tcp { host, .. } => {
            host != "localhost"
                && !host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
        }
        Address::Unix(_) => false,
    };
    let network = &config.network;
    let clients = || network.listen_client_urls.iter().chain(&config.gateway.listen_http_urls);
    let tls = config.security.clients.tls.as_ref();
    let needs_certificate = tls.is_some_and(|tls| tls.requires_client_certificate());
    let plain = clients().chain(&network.listen_peer_urls).filter(|url| !url.is_tls());
    let open = clients().filter(|url| !(url.is_tls() && needs_certificate));
    (
        plain.filter(is_exposed).map(ToString::to_string).collect(),
        open.filter(is_exposed).map(ToString::to_string).collect(),
    )
}
