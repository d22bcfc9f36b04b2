//! Parser of flags on the command line, by the rules of Go's flag package.

use std::iter::Peekable;
use std::vec::IntoIter;

use super::ignored::Arity;
use super::settings::{EtcdOnlySetting, Settings};
use super::table::{Flag, Kind, find, find_unsupported, nearest};
use crate::config::error::ConfigError;

/// Requests on the command line besides flag values.
pub(crate) enum Asked {
    Nothing,
    Help,
}

/// Parses the flags of a subcommand. All flags that only etcd has are refused at once.
pub(crate) fn read_flags(
    arguments: Vec<String>,
    settings: &mut Settings,
    is_taken: impl Fn(&Flag) -> bool,
) -> Result<Asked, ConfigError> {
    let mut etcd_only = Vec::new();
    let asked = collect_flags(arguments, settings, is_taken, &mut etcd_only)?;
    if etcd_only.is_empty() {
        return Ok(asked);
    }
    Err(ConfigError::Unsupported(etcd_only.into_iter().map(|flag| flag.source).collect()))
}

/// Parses flags by Go's rules until there are no more arguments. Flags that only etcd has are added to `etcd_only`.
pub(crate) fn collect_flags(
    arguments: Vec<String>,
    settings: &mut Settings,
    is_taken: impl Fn(&Flag) -> bool,
    etcd_only: &mut Vec<EtcdOnlySetting>,
) -> Result<Asked, ConfigError> {
    let mut arguments = arguments.into_iter().peekable();
    while let Some(argument) = arguments.next() {
        let (name, value) = split_flag(argument, &mut arguments)?;
        let Some(name) = name else { break };
        if matches!(name.as_str(), "help" | "h") {
            return Ok(Asked::Help);
        }
        match find(&name).filter(|flag| is_taken(flag)) {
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
pub(crate) fn name_and_value(flag: &str) -> (&str, Option<String>) {
    let flag = flag.trim_start_matches('-');
    flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value.to_owned())))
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
