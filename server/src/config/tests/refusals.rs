//! Tests of the settings that are refused or warned about, in etcd's words.

use std::time::Duration;

use super::values::{refusal, run, serve};
use crate::config::*;

#[test]
fn invalid_command_lines_have_etcds_errors_and_exit_codes() {
    let cases = [
        (
            "--listen-client-url x",
            "flag provided but not defined: --listen-client-url; the nearest is --listen-client-urls",
            2,
        ),
        (
            "--election-timout=5",
            "flag provided but not defined: --election-timout; the nearest is --election-timeout",
            2,
        ),
        ("--name", "flag needs an argument: --name", 2),
        ("---name a", "bad flag syntax: ---name", 2),
        ("--=a", "bad flag syntax: --=a", 2),
        ("member", "\"member\" is not a valid flag", 1),
        ("--name a b", "\"b\" is not a valid flag", 1),
        ("-- b", "\"b\" is not a valid flag", 1),
        ("gateway start", "etcd's subcommand \"gateway\" is not supported by kvorum", 1),
        (
            "--heartbeat-interval x",
            "invalid value \"x\" for --heartbeat-interval: it must be a whole number",
            1,
        ),
        (
            "--unsafe-no-fsync=maybe",
            "invalid value \"maybe\" for --unsafe-no-fsync: it must be true or false",
            1,
        ),
        (
            "--watch-progress-notify-interval 10",
            "invalid value \"10\" for --watch-progress-notify-interval: it must be a time such as \
             10m or 100ms",
            1,
        ),
        (
            "--initial-cluster-state old",
            "invalid value \"old\" for --initial-cluster-state: it must be one of new, existing",
            1,
        ),
        (
            "--initial-cluster a",
            "invalid value \"a\" for --initial-cluster: URL scheme must be http, https, unix, or \
             unixs: a",
            1,
        ),
        (
            "--log-format=xml",
            "invalid value \"xml\" for --log-format: it must be one of json, console",
            1,
        ),
    ];
    for (line, expected, code) in cases {
        let error = run(line, &[]).unwrap_err();
        assert_eq!((error.to_string().as_str(), error.exit_code()), (expected, code), "{line}");
    }
}

#[test]
fn etcds_rules_hold() {
    let cases = [
        (
            "--listen-client-urls http://127.0.0.1:1",
            "--advertise-client-urls is required when --listen-client-urls is set explicitly",
        ),
        (
            "--listen-peer-urls http://example.org:1",
            "expected IP in URL for binding (http://example.org:1)",
        ),
        ("--listen-peer-urls http://:1", "expected IP in URL for binding (http://:1)"),
        (
            "--initial-advertise-peer-urls http://:1",
            "--initial-advertise-peer-urls \"http://:1\" must be \"host:port\" (unexpected empty \
             host (http://:1))",
        ),
        (
            "--listen-peer-urls https://127.0.0.1:1",
            "TLS key/cert (--peer-cert-file, --peer-key-file) must be provided for peer url \
             https://127.0.0.1:1 with HTTPS scheme",
        ),
        ("--heartbeat-interval 0", "--heartbeat-interval must be >0 (set to 0ms)"),
        ("--election-timeout 0", "--election-timeout must be >0 (set to 0ms)"),
        (
            "--election-timeout 499",
            "--election-timeout[499ms] should be at least as 5 times as --heartbeat-interval[100ms]",
        ),
        (
            "--election-timeout 50001",
            "--election-timeout[50001ms] is too long, and should be set less than 50000ms",
        ),
        (
            "--max-concurrent-streams 4294967296",
            "--max-concurrent-streams[4294967296] is too large, at most 4294967295 is possible",
        ),
    ];
    for (line, expected) in cases {
        assert_eq!(refusal(line, &[]), expected, "{line}");
    }
    serve("--election-timeout 50000", &[]);
    serve("--election-timeout 500", &[]);
}

