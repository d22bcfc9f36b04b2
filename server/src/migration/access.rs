//! The addresses and credentials with which a migration reaches a running cluster.

use std::fmt;

use crate::config::{ServerUrl, TlsSettings};

/// A running cluster and the way to reach it.
#[derive(Clone, Debug)]
pub(crate) struct SourceSettings {
    /// The client URLs of its members.
    pub(crate) endpoints: Vec<ServerUrl>,
    /// The certificates for `https` URLs.
    pub(crate) tls: TlsSettings,
    /// The user, who needs the role `root`. `None`: there are no users, or a certificate names one.
    pub(crate) user: Option<SourceUser>,
}

/// A user with a password.
#[derive(Clone, Eq, PartialEq)]
pub(crate) struct SourceUser {
    /// The name.
    pub(crate) name: String,
    /// The password in clear text.
    pub(crate) password: String,
}

impl fmt::Debug for SourceUser {
    /// Leaves the password out.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SourceUser").field("name", &self.name).finish_non_exhaustive()
    }
}
