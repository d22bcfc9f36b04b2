//! `kvorum location check`: tests a folder or a bucket, without a member.

use std::fmt::Display;
use std::hash::{BuildHasher, RandomState};

use clap::{Subcommand, ValueEnum};
use kvorum_backup::{Access, Capability, Error, Executor, Location, WitnessLocation};
use kvorum_witness::trial::Property;

use super::process::Failure;
use crate::telemetry::printable::escape;

/// Test a folder or a bucket
#[derive(Debug, Subcommand)]
pub(super) enum LocationCommand {
    /// Test whether a folder or a bucket works for --backup-url and for --witness-url, before there is a cluster
    ///
    /// It prints a line for each property, with the server's answer on a failure, and exits with 1 if a test has failed. It writes about
    /// 8 MiB in objects of its own, and deletes them again, so it may run beside a cluster. The credentials come from the same
    /// variables as a member's: see docs/operate/buckets.md.
    #[command(verbatim_doc_comment)]
    Check {
        /// The URL of the folder or the bucket
        url: String,
        /// Test for only one purpose
        #[arg(long = "for")]
        purpose: Option<Purpose>,
        /// Allow the credentials of the cloud instance
        #[arg(long)]
        backup_instance_credentials: bool,
    },
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(super) enum Purpose {
    Backups,
    Witness,
}

impl LocationCommand {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let LocationCommand::Check { url, purpose, backup_instance_credentials } = self;
        let executor = Executor::new()?;
        let access = Access::of_process(*backup_instance_credentials);
        let is_for = |tested| purpose.is_none_or(|purpose| purpose == tested);
        let mut unfit = Vec::new();
        if is_for(Purpose::Backups)
            && !check_backups(&Location::open(url, &access, executor.clone())?)
        {
            unfit.push("backups");
        }
        if is_for(Purpose::Witness)
            && !check_witness(&WitnessLocation::open(url, access, executor.clone())?)?
        {
            unfit.push("a witness");
        }
        match unfit.is_empty() {
            true => Ok(()),
            false => {
                Err(format!("the location does not work for {}", unfit.join(" or for ")).into())
            }
        }
    }
}

/// Prints a line for each capability. True if backups work.
fn check_backups(location: &Location) -> bool {
    let id = RandomState::new().hash_one(());
    let mut has_failed = false;
    let mut can_write = true;
    for capability in Capability::ALL {
        if !can_write {
            print_result("skipped", "backups", capability, None);
            continue;
        }
        match location.test(capability, id) {
            Ok(()) => print_result("ok", "backups", capability, None),
            Err(Error::Refused(answer)) if capability == Capability::Deletes => {
                let effect = format!(
                    "the bucket is append-only, so old backups and the objects check-{id:016x}-* stay: {answer}"
                );
                print_result("warning", "backups", capability, Some(&effect));
            }
            Err(error) => {
                print_result("FAILED", "backups", capability, Some(&error));
                has_failed = true;
                can_write = capability != Capability::Writes;
            }
        }
    }
    !has_failed
}

/// Prints a line for each property. True if a witness works, as far as one machine can tell.
fn check_witness(location: &WitnessLocation) -> Result<bool, Error> {
    let failure = location.test()?;
    for property in Property::WITHOUT_RIVALS {
        match failure.as_ref().filter(|failure| failure.property <= property) {
            None => print_result("ok", "witness", property, None),
            Some(failure) if failure.property == property => {
                print_result("FAILED", "witness", property, Some(&failure.cause));
            }
            Some(_) => print_result("skipped", "witness", property, None),
        }
    }
    let reason = "the members test this together, before the witness gets its vote";
    print_result(
        "skipped",
        "witness",
        "only one of several racing machines succeeds",
        Some(&reason),
    );
    Ok(failure.is_none())
}

fn print_result(result: &str, purpose: &str, property: impl Display, detail: Option<&dyn Display>) {
    let mut line = format!("{result:<8}{purpose}: {property}");
    if let Some(detail) = detail {
        // The detail quotes a server.
        escape(&format!(": {detail}"), &mut line);
    }
    outln!("{line}");
}
