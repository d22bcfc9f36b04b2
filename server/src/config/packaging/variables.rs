//! The variables that Bitnami's scripts read.

use std::collections::BTreeMap;
use std::fs;

use kvorum_types::decode_text;

use super::refusal::PackagingError;
use crate::config::flags::settings::sets_flag;

/// Bitnami's image starts only with this variable, or with a password.
pub(super) const ALLOW_NONE: &str = "ALLOW_NONE_AUTHENTICATION";

/// Bitnami's variables for the password of root.
const PASSWORDS: [&str; 2] = ["ETCD_ROOT_PASSWORD", "ETCD_ROOT_PASSWORD_FILE"];

/// Bitnami's scripts restore a backup into an empty member if one of these is on.
const RESTORES: [&str; 2] = ["ETCD_START_FROM_SNAPSHOT", "ETCD_DISASTER_RECOVERY"];

/// Replaces each `ETCD_X_FILE` by `ETCD_X` with the content of the file, as Bitnami's scripts do for Docker's secrets.
pub(super) fn read_files(environment: &mut BTreeMap<String, String>) -> Result<(), PackagingError> {
    for (variable, file) in environment.clone() {
        let Some(target) = variable.strip_suffix("_FILE") else { continue };
        if file.is_empty() || sets_flag(&variable) || !(sets_flag(target) || target == ALLOW_NONE) {
            continue;
        }
        let value = fs::read(&file).and_then(|bytes| Ok(decode_text(&bytes)?));
        let value = value.map_err(|error| PackagingError::UnreadableFile {
            variable: variable.clone(),
            reason: format!("{file}: {error}"),
        })?;
        let value = value.trim_end_matches(['\r', '\n']);
        environment.insert(target.to_owned(), value.to_owned());
        environment.remove(&variable);
    }
    Ok(())
}

/// Refuses the variables from which Bitnami's scripts write a configuration file.
pub(super) fn refuse_generated_config(
    environment: &BTreeMap<String, String>,
) -> Result<(), PackagingError> {
    match environment
        .iter()
        .find(|(name, value)| name.starts_with("ETCD_CFG_") && !value.is_empty())
    {
        Some((variable, _)) => Err(PackagingError::GeneratedConfig(variable.clone())),
        None => Ok(()),
    }
}

/// True if the variables were written for Bitnami's image. An empty password counts: it is what a compose file passes when its
/// `.env` file is missing.
pub(super) fn are_bitnamis(environment: &BTreeMap<String, String>) -> bool {
    environment.get(ALLOW_NONE).is_some_and(|value| !value.is_empty())
        || PASSWORDS.iter().any(|name| environment.contains_key(*name))
}

pub(super) fn allows_no_password(environment: &BTreeMap<String, String>) -> bool {
    environment.get(ALLOW_NONE).is_some_and(|value| is_yes(value))
}

/// The variable that asks for a restore.
pub(super) fn requested_restore(environment: &BTreeMap<String, String>) -> Option<&'static str> {
    RESTORES.into_iter().find(|name| environment.get(*name).is_some_and(|value| is_yes(value)))
}

fn is_yes(value: &str) -> bool {
    matches!(&*value.to_ascii_lowercase(), "1" | "true" | "yes")
}
