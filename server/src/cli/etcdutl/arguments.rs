//! The arguments of etcdutl. As there, flags may stand in front of the command and behind it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use crate::cli::snapshot::SnapshotOutput;
use crate::config::Program;
use crate::config::flags::arguments::command_first;

const USAGE: &str = "\
kvorum as a replacement for etcdutl, for backups and data directories of kvorum, and backups of etcd

Usage:
  etcdutl snapshot status FILE... [-w simple|json|table|fields]
  etcdutl snapshot restore FILE... [--name NAME] [--data-dir DIR] [--wal-dir DIR]
                                   [--initial-cluster NAME=URL,...] [--initial-cluster-token TOKEN]
                                   [--initial-advertise-peer-urls URL,...]
                                   [--skip-hash-check] [--bump-revision N --mark-compacted]
  etcdutl hashkv FILE [--rev N] [-w simple|json|table|fields]
  etcdutl defrag --data-dir DIR
  etcdutl migrate --data-dir DIR --target-version VERSION
  etcdutl completion bash|zsh|fish
  etcdutl version

`kvorum --help` shows more commands for files.
";

const COMMANDS: &str = "completion defrag hashkv help migrate snapshot version";

/// Work that the arguments ask for.
#[derive(Debug, PartialEq)]
pub(super) enum Task {
    /// Print a text.
    Print(String),
    /// Run `kvorum` with these arguments, the first of which is `snapshot`.
    Snapshot(Vec<String>),
    /// Print the HashKV of a backup at a revision, or at the last one for 0.
    HashKv { path: PathBuf, revision: i64, output: SnapshotOutput },
    /// Nothing, if the directory holds the data of a kvorum.
    Maintenance { data_dir: PathBuf, reason: &'static str },
}

/// Reads the arguments, without the name of the program.
pub(super) fn read(arguments: impl IntoIterator<Item = OsString>) -> Result<Task, String> {
    let not_unicode = |word: OsString| format!("{word:?} is not valid UTF-8");
    let words = arguments.into_iter().map(|word| word.into_string().map_err(not_unicode));
    let (output, words) = take_global(words.collect::<Result<_, _>>()?)?;
    let mut words = command_first(words);
    let is_help = |word: &String| matches!(word.as_str(), "-h" | "--help");
    if words.is_empty() || words.iter().any(is_help) {
        return Ok(Task::Print(USAGE.to_owned()));
    }
    let command = words.remove(0);
    match command.as_str() {
        "snapshot" => snapshot(words, output),
        "hashkv" => hash_kv(words, output),
        "defrag" => {
            maintenance(words, &["data-dir"], "kvorum gives free space back while it serves")
        }
        "migrate" => maintenance(
            words,
            &["data-dir", "target-version"],
            "the data of a kvorum does not depend on a version of etcd",
        ),
        "version" => Ok(Task::Print(Program::Etcdutl.version())),
        "completion" => completion(&words),
        "help" => Ok(Task::Print(USAGE.to_owned())),
        flag if flag.starts_with('-') => Err(unknown_flag(flag)),
        other => Err(format!(
            "unknown command {other:?} for \"etcdutl\"\nRun 'etcdutl --help' for usage."
        )),
    }
}

/// Removes the flags that every command has from the arguments. Returns the value of `--write-out`, and the rest.
fn take_global(words: Vec<String>) -> Result<(Option<String>, Vec<String>), String> {
    let mut output = None;
    let mut rest = Vec::new();
    let mut words = words.into_iter();
    while let Some(word) = words.next() {
        let (name, value) = match word.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => match word.strip_prefix("-w").filter(|format| !format.is_empty()) {
                Some(format) => ("-w", Some(format.to_owned())),
                None => (word.as_str(), None),
            },
        };
        let is_timeout = name == "--timeout";
        if !is_timeout && !matches!(name, "-w" | "--write-out") {
            rest.push(word);
            continue;
        }
        let value = value.or_else(|| words.next());
        let value = value.ok_or_else(|| format!("flag needs an argument: {word}"))?;
        // Nothing waits for a lock here, so there is no use for the timeout.
        if !is_timeout {
            output = Some(value).filter(|name| !name.is_empty());
        }
    }
    Ok((output, rest))
}

