//! The flags of a member's start, right or wrong, and the identity that follows from them and from its disk.

use std::io;
use std::path::Path;
use std::time::Duration;

use futures_util::FutureExt;
use kvorum_consensus::{Discovery, Identity, IdentityError, InitialMember, identify};
use kvorum_proto::peer::{DiscoverReply, DiscoveredMember};
use kvorum_types::ClusterId;
use openraft_rt::AsyncRuntime;
use tokio::sync::oneshot;

use super::disk_layout::DATA_DIR;
use super::node::first_url;
use super::{CLUSTER, World};
use crate::machine_id::MachineId;
use crate::runtime::SimRuntime;
use crate::workload::connection::ClientWorld;

/// The time limit for a peer's member list.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The time after which a member is started again that no peer has given a list.
const RESTART_DELAY: Duration = Duration::from_millis(500);

/// The URLs at which other members reach a machine that has not moved.
pub(super) fn peer_urls(id: MachineId) -> Vec<String> {
    vec![first_url(id)]
}

/// The error of a member that the cluster does not list.
#[derive(Debug)]
pub(super) struct NotListed;

/// The peers of a member, as its operator lists them: all other machines.
struct Machines<'a> {
    world: &'a World,
    me: MachineId,
}

impl Discovery for Machines<'_> {
    type Error = NotListed;

    fn check_list(&self) -> Result<(), NotListed> {
        Ok(())
    }

    fn peer_urls(&self) -> Vec<String> {
        self.world.machines().into_iter().filter(|id| *id != self.me).flat_map(peer_urls).collect()
    }

    async fn ask(&self, url: &str) -> io::Result<DiscoverReply> {
        let asking = async {
            let peer = self.world.reach(self.me, url).await?;
            let member = self.world.member(peer).ok_or(io::ErrorKind::ConnectionRefused)?;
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
        id: MachineId,
    ) -> Result<Identity, IdentityError<NotListed>> {
        let wal_dir = self.configured_wal_dir(id);
        let machines = Machines { world: self, me: id };
        let disk = self.on_disk(id, Clone::clone).ok_or(IdentityError::List(NotListed))?;
        loop {
            match identify(&disk, Path::new(DATA_DIR), wal_dir, self.configured(id), &machines)
                .await
            {
                Err(IdentityError::NoAnswer(_)) => SimRuntime::sleep(RESTART_DELAY).await,
                found => return found,
            }
        }
    }

    /// The identity by a member's flags. The list of one that was added gives another cluster id than the first list.
    fn configured(&self, machine: MachineId) -> Identity {
        let id = self.name_of(machine);
        let first_count = self.profile().member_count;
        let is_first = id.0 <= first_count;
        let (cluster, ids) = match is_first {
            true => (CLUSTER, (1..=first_count).map(MachineId).collect()),
            false => (ClusterId(CLUSTER.0 + id.0), vec![MachineId(1), id]),
        };
        let listed = |id: MachineId| InitialMember {
            id: id.assigned_member(),
            name: id.to_string(),
            peer_urls: peer_urls(id),
        };
        let has_wrong_flags = self.node_is(machine, |node| node.has_wrong_flags);
        let must_join = self.node_is(machine, |node| node.must_join);
        let initial_members = ids.into_iter().map(listed).collect();
        let member = id.assigned_member();
        Identity {
            cluster,
            member,
            initial_members,
            initialise: is_first != has_wrong_flags && !must_join,
        }
    }

    /// Starts a member anew with the other value of `--initial-cluster-state`, and after `time` with the right one.
    pub async fn start_with_wrong_flags(&self, id: MachineId, time: Duration) {
        self.note_fault("wrong flags", format_args!("{id} for {time:?}"));
        self.restart_with_flags(id, true);
        self.sleep(time).await;
        self.restart_with_flags(id, false);
    }

    pub(super) fn restart_with_flags(&self, id: MachineId, are_wrong: bool) {
        self.kill(id);
        self.change_node(id, |node| node.has_wrong_flags = are_wrong);
        self.start(id);
    }
}
