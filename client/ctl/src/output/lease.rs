//! Output of answers about leases.

use std::io::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kvorum_client::api::etcdserverpb::{
    LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseRevokeResponse,
    LeaseTimeToLiveResponse, ResponseHeader,
};
use prost::Message;

use super::printer::{Format, Printer};
use super::{fields, json};
use crate::failure::Result;
use crate::go::json::{Object, array, string};
use crate::go::number::lease_id;
use crate::go::quote::quoted;

impl Printer {
    /// Prints a lease that was granted.
    pub fn lease_grant(&self, out: &mut dyn Write, answer: &LeaseGrantResponse) -> Result {
        match self.format {
            Format::Simple => {
                writeln!(out, "lease {} granted with TTL({}s)", lease_id(answer.id), answer.ttl)?
            }
            Format::Fields => {
                fields::header(out, answer.header)?;
                writeln!(out, "\"ID\" : {}", answer.id)?;
                writeln!(out, "\"TTL\" : {}", answer.ttl)?;
            }
            Format::Json => {
                let object = with_header_fields(answer.header)
                    .always("ID", answer.id)
                    .always("TTL", answer.ttl)
                    .always("Error", string(&answer.error));
                json::line(out, object)?;
            }
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }

    /// Prints a lease that was revoked.
    pub fn lease_revoke(
        &self,
        out: &mut dyn Write,
        id: i64,
        answer: &LeaseRevokeResponse,
    ) -> Result {
        match self.format {
            Format::Simple => writeln!(out, "lease {} revoked", lease_id(id))?,
            Format::Fields => fields::header(out, answer.header)?,
            Format::Json => json::line(out, json::with_header(answer.header))?,
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }

    /// Prints a lease that was renewed.
    pub fn lease_keep_alive(&self, out: &mut dyn Write, answer: &LeaseKeepAliveResponse) -> Result {
        match self.format {
            Format::Simple => {
                writeln!(out, "lease {} keepalived with TTL({})", lease_id(answer.id), answer.ttl)?
            }
            Format::Fields => {
                fields::header(out, answer.header)?;
                writeln!(out, "\"ID\" : {}", answer.id)?;
                writeln!(out, "\"TTL\" : {}", answer.ttl)?;
            }
            Format::Json => {
                let object = with_header_fields(answer.header)
                    .always("ID", answer.id)
                    .always("TTL", answer.ttl);
                json::line(out, object)?;
            }
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }

    /// Prints the remaining time of a lease, and its keys if `keys` is true.
    pub fn lease_time_to_live(
        &self,
        out: &mut dyn Write,
        keys: bool,
        answer: &LeaseTimeToLiveResponse,
    ) -> Result {
        match self.format {
            Format::Simple => simple_time_to_live(out, keys, answer)?,
            Format::Fields => {
                fields::header(out, answer.header)?;
                writeln!(out, "\"ID\" : {}", answer.id)?;
                writeln!(out, "\"TTL\" : {}", answer.ttl)?;
                writeln!(out, "\"GrantedTTL\" : {}", answer.granted_ttl)?;
                answer
                    .keys
                    .iter()
                    .try_for_each(|key| writeln!(out, "\"Key\" : {}", quoted(key)))?;
            }
            Format::Json => {
                let key = |key: &bytes::Bytes| format!("\"{}\"", STANDARD.encode(key));
                let keys = match answer.keys.as_slice() {
                    [] => "null".into(),
                    keys => array(keys.iter().map(key)),
                };
                let object = with_header_fields(answer.header)
                    .always("id", answer.id)
                    .always("ttl", answer.ttl)
                    .always("granted-ttl", answer.granted_ttl)
                    .always("keys", keys);
                json::line(out, object)?;
            }
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }

    /// Prints all leases.
    pub fn leases(&self, out: &mut dyn Write, answer: &LeaseLeasesResponse) -> Result {
        match self.format {
            Format::Simple => {
                writeln!(out, "found {} leases", answer.leases.len())?;
                answer
                    .leases
                    .iter()
                    .try_for_each(|lease| writeln!(out, "{}", lease_id(lease.id)))?;
            }
            Format::Fields => {
                fields::header(out, answer.header)?;
                answer
                    .leases
                    .iter()
                    .try_for_each(|lease| writeln!(out, "\"ID\" : {}", lease.id))?;
            }
            Format::Json => {
                let lease = |id: i64| Object::new().always("id", id).finish();
                let leases = array(answer.leases.iter().map(|lease_status| lease(lease_status.id)));
                json::line(out, with_header_fields(answer.header).always("leases", leases))?;
            }
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }
}

fn simple_time_to_live(
    out: &mut dyn Write,
    keys: bool,
    answer: &LeaseTimeToLiveResponse,
) -> io::Result<()> {
    let LeaseTimeToLiveResponse { id, ttl, granted_ttl, .. } = answer;
    let id = lease_id(*id);
    if *granted_ttl == 0 && *ttl == -1 {
        return writeln!(out, "lease {id} already expired");
    }
    write!(out, "lease {id} granted with TTL({granted_ttl}s), remaining({ttl}s)")?;
    if keys {
        write!(out, ", attached keys([")?;
        out.write_all(&answer.keys.join(&b' '))?;
        write!(out, "])")?;
    }
    writeln!(out)
}

/// Returns an object with the fields of the header. Go's structs for leases embed these fields, and leave none out.
fn with_header_fields(header: Option<ResponseHeader>) -> Object {
    json::header(header.unwrap_or_default())
}
