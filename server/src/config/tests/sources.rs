//! Tests of the sources of settings: flags and variables.

use std::ffi::OsString;

use super::values::{Environment, refusal, run, serve};
use crate::config::flags::table::{FLAGS, UNSUPPORTED_VALUES};
use crate::config::*;

#[test]
fn every_way_to_write_a_flag_is_read() {
    for line in ["--name a", "--name=a", "-name a", "-name=a", "--name b --name a", "--name=a --"] {
        assert_eq!(serve(line, &[]).name, "a", "{line}");
    }
    let switches = [
        ("--unsafe-no-fsync", true),
        ("--unsafe-no-fsync=true", true),
        ("--unsafe-no-fsync=1", true),
        ("--unsafe-no-fsync=false", false),
        ("--unsafe-no-fsync --name=a", true),
    ];
    for (line, expected) in switches {
        assert_eq!(serve(line, &[]).storage.unsafe_no_fsync, expected, "{line}");
    }
}

#[test]
fn variables_set_flags_and_an_empty_one_is_unset() {
    assert_eq!(serve("", &[("KVORUM_NAME", "a")]).name, "a");
    assert_eq!(serve("", &[("ETCD_NAME", "a")]).name, "a");
    assert_eq!(serve("", &[("ETCD_NAME", "")]).name, "default");
    assert_eq!(serve("--name a", &[("ETCD_NAME", "")]).name, "a");
    assert_eq!(
        serve("", &[("ETCD_SNAPSHOT_CATCHUP_ENTRIES", "9")]).raft.snapshot_catchup_entries,
        9
    );
    assert!(serve("", &[("KVORUM_UNSAFE_NO_FSYNC", "t")]).storage.unsafe_no_fsync);
}

#[test]
fn an_empty_list_of_urls_changes_nothing() {
    let line = "--listen-metrics-urls= --listen-peer-urls http://127.0.0.1:1 --listen-peer-urls=";
    let config = serve(line, &[]);
    assert!(config.network.listen_metrics_urls.is_empty());
    assert_eq!(config.network.listen_peer_urls[0].as_str(), "http://127.0.0.1:1");
}

#[test]
fn equal_settings_do_not_conflict() {
    let same = [("KVORUM_NAME", "a"), ("ETCD_NAME", "a")];
    assert_eq!(serve("--name a", &same).name, "a");
    assert!(serve("--unsafe-no-fsync", &[("ETCD_UNSAFE_NO_FSYNC", "1")]).storage.unsafe_no_fsync);
    let urls = [("ETCD_INITIAL_ADVERTISE_PEER_URLS", "http://h:2,http://h:1")];
    serve("--initial-advertise-peer-urls http://h:1,http://h:2", &urls);
}

