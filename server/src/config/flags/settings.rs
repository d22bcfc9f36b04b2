//! The values of all flags, whatever their source.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_auth::Secret;
use kvorum_client::secrets::REDACTED;
use kvorum_peer::url::ServerUrl;

use super::spelling::intended_flag;
use super::table::{FLAGS, Flag, Kind, both_names, find, find_unsupported};
use super::units::{parse_bytes, parse_number, parse_time, parse_time_in};
use super::unused::{Cause, UnusedSetting};
use crate::config::error::{BadValue, ConfigError};

/// Prefixes of environment variables that set flags, in order of precedence.
const PREFIXES: [&str; 2] = ["KVORUM", "ETCD"];

/// The variables with root's password, as Bitnami's image has one. It has no flag, which every user could read in `ps`.
pub(crate) const ROOT_PASSWORD_VARIABLES: [&str; 2] =
    ["KVORUM_ROOT_PASSWORD", "ETCD_ROOT_PASSWORD"];

/// Bitnami's scripts pass this variable to their own `etcdctl`. It protects nothing.
const BITNAMI_CLIENT_FLAGS: &str = "ETCD_EXTRA_AUTH_FLAGS";

/// The source of a value that the packaging has chosen.
const IMPLIED: &str = "the default of --packaging";

/// The flags that were set, with the source of each value.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    values: BTreeMap<&'static str, Setting>,
    /// True if the values come from a configuration file.
    pub(crate) is_file: bool,
    /// The value of a variable in [`ROOT_PASSWORD_VARIABLES`].
    pub(crate) root_password: Option<Secret>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
struct Setting {
    value: String,
    /// The source: `--name`, `KVORUM_NAME`, or a key of the configuration file.
    source: String,
    /// The line of the configuration file.
    line: Option<usize>,
}

/// Records and warnings about the settings, to be logged once logging has started.
#[derive(Debug, Default)]
pub(crate) struct Diagnostics {
    /// Settings for which nothing needs doing.
    pub(crate) notes: Vec<String>,
    pub(crate) warnings: Vec<String>,
    /// The settings that are not applied. Each has a warning too.
    pub(crate) unused: Vec<UnusedSetting>,
    /// True if a setting would have made etcd serve the v2 API.
    pub(crate) enables_v2: bool,
    /// True if `--log-format` is set. Otherwise the format depends on where the log goes.
    pub(crate) sets_log_format: bool,
}

/// A flag or variable that kvorum lacks and some etcd has.
#[derive(Debug)]
pub(crate) struct EtcdOnlySetting {
    pub(crate) name: String,
    /// The flag or variable as it was written: `--proxy` or `ETCD_PROXY`.
    pub(crate) source: String,
    pub(crate) value: String,
}

impl Diagnostics {
    /// Warns that a setting has no effect.
    pub(crate) fn ignore(&mut self, source: &str, reason: &str) {
        self.warnings.push(format!("{source} is ignored: {reason}"));
    }

    /// Raises the interval of a flag to `least`, with a warning, if it is shorter.
    pub(crate) fn at_least(&mut self, flag: &str, interval: Duration, least: Duration) -> Duration {
        if interval < least {
            self.warnings.push(format!("--{flag}[{interval:?}] is too short, {least:?} is used"));
        }
        interval.max(least)
    }
}

