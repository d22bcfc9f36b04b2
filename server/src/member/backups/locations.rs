//! Opens the locations that a member's settings name.

use kvorum_backup::{
    Access, AutomaticRestore, Error, Executor, Identities, Location, RestoreFlags,
};

use crate::config::{BackupOptions, MemberConfig};
use crate::member::error::StartError;
use crate::member::spec::MemberSpec;

pub(super) fn open(
    url: &str,
    options: &BackupOptions,
    executor: &Executor,
) -> Result<Location, Error> {
    Location::open(url, &Access::of_process(options.uses_instance_credentials), executor.clone())
}

/// Opens the location of `--witness-url`, without a request. It gets its own thread, which no upload delays.
pub(in crate::member) fn open_witness(spec: &mut MemberSpec) -> Result<(), StartError> {
    let Some(url) = &spec.config.role.witness_url else { return Ok(()) };
    let access = Access::of_process(spec.config.backup.uses_instance_credentials);
    let executor = Executor::new().map_err(StartError::Thread)?;
    let store = kvorum_backup::open_witness(url, access, executor);
    spec.witness = Some(store.map_err(|error| StartError::WitnessUrl(error.into()))?);
    Ok(())
}

pub(super) fn refused(flag: &'static str) -> impl Fn(Error) -> StartError {
    move |error| StartError::BackupSetting { flag, source: error.into() }
}

/// The location of `--restore-from`. None without the flag, or if it names a file.
pub(super) fn restore_url(options: &BackupOptions) -> Option<&str> {
    options.restore_from.as_deref().filter(|source| !source.starts_with('/'))
}

/// True if the cluster is restored from the location to which it uploads.
pub(super) fn restores_own(options: &BackupOptions) -> bool {
    let [from, to] = [restore_url(options), options.url.as_deref()];
    from.zip(to).is_some_and(|(from, to)| from.trim_end_matches('/') == to.trim_end_matches('/'))
}

/// A hash of the token and the peer URLs of the first initial member. The other members change when a cluster is scaled.
pub(super) fn members_fingerprint(config: &MemberConfig) -> u64 {
    config.bootstrap.identity(&config.name).initial_members.first().map_or(0, |first| first.id.0)
}

/// The settings of the restore, with the keys that their file has now.
pub(super) fn automatic_restore(config: &MemberConfig) -> Result<AutomaticRestore, Error> {
    let options = &config.backup;
    let identities = options.identity_file.as_deref().map(Identities::read).transpose()?;
    Ok(AutomaticRestore {
        flags: RestoreFlags {
            named: options.cluster.clone(),
            ignored: options.ignored_clusters.clone(),
        },
        identities: identities.unwrap_or_default(),
        takes_over: restores_own(options),
        may_start_empty: options.allows_empty_start,
        age_max: options.restore_age_max,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fingerprint_stays_when_a_cluster_grows() {
        let of = |members: &str| {
            let mut config = MemberConfig::default();
            config.bootstrap.initial_cluster = members.parse().unwrap();
            members_fingerprint(&config)
        };
        assert_eq!(of("a=http://a:2380"), of("b=http://b:2380,a=http://a:2380"));
        assert_ne!(of("a=http://a:2380"), of("a=http://test:2380"));
    }
}
