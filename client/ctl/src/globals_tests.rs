use std::ffi::OsString;
use std::time::Duration;

use kvorum_client::TlsConfig;

use super::{GLOBAL_FLAGS, Globals};
use crate::commands::cli::{self, Parsed};
use crate::failure::{BAD_ARGUMENTS, ERROR, Failure};

fn globals(arguments: &[&str], variables: &[(&str, &str)]) -> Result<Globals, Failure> {
    let arguments = [&["kvorumctl"], arguments].concat();
    let Parsed::Run(matches) = cli::parse(arguments.iter().map(OsString::from))? else {
        panic!("{arguments:?} is a command")
    };
    let (_, matches) = matches.subcommand().expect("a subcommand was given");
    let variables = variables.iter().map(|(name, value)| (name.into(), value.into()));
    Globals::read(matches, variables)
}

#[test]
fn defaults_are_those_of_etcdctl() {
    let globals = globals(&["get", "k"], &[]).unwrap();
    let config = globals.config(None);
    assert_eq!(config.endpoints, ["127.0.0.1:2379"]);
    assert_eq!(config.request_timeout, Duration::from_secs(5));
    assert_eq!(config.dial_timeout, Duration::from_secs(2));
    assert_eq!(config.keep_alive_interval, Some(Duration::from_secs(10)));
    assert_eq!(config.keep_alive_timeout, Duration::from_secs(6));
    assert_eq!(globals.write_out(), "simple");
    assert!(!globals.hex() && !globals.debug() && globals.user().is_none());
}

/// Servers closed the connection of a defragmentation after 8 s, for too many pings.
#[test]
fn pings_are_at_least_ten_seconds_apart() {
    for (flag, seconds) in [("--keepalive-time=2s", 10), ("--keepalive-time=1m", 60)] {
        let config = globals(&["defrag", flag], &[]).unwrap().config(None);
        assert_eq!(config.keep_alive_interval, Some(Duration::from_secs(seconds)), "{flag}");
    }
}

#[test]
fn flags_may_come_before_or_after_the_command() {
    for arguments in [
        &["--endpoints", "a:1, b:2", "-w", "json", "--hex", "get", "k"][..],
        &["get", "--endpoints=a:1,b:2", "k", "-wjson", "--hex=true"],
        &["get", "k", "--endpoints=a:1", "--endpoints", "b:2", "--write-out=json", "--hex=T"],
    ] {
        let globals = globals(arguments, &[]).unwrap();
        assert_eq!(globals.endpoints(), ["a:1", "b:2"], "{arguments:?}");
        assert_eq!(globals.write_out(), "json");
        assert!(globals.hex());
    }
    let globals = globals(&["get", "k", "-wjson", "-w", "table", "--endpoints="], &[]).unwrap();
    assert_eq!(globals.write_out(), "table");
    assert!(globals.endpoints().is_empty());
}

#[test]
fn variables_stand_in_for_flags() {
    let variables = [
        ("ETCDCTL_ENDPOINTS", "a:1"),
        ("ETCDCTL_COMMAND_TIMEOUT", "300ms"),
        ("ETCDCTL_HEX", "true"),
        ("ETCDCTL_WRITE_OUT", ""),
        ("OTHER", "x"),
    ];
    let globals = globals(&["get", "k"], &variables).unwrap();
    assert_eq!(globals.endpoints(), ["a:1"]);
    assert_eq!(globals.config(None).request_timeout, Duration::from_millis(300));
    assert!(globals.hex());
    assert_eq!(globals.write_out(), "simple");
    assert_eq!(
        globals.shown(),
        ["ETCDCTL_COMMAND_TIMEOUT=300ms", "ETCDCTL_ENDPOINTS=a:1", "ETCDCTL_HEX=true"]
    );
}

#[test]
fn size_limits_are_numbers_and_0_is_the_default() {
    let limits = |flags: &[&str]| {
        let globals = globals(&[&["get", "k"], flags].concat(), &[])?;
        let config = globals.config(None);
        Ok::<_, Failure>((config.request_bytes_max, config.response_bytes_max))
    };
    let default = (2 << 20, i32::MAX as usize);
    assert_eq!(limits(&[]), Ok(default));
    assert_eq!(limits(&["--max-request-bytes=0", "--max-recv-bytes=0"]), Ok(default));
    assert_eq!(limits(&["--max-request-bytes=5", "--max-recv-bytes=0x10"]), Ok((5, 16)));
    assert_eq!(limits(&["--max-request-bytes=2k", "--max-recv-bytes=1KiB"]), Ok((2000, 1024)));
    for value in ["-1", "1.5", ""] {
        assert!(limits(&["--max-recv-bytes", value]).is_err(), "{value}");
    }
}

#[test]
fn a_flag_and_its_variable_conflict() {
    for value in ["a:1", ""] {
        let failure = globals(&["--endpoints=a:1", "get", "k"], &[("ETCDCTL_ENDPOINTS", value)]);
        let text = "conflicting environment variable ETCDCTL_ENDPOINTS is shadowed by corresponding \
                    command-line flag (either unset environment variable or disable flag)";
        assert_eq!(failure.unwrap_err(), Failure::new(ERROR, text));
    }
}

