//! The settings of a systemd service: those of a running etcd, and those that `kvorum.service` would read from its variables.

use std::collections::BTreeMap;
use std::path::Path;

use crate::config::flags::arguments::collect_flags;
use crate::config::flags::settings::{Settings, variable_name};
use crate::config::flags::table::{DEFAULT_CLIENT_URL, find};
use crate::config::sources::{Sources, member};
use crate::config::{ConfigError, MemberConfig, RequestError, TokenOptions};

/// The flags that are about etcd's own files or its first start. kvorum.service does not get them.
const LEFT_OUT: [&str; 6] = [
    "config-file",
    "data-dir",
    "wal-dir",
    "force-new-cluster",
    "discovery-srv",
    "discovery-srv-name",
];

/// The directory in which `kvorum.service` may write log files.
const LOG_DIR: &str = "/var/log/kvorum";

/// The settings of a running etcd.
pub(super) struct EtcdSettings {
    /// As kvorum understands them. Relative paths are relative to etcd's working directory.
    pub(super) config: Box<MemberConfig>,
    /// The variables that give `kvorum.service` the same settings.
    pub(super) variables: BTreeMap<String, String>,
    /// The settings that have no effect in kvorum.
    pub(super) warnings: Vec<String>,
}

impl EtcdSettings {
    /// Reads the flags, the variables and the configuration file of an etcd, whose working directory must be the current one.
    pub(super) fn read(
        arguments: Vec<String>,
        mut environment: BTreeMap<String, String>,
        data_dir: &Path,
    ) -> Result<EtcdSettings, RequestError> {
        // A variable such as ETCD_BACKUP_URL is meant for a script: it does nothing in etcd, and must not begin to here.
        let sets_own_flag = |name: &str| {
            let flag = name.trim_start_matches("ETCD_").replace('_', "-").to_lowercase();
            flag == "root-password" || find(&flag).is_some_and(|flag| flag.is_own())
        };
        environment.retain(|name, _| name.starts_with("ETCD_") && !sets_own_flag(name));
        environment.remove("ETCD_DATA_DIR");
        let mut given = Settings::default();
        let mut etcd_only = Vec::new();
        collect_flags(arguments, &mut given, &mut etcd_only)?;
        let data_dir_flag = find("data-dir").expect("it is in the table");
        given.set_from_flag(data_dir_flag, data_dir.display().to_string());
        let Sources { settings, mut diagnostics, .. } =
            Sources::read(given, etcd_only, environment)?;
        // A member only warns of it in a variable or a file. Here it is known that an etcd serves that API now.
        if diagnostics.enables_v2 {
            return Err(ConfigError::Unsupported(vec!["--enable-v2=true".to_owned()]).into());
        }
        let config = member(&settings, &mut diagnostics)?;
        // An empty variable counts as unset, so the service would accept passwords again.
        if config.auth.tokens == TokenOptions::Off {
            return Err(ConfigError::Unsupported(vec![
                "an empty --auth-token in a service".to_owned(),
            ])
            .into());
        }
        Ok(EtcdSettings { config, variables: variables(&settings), warnings: diagnostics.warnings })
    }
}

/// The settings of a member that gets these variables, and no flags.
pub(super) fn config_of_variables(
    variables: BTreeMap<String, String>,
) -> Result<Box<MemberConfig>, RequestError> {
    let Sources { settings, mut diagnostics, .. } =
        Sources::read(Settings::default(), Vec::new(), variables)?;
    member(&settings, &mut diagnostics)
}

fn variables(settings: &Settings) -> BTreeMap<String, String> {
    let mut values = settings.texts();
    values.retain(|flag, _| !LEFT_OUT.contains(flag));
    for (flag, value) in &mut values {
        if flag.ends_with("-file") {
            *value =
                std::path::absolute(&*value).map_or(value.clone(), |it| it.display().to_string());
        } else if flag.starts_with("log-output") {
            *value = value.split(',').map(own_log_output).collect::<Vec<_>>().join(",");
        }
    }
    // Only a configuration file may leave out the advertised URLs, or give the default validity as 0.
    values.entry("advertise-client-urls").or_insert(DEFAULT_CLIENT_URL.to_owned());
    values.retain(|flag, value| *flag != "self-signed-cert-validity" || value != "0");
    // The member has its cluster. If its data is ever missing, it must not bootstrap an empty one.
    values.insert("initial-cluster-state", "existing".to_owned());
    values.into_iter().map(|(flag, value)| (variable_name("KVORUM", flag), value)).collect()
}

