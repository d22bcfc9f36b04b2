//! Settings for security in the shapes that installers of etcd generate. None of them may be refused.
//!
//! The scenarios in `tests/tests/scenarios/deployments` start members with the whole files of kubeadm, RKE2, Kubespray and Debian.

use super::protection::read;

const URL_VARIABLES: &str = "ETCD_LISTEN_CLIENT_URLS=https://10.0.0.1:2379,https://127.0.0.1:2379 \
     ETCD_ADVERTISE_CLIENT_URLS=https://10.0.0.1:2379 ETCD_LISTEN_PEER_URLS=https://10.0.0.1:2380 \
     ETCD_LISTEN_METRICS_URLS=http://10.0.0.1:2381 ETCD_INITIAL_CLUSTER_TOKEN=cluster";

const FILE_VARIABLES: &str = "ETCD_CERT_FILE=/tls/m.crt ETCD_KEY_FILE=/tls/m.key ETCD_TRUSTED_CA_FILE=/tls/ca.crt \
     ETCD_PEER_CERT_FILE=/tls/m.crt ETCD_PEER_KEY_FILE=/tls/m.key ETCD_PEER_TRUSTED_CA_FILE=/tls/ca.crt";

const URL_KEYS: &str = "listen-client-urls: https://10.0.0.1:2379,https://127.0.0.1:2379\n\
                        listen-peer-urls: https://10.0.0.1:2380\ninitial-cluster-token: cluster\n";

/// Both sections for TLS, with the same keys.
fn sections(keys: &str) -> String {
    format!("client-transport-security: {{{keys}}}\npeer-transport-security: {{{keys}}}\n")
}

#[test]
fn the_variables_and_flags_of_installers_are_accepted() {
    let with_files = |more: &str| format!("{URL_VARIABLES} {FILE_VARIABLES} {more}");
    let kubespray = "ETCD_CLIENT_CERT_AUTH=true ETCD_PEER_CLIENT_CERT_AUTH=True ETCD_PROXY=off ETCD_ENABLE_V2=true \
         ETCD_CIPHER_SUITES=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 ETCDCTL_CACERT=/tls/ca.crt ETCDCTL_KEY=/tls/admin.key";
    let autobase =
        "ETCD_CLIENT_CERT_AUTH=false ETCD_PEER_CLIENT_CERT_AUTH=false ETCD_TLS_MIN_VERSION=TLS1.2";
    let talos = "--listen-client-urls=https://[::]:2379 --advertise-client-urls=https://10.0.0.1:2379 \
         --listen-peer-urls=https://[::]:2380 --client-cert-auth=true --cert-file=/tls/m.crt --key-file=/tls/m.key \
         --trusted-ca-file=/tls/ca.crt --peer-client-cert-auth=true --peer-cert-file=/tls/p.crt --peer-key-file=/tls/p.key \
         --peer-trusted-ca-file=/tls/ca.crt";
    let bitnami_chart = "ETCD_AUTO_TLS=true ETCD_PEER_AUTO_TLS=true ETCD_ON_K8S=yes ETCD_CLUSTER_DOMAIN=a.svc \
         ETCD_AUTH_TOKEN=jwt,priv-key=/token/jwt.pem,sign-method=RS256,ttl=10m";
    for (installer, words) in [
        ("Kubespray", with_files(kubespray)),
        ("Autobase", with_files(autobase)),
        ("Talos", talos.to_owned()),
        ("Bitnami's chart", format!("{URL_VARIABLES} {bitnami_chart}")),
    ] {
        assert_eq!(read(&words, ""), Ok(()), "{installer}");
    }
}

#[test]
fn the_defaults_that_bitnamis_scripts_export_are_accepted_with_and_without_a_file() {
    let exported = "ALLOW_NONE_AUTHENTICATION=no ETCD_ROOT_PASSWORD=a ETCD_DAEMON_USER=etcd ETCD_AUTO_TLS=false \
         ETCD_CLIENT_CERT_AUTH=false ETCD_PEER_AUTO_TLS=false ETCD_CERT_FILE= ETCD_TRUSTED_CA_FILE= \
         ETCD_CONF_FILE=/conf/etcd.yaml ETCD_NEW_MEMBERS_ENV_FILE=/data/new ETCD_EXTRA_AUTH_FLAGS=--insecure \
         ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 ETCD_ADVERTISE_CLIENT_URLS=http://127.0.0.1:2379";
    for file in [String::new(), format!("{URL_KEYS}{}", sections("auto-tls: true"))] {
        assert_eq!(read(exported, &file), Ok(()), "{file}");
    }
}

#[test]
fn the_configuration_files_of_installers_are_accepted() {
    let files = "cert-file: /tls/m.crt, key-file: /tls/m.key, trusted-ca-file: /tls/ca.crt";
    let unset =
        "cert-file: , key-file: , client-cert-auth: false, trusted-ca-file: , auto-tls: false";
    let protocol = "cipher-suites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]\ntls-min-version: 'TLS1.2'\n\
                    tls-max-version: 'TLS1.3'\nself-signed-cert-validity: 1\ncors:\n";
    let k3s_urls = "listen-client-http-urls: https://127.0.0.1:2382\nlisten-metrics-urls: http://127.0.0.1:2381\n";
    // The wrong keys change nothing, because the CA demands certificates of peers anyway.
    let wrong_keys = format!(
        "listen-client-urls: https://10.0.0.1:2379,http://127.0.0.1:2379\nlisten-peer-urls: https://10.0.0.1:2380\n\
         client-transport-security: {{{files}, ca-file: /tls/ca.crt, client-cert-auth: true, auto-tls: true}}\n\
         peer-transport-security: {{{files}, peer-client-cert-auth: true, auto-tls: true}}\n"
    );
    for (installer, file) in [
        ("Pigsty", format!("{URL_KEYS}{}", sections(files))),
        (
            "k3s",
            format!(
                "{URL_KEYS}{k3s_urls}{}",
                sections(&format!("{files}, client-cert-auth: true"))
            ),
        ),
        ("etcd's sample", format!("{protocol}{}", sections(unset))),
        ("a file with keys of older versions", wrong_keys),
    ] {
        // Debian's unit sets these beside any file.
        let unit = "ETCD_NAME=host ETCD_DATA_DIR=/var/lib/etcd/default";
        assert_eq!(read(unit, &file), Ok(()), "{installer}");
    }
}
