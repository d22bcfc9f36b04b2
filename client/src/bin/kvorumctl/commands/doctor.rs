//! `doctor`: lists the faults of a cluster. Only kvorum's servers support it, not etcd's.

use clap::{ArgMatches, Command};
use kvorum_client::admin::{Finding, Severity};

use super::output;
use crate::failure::{BAD_ARGUMENTS, Failure};
use crate::flags::{self, Flags};
use crate::session::Session;

/// The exit codes of Nagios' plugins.
const WARNING: u8 = 1;
const CRITICAL: u8 = 2;
const UNKNOWN: u8 = 3;

pub fn command() -> Command {
    Command::new("doctor")
        .about("Examines the cluster, and says how to mend what is wrong")
        .long_about(
            "Has one member examine all members. Prints the findings, the worst first, each with its evidence and the \
             step that mends it. It changes nothing, and works without a leader.\n\n\
             Exits with 0 without a finding, 1 with warnings, 2 with a critical finding, and 3 if nothing could be examined.",
        )
        .arg(flags::arguments())
}

pub async fn run(matches: &ArgMatches) -> Result<(), Failure> {
    match examine(matches).await.map_err(|failure| Failure::new(UNKNOWN, failure.message()))? {
        None => Ok(()),
        Some(Severity::Critical) => Err(Failure::silent(CRITICAL)),
        Some(Severity::Warning | Severity::Unspecified) => Err(Failure::silent(WARNING)),
    }
}

/// Prints the findings, and returns the worst severity.
async fn examine(matches: &ArgMatches) -> Result<Option<Severity>, Failure> {
    if !matches.arguments().is_empty() {
        return Err(Failure::new(BAD_ARGUMENTS, "doctor takes no arguments"));
    }
    let session = Session::open(matches).await?;
    let answer = session.client.diagnose().await.map_err(Failure::of_own_call)?;
    session.printer.findings(&mut output(), &answer)?;
    Ok(answer.findings.first().map(Finding::severity))
}
