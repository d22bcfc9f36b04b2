//! Findings about members that do not keep up with a leader, and the steps that bring them back.

use kvorum_proto::admin::Severity::{Critical, Warning};

use super::catch_up;
use crate::doctor::facts::Facts;
use crate::doctor::finding::{Findings, critical_if};
use crate::doctor::member::{Member, State};
use crate::doctor::remedy::{Step, Target, manual};

/// A member without a check of its progress is behind if it lacks this many committed entries.
const BEHIND_ENTRIES: u64 = 1000;

pub(super) const AWAIT_START: &str = "resolve what it waits for: it then continues by itself";

const AWAIT_NEW_LEADER: &str = "replication may still be starting after an election or a restart: run the doctor again, \
    and if the leader keeps changing, check the disks and the logs";

pub(crate) fn check(facts: &Facts, findings: &mut Findings) {
    for member in &facts.members {
        match &member.state {
            _ if awaits_snapshot(facts, member) => catching_up(facts, member, findings),
            State::Serving => check_links(facts, member, findings),
            State::Unchecked if member.report().is_none() => no_report(member, findings),
            State::Unchecked if lag(facts, member) < Some(BEHIND_ENTRIES) => {}
            State::Unchecked | State::Behind => behind(facts, member, findings),
            // The finding about the quorum covers these.
            State::Stalled if facts.is_stalled() => {}
            State::NoLeader | State::Stalled if !facts.has_leader() => {}
            State::Split => {}
            State::Stalled | State::NotSyncing => stopped(facts, member, findings),
            State::NoLeader => cut_off(facts, member, findings),
            State::Waiting(reason) => waiting(facts, member, reason, findings),
            State::Down => down(facts, member, findings),
        }
    }
}

/// The steps that bring members back, none of which touches their data.
///
/// A restart is advised only for a member that has had time to keep up with its leader. Right after an election, healthy members
/// fail their checks too, and restarting them would cause the next election. But no election explains a disk that does not sync.
pub(super) fn recovery<'a>(
    facts: &Facts,
    members: impl IntoIterator<Item = &'a Member>,
) -> Vec<Step> {
    let mut to_start = Vec::new();
    let mut to_free = Vec::new();
    let mut to_connect = Vec::new();
    let mut to_leave_running = Vec::new();
    let mut suspects = Vec::new();

    // Sort the members by the step that helps them. A suspect may hang, so it is a candidate for a restart.
    for member in members {
        let target = Target::from(member);
        match member.state {
            // Only the operator can end a split brain, which has a finding of its own.
            State::Split => continue,
            // The member only needs time, so neither its network nor its process is to blame.
            _ if awaits_snapshot(facts, member) => {
                to_leave_running.push(target);
                continue;
            }
            State::Down => to_start.push(target.clone()),
            _ if member.is_disk_full() => to_free.push(target.clone()),
            State::NoLeader if is_disk_suspect(facts, member) => suspects.push(member),
            // Without a leader that works, no member applies anything.
            State::Stalled if !facts.commits() && facts.leader().is_none() => {}
            // Nothing points to the process itself, so only its network is checked.
            State::NoLeader | State::Waiting(_) | State::Unchecked => {}
            // A restart would begin the transfer anew.
            _ if needs_snapshot(facts, member) && !member.cannot_store_snapshot() => {}
            _ => suspects.push(member),
        }
        // A broken link can cause every state but that of a disk that does not sync.
        if member.state != State::NotSyncing {
            to_connect.push(target);
        }
    }

    // A recent election excuses a suspect, unless its disk does not sync.
    let is_excused =
        |member: &&Member| member.has_new_leader() && member.state != State::NotSyncing;
    let (to_await, to_restart): (Vec<&Member>, Vec<&Member>) =
        suspects.into_iter().partition(is_excused);

    // List the steps that have a target. A restart comes last, because it may cause an election.
    let steps = [
        Step::Start(to_start),
        Step::FreeSpace(to_free),
        Step::Connect(to_connect),
        Step::AwaitSnapshot(to_leave_running),
        Step::Restart(to_restart.into_iter().map(Target::from).collect()),
    ];
    let mut steps: Vec<Step> =
        steps.into_iter().filter(|step| !step.targets().is_empty()).collect();
    if !to_await.is_empty() {
        steps.push(manual(AWAIT_NEW_LEADER));
    }
    steps
}

/// The step that discards a member's disk, or else the advice to keep it.
pub(super) fn replacement(facts: &Facts, member: &Member) -> Step {
    if !facts.can_spare(member) {
        return manual("keep its data until a healthy quorum works without it");
    }
    Step::Replace {
        member: member.into(),
        is_learner: member.listed.is_learner,
        only_if_lost: member.state == State::Down,
        has_autopilot: facts.view.has_autopilot,
    }
}

/// The peers that each member hears.
pub(super) fn contacts(facts: &Facts) -> String {
    let contacts = facts.rafts().map(|(member, _)| {
        let heard = facts.members.iter().filter(|other| member.hears(other));
        format!("{} hears {}", member.name(), names(heard))
    });
    contacts.collect::<Vec<_>>().join("; ")
}

pub(super) fn names<'a>(members: impl Iterator<Item = &'a Member>) -> String {
    let names: Vec<String> = members.map(Member::name).collect();
    if names.is_empty() { "nobody".to_owned() } else { names.join(", ") }
}

fn down(facts: &Facts, member: &Member, findings: &mut Findings) {
    let evidence = match member.listed.peer_urls.as_slice() {
        [] => "does not answer".to_owned(),
        urls => format!("does not answer at {}", urls.join(", ")),
    };
    let mut remedy = recovery(facts, [member]);
    remedy.push(replacement(facts, member));
    findings.add_steps(Warning, "member-down", Some(member), evidence, remedy);
}

