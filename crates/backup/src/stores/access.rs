//! The variables that configure a bucket's client.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// The means to sign requests.
#[derive(Clone, Default)]
pub struct Access {
    /// The variables of the environment. Those of the location's cloud are used.
    pub variables: BTreeMap<String, String>,
    /// True if the cloud's metadata address may be asked for credentials.
    pub uses_instance: bool,
    /// The use of the location.
    pub purpose: Purpose,
}

/// The use of a location. Errors call the location by it.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Purpose {
    /// Backups, whose requests are retried for a while.
    #[default]
    Backups,
    /// A witness, which cannot wait for retries, and makes its own.
    Witness,
}

impl fmt::Display for Purpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Purpose::Backups => "backup location",
            Purpose::Witness => "witness location",
        })
    }
}

/// The variables of one cloud, by the keys of its builder in `object_store`. Of two with one key, the later counts.
pub(super) struct Settings<Key>(pub(super) Vec<(Key, String)>);

impl Access {
    /// With the variables of this process.
    pub fn of_process(uses_instance: bool) -> Access {
        let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            name.into_string().ok().zip(value.into_string().ok())
        };
        Access {
            variables: std::env::vars_os().filter_map(text).collect(),
            uses_instance,
            purpose: Purpose::Backups,
        }
    }

    #[cfg(test)]
    pub(super) fn of(variables: &[(&str, &str)]) -> Access {
        let variables =
            variables.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        Access { variables, ..Access::default() }
    }

    /// A variable's value, unless it is empty. It is trimmed: a secret that comes from a file often ends in a newline.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    /// The names and values of the variables that begin with `prefix`.
    pub(super) fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = (&str, &str)> {
        let names = self.variables.keys().filter(move |name| name.starts_with(prefix));
        names.filter_map(|name| Some((name.as_str(), self.get(name)?)))
    }

    pub(super) fn settings<Key: FromStr>(&self, prefix: &str) -> Settings<Key> {
        let known = self.with_prefix(prefix).filter_map(|(name, value)| {
            Some((name.to_ascii_lowercase().parse().ok()?, value.to_owned()))
        });
        Settings(known.collect())
    }
}

impl<Key: PartialEq> Settings<Key> {
    pub(super) fn get(&self, key: &Key) -> Option<&str> {
        self.0.iter().rfind(|(known, _)| known == key).map(|(_, value)| value.as_str())
    }

    pub(super) fn has_all(&self, keys: &[Key]) -> bool {
        keys.iter().all(|key| self.get(key).is_some())
    }

    pub(super) fn remove(&mut self, key: &Key) {
        self.0.retain(|(known, _)| known != key);
    }

    pub(super) fn set(&mut self, key: Key, value: &str) {
        self.0.push((key, value.to_owned()));
    }

    /// Sets a key unless a variable has set it.
    pub(super) fn set_default(&mut self, key: Key, value: &str) {
        if self.get(&key).is_none() {
            self.set(key, value);
        }
    }

    /// True if the key holds an `http://` URL.
    pub(super) fn is_plain_http(&self, key: &Key) -> bool {
        self.get(key).is_some_and(|url| url.starts_with("http://"))
    }
}

/// The error for a bucket without credentials. `variables` are the usual ones of its cloud.
pub(super) fn needs_credentials(access: &Access, variables: &str) -> String {
    format!(
        "the {} needs credentials: set {variables}, or let --backup-instance-credentials ask the cloud's metadata address",
        access.purpose
    )
}
