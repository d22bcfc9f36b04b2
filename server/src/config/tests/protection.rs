//! Settings that ask for protection and would give none, and those beside them that stay harmless.

use std::fs;

use tempfile::NamedTempFile;

use super::values::run;
use crate::config::flags::table::{FLAGS, Group};

/// A file for a member that serves clients with TLS, and asks nobody for a certificate. It ends within the section.
const TLS_FILE: &str = "listen-client-urls: https://127.0.0.1:1\nclient-transport-security:\n  cert-file: c\n  key-file: k\n";

const CLIENT_TLS: &str = "--listen-client-urls=https://127.0.0.1:1 --advertise-client-urls=https://127.0.0.1:1 --cert-file=c --key-file=k";
const PEER_TLS: &str =
    "--listen-peer-urls=https://127.0.0.1:2 --peer-cert-file=c --peer-key-file=k";

/// Reads flags and variables, which are the words without a dash in front, and a configuration file unless that is empty.
pub(super) fn read(words: &str, file: &str) -> Result<(), String> {
    let (mut flags, variables): (Vec<&str>, Vec<&str>) =
        words.split_whitespace().partition(|word| word.starts_with('-'));
    let variables: Vec<_> = variables.iter().map(|pair| pair.split_once('=').unwrap()).collect();
    let saved = NamedTempFile::new().unwrap();
    fs::write(&saved, file).unwrap();
    let path = saved.path().display().to_string();
    if !file.is_empty() {
        flags.extend(["--config-file", &path]);
    }
    let request = run(&flags.join(" "), &variables);
    request.map(drop).map_err(|error| error.to_string().replace(&path, "FILE"))
}

#[track_caller]
fn assert_refused(words: &str, file: &str, expected: &str) {
    let refusal = read(words, file).expect_err(&format!("{words} | {file}"));
    assert!(refusal.contains(expected), "{words} | {file}: {refusal}");
}

#[test]
fn each_ignored_setting_is_named_with_the_way_to_write_it() {
    assert_eq!(
        read("--audit-log=a --trusted-ca-file=ca", &format!("{TLS_FILE}client-cert-auth: yes\n"))
            .unwrap_err(),
        "FILE:5: client-cert-auth asks for protection, but would be ignored: it is outside its section. Write it in the \
         configuration file as `client-cert-auth` in the section `client-transport-security`\n\
         --trusted-ca-file asks for protection, but would be ignored: etcd's flags and variables do not count beside a \
         configuration file. Write it in the configuration file as `trusted-ca-file` in the section `client-transport-security`"
    );
}

#[test]
fn a_key_that_asks_for_protection_and_does_not_count_is_refused() {
    for (lines, expected) in [
        ("trusted-ca-file: ca", "`trusted-ca-file` in the section `client-transport-security`"),
        ("peer-cert-allowed-cn: [a]", "`allowed-cn` in the section `peer-transport-security`"),
        ("  client-cert-atuh: true", "as `client-cert-auth` in the section"),
        ("  clientCertAuth: true", "as `client-cert-auth` in the section"),
        ("  ca-file: ca", "as `trusted-ca-file` in the section"),
        ("  crl-file: crl", "as `client-crl-file` in the section"),
        ("  tls-min-version: TLS1.3", "as `tls-min-version` at the top level"),
        ("  audit-log: a", "as `audit-log` at the top level"),
        ("  verify-clients: true", "there is no such key. Remove it"),
        (
            "peer-transport-securty:\n  client-cert-auth: true",
            "in the section `peer-transport-security`",
        ),
        (
            "peer-transport-security:\n  peer-client-cert-auth: true",
            "as `client-cert-auth` in the section `peer-",
        ),
        ("peer-transport-security:\n  client-cert-auth:true", "FILE:5: expected a setting"),
        (
            "peer-transport-security:\n  client-cert-allowed-cn: a",
            "as `allowed-cn` in the section `peer-",
        ),
        ("backup-encrypted: true", "there is no such key"),
        ("audit:\n  log: a", "as `audit-log` at the top level"),
        ("root_password_file: p", "as `root-password-file` at the top level"),
        ("root-password: p", "--root-password-file enables authentication"),
        ("etcd:\n  tls:\n    ca: ca", "FILE:6: etcd.tls asks for protection"),
        ("backup-url: file:///b\nbackup-recipient: age1", "as `backup-recipients`"),
        (
            "  client-cert-auth: true\n  client-cert-auth: false",
            "FILE:5: client-transport-security.client-cert-auth",
        ),
        (
            "---\naudit-log: a",
            "FILE:6: audit-log asks for protection, but would be ignored: only the file's first",
        ),
    ] {
        assert_refused("", &format!("{TLS_FILE}{lines}\n"), expected);
    }
}

