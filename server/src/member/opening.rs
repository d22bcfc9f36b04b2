//! The surroundings of a member that finds its identity and opens its data.

use std::sync::Arc;

use kvorum_disk::Disk;
use kvorum_peer::JoinCredentials;
use kvorum_pool::BufferPool;

use super::dirs::Dirs;
use super::spec::MemberSpec;
use crate::net::certificates::MemberTls;
use crate::net::sockets::Sockets;
use crate::telemetry::metrics::Metrics;

/// All that the consensus member is made of.
pub(super) struct Opening<'a> {
    pub(super) spec: &'a MemberSpec,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dirs: &'a Dirs,
    pub(super) sockets: &'a Sockets,
    pub(super) tls: &'a MemberTls,
    /// None without autopilot.
    pub(super) credentials: Option<Arc<JoinCredentials>>,
    pub(super) metrics: &'a Metrics,
    pub(super) pool: &'a BufferPool,

    /// See [`kvorum_consensus::Settings::left_bytes`].
    pub(super) left_bytes: u64,
}
