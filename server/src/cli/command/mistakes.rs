//! The texts about a mistyped command line.

use clap::error::{ContextKind, ErrorKind};
use kvorum_client::secrets::REDACTED;

use super::subcommand;
use crate::cli::dev::DevAction;

/// The commands of `kvorumctl` that a new user is most likely to give to the wrong program.
const CLIENT_COMMANDS: [&str; 9] =
    ["get", "put", "del", "watch", "txn", "lease", "member", "endpoint", "doctor"];

/// A word counts as a mistyped subcommand if at most one of this many letters is wrong, missing or swapped.
const LETTERS_PER_TYPO: usize = 3;

/// The command that the user probably meant by `kvorum WORD`, if `word` is no subcommand.
pub(super) fn similar_command(word: &str) -> Option<String> {
    if word.starts_with('-') {
        return None;
    }
    if CLIENT_COMMANDS.contains(&word) {
        return Some(format!("kvorumctl {word}"));
    }
    if DevAction::named(word).is_some() {
        return Some(format!("kvorum dev {word}"));
    }
    let subcommands = subcommand::names();
    let names = subcommands.iter().map(String::as_str).chain(["help", "version"]);
    let by_distance = names.map(|name| (strsim::damerau_levenshtein(word, name), name));
    let (typo_count, name) = by_distance.min()?;
    (1..=word.len() / LETTERS_PER_TYPO).contains(&typo_count).then(|| format!("kvorum {name}"))
}

/// The message of clap, which quotes the word that it did not expect. That word is hidden if it may be a password.
pub(super) fn describe(error: &clap::Error, words: &[String]) -> String {
    let mut text = error.render().to_string();
    // clap takes any stray word after the flags of `migrate` for one of its subcommands.
    if error.kind() == ErrorKind::ArgumentConflict
        && let Some(word) = error.get(ContextKind::InvalidSubcommand)
    {
        let usage = text.split_once("\n\n").map_or("", |(_, usage)| usage);
        text = format!("error: unexpected argument '{word}' found\n\n{usage}");
    }
    for password in possible_passwords(words) {
        text = text.replace(&format!("'{password}'"), &format!("'{REDACTED}'"));
    }
    text
}

/// The words that hold a password after a slip with `--user`: `NAME:PASSWORD` without the flag, and the word that follows the user.
fn possible_passwords(words: &[String]) -> Vec<&String> {
    if !words.first().is_some_and(|name| name == "migrate" || name == "replace-etcd") {
        return Vec::new();
    }
    let follows_user = |index: usize| match &words[..index] {
        [.., flag] if flag.trim_start_matches('-').starts_with("user=") => true,
        [.., flag, _] => flag.trim_start_matches('-') == "user",
        _ => false,
    };
    let values = words.iter().enumerate().filter(|(_, word)| !word.starts_with('-'));
    let suspects = values.filter(|(index, word)| word.contains(':') || follows_user(*index));
    suspects.map(|(_, word)| word).collect()
}
