//! Output of users, roles and permissions.
//!
//! As in etcdctl, a user, a list of users and the status of authentication are not available as fields, and nothing is as a
//! table.

use std::io;
use std::io::Write;

use kvorum_client::api::authpb;
use kvorum_client::api::etcdserverpb::{
    AuthRoleGetResponse, AuthRoleListResponse, AuthStatusResponse, AuthUserGetResponse,
    AuthUserListResponse, ResponseHeader,
};
use kvorum_client::{Access, EVERY_KEY_AFTER, Permission, Privilege, prefix_end};
use prost::Message;

use super::printer::{Format, Printer};
use super::{fields, json};
use crate::failure::Result;
use crate::go::json::{Object, string};
use crate::go::quote::quoted;

/// The role that may do everything.
const ROOT: &str = "root";

impl Printer {
    /// Prints the answer to a change of users or roles, which has nothing but a header. `line` is the simple form.
    pub fn auth_change(
        &self,
        out: &mut dyn Write,
        line: &[u8],
        header: Option<ResponseHeader>,
        answer: &impl Message,
    ) -> Result {
        match self.format {
            Format::Simple => out.write_all(&[line, b"\n"].concat())?,
            Format::Fields => fields::header(out, header)?,
            Format::Json => json::line(out, json::with_header(header))?,
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }

    /// Prints the status of authentication.
    pub fn auth_status(&self, out: &mut dyn Write, answer: &AuthStatusResponse) -> Result {
        match self.format {
            Format::Simple => {
                writeln!(out, "Authentication Status: {}", answer.enabled)?;
                writeln!(out, "AuthRevision: {}", answer.auth_revision)?;
            }
            Format::Json => {
                let object = json::with_header(answer.header).flag("enabled", answer.enabled);
                json::line(out, object.number("authRevision", answer.auth_revision))?;
            }
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Fields | Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }

    /// Prints the roles of a user.
    pub fn user(&self, out: &mut dyn Write, name: &str, answer: &AuthUserGetResponse) -> Result {
        match self.format {
            Format::Simple => {
                writeln!(out, "User: {name}")?;
                let roles = answer.roles.iter().map(|role| format!(" {role}"));
                writeln!(out, "Roles:{}", roles.collect::<String>())?;
            }
            Format::Json => json::line(out, names("roles", answer.header, &answer.roles))?,
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Fields | Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }

    /// Prints the names of all users.
    pub fn users(&self, out: &mut dyn Write, answer: &AuthUserListResponse) -> Result {
        match self.format {
            Format::Simple => lines(out, &answer.users)?,
            Format::Json => json::line(out, names("users", answer.header, &answer.users))?,
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Fields | Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }

    /// Prints the permissions and the privileges of a role. For a role without privileges, the output is etcdctl's.
    pub fn role(
        &self,
        out: &mut dyn Write,
        name: &str,
        answer: &AuthRoleGetResponse,
        privileges: &[Privilege],
    ) -> Result {
        match self.format {
            Format::Simple => {
                simple_role(out, name, &answer.perm)?;
                if !privileges.is_empty() {
                    writeln!(out, "Privileges:")?;
                }
                for privilege in privileges {
                    writeln!(out, "\t{privilege}")?;
                }
            }
            Format::Fields => {
                fields::header(out, answer.header)?;
                for permission in &answer.perm {
                    // Go prints two spaces here.
                    let access = permission.perm_type().as_str_name();
                    writeln!(out, "\"PermType\" :  {access}")?;
                    writeln!(out, "\"Key\" : {}", quoted(&permission.key))?;
                    writeln!(out, "\"RangeEnd\" : {}", quoted(&permission.range_end))?;
                }
                for privilege in privileges {
                    writeln!(out, "\"Privilege\" : \"{privilege}\"")?;
                }
            }
            Format::Json => {
                let permissions = answer.perm.iter().map(|permission| {
                    let formatted = Object::new().number("permType", permission.perm_type);
                    let formatted = formatted.bytes("key", &permission.key);
                    formatted.bytes("range_end", &permission.range_end).finish()
                });
                let privileges = privileges.iter().map(|privilege| string(privilege.name()));
                let object = json::with_header(answer.header).list("perm", permissions);
                json::line(out, object.list("privileges", privileges))?;
            }
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }

    /// Prints the names of all roles.
    pub fn roles(&self, out: &mut dyn Write, answer: &AuthRoleListResponse) -> Result {
        match self.format {
            Format::Simple => lines(out, &answer.roles)?,
            Format::Fields => {
                fields::header(out, answer.header)?;
                let roles = answer.roles.iter().map(|role| format!(" {}", quoted(role.as_bytes())));
                writeln!(out, "\"Roles\" :{}", roles.collect::<String>())?;
            }
            Format::Json => json::line(out, names("roles", answer.header, &answer.roles))?,
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }
}

fn lines(out: &mut dyn Write, names: &[String]) -> io::Result<()> {
    names.iter().try_for_each(|name| writeln!(out, "{name}"))
}

fn names(field: &str, header: Option<ResponseHeader>, names: &[String]) -> Object {
    json::with_header(header).list(field, names.iter().map(|name| string(name)))
}

/// Prints what a role may read, then what it may write.
fn simple_role(
    out: &mut dyn Write,
    name: &str,
    permissions: &[authpb::Permission],
) -> io::Result<()> {
    let mut permissions: Vec<Permission> = permissions.iter().cloned().map(Into::into).collect();
    if name == ROOT && permissions.is_empty() {
        // Servers before etcd 3.6 do not list what every server allows the role.
        permissions = vec![Permission::from_key(Access::ReadWrite, "")];
    }
    writeln!(out, "Role {name}")?;
    for (title, access) in [("KV Read:", Access::Read), ("KV Write:", Access::Write)] {
        writeln!(out, "{title}")?;
        for permission in &permissions {
            if [access, Access::ReadWrite].contains(&permission.access) {
                out.write_all(&[b"\t", &range(permission)[..], b"\n"].concat())?;
            }
        }
    }
    Ok(())
}

/// Describes the keys of a permission as etcdctl does.
fn range(permission: &Permission) -> Vec<u8> {
    let Permission { key, range_end, .. } = permission;
    if range_end.is_empty() {
        return key.to_vec();
    }
    let end = interval(key, range_end);
    let is_prefix = !key.is_empty() && prefix_end(key) == *range_end;
    if is_prefix { [&end[..], b" (prefix ", key, b")"].concat() } else { end }
}

/// Formats a range of keys: `[a, c)`, or `[a, <open ended>` if it has no end.
pub fn interval(key: &[u8], range_end: &[u8]) -> Vec<u8> {
    match range_end {
        EVERY_KEY_AFTER => [b"[", key, b", <open ended>"].concat(),
        _ => [b"[", key, b", ", range_end, b")"].concat(),
    }
}
