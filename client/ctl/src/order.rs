//! The order of the command line: flags may stand in front of the command's name.
//!
//! etcdctl accepts a command's own flags anywhere, so `--consistency s get key` is `get --consistency s key`. Clap
//! accepts only global flags there. So flags in front of the name are moved behind it before clap reads the line.

use std::ffi::OsString;

use clap::{Arg, Command};

/// The flags without a value that `kvorum` reads for the commands that it runs.
const SERVER_SWITCHES: [&str; 2] = ["skip-hash-check", "mark-compacted"];

/// The place of a command's name on the command line.
struct Found {
    /// The names of the command and of the commands above it, below the root.
    names: Vec<OsString>,
    /// The flags before and between the names, with their values.
    flags: Vec<OsString>,
    /// The number of words up to the last name.
    word_count: usize,
}

/// Moves the flags in front of the command's name behind it. The first word of `line` is the program. A line that names
/// no command, or has an unknown flag in front of it, is returned unchanged.
pub fn names_first(root: &Command, line: Vec<OsString>) -> Vec<OsString> {
    let Some((program, words)) = line.split_first() else { return line };
    let mut open = vec![vec![root]];
    let mut found = None::<Found>;
    while let Some(path) = open.pop() {
        let last = path[path.len() - 1];
        open.extend(last.get_subcommands().map(|below| [&path[..], &[below]].concat()));
        if last.has_subcommands() {
            continue;
        }
        // The same flag may take a value in one command and none in another. Then the first word that can be a command
        // is the command.
        let is_earlier = |one: &Found| found.as_ref().is_none_or(|f| one.word_count < f.word_count);
        found = find(&path, words).filter(is_earlier).or(found);
    }
    let Some(Found { names, flags, word_count }) = found else { return line };
    let rest = words[word_count..].iter().cloned();
    std::iter::once(program.clone()).chain(names).chain(flags).chain(rest).collect()
}

/// Finds the names of a command. `path` leads from the root to it. `None` if the line names another command, or if the
/// command does not have one of the flags.
fn find(path: &[&Command], words: &[OsString]) -> Option<Found> {
    let mut found = Found { names: Vec::new(), flags: Vec::new(), word_count: 0 };
    let mut words = words.iter();
    for above_and_below in path.windows(2) {
        let [above, below] = above_and_below else { return None };
        loop {
            let word = words.next()?;
            found.word_count += 1;
            let text = word.to_str()?;
            if !text.starts_with('-') {
                let name = meant(above, text).filter(|name| *name == below.get_name())?;
                found.names.push(name.into());
                break;
            }
            found.flags.push(word.clone());
            if takes_next(path, text)? {
                found.flags.push(words.next()?.clone());
                found.word_count += 1;
            }
        }
    }
    Some(found)
}

/// Returns the name of the subcommand that a word means: its name, an alias, or an unambiguous prefix.
pub fn meant<'a>(above: &'a Command, word: &str) -> Option<&'a str> {
    let is_named = |command: &&Command, is_name: &dyn Fn(&str) -> bool| {
        is_name(command.get_name()) || command.get_all_aliases().any(is_name)
    };
    if let Some(exact) = above.get_subcommands().find(|one| is_named(one, &|name| name == word)) {
        return Some(exact.get_name());
    }
    let mut longer =
        above.get_subcommands().filter(|one| is_named(one, &|name| name.starts_with(word)));
    longer.next().filter(|_| longer.next().is_none()).map(Command::get_name)
}

/// True if the next word is the value of this flag. `None` if no command of `path` has the flag.
fn takes_next(path: &[&Command], word: &str) -> Option<bool> {
    let find = |is_meant: &dyn Fn(&Arg) -> bool| {
        path.iter().flat_map(|command| command.get_arguments()).find(|arg| is_meant(arg))
    };
    // A switch has its value behind an equals sign, if it has one.
    let is_switch = Arg::is_require_equals_set;
    if let Some(name) = word.strip_prefix("--") {
        let known = match name.split_once('=') {
            Some((name, _)) => find(&|arg| arg.get_long() == Some(name)).map(|_| false),
            None if name == "help" => Some(false),
            None => find(&|arg| arg.get_long() == Some(name)).map(|arg| !is_switch(arg)),
        };
        // Such a command passes all flags on to `kvorum`, which checks them.
        let passes_on = path.last()?.get_arguments().any(Arg::is_trailing_var_arg_set);
        return known
            .or(passes_on.then(|| !name.contains('=') && !SERVER_SWITCHES.contains(&name)));
    }
    // Several letters may stand together, the last one with its value: `-iwjson`.
    let mut letters = word.strip_prefix('-')?.chars();
    while let Some(letter) = letters.next() {
        if letter == 'h' {
            continue;
        }
        let flag = find(&|arg| arg.get_short() == Some(letter))?;
        if !is_switch(flag) {
            return Some(letters.as_str().is_empty());
        }
        if letters.as_str().starts_with('=') {
            return Some(false);
        }
    }
    (word != "-").then_some(false)
}

#[cfg(test)]
#[path = "order_tests.rs"]
mod tests;
