//! The settings of a replacement.

use std::path::PathBuf;

use crate::config::ServerUrl;
use crate::migration::access::SourceUser;

/// The direction of a replacement, and the way to ask the cluster.
#[derive(Clone, Debug)]
pub(crate) struct ReplaceEtcdSettings {
    /// True for the way from kvorum back to etcd.
    pub(crate) is_back: bool,
    /// The systemd unit of etcd, with its suffix.
    pub(crate) unit: String,
    /// Carries the plan out without asking.
    pub(crate) is_confirmed: bool,
    /// Converts nothing: the member gets its data from the hosts that run kvorum.
    pub(crate) joins: bool,
    /// Further URLs of members, for those that cannot be reached at the URLs that they advertise.
    pub(crate) endpoints: Vec<ServerUrl>,
    /// The CA of the members' certificates.
    pub(crate) ca_file: Option<PathBuf>,
    /// The client certificate and its key.
    pub(crate) certificate: Option<(PathBuf, PathBuf)>,
    /// A user with the role `root`.
    pub(crate) user: Option<SourceUser>,
}