#[test]
fn different_settings_are_refused_by_name() {
    let cases: [(&str, Environment<'_>, &str); 4] = [
        ("--name a", &[("KVORUM_NAME", "b")], "--name=a and KVORUM_NAME=b"),
        ("--name a", &[("ETCD_NAME", "b")], "--name=a and ETCD_NAME=b"),
        ("", &[("KVORUM_NAME", "a"), ("ETCD_NAME", "b")], "KVORUM_NAME=a and ETCD_NAME=b"),
        ("--name a", &[("KVORUM_NAME", "a"), ("ETCD_NAME", "b")], "--name=a and ETCD_NAME=b"),
    ];
    for (line, environment, expected) in cases {
        let found = refusal(line, environment);
        assert_eq!(found, format!("{expected} differ: set only one of them"));
    }
}

#[test]
fn variables_without_effect_cause_warnings() {
    let environment = [
        ("ETCD_QUOTA_BACKEND_BYTES", ""),
        ("ETCD_ROOT_PASSWORD", "secret"),
        ("ETCD_SERVICE_HOST", "10.0.0.1"),
        ("ETCD_log_level", "debug"),
        ("KVORUM_NO_SUCH", "1"),
        ("KVORUM_VERSION", "1"),
        ("ETCDCTL_API", "3"),
        ("KVORUMCTL_ENDPOINTS", "x"),
        ("HOME", "/"),
    ];
    let warnings = run("", &environment).unwrap().warnings;
    assert_eq!(
        warnings,
        [
            "unrecognized environment variable ETCD_SERVICE_HOST",
            "unrecognized environment variable ETCD_log_level",
            "unrecognized environment variable KVORUM_NO_SUCH",
            "environment variable KVORUM_VERSION has no effect",
        ]
    );
}

#[test]
fn variables_of_v3_discovery_are_refused_together_and_by_name() {
    let environment = [
        ("KVORUM_DISCOVERY_ENDPOINTS", "x"),
        ("ETCD_DISCOVERY_TOKEN", "t"),
        ("ETCD_MAX_WALS", "1"),
        ("ETCD_NAME", "a"),
        ("ETCD_NO_SUCH", "1"),
    ];
    let refused = run("--name a", &environment).unwrap_err();
    let expected = "not supported by kvorum: ETCD_DISCOVERY_TOKEN, KVORUM_DISCOVERY_ENDPOINTS";
    assert_eq!(refused.to_string(), expected);
    assert_eq!(refused.exit_code(), 2);
}

#[test]
fn flags_that_only_etcd_has_are_refused_together_and_by_name() {
    assert_eq!(
        refusal("--max-wals 0 --discovery x --proxy on --name a --discovery-token=5", &[]),
        "not supported by kvorum: --discovery, --proxy=on, --discovery-token"
    );
    for flag in UNSUPPORTED_VALUES {
        let expected = format!("not supported by kvorum: --{flag}");
        assert_eq!(refusal(&format!("--{flag} x"), &[]), expected);
        assert!(FLAGS.iter().all(|known| known.name != *flag), "{flag} is in both lists");
    }
}

#[test]
fn flags_for_which_nothing_needs_doing_are_noted() {
    let line = "--snapshot-count=10000 --metrics=basic --feature-gates=LeaseCheckpoint=true";
    let environment = [("ETCD_PROXY", "off"), ("ETCD_ENABLE_V2", "false")];
    let Request { notes, warnings, .. } = run(line, &environment).unwrap();
    assert_eq!(warnings, [""; 0]);
    let starts = [
        "--snapshot-count=10000 needs nothing: ",
        "--metrics=basic needs nothing: ",
        "ETCD_ENABLE_V2=false needs nothing: ",
        "ETCD_PROXY=off needs nothing: ",
        "--feature-gates LeaseCheckpoint=true needs nothing: ",
    ];
    assert_eq!(notes.len(), starts.len(), "{notes:?}");
    assert!(notes.iter().zip(starts).all(|(note, start)| note.starts_with(start)), "{notes:?}");
}

#[test]
fn every_flag_stands_in_one_list() {
    let idle = flags::ignored::IGNORED.iter().map(|flag| flag.name);
    let mut names: Vec<&str> = FLAGS.iter().map(|flag| flag.name).chain(idle).collect();
    names.extend(UNSUPPORTED_VALUES);
    names.sort_unstable();
    let repeated = names.windows(2).find(|pair| pair[0] == pair[1]);
    assert_eq!(repeated, None);
    for flag in FLAGS.iter().filter(|flag| flag.help.contains("not in etcd")) {
        assert!(flag.is_own(), "--{} must count beside a configuration file", flag.name);
    }
}

#[test]
fn help_and_version_are_printed_whatever_the_environment_says() {
    for line in ["help", "help version", "--help", "-h", "-help", "--name a --help"] {
        match run(line, &[("ETCD_ELECTION_TIMEOUT", "x")]).unwrap().command {
            Command::Print(text) => {
                assert!(FLAGS.iter().all(|flag| text.contains(&format!("  --{}", flag.name))));
            }
            other => panic!("{line}: {other:?}"),
        }
    }
    for line in ["--version", "version"] {
        match run(line, &[]).unwrap().command {
            Command::Print(text) => {
                let expected = concat!(
                    "kvorum Version: ",
                    env!("CARGO_PKG_VERSION"),
                    "\netcd API Version: 3.7.4\n"
                );
                assert!(text.starts_with(expected), "{text}");
            }
            other => panic!("{line}: {other:?}"),
        }
    }
}

#[test]
fn the_help_names_the_deepest_nesting_of_transactions() {
    let flag = FLAGS.iter().find(|flag| flag.name == "max-txn-ops").unwrap();
    let levels = kvorum_proto::txn::LEVELS_MAX;
    assert!(flag.help.contains(&format!("Above {levels} ")), "{}", flag.help);
    assert!(flag.help.contains(&format!("ends at {levels} levels")), "{}", flag.help);
}

#[test]
fn arbitrary_arguments_never_panic() {
    let chunks =
        ["--", "-", "=", "name", "--name", "=x", "dev", "--version", "--members", "wal", ""];
    for first in chunks {
        for second in chunks {
            for third in chunks {
                let joined = format!("{first}{second}");
                let arguments = [OsString::from(&joined), third.into(), second.into()];
                let _ = read(arguments, []);
            }
        }
    }
}