impl Settings {
    /// The values that a subcommand was given for these flags of a member.
    pub(crate) fn of_flags<'a>(
        flags: impl IntoIterator<Item = (&'a str, &'a Option<String>)>,
    ) -> Settings {
        let mut settings = Settings::default();
        for (name, value) in flags {
            if let Some(value) = value {
                let flag = find(name).expect("the table has each flag that a subcommand shares");
                settings.set_from_flag(flag, value.clone());
            }
        }
        settings
    }

    /// Sets a value from the command line. As in etcd, the last one wins, and an empty list of URLs changes nothing.
    pub(crate) fn set_from_flag(&mut self, flag: &'static Flag, value: String) {
        if flag.kind == Kind::Urls && value.is_empty() {
            return;
        }
        let source = format!("--{}", flag.name);
        self.values.insert(flag.name, Setting { value, source, line: None });
    }

    /// Sets a value from the configuration file. As in etcd, the last one wins. Returns the line and the value of an earlier one.
    pub(crate) fn set_from_file(
        &mut self,
        flag: &'static Flag,
        value: String,
        (key, line): (String, usize),
    ) -> Option<(usize, String)> {
        let setting = Setting { value, source: key, line: Some(line) };
        let earlier = self.values.insert(flag.name, setting)?;
        Some((earlier.line?, earlier.value))
    }

    /// Sets values from the environment, and returns the variables that only etcd has. An empty variable counts as unset.
    pub(crate) fn set_from_environment(
        &mut self,
        environment: &BTreeMap<String, String>,
        diagnostics: &mut Diagnostics,
    ) -> Result<Vec<EtcdOnlySetting>, ConfigError> {
        for flag in FLAGS.iter().filter(|flag| flag.name != "version") {
            self.add_variables(flag, environment)?;
        }
        let set = environment.iter().filter(|(_, value)| !value.is_empty());
        let etcd_only = set.filter_map(|(variable, value)| {
            let name = flag_of(variable)?;
            find_unsupported(&name)?;
            Some(EtcdOnlySetting { name, source: variable.clone(), value: value.clone() })
        });
        let unused = environment.keys().filter_map(|variable| unused_warning(variable));
        diagnostics.warnings.extend(unused);
        Ok(etcd_only.collect())
    }

    /// Takes root's password from the environment. It counts beside a configuration file too.
    pub(crate) fn set_root_password(
        &mut self,
        environment: &BTreeMap<String, String>,
    ) -> Result<(), ConfigError> {
        let value_of = |name| environment.get(name).filter(|value| !value.is_empty());
        let [own, etcds] = ROOT_PASSWORD_VARIABLES.map(value_of);
        if own.zip(etcds).is_some_and(|(own, etcds)| own != etcds) {
            let [first, second] = ROOT_PASSWORD_VARIABLES.map(str::to_owned);
            return Err(ConfigError::Conflict { first, second });
        }
        self.root_password = own.or(etcds).cloned().map(Secret::new);
        Ok(())
    }

    /// Sets a flag that the operator has left unset to the default of the packaging.
    pub(crate) fn imply(&mut self, flag: &'static str, value: impl Into<String>) {
        if self.text(flag).is_none() {
            let setting = Setting { value: value.into(), source: IMPLIED.to_owned(), line: None };
            self.values.insert(flag, setting);
        }
    }

    /// True if the value of a flag comes from [`Settings::imply`].
    pub(crate) fn is_implied(&self, flag: &str) -> bool {
        self.values.get(flag).is_some_and(|setting| setting.source == IMPLIED)
    }

    /// The flags that have a value, with it.
    pub(crate) fn texts(&self) -> BTreeMap<&'static str, String> {
        let set = self.values.iter().filter(|(_, setting)| !setting.value.is_empty());
        set.map(|(flag, setting)| (*flag, setting.value.clone())).collect()
    }

    /// Sets the value of one flag from its variables. It must not contradict a value that is set already.
    pub(crate) fn add_variables(
        &mut self,
        flag: &'static Flag,
        environment: &BTreeMap<String, String>,
    ) -> Result<(), ConfigError> {
        variables_of(flag, environment).try_for_each(|found| self.add(flag, found))
    }

    /// Adds the flags and variables that count beside a configuration file, which are those that no etcd has. Returns
    /// the others.
    pub(crate) fn add_own(
        &mut self,
        given: Settings,
        environment: &BTreeMap<String, String>,
    ) -> Result<Vec<UnusedSetting>, ConfigError> {
        let mut ignored = Vec::new();
        for flag in FLAGS.iter().filter(|flag| !matches!(flag.name, "config-file" | "version")) {
            let written = given.values.get(flag.name).cloned();
            for found in written.into_iter().chain(variables_of(flag, environment)) {
                if flag.is_own() {
                    self.add(flag, found)?;
                } else {
                    ignored.push(UnusedSetting {
                        name: found.source.clone(),
                        source: found.source,
                        flag: Some(flag),
                        value: found.value,
                        cause: Cause::BesideFile,
                    });
                }
            }
        }
        Ok(ignored)
    }

    fn add(&mut self, flag: &'static Flag, found: Setting) -> Result<(), ConfigError> {
        match self.values.get(flag.name) {
            Some(standing) => check_same(flag.kind, standing, &found),
            None => {
                self.values.insert(flag.name, found);
                Ok(())
            }
        }
    }

    /// Unsets a flag, and returns the source of its value.
    pub(crate) fn remove(&mut self, flag: &str) -> Option<String> {
        self.values.remove(flag).map(|setting| setting.source)
    }

    /// Changes the value of a flag that is set.
    pub(crate) fn replace(&mut self, flag: &str, value: String) {
        if let Some(setting) = self.values.get_mut(flag) {
            setting.value = value;
        }
    }

    /// True if the value of a flag comes from the command line.
    pub(crate) fn is_on_command_line(&self, flag: &str) -> bool {
        self.values.get(flag).is_some_and(|setting| setting.source.starts_with("--"))
    }

    /// The line of the configuration file that sets a flag.
    pub(crate) fn line_of(&self, flag: &str) -> Option<usize> {
        self.values.get(flag)?.line
    }

    /// The line of the configuration file with this key.
    pub(crate) fn line_of_key(&self, key: &str) -> Option<usize> {
        self.values.values().find(|setting| setting.source == key)?.line
    }

    /// The first line of the configuration file with this text in its value.
    pub(crate) fn line_with(&self, text: &str) -> Option<usize> {
        let with_text = self.values.values().filter(|setting| setting.value.contains(text));
        with_text.filter_map(|setting| setting.line).min().filter(|_| !text.is_empty())
    }

    /// True when the flag was set.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    /// The value as given. `None`: not set, or set to nothing.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(|setting| setting.value.as_str()).filter(|text| !text.is_empty())
    }

    /// The value as a number, in the unit of the flag if that has one.
    pub(crate) fn number(&self, name: &str) -> Result<Option<u64>, ConfigError> {
        self.read(name, |text| match find(name).map(|flag| flag.kind) {
            Some(Kind::Size) => parse_bytes(text),
            Some(Kind::TimeIn(unit)) => parse_time_in(unit, text),
            _ => parse_number(text),
        })
    }

    /// The duration of a flag with two names.
    pub(crate) fn time(&self, name: &'static str) -> Result<Option<Duration>, ConfigError> {
        self.read_either(Kind::Time, both_names(name), parse_time)
    }

    /// The number of a flag with two names.
    pub(crate) fn number_of(&self, name: &'static str) -> Result<Option<u64>, ConfigError> {
        self.read_either(Kind::Number, both_names(name), parse_number)
    }

    /// The value of a flag with two names, as given. `None`: not set, or set to nothing.
    pub(crate) fn text_of(
        &self,
        kind: Kind,
        names: [&str; 2],
    ) -> Result<Option<&str>, ConfigError> {
        if let [Some(first), Some(second)] = names.map(|name| self.values.get(name)) {
            check_same(kind, first, second)?;
        }
        Ok(names.into_iter().find_map(|name| self.text(name)))
    }

    /// The switch of a flag with two names; false if unset.
    pub(crate) fn switch_of(&self, name: &'static str) -> Result<bool, ConfigError> {
        Ok(self.read_either(Kind::Switch, both_names(name), parse_switch)?.unwrap_or(false))
    }

    /// Reads a flag that has two names. Values under both names must be equal.
    pub(crate) fn read_either<T>(
        &self,
        kind: Kind,
        names: [&str; 2],
        parse: fn(&str) -> Result<T, BadValue>,
    ) -> Result<Option<T>, ConfigError> {
        if let [Some(first), Some(second)] = names.map(|name| self.values.get(name)) {
            check_same(kind, first, second)?;
        }
        let [name, former_name] = names;
        let value = self.read(name, parse)?;
        if value.is_some() { Ok(value) } else { self.read(former_name, parse) }
    }

    /// The value of a switch; false if unset.
    pub(crate) fn switch(&self, name: &str) -> Result<bool, ConfigError> {
        self.switch_or(name, false)
    }

    /// The value of a switch, or `unset`.
    pub(crate) fn switch_or(&self, name: &str, unset: bool) -> Result<bool, ConfigError> {
        Ok(self.read(name, parse_switch)?.unwrap_or(unset))
    }

    /// The value as a sorted list of URLs.
    pub(crate) fn urls(&self, name: &str) -> Result<Option<Vec<ServerUrl>>, ConfigError> {
        self.read(name, |text| ServerUrl::parse_list(text).map_err(BadValue::Url))
    }

    /// True if a flag has a URL with TLS.
    pub(crate) fn has_tls_url(&self, name: &str) -> bool {
        matches!(self.urls(name), Ok(Some(urls)) if urls.iter().any(ServerUrl::is_tls))
    }

    /// True if a URL uses the certificates for clients.
    pub(crate) fn has_client_tls(&self) -> bool {
        let flags = ["listen-client-urls", "listen-client-http-urls", "listen-metrics-urls"];
        flags.into_iter().any(|flag| self.has_tls_url(flag))
    }

    /// The value as parsed by `parse`; an error names the source of the value.
    pub(crate) fn read<T>(
        &self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, BadValue>,
    ) -> Result<Option<T>, ConfigError> {
        let Some(setting) = self.values.get(name) else { return Ok(None) };
        parse(&setting.value).map(Some).map_err(|reason| ConfigError::BadValue {
            source_name: setting.source.clone(),
            value: setting.value.clone(),
            reason,
        })
    }
}

