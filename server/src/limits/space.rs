//! Space limits of a member: the quota of the cluster's data, and free space on the member's own disks.
//!
//! | limit | effect | ends |
//! |---|---|---|
//! | quota (`--quota-backend-bytes`) | alarm NOSPACE: no member accepts new data | `alarm disarm`, or `--auto-disarm` |
//! | disk | the member reports a full disk to the others, which go on without it | by itself, once there is space |
//!
//! The effect of a full disk on the cluster is decided in `kvorum_consensus`: writes stop only while no quorum of the
//! voters has space. Deletes and compactions go on at either limit.
//!
//! ```text
//! bytes available   0 ......... needed ......... 1.5 x needed ......... 2 x needed ......... all
//! the disk is       |-- full ---|-- unchanged --|-- not full --------------------------------->
//! the member        |-- deletes what it can do without -----------------|
//! ```
//!
//! The bytes needed are computed by [`Disks::needed_bytes`]. A full disk stays full until half as much again is
//! available, because the log alone takes and frees 64 MiB at a time. Data that the member can do without, such as the
//! log kept for lagging followers, is removed before the disk is full.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kvorum_consensus::RepeatLimit;
use kvorum_disk::Disk;
use kvorum_machine::{Alarm, AlarmKind};
use kvorum_peer::{CoreMember, clock};
use kvorum_proto::api::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::api::etcdserverpb::{AlarmRequest, AlarmType};
use kvorum_proto::entry::CommandKind;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::{info, warn};

/// Interval between checks of the data size and of the disks.
const INTERVAL: Duration = Duration::from_secs(1);

/// Shorter interval, used while a disk has less than twice the bytes it needs.
const NEAR_INTERVAL: Duration = Duration::from_millis(100);

/// Bytes added to a request's size for each key, as etcd estimates them.
const OVERHEAD_BYTES: u64 = 256;

/// Time limit for a refused request to wait for the NOSPACE alarm.
const RAISE_TIME_MAX: Duration = Duration::from_secs(2);

/// Upper bound on the twentieth of a disk that must stay free.
const TWENTIETH_BYTES_MAX: u64 = 1 << 30;

/// The alarm may be disarmed automatically only when one part in this many of the quota is free.
const FREE_PART: u64 = 10;

/// Quota and disks of a member.
pub(crate) struct Space {
    /// `None`: no limit but the disk.
    quota_bytes: Option<u64>,
    /// A request was refused since the last check.
    was_exceeded: AtomicBool,
    check: Notify,
    /// Notified at the end of each check, after its alarms were proposed.
    checked: Notify,
    disks: Disks,
    last_check: Mutex<Option<DiskCheck>>,
    warnings: RepeatLimit,
}

impl Space {
    pub(crate) fn new(quota_bytes: Option<u64>, disks: Disks) -> Space {
        Space {
            quota_bytes,
            was_exceeded: AtomicBool::new(false),
            check: Notify::new(),
            checked: Notify::new(),
            disks,
            last_check: Mutex::default(),
            warnings: clock::repeat_limit(),
        }
    }

    /// Bytes that backups, defragmentation and other optional work must leave free on the data disk. With fewer bytes
    /// the disk counts as full.
    pub(crate) fn left_bytes(&self) -> u64 {
        let dir = self.disks.dirs.first();
        let total_bytes = dir.and_then(|dir| self.disks.disk.total_bytes(dir).ok());
        self.disks.needed_bytes(total_bytes.unwrap_or_default())
    }

    /// `None`: no limit but the disk.
    pub(crate) fn quota_bytes(&self) -> Option<u64> {
        self.quota_bytes
    }

    /// The state of the fuller disk, at most a second ago.
    pub(crate) fn last_check(&self) -> Option<DiskCheck> {
        self.last_check.lock().clone()
    }

    /// True when `bytes` more fit into the quota. If they do not, a check is triggered that raises the alarm.
    pub(crate) fn admits(&self, in_use_bytes: u64, bytes: usize) -> bool {
        let Some(quota) = self.quota_bytes else { return true };
        let wanted = u64::try_from(bytes).unwrap_or(u64::MAX).saturating_add(OVERHEAD_BYTES);
        let admits = in_use_bytes.saturating_add(wanted) < quota;
        if !admits {
            self.was_exceeded.store(true, Ordering::Relaxed);
            self.check.notify_one();
        }
        admits
    }