fn snapshot(words: Vec<String>, output: Option<String>) -> Result<Task, String> {
    let formats = match words.first().map(String::as_str) {
        Some("status") if let Some(output) = output => {
            format_of(&output)?;
            vec!["-w".to_owned(), output]
        }
        Some("status" | "restore") => Vec::new(),
        _ => return Ok(Task::Print(USAGE.to_owned())),
    };
    let words = ["snapshot".to_owned()].into_iter().chain(words).chain(formats);
    Ok(Task::Snapshot(words.collect()))
}

fn hash_kv(words: Vec<String>, output: Option<String>) -> Result<Task, String> {
    let (files, flags) = split(words, &["rev"])?;
    let [path] = &*files else {
        return Err(format!("accepts 1 arg(s), received {}", files.len()));
    };
    if path.is_empty() {
        return Err("the path is empty".to_owned());
    }
    let revision = match flags.get("rev") {
        None => 0,
        Some(text) => text.parse().ok().filter(|revision| *revision >= 0).ok_or_else(|| {
            format!("invalid argument {text:?} for \"--rev\" flag: it must be a revision, or 0")
        })?,
    };
    let output = output.as_deref().map_or(Ok(SnapshotOutput::Simple), format_of)?;
    Ok(Task::HashKv { path: path.into(), revision, output })
}

/// A command that only etcd's data needs. All of its flags are required.
fn maintenance(
    words: Vec<String>,
    required: &[&str],
    reason: &'static str,
) -> Result<Task, String> {
    let words = words.into_iter().filter(|word| word != "--force" && word != "--force=true");
    let (others, mut flags) = split(words.collect(), required)?;
    if let Some(other) = others.first() {
        return Err(format!("unknown command {other:?} for \"etcdutl\""));
    }
    let missing: Vec<String> = required
        .iter()
        .filter(|name| !flags.contains_key(**name))
        .map(|name| format!("{name:?}"))
        .collect();
    match flags.remove("data-dir") {
        Some(data_dir) if missing.is_empty() => {
            Ok(Task::Maintenance { data_dir: data_dir.into(), reason })
        }
        _ => Err(format!("required flag(s) {} not set", missing.join(", "))),
    }
}

fn completion(words: &[String]) -> Result<Task, String> {
    let text = match words {
        [shell] if shell == "bash" => format!("complete -o default -W '{COMMANDS}' etcdutl\n"),
        [shell] if shell == "zsh" => {
            format!("#compdef etcdutl\n_arguments '1:command:({COMMANDS})' '*:file:_files'\n")
        }
        [shell] if shell == "fish" => {
            format!("complete -c etcdutl -n __fish_use_subcommand -a '{COMMANDS}'\n")
        }
        _ => return Err("completion needs the name of a shell: bash, zsh or fish".to_owned()),
    };
    Ok(Task::Print(text))
}

/// Separates flags, each of which has a value, from the other words.
fn split(
    words: Vec<String>,
    known: &[&str],
) -> Result<(Vec<String>, BTreeMap<String, String>), String> {
    let mut others = Vec::new();
    let mut flags = BTreeMap::new();
    let mut words = words.into_iter();
    while let Some(word) = words.next() {
        let Some(flag) = word.strip_prefix("--") else {
            if word.starts_with('-') && word.len() > 1 {
                return Err(unknown_flag(&word));
            }
            others.push(word);
            continue;
        };
        let (name, value) = match flag.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (flag, None),
        };
        if !known.contains(&name) {
            return Err(unknown_flag(&word));
        }
        let value = value.or_else(|| words.next());
        let value = value.ok_or_else(|| format!("flag needs an argument: --{name}"))?;
        flags.insert(name.to_owned(), value);
    }
    Ok((others, flags))
}

