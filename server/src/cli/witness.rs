//! `kvorum witness show|retire`: works on the witnesses in a location, without a member.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use kvorum_backup::{Access, Executor, WitnessLocation};
use kvorum_types::ClusterId;
use kvorum_witness::marker::Found;
use kvorum_witness::{Record, WitnessId};

use super::argument_error::ArgumentError;
use super::process::{Failure, exit_code};

/// Print the witnesses in a location, or retire one
#[derive(Args, Debug)]
pub(super) struct Witness {
    #[command(subcommand)]
    action: Action,
    /// Allow the credentials of the cloud instance
    #[arg(long, global = true)]
    backup_instance_credentials: bool,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Print the witnesses in a location, and for each its cluster, its holder and the log position that it demands
    Show {
        /// The URL of the folder or the bucket
        url: String,
    },
    /// Delete the record of a witness, so that no member can continue alone with it
    ///
    /// Before you force or restore a cluster, stop its members and then do this. A quorum of members that still runs enrols a
    /// new witness. The command fails if the location has no trace of that witness, because an unmounted share looks the same.
    #[command(verbatim_doc_comment)]
    Retire {
        /// The URL of the folder or the bucket
        url: String,
        /// A name as `show` prints it, or the id of a cluster for all of its witnesses
        #[arg(value_parser = parse_witnesses)]
        witness: Witnesses,
        /// Retire the named witness although the location has no trace of it, because the location has lost its content
        #[arg(long)]
        record_is_lost: bool,
    },
}

/// One witness of a cluster, or all of them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Witnesses {
    cluster: ClusterId,
    id: Option<WitnessId>,
}

impl Witness {
    pub(super) fn run(&self) -> Result<ExitCode, ArgumentError> {
        let done = match &self.action {
            Action::Show { url } => self.open(url).and_then(|location| show(&location)),
            Action::Retire { url, witness, record_is_lost: false } => self
                .open(url)
                .and_then(|location| retire_present(&location, witness.cluster, witness.id)),
            Action::Retire { url, witness, record_is_lost: true } => {
                let id = witness.id.ok_or(ArgumentError::Usage(
                    "--record-is-lost needs the name of a witness, and not the id of a cluster",
                ))?;
                self.open(url).and_then(|location| retire(&location, witness.cluster, id).map(drop))
            }
        };
        Ok(exit_code(done))
    }

    fn open(&self, url: &str) -> Result<WitnessLocation, Failure> {
        let access = Access::of_process(self.backup_instance_credentials);
        Ok(WitnessLocation::open(url, access, Executor::new()?)?)
    }
}

fn parse_witnesses(name: &str) -> Result<Witnesses, &'static str> {
    if let Some((cluster, id)) = WitnessId::of_name(name) {
        return Ok(Witnesses { cluster, id: Some(id) });
    }
    match u64::from_str_radix(name, 16) {
        Ok(cluster) => Ok(Witnesses { cluster: ClusterId(cluster), id: None }),
        Err(_) => {
            Err("it must be a name as `kvorum witness show` prints it, or the id of a cluster")
        }
    }
}

fn show(location: &WitnessLocation) -> Result<(), Failure> {
    let witnesses = location.witnesses()?;
    if witnesses.is_empty() {
        outln!("no witness in this location");
    }
    for (cluster, id) in witnesses {
        outln!("{}: {}", id.name(cluster), describe(&location.find(cluster, id)?));
    }
    Ok(())
}

fn describe(found: &Found) -> String {
    let record = match found {
        Found::Record(stored) => Record::decode(&stored.text),
        Found::Retired => return "retired".to_owned(),
        Found::Nothing => None,
    };
    let Some(record) = record else { return "damaged, so it gives no vote".to_owned() };
    let state = match record.holder() {
        Some(holder) => format!("held by member {holder}"),
        None if record.vote.term == 0 => {
            "not held, and never used: its enrolment is still running, or was interrupted"
                .to_owned()
        }
        None => "not held".to_owned(),
    };
    let Record { counter, vote, last, .. } = record;
    format!(
        "{state}; a candidate needs log index {} of term {}; last vote in term {} for member {}; {counter} writes",
        last.index, last.term, vote.term, vote.member
    )
}

/// Retires the witnesses of a cluster that the location has, or only the one with this id.
fn retire_present(
    location: &WitnessLocation,
    cluster: ClusterId,
    id: Option<WitnessId>,
) -> Result<(), Failure> {
    let mut witnesses = location.witnesses()?;
    witnesses.retain(|witness| witness.0 == cluster && id.is_none_or(|id| witness.1 == id));
    if witnesses.is_empty() {
        return Err("the location has no trace of that witness, so nothing was retired: check the URL and the mount, \
                    and see `kvorum witness show`. If the location has lost its content for good, give the witness's \
                    name with --record-is-lost"
            .into());
    }
    let mut had_record = false;
    for (cluster, id) in witnesses {
        had_record |= retire(location, cluster, id)?;
    }
    // The markers of a cluster's former witnesses say nothing about its current one.
    match had_record || id.is_some() {
        true => Ok(()),
        false => Err("all witnesses of that cluster in this location were retired before; if the cluster has had \
                      another --witness-url since, repeat the command with that URL"
            .into()),
    }
}

/// Retires one witness. True if the location had its record.
fn retire(location: &WitnessLocation, cluster: ClusterId, id: WitnessId) -> Result<bool, Failure> {
    let found = location.find(cluster, id)?;
    location.retire(cluster, id)?;
    outln!("{}: retired", id.name(cluster));
    if let Found::Record(stored) = &found
        && let Some(holder) = Record::decode(&stored.text).and_then(|record| record.holder())
    {
        outln!(
            "member {holder} held this witness: its disk may have the only copy of some writes, and it accepts more \
             writes for as long as it runs"
        );
    }
    Ok(matches!(found, Found::Record(_)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::testing::parse;

    #[test]
    fn a_witness_is_retired_by_its_name_or_its_cluster() {
        let of_cluster = |id| Ok(Witnesses { cluster: ClusterId(0xc1), id });
        assert_eq!(parse_witnesses("c1"), of_cluster(None));
        assert_eq!(
            parse_witnesses("witness-c1-00000000000000ab"),
            of_cluster(Some(WitnessId(0xab)))
        );
        assert!(parse_witnesses("witness-c1-*").is_err());
    }

    #[test]
    fn a_lost_record_needs_the_name_of_its_witness() {
        let command: Witness = parse("retire url c1 --record-is-lost").unwrap();
        assert!(matches!(command.run(), Err(ArgumentError::Usage(_))));
    }
}
