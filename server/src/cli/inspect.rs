//! `kvorum inspect`: shows the state of a stopped member.

use std::fmt::Display;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::{Args, ValueEnum};
use kvorum_consensus::{Inspection, last_wal_dir};
use kvorum_disk::{Disk, FileLock, LockError, RealDisk};
use kvorum_etcd_data::database_in;
use kvorum_policy::lifecycle::{Action, Event, Exit, Flags, ForceFlag, State, decide};
use kvorum_types::Position;
use serde_json::{Value, json};

use super::process::Failure;
use crate::migration::etcd_data;
use crate::storage::dirs::{Dirs, LOCK};

/// Print what a stopped member is: its ids, its state, its last log entry, and what its next start will do
///
/// It reads the whole log, and changes nothing.
#[derive(Args, Debug)]
pub(super) struct Inspect {
    /// The data directory of a stopped member
    data_dir: PathBuf,
    /// The directory of its log, if the log has moved since the member last ran
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<PathBuf>,
    /// The output format
    #[arg(short, long, value_name = "FORMAT", default_value = "simple")]
    write_out: Format,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Simple,
    Json,
}

/// The first step of the next start, if it has certain flags.
struct NextStart {
    /// The flags. Empty for the defaults.
    flags: &'static str,
    action: Action,
}

impl Inspect {
    /// Prints the report to standard output.
    pub(super) fn run(&self) -> Result<(), Failure> {
        let dirs = find_dirs(&self.data_dir, self.wal_dir.as_deref())?;
        // The log may be that of a running original, if this is a copy.
        if let Some(path) =
            [dirs.data.join(LOCK), dirs.wal.clone()].into_iter().find(|it| is_locked(it))
        {
            let held = LockError::Held { path };
            let advice =
                "for a running member, use `kvorumctl doctor`; for a copy, give its --wal-dir";
            return Err(format!("{held}: {advice}").into());
        }
        let found = dirs.on(Arc::new(RealDisk::new())).inspect()?;
        let starts = next_starts(&found);
        match self.write_out {
            Format::Json => outln!("{}", as_json(&found, &dirs.wal, &starts)),
            Format::Simple => out!("{}", as_text(&found, &dirs.wal, &starts)),
        }
        Ok(())
    }
}

/// True if a member has locked this file or directory. The test needs no right to write, and its own lock ends at once, so that
/// reading a long log keeps no member from starting.
fn is_locked(path: &Path) -> bool {
    File::open(path)
        .is_ok_and(|file| matches!(FileLock::try_shared(file), Err(TryLockError::WouldBlock)))
}

/// The directories of a member. Refuses the paths that would wrongly look like an empty member.
pub(super) fn find_dirs(data_dir: &Path, wal_dir: Option<&Path>) -> Result<Dirs, Failure> {
    let disk = RealDisk::new();
    let path = data_dir.display();
    let names = disk.list(data_dir).map_err(|error| format!("cannot read {path}: {error}"))?;
    let has = |expected: &str| names.iter().any(|name| name == expected);
    if !has("member") && ["wal", "state", "identity"].into_iter().any(has) {
        return Err(format!("{path} is a part of a member: name the path of its --data-dir").into());
    }
    let inner = names.iter().find(|name| data_dir.join(name).join("member").is_dir());
    if let Some(inner) = inner.filter(|_| !has("member")) {
        return Err(format!(
            "{path} has no member, but {} has one",
            data_dir.join(inner).display()
        )
        .into());
    }
    etcd_data::refuse_unfinished(&disk, data_dir)?;
    if database_in(&disk, data_dir)?.is_some() {
        return Err(format!("{path} has the data of an etcd: see `kvorum migrate --help`").into());
    }
    let recorded = last_wal_dir(&disk, &data_dir.join("member"))?;
    Ok(Dirs::at(data_dir, Some(wal_dir.unwrap_or(&recorded))))
}

/// The start with the default flags, and with each flag that makes a difference. These are the real decisions of a start.
fn next_starts(found: &Inspection) -> Vec<NextStart> {
    let plain = Flags { is_new_cluster: true, lists_peers: !is_alone(found), ..Flags::default() };
    let autopilot = Flags { has_autopilot: true, ..plain };
    let force = if found.had_force_flag { ForceFlag::Repeated } else { ForceFlag::New };
    let action = |flags: Flags| decide(&found.state, &flags, Event::Start);
    let forced = Flags { force, ..plain };
    let mut starts = vec![NextStart { flags: "", action: action(plain) }];
    for (name, flags) in [
        ("--initial-cluster-state existing", Flags { is_new_cluster: false, ..plain }),
        ("--autopilot", autopilot),
        ("--force-new-cluster", forced),
    ] {
        if action(flags) != action(plain) {
            starts.push(NextStart { flags: name, action: action(flags) });
        }
    }
    let both = action(Flags { force, ..autopilot });
    if action(forced) == Action::Force && both != Action::Force {
        starts.push(NextStart { flags: "--autopilot --force-new-cluster", action: both });
    }
    starts
}

/// A stable word for scripts, and a sentence for operators.
fn describe(action: &Action, found: &Inspection) -> (&'static str, &'static str) {
    let name = match action {
        Action::FinishSettingAside => "finish-setting-aside",
        Action::DiscardRestore => "discard-restore",
        Action::Bootstrap => "bootstrap",
        Action::AskForMemberList => "join",
        Action::AskForId if found.state.problem().is_some() => "rejoin",
        Action::AskForId => "search",
        Action::Force => "force",
        Action::Open => "open",
        _ => "exit",
    };
    (name, sentence(action, found))
}