fn unknown_flag(flag: &str) -> String {
    format!("unknown flag: {}", flag.split('=').next().unwrap_or(flag))
}

fn format_of(name: &str) -> Result<SnapshotOutput, String> {
    match name {
        "simple" => Ok(SnapshotOutput::Simple),
        "json" => Ok(SnapshotOutput::Json),
        "table" => Ok(SnapshotOutput::Table),
        "fields" => Ok(SnapshotOutput::Fields),
        "protobuf" => Err("protobuf not supported as output format".to_owned()),
        other => Err(format!(
            "unknown output format {other:?}: it must be simple, json, table or fields"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(line: &str) -> Result<Task, String> {
        read(line.split_whitespace().map(OsString::from))
    }

    #[test]
    fn flags_may_stand_in_front_of_the_command() {
        let words = |line: &str| match task(line) {
            Ok(Task::Snapshot(words)) => words.join(" "),
            other => panic!("{line}: {other:?}"),
        };
        for line in [
            "--write-out=table snapshot status b.db",
            "-w table snapshot status b.db",
            "snapshot status b.db --timeout 5s -w table",
            "snapshot -wtable status b.db",
        ] {
            assert_eq!(words(line), "snapshot status b.db -w table", "{line}");
        }
        // A restore has no format.
        let restore = "snapshot restore b.db --data-dir /d --skip-hash-check=true";
        assert_eq!(words(&format!("-w json {restore}")), restore);
        // The guide of Kubernetes restores like this.
        let moved = words("--data-dir /d snapshot restore b.db");
        assert_eq!(moved, "snapshot restore --data-dir /d b.db");
        assert_eq!(task("--rev 7 hashkv b.db"), task("hashkv b.db --rev 7"));
        assert_eq!(task("--data-dir /d defrag"), task("defrag --data-dir /d"));
    }

    #[test]
    fn each_command_is_read() {
        let hash = |revision, output| Ok(Task::HashKv { path: "b.db".into(), revision, output });
        assert_eq!(task("hashkv b.db"), hash(0, SnapshotOutput::Simple));
        assert_eq!(task("hashkv --rev 7 b.db -w json"), hash(7, SnapshotOutput::Json));
        for line in ["defrag --data-dir=/d", "migrate --data-dir /d --target-version 3.5 --force"] {
            assert!(
                matches!(task(line), Ok(Task::Maintenance { data_dir, .. }) if data_dir.as_os_str() == "/d")
            );
        }
        for (line, text) in [
            ("", "Usage:"),
            ("help", "Usage:"),
            ("snapshot", "Usage:"),
            ("hashkv --help", "Usage:"),
            ("version", "etcdutl version: 3."),
            ("completion bash", "complete "),
        ] {
            assert!(matches!(task(line), Ok(Task::Print(said)) if said.contains(text)), "{line}");
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (line, expected) in [
            ("--name a", "unknown flag: --name"),
            ("status b.db", "unknown command \"status\" for \"etcdutl\""),
            ("hashkv", "accepts 1 arg(s), received 0"),
            ("hashkv b.db --rev x", "invalid argument \"x\" for \"--rev\" flag"),
            ("hashkv b.db --foo=1", "unknown flag: --foo"),
            ("hashkv b.db -w protobuf", "protobuf not supported"),
            ("snapshot status b.db -w xml", "unknown output format \"xml\""),
            ("defrag", "required flag(s) \"data-dir\" not set"),
            ("migrate --data-dir /d", "required flag(s) \"target-version\" not set"),
            ("defrag --data-dir", "flag needs an argument: --data-dir"),
            ("completion", "bash, zsh or fish"),
        ] {
            let found = task(line).unwrap_err();
            assert!(found.starts_with(expected) || found.ends_with(expected), "{line}: {found}");
        }
    }
}