    /// Waits after a refusal until the alarm is raised, or could not be. As in etcd, a client that is refused can see
    /// the alarm.
    pub(crate) async fn wait_for_alarm(&self, stands: impl Fn() -> bool) {
        let raised = async {
            // A check that was already running did not see the refusal; the next one does.
            for _ in 0..2 {
                let checked = self.checked.notified();
                if stands() {
                    return;
                }
                checked.await;
            }
        };
        // If the alarm does not come in time, the request is refused all the same.
        let _ = timeout(RAISE_TIME_MAX, raised).await;
    }

    /// Decides about the quota's alarm with this many bytes in use. A member of version 0.1.0 raised the same alarm for
    /// a full disk, so the alarm is not disarmed while the disk is full.
    fn judge(&self, in_use_bytes: u64, disk: FreeSpace) -> Verdict {
        let was_exceeded = self.was_exceeded.swap(false, Ordering::Relaxed);
        let quota = self.quota_bytes.unwrap_or(u64::MAX);
        if was_exceeded || in_use_bytes >= quota {
            Verdict::Raise
        } else if in_use_bytes <= quota - quota / FREE_PART && disk != FreeSpace::Little {
            Verdict::MayEnd
        } else {
            Verdict::Leave
        }
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Verdict {
    Raise,
    Leave,
    MayEnd,
}

/// Free space on the fuller of a member's disks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum FreeSpace {
    /// Less than the log needs to continue: the disk is full.
    Little,
    Some,
    /// At least twice the bytes needed.
    Enough,
}

impl FreeSpace {
    fn of(available_bytes: u64, needed_bytes: u64) -> FreeSpace {
        if available_bytes < needed_bytes {
            FreeSpace::Little
        } else if available_bytes < needed_bytes.saturating_mul(2) {
            FreeSpace::Some
        } else {
            FreeSpace::Enough
        }
    }
}

/// Result of checking a disk.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct DiskCheck {
    free_space: FreeSpace,
    /// A directory on the disk.
    path: PathBuf,
    pub(crate) available_bytes: u64,
    /// Below this number of available bytes the disk is full.
    pub(crate) needed_bytes: u64,
}

impl DiskCheck {
    /// Number of available bytes at which a full disk counts as usable again.
    fn resumes_at_bytes(&self) -> u64 {
        self.needed_bytes.saturating_add(self.needed_bytes / 2)
    }
}

/// The disks of a member.
pub(crate) struct Disks {
    pub(crate) disk: Arc<dyn Disk>,
    /// One directory on each disk; the one with the data comes first.
    pub(crate) dirs: Vec<PathBuf>,
    pub(crate) segment_bytes: u64,
}

impl Disks {
    /// Bytes that must stay free on a disk: two log segments, and a twentieth of the disk up to a limit. The log needs
    /// the segments to continue; the store needs the rest to delete data, because it grows before it shrinks.
    fn needed_bytes(&self, total_bytes: u64) -> u64 {
        let segments = self.segment_bytes.saturating_mul(2);
        segments.saturating_add((total_bytes / 20).min(TWENTIETH_BYTES_MAX))
    }

    /// Checks all disks and returns the fuller one; `None` if one of them cannot be read.
    fn check(&self) -> Option<DiskCheck> {
        let each = self.dirs.iter().map(|dir| {
            let available_bytes = self.disk.available_bytes(dir).ok()?;
            let needed_bytes = self.needed_bytes(self.disk.total_bytes(dir).ok()?);
            let free_space = FreeSpace::of(available_bytes, needed_bytes);
            Some(DiskCheck { free_space, path: dir.clone(), available_bytes, needed_bytes })
        });
        let each = each.collect::<Option<Vec<DiskCheck>>>()?;
        each.into_iter().min_by_key(|check| (check.free_space as u8, check.available_bytes))
    }
}

