//! The settings of a member, for a bug report.

use crate::config::MemberConfig;

/// One line for each group of settings. Secrets are in files, of which only the paths appear. The token of the cluster and the
/// URLs of other services are left out: people put secrets into those.
pub(crate) fn describe_settings(config: &MemberConfig) -> Vec<String> {
    let backup = &config.backup;
    let mut role = config.role.clone();
    role.witness_url = role.witness_url.map(|_| "set".to_owned());
    vec![
        format!("{:?}", config.storage),
        format!("{:?}", config.network),
        format!("{:?}", config.raft),
        format!("{role:?}"),
        format!("{:?}", config.clients),
        format!("{:?}", config.gateway),
        format!("{:?}", config.security),
        format!("{:?}", config.auth),
        format!("{:?}", config.external),
        format!("{:?}", config.maintenance),
        format!("{:?}", config.resources),
        format!(
            "Backups {{ uploads: {}, restores: {}, interval: {:?}, retention: {:?}, recipient_count: {} }}",
            backup.url.is_some(),
            backup.restore_from.is_some(),
            backup.interval,
            backup.retention,
            backup.recipients.len(),
        ),
    ]
}
