//! Output of changes to the cluster: its members, leader, alarms and version.
//!
//! As in etcdctl, most of these answers are not available as fields or as a table.

use std::io;
use std::io::Write;

use kvorum_client::api::etcdserverpb::{
    AlarmResponse, DowngradeResponse, Member, MemberAddResponse, MemberPromoteResponse,
    MemberRemoveResponse, MemberUpdateResponse, MoveLeaderResponse, ResponseHeader,
};
use prost::Message;

use super::printer::{Format, Printer};
use super::{fields, json};
use crate::failure::Result;
use crate::go::json::Object;
use crate::go::quote::quoted;

impl Printer {
    /// Prints an added member and, in the simple format, the settings to start it with.
    pub fn member_add(
        &self,
        out: &mut dyn Write,
        name: &str,
        peer_urls: &str,
        answer: &MemberAddResponse,
    ) -> Result {
        let added = answer.member.clone().unwrap_or_default();
        let what = if added.is_learner { "added as learner to" } else { "added to" };
        let line = change_line(added.id, what, answer.header);
        let object = json::with_header(answer.header)
            .object("member", answer.member.as_ref().map(json::member_object))
            .list("members", answer.members.iter().map(json::member));
        self.change(out, &line, object, answer)?;
        if self.is_simple() {
            writeln!(out)?;
            settings(out, name, peer_urls, &added, &answer.members)?;
        }
        Ok(())
    }

    /// Prints a removed member.
    pub fn member_remove(
        &self,
        out: &mut dyn Write,
        id: u64,
        answer: &MemberRemoveResponse,
    ) -> Result {
        let line = change_line(id, "removed from", answer.header);
        self.change(out, &line, members(answer.header, &answer.members), answer)
    }

    /// Prints a member whose peer URLs were changed.
    pub fn member_update(
        &self,
        out: &mut dyn Write,
        id: u64,
        answer: &MemberUpdateResponse,
    ) -> Result {
        let line = change_line(id, "updated in", answer.header);
        self.change(out, &line, members(answer.header, &answer.members), answer)
    }

    /// Prints a learner that was promoted to a voter.
    pub fn member_promote(
        &self,
        out: &mut dyn Write,
        id: u64,
        answer: &MemberPromoteResponse,
    ) -> Result {
        let line = change_line(id, "promoted in", answer.header);
        self.change(out, &line, members(answer.header, &answer.members), answer)
    }

    /// Prints a transfer of the leadership.
    pub fn move_leader(
        &self,
        out: &mut dyn Write,
        from: u64,
        to: u64,
        answer: &MoveLeaderResponse,
    ) -> Result {
        let line = format!("Leadership transferred from {from:x} to {to:x}");
        self.change(out, &line, json::with_header(answer.header), answer)
    }

    /// Prints the result of a downgrade command; `what` is the command's name.
    pub fn downgrade(&self, out: &mut dyn Write, what: &str, answer: &DowngradeResponse) -> Result {
        let line = format!("Downgrade {what} success, cluster version {}", answer.version);
        let object = json::with_header(answer.header).text("version", &answer.version);
        self.change(out, &line, object, answer)
    }

    /// Prints the active alarms, or those that were disarmed.
    pub fn alarms(&self, out: &mut dyn Write, answer: &AlarmResponse) -> Result {
        match self.format {
            Format::Simple => {
                for alarm in &answer.alarms {
                    // Go prints a space at the end, and scripts may expect it.
                    let kind = alarm.alarm().as_str_name();
                    writeln!(out, "memberID:{} alarm:{kind} ", alarm.member_id)?;
                }
            }
            Format::Fields => {
                fields::header(out, answer.header)?;
                for alarm in &answer.alarms {
                    writeln!(out, "\"MemberID\" : {}", alarm.member_id)?;
                    writeln!(out, "\"AlarmType\" : {}", alarm.alarm().as_str_name())?;
                    writeln!(out)?;
                }
            }
            Format::Json => {
                let alarms = answer.alarms.iter().map(|alarm| {
                    let formatted = Object::new().number("memberID", alarm.member_id);
                    formatted.number("alarm", alarm.alarm).finish()
                });
                json::line(out, json::with_header(answer.header).list("alarms", alarms))?;
            }
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }

    /// Prints an answer as `line`, as JSON or as protobuf. It has no other format.
    fn change(
        &self,
        out: &mut dyn Write,
        line: &str,
        object: Object,
        answer: &impl Message,
    ) -> Result {
        match self.format {
            Format::Simple => writeln!(out, "{line}")?,
            Format::Json => json::line(out, object)?,
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Fields | Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }
}

/// Short ids are padded with spaces, as in etcdctl.
fn change_line(id: u64, what: &str, header: Option<ResponseHeader>) -> String {
    format!("Member {id:16x} {what} cluster {:16x}", header.unwrap_or_default().cluster_id)
}

fn members(header: Option<ResponseHeader>, members: &[Member]) -> Object {
    json::with_header(header).list("members", members.iter().map(json::member))
}

/// Prints the environment variables with which to start an added member.
fn settings(
    out: &mut dyn Write,
    name: &str,
    peer_urls: &str,
    added: &Member,
    members: &[Member],
) -> io::Result<()> {
    let cluster = members.iter().flat_map(|member| {
        let formatted = if member.id == added.id { name } else { member.name.as_str() };
        member.peer_ur_ls.iter().map(move |url| format!("{formatted}={url}"))
    });
    let cluster = cluster.collect::<Vec<_>>().join(",");
    let mut line =
        |variable: &str, value: &str| writeln!(out, "ETCD_{variable}={}", quoted(value.as_bytes()));
    line("NAME", name)?;
    line("INITIAL_CLUSTER", &cluster)?;
    line("INITIAL_ADVERTISE_PEER_URLS", peer_urls)?;
    line("INITIAL_CLUSTER_STATE", "existing")
}
