//! Parser of flags on the command line, by the rules of Go's flag package.

use std::iter::Peekable;
use std::vec::IntoIter;

use super::ignored::Arity;
use super::settings::{EtcdOnlySetting, Settings};
use super::spelling::intended_flag;
use super::table::{Kind, find, find_unsupported, nearest};
use crate::config::error::ConfigError;

/// Flags of the tools that take no value.
const SWITCHES: [&str; 4] = ["h", "help", "mark-compacted", "skip-hash-check"];

/// Requests on the command line besides flag values.
pub(crate) enum Asked {
    Nothing,
    Help,
}

/// Parses flags by Go's rules until there are no more arguments. Flags that only etcd has are added to `etcd_only`.
pub(crate) fn collect_flags(
    arguments: Vec<String>,
    settings: &mut Settings,
    etcd_only: &mut Vec<EtcdOnlySetting>,
) -> Result<Asked, ConfigError> {
    let mut arguments = arguments.into_iter().peekable();
    while let Some(argument) = arguments.next() {
        let (name, value) = split_flag(argument, &mut arguments)?;
        let Some(name) = name else { break };
        if matches!(name.as_str(), "help" | "h") {
            return Ok(Asked::Help);
        }
        match find(&name) {
            Some(flag) => {
                let is_switch = flag.kind == Kind::Switch;
                let value = take_value(&name, value, is_switch, &mut arguments)?;
                settings.set_from_flag(flag, value);
            }
            None => match find_unsupported(&name) {
                Some(arity) => {
                    let value = take_value(&name, value, arity == Arity::Switch, &mut arguments)?;
                    etcd_only.push(EtcdOnlySetting { source: format!("--{name}"), name, value });
                }
                None => return Err(unknown_flag(name)),
            },
        }
    }
    Ok(Asked::Nothing)
}

/// Splits `--name=value`. The name is `None` when `--` ended the flags and nothing followed it.
fn split_flag(
    argument: String,
    following: &mut Peekable<IntoIter<String>>,
) -> Result<(Option<String>, Option<String>), ConfigError> {
    let Some(name) = argument.strip_prefix('-').filter(|rest| !rest.is_empty()) else {
        return Err(ConfigError::NotAFlag(argument));
    };
    if name == "-" {
        return match following.next() {
            Some(argument) => Err(ConfigError::NotAFlag(argument)),
            None => Ok((None, None)),
        };
    }
    let name = name.strip_prefix('-').unwrap_or(name);
    if name.is_empty() || name.starts_with(['-', '=']) {
        return Err(ConfigError::BadSyntax(argument));
    }
    let (name, value) = name_and_value(name);
    Ok((Some(name.to_owned()), value))
}

/// Splits `name=value`, with any number of dashes before it.
fn name_and_value(flag: &str) -> (&str, Option<String>) {
    let flag = flag.trim_start_matches('-');
    flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value.to_owned())))
}

/// Moves the name of the command to the front: one word, or two for `snapshot`. The other words keep their order. As in etcd's
/// tools, flags may stand before, between and after the words that name the command.
pub(crate) fn command_first(words: Vec<String>) -> Vec<String> {
    let mut command = Vec::new();
    let mut rest = Vec::new();
    let mut words = words.into_iter();
    while command.is_empty() || command == ["snapshot"] {
        let Some(word) = words.next() else { break };
        if !word.starts_with('-') {
            command.push(word);
            continue;
        }
        let value = if takes_next_word(&word) { words.next() } else { None };
        rest.push(word);
        rest.extend(value);
    }
    command.into_iter().chain(rest).chain(words).collect()
}

/// Separates the flags of a member, with their values, from the other words of a subcommand. Returns the other words first.
///
/// A flag for which `is_own` holds stays with the subcommand, and gets two dashes. A mistyped flag of a member counts as the member's,
/// so that the error can name the nearest one.
pub(crate) fn split_member_flags(
    words: Vec<String>,
    is_own: impl Fn(&str) -> bool,
) -> (Vec<String>, Vec<String>) {
    let is_members = |name: &str| {
        find(name).is_some()
            || find_unsupported(name).is_some()
            || intended_flag(&[name.to_owned()]).is_some()
    };
    let mut others = Vec::new();
    let mut member_flags = Vec::new();
    let mut words = words.into_iter();
    while let Some(word) = words.next() {
        let (name, _) = name_and_value(&word);
        if !word.starts_with('-') {
            others.push(word);
        } else if is_own(name) {
            others.push(format!("--{}", word.trim_start_matches('-')));
            others.extend(takes_next_word(&word).then(|| words.next()).flatten());
        } else if is_members(name) {
            let value = takes_next_word(&word).then(|| words.next()).flatten();
            member_flags.push(word);
            member_flags.extend(value);
        } else {
            others.push(word);
        }
    }
    (others, member_flags)
}

fn take_value(
    name: &str,
    value: Option<String>,
    is_switch: bool,
    following: &mut Peekable<IntoIter<String>>,
) -> Result<String, ConfigError> {
    match value {
        Some(value) => Ok(value),
        None if is_switch => Ok("true".to_owned()),
        None => following.next().ok_or_else(|| ConfigError::MissingValue(name.to_owned())),
    }
}

fn unknown_flag(flag: String) -> ConfigError {
    let nearest = nearest(&flag);
    ConfigError::UnknownFlag { flag, nearest }
}

fn takes_next_word(flag: &str) -> bool {
    let name = flag.trim_start_matches('-');
    let is_switch = SWITCHES.contains(&name)
        || find(name).is_some_and(|flag| flag.kind == Kind::Switch)
        || find_unsupported(name) == Some(Arity::Switch);
    !is_switch && !name.contains('=')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_is_found_among_flags_and_their_values() {
        for (line, expected) in [
            ("--data-dir d snapshot restore f", "snapshot restore --data-dir d f"),
            ("snapshot --name restore restore f", "snapshot restore --name restore f"),
            (
                "--skip-hash-check snapshot --name=a restore f",
                "snapshot restore --skip-hash-check --name=a f",
            ),
            ("--force migrate --data-dir d", "migrate --force --data-dir d"),
            ("--auto-tls --name snapshot", "--auto-tls --name snapshot"),
            ("snapshot --name", "snapshot --name"),
        ] {
            let words = line.split(' ').map(str::to_owned).collect();
            assert_eq!(command_first(words).join(" "), expected);
        }
    }
}
