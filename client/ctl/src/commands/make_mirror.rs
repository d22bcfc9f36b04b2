//! `make-mirror`: keeps the keys of one cluster up to date in another.

use std::convert::Infallible;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgMatches, Command};
use kvorum_client::mirror::{Mirror, Policy, Progress, TwoWayMirror};
use kvorum_client::{Client, Credentials, Error, TlsConfig};
use tokio::time::sleep;

use super::output;
use crate::failure::{Failure, Result};
use crate::flags::{self, Flags};
use crate::go::number::{Base, parse_int};
use crate::go::quote::quoted;
use crate::session::Session;
use crate::{password, paths};

/// Interval at which the number of changes is printed; etcdctl has the same.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

pub fn command() -> Command {
    flags::command("make-mirror", "Makes a mirror at the destination cluster")
        .long_about(
            "Copies all keys with a prefix to another cluster, and then every change, until it is stopped.\n\n\
             Every 30 seconds, the number of keys written and deleted so far is printed, and how far the mirror is behind goes \
             to standard error.\n\n\
             With --resume the mirror resumes where it ended, and owns its keys in the destination: if the changes since then \
             were compacted, keys that the source does not have are deleted there. --resume, --two-way, --conflicts and \
             --keep-deleted are not in etcdctl.",
        )
        .override_usage("kvorumctl make-mirror [OPTIONS] <destination>")
        .arg(flags::text("prefix", "prefix of the keys to mirror [default: all keys]"))
        .arg(flags::integer("rev", "repeat only the changes from this revision on, without a copy first [default: 0]"))
        .arg(
            flags::integer("max-txn-ops", "limit of operations in one transaction [default: 128]")
                .value_parser(parse_unsigned),
        )
        .arg(flags::text("dest-prefix", "prefix in the destination instead of that of --prefix"))
        .arg(flags::switch("no-dest-prefix", "remove the prefix in the destination"))
        .arg(flags::text("dest-cacert", "CA certificates to check the destination with, in PEM"))
        .arg(flags::text("dest-cert", "certificate to show to the destination, in PEM"))
        .arg(flags::text("dest-key", "key of that certificate, in PEM"))
        .arg(flags::switch(
            "dest-insecure-transport",
            "connect without TLS to a destination without a scheme, unless a certificate is given [default: true]",
        ))
        .arg(flags::text("dest-user", "user at the destination, or user:password"))
        .arg(flags::text("dest-password", "the user's password at the destination"))
        .arg(flags::text("resume", "name under which the destination keeps the position, to resume from there"))
        .arg(flags::switch("two-way", "mirror the destination's changes back too"))
        .arg(flags::text("conflicts", "winner if both clusters changed a key: source, destination, or greater (value)"))
        .arg(flags::time("keep-deleted", "time for which --two-way remembers deletions [default: 168h]"))
}

pub async fn run(matches: &ArgMatches) -> Result {
    let endpoint = matches.only_text("make-mirror takes one destination argument")?;
    let plan = Plan::read(matches)?;
    let session = Session::open(matches).await?;
    let destination = client_of(matches, session.client.config().clone(), &endpoint)?;
    destination.log_in().await.map_err(Failure::connection)?;
    let source = &session.client;
    match plan {
        Plan::OneWay(settings) => {
            let mirror = settings.apply(Mirror::new(source, &destination));
            follow(mirror.run(), || mirror.progress()).await
        }
        Plan::TwoWay { prefix, policy, keep_deleted } => {
            let mirror = TwoWayMirror::new(source, &destination, policy).prefix(prefix);
            let mirror = match keep_deleted {
                Some(time) => mirror.keep_deleted(time),
                None => mirror,
            };
            follow(mirror.run(), || mirror.progress()).await
        }
    }
}

/// The mirror that the flags describe.
#[derive(Debug)]
enum Plan {
    OneWay(Settings),
    TwoWay { prefix: String, policy: Policy, keep_deleted: Option<Duration> },
}

/// Settings of a mirror one way.
#[derive(Debug, PartialEq, Eq)]
struct Settings {
    prefix: String,
    /// `None`: the prefix stays.
    to_prefix: Option<String>,
    revision: i64,
    operations: Option<usize>,
    resume: Option<String>,
}