#[test]
fn a_flag_or_a_variable_that_asks_for_more_than_the_file_is_refused() {
    for word in [
        "--client-cert-auth",
        "--cert-file=other",
        "--listen-peer-urls=https://127.0.0.1:2",
        "--bcrypt-cost=12",
        "--auth-token-ttl=60",
        "--host-whitelist=a",
        "--auth-token=",
        "--auth-token=jwt,sign-method=RS256,pub-key=k",
        "ETCD_CLIENT_CERT_AUTH=true",
        "ETCD_TLS_MIN_VERSION=TLS1.3",
        "KVORUM_TRUSTED_CA_FILE=ca",
        "ETCD_CLIENT_CERT_AUHT=true",
    ] {
        let name = word.split('=').next().unwrap();
        assert_refused(word, TLS_FILE, &format!("{name} asks for protection"));
        assert_refused(word, TLS_FILE, "Write it in the configuration file");
    }
}

#[test]
fn an_unknown_variable_that_asks_for_protection_is_refused() {
    for (words, expected) in [
        ("ETCD_CLIENT_CERTS_AUTH=true", "Write it as ETCD_CLIENT_CERT_AUTH"),
        ("ETCD_client_cert_auth=true", "Write it as ETCD_CLIENT_CERT_AUTH"),
        ("ETCD_CFG_CLIENT_CERT_AUTH=true", "Write it as ETCD_CLIENT_CERT_AUTH"),
        ("ETCD_CA_FILE=ca", "Write it as ETCD_TRUSTED_CA_FILE"),
        ("KVORUM_AUDIT_LOG_FILE=a", "Write it as KVORUM_AUDIT_LOG"),
        ("ETCD_CLIENT_CA_FILE=ca", "Write it as ETCD_TRUSTED_CA_FILE"),
        ("ETCD_TRUSTED_CA=ca", "ETCD_TRUSTED_CA asks for protection"),
        ("ETCD_PEER_ALLOWED_CN=a", "ETCD_PEER_ALLOWED_CN asks for protection"),
        ("KVORUM_BACKUP_AGE_RECIPIENTS=age1x", "asks for protection"),
        ("KVORUM_ALLOW_NO_AUTH=false", "Remove it"),
        ("ETCD_DISABLE_ANONYMOUS_AUTH=true", "Remove it"),
        ("KVORUM_PASSWORD=a", "Remove it"),
        ("ETCD_ENABLE_AUTH=true", "Remove it"),
        ("ETCD_ROOT_PWD=a", "Remove it"),
        ("ETCD_ROOTPASSWORD=a", "Remove it"),
        (
            "--packaging=image --data-dir=/no/data ETCD_PASSWORD=a",
            "ETCD_PASSWORD asks for protection",
        ),
        (
            "ETCD_ROOT_PASSWORD=a KVORUM_ROOT_PASSWORD=b",
            "KVORUM_ROOT_PASSWORD and ETCD_ROOT_PASSWORD differ",
        ),
    ] {
        assert_refused(&format!("{CLIENT_TLS} {words}"), "", expected);
    }
}

#[test]
fn an_ignored_setting_that_asks_for_no_more_than_is_in_effect_is_harmless() {
    let closed = format!("{TLS_FILE}  trusted-ca-file: ca\n  client-cert-auth: true\n");
    for (words, file) in [
        ("", format!("{TLS_FILE}client-cert-auth: false\ntrusted-ca-file:\nauto-tls: true\n")),
        ("", format!("{TLS_FILE}  insecure-skip-tls-verify: true\nenable-auth: no\n")),
        ("", format!("{closed}client-cert-auth: on\ntrusted-ca-file: ca\n")),
        ("--client-cert-auth=1 ETCD_CERT_FILE=c ETCD_CA_FILE=ca", closed.clone()),
        ("--client-cert-auth=false --listen-client-urls=http://127.0.0.1:1", closed),
        (
            "--bcrypt-cost=4 --auth-token-ttl=1h --tls-min-version=TLS1.2 --auth-token=simple",
            TLS_FILE.to_owned(),
        ),
        ("--peer-skip-client-san-verification --initial-cluster-token=t", TLS_FILE.to_owned()),
        ("ETCD_AUTH_TOKEN=jwt,priv-key=k,sign-method=RS256", TLS_FILE.to_owned()),
        ("", format!("{TLS_FILE}  insecure-skip-tls-verify: false\n")),
        // No URL uses these files.
        (
            "--peer-cert-file=c --peer-trusted-ca-file=ca",
            "cert-file: c\ntrusted-ca-file: ca\n".to_owned(),
        ),
        ("--cert-file=c --key-file=k --trusted-ca-file=ca --peer-crl-file=crl", String::new()),
        // Scripts, clients and Kubernetes set these.
        ("ETCD_USER=etcd ETCD_SSL_DIR=/ssl ETCD_PASSWORD=a ETCD_ENABLE_AUTH=false", String::new()),
        ("KVORUM_TLS_SERVICE_HOST=a KVORUM_TLS_PORT_2379_TCP=b", String::new()),
    ] {
        assert_eq!(read(words, &file), Ok(()), "{words} | {file}");
    }
}

