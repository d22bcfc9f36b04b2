//! The flags of a member's start, right or wrong, and the identity that follows from them and from its disk.

use std::io;
use std::path::Path;
use std::time::Duration;

use futures_util::FutureExt;
use kvorum_consensus::{Discovery, Identity, IdentityError, InitialMember, identify};
use kvorum_proto::peer::{DiscoverReply, DiscoveredMember};
use kvorum_types::{ClusterId, MemberId};
use openraft_rt::AsyncRuntime;
use tokio::sync::oneshot;

use super::disk_layout::{DATA_DIR, WAL_DIR};
use super::{CLUSTER, World};
use crate::runtime::SimRuntime;
use crate::workload::connection::ClientWorld;

/// The time limit for a peer's member list.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The time after which a member is started again that no peer has given a list.
const RESTART_DELAY: Duration = Duration::from_millis(500);

/// The URLs at which other members reach a member.
pub(super) fn peer_urls(id: MemberId) -> Vec<String> {
    vec![format!("http://m{}:2380", id.0)]
}

/// The error of a member that the cluster does not list.
#[derive(Debug)]
pub(super) struct NotListed;

/// The peers of a member, as its operator lists them: all other machines.
struct Machines<'a> {
    world: &'a World,
    me: MemberId,
}

impl Discovery for Machines<'_> {
    type Error = NotListed;

    fn check_list(&self) -> Result<(), NotListed> {
        Ok(())
    }

    fn peer_urls(&self) -> Vec<String> {
        self.world.members().into_iter().filter(|id| *id != self.me).flat_map(peer_urls).collect()
    }

    async fn ask(&self, url: &str) -> io::Result<DiscoverReply> {
        let peer = self.world.members().into_iter().find(|id| peer_urls(*id) == [url]);
        let peer = peer.ok_or(io::ErrorKind::HostUnreachable)?;
        let asking = async {
            let member = self.world.reach((self.me, peer)).await?;
            let (reply, replied) = oneshot::channel();
            self.world.spawn_on(
                peer,
                async move { drop(reply.send(member.discovery_reply().await)) }.boxed(),
            );
            replied.await.map_err(io::Error::other)
        };
        SimRuntime::timeout(DISCOVERY_TIMEOUT, asking.boxed())
            .await
            .map_err(|_| io::ErrorKind::TimedOut)?
    }

    fn find_self<'a>(
        &self,
        members: &'a [DiscoveredMember],
    ) -> Result<&'a DiscoveredMember, NotListed> {
        members.iter().find(|member| member.peer_urls == peer_urls(self.me)).ok_or(NotListed)
    }
}

impl World {
    /// The identity of a starting member. One that finds no peer ends, and is started again until it does.
    pub(super) async fn identify(
        &self,
        id: MemberId,
    ) -> Result<Identity, IdentityError<NotListed>> {
        let dirs = (Path::new(DATA_DIR), Path::new(WAL_DIR));
        let disk = self.on_disk(id, Clone::clone).ok_or(IdentityError::List(NotListed))?;
        loop {
            match identify(&disk, dirs, self.configured(id), &Machines { world: self, me: id })
                .await
            {
                Err(IdentityError::NoAnswer(_)) => SimRuntime::sleep(RESTART_DELAY).await,
                found => return found,
            }
        }
    }

    /// The identity by a member's flags. The list of one that was added gives another cluster id than the first list.
    fn configured(&self, id: MemberId) -> Identity {
        let first_count = self.profile().member_count;
        let is_first = id.0 <= first_count;
        let (cluster, ids) = match is_first {
            true => (CLUSTER, (1..=first_count).map(MemberId).collect()),
            false => (ClusterId(CLUSTER.0 + id.0), vec![MemberId(1), id]),
        };
        let listed = |id: MemberId| InitialMember {
            id,
            name: format!("m{}", id.0),
            peer_urls: peer_urls(id),
        };
        let has_wrong_flags = self.state().nodes.get(&id).is_some_and(|node| node.has_wrong_flags);
        let initial_members = ids.into_iter().map(listed).collect();
        Identity { cluster, member: id, initial_members, initialise: is_first != has_wrong_flags }
    }

    /// Starts a member anew with the other value of `--initial-cluster-state`, and after `time` with the right one.
    pub async fn start_with_wrong_flags(&self, id: MemberId, time: Duration) {
        self.note_fault("wrong flags", format_args!("{id} for {time:?}"));
        self.restart_with_flags(id, true);
        self.sleep(time).await;
        self.restart_with_flags(id, false);
    }

    pub(super) fn restart_with_flags(&self, id: MemberId, are_wrong: bool) {
        self.kill(id);
        self.change_node(id, |node| node.has_wrong_flags = are_wrong);
        self.start(id);
    }
}