impl Plan {
    fn read(matches: &ArgMatches) -> Result<Plan> {
        let text = |name| Some(matches.text(name).to_owned()).filter(|text| !text.is_empty());
        let to_prefix = text("dest-prefix");
        let without_prefix = matches.is_on("no-dest-prefix");
        if to_prefix.is_some() && without_prefix {
            let text =
                "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one";
            return Err(Failure::usage(text));
        }
        let prefix = matches.text("prefix").to_owned();
        let keep_deleted = matches.time("keep-deleted");
        if !matches.is_on("two-way") {
            if text("conflicts").is_some() || keep_deleted.is_some() {
                return Err(Failure::usage("--conflicts and --keep-deleted need --two-way"));
            }
            let operations = matches.integer("max-txn-ops");
            return Ok(Plan::OneWay(Settings {
                prefix,
                to_prefix: if without_prefix { Some(String::new()) } else { to_prefix },
                revision: matches.integer("rev").unwrap_or(0),
                operations: operations.map(|count| usize::try_from(count).unwrap_or(usize::MAX)),
                resume: text("resume"),
            }));
        }
        let one_way = ["rev", "max-txn-ops", "dest-prefix", "no-dest-prefix", "resume"];
        if let Some(flag) = one_way.into_iter().find(|flag| matches.contains_id(flag)) {
            return Err(Failure::usage(format!("--{flag} cannot be used with --two-way")));
        }
        let policy = match matches.text("conflicts") {
            "source" => Policy::First,
            "destination" => Policy::Second,
            "greater" => Policy::Greater,
            _ => {
                return Err(Failure::usage(
                    "--two-way needs --conflicts source, destination or greater",
                ));
            }
        };
        Ok(Plan::TwoWay { prefix, policy, keep_deleted })
    }
}

impl Settings {
    fn apply(self, mirror: Mirror) -> Mirror {
        let mut mirror = mirror.prefix(self.prefix).from_revision(self.revision);
        if let Some(prefix) = self.to_prefix {
            mirror = mirror.to_prefix(prefix);
        }
        if let Some(count) = self.operations {
            mirror = mirror.operations(count);
        }
        match self.resume {
            Some(name) => mirror.resume_as(name),
            None => mirror,
        }
    }
}

fn parse_unsigned(text: &str) -> Result<i64, String> {
    match parse_int(text, Base::Any) {
        Ok(number) if number < 0 => {
            let text = quoted(text.as_bytes());
            Err(format!("strconv.ParseUint: parsing {text}: invalid syntax"))
        }
        parsed => parsed.map_err(|error| error.replace("ParseInt", "ParseUint")),
    }
}

/// Returns a client for the destination, with the time limits of the source's `config`.
fn client_of(
    matches: &ArgMatches,
    config: kvorum_client::Config,
    endpoint: &str,
) -> Result<Client> {
    let tls = tls(matches)?;
    if let Some(tls) = &tls {
        paths::check_certificates(tls, "--dest-").map_err(Failure::usage)?;
    }
    let credentials = credentials(matches)?;
    let config =
        kvorum_client::Config { endpoints: vec![endpoint.to_owned()], credentials, ..config };
    let client = match tls {
        Some(tls) => Client::with_tls(config, tls),
        None => Client::new(config),
    };
    client.map_err(Failure::usage)
}

fn credentials(matches: &ArgMatches) -> Result<Option<Credentials>> {
    let user = matches.text("dest-user");
    let password = matches.text("dest-password");
    let (user, password) = match user.split_once(':') {
        _ if user.is_empty() => return Ok(None),
        _ if !password.is_empty() => (user, password.to_owned()),
        Some((user, password)) => (user, password.to_owned()),
        None => (user, password::ask("Destination Password: ").map_err(Failure::error)?),
    };
    Ok(Some(Credentials { user: user.to_owned(), password }))
}

/// The certificates for the destination, if a flag concerns TLS. The flags mean what the global ones mean for the source.
fn tls(matches: &ArgMatches) -> Result<Option<TlsConfig>> {
    let path = |name| Some(PathBuf::from(matches.text(name))).filter(|path| path.as_os_str() != "");
    let certificate = path("dest-cert");
    let key = path("dest-key");
    if certificate.is_some() != key.is_some() {
        let key = matches.text("dest-key");
        let certificate = matches.text("dest-cert");
        let text =
            format!("KeyFile and CertFile must both be present[key: {key}, cert: {certificate}]");
        return Err(Failure::usage(text));
    }
    let tls = TlsConfig {
        ca_file: path("dest-cacert"),
        certificate: certificate.zip(key),
        ..TlsConfig::default()
    };
    let is_insecure =
        !matches.contains_id("dest-insecure-transport") || matches.is_on("dest-insecure-transport");
    Ok((tls != TlsConfig::default() || !is_insecure).then_some(tls))
}