fn sentence(action: &Action, found: &Inspection) -> &'static str {
    match (action, &found.state) {
        (Action::Bootstrap | Action::Open, State::Refused { .. }) => {
            "exits again under this id; remove the member from its cluster, and add it as a new one"
        }
        (Action::Open, State::Member | State::Forced) if is_alone(found) => {
            "accepts writes alone, as the only voter, and asks no former peer"
        }
        (Action::FinishSettingAside, _) => {
            "finishes moving the old data aside, and continues as an empty member"
        }
        (Action::DiscardRestore, _) => {
            "deletes the unfinished restore, and continues as an empty member"
        }
        (Action::Bootstrap, _) => {
            "bootstraps the cluster of --initial-cluster, unless a peer knows of an earlier start"
        }
        (Action::AskForMemberList, _) => {
            "looks for itself in the member list of its peers, and joins them"
        }
        (Action::AskForId, State::Outdated { .. }) => {
            "joins under a new id and sets its data aside; if no leader lists it, it asks about its disk again"
        }
        (Action::AskForId, state) if state.problem().is_some() => {
            "waits until a leader has listed a new id for it, and then sets its data aside"
        }
        (Action::AskForId, _) => {
            "joins its cluster, or bootstraps or restores one if all initial members are empty"
        }
        (Action::Force, _) => {
            "removes all other members, and continues alone with the data that it has"
        }
        (Action::Open, State::Outdated { .. }) => {
            "asks all voters, and exits if one has what this disk lacks; it votes if none has"
        }
        (Action::Open, state) if state.is_without_data() => {
            "keeps its id, and votes once a majority has recorded its first start; it exits if they refuse the id"
        }
        (Action::Open, _) => {
            "opens its data, and votes unless a peer has seen a newer disk or another history"
        }
        (Action::Exit(Exit::Removed { by_force: true }), _) => {
            "exits; to use the data again, stop the forced cluster and run `kvorum forget removal`"
        }
        (Action::Exit(Exit::Removed { .. }), _) => {
            "exits; add the machine as a new member, with an empty data directory"
        }
        (_, _) => {
            "exits; if its log is on another volume, mount that or give --wal-dir; otherwise replace the member"
        }
    }
}

/// True if the member is the only voter that it knows.
fn is_alone(found: &Inspection) -> bool {
    found.member.is_some_and(|member| found.voters == [member])
}

fn as_text(found: &Inspection, wal_dir: &Path, starts: &[NextStart]) -> String {
    let mut text = String::new();
    // "none" would make a member with an unreadable log look empty.
    let absent = if matches!(found.state, State::Corrupt { .. }) { "unknown" } else { "none" };
    let mut line = |label: &str, value: Option<String>| {
        text += &format!("{label:<12} {}\n", value.as_deref().unwrap_or(absent));
    };
    let entry = |at: Position| format!("index {}, term {}", at.index, at.term);
    let problem = found.state.problem().map(|problem| format!(": {problem}"));
    line("state", Some(format!("{}{}", found.state.name(), problem.unwrap_or_default())));
    line("cluster", found.cluster.map(|id| id.to_string()));
    line("member", found.member.map(|id| id.to_string()));
    line("log", Some(wal_dir.display().to_string()));
    line("last vote", found.voted_term.map(|term| format!("term {term}")));
    line("last entry", found.last.map(entry));
    line("committed", found.committed.map(entry));
    let voters: Vec<String> = found.voters.iter().map(ToString::to_string).collect();
    line("voters", (!voters.is_empty()).then(|| voters.join(", ")));
    if found.was_ever_forced {
        line(
            "forced",
            Some("yes: if its former peers still run, they are another cluster".to_owned()),
        );
    }
    for peer in &found.split_peers {
        line("split brain", Some(format!("member {peer} had another history, or was forced")));
    }
    for path in &found.corrupt_files {
        line("damaged", Some(path.display().to_string()));
    }
    for NextStart { flags, action } in starts {
        let (_, sentence) = describe(action, found);
        match flags.is_empty() {
            true => line("next start", Some(sentence.to_owned())),
            false => line("", Some(format!("with {flags}: {sentence}"))),
        }
    }
    text
}

fn as_json(found: &Inspection, wal_dir: &Path, starts: &[NextStart]) -> Value {
    fn texts(values: impl IntoIterator<Item = impl Display>) -> Vec<String> {
        values.into_iter().map(|value| value.to_string()).collect()
    }
    let entry = |at: Position| json!({ "term": at.term, "index": at.index });
    let start = |NextStart { flags, action }: &NextStart| {
        let (name, text) = describe(action, found);
        json!({ "flags": flags, "action": name, "text": text })
    };
    json!({
        "state": found.state.name(),
        "reason": found.state.problem(),
        "cluster_id": found.cluster.map(|id| id.to_string()),
        "member_id": found.member.map(|id| id.to_string()),
        "wal_dir": wal_dir.display().to_string(),
        "voted_term": found.voted_term,
        "last_entry": found.last.map(entry),
        "committed_entry": found.committed.map(entry),
        "voters": texts(&found.voters),
        "was_forced": found.was_ever_forced,
        "split_peers": texts(&found.split_peers),
        "damaged_files": texts(found.corrupt_files.iter().map(|path| path.display())),
        "next_start": starts.iter().map(start).collect::<Vec<_>>(),
    })
}