/// Moves a log file to the directory of the service: etcd's file belongs to etcd's user.
fn own_log_output(output: &str) -> String {
    match (output, Path::new(output).file_name()) {
        ("default" | "stderr" | "stdout" | "systemd/journal", _) | (_, None) => output.to_owned(),
        (_, Some(name)) => Path::new(LOG_DIR).join(name).display().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables_of(flags: &str, environment: &[(&str, &str)]) -> Vec<String> {
        let arguments = flags.split_whitespace().map(str::to_owned).collect();
        let environment = environment.iter().map(|(name, value)| ((*name).into(), (*value).into()));
        let etcd =
            EtcdSettings::read(arguments, environment.collect(), Path::new("/no/data")).unwrap();
        config_of_variables(etcd.variables.clone()).unwrap();
        etcd.variables.iter().map(|(name, value)| format!("{name}={value}")).collect()
    }

    #[test]
    fn flags_and_variables_become_variables_without_those_for_etcds_own_files() {
        let environment =
            [("ETCD_NAME", "a"), ("ETCD_DATA_DIR", "/b"), ("ETCD_BACKUP_URL", "c"), ("HOME", "/")];
        let flags =
            "--quota-backend-bytes 9 --force-new-cluster --log-outputs stderr,/var/log/etcd/a.log";
        assert_eq!(
            variables_of(flags, &environment),
            [
                "KVORUM_ADVERTISE_CLIENT_URLS=http://localhost:2379",
                "KVORUM_INITIAL_CLUSTER_STATE=existing",
                "KVORUM_LOG_OUTPUTS=stderr,/var/log/kvorum/a.log",
                "KVORUM_NAME=a",
                "KVORUM_QUOTA_BACKEND_BYTES=9",
            ]
        );
    }

    #[test]
    fn an_etcd_that_serves_the_v2_api_is_refused_whatever_has_enabled_it() {
        let read = |value: &str| {
            let environment = [("ETCD_ENABLE_V2".to_owned(), value.to_owned())].into();
            EtcdSettings::read(Vec::new(), environment, Path::new("/no/data")).map(drop)
        };
        assert!(read("true").unwrap_err().to_string().contains("--enable-v2"));
        assert_eq!(read("false"), Ok(()));
    }

    /// `replace-etcd` reads the settings for its plan, while etcd still runs.
    #[test]
    fn an_etcd_whose_protection_would_not_take_effect_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "client-cert-auth: true\n").unwrap();
        for (flag, expected) in [
            (format!("--config-file={}", file.path().display()), "outside its section"),
            ("--peer-client-cert-auth".to_owned(), "--listen-peer-urls has no https URL"),
            ("--auth-token=".to_owned(), "an empty --auth-token"),
        ] {
            let read = EtcdSettings::read(vec![flag], BTreeMap::new(), Path::new("/no/data"));
            let refusal = read.map(drop).unwrap_err().to_string();
            assert!(refusal.contains(expected), "{refusal}");
        }
    }

    #[test]
    fn a_configuration_file_wins_over_the_variables_of_the_unit_as_in_etcd() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "name: b\ndata-dir: /c\nlisten-client-urls: http://127.0.0.1:1\nself-signed-cert-validity: 0\n";
        std::fs::write(&file, text).unwrap();
        let flags = format!("--config-file {}", file.path().display());
        let variables = variables_of(&flags, &[("ETCD_NAME", "a")]);
        assert!(variables.contains(&"KVORUM_NAME=b".to_owned()), "{variables:?}");
        assert!(!variables.concat().contains("DATA_DIR"), "{variables:?}");
    }
}