/// Checks the disks and the quota until the member stops: reports a full disk to the other members, frees space on it,
/// and raises and disarms the alarm of the quota.
pub(crate) async fn watch(member: CoreMember, space: Arc<Space>, auto_disarm: bool) {
    let mut interval = NEAR_INTERVAL;
    let mut own_disk = OwnDisk::default();
    loop {
        // A timeout and a notification both start a check.
        let _ = timeout(interval, space.check.notified()).await;
        let checking = space.clone();
        let Ok(check) = spawn_blocking(move || checking.disks.check()).await else { continue };
        space.last_check.lock().clone_from(&check);
        // A disk that cannot be read counts as having some space, until a write of the store fails.
        let mut free_space = check.as_ref().map_or(FreeSpace::Some, |check| check.free_space);
        if member.reader().store().lacks_room() {
            // The store has hit a quota of the file system, or another program took the space first.
            free_space = FreeSpace::Little;
        }
        let is_near = check.is_some() && free_space != FreeSpace::Enough;
        interval = if is_near { NEAR_INTERVAL } else { INTERVAL };
        if free_space == FreeSpace::Little && member.abort_backups() {
            info!(
                available_bytes = check.as_ref().map(|check| check.available_bytes),
                "disk is nearly full: aborted the running backups to free their space"
            );
            space.check.notify_one();
            continue;
        }
        own_disk.follow(&member, free_space, check.as_ref()).await;
        keep_quota(&member, &space, free_space, auto_disarm).await;
        space.checked.notify_waiters();
    }
}

/// State of this member's disk as last reported to the other members.
#[derive(Default)]
struct OwnDisk {
    is_full: bool,
    /// Number of log segments created when space was last freed; `None` while there was enough.
    freed_at: Option<u64>,
}

impl OwnDisk {
    /// Reports a change to the other members, and frees space when it is short.
    async fn follow(
        &mut self,
        member: &CoreMember,
        free_space: FreeSpace,
        check: Option<&DiskCheck>,
    ) {
        let has_space = check.is_none_or(|check| check.available_bytes >= check.resumes_at_bytes());
        let is_full = free_space == FreeSpace::Little || (self.is_full && !has_space);
        if is_full != self.is_full {
            log_change(is_full, check);
            self.is_full = is_full;
        }
        member.set_disk_full(is_full);
        let near = check.filter(|_| free_space != FreeSpace::Enough);
        let Some(near) = near else {
            self.freed_at = None;
            return member.make_room(None).await;
        };
        // Freeing space may cost a checkpoint. While writes go on it pays off only once a log segment can be removed
        // with it.
        let log = member.log_stats();
        let is_due = log.is_full || member.is_refusing_for_room();
        if is_due || self.freed_at != Some(log.segments_made) {
            self.freed_at = Some(log.segments_made);
            member.make_room(is_full.then_some(near.available_bytes)).await;
            if !is_full {
                member.shorten_log(near.available_bytes);
            }
        }
    }
}

fn log_change(is_full: bool, check: Option<&DiskCheck>) {
    let path = check.map(|check| check.path.display());
    let available_bytes = check.map(|check| check.available_bytes);
    let resumes_at_bytes = check.map(DiskCheck::resumes_at_bytes);
    if is_full {
        warn!(
            path = path.map(tracing::field::display),
            available_bytes,
            needed_bytes = check.map(|check| check.needed_bytes),
            resumes_at_bytes,
            "disk is full: this member keeps its vote and serves reads, leadership moves away, and writes continue while a \
             quorum has space; free or add space on this disk, the member then recovers by itself"
        );
    } else {
        info!(
            path = path.map(tracing::field::display),
            available_bytes, "disk has space again: this member takes part in writes"
        );
    }
}

