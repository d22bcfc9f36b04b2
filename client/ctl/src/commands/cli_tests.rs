use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStringExt;

use proptest::prelude::*;

use super::{Parsed, command, parse};
use crate::commands::page::with_pages;
use crate::failure::{ERROR, Failure};
use crate::flags::Flags;

fn refused(arguments: &[&str]) -> Failure {
    let arguments = [&["kvorumctl"], arguments].concat();
    match parse(arguments.iter().map(OsString::from)) {
        Err(failure) => failure,
        Ok(_) => panic!("{arguments:?} was understood"),
    }
}

/// Returns the names of the command and subcommand that the arguments select.
fn chosen(arguments: &[&str]) -> Vec<String> {
    let arguments = [&["kvorumctl"], arguments].concat();
    let Ok(Parsed::Run(matches)) = parse(arguments.iter().map(OsString::from)) else {
        panic!("{arguments:?} was not understood")
    };
    let mut names = Vec::new();
    let mut matches = &matches;
    while let Some((name, below)) = matches.subcommand() {
        names.push(name.to_string());
        matches = below;
    }
    names
}

#[test]
fn the_tree_of_commands_is_sound() {
    command().debug_assert();
    with_pages(command()).debug_assert();
}

/// Calls `visit` with the names of every command, from the program's on, and with its help.
fn each_help(visit: &mut dyn FnMut(&[String], &str)) {
    let mut root = with_pages(command());
    root.build();
    let mut open = vec![(vec![root.get_name().to_owned()], root)];
    while let Some((names, mut command)) = open.pop() {
        visit(&names, &command.render_help().to_string());
        open.extend(
            command.get_subcommands().map(|below| {
                ([&names[..], &[below.get_name().to_owned()]].concat(), below.clone())
            }),
        );
    }
}

#[test]
fn the_usage_of_every_command_begins_with_its_names() {
    let mut count = 0;
    each_help(&mut |names, help| {
        let usage = help.split_once("Usage: ").expect("a usage").1;
        assert!(usage.starts_with(&names.join(" ")), "{names:?}: {usage}");
        assert!(!help.contains("[arguments]"), "{names:?}: {help}");
        count += 1;
    });
    assert!(count > 50, "{count}");
}

#[test]
fn commands_may_be_shortened() {
    assert_eq!(chosen(&["compact", "5"]), ["compaction"]);
    assert_eq!(chosen(&["compa", "5"]), ["compaction"]);
    assert_eq!(chosen(&["en", "s"]), ["endpoint", "status"]);
    assert_eq!(chosen(&["lease", "keep", "1f"]), ["lease", "keep-alive"]);
    assert_eq!(chosen(&["le", "t", "1f"]), ["lease", "timetolive"]);
    assert_eq!(chosen(&["endpoint", "hash"]), ["endpoint", "hashkv"]);
    assert_eq!(chosen(&["me", "l"]), ["member", "list"]);
    assert_eq!(chosen(&["me", "comp"]), ["member", "compare"]);
    assert_eq!(chosen(&["me", "pro", "1f"]), ["member", "promote"]);
    assert_eq!(chosen(&["mo", "1f"]), ["move-leader"]);
    assert_eq!(chosen(&["al", "d"]), ["alarm", "disarm"]);
    assert_eq!(chosen(&["down", "v", "3.6"]), ["downgrade", "validate"]);
    assert_eq!(chosen(&["del", "k"]), ["del"]);
    assert_eq!(chosen(&["t"]), ["txn"]);
    assert_eq!(chosen(&["u", "list"]), ["user", "list"]);
    assert_eq!(chosen(&["he", "st"]), ["heap", "stats"]);
    assert_eq!(chosen(&["b", "put"]), ["bench", "put"]);
    assert_eq!(chosen(&["ba", "n"]), ["backup", "now"]);
    assert_eq!(chosen(&["ch", "p"]), ["check", "perf"]);
    assert_eq!(chosen(&["ch", "d"]), ["check", "datascale"]);
    assert_eq!(chosen(&["endpoint", "--cluster", "health"]), ["endpoint", "health"]);
    assert_eq!(chosen(&["snap", "s", "f"]), ["snapshot", "save"]);
}

#[test]
fn commands_on_files_get_their_arguments_as_they_are() {
    for line in [
        "snapshot restore b.db --data-dir /d --skip-hash-check",
        "snapshot restore --data-dir /d b.db",
        "--write-out=table snapshot status b.db",
        "snapshot status b.db -w table",
    ] {
        let words = ["kvorumctl"].into_iter().chain(line.split(' ')).map(OsString::from);
        let Ok(Parsed::Run(matches)) = parse(words) else { panic!("{line}") };
        let (_, snapshot) = matches.subcommand().unwrap();
        let (name, file) = snapshot.subcommand().unwrap();
        let rest = line.split_once(name).unwrap().1.trim();
        assert_eq!(file.arguments().join(OsStr::new(" ")), rest, "{line}");
    }
}

