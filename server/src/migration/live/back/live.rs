//! Follows a kvorum with an etcd, which takes over from it.

use std::io::{IsTerminal, stdin};
use std::process::ExitCode;
use std::time::{Duration, Instant};
use std::vec::IntoIter;

use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::alarms::{SAVED, has_alarm, roll_back};
use super::etcd::Etcd;
use super::guard::{self, Guard};
use super::members::Members;
use super::precheck::{TargetState, check_is_copy, check_target, check_users, print_omissions};
use super::{copy, file};
use crate::api::relay::{FOLLOWING, PAUSED};
use crate::config::{BackSettings, BackTarget, SourceSettings};
use crate::migration::live::changes::{Changes, Revision};
use crate::migration::live::compare::{History, compare_all};
use crate::migration::live::error::{BackError, MigrateError, Result};
use crate::migration::live::progress::{Progress, ProgressTracker, TimeLeft};
use crate::migration::live::remote::Remote;
use crate::migration::live::take_over::{COMPARISON_IN_PAUSE_MAX, PAUSE_MAX};

/// Interval at which the revision of the kvorum is asked for, and the number of polls between two messages.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const POLLS_PER_REPORT: u32 = 4;
/// Number of polls between two comparisons of the leases.
const POLLS_PER_LEASES: u32 = 20;

/// Number of revisions that are replayed between two polls.
const PART_MAX: usize = 256;
/// Number of revisions that may be missing when the comparison and the pause begin.
const LAG_MAX: i64 = 100;
/// Time after which a take-over is refused if the etcd does not get nearer.
const LAG_TIME_MAX: Duration = Duration::from_secs(60);

/// Runs `kvorum migrate back`.
pub(crate) async fn run(settings: &BackSettings) -> ExitCode {
    match migrate_back(settings).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            errln!("Error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn migrate_back(settings: &BackSettings) -> Result<()> {
    let source = Remote::new(&settings.source)?;
    match &settings.target {
        BackTarget::File(path) => {
            has_alarm(&source, &[SAVED]).await?;
            print_omissions(&source).await;
            file::save_and_stop_writes(&source, path).await
        }
        BackTarget::Copy(path) => {
            has_alarm(&source, &[SAVED]).await?;
            print_omissions(&source).await;
            copy::save(&source, path).await
        }
        BackTarget::Etcd(endpoints) => {
            let target = SourceSettings { endpoints: endpoints.clone(), ..settings.source.clone() };
            follow(source, Remote::new(&target)?, settings).await
        }
    }
}

/// Lets an etcd follow and take over.
async fn follow(source: Remote, etcd: Remote, settings: &BackSettings) -> Result<()> {
    let (guard, signed_in) = Guard::find(&etcd).await?;
    let cluster = signed_in.cluster().await?;
    check_is_copy(&source, &signed_in, cluster).await?;
    let members = Members::new(&source, &etcd, cluster, settings.source.user.clone());
    let is_fenced = has_alarm(&source, &[cluster, PAUSED.member.0, FOLLOWING.member.0]).await?;
    let has_taken_over = match source.corrupt_alarms().await?.contains(&FOLLOWING.member.0) {
        true => {
            members.confirm_hand_over().await?;
            TargetState::HasTakenOver(source.revision(true).await?)
        }
        false => check_target(&source, &signed_in, guard, is_fenced).await?,
    };
    if let TargetState::HasTakenOver(revision) = has_taken_over {
        outln!("the etcd has taken over already, and has revision {revision}");
        return Ok(());
    }
    check_users(&source, &signed_in, guard).await?;
    print_omissions(&source).await;
    let members = if is_fenced {
        errln!("an earlier take-over was interrupted, and nobody takes writes: finishing it");
        None
    } else {
        members.prepare(settings.is_forced).await?
    };
    // Nothing was changed in the etcd up to here.
    let (guard, signed_in) = guard.close(&source, signed_in).await?;
    errln!("{guard}");
    let mut follower = Follower::new(&source, Etcd::open(signed_in).await?, guard);
    let alarm = if members.is_some() { PAUSED.member.0 } else { cluster };
    let paused = follower.catch_up_and_pause(
        members.as_ref(),
        alarm,
        settings.is_ready_at_once || is_fenced,
    );
    let begun = match paused.await {
        Err(error) if is_fenced || follower.is_paused => {
            return Err(roll_back(&source, alarm, error).await);
        }
        paused => paused?,
    };
    match &members {
        Some(members) => members.hand_over(&follower.members, begun + PAUSE_MAX).await?,
        None if guard == Guard::Closed => {
            guard::open(&etcd, true)
                .await
                .map_err(|error| BackError::StillGuarded(Box::new(error)))?;
        }
        None => {}
    }
    let (revision, pause) = (follower.etcd.revision, begun.elapsed().as_millis());
    outln!("the etcd took over at revision {revision}: nobody took writes for {pause} ms");
    match members {
        Some(_) => {
            outln!("kvorum passes all requests on to it: move the clients, then stop kvorum")
        }
        None => outln!("kvorum refuses writes, and its reads are stale: move the clients now"),
    }
    Ok(())
}

/// An etcd that follows a kvorum.
struct Follower<'a> {
    source: &'a Remote,
    etcd: Etcd,
    guard: Guard,
    changes: Changes,
    /// Revisions that were received and not replayed yet.
    received: IntoIter<Revision>,
    progress: ProgressTracker,
    /// True once the kvorum may have stopped taking writes.
    is_paused: bool,
    /// The members of the kvorum that know the etcd.
    members: Vec<Remote>,
}

