//! Output of members and endpoints. The simple format and tables have the same rows.

use std::io::Write;

use kvorum_client::api::etcdserverpb::{
    DowngradeInfo, HashKvResponse, MemberListResponse, StatusResponse,
};
use kvorum_types::{format_size, format_table};
use prost::Message;

use super::printer::{Format, Printer};
use super::{fields, json, simple};
use crate::failure::Result;
use crate::go::json::{Object, array, string};

/// Titles of `members`.
const MEMBERS: [&str; 6] = ["ID", "STATUS", "NAME", "PEER ADDRS", "CLIENT ADDRS", "IS LEARNER"];
/// Titles of `health`.
const HEALTH: [&str; 4] = ["ENDPOINT", "HEALTH", "TOOK", "ERROR"];
/// Titles of `status`.
const STATUS: [&str; 10] = [
    "ENDPOINT",
    "ID",
    "VERSION",
    "DB SIZE",
    "IS LEADER",
    "IS LEARNER",
    "RAFT TERM",
    "RAFT INDEX",
    "RAFT APPLIED INDEX",
    "ERRORS",
];
/// Titles of `hashes`.
const HASHES: [&str; 2] = ["ENDPOINT", "HASH"];

/// The health of an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    /// The endpoint as it was given.
    pub endpoint: String,
    /// True if the endpoint answered a linearizable read and no alarm is active.
    pub healthy: bool,
    /// Duration of the read in Go's format; empty if there was no read.
    pub took: String,
    /// Description of the problem; empty if there is none.
    pub error: String,
}

/// An endpoint, and its answer.
pub type At<Answer> = (String, Answer);

impl Printer {
    /// Prints the members.
    pub fn members(&self, out: &mut dyn Write, answer: &MemberListResponse) -> Result {
        match self.format {
            Format::Simple => simple::rows(out, &member_rows(answer))?,
            Format::Fields => {
                fields::header(out, answer.header)?;
                for member in &answer.members {
                    writeln!(out, "\"ID\" : {}", member.id)?;
                    fields::text(out, "Name", &member.name)?;
                    member
                        .peer_ur_ls
                        .iter()
                        .try_for_each(|url| fields::text(out, "PeerURL", url))?;
                    member
                        .client_ur_ls
                        .iter()
                        .try_for_each(|url| fields::text(out, "ClientURL", url))?;
                    writeln!(out, "\"IsLearner\" : {}", member.is_learner)?;
                    writeln!(out)?;
                }
            }
            Format::Json if self.hex => json::line(out, json::members_hex(answer))?,
            Format::Json => json::line(out, json::members(answer))?,
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Table => write!(out, "{}", format_table(&MEMBERS, &member_rows(answer)))?,
        }
        Ok(())
    }

    /// Prints the health of endpoints. In the simple format, unhealthy ones go to `err`.
    pub fn health(&self, out: &mut dyn Write, err: &mut dyn Write, endpoints: &[Health]) -> Result {
        match self.format {
            Format::Simple => {
                for Health { endpoint, took, error, .. } in endpoints {
                    if error.is_empty() {
                        writeln!(
                            out,
                            "{endpoint} is healthy: successfully committed proposal: took = {took}"
                        )?;
                    } else {
                        writeln!(
                            err,
                            "{endpoint} is unhealthy: failed to commit proposal: {error}"
                        )?;
                    }
                }
            }
            Format::Fields => {
                for Health { endpoint, healthy, took, error } in endpoints {
                    fields::text(out, "Endpoint", endpoint)?;
                    writeln!(out, "\"Health\" : {healthy}")?;
                    writeln!(out, "\"Took\" : {took}")?;
                    writeln!(out, "\"Error\" : {error}")?;
                    writeln!(out)?;
                }
            }
            Format::Json => writeln!(out, "{}", health_json(endpoints))?,
            Format::Table => write!(out, "{}", format_table(&HEALTH, &health_rows(endpoints)))?,
            Format::Protobuf => return Err(self.unsupported()),
        }
        Ok(())
    }

    /// Prints the status of endpoints.
    pub fn status(
        &self,
        out: &mut dyn Write,
        versioned: Vec<At<(StatusResponse, Option<String>)>>,
    ) -> Result {
        let json = status_json(&versioned);
        let endpoints: &[_] =
            &Vec::from_iter(versioned.into_iter().map(|(at, (status, _))| (at, status)));
        match self.format {
            Format::Simple => simple::rows(out, &status_rows(endpoints))?,
            Format::Fields => {
                for (endpoint, status) in endpoints {
                    fields::header(out, status.header)?;
                    fields::text(out, "Version", &status.version)?;
                    fields::text(out, "StorageVersion", &status.storage_version)?;
                    writeln!(out, "\"DBSize\" : {}", status.db_size)?;
                    writeln!(out, "\"DBSizeInUse\" : {}", status.db_size_in_use)?;
                    writeln!(out, "\"DBSizeQuota\" : {}", status.db_size_quota)?;
                    writeln!(out, "\"Leader\" : {}", status.leader)?;
                    writeln!(out, "\"IsLearner\" : {}", status.is_learner)?;
                    writeln!(out, "\"RaftIndex\" : {}", status.raft_index)?;
                    writeln!(out, "\"RaftTerm\" : {}", status.raft_term)?;
                    writeln!(out, "\"RaftAppliedIndex\" : {}", status.raft_applied_index)?;
                    writeln!(out, "\"Errors\" : [{}]", status.errors.join(" "))?;
                    fields::text(out, "Endpoint", endpoint)?;
                    let downgrade = status.downgrade_info.clone().unwrap_or_default();
                    fields::text(out, "DowngradeTargetVersion", &downgrade.target_version)?;
                    writeln!(out, "\"DowngradeEnabled\" : {}", downgrade.enabled)?;
                    writeln!(out)?;
                }
            }
            Format::Json => writeln!(out, "{json}")?,
            Format::Table => write!(out, "{}", format_table(&STATUS, &status_rows(endpoints)))?,
            Format::Protobuf => return Err(self.unsupported()),
        }
        Ok(())
    }