#[test]
fn files_secure_the_ports() {
    let security = serve(
        "--cert-file c --key-file k --trusted-ca-file ca --client-cert-allowed-hostname a,b \
         --peer-cert-file pc --peer-key-file pk --peer-client-cert-auth --peer-cert-allowed-cn m1,m2 \
         --peer-crl-file crl --tls-min-version TLS1.3 --self-signed-cert-validity 2 \
         --listen-client-urls https://127.0.0.1:1 --advertise-client-urls https://127.0.0.1:1 \
         --listen-peer-urls https://127.0.0.1:2",
        &[("ETCD_PEER_TRUSTED_CA_FILE", "pca")],
    )
    .security;
    let protocol = Protocol::new(TlsVersion::Tls13, TlsVersion::Tls13, Vec::new()).unwrap();
    let names = |names: [&str; 2]| names.map(str::to_owned).to_vec();
    let clients = TlsSettings {
        certificate: Some(KeyPair::new("c", "k")),
        trusted_ca: Some("ca".into()),
        allowed: Allowed::Hostnames(names(["a", "b"])),
        protocol: protocol.clone(),
        ..TlsSettings::default()
    };
    let peers = TlsSettings {
        certificate: Some(KeyPair::new("pc", "pk")),
        trusted_ca: Some("pca".into()),
        client_auth: true,
        revoked: Some("crl".into()),
        allowed: Allowed::CommonNames(names(["m1", "m2"])),
        protocol,
        ..TlsSettings::default()
    };
    assert_eq!(security.clients, PortSecurity { tls: Some(clients), auto: false });
    assert_eq!(security.peers, PortSecurity { tls: Some(peers), auto: false });
    assert_eq!(security.self_signed_validity, Duration::from_secs(2 * 365 * 24 * 60 * 60));
    assert_eq!(serve("--tls-min-version TLS1.2", &[]).security, Security::default());
}

#[test]
fn combinations_that_do_not_fit_are_refused_in_etcds_words() {
    let cases = [
        (
            "--cert-file c --listen-metrics-urls https://127.0.0.1:1",
            "KeyFile and CertFile must both be present[key: , cert: c]",
        ),
        (
            "--peer-client-key-file k",
            "ClientKeyFile and ClientCertFile must both be present or both absent: key: k, cert: ",
        ),
        (
            "--peer-cert-allowed-cn a --peer-cert-allowed-hostname b",
            "AllowedCNs and AllowedHostnames are mutually exclusive (cns=[\"a\"], hostnames=[\"b\"])",
        ),
        (
            "--tls-min-version TLS1.3 --tls-max-version TLS1.2",
            "min version (TLS1.3) is greater than max version (TLS1.2)",
        ),
        (
            "--listen-metrics-urls https://127.0.0.1:1",
            "TLS key/cert (--cert-file, --key-file) must be provided for metrics url \
             https://127.0.0.1:1 with HTTPS scheme",
        ),
    ];
    for (line, expected) in cases {
        assert_eq!(refusal(line, &[]), expected);
    }
    let refused = refusal("--auto-tls --cipher-suites TLS_RSA_WITH_AES_128_CBC_SHA", &[]);
    assert!(refused.contains("must be one of: TLS_AES_"), "{refused}");
    serve("--listen-peer-urls https://127.0.0.1:1 --peer-auto-tls", &[]);
}

#[test]
fn a_url_that_stays_open_is_a_warning() {
    let warnings = |line: &str| run(line, &[]).unwrap().warnings;
    assert_eq!(warnings("--auto-tls"), [""; 0]);
    assert_eq!(
        warnings(
            "--cert-file c --key-file k --client-cert-auth --trusted-ca-file ca --auto-tls \
             --listen-client-urls http://localhost:2379,https://localhost:2379 --advertise-client-urls http://a:1"
        ),
        [
            "http://localhost:2379 is served without TLS although --cert-file is set",
            "http://localhost:2379 is open to everybody although --client-cert-auth is set",
            "--auto-tls has no effect: --cert-file is set",
        ]
    );
}

