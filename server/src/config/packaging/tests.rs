//! Tables of containers and hosts, in temporary directories. `make image-test` and `make host-test` run real ones.

use std::collections::BTreeMap;
use std::fs;

use tempfile::TempDir;

use super::container::Container;
use super::refusal::PackagingError;
use super::{image, kind};
use crate::config::flags::settings::{Diagnostics, Settings};

/// A file system with etcd's data in these directories.
fn root_with(data_dirs: &str) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    for dir in data_dirs.split_whitespace() {
        let snap = root.path().join(dir).join("member/snap");
        fs::create_dir_all(&snap).unwrap();
        fs::write(snap.join("db"), "").unwrap();
    }
    root
}

/// Applies a packaging to variables of the form `NAME=value`, where `@` is the root. Returns a flag's value, or the refusal.
fn flag_after(
    root: &TempDir,
    variables: &str,
    flag: &str,
    apply: impl Fn(&mut BTreeMap<String, String>) -> Result<Settings, PackagingError>,
) -> String {
    let root = root.path().display().to_string();
    let variables = variables.replace('@', &root);
    let pairs = variables.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    let mut environment = pairs.map(|(name, value)| (name.into(), value.into())).collect();
    let found =
        apply(&mut environment).map(|settings| settings.text(flag).unwrap_or("unset").into());
    found.unwrap_or_else(|error| format!("refused: {error}")).replace(&root, "")
}

fn read(environment: &BTreeMap<String, String>, settings: &mut Settings) {
    settings.set_from_environment(environment, &mut Diagnostics::default()).unwrap();
    settings.set_root_password(environment).unwrap();
}

fn in_image(root: &TempDir, volumes: &str, variables: &str, flag: &str) -> String {
    let volumes: Vec<_> = volumes.split_whitespace().map(|dir| root.path().join(dir)).collect();
    volumes.iter().for_each(|volume| fs::create_dir_all(volume).unwrap());
    let working_dir = root.path().join("var/lib/etcd");
    let container = Container { root: root.path().to_owned(), working_dir, volumes };
    flag_after(root, variables, flag, |environment| {
        let mut settings = Settings::default();
        image::prepare(&container, &mut settings, environment)?;
        read(environment, &mut settings);
        image::complete(&container, &mut settings, environment, &mut Diagnostics::default())?;
        Ok(settings)
    })
}

#[test]
fn the_image_serves_the_data_in_a_volume_or_refuses_to_start_empty() {
    #[rustfmt::skip]
    let cases = [
        // The data, the volumes, the variables, and the beginning of the data directory or of the refusal.
        ("", "", "", "/var/lib/etcd/default.etcd"),
        ("", "bitnami/etcd", "", "/bitnami/etcd/data"),
        ("", "bitnami", "", "/bitnami/etcd/data"),
        ("bitnami/etcd/data", "bitnami/etcd", "", "/bitnami/etcd/data"),
        ("var/lib/etcd/a.etcd", "var/lib/etcd", "ETCD_NAME=a", "/var/lib/etcd/a.etcd"),
        ("srv/patroni/a.etcd", "srv/patroni", "ETCD_NAME=a", "/srv/patroni/a.etcd"),
        ("default.kvorum bitnami/etcd/data", "bitnami/etcd", "", "/default.kvorum"),
        ("", "default.etcd", "", "/default.etcd"),
        ("data var/lib/etcd/data", "data", "ETCD_DATA_DIR=./data", "/data"),
        ("", "data", "ETCD_DATA_DIR=data/a", "/data/a"),
        ("data/a", "data", "ETCD_DATA_DIR=@/data/b", "/data/b"),
        ("var/lib/etcd/a.etcd", "var/lib/etcd", "", "refused: /var/lib/etcd/default.etcd has no data, but /var/lib/etcd/a.etcd is"),
        ("etcd-data", "etcd-data", "", "refused: /var/lib/etcd/default.etcd has no data, but /etcd-data is"),
        ("bitnami/etcd/data", "bitnami/etcd", "ETCD_DATA_DIR=@/data", "refused: /data has no data, but /bitnami/etcd/data is"),
        ("bitnami/etcd/data var/lib/etcd/default.etcd", "", "", "refused: both"),
        ("", "", "ETCD_START_FROM_SNAPSHOT=yes", "refused: this member has no data, and ETCD_START_FROM_SNAPSHOT"),
        ("bitnami/etcd/data", "", "ETCD_START_FROM_SNAPSHOT=yes", "/bitnami/etcd/data"),
        ("", "var/lib/kvorum", "", "/var/lib/kvorum/default.kvorum"),
        ("bitnami/etcd/data", "bitnami/etcd", "ETCD_DATA_DIR=@/data ALLOW_NONE_AUTHENTICATION=yes", "/bitnami/etcd/data"),
        ("bitnami/etcd/data", "bitnami/etcd", "ETCD_DATA_DIR=@/bitnami/etcd/a", "refused: /bitnami/etcd/a has no data"),
        ("backup/default.etcd", "backup var/lib/etcd", "", "refused: /var/lib/etcd/default.etcd has no data, but /backup"),
        ("backup/default.etcd var/lib/etcd/default.etcd", "backup var/lib/etcd", "", "/var/lib/etcd/default.etcd"),
        ("etcd-data", "etcd-data", "KVORUM_ALLOW_EMPTY_START=true", "/var/lib/etcd/default.etcd"),
    ];
    for (data_dirs, volumes, variables, expected) in cases {
        let found = in_image(&root_with(data_dirs), volumes, variables, "data-dir");
        assert!(found.starts_with(expected), "{data_dirs} | {volumes} | {variables}: {found}");
    }
}

