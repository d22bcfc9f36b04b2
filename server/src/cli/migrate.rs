//! `kvorum migrate`: starts the parts of [`crate::migration`] that move the data of a cluster.
//!
//! A live migration runs the new member, so it takes all flags of a member too. Those follow Go's syntax, and are taken out of the
//! command line before clap sees it.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Command, Subcommand};
use futures_util::FutureExt;

use super::access::{Access, urls};
use super::argument_error::ArgumentError;
use super::new_member::NewMember;
use super::process::{exit_code, on_runtime};
use super::serve;
use super::switch::EtcdSwitch;
use crate::config::flags::arguments::split_member_flags;
use crate::config::{KeyPair, TlsSettings};
use crate::migration::access::SourceSettings;
use crate::migration::live::{self, BackSettings, BackTarget, FollowAction, FollowRequest};
use crate::migration::offline::{self, ConvertSettings};

/// Convert the data of an etcd, or migrate a running etcd live
///
/// From the data directory of a stopped etcd, or from a backup of `etcdctl snapshot save`, the command creates the data directory
/// of a new member, and exits.
///
/// From the client URLs of a running etcd, the command runs the new member, and takes all flags of `kvorum --help` too. The new
/// cluster replays the etcd's changes, and passes requests on to it, until `kvorum migrate take-over`.
#[derive(Args)]
#[command(
    verbatim_doc_comment,
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true
)]
pub(super) struct Migrate {
    #[command(subcommand)]
    step: Option<Step>,
    /// The data directory of a stopped etcd, a backup, or the client URLs of a running etcd
    #[arg(long, required = true, value_name = "DIR|FILE|URL,...")]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    from: Option<String>,
    /// The directory of the stopped etcd's log, if that is not in its data directory
    #[arg(long, value_name = "DIR")]
    from_wal_dir: Option<PathBuf>,
    /// Accept a backup whose digest does not match its content
    #[arg(long, etcd_switch())]
    skip_hash_check: bool,
    #[command(flatten)]
    member: NewMember,
    #[command(flatten)]
    connection: Connection,
    /// The further flags of the new member, from [`take_member_flags`].
    #[arg(skip)]
    pub(super) member_flags: Vec<String>,
}

#[derive(Subcommand)]
enum Step {
    /// Show how far a live migration is
    Status {
        /// The data directory of the new member
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
    },
    /// Stop the writes of the etcd, and let the new cluster accept them
    ///
    /// The take-over is refused while clients use the etcd itself, unless it has --force or --stop-etcd.
    TakeOver {
        /// The data directory of the new member
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// Take over although clients may still use the etcd
        #[arg(long, etcd_switch())]
        force: bool,
        /// A shell command that stops the etcd during the pause
        #[arg(long, value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new())]
        stop_etcd: Option<String>,
    },
    Back(Box<Back>),
}

/// Move the data of a running kvorum back to an etcd
///
/// First save the data with `--to FILE --follow`, restore the file with `etcdutl snapshot restore`, and start that etcd. Then
/// `--to URL` lets the etcd replay the kvorum's changes, and take over. The kvorum then passes requests on to the etcd.
///
/// Without --follow, `--to FILE` stops the writes of the kvorum, and the file has everything.
#[derive(Args)]
#[command(verbatim_doc_comment)]
struct Back {
    /// The client URLs of the kvorum
    #[arg(long, value_name = "URL,...")]
    from: String,
    /// The file to write, or the client URLs of the etcd that was restored from that file
    #[arg(long, value_name = "FILE|URL,...", value_parser = NonEmptyStringValueParser::new())]
    to: String,
    /// With a file: let the kvorum continue to accept writes
    #[arg(long)]
    follow: bool,
    /// Let the etcd take over as soon as it has everything, without waiting for Enter
    #[arg(long)]
    yes: bool,
    /// Let the etcd take over although a member of the kvorum cannot pass requests on to it
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args)]
struct Connection {
    #[command(flatten)]
    access: Access,
    /// The name to expect in the cluster's certificates, instead of the host in its URLs
    #[arg(long, value_name = "NAME")]
    server_name: Option<String>,
}

/// Takes the flags that only a member has out of `migrate --FLAG ...`. Returns the rest first, which is all of any other command line.
pub(super) fn take_member_flags(words: Vec<String>) -> (Vec<String>, Vec<String>) {
    if !matches!(&words[..], [name, next, ..] if name == "migrate" && next.starts_with('-')) {
        return (words, Vec::new());
    }
    let command = Migrate::augment_args(Command::new("migrate"));
    split_member_flags(words, |name| {
        command.get_arguments().any(|own| own.get_long() == Some(name))
    })
}

