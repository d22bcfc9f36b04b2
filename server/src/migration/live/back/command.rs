//! `kvorum migrate back`: finds the state of both sides, and what is left to do.

use std::process::ExitCode;

use kvorum_policy::migration::hand_over::{Facts, HandOver};
use kvorum_policy::migration::{Outcome, PAUSED_ALARM, REPLAYING_ALARM, fence_id, is_fence_for};

use super::etcd::Etcd;
use super::file;
use super::guard::Guard;
use super::hand_over::Attempt;
use super::members::Members;
use super::precheck::{check_alarms, check_data, check_is_copy, check_users, print_omissions};
use crate::migration::access::SourceSettings;
use crate::migration::live::error::{BackError, Result};
use crate::migration::live::remote::Remote;
use crate::migration::live::replica::Replay;
use crate::migration::live::settings::{BackSettings, BackTarget};

/// Number of revisions that are replayed between two polls.
const BATCH_MAX: usize = 256;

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
        BackTarget::File(path) => file::save_and_stop_writes(&source, path).await,
        BackTarget::Copy(path) => file::save_copy(&source, path).await,
        BackTarget::Etcd(endpoints) => {
            let target = SourceSettings { endpoints: endpoints.clone(), ..settings.source.clone() };
            hand_over(&source, &Remote::new(&target)?, settings).await
        }
    }
}

async fn hand_over(source: &Remote, etcd: &Remote, settings: &BackSettings) -> Result<()> {
    let (guard, logged_in) = Guard::find(etcd).await?;
    let cluster = logged_in.cluster().await?;
    check_is_copy(source, &logged_in, cluster).await?;
    let members = Members::new(source, etcd, cluster, settings.source.user.clone());

    // An earlier run may have been interrupted at any step, or have succeeded.
    let is_own = |id| is_fence_for(cluster, id) || [PAUSED_ALARM, REPLAYING_ALARM].contains(&id);
    let alarms = check_alarms(source, is_own).await?;
    let report_done = |revision| {
        outln!("the etcd has taken over already, and has revision {revision}");
        Ok(())
    };
    if alarms.contains(&REPLAYING_ALARM) {
        members.confirm_hand_over().await?;
        return report_done(source.revision(true).await?);
    }
    let old_fences: Vec<u64> = alarms.into_iter().filter(|id| is_fence_for(cluster, *id)).collect();
    let is_fenced = !old_fences.is_empty();
    let expected = source.revision(true).await?;
    let found = logged_in.revision(true).await?;
    check_data(source, &logged_in, expected, found).await?;
    let facts = Facts { is_guarded: guard == Guard::Closed, is_fenced, lag: expected - found };
    let changed = BackError::ChangedByOthers { found, expected };
    match facts.outcome() {
        Some(Outcome::Switched) => return report_done(found),
        Some(Outcome::StillStopped) => {
            return Err(BackError::StillPaused(Box::new(changed.into())).into());
        }
        Some(_) => return Err(changed.into()),
        None => check_users(source, &logged_in, guard).await?,
    }
    print_omissions(source).await;
    if is_fenced {
        errln!("an earlier take-over was interrupted, and nobody accepts writes: finishing it");
    }
    let relays = !is_fenced && members.prepare(settings.is_forced).await?;

    // Nothing was changed in the etcd up to here.
    let (guard, logged_in) = guard.close(source, logged_in).await?;
    errln!("{guard}");
    let replica = Etcd::open(logged_in).await?;
    let attempt = Attempt {
        replay: Replay::new(source, &replica, BATCH_MAX),
        progress: &Default::default(),
        etcd,
        guard,
        members,
        connections: Vec::new(),
        alarm: if relays { PAUSED_ALARM } else { fence_id(cluster, rand::random()) },
        old_fences,
        is_confirmed: settings.is_ready_at_once || is_fenced,
        revision: expected,
    };
    attempt.run(HandOver::new(facts, relays)).await?;
    match relays {
        true => outln!("kvorum passes all requests on to it: move the clients, then stop kvorum"),
        false => outln!("kvorum refuses writes, and its reads are stale: move the clients now"),
    }
    Ok(())
}