/// Waits for the end of a mirror, and reports its progress meanwhile.
async fn follow(
    mirror: impl Future<Output = Result<Infallible, Error>>,
    progress: impl Fn() -> Progress,
) -> Result {
    let reports = async {
        loop {
            sleep(REPORT_INTERVAL).await;
            if let Err(error) = report(&progress()) {
                return Failure::from(error);
            }
        }
    };
    tokio::select! {
        Err(error) = mirror => Err(error.into()),
        failure = reports => Err(failure),
    }
}

fn report(progress: &Progress) -> std::io::Result<()> {
    let revisions = progress.revisions_behind();
    let lag = progress.lag().as_secs_f64();
    let conflicts = match progress.conflicts {
        0 => String::new(),
        count => format!(", {count} conflicts decided"),
    };
    errln!("Lag: {revisions} revisions, {lag:.1}s{conflicts}");
    let mut output = output();
    writeln!(output, "{}", progress.changes)?;
    output.flush()
}

#[cfg(test)]
mod tests {
    use clap::ArgMatches;

    use super::{Plan, Settings, command, credentials, tls};

    fn matches(flags: &[&str]) -> ArgMatches {
        command().try_get_matches_from([&["make-mirror"], flags].concat()).unwrap()
    }

    fn plan(flags: &[&str]) -> Result<Plan, String> {
        Plan::read(&matches(flags)).map_err(|failure| failure.message().to_owned())
    }

    fn one_way(flags: &[&str]) -> Settings {
        match plan(flags) {
            Ok(Plan::OneWay(settings)) => settings,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_prefix_stays_unless_a_flag_changes_it() {
        assert_eq!(one_way(&["--prefix", "a/"]).to_prefix, None);
        assert_eq!(one_way(&["--dest-prefix", "b/"]).to_prefix.as_deref(), Some("b/"));
        assert_eq!(one_way(&["--no-dest-prefix"]).to_prefix.as_deref(), Some(""));
        let both = plan(&["--dest-prefix", "b/", "--no-dest-prefix"]).unwrap_err();
        assert!(both.ends_with("cannot be set at the same time, choose one"), "{both}");
    }

    #[test]
    fn a_mirror_both_ways_needs_a_policy_and_no_flags_of_the_other() {
        assert!(matches!(plan(&["--two-way", "--conflicts", "greater"]), Ok(Plan::TwoWay { .. })));
        assert!(plan(&["--two-way"]).unwrap_err().contains("needs --conflicts"));
        let refused = plan(&["--two-way", "--conflicts=source", "--rev=3"]).unwrap_err();
        assert_eq!(refused, "--rev cannot be used with --two-way");
        assert!(plan(&["--keep-deleted", "1h"]).unwrap_err().contains("need --two-way"));
    }

    #[test]
    fn a_number_of_operations_is_not_negative() {
        assert_eq!(one_way(&["--max-txn-ops", "7"]).operations, Some(7));
        let refused = command().try_get_matches_from(["make-mirror", "--max-txn-ops=-1"]);
        assert!(refused.unwrap_err().to_string().contains("strconv.ParseUint: parsing \"-1\""));
    }

    #[test]
    fn users_and_certificates_of_the_destination() {
        let user = |flags: &[&str]| {
            credentials(&matches(flags)).unwrap().map(|one| (one.user, one.password))
        };
        let pair = |user: &str, password: &str| Some((user.to_owned(), password.to_owned()));
        assert_eq!(user(&[]), None);
        assert_eq!(user(&["--dest-user", "a:b:c"]), pair("a", "b:c"));
        assert_eq!(user(&["--dest-user", "a:b", "--dest-password", "c"]), pair("a:b", "c"));
        assert!(tls(&matches(&[])).unwrap().is_none());
        assert!(tls(&matches(&["--dest-insecure-transport=false"])).unwrap().is_some());
        assert!(tls(&matches(&["--dest-cacert", "ca"])).unwrap().unwrap().without_scheme);
        assert!(tls(&matches(&["--dest-cert", "c"])).is_err());
    }
}
