//! The list of subcommands.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use kvorum_client::secrets;

use crate::cli::argument_error::ArgumentError;
use crate::cli::process::{catch_if_init, exit_code, failed, on_runtime};
use crate::cli::{dev, forget, inspect, migrate, replace_etcd, snapshot, wal};
#[cfg(feature = "backup")]
use crate::cli::{location, witness};

/// A subcommand of `kvorum`. As with the flags of a member, the last value of a repeated flag counts.
#[derive(Parser)]
#[command(name = "kvorum", bin_name = "kvorum", no_binary_name = true, args_override_self = true)]
pub(super) enum Subcommand {
    Dev(dev::Dev),
    Inspect(inspect::Inspect),
    Forget(forget::Forget),
    #[command(subcommand)]
    Wal(wal::Wal),
    #[command(subcommand)]
    Snapshot(snapshot::Snapshot),
    #[cfg(feature = "backup")]
    #[command(subcommand)]
    Location(location::LocationCommand),
    #[cfg(feature = "backup")]
    Witness(witness::Witness),
    Migrate(Box<migrate::Migrate>),
    ReplaceEtcd(replace_etcd::ReplaceEtcd),
}

pub(super) fn names() -> Vec<String> {
    Subcommand::command().get_subcommands().map(|command| command.get_name().to_owned()).collect()
}

/// True if a command line begins with a subcommand, or with `help` and a subcommand.
pub(super) fn is_named(words: &[String]) -> bool {
    match words {
        [help, name, ..] if help == "help" => names().contains(name),
        [name, ..] => names().contains(name),
        [] => false,
    }
}

impl Subcommand {
    /// Parses a command line that [`is_named`] has accepted. A request for help is an error too, as always in clap.
    pub(super) fn read(words: Vec<String>) -> Result<Subcommand, clap::Error> {
        let (words, member_flags) = migrate::take_member_flags(words);
        let mut command = Subcommand::try_parse_from(words)?;
        if let Subcommand::Migrate(migrate) = &mut command {
            migrate.member_flags = member_flags;
        }
        Ok(command)
    }

    pub(super) fn run(
        self,
        environment: &[(OsString, OsString)],
    ) -> Result<ExitCode, ArgumentError> {
        // A member prepares its process itself.
        let is_member = matches!(&self, Subcommand::Migrate(migrate) if migrate.is_live());
        let is_cluster = matches!(&self, Subcommand::Dev(dev) if dev.starts_cluster());
        if !is_member {
            secrets::hide_in_process_list();
        }
        if !is_member
            && !is_cluster
            && let Err(error) = catch_if_init()
        {
            return Ok(failed(error));
        }
        match self {
            Subcommand::Dev(command) => command.run(environment),
            Subcommand::Inspect(command) => Ok(exit_code(command.run())),
            Subcommand::Forget(command) => {
                Ok(on_runtime(async { Ok(exit_code(command.run().await)) }))
            }
            Subcommand::Wal(command) => Ok(command.run()),
            Subcommand::Snapshot(command) => command.run(),
            #[cfg(feature = "backup")]
            Subcommand::Location(command) => Ok(exit_code(command.run())),
            #[cfg(feature = "backup")]
            Subcommand::Witness(command) => command.run(),
            Subcommand::Migrate(command) => command.run(environment),
            Subcommand::ReplaceEtcd(command) => command.run(),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;

    use super::*;
    use crate::cli::testing::words;
    use crate::config::sources::{self, Serve};

    #[test]
    fn the_arguments_are_consistent() {
        Subcommand::command().debug_assert();
    }

    #[test]
    fn the_help_of_the_program_lists_each_subcommand() {
        let Ok(Serve::Print(help)) = sources::parse(words("--help"), []) else { panic!("a help") };
        for name in names() {
            assert!(help.contains(&format!("\n  kvorum {name} ")), "{name}");
        }
    }

    #[test]
    fn the_help_of_a_subcommand_is_no_mistake() {
        for (line, usage) in [
            ("help snapshot restore", "Usage: kvorum snapshot restore "),
            ("dev -h", "Usage: kvorum dev "),
            ("migrate --help", "Usage: kvorum migrate "),
            ("migrate --from http://a:1 --debug --help", "Usage: kvorum migrate "),
            ("migrate back --help", "Usage: kvorum migrate back "),
            ("wal --help", "Usage: kvorum wal "),
        ] {
            assert!(is_named(&words(line)), "{line}");
            let help = Subcommand::read(words(line)).map(drop).unwrap_err();
            assert_eq!(help.kind(), ErrorKind::DisplayHelp, "{line}");
            assert!(help.to_string().contains(usage), "{line}: {help}");
        }
    }

    #[test]
    fn other_command_lines_are_a_members() {
        for line in ["", "help", "help version", "version", "--name dev", "gateway start"] {
            assert!(!is_named(&words(line)), "{line}");
        }
    }
}
