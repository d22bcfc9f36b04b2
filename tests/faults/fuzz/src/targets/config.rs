//! The server's flags and environment variables.
//!
//! Input: arguments, one on each line; after a zero byte environment variables, one on each line as `NAME=value`.
//! Neither has to be Unicode.
//!
//! - A command line is refused with a message and etcd's exit codes, or is parsed. Parsing it again gives the same
//!   result.
//! - The configuration of a member, written as flags, parses to the same configuration.
//! - Flags mean the same as the environment variables of the same names.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use kvorum_server::config::{self, Command, MemberOptions};
use kvorum_server::fuzz;

/// Runs the target.
pub fn config(bytes: &[u8]) {
    let mut parts = bytes.splitn(2, |byte| *byte == 0);
    let arguments = lines(parts.next().unwrap_or_default());
    let environment: Vec<(OsString, OsString)> =
        lines(parts.next().unwrap_or_default()).iter().map(split).collect();
    let parse = || config::read(arguments.clone(), environment.clone());
    let first = parse();
    assert_eq!(format!("{first:?}"), format!("{:?}", parse()), "understood in two ways");
    match first.map(|request| request.command) {
        Err(error) => {
            assert!(!error.to_string().is_empty(), "refused without a word: {error:?}");
            assert!((1..=2).contains(&error.exit_code()), "{error}: {}", error.exit_code());
        }
        Ok(Command::Serve(options)) => {
            let _ = fuzz::check_bootstrap(&options);
            check_written(&options);
            check_variables(&arguments, &environment, &options);
        }
        Ok(_) => {}
    }
}

fn lines(text: &[u8]) -> Vec<OsString> {
    let lines = text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    lines.map(|line| OsString::from_vec(line.to_vec())).collect()
}

fn split(line: &OsString) -> (OsString, OsString) {
    let bytes = line.clone().into_vec();
    let at = bytes.iter().position(|byte| *byte == b'=').unwrap_or(bytes.len());
    let value = bytes.get(at + 1..).unwrap_or_default().to_vec();
    (OsString::from_vec(bytes[..at].to_vec()), OsString::from_vec(value))
}

fn serve(
    arguments: Vec<OsString>,
    environment: Vec<(OsString, OsString)>,
) -> Option<MemberOptions> {
    match config::read(arguments, environment).ok()?.command {
        Command::Serve(options) => Some(*options),
        _ => None,
    }
}

/// Writes the settings that have a text form as flags, and parses them again.
fn check_written(options: &MemberOptions) {
    let flags = fuzz::flags(options);
    let arguments = flags.iter().filter(|(_, value)| !value.is_empty());
    let arguments = arguments.map(|(name, value)| OsString::from(format!("--{name}={value}")));
    let again = config::read(arguments, Vec::new());
    let again = again.unwrap_or_else(|error| panic!("{flags:?} was understood before: {error}"));
    let Command::Serve(again) = again.command else { panic!("{flags:?} asks for a member") };
    let flags_again = fuzz::flags(&again);
    for flag in &flags {
        assert!(flags_again.contains(flag), "{flag:?} is not among {flags_again:?}");
    }
}

/// If every flag was given as `--name=value`, the same values as environment variables must give the same
/// configuration.
fn check_variables(
    arguments: &[OsString],
    environment: &[(OsString, OsString)],
    options: &MemberOptions,
) {
    let mut variables: BTreeMap<OsString, OsString> = BTreeMap::new();
    for argument in arguments {
        let text = argument.to_string_lossy();
        let Some((name, value)) = text.trim_start_matches('-').split_once('=') else { return };
        if value.is_empty() || name == "version" {
            return;
        }
        let name = format!("KVORUM_{}", name.replace('-', "_").to_ascii_uppercase());
        variables.insert(name.into(), value.into());
    }
    let kept = environment.iter().filter(|(name, _)| !variables.contains_key(name)).cloned();
    let environment = kept.collect::<Vec<_>>().into_iter().chain(variables).collect();
    let again = serve(Vec::new(), environment);
    assert_eq!(again.as_ref(), Some(options), "variables mean something else than flags");
}

/// The initial inputs.
pub fn seeds() -> Vec<Vec<u8>> {
    let lines: [&str; 9] = [
        "",
        "--name=a\n--data-dir=/d\n--initial-cluster=a=http://h:2380,b=http://g:2380\n\
         --initial-advertise-peer-urls=http://h:2380\n--initial-cluster-state=existing",
        "--name\na\n-listen-client-urls\nhttp://127.0.0.1:1,unix:///s\n\
         --advertise-client-urls=http://[::1]:1\0ETCD_LOG_LEVEL=debug\nKVORUM_MAX_TXN_OPS=9",
        "--watch-progress-notify-interval=1h30m0.5s\n--lease-checkpoint-interval=90s\n\
         --corrupt-check-time=10m\n--quota-backend-bytes=-1",
        "--auto-compaction-mode=revision\n--auto-compaction-retention=1000",
        "--auto-compaction-retention=30m\n--pre-vote=false\n--unsafe-no-fsync",
        "--heartbeat-interval=10\n--election-timeout=50\n--max-request-bytes=8",
        "--client-cert-auth\n--enable-v2=true\0ETCD_ENABLE_PPROF=1",
        "--help",
    ];
    lines.iter().map(|line| line.as_bytes().to_vec()).collect()
}
