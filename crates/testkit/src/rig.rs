//! The two traits through which kvorum's own tests add to a member what only they need.

use std::any::Any;
use std::collections::BTreeSet;
use std::path::Path;

use kvorum_server::Builder;

/// The equipment around one member, which outlives its restarts.
pub trait Rig: Any + Send + Sync {
    /// The port of a proxy through which peers reach the member, if it has one.
    fn proxy_port(&self) -> Option<u16>;

    /// Changes the settings of a member that starts in the test's process.
    fn configure(&self, builder: Builder) -> Builder;

    /// Starts the member as a process with these flags. `None` if it runs in the test's process.
    fn spawn(&self, flags: Vec<String>, log: &Path) -> Option<Box<dyn MemberProcess>>;

    /// Cuts a member that is a process off from exactly the peers with these ids.
    fn partition(&self, peers: BTreeSet<u64>);
}

/// A member that runs as a process of its own. Dropping it kills the process.
pub trait MemberProcess: Any + Send + Sync {
    /// Freezes the process.
    fn pause(&self);

    /// Lets a paused process continue.
    fn resume(&self);

    /// Shuts the process down gracefully. Panics if it exits with an error.
    fn stop(&mut self);

    /// Waits until the process has exited by itself, and returns the end of its log.
    fn wait_stopped(&mut self) -> String;
}
