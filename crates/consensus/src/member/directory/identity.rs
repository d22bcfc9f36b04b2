//! Decides under which ids a member starts.
//!
//! | log | cluster state in the flags | ids |
//! |---|---|---|
//! | used | any | of the log |
//! | none or unused | new | from the flags |
//! | none or unused | existing | from the peers: the member finds itself in their list |
//! | unused, left by a join | new, or the peers give none | of the log |
//!
//! Nothing here lets a member vote. One with an unused log is admitted by its peers under any of these ids (`admission`).
//!
//! # Joining without a leader
//!
//! A peer with a leader confirms its list. If none has one, the newest list counts, and only for a member that has a vote in
//! it: the cluster may need that vote to elect a leader. Any other member can wait.

use std::io;
use std::path::Path;

use futures_util::stream::{FuturesUnordered, StreamExt};
use kvorum_disk::Disk;
use kvorum_proto::peer::{DiscoverReply, DiscoveredMember};
use kvorum_types::{ClusterId, MemberId};
use tracing::info;

use super::{peer_list, wal_location};
use crate::environment::InitialMember;
use crate::peers::messages::codec;

/// The ids of a member and its cluster, and its initial peer list.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Identity {
    /// The id of the cluster.
    pub cluster: ClusterId,
    /// The id of the member.
    pub member: MemberId,
    /// See [`Settings::initial_members`](crate::Settings::initial_members).
    pub initial_members: Vec<InitialMember>,
    /// True for a member that bootstraps the cluster.
    pub initialise: bool,
}

/// The operator's list of members, and the way to ask them before this member has an id.
pub trait Discovery: Sync {
    /// The error of a list that is wrong.
    type Error: Send;

    /// Checks that the list suits a first start.
    fn check_list(&self) -> Result<(), Self::Error>;

    /// The peer URLs of the other members in the list.
    fn peer_urls(&self) -> Vec<String>;

    /// Asks the member at one of these URLs for the members of its cluster.
    fn ask(&self, url: &str) -> impl Future<Output = io::Result<DiscoverReply>> + Send;

    /// Checks the operator's list against the members of a cluster, and finds this member among them.
    fn find_self<'a>(
        &self,
        members: &'a [DiscoveredMember],
    ) -> Result<&'a DiscoveredMember, Self::Error>;
}

/// Reasons why a member has no identity.
#[derive(Debug)]
pub enum IdentityError<E> {
    /// The log cannot be read.
    Log(kvorum_wal::OpenError),
    /// The operator's list is wrong.
    List(E),
    /// No peer gave a usable answer. Holds the failure of each URL.
    NoAnswer(Vec<String>),
    /// The member has run before under this id, and its log is gone.
    Started(MemberId),
}

/// Decides the identity of the member with these directories. `configured` is the one by its flags, which ask for a bootstrap
/// or a join by [`Identity::initialise`]. Changes no file.
pub async fn identify<D: Discovery>(
    disk: &dyn Disk,
    member_dir: &Path,
    wal_dir: &Path,
    configured: Identity,
    discovery: &D,
) -> Result<Identity, IdentityError<D::Error>> {
    wal_location::check(disk, member_dir, wal_dir).map_err(IdentityError::Log)?;
    let stored = kvorum_wal::identity(disk, wal_dir).map_err(IdentityError::Log)?;
    let stored = stored.map(|kvorum_wal::Identity { cluster, member, .. }| {
        let is_configured = (cluster, member) == (configured.cluster, configured.member);
        let joined = Identity { cluster, member, initial_members: Vec::new(), initialise: false };
        if is_configured { configured.clone() } else { joined }
    });
    let is_unused = kvorum_wal::is_unused(disk, wal_dir).map_err(IdentityError::Log)?;
    let joined = match stored {
        Some(stored) if !is_unused => {
            info!(cluster = %stored.cluster, member = %stored.member, "starting a member that has a log");
            return Ok(stored);
        }
        Some(stored) => {
            // An unused log binds the member to its ids only if a join assigned them. Otherwise the flags decide again.
            peer_list::is_saved(disk, member_dir).map_err(IdentityError::Log)?.then_some(stored)
        }
        None => None,
    };
    if configured.initialise && joined.is_none() {
        discovery.check_list().map_err(IdentityError::List)?;
        let Identity { cluster, member, .. } = configured;
        info!(%cluster, %member, "starting a member of a new cluster");
        return Ok(configured);
    }
    let found = match joined {
        Some(joined) if configured.initialise => joined,
        Some(joined) => join(discovery).await.unwrap_or(joined),
        None => join(discovery).await?,
    };
    info!(cluster = %found.cluster, member = %found.member, "joining a cluster");
    Ok(found)
}

