use std::ffi::OsString;

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};

use super::names_first;
use crate::commands::cli::{Parsed, command, parse};

fn line(words: &[&str]) -> Vec<OsString> {
    ["kvorumctl"].iter().chain(words).map(OsString::from).collect()
}

/// The matches of the command that was chosen, and its names.
fn chosen(words: &[&str]) -> Option<(Vec<String>, ArgMatches)> {
    let Ok(Parsed::Run(mut matches)) = parse(line(words)) else { return None };
    let mut names = Vec::new();
    while let Some((name, below)) = matches.remove_subcommand() {
        names.push(name);
        matches = below;
    }
    Some((names, matches))
}

/// Calls `visit` with the names and the description of every command that can be run.
fn each_command(visit: &mut dyn FnMut(&[&str], &[&Command])) {
    let root = command();
    let mut open = vec![vec![&root]];
    while let Some(path) = open.pop() {
        let last = path[path.len() - 1];
        open.extend(last.get_subcommands().map(|below| [&path[..], &[below]].concat()));
        if !last.has_subcommands() {
            let names: Vec<&str> = path[1..].iter().map(|command| command.get_name()).collect();
            visit(&names, &path);
        }
    }
}

#[test]
fn the_flags_of_a_restore_may_stand_in_front_of_its_name() {
    let flags = ["--data-dir", "new", "--skip-hash-check", "--name=a"];
    let names = ["snapshot", "restore"];
    let file = ["backup"];
    let moved = names_first(&command(), line(&[&flags[..], &names, &file].concat()));
    assert_eq!(moved, line(&[&names[..], &flags, &file].concat()));
}

#[test]
fn every_flag_of_every_command_may_stand_in_front_of_its_name() {
    let mut flag_count = 0;
    each_command(&mut |names, path| {
        let arguments: &[&str] = if names == ["completion"] { &["bash"] } else { &[] };
        for flag in path.iter().flat_map(|command| command.get_arguments()) {
            let Some(name) = flag.get_long() else { continue };
            let name = format!("--{name}");
            // One of these is valid for each kind of flag.
            let tried = ["true", "1", "1s", "x"].into_iter().find_map(|value| {
                let given = match flag.is_require_equals_set() {
                    true => vec![format!("{name}={value}")],
                    false => vec![name.clone(), value.to_owned()],
                };
                let given = given.iter().map(String::as_str).collect::<Vec<_>>();
                let given = &given[..];
                chosen(&[names, given, arguments].concat())
                    .map(|_| chosen(&[given, names, arguments].concat()))
            });
            let tried = tried.unwrap_or_else(|| panic!("no value suits {name} of {names:?}"));
            let (found, matches) = tried.unwrap_or_else(|| panic!("{name} in front of {names:?}"));
            assert_eq!(found, names, "{name}");
            let source = matches.value_source(flag.get_id().as_str());
            assert_eq!(source, Some(ValueSource::CommandLine), "{name} of {names:?}");
            flag_count += 1;
        }
    });
    assert!(flag_count > 500, "{flag_count}");
}

#[test]
fn flags_go_behind_the_names_and_keep_their_order() {
    let moved = |words: &[&str]| names_first(&command(), line(words));
    let cases: [(&[&str], &[&str]); 9] = [
        (&["--consistency", "s", "get", "a"], &["get", "--consistency", "s", "a"]),
        (&["--prefix", "get", "a", "--limit=2"], &["get", "--prefix", "a", "--limit=2"]),
        (&["--limit", "1", "-wjson", "get", "a"], &["get", "--limit", "1", "-wjson", "a"]),
        (
            &["--learner", "me", "-w", "json", "add", "x"],
            &["member", "add", "--learner", "-w", "json", "x"],
        ),
        (&["-i", "txn"], &["txn", "-i"]),
        (&["--prefix", "x", "bench", "put"], &["bench", "put", "--prefix", "x"]),
        (&["--help", "get"], &["get", "--help"]),
        (&["get", "--", "--prefix"], &["get", "--", "--prefix"]),
        (&["watch", "k", "--", "get", "--prefix"], &["watch", "k", "--", "get", "--prefix"]),
    ];
    for (given, wanted) in cases {
        assert_eq!(moved(given), line(wanted), "{given:?}");
    }
}

#[test]
fn a_line_without_a_command_stays_as_it_is() {
    let cases: [&[&str]; 7] = [
        &[],
        &["--bogus", "get", "a"],
        &["--", "get", "a"],
        &["-", "get"],
        &["member"],
        &["--consistency", "get"],
        &["--keys", "get", "a"],
    ];
    for given in cases {
        assert_eq!(names_first(&command(), line(given)), line(given), "{given:?}");
    }
}