#[test]
fn a_demand_for_certificates_that_a_port_cannot_enforce_is_refused() {
    let closed = format!("{CLIENT_TLS} --trusted-ca-file=ca --client-cert-auth");
    for (words, expected) in [
        (format!("{CLIENT_TLS} --client-cert-auth"), "Name that CA in --trusted-ca-file"),
        (
            format!("{CLIENT_TLS} --client-cert-allowed-hostname=a"),
            "Name that CA in --trusted-ca-file",
        ),
        (format!("{CLIENT_TLS} --client-crl-file=crl"), "--client-crl-file keeps no stranger out"),
        (
            format!("{PEER_TLS} --peer-client-cert-auth"),
            "`trusted-ca-file` in the section `peer-transport",
        ),
        (format!("{PEER_TLS} --peer-cert-allowed-cn=a"), "Name that CA in --peer-trusted-ca-file"),
        (
            format!("{closed} --listen-client-urls=http://127.0.0.1:1"),
            "--listen-client-urls has no https URL",
        ),
        (
            format!("{closed} --listen-client-urls=unix://a:1"),
            "--listen-client-urls has no https URL",
        ),
        (
            "--peer-trusted-ca-file=ca --peer-client-cert-auth".to_owned(),
            "--listen-peer-urls has no https URL",
        ),
        (
            "--peer-trusted-ca-file=ca --peer-cert-allowed-uri=spiffe://a/b".to_owned(),
            "--listen-peer-urls has no",
        ),
        (
            "--listen-peer-urls=https://127.0.0.1:2 --peer-auto-tls --peer-trusted-ca-file=ca"
                .to_owned(),
            "without checking",
        ),
    ] {
        assert_refused(&words, "", expected);
    }
    if cfg!(feature = "gateway") {
        let words = format!("{closed} --listen-client-http-urls=http://127.0.0.1:3");
        assert_refused(&words, "", "--listen-client-http-urls has no https URL");
    }
    assert_refused(
        "",
        &format!("{TLS_FILE}  client-cert-auth: true\n"),
        "FILE:5: --client-cert-auth keeps no",
    );
    for more in [
        "--listen-client-urls=https://127.0.0.1:1,http://127.0.0.1:1",
        "--listen-client-urls=unixs://a:1",
        "--listen-metrics-urls=http://127.0.0.1:3",
        "--listen-client-http-urls=http://127.0.0.1:3 --enable-grpc-gateway=false",
    ] {
        assert_eq!(read(&format!("{closed} {more}"), ""), Ok(()), "{more}");
    }
}

#[test]
fn settings_of_users_that_would_not_take_effect_are_refused() {
    let jwt = "--auth-token=jwt,sign-method=HS256,priv-key=k";
    for (words, expected) in [
        (format!("{jwt},tll=1m"), "has the option \"tll\""),
        (format!("{jwt} --auth-token-ttl=60"), "write ttl=60s in --auth-token"),
        ("--auth-token=simple,ttl=1m".to_owned(), "--auth-token-ttl"),
        ("--bcrypt-cost=32".to_owned(), "from 4 to 31"),
        ("--external-jwt-claim=email".to_owned(), "need --external-jwks-file"),
    ] {
        assert_refused(&words, "", expected);
    }
}

/// `--auth-token=` beside the file is harmless only if the file has turned tokens off too.
#[test]
fn only_an_empty_text_in_a_file_turns_tokens_off() {
    assert_eq!(read("--auth-token=", "auth-token: \"\"\n"), Ok(()));
    for null in ["auth-token:\n", "auth-token: ~\n"] {
        assert_refused("--auth-token=", null, "--auth-token asks for protection");
    }
}

#[test]
fn no_refusal_repeats_a_secret() {
    for words in [
        "--backup-identity=AGE-SECRET-KEY-1SESAME",
        "--cert-file=c --key-file=LS0tLS1CRUdJTiSESAME",
        "--initial-cluster-token=SESAME ETCD_INITIAL_CLUSTER_TOKEN=other",
        "--auth-token=jwt,sign-method=HS256,secret=SESAME",
        "--auth-token=jwt,sign-method=HS256,SESAME",
        "--root-password-file=SESAME ETCD_ROOT_PASSWORD_FILE=other",
        "ETCD_AUTH_TOKEN=open-SESAME",
        "KVORUM_PASSWORD=SESAME",
    ] {
        let refusal = read(words, "").expect_err(words);
        assert!(!refusal.contains("SESAME"), "{refusal}");
    }
}

/// A new flag for security needs `protects` in the table of flags, or a place here.
#[test]
fn every_flag_for_security_says_which_values_protect() {
    let is_about_security =
        |name: &str, group| group == Group::Security || name.starts_with("audit");
    let flags = FLAGS.iter().filter(|flag| is_about_security(flag.name, flag.group));
    let others: Vec<&str> =
        flags.filter(|flag| flag.protection.is_none()).map(|flag| flag.name).collect();
    // Without its default, `cors` admits more. An `https` URL without any certificate is refused by itself.
    assert_eq!(
        others,
        ["cors", "auto-tls", "peer-auto-tls", "self-signed-cert-validity", "tls-max-version"]
    );
}