#[test]
fn a_variable_that_makes_no_sense_is_an_error() {
    let failure = globals(&["get", "k"], &[("ETCDCTL_DIAL_TIMEOUT", "abc")]).unwrap_err();
    let text = r#"invalid value "abc" for ETCDCTL_DIAL_TIMEOUT: time: invalid duration "abc""#;
    assert_eq!(failure, Failure::new(ERROR, text));
}

#[test]
fn unsupported_flags_are_refused_unless_they_change_nothing() {
    let harmless = ["--insecure-discovery=1", "--discovery-srv="];
    for flag in harmless {
        assert!(globals(&["get", "k", flag], &[]).is_ok(), "{flag}");
    }
    for (flag, name) in [
        ("--insecure-discovery=false", "insecure-discovery"),
        ("-dexample.org", "discovery-srv"),
        ("--discovery-srv-name=x", "discovery-srv-name"),
    ] {
        let expected = Failure::new(BAD_ARGUMENTS, format!("--{name} is not supported yet"));
        assert_eq!(globals(&["get", "k", flag], &[]).unwrap_err(), expected, "{flag}");
    }
}

#[test]
fn certificates_turn_tls_on() {
    let tls = |flags: &[&str], variables: &[(&str, &str)]| {
        let globals = globals(&[&["get", "k"], flags].concat(), variables);
        globals.map(|globals| globals.tls())
    };
    let secure = TlsConfig::default;
    for flags in [&[][..], &["--insecure-transport"], &["--insecure-skip-tls-verify=false"]] {
        assert_eq!(tls(flags, &[]), Ok(None), "{flags:?}");
    }
    assert_eq!(tls(&["--insecure-transport=false"], &[]), Ok(Some(secure())));
    let wanted = TlsConfig { ca_file: Some("ca.pem".into()), ..secure() };
    assert_eq!(tls(&["--cacert=ca.pem"], &[]), Ok(Some(wanted.clone())));
    assert_eq!(tls(&[], &[("ETCDCTL_CACERT", "ca.pem"), ("ETCDCTL_KEY", "")]), Ok(Some(wanted)));
    let skipping = TlsConfig { skip_verification: true, without_scheme: false, ..secure() };
    assert_eq!(tls(&["--insecure-skip-tls-verify"], &[]), Ok(Some(skipping)));
    let pair = TlsConfig {
        certificate: Some(("c".into(), "k".into())),
        server_name: Some("db".to_owned()),
        ..secure()
    };
    assert_eq!(tls(&["--cert=c", "--key=k", "--server-name=db"], &[]), Ok(Some(pair)));

    let refused = |flags| tls(flags, &[]).unwrap_err();
    let empty = Failure::new(BAD_ARGUMENTS, "empty string is passed to --cert option");
    assert_eq!(refused(&["--cert="]), empty);
    let half = "KeyFile and CertFile must both be present[key: , cert: c]";
    assert_eq!(refused(&["--cert=c"]), Failure::new(BAD_ARGUMENTS, half));
}

#[test]
fn users() {
    let user = |arguments: &[&str]| {
        let globals = globals(&[&["get", "k"], arguments].concat(), &[]).unwrap();
        globals.user().map(|(user, password)| (user.to_string(), password.map(str::to_string)))
    };
    let ada = |password: Option<&str>| Some(("ada".to_string(), password.map(str::to_string)));
    assert_eq!(user(&["--user=ada:a:b"]), ada(Some("a:b")));
    assert_eq!(user(&["--user=ada", "--password=x"]), ada(Some("x")));
    assert_eq!(user(&["--user=ada"]), ada(None));
    assert_eq!(user(&["--password=x"]), None);
    let all = ["get", "k", "--user=ada:secret", "--password=x", "--auth-jwt-token=t"];
    assert!(globals(&all, &[]).unwrap().shown().is_empty(), "no secrets are shown");
}

#[test]
fn a_token_comes_from_the_flag_or_its_variable() {
    let token = |flags: &[&str], variables: &[(&str, &str)]| {
        let globals = globals(&[&["get", "k"], flags].concat(), variables).unwrap();
        globals.token().map(str::to_owned)
    };
    assert_eq!(token(&[], &[]), None);
    assert_eq!(token(&["--auth-jwt-token="], &[]), None);
    assert_eq!(token(&["--auth-jwt-token", "a.b.c"], &[]).as_deref(), Some("a.b.c"));
    assert_eq!(token(&[], &[("ETCDCTL_AUTH_JWT_TOKEN", "a.b.c")]).as_deref(), Some("a.b.c"));
}

#[test]
fn the_flags_are_sorted_by_name() {
    assert!(GLOBAL_FLAGS.is_sorted_by_key(|(name, _, _)| *name));
}