#[test]
fn mistakes_have_the_texts_of_etcdctl() {
    let cases: [(&[&str], &str); 12] = [
        (&["--version", "put", "k", "v"], "unknown flag: --version"),
        (&["ls"], "unknown command \"ls\" for \"kvorumctl\"\nRun 'kvorumctl --help' for usage."),
        (&["get", "k", "--bogus"], "unknown flag: --bogus"),
        (&["--bogus=1"], "unknown flag: --bogus"),
        (&["get", "k", "-z"], "unknown shorthand flag: 'z' in -z"),
        (&["put", "k", "-v"], "unknown shorthand flag: 'v' in -v"),
        (&["get", "k", "--limit"], "flag needs an argument: --limit"),
        (
            &["get", "k", "--limit", "--prefix"],
            r#"invalid argument "--prefix" for "--limit" flag: strconv.ParseInt: parsing "--prefix": invalid syntax"#,
        ),
        (
            &["get", "k", "--prefix=xx"],
            r#"invalid argument "xx" for "--prefix" flag: strconv.ParseBool: parsing "xx": invalid syntax"#,
        ),
        (
            &["elect", "e", "--listen=x"],
            r#"invalid argument "x" for "-l, --listen" flag: strconv.ParseBool: parsing "x": invalid syntax"#,
        ),
        (
            &["--command-timeout=5", "get", "k"],
            r#"invalid argument "5" for "--command-timeout" flag: time: missing unit in duration "5""#,
        ),
        (&["foo"], "unknown command \"foo\" for \"kvorumctl\"\nRun 'kvorumctl --help' for usage."),
    ];
    for (arguments, text) in cases {
        assert_eq!(refused(arguments), Failure::new(ERROR, text), "{arguments:?}");
    }
}

#[test]
fn a_mistyped_command_gets_the_most_similar_commands() {
    let cases: [(&[&str], &str, &str, &str); 5] = [
        (&["delete", "k"], "delete", "kvorumctl", "del"),
        (&["gte", "k"], "gte", "kvorumctl", "get"),
        (&["--endpoints", "a:1", "docter"], "docter", "kvorumctl", "doctor"),
        (&["mem", "lsit"], "lsit", "kvorumctl member", "list"),
        (&["lease", "gran-t"], "gran-t", "kvorumctl lease", "grant"),
    ];
    for (arguments, word, parent, similar) in cases {
        let text = format!(
            "unknown command {word:?} for {parent:?}\n\nDid you mean this?\n\t{similar}\n\nRun '{parent} --help' for usage."
        );
        assert_eq!(refused(arguments), Failure::new(ERROR, text));
    }
}

#[test]
fn help_is_printed() {
    for arguments in [&["kvorumctl", "--help"][..], &["kvorumctl", "get", "-h"]] {
        match parse(arguments.iter().map(OsString::from)) {
            Ok(Parsed::Print(text)) => assert!(text.contains("--endpoints"), "{text}"),
            _ => panic!("{arguments:?} prints help"),
        }
    }
}

/// Collects the names and flags of a command and all its subcommands.
fn words(command: &clap::Command, into: &mut Vec<String>) {
    into.push(command.get_name().to_string());
    into.extend(command.get_arguments().filter_map(|arg| Some(format!("--{}", arg.get_long()?))));
    into.extend(command.get_arguments().filter_map(|arg| Some(format!("-{}", arg.get_short()?))));
    command.get_subcommands().for_each(|below| words(below, into));
}

/// Generates a known word, possibly with bytes appended, or arbitrary bytes.
fn any_argument() -> impl Strategy<Value = OsString> {
    let mut known = Vec::new();
    words(&command(), &mut known);
    let known = proptest::sample::select(known);
    let anything = proptest::collection::vec(any::<u8>(), 0..8);
    (proptest::option::weighted(0.9, known), proptest::option::weighted(0.2, anything)).prop_map(
        |(known, anything)| {
            let mut bytes = known.unwrap_or_default().into_bytes();
            bytes.extend(anything.unwrap_or_default());
            OsString::from_vec(bytes)
        },
    )
}

proptest! {
    #[test]
    fn any_arguments_are_accepted_or_refused_with_a_reason(
        arguments in proptest::collection::vec(any_argument(), 0..6),
    ) {
        let parsed = parse([OsString::from("kvorumctl")].into_iter().chain(arguments));
        let told = match parsed {
            Ok(Parsed::Run(matches)) => matches.subcommand_name().map(ToString::to_string),
            Ok(Parsed::Print(text)) => Some(text),
            Err(failure) => Some(failure.message().to_string()),
        };
        prop_assert!(told.is_none_or(|told| !told.is_empty()));
    }
}