impl Migrate {
    /// True if the command runs a member.
    pub(super) fn is_live(&self) -> bool {
        self.from.as_deref().is_some_and(names_servers)
    }

    pub(super) fn run(
        self,
        environment: &[(OsString, OsString)],
    ) -> Result<ExitCode, ArgumentError> {
        match self.step {
            Some(step) => step.run(),
            None if self.is_live() => {
                let (source, flags) = self.live_settings()?;
                serve::run(flags, environment, Some(source))
            }
            None => Ok(exit_code(offline::run(&self.convert_settings()?))),
        }
    }

    fn source(&self) -> &str {
        self.from.as_deref().expect("clap requires --from unless there is a subcommand")
    }

    /// The running etcd, and all flags of the new member.
    fn live_settings(&self) -> Result<(SourceSettings, Vec<String>), ArgumentError> {
        if self.from_wal_dir.is_some() || self.skip_hash_check {
            return Err(ArgumentError::NotForLiveMigration);
        }
        let flags = self.member.flags().chain(self.member_flags.iter().cloned());
        Ok((self.connection.to(self.source())?, flags.collect()))
    }

    fn convert_settings(&self) -> Result<ConvertSettings, ArgumentError> {
        // The value of the flag may be a secret.
        let of_member = self.member_flags.first().and_then(|flag| flag.split('=').next());
        if let Some(flag) = of_member.or(self.connection.given_flag()) {
            return Err(ArgumentError::NotForConversion { flag: flag.to_owned() });
        }
        Ok(ConvertSettings {
            from: self.source().into(),
            from_wal_dir: self.from_wal_dir.clone(),
            skip_hash_check: self.skip_hash_check,
            names_members: self.member.initial_cluster.is_some(),
            member: self.member.config(&None)?,
        })
    }
}

impl Step {
    fn run(self) -> Result<ExitCode, ArgumentError> {
        Ok(match self {
            Step::Status { data_dir } => live::ask(&FollowRequest {
                data_dir,
                action: FollowAction::Status,
                is_forced: false,
                stop_etcd: None,
            }),
            Step::TakeOver { data_dir, force, stop_etcd } => live::ask(&FollowRequest {
                data_dir,
                action: FollowAction::TakeOver,
                is_forced: force,
                stop_etcd,
            }),
            Step::Back(back) => on_runtime(live::migrate_back(&back.settings()?).map(Ok)),
        })
    }
}

impl Back {
    fn settings(&self) -> Result<BackSettings, ArgumentError> {
        let target = match names_servers(&self.to) {
            true => BackTarget::Etcd(urls("to", &self.to)?),
            false if self.follow => BackTarget::Copy(PathBuf::from(&self.to)),
            false => BackTarget::File(PathBuf::from(&self.to)),
        };
        let source = self.connection.to(&self.from)?;
        Ok(BackSettings { source, target, is_ready_at_once: self.yes, is_forced: self.force })
    }
}

impl Connection {
    /// The way to the cluster with the URLs of `--from`.
    fn to(&self, from: &str) -> Result<SourceSettings, ArgumentError> {
        let tls = TlsSettings {
            certificate: self.access.certificate().map(|(cert, key)| KeyPair::new(cert, key)),
            trusted_ca: self.access.cacert.clone(),
            server_name: self.server_name.clone(),
            application_protocols: vec!["h2".to_owned()],
            ..TlsSettings::default()
        };
        Ok(SourceSettings { endpoints: urls("from", from)?, tls, user: self.access.user()? })
    }

    /// One of these flags that was given, if any.
    fn given_flag(&self) -> Option<&'static str> {
        self.access.given_flag().or(self.server_name.as_ref().map(|_| "--server-name"))
    }
}