/// The environment variable of a flag: `snapshot-catchup-entries` is set by `KVORUM_SNAPSHOT_CATCHUP_ENTRIES`.
pub(crate) fn variable_name(prefix: &str, flag: &str) -> String {
    format!("{prefix}_{}", flag.replace('-', "_").to_ascii_uppercase())
}

/// True if a variable begins like those that set flags.
pub(crate) fn has_prefix(variable: &str) -> bool {
    variable.split_once('_').is_some_and(|(prefix, _)| PREFIXES.contains(&prefix))
}

fn check_same(kind: Kind, standing: &Setting, found: &Setting) -> Result<(), ConfigError> {
    if canonical(kind, &standing.value) == canonical(kind, &found.value) {
        return Ok(());
    }
    // A password may stand where the path of its file belongs.
    let source = standing.source.to_ascii_lowercase();
    let is_secret =
        source.ends_with("token") || source.contains("password") || source.contains("secret");
    let show = |setting: &Setting| {
        format!("{}={}", setting.source, if is_secret { REDACTED } else { &setting.value })
    };
    Err(ConfigError::Conflict { first: show(standing), second: show(found) })
}

/// The canonical spelling of a value, so that `1` and `true` are equal. An invalid value is returned unchanged; it is
/// refused later, with its source.
pub(crate) fn canonical(kind: Kind, value: &str) -> String {
    let read = match kind {
        Kind::Text => None,
        Kind::Number => parse_number(value).ok().map(|number| number.to_string()),
        Kind::Size => parse_bytes(value).ok().map(|bytes| bytes.to_string()),
        Kind::TimeIn(unit) => parse_time_in(unit, value).ok().map(|count| count.to_string()),
        Kind::Time => parse_time(value).ok().map(|time| time.as_nanos().to_string()),
        Kind::Switch => parse_switch(value).ok().map(|on| on.to_string()),
        Kind::Urls => ServerUrl::parse_list(value).ok().map(|urls| join(&urls)),
    };
    read.unwrap_or_else(|| value.to_owned())
}

