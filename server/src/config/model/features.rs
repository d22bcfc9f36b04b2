//! The settings that need a cargo feature.

use super::MemberConfig;
use super::gateway::ConsoleAccess;
use super::profile::Profile;
use crate::config::error::ConfigError;

/// A setting that works only with a feature.
struct Requirement {
    flags: &'static str,
    feature: &'static str,
    is_compiled: bool,
    is_set: fn(&MemberConfig) -> bool,
}

const REQUIREMENTS: [Requirement; 8] = [
    Requirement {
        flags: "--witness-url",
        feature: "backup",
        is_compiled: cfg!(feature = "backup"),
        is_set: |config| config.role.witness_url.is_some(),
    },
    Requirement {
        flags: "--backup-url and --restore-from",
        feature: "backup",
        is_compiled: cfg!(feature = "backup"),
        is_set: |config| config.backup.url.is_some() || config.backup.restore_from.is_some(),
    },
    Requirement {
        flags: "--console",
        feature: "console",
        is_compiled: cfg!(feature = "console"),
        is_set: |config| config.gateway.console != ConsoleAccess::Off,
    },
    Requirement {
        flags: "--enable-grpc-gateway",
        feature: "gateway",
        is_compiled: cfg!(feature = "gateway"),
        is_set: |config| config.gateway.is_enabled,
    },
    Requirement {
        flags: "--heap-* and --memory-*-limit",
        feature: "jemalloc",
        is_compiled: cfg!(feature = "jemalloc"),
        is_set: has_memory_settings,
    },
    Requirement {
        flags: "--enable-pprof",
        feature: "pprof",
        is_compiled: cfg!(feature = "pprof"),
        is_set: |config| config.gateway.has_profiles,
    },
    Requirement {
        flags: "--discovery-srv",
        feature: "srv",
        is_compiled: cfg!(feature = "srv"),
        is_set: |config| config.bootstrap.discovery.is_some(),
    },
    Requirement {
        flags: "--enable-distributed-tracing",
        feature: "traces",
        is_compiled: cfg!(feature = "traces"),
        is_set: |config| config.telemetry.traces.is_some(),
    },
];

impl MemberConfig {
    /// Refuses the settings whose feature is off in this build.
    pub(crate) fn check_features(&self) -> Result<(), ConfigError> {
        self.check_against(|requirement| requirement.is_compiled)
    }

    fn check_against(&self, is_compiled: impl Fn(&Requirement) -> bool) -> Result<(), ConfigError> {
        let unmet = REQUIREMENTS.iter().filter(|one| (one.is_set)(self) && !is_compiled(one));
        let unmet: Vec<String> = unmet
            .map(|Requirement { flags, feature, .. }| {
                format!("{flags} (kvorum-server is built without the feature `{feature}`)")
            })
            .collect();
        if unmet.is_empty() { Ok(()) } else { Err(ConfigError::Unsupported(unmet)) }
    }
}

/// True if there are memory settings beyond those that a profile brings.
fn has_memory_settings(config: &MemberConfig) -> bool {
    [Profile::Standard, Profile::Small]
        .iter()
        .all(|profile| profile.memory() != config.resources.memory)
}

#[cfg(test)]
mod tests {
    use crate::config::tests::values::serve;

    /// The refusal of these flags by a build that lacks only `feature`.
    fn refusal(line: &str, feature: &str) -> Option<String> {
        let config = serve(line, &[]);
        config.check_against(|one| one.feature != feature).err().map(|error| error.to_string())
    }

    #[test]
    fn a_setting_without_its_feature_is_refused_with_both_names() {
        for (line, flag, feature) in [
            ("--witness-url file:///witness", "--witness-url", "backup"),
            ("--backup-url file:///backups", "--backup-url", "backup"),
            ("--console read", "--console", "console"),
            ("--enable-grpc-gateway", "--enable-grpc-gateway", "gateway"),
            ("--memory-hard-limit 1GiB", "--memory-*-limit", "jemalloc"),
            ("--profile small --heap-arenas 2", "--heap-*", "jemalloc"),
            ("--enable-pprof", "--enable-pprof", "pprof"),
            ("--discovery-srv example.org", "--discovery-srv", "srv"),
            ("--enable-distributed-tracing", "--enable-distributed-tracing", "traces"),
        ] {
            let refused = refusal(line, feature).expect(line);
            assert!(
                refused.contains(flag) && refused.contains(&format!("`{feature}`")),
                "{refused}"
            );
            assert_eq!(refusal("--enable-grpc-gateway=false --profile small", feature), None);
        }
    }
}