/// Asks all listed peers at once, and takes the first list that a leader has confirmed.
async fn join<D: Discovery>(discovery: &D) -> Result<Identity, IdentityError<D::Error>> {
    discovery.check_list().map_err(IdentityError::List)?;
    let ask = |url: String| async move {
        let answer = discovery.ask(&url).await;
        (url, answer)
    };
    let mut answers: FuturesUnordered<_> = discovery.peer_urls().into_iter().map(ask).collect();
    let mut unconfirmed = Vec::new();
    let mut reasons = Vec::new();
    while let Some((url, answer)) = answers.next().await {
        match answer {
            Err(error) => reasons.push(format!("{url}: {error}")),
            Ok(reply) if reply.members.is_empty() => {
                reasons.push(format!("{url}: it has no member list yet"));
            }
            Ok(reply) if reply.certain => {
                let own = discovery.find_self(&reply.members).map_err(IdentityError::List)?;
                return identity_of(own, &reply);
            }
            Ok(reply) => {
                reasons.push(format!("{url}: it has no leader to confirm the list"));
                unconfirmed.push(reply);
            }
        }
    }
    // No peer has a leader. A voter still joins, because the cluster may need its vote to elect one.
    let newest =
        unconfirmed.iter().max_by_key(|it| it.configuration_at.map(codec::position_from_wire));
    if let Some(reply) = newest
        && let Ok(own) = discovery.find_self(&reply.members)
        && (own.has_vote || own.has_log)
    {
        return identity_of(own, reply);
    }
    reasons.sort();
    Err(IdentityError::NoAnswer(reasons))
}

fn identity_of<E>(
    own: &DiscoveredMember,
    reply: &DiscoverReply,
) -> Result<Identity, IdentityError<E>> {
    let cluster = ClusterId(reply.cluster_id);
    let member = MemberId(own.id);
    // A member that has run before may have voted. Without its log it could vote twice in one term.
    if own.has_log || !own.client_urls.is_empty() {
        return Err(IdentityError::Started(member));
    }
    let members = reply.members.iter().map(|member| InitialMember {
        id: MemberId(member.id),
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
    });
    Ok(Identity { cluster, member, initial_members: members.collect(), initialise: false })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;
    use kvorum_disk::FaultyDisk;

    use super::*;

    struct NoPeers;

    impl Discovery for NoPeers {
        type Error = ();

        fn check_list(&self) -> Result<(), ()> {
            Ok(())
        }

        fn peer_urls(&self) -> Vec<String> {
            Vec::new()
        }

        async fn ask(&self, _: &str) -> io::Result<DiscoverReply> {
            Err(io::ErrorKind::ConnectionRefused.into())
        }

        fn find_self<'a>(&self, _: &'a [DiscoveredMember]) -> Result<&'a DiscoveredMember, ()> {
            Err(())
        }
    }

    #[test]
    fn no_error_of_the_disk_makes_a_member_that_has_joined_bootstrap() {
        let member_dir = Path::new("/member");
        let wal_dir = Path::new("/member/wal");
        let disk = FaultyDisk::new();
        let options = kvorum_wal::Options { segment_bytes: 64 << 10, ..Default::default() };
        kvorum_wal::open(Arc::new(disk.clone()), wal_dir, ClusterId(1), MemberId(1), options)
            .unwrap();
        disk.set_contents(&member_dir.join("joined"), b"").unwrap();
        let cluster = ClusterId(2);
        let member = MemberId(2);
        let flags = Identity { cluster, member, initial_members: Vec::new(), initialise: true };
        for operation in 1.. {
            let disk = disk.fork();
            disk.fail_nth(None, operation, io::ErrorKind::Other);
            let identifying = identify(&disk, member_dir, wal_dir, flags.clone(), &NoPeers);
            let Ok(found) = identifying.now_or_never().unwrap() else { continue };
            assert_eq!(found.member, MemberId(1), "operation {operation}");
            // The fault is still to come if the start has fewer operations.
            if disk.exists(member_dir).is_err() {
                return;
            }
        }
    }
}
