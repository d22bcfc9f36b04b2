//! Settings of consensus: timeouts, replication, membership changes and lease checkpoints.

use std::time::Duration;

use crate::config::error::ConfigError;
use crate::config::flags::settings::{Diagnostics, Settings};
use crate::config::flags::table::LEASE_CHECKPOINT;
use crate::config::flags::units::parse_time;

/// Default interval between two checkpoints of a lease's remaining TTL, as in etcd.
const LEASE_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Minimum interval between two checkpoints of a lease's remaining TTL, which is counted in seconds.
pub(crate) const LEASE_CHECKPOINT_INTERVAL_MIN: Duration = Duration::from_secs(1);

const ELECTION_TIMEOUT_MS_MAX: u64 = 50_000;
const HEARTBEATS_PER_ELECTION_MIN: u64 = 5;

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct RaftConfig {
    /// Above 0.
    pub(crate) heartbeat_interval: Duration,
    /// At least five heartbeats.
    pub(crate) election_timeout: Duration,
    pub(crate) pre_vote: bool,
    pub(crate) snapshot_catchup_entries: u64,
    /// `None`: entries are not compressed.
    pub(crate) peer_append_compression_bytes: Option<usize>,
    pub(crate) membership: MembershipPolicy,
    /// At least [`LEASE_CHECKPOINT_INTERVAL_MIN`].
    pub(crate) lease_checkpoint_interval: Duration,
}

impl Default for RaftConfig {
    fn default() -> RaftConfig {
        RaftConfig {
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_millis(1000),
            pre_vote: true,
            snapshot_catchup_entries: 5000,
            peer_append_compression_bytes: None,
            membership: MembershipPolicy::default(),
            lease_checkpoint_interval: LEASE_CHECKPOINT_INTERVAL,
        }
    }
}

impl RaftConfig {
    /// Minimum TTL of a lease in seconds: one and a half election timeouts, rounded like etcd's, which are counted in
    /// heartbeats.
    pub(crate) fn lease_ttl_min(&self) -> i64 {
        let heartbeat = self.heartbeat_interval.as_millis().max(1);
        let heartbeats = self.election_timeout.as_millis() / heartbeat;
        let seconds = (3 * heartbeats / 2 * heartbeat).div_ceil(1000);
        i64::try_from(seconds).unwrap_or(i64::MAX)
    }
}

/// The policy for membership changes, and automatic promotion.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct MembershipPolicy {
    /// Refuses changes that could leave the cluster without a quorum.
    pub strict_reconfig_check: bool,
    /// Maximum number of learners.
    pub max_learners: usize,
    /// Promotes learners that have caught up.
    pub auto_promote: bool,
}

impl Default for MembershipPolicy {
    fn default() -> MembershipPolicy {
        MembershipPolicy { strict_reconfig_check: true, max_learners: 1, auto_promote: false }
    }
}

pub(crate) fn read(
    settings: &Settings,
    diagnostics: &mut Diagnostics,
) -> Result<RaftConfig, ConfigError> {
    let unset = RaftConfig::default();
    let milliseconds =
        |flag| Ok::<_, ConfigError>(settings.number(flag)?.map(Duration::from_millis));
    // Zero means the default, as in etcd.
    let checkpoints =
        settings.read(LEASE_CHECKPOINT, parse_time)?.filter(|interval| !interval.is_zero());
    let checkpoints = checkpoints.unwrap_or(unset.lease_checkpoint_interval);
    let config = RaftConfig {
        heartbeat_interval: milliseconds("heartbeat-interval")?.unwrap_or(unset.heartbeat_interval),
        election_timeout: milliseconds("election-timeout")?.unwrap_or(unset.election_timeout),
        pre_vote: settings.switch_or("pre-vote", unset.pre_vote)?,
        snapshot_catchup_entries: settings
            .number_of("snapshot-catchup-entries")?
            .unwrap_or(unset.snapshot_catchup_entries),
        peer_append_compression_bytes: append_compression(settings)?,
        membership: membership_policy(settings)?,
        lease_checkpoint_interval: diagnostics.at_least(
            LEASE_CHECKPOINT,
            checkpoints,
            LEASE_CHECKPOINT_INTERVAL_MIN,
        ),
    };
    check_times(&config)?;
    Ok(config)
}

/// Parses the minimum entry size for compression; 0 disables it.
fn append_compression(settings: &Settings) -> Result<Option<usize>, ConfigError> {
    let bytes = settings.number("peer-append-compression-bytes")?.filter(|bytes| *bytes > 0);
    Ok(bytes.map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX)))
}

fn membership_policy(settings: &Settings) -> Result<MembershipPolicy, ConfigError> {
    let unset = MembershipPolicy::default();
    let max_learners = settings.number_of("max-learners")?;
    Ok(MembershipPolicy {
        strict_reconfig_check: settings
            .switch_or("strict-reconfig-check", unset.strict_reconfig_check)?,
        max_learners: max_learners
            .map_or(unset.max_learners, |most| usize::try_from(most).unwrap_or(usize::MAX)),
        auto_promote: settings.switch_or("auto-promote", unset.auto_promote)?,
    })
}

fn check_times(config: &RaftConfig) -> Result<(), ConfigError> {
    let in_ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let heartbeat = in_ms(config.heartbeat_interval);
    let election = in_ms(config.election_timeout);
    if heartbeat == 0 {
        return Err(ConfigError::ZeroTime("heartbeat-interval"));
    }
    if election == 0 {
        return Err(ConfigError::ZeroTime("election-timeout"));
    }
    if heartbeat.saturating_mul(HEARTBEATS_PER_ELECTION_MIN) > election {
        return Err(ConfigError::ElectionTooShort { election, heartbeat });
    }
    if election > ELECTION_TIMEOUT_MS_MAX {
        return Err(ConfigError::ElectionTooLong(election));
    }
    Ok(())
}