#[test]
fn an_https_peer_that_a_plain_member_cannot_reach_is_a_warning() {
    let warnings = |line: &str| run(line, &[]).unwrap().warnings;
    let cluster = "--initial-cluster default=http://localhost:2380,b=https://127.0.0.1:1";
    assert_eq!(
        warnings(cluster),
        ["https://127.0.0.1:1 in --initial-cluster cannot be reached: set --peer-cert-file or \
             --peer-trusted-ca-file"]
    );
    assert_eq!(warnings(&format!("{cluster} --peer-trusted-ca-file ca")).len(), 1);
}

#[test]
fn an_initial_member_must_be_listed_where_it_is_advertised() {
    let own = "--name a --initial-advertise-peer-urls http://127.0.0.1:1";
    let cases = [
        (
            "--initial-cluster b=http://127.0.0.1:1",
            "couldn't find local name \"a\" in the initial cluster configuration",
        ),
        (
            "--initial-cluster a=http://127.0.0.1:2",
            "--initial-cluster has a=http://127.0.0.1:2 but missing from \
             --initial-advertise-peer-urls=http://127.0.0.1:1",
        ),
        (
            "--initial-cluster a=http://127.0.0.1:1,a=http://127.0.0.1:2",
            "--initial-cluster has a=http://127.0.0.1:2 but missing from \
             --initial-advertise-peer-urls=http://127.0.0.1:1",
        ),
        (
            "--initial-cluster a=http://127.0.0.1:1,b=http://127.0.0.1:1",
            "initial cluster a=http://127.0.0.1:1,b=http://127.0.0.1:1 has duplicate url",
        ),
    ];
    for (cluster, expected) in cases {
        let config = serve(&format!("{own} {cluster}"), &[]);
        assert_eq!(config.check_bootstrap().unwrap_err().to_string(), expected);
    }
    let two = "--name a --initial-advertise-peer-urls http://127.0.0.1:1,http://127.0.0.1:2";
    let config = serve(&format!("{two} --initial-cluster a=http://127.0.0.1:1"), &[]);
    assert_eq!(
        config.check_bootstrap().unwrap_err().to_string(),
        "--initial-advertise-peer-urls has http://127.0.0.1:2 but missing from \
         --initial-cluster=a=http://127.0.0.1:1"
    );
}

#[test]
fn host_names_that_resolve_to_the_listed_address_match_it() {
    let line = "--initial-advertise-peer-urls http://localhost:1 \
                --initial-cluster default=http://127.0.0.1:1";
    serve(line, &[]).check_bootstrap().unwrap();
}

#[test]
fn a_joining_member_need_not_be_listed_where_it_is_advertised() {
    let line = "--initial-cluster default=http://127.0.0.1:9 --initial-cluster-state existing";
    serve(line, &[]).check_bootstrap().unwrap();
}

#[test]
fn external_identities_that_would_check_less_than_they_seem_to_are_refused() {
    let jwt = "--external-jwks-file k --external-jwt-issuer i --external-jwt-audience a";
    let peers = "--peer-trusted-ca-file ca --peer-cert-allowed-uri";
    for (line, expected) in [
        ("--external-jwt-issuer i".to_owned(), "need --external-jwks-file"),
        (
            "--external-jwks-file k --external-jwt-issuer i".to_owned(),
            "need --external-jwt-audience",
        ),
        (format!("{jwt} --external-jwt-user-prefix="), "need --external-jwt-user-prefix"),
        ("--client-cert-uri-user --trusted-ca-file ca".to_owned(), "needs --client-cert-auth"),
        ("--client-cert-uri-user --client-cert-auth".to_owned(), "and --trusted-ca-file"),
        ("--peer-cert-allowed-uri spiffe://a/b".to_owned(), "needs --peer-trusted-ca-file"),
        (format!("{peers} spiffe://a/b,spiffe://a/"), "a trust domain alone"),
        (format!("{peers} spiffe://a/b --peer-auto-tls"), "cannot be combined"),
        (format!("{peers} spiffe://a/b --peer-cert-allowed-cn m"), "cannot be combined"),
    ] {
        let error = refusal(&line, &[]);
        assert!(error.contains(expected), "{line}: {error}");
    }
}
