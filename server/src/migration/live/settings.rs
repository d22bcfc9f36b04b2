//! The settings of a live migration in either direction, and the requests that a running one answers.

use std::path::PathBuf;

use crate::config::{MemberConfig, ServerUrl};
use crate::migration::access::SourceSettings;

/// The settings of a migration from a running etcd.
#[derive(Clone, Debug)]
pub(crate) struct LiveSettings {
    /// The running etcd.
    pub(crate) source: SourceSettings,
    /// All settings of the new member, which serves after it has taken over.
    pub(crate) member: Box<MemberConfig>,
}

/// A request to a running `kvorum migrate`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct FollowRequest {
    /// The data directory of the new member.
    pub(crate) data_dir: PathBuf,
    /// The requested action.
    pub(crate) action: FollowAction,
    /// Takes over although clients may still use the etcd.
    pub(crate) is_forced: bool,
    /// The shell command that stops the etcd during a take-over.
    pub(crate) stop_etcd: Option<String>,
}

/// An action of a running `kvorum migrate`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum FollowAction {
    /// Say how far it is.
    Status,
    /// Stop the writes of the etcd, and begin to serve.
    TakeOver,
}

/// The settings of a migration back to etcd.
#[derive(Clone, Debug)]
pub(crate) struct BackSettings {
    /// The running kvorum.
    pub(crate) source: SourceSettings,
    /// The destination of its data.
    pub(crate) target: BackTarget,
    /// Lets an etcd take over as soon as it has everything. Otherwise it waits until the operator presses Enter.
    pub(crate) is_ready_at_once: bool,
    /// Lets an etcd take over although a member of the kvorum cannot pass requests on to it.
    pub(crate) is_forced: bool,
}

/// The destination of the data of a kvorum.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum BackTarget {
    /// A file for `etcdutl snapshot restore`, with everything up to the last write.
    File(PathBuf),
    /// A file for an etcd that is to replicate the kvorum, which continues to accept writes.
    Copy(PathBuf),
    /// The client URLs of an etcd that was restored from an earlier backup.
    Etcd(Vec<ServerUrl>),
}