#[test]
fn the_image_does_not_start_empty_beside_the_original_of_a_conversion() {
    let root = root_with("srv/default.etcd");
    let dir = root.path().join("srv/default.etcd");
    fs::rename(dir.join("member"), dir.join("member.etcd")).unwrap();
    let found = in_image(&root, "srv", "", "data-dir");
    assert!(found.contains("no data, but /srv/default.etcd/member.etcd has"), "{found}");
}

#[test]
fn the_image_opens_its_port_only_for_bitnamis_variables() {
    let root = root_with("");
    fs::write(root.path().join("name"), "a\r\n").unwrap();
    let patroni =
        "ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:1 ETCD_INITIAL_ADVERTISE_PEER_URLS=http://a:2";
    #[rustfmt::skip]
    let cases = [
        ("", "listen-client-urls", "unset"),
        ("ALLOW_NONE_AUTHENTICATION=yes", "listen-client-urls", "http://0.0.0.0:2379"),
        ("ETCD_ROOT_PASSWORD=a ALLOW_NONE_AUTHENTICATION=no", "listen-client-urls", "http://0.0.0.0:2379"),
        ("ALLOW_NONE_AUTHENTICATION=no", "listen-client-urls", "refused: ALLOW_NONE_AUTHENTICATION"),
        ("ETCD_ROOT_PASSWORD=", "listen-client-urls", "refused: ALLOW_NONE_AUTHENTICATION"),
        (patroni, "advertise-client-urls", "http://a:1"),
        ("ETCD_NAME_FILE=@/name", "data-dir", "/var/lib/etcd/a.etcd"),
        ("ETCD_CLIENT_CERT_AUTH_FILE=@/missing", "name", "refused: cannot read the file of ETCD_CLIENT_CERT_AUTH_FILE"),
        ("ETCD_CFG_CLIENT_CERT_AUTH=true", "name", "refused: ETCD_CFG_CLIENT_CERT_AUTH"),
        ("", "import-etcd-data", "true"),
        ("KVORUM_IMPORT_ETCD_DATA=false", "import-etcd-data", "false"),
        ("KVORUM_AUTOPILOT=true", "import-etcd-data", "unset"),
    ];
    for (variables, flag, expected) in cases {
        let found = in_image(&root, "", variables, flag);
        assert!(found.starts_with(expected), "{variables}: {found}");
    }
}

#[test]
fn the_unit_bootstraps_no_empty_cluster_on_a_host_with_an_etcd() {
    #[rustfmt::skip]
    let cases = [
        ("", "", "unset"),
        ("var/lib/etcd/default", "", "refused: this member has no data, and /var/lib/etcd shows"),
        ("etc/systemd/system/multi-user.target.wants/etcd.service", "", "refused: this member has no data, and /etc/systemd"),
        ("var/lib/etcd/default", "KVORUM_ALLOW_EMPTY_START=true", "unset"),
        ("var/lib/etcd/default", "ETCD_INITIAL_CLUSTER_STATE=existing", "existing"),
        ("var/lib/etcd/default", "KVORUM_AUTOPILOT=true ETCD_INITIAL_CLUSTER_STATE=new", "existing"),
        ("var/lib/etcd/default var/lib/kvorum", "", "unset"),
    ];
    for (data_dirs, variables, expected) in cases {
        let root = root_with(data_dirs);
        let variables = format!("KVORUM_DATA_DIR=@/var/lib/kvorum {variables}");
        let found = flag_after(&root, &variables, "initial-cluster-state", |environment| {
            let mut settings = Settings::default();
            read(environment, &mut settings);
            kind::check_debian_unit(
                root.path(),
                &mut settings,
                environment,
                &mut Diagnostics::default(),
            )?;
            Ok(settings)
        });
        assert!(found.starts_with(expected), "{data_dirs} | {variables}: {found}");
    }
}