/// True for URLs, and for `HOST:PORT` as etcdctl takes it: that is no file, and the URL's error says what is missing.
fn names_servers(text: &str) -> bool {
    let is_address = |part: &str| match part.rsplit_once(':') {
        Some((host, port)) => !host.contains('/') && port.parse::<u16>().is_ok(),
        None => false,
    };
    text.contains("://") || text.split(',').all(is_address)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::testing::{parse, words};
    use crate::config::ServerUrl;

    fn parsed(flags: &str) -> Migrate {
        let (own, member_flags) = take_member_flags(words(&format!("migrate {flags}")));
        Migrate { member_flags, ..parse(&own[1..].join(" ")).unwrap() }
    }

    fn back(flags: &str) -> Result<BackSettings, ArgumentError> {
        parse::<Back>(flags).unwrap().settings()
    }

    #[test]
    fn a_conversion_takes_its_source_and_names_its_member() {
        let line = "--name a --from /var/lib/etcd --from-wal-dir=/wal --data-dir new";
        let settings = parsed(line).convert_settings().unwrap();
        assert_eq!(settings.from, PathBuf::from("/var/lib/etcd"));
        assert_eq!(settings.from_wal_dir, Some(PathBuf::from("/wal")));
        assert_eq!(settings.member.storage.data_dir, PathBuf::from("new"));
        assert!(!settings.names_members && !settings.skip_hash_check);

        let line = "--initial-cluster default=http://localhost:2380 --skip-hash-check --from b";
        let settings = parsed(line).convert_settings().unwrap();
        assert!(settings.names_members && settings.skip_hash_check);
        assert_eq!(settings.member.storage.data_dir, PathBuf::from("default.kvorum"));
    }

    #[test]
    fn a_conversion_needs_a_source_and_refuses_the_flags_of_a_live_migration() {
        assert!(parse::<Migrate>("--data-dir new").is_err());
        assert!(parse::<Migrate>("--from=").is_err());
        for flag in ["--listen-client-urls", "--user", "--server-name"] {
            let refusal = parsed(&format!("--from a {flag}=b:c")).convert_settings().unwrap_err();
            assert!(refusal.to_string().starts_with(&format!("{flag} is no flag")), "{refusal}");
        }
    }

    #[test]
    fn a_live_migration_takes_the_flags_of_a_member_in_gos_syntax() {
        let migrate = parsed(
            "--auto-tls --from https://b:2379,https://a:2379 --cacert ca.pem --cert=c.pem --key k.pem --user root:a \
             -data-dir new -listen-client-urls http://127.0.0.1:1 --election-timout=5",
        );
        assert!(migrate.is_live());
        let (source, flags) = migrate.live_settings().unwrap();
        let endpoints: Vec<&str> = source.endpoints.iter().map(ServerUrl::as_str).collect();
        assert_eq!(endpoints, ["https://a:2379", "https://b:2379"]);
        assert_eq!(source.tls.trusted_ca, Some("ca.pem".into()));
        assert_eq!(source.tls.certificate, Some(KeyPair::new("c.pem", "k.pem")));
        assert!(source.user.is_some());
        assert_eq!(
            flags.join(" "),
            "--data-dir=new --auto-tls -listen-client-urls http://127.0.0.1:1 --election-timout=5"
        );
    }

    #[test]
    fn wrong_arguments_of_a_live_migration_are_explained() {
        let refusal = |flags| parsed(flags).live_settings().unwrap_err().to_string();
        assert!(refusal("--from ftp://a:1").contains("--from"));
        assert!(refusal("--from http://a:1 --from-wal-dir x").contains("running"));
    }

    #[test]
    fn requests_name_the_data_directory() {
        let step = parsed("take-over --force --stop-etcd=a=1;b --data-dir new").step;
        let Some(Step::TakeOver { data_dir, force, stop_etcd }) = step else {
            panic!("a take-over")
        };
        assert_eq!((data_dir, force, stop_etcd.as_deref()), ("new".into(), true, Some("a=1;b")));
        for line in [
            "take-over",
            "take-over new",
            "take-over --data-dir new --stop-etcd",
            "status --data-dir new --force",
            "back --from http://a:1",
            "back --from http://a:1 --to x --data-dir y",
        ] {
            assert!(parse::<Migrate>(line).is_err(), "{line}");
        }
    }

    #[test]
    fn the_way_back_leads_to_a_file_or_to_an_etcd() {
        let target = |flags| back(flags).unwrap().target;
        assert_eq!(target("--from http://a:1 --to x.db"), BackTarget::File("x.db".into()));
        assert_eq!(target("--from http://a:1 --to x.db --follow"), BackTarget::Copy("x.db".into()));
        let settings = back("--yes --from http://a:1 --to http://b:1").unwrap();
        assert_eq!(settings.target, BackTarget::Etcd(vec![ServerUrl::http("b", 1)]));
        assert!(settings.is_ready_at_once);
    }

    /// As the name of a file, it would stop the writes of the kvorum.
    #[test]
    fn an_address_without_a_scheme_is_not_a_file() {
        for from in ["127.0.0.1:2379", "a:2379,b:2379"] {
            let migrate = parsed(&format!("--from {from} --data-dir new"));
            assert!(migrate.is_live(), "{from}");
            assert!(migrate.live_settings().unwrap_err().to_string().contains("http"), "{from}");
        }
        for to in ["127.0.0.1:2379", "[::1]:2379"] {
            let refusal = back(&format!("--from http://a:1 --to {to}")).unwrap_err();
            assert!(refusal.to_string().contains("http"), "{to}: {refusal}");
        }
        let settings = back("--from http://a:1 --to ./a:1").unwrap();
        assert_eq!(settings.target, BackTarget::File("./a:1".into()));
    }
}