impl Follower<'_> {
    fn new(source: &Remote, etcd: Etcd, guard: Guard) -> Follower<'_> {
        let changes = Changes::after(source, etcd.revision);
        let (received, progress) = (Vec::new().into_iter(), ProgressTracker::new());
        Follower {
            source,
            etcd,
            guard,
            changes,
            received,
            progress,
            is_paused: false,
            members: Vec::new(),
        }
    }

    /// Gives the etcd everything, and stops the kvorum's writes by `alarm`. Returns the beginning of that pause.
    async fn catch_up_and_pause(
        &mut self,
        members: Option<&Members<'_>>,
        alarm: u64,
        is_ready_at_once: bool,
    ) -> Result<Instant> {
        self.follow(is_ready_at_once).await?;
        errln!("comparing all data");
        let comparing = Instant::now();
        let history = compare_all(self.source, &self.etcd).await?;
        let is_small = comparing.elapsed() <= COMPARISON_IN_PAUSE_MAX;
        if history != History::Equal {
            errln!("{history}");
        }
        if let Some(members) = members {
            // The members may have changed while the operator has waited.
            self.members = members.set_upstream().await?;
        }
        let nearing = timeout(LAG_TIME_MAX, self.reduce_lag()).await;
        nearing.map_err(|_| BackError::TooSlow(self.progress.current()))??;
        let begun = Instant::now();
        self.is_paused = true;
        let finished = timeout(PAUSE_MAX, self.finish(alarm, is_small)).await;
        finished.unwrap_or(Err(MigrateError::TimedOut(PAUSE_MAX))).map(|()| begun)
    }

    /// Follows until nothing is left and the operator wants the etcd to take over.
    async fn follow(&mut self, is_ready_at_once: bool) -> Result<()> {
        let (mut wanted, mut is_wanted) = (wait_for_enter(), is_ready_at_once);
        let (mut poll_timer, mut polls) = (interval(POLL_INTERVAL), 0_u32);
        poll_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The last moment at which the etcd got nearer, or at which nobody waited for it.
        let mut nearer = Instant::now();
        loop {
            tokio::select! {
                part = self.next() => self.etcd.replay(self.source, &part?).await?,
                Some(()) = wanted.recv() => is_wanted = true,
                _ = poll_timer.tick() => {
                    let progress = self.poll_source(polls, is_wanted).await?;
                    polls += 1;
                    match progress {
                        Progress::Following { lag, .. } if is_wanted && lag <= LAG_MAX => return Ok(()),
                        Progress::Following { time_left: TimeLeft::Endless, .. } if is_wanted => {}
                        _ => nearer = Instant::now(),
                    }
                    if nearer.elapsed() > LAG_TIME_MAX {
                        return Err(BackError::TooSlow(progress).into());
                    }
                }
            }
        }
    }

    /// Asks how far the kvorum is, reports it, and replays what a watch does not show: leases without keys.
    async fn poll_source(&mut self, count: u32, is_wanted: bool) -> Result<Progress> {
        let newest = self.source.revision(false).await?;
        self.progress.record(newest, self.etcd.revision);
        let progress = self.progress.current();
        if count.is_multiple_of(POLLS_PER_REPORT) {
            let advice = match (is_wanted, stdin().is_terminal()) {
                (true, _) => "",
                (false, true) => "; press Enter to take over",
                (false, false) => "; start this again with --yes to take over",
            };
            errln!("{progress}{advice}");
        }
        if count % POLLS_PER_LEASES == POLLS_PER_LEASES - 1 {
            self.etcd.sync_leases(self.source).await?;
        }
        Ok(progress)
    }

    /// Replays revisions until few are missing.
    async fn reduce_lag(&mut self) -> Result<()> {
        loop {
            let newest = self.source.revision(false).await?;
            self.progress.record(newest, self.etcd.revision);
            if newest - self.etcd.revision <= LAG_MAX {
                return Ok(());
            }
            self.catch_up(newest).await?;
        }
    }

    /// The next revisions that the etcd lacks. None is lost if the future is dropped.
    async fn next(&mut self) -> Result<Vec<Revision>> {
        if self.received.as_slice().is_empty() {
            self.received = match self.changes.next().await {
                Err(MigrateError::Compacted(_)) => {
                    return Err(BackError::Compacted(self.etcd.revision).into());
                }
                received => received?.into_iter(),
            };
        }
        Ok(self.received.by_ref().take(PART_MAX).collect())
    }

    async fn catch_up(&mut self, revision: i64) -> Result<()> {
        while self.etcd.revision < revision {
            let part = self.next().await?;
            self.etcd.replay(self.source, &part).await?;
        }
        Ok(())
    }

    /// The steps during which nobody takes writes.
    async fn finish(&mut self, alarm: u64, compares: bool) -> Result<()> {
        self.source.raise_alarm(alarm).await?;
        let expected = self.source.revision(true).await?;
        self.catch_up(expected).await?;
        while !self.etcd.sync_leases(self.source).await? {}
        check_users(self.source, &self.etcd.remote, self.guard).await?;
        if compares {
            compare_all(self.source, &self.etcd).await?;
        }
        match self.etcd.remote.revision(true).await? {
            found if found == expected => Ok(()),
            found => Err(BackError::ChangedByOthers { found, expected }.into()),
        }
    }
}

/// Receives something when the operator presses Enter at a terminal.
fn wait_for_enter() -> mpsc::Receiver<()> {
    let (sender, pressed) = mpsc::channel(1);
    // A thread of its own: a read of the terminal cannot be aborted.
    std::thread::spawn(move || {
        let mut line = String::new();
        if stdin().is_terminal() && stdin().read_line(&mut line).is_ok_and(|bytes| bytes > 0) {
            let _ = sender.try_send(());
        }
    });
    pressed
}
