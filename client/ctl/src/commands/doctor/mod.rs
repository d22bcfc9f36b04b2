//! `doctor`: lists the faults of a cluster. Only kvorum's servers support it, not etcd's.

mod bundle;
mod survey;

use std::path::Path;

use clap::{ArgMatches, Command};
use kvorum_client::admin::{Finding, Severity};

use self::survey::Survey;
use super::output;
use crate::failure::{Failure, Result};
use crate::flags::{self, Flags};
use crate::paths;
use crate::session::Session;

/// The exit codes of Nagios' plugins.
const WARNING: u8 = 1;
const CRITICAL: u8 = 2;
const UNKNOWN: u8 = 3;

pub fn command() -> Command {
    flags::command("doctor", "Examines the cluster, and says how to fix each problem")
        .long_about(
            "Asks all members that it can reach. Prints the findings, the worst first, each with its evidence and the \
             step that fixes it. It changes nothing, and works without a leader.\n\n\
             Exits with 0 without a finding, 1 with warnings, 2 with a critical finding, and 3 if nothing could be examined.",
        )
        .arg(flags::text("bundle", "also save what a bug report needs, without keys, values or credentials").value_name("FILE"))
}

pub async fn run(matches: &ArgMatches) -> Result {
    match examine(matches).await.map_err(|failure| Failure::new(UNKNOWN, failure.message()))? {
        None => Ok(()),
        Some(Severity::Critical) => Err(Failure::silent(CRITICAL)),
        Some(Severity::Warning | Severity::Unspecified) => Err(Failure::silent(WARNING)),
    }
}

/// Prints the findings, and returns the worst severity.
async fn examine(matches: &ArgMatches) -> Result<Option<Severity>> {
    if !matches.arguments().is_empty() {
        return Err(Failure::usage("doctor takes no arguments"));
    }
    let bundle = matches.get_one::<String>("bundle").map(Path::new);
    if let Some(path) = bundle {
        paths::check_writable(path, "--bundle needs a file").map_err(Failure::usage)?;
    }
    let session = Session::prepare(matches)?;
    let survey = Survey::take(&session, bundle.is_some()).await;
    let diagnosis = survey.diagnose()?;
    let answer = diagnosis.to_proto();
    session.printer.findings(&mut output(), &answer, &diagnosis)?;
    if let Some(path) = bundle {
        bundle::save(&survey, path).await?;
    }
    Ok(answer.findings.first().map(Finding::severity))
}