    /// Prints the hashes of endpoints' histories.
    pub fn hashes(&self, out: &mut dyn Write, endpoints: &[At<HashKvResponse>]) -> Result {
        match self.format {
            Format::Simple => simple::rows(out, &hash_rows(endpoints))?,
            Format::Fields => {
                for (endpoint, answer) in endpoints {
                    fields::header(out, answer.header)?;
                    fields::text(out, "Endpoint", endpoint)?;
                    writeln!(out, "\"Hash\" : {}", answer.hash)?;
                    writeln!(out, "\"HashRevision\" : {}", answer.hash_revision)?;
                    writeln!(out)?;
                }
            }
            Format::Json => writeln!(out, "{}", hashes_json(endpoints))?,
            Format::Table => write!(out, "{}", format_table(&HASHES, &hash_rows(endpoints)))?,
            Format::Protobuf => return Err(self.unsupported()),
        }
        Ok(())
    }
}

fn member_rows(answer: &MemberListResponse) -> Vec<Vec<String>> {
    let row = |member: &kvorum_client::api::etcdserverpb::Member| {
        let status = if member.name.is_empty() { "unstarted" } else { "started" };
        vec![
            format!("{:x}", member.id),
            status.to_string(),
            member.name.clone(),
            member.peer_ur_ls.join(","),
            member.client_ur_ls.join(","),
            member.is_learner.to_string(),
        ]
    };
    answer.members.iter().map(row).collect()
}

fn health_rows(endpoints: &[Health]) -> Vec<Vec<String>> {
    let row = |Health { endpoint, healthy, took, error }: &Health| {
        vec![endpoint.clone(), healthy.to_string(), took.clone(), error.clone()]
    };
    endpoints.iter().map(row).collect()
}

fn status_rows(endpoints: &[At<StatusResponse>]) -> Vec<Vec<String>> {
    let row = |(endpoint, status): &At<StatusResponse>| {
        let id = status.header.unwrap_or_default().member_id;
        vec![
            endpoint.clone(),
            format!("{id:x}"),
            status.version.clone(),
            format_size(status.db_size.cast_unsigned()),
            (status.leader == id).to_string(),
            status.is_learner.to_string(),
            status.raft_term.to_string(),
            status.raft_index.to_string(),
            status.raft_applied_index.to_string(),
            status.errors.join(", "),
        ]
    };
    endpoints.iter().map(row).collect()
}

fn hash_rows(endpoints: &[At<HashKvResponse>]) -> Vec<Vec<String>> {
    let row =
        |(endpoint, answer): &At<HashKvResponse>| vec![endpoint.clone(), answer.hash.to_string()];
    endpoints.iter().map(row).collect()
}

fn health_json(endpoints: &[Health]) -> String {
    array(endpoints.iter().map(|Health { endpoint, healthy, took, error }| {
        Object::new()
            .always("endpoint", string(endpoint))
            .always("health", healthy)
            .always("took", string(took))
            .text("error", error)
            .finish()
    }))
}

fn status_json(endpoints: &[At<(StatusResponse, Option<String>)>]) -> String {
    at("Status", endpoints, |(status, kvorum_version)| {
        json::with_header(status.header)
            .text("version", &status.version)
            .number("dbSize", status.db_size)
            .number("leader", status.leader)
            .number("raftIndex", status.raft_index)
            .number("raftTerm", status.raft_term)
            .number("raftAppliedIndex", status.raft_applied_index)
            .list("errors", status.errors.iter().map(|error| string(error)))
            .number("dbSizeInUse", status.db_size_in_use)
            .flag("isLearner", status.is_learner)
            .text("storageVersion", &status.storage_version)
            .number("dbSizeQuota", status.db_size_quota)
            .object("downgradeInfo", status.downgrade_info.as_ref().map(downgrade))
            .text("kvorumVersion", kvorum_version.as_deref().unwrap_or_default())
    })
}

fn downgrade(info: &DowngradeInfo) -> Object {
    Object::new().flag("enabled", info.enabled).text("targetVersion", &info.target_version)
}

fn hashes_json(endpoints: &[At<HashKvResponse>]) -> String {
    at("HashKV", endpoints, |answer| {
        json::with_header(answer.header)
            .number("hash", answer.hash)
            .number("compact_revision", answer.compact_revision)
            .number("hash_revision", answer.hash_revision)
    })
}

/// Encodes a list of endpoints, each with its answer under `name`.
fn at<Answer>(name: &str, endpoints: &[At<Answer>], object: impl Fn(&Answer) -> Object) -> String {
    array(endpoints.iter().map(|(endpoint, answer)| {
        Object::new()
            .always("Endpoint", string(endpoint))
            .object(name, Some(object(answer)))
            .finish()
    }))
}