/// Raises the quota's alarm, and disarms it if `auto_disarm` is set.
async fn keep_quota(member: &CoreMember, space: &Space, free_space: FreeSpace, auto_disarm: bool) {
    let own = Alarm { member: member.status().id, kind: AlarmKind::NoSpace };
    let is_raised = member.reader().alarms().contains(&own);
    let in_use_bytes = member.reader().sizes().in_use_bytes;
    match space.judge(in_use_bytes, free_space) {
        Verdict::Raise if !is_raised => {
            if let Some(suppressed) = space.warnings.pass("quota") {
                warn!(
                    member = %own.member,
                    in_use_bytes,
                    quota_bytes = space.quota_bytes,
                    suppressed,
                    "quota exceeded, raising the NOSPACE alarm: delete keys and compact, or raise \
                     --quota-backend-bytes, then disarm the alarm"
                );
            }
            propose(member, &space.warnings, own, AlarmAction::Activate).await;
        }
        Verdict::MayEnd if is_raised && auto_disarm => {
            info!(in_use_bytes, "space is available again, disarming the NOSPACE alarm");
            propose(member, &space.warnings, own, AlarmAction::Deactivate).await;
        }
        Verdict::Raise | Verdict::Leave | Verdict::MayEnd => {}
    }
}

/// Proposes a change of the alarm. If that fails, the next check proposes it again.
async fn propose(member: &CoreMember, warnings: &RepeatLimit, alarm: Alarm, action: AlarmAction) {
    let request = AlarmRequest {
        action: action.into(),
        member_id: alarm.member.0,
        alarm: AlarmType::Nospace.into(),
    };
    let proposed = member.propose(CommandKind::Alarm, request.encode_to_vec().into()).await;
    if let Err(error) = proposed
        && let Some(suppressed) = warnings.pass(&format!("{action:?}: {error}"))
    {
        warn!(
            member = %alarm.member,
            %error,
            ?action,
            suppressed,
            "cannot change the NOSPACE alarm, retrying at the next check"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn space(quota_bytes: Option<u64>) -> Space {
        let disk = Arc::new(kvorum_disk::FaultyDisk::new());
        Space::new(quota_bytes, Disks { disk, dirs: Vec::new(), segment_bytes: 100 })
    }

    #[test]
    fn writes_beyond_the_quota_are_refused_and_raise_an_alarm() {
        let space = space(Some(10_000));
        assert!(space.admits(9_000, 743));
        assert_eq!(space.judge(9_001, FreeSpace::Enough), Verdict::Leave);
        assert!(!space.admits(9_000, 744));
        assert_eq!(space.judge(9_000, FreeSpace::Enough), Verdict::Raise);
        assert_eq!(space.judge(9_000, FreeSpace::Enough), Verdict::MayEnd, "it is raised once");
        assert_eq!(space.judge(10_000, FreeSpace::Enough), Verdict::Raise);
        assert!(!space.admits(u64::MAX, usize::MAX));
    }

    #[test]
    fn without_a_quota_only_the_disk_counts() {
        let space = space(None);
        assert!(space.admits(u64::MAX, usize::MAX));
        assert_eq!(space.judge(1 << 60, FreeSpace::Enough), Verdict::MayEnd);
        assert_eq!(
            space.judge(0, FreeSpace::Little),
            Verdict::Leave,
            "a full disk raises no alarm"
        );
        assert_eq!(space.judge(0, FreeSpace::Some), Verdict::MayEnd);
    }

    #[test]
    fn a_disk_must_have_free_space_for_two_segments_and_a_twentieth_of_it() {
        assert_eq!(FreeSpace::of(209, 210), FreeSpace::Little);
        assert_eq!(FreeSpace::of(210, 210), FreeSpace::Some);
        assert_eq!(FreeSpace::of(420, 210), FreeSpace::Enough);
        let disk = Arc::new(kvorum_disk::FaultyDisk::new());
        let disks = Disks { disk, dirs: Vec::new(), segment_bytes: 100 };
        assert_eq!(disks.needed_bytes(200), 210);
        assert_eq!(disks.needed_bytes(1 << 50), 200 + (1 << 30));
    }

    #[test]
    fn the_fuller_disk_counts_and_is_named() {
        let disk = Arc::new(kvorum_disk::FaultyDisk::new());
        disk.set_capacity(Some(300));
        let disks = Disks { disk, dirs: vec!["/data".into()], segment_bytes: 100 };
        let check = disks.check().unwrap();
        assert_eq!((check.available_bytes, check.needed_bytes), (300, 215));
        assert_eq!(check.resumes_at_bytes(), 322);
        assert_eq!((check.free_space, check.path), (FreeSpace::Some, "/data".into()));
    }
}
