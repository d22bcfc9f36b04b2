//! Privileges of roles: administrative rights short of the role `root`. Only kvorum's servers have them, not etcd's.

use std::collections::BTreeMap;
use std::fmt;

use kvorum_proto::admin::privileges_client::PrivilegesClient;
use kvorum_proto::admin::{GrantPrivilegeRequest, ListPrivilegesRequest, RevokePrivilegeRequest};

use crate::client::Client;
use crate::error::Error;
use crate::retry::Class;

/// A right to administer the cluster. No privilege allows a user to write keys, or to change users, roles or members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Privilege {
    /// Reads the doctor's findings, the status of backups, and usage. It reveals the names and sizes of keys, but no values.
    Monitor,
    /// Compacts, defragments, disarms the NOSPACE alarm, and moves the leader.
    Maintain,
    /// Takes snapshots and starts backups. A snapshot reveals all data, including the hashes of passwords.
    Backup,
}

impl Privilege {
    /// The name on the command line and in requests: `monitor`, `maintain` or `backup`.
    pub fn name(self) -> &'static str {
        match self {
            Privilege::Monitor => "monitor",
            Privilege::Maintain => "maintain",
            Privilege::Backup => "backup",
        }
    }

    /// The privilege with this name.
    pub fn from_name(name: &str) -> Option<Privilege> {
        let all = [Privilege::Monitor, Privilege::Maintain, Privilege::Backup];
        all.into_iter().find(|privilege| privilege.name() == name)
    }
}

impl fmt::Display for Privilege {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Privileges of roles. An etcd, and a kvorum before 0.5.0, answers with the code `Unimplemented`.
///
/// ```no_run
/// # async fn example(root: kvorum_client::Client) -> Result<(), kvorum_client::Error> {
/// use kvorum_client::Privilege;
///
/// root.role_add("nightly").await?;
/// root.role_grant_privilege("nightly", Privilege::Backup).await?;
/// assert_eq!(root.privileges().await?["nightly"], [Privilege::Backup]);
/// # Ok(())
/// # }
/// ```
impl Client {
    /// Gives a privilege to a role, which needs the role `root`. It is no error if the role has the privilege already.
    ///
    /// The first grant in a cluster raises the cluster version, so all members must be running version 0.5.0 or newer.
    pub async fn role_grant_privilege(
        &self,
        role: impl Into<String>,
        privilege: Privilege,
    ) -> Result<(), Error> {
        let request = GrantPrivilegeRequest { role: role.into(), privilege: privilege.to_string() };
        let granting =
            self.unary(Class::Once, PrivilegesClient::new, PrivilegesClient::grant, request);
        granting.await.map(drop)
    }

    /// Takes a privilege from a role, which needs the role `root`. Fails if the role does not have the privilege.
    pub async fn role_revoke_privilege(
        &self,
        role: impl Into<String>,
        privilege: Privilege,
    ) -> Result<(), Error> {
        let request =
            RevokePrivilegeRequest { role: role.into(), privilege: privilege.to_string() };
        let revoking =
            self.unary(Class::Once, PrivilegesClient::new, PrivilegesClient::revoke, request);
        revoking.await.map(drop)
    }

    /// Returns the privileges of each role that has any. A user without the role `root` gets only its own roles. Privileges that
    /// this version of the client does not know are left out.
    pub async fn privileges(&self) -> Result<BTreeMap<String, Vec<Privilege>>, Error> {
        let request = ListPrivilegesRequest {};
        let listing =
            self.unary(Class::Repeatable, PrivilegesClient::new, PrivilegesClient::list, request);
        let known =
            |names: &[String]| names.iter().filter_map(|name| Privilege::from_name(name)).collect();
        let roles = listing.await?.roles.into_iter();
        Ok(roles.map(|listed| (listed.role, known(&listed.privileges))).collect())
    }
}
