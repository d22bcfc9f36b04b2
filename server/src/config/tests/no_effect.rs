//! Settings that have no effect in etcd, and settings that are left from a first start.

use std::fs;

use super::values::{Environment, refusal, run, serve};

/// Asserts that the settings give a warning about `source`, and are those of `same`.
fn assert_ignored(line: &str, environment: Environment<'_>, source: &str, same: &str) {
    let warnings = run(line, environment).unwrap().warnings;
    let start = format!("{source} is ignored: ");
    assert!(warnings.iter().any(|warning| warning.starts_with(&start)), "{line}: {warnings:?}");
    assert_eq!(serve(line, environment), serve(same, &[]), "{line}");
}

#[test]
fn variables_of_older_etcds_give_warnings() {
    for (variable, value) in [
        ("ETCD_ENABLE_V2", "true"),
        ("ETCD_EXPERIMENTAL_ENABLE_V2V3", "/v2"),
        ("ETCD_PROXY", "on"),
        ("ETCD_DISCOVERY", "http://127.0.0.1:1/token"),
        ("ETCD_DEBUG", "yes"),
        ("ETCD_EXPERIMENTAL_MAX_LEARNERS", "many"),
        ("ETCD_EXPERIMENTAL_MAX_LEARNERS", "3"),
    ] {
        assert_ignored("--max-learners 2", &[(variable, value)], variable, "--max-learners 2");
    }
    // etcd 3.7 refuses the flag too.
    assert_eq!(refusal("--enable-v2", &[]), "not supported by kvorum: --enable-v2=true");
}

#[test]
fn invalid_values_that_nothing_reads_give_warnings() {
    for line in [
        "--metrics none",
        "--distributed-tracing-address http://otel",
        "--distributed-tracing-sampling-rate -1",
        "--self-signed-cert-validity 0",
        "--cipher-suites TLS_RSA_WITH_AES_128_CBC_SHA",
        "--cert-file c",
        "--auto-compaction-retention 5m --auto-compaction-mode revision",
    ] {
        assert_ignored(line, &[], line.split(' ').next().unwrap(), "");
    }
    assert_ignored(
        "--feature-gates PriorityRequest=true",
        &[],
        "--feature-gates PriorityRequest",
        "",
    );
    assert!(refusal("--auto-tls --self-signed-cert-validity 0", &[]).contains("from 1 to 1000"));
}

#[test]
fn unknown_options_within_a_flag_give_warnings() {
    let rotation =
        "--enable-log-rotation --log-outputs /a --log-rotation-config-json {\"MaxAge\":1";
    let source = "the option \"x\" of --log-rotation-config-json";
    assert_ignored(&format!("{rotation},\"x\":1}}"), &[], source, &format!("{rotation}}}"));
}

#[test]
fn other_spellings_of_a_value_are_read() {
    for (line, same) in [
        ("--auto-compaction-retention= --log-level= --log-format=", ""),
        ("--max-concurrent-streams 0 --compaction-batch-limit -1", ""),
        ("--grpc-keepalive-interval -1s", "--grpc-keepalive-interval 0"),
        ("--log-level warning --max-txn-ops 0x10", "--log-level warn --max-txn-ops 16"),
    ] {
        assert_eq!(serve(line, &[]), serve(same, &[]), "{line}");
    }
}

#[test]
fn the_size_of_requests_is_capped_with_a_warning() {
    let line = "--max-request-bytes 104857600";
    assert_eq!(serve(line, &[]).clients.limits.max_request_bytes, 32 << 20);
    let expected =
        "--max-request-bytes[104857600] is capped at 33554432: larger requests are refused";
    assert_eq!(run(line, &[]).unwrap().warnings, [expected]);
    assert_eq!(run("--max-request-bytes 33554432", &[]).unwrap().warnings, [""; 0]);
}

#[test]
fn settings_of_the_bootstrap_are_ignored_on_the_data_of_an_etcd() {
    let dir = tempfile::tempdir().unwrap();
    let member = format!("--data-dir {}", dir.path().display());
    let left = [
        ("--discovery-token", "t --discovery-endpoints http://127.0.0.1:1"),
        ("--discovery", "http://127.0.0.1:1/token"),
        ("--initial-cluster", "a=http://no-port"),
    ];
    for (flag, rest) in left {
        assert!(refusal(&format!("{member} {flag} {rest}"), &[]).contains(flag));
    }
    fs::create_dir_all(dir.path().join("member/snap")).unwrap();
    fs::write(dir.path().join("member/snap/db"), "").unwrap();
    for (flag, rest) in left {
        assert_ignored(&format!("{member} {flag} {rest}"), &[], flag, &member);
    }
}

#[test]
fn the_password_of_a_discovery_is_not_logged() {
    let notes = run("--discovery-user a:secret --discovery-password secret", &[]).unwrap().notes;
    assert!(notes.len() == 2 && !notes.concat().contains("secret"), "{notes:?}");
}