fn cut_off(facts: &Facts, member: &Member, findings: &mut Findings) {
    let symptom = match is_disk_suspect(facts, member) {
        true => "follows no leader, and its disk may hang",
        false => "does not reach the leader",
    };
    let others = if facts.commits() { ", while the others have a quorum" } else { "" };
    let evidence = format!("{symptom}, so its clients cannot write{others}; {}", contacts(facts));
    findings.add_steps(
        Critical,
        "member-cut-off",
        Some(member),
        evidence,
        recovery(facts, [member]),
    );
}

fn waiting(facts: &Facts, member: &Member, reason: &str, findings: &mut Findings) {
    // One that has not opened its data sends its clients on. The others let them wait.
    let severity = critical_if(member.report().is_some());
    let mut remedy = vec![manual(AWAIT_START)];
    remedy.extend(recovery(facts, [member]));
    findings.add_steps(severity, "member-waiting", Some(member), reason, remedy);
}

fn stopped(facts: &Facts, member: &Member, findings: &mut Findings) {
    let symptom = match member.state {
        State::NotSyncing => "its disk syncs nothing",
        _ if member.is_disk_full() => "its disk is full, and it applies nothing",
        _ if needs_snapshot(facts, member) && member.cannot_store_snapshot() => {
            "it cannot store the leader's snapshot, so its disk may have failed"
        }
        _ if needs_snapshot(facts, member) => {
            "it applies nothing until the leader's snapshot has arrived"
        }
        _ => "it applies nothing",
    };
    let evidence = format!("its replication has stopped: {symptom}{}", describe_lag(facts, member));
    findings.add_steps(
        Critical,
        "member-behind",
        Some(member),
        evidence,
        recovery(facts, [member]),
    );
}

/// The member serves no client meanwhile, unless it still applies older entries.
fn catching_up(facts: &Facts, member: &Member, findings: &mut Findings) {
    let snapshot = catch_up::snapshot(facts, member);
    let evidence = snapshot.as_ref().map_or_else(
        || "applies nothing until it has the leader's snapshot; ask it or the leader for the progress".to_owned(),
        catch_up::describe,
    );
    let mut remedy = recovery(facts, [member]);
    remedy.extend(snapshot.as_ref().map(catch_up::speed_advice));
    let severity = critical_if(member.state != State::Behind);
    findings.add_steps(severity, "member-behind", Some(member), evidence, remedy);
}

fn behind(facts: &Facts, member: &Member, findings: &mut Findings) {
    let symptom = catch_up::replay(facts, member)
        .map_or_else(|| "does not keep up".to_owned(), |replay| catch_up::describe(&replay));
    let evidence = format!("{symptom}{}", describe_lag(facts, member));
    let remedy = "if it does not catch up, check its network, its disk, its CPU and its log";
    findings.add(Warning, "member-behind", Some(member), evidence, remedy);
}

fn no_report(member: &Member, findings: &mut Findings) {
    let evidence = "runs, but sends no report, so its state is unknown";
    let remedy = vec![manual("read its log"), Step::Connect(vec![member.into()])];
    findings.add_steps(Warning, "member-unchecked", Some(member), evidence, remedy);
}

/// Two followers that do not hear each other cannot elect one of them.
fn check_links(facts: &Facts, member: &Member, findings: &mut Findings) {
    let is_unheard = |other: &&Member| {
        other.id() != member.id()
            && other.report().is_some()
            && other.takes_entries()
            && !member.hears(other)
    };
    let mut unheard = facts.members.iter().filter(is_unheard).peekable();
    if unheard.peek().is_some() {
        let evidence = format!("does not hear {}", names(unheard));
        let remedy = vec![Step::Connect(vec![member.into()])];
        findings.add_steps(Warning, "link-down", Some(member), evidence, remedy);
    }
}

/// The number of committed entries that a member has not synced or applied. None unless it and the leader have reported.
fn lag(facts: &Facts, member: &Member) -> Option<u64> {
    let committed_index = facts.leader()?.report()?.committed_index;
    let report = member.report()?;
    Some(committed_index.saturating_sub(report.applied_index.min(report.durable_index)))
}

fn describe_lag(facts: &Facts, member: &Member) -> String {
    let lag = lag(facts, member).filter(|count| *count > 0);
    lag.map(|count| format!("; it has yet to sync or apply {count} committed entries"))
        .unwrap_or_default()
}

/// True for a member without a leader that waits for a sync, or whose network does not explain that. One that cannot sync a
/// vote follows nobody.
fn is_disk_suspect(facts: &Facts, member: &Member) -> bool {
    let indexes = member.report().zip(member.raft());
    indexes.is_some_and(|(report, raft)| report.durable_index < raft.last_index)
        || facts.leader().is_some_and(|leader| member.hears(leader) && leader.hears(member))
}

/// True for a member that is held up only by the time that its snapshot takes.
fn awaits_snapshot(facts: &Facts, member: &Member) -> bool {
    let is_likely = needs_snapshot(facts, member)
        && !member.cannot_store_snapshot()
        && catch_up::is_snapshot_likely(facts, member);
    matches!(member.state, State::Behind | State::Stalled | State::NoLeader)
        && facts.commits()
        && (is_likely || catch_up::snapshot(facts, member).is_some())
}

fn needs_snapshot(facts: &Facts, member: &Member) -> bool {
    let rafts = facts.leader().and_then(Member::raft).zip(member.raft());
    rafts.is_some_and(|(leader, own)| own.last_index < leader.purged_index)
}