/// URLs in the syntax of a flag.
pub(crate) fn join(urls: &[ServerUrl]) -> String {
    urls.iter().map(ServerUrl::as_str).collect::<Vec<_>>().join(",")
}

/// The flag name that an environment variable stands for, if it is spelled like one.
fn flag_of(variable: &str) -> Option<String> {
    let (prefix, rest) = variable.split_once('_')?;
    let flag = rest.replace('_', "-").to_ascii_lowercase();
    let is_spelled_so = || variable_name(prefix, &flag) == variable;
    (PREFIXES.contains(&prefix) && is_spelled_so()).then_some(flag)
}

/// The values that the environment sets for a flag.
fn variables_of(
    flag: &'static Flag,
    environment: &BTreeMap<String, String>,
) -> impl Iterator<Item = Setting> {
    PREFIXES.into_iter().filter_map(move |prefix| {
        let variable = variable_name(prefix, flag.name);
        let value = environment.get(&variable).filter(|value| !value.is_empty())?;
        Some(Setting { value: value.clone(), source: variable, line: None })
    })
}

/// The variables with the prefix of a flag that set nothing, except those that others are known to set.
pub(crate) fn unknown_variables(environment: &BTreeMap<String, String>) -> Vec<UnusedSetting> {
    let unknown = environment.iter().filter_map(|(variable, value)| {
        let (_, name) = variable.split_once('_').filter(|_| has_prefix(variable))?;
        // Kubernetes sets `ETCD_TLS_SERVICE_HOST` and `ETCD_TLS_PORT` in every pod beside a service that is called `etcd-tls`.
        let is_service_link =
            name.split('_').any(|word| word == "PORT") || name.ends_with("SERVICE_HOST");
        let is_known = sets_flag(variable)
            || ROOT_PASSWORD_VARIABLES.contains(&variable.as_str())
            || variable == BITNAMI_CLIENT_FLAGS;
        (!is_known && !is_service_link).then(|| UnusedSetting {
            name: variable.clone(),
            source: variable.clone(),
            flag: intended_flag(&[name.to_owned()]),
            value: value.clone(),
            cause: Cause::UnknownVariable,
        })
    });
    unknown.collect()
}

/// True if a variable is that of a flag of kvorum or of some etcd.
pub(crate) fn sets_flag(variable: &str) -> bool {
    flag_of(variable).is_some_and(|flag| find(&flag).is_some() || find_unsupported(&flag).is_some())
}

fn unused_warning(variable: &str) -> Option<String> {
    let flag = flag_of(variable);
    let known = flag.as_deref().and_then(find);
    match known.map(|known| known.name) {
        Some("version") => Some(format!("environment variable {variable} has no effect")),
        Some(_) => None,
        // A variable of a flag that only etcd has was checked before.
        None if flag.as_deref().is_some_and(|flag| find_unsupported(flag).is_some()) => None,
        None if ROOT_PASSWORD_VARIABLES.contains(&variable) => None,
        // The packaging reads a few variables without a prefix.
        None if !has_prefix(variable) => None,
        None => Some(format!("unrecognized environment variable {variable}")),
    }
}

/// Parses a boolean in Go's spellings.
pub(crate) fn parse_switch(text: &str) -> Result<bool, BadValue> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(BadValue::Switch),
    }
}
