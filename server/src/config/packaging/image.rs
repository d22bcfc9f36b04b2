//! The defaults with which the image replaces etcd's image, or of Bitnami's.

use std::collections::BTreeMap;
use std::path::Path;

use kvorum_peer::url::{Address, ServerUrl};

use super::container::Container;
use super::refusal::{ORIGINAL, PackagingError, refuse_empty};
use super::variables;
use crate::config::flags::settings::{Diagnostics, Settings, join};

/// Bitnami's scripts start etcd with this file if it is mounted.
const BITNAMI_CONFIG: &str = "opt/bitnami/etcd/conf/etcd.yaml";

/// The flags with paths, besides those whose names end in `-file`.
const OTHER_PATHS: [&str; 6] =
    ["data-dir", "wal-dir", "backup-identity", "audit-log", "log-output", "log-outputs"];

pub(super) fn prepare(
    container: &Container,
    given: &mut Settings,
    environment: &mut BTreeMap<String, String>,
) -> Result<(), PackagingError> {
    variables::read_files(environment)?;
    variables::refuse_generated_config(environment)?;
    keep_old_paths(container, given, |flag| flag == "config-file");
    let mounted = container.root.join(BITNAMI_CONFIG);
    if mounted.exists() {
        given.imply("config-file", mounted.display().to_string());
    }
    Ok(())
}

pub(super) fn complete(
    container: &Container,
    settings: &mut Settings,
    environment: &BTreeMap<String, String>,
    diagnostics: &mut Diagnostics,
) -> Result<(), PackagingError> {
    let is_path = |flag: &str| flag.ends_with("-file") || OTHER_PATHS.contains(&flag);
    keep_old_paths(container, settings, is_path);
    imply_addresses(settings, environment)?;
    if variables::are_bitnamis(environment)
        && let Some(named) = settings.text("data-dir")
        && let Some(bitnamis) = container.bitnamis_in_place_of(Path::new(named))
    {
        let reason = format!("it is on no volume, and Bitnami's image uses {}", bitnamis.display());
        diagnostics.ignore(&format!("the data directory {named}"), &reason);
        settings.replace("data-dir", bitnamis.display().to_string());
    }
    let is_named = settings.text("data-dir").is_some();
    if !is_named {
        let data_dir = container.default_data_dir(settings.text("name").unwrap_or("default"))?;
        settings.imply("data-dir", data_dir.display().to_string());
    }
    // An autopilot is a setting of kvorum, so nobody has only swapped the image. The Helm chart may find the volumes of an etcd.
    if !settings.switch("autopilot")? {
        settings.imply("import-etcd-data", "true");
    }
    refuse_empty(settings, diagnostics, |own| {
        if own.join(ORIGINAL).exists() {
            return Some(PackagingError::OnlyOriginal(own.join(ORIGINAL)));
        }
        let found = container.other_data_dir(own, is_named);
        let other_data =
            found.map(|found| PackagingError::OtherData { own: own.to_owned(), found });
        other_data
            .or(variables::requested_restore(environment).map(PackagingError::RestoreRequested))
    })
}

/// Lets relative paths lead where they did in the image of 0.4.0, whose working directory was `/`.
fn keep_old_paths(container: &Container, settings: &mut Settings, is_path: impl Fn(&str) -> bool) {
    for (flag, value) in settings.texts().into_iter().filter(|(flag, _)| is_path(flag)) {
        let keep = |path: &str| {
            container
                .old_path(Path::new(path))
                .map_or(path.to_owned(), |it| it.display().to_string())
        };
        let adjusted = match flag.starts_with("log-output") {
            true => value.split(',').map(keep).collect::<Vec<_>>().join(","),
            false => keep(&value),
        };
        if adjusted != value {
            settings.replace(flag, adjusted);
        }
    }
}

/// etcd's image listens on loopback by default, and Bitnami's on all addresses. Bitnami's image does not start without a password
/// or a waiver, so these variables tell the two apart. Nobody gets an open port without having set one of them.
fn imply_addresses(
    settings: &mut Settings,
    environment: &BTreeMap<String, String>,
) -> Result<(), PackagingError> {
    let has_password =
        settings.root_password.is_some() || settings.text("root-password-file").is_some();
    let is_bitnamis = variables::are_bitnamis(environment);
    if is_bitnamis && !has_password && !variables::allows_no_password(environment) {
        return Err(PackagingError::NoPassword);
    }
    if settings.is_file {
        return Ok(());
    }
    if is_bitnamis {
        settings.imply("listen-client-urls", "http://0.0.0.0:2379");
        settings.imply("advertise-client-urls", "http://127.0.0.1:2379");
    }
    // etcd refuses to guess this URL, so the entrypoints of images such as Patroni's add the container's address.
    if let Some(listened) = settings.urls("listen-client-urls")?
        && let Some(peer_urls) = settings.urls("initial-advertise-peer-urls")?
        && let Some(host) = peer_urls.first().map(ServerUrl::host)
    {
        let at_host = listened.iter().filter_map(|url| match url.address() {
            Address::Tcp { port, .. } if url.is_tls() => Some(ServerUrl::https(host, *port)),
            Address::Tcp { port, .. } => Some(ServerUrl::http(host, *port)),
            Address::Unix(_) => None,
        });
        let mut at_host: Vec<ServerUrl> = at_host.collect();
        at_host.dedup();
        if !at_host.is_empty() {
            settings.imply("advertise-client-urls", join(&at_host));
        }
    }
    Ok(())
}
