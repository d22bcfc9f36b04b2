//! The fields format: one line `"Name" : value` for each field.

use std::io::{Result, Write};

use kvorum_client::api::etcdserverpb::ResponseHeader;
use kvorum_client::api::mvccpb::KeyValue;

use crate::go::quote::quoted;

pub fn header(out: &mut dyn Write, header: Option<ResponseHeader>) -> Result<()> {
    let header = header.unwrap_or_default();
    writeln!(out, "\"ClusterID\" : {}", header.cluster_id)?;
    writeln!(out, "\"MemberID\" : {}", header.member_id)?;
    writeln!(out, "\"Revision\" : {}", header.revision)?;
    writeln!(out, "\"RaftTerm\" : {}", header.raft_term)
}

pub fn key_value(out: &mut dyn Write, prefix: &str, kv: &KeyValue) -> Result<()> {
    writeln!(out, "\"{prefix}Key\" : {}", quoted(&kv.key))?;
    writeln!(out, "\"{prefix}CreateRevision\" : {}", kv.create_revision)?;
    writeln!(out, "\"{prefix}ModRevision\" : {}", kv.mod_revision)?;
    writeln!(out, "\"{prefix}Version\" : {}", kv.version)?;
    writeln!(out, "\"{prefix}Value\" : {}", quoted(&kv.value))?;
    writeln!(out, "\"{prefix}Lease\" : {}", kv.lease)
}

pub fn text(out: &mut dyn Write, name: &str, value: &str) -> Result<()> {
    writeln!(out, "\"{name}\" : {}", quoted(value.as_bytes()))
}
