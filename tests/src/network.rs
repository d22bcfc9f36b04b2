//! Faults of the proxies in front of the members' peer ports: cuts in one direction or both, and delays.

use std::time::Duration;

use crate::cluster::Cluster;
use crate::link::Link;

impl Cluster {
    /// Drops everything that peers send to a member. Clients can still reach the member, and it can still reach its
    /// peers, so cut only a follower. The cluster must have been built [`with_links`](crate::ClusterBuilder::with_links).
    pub fn cut(&self, member: usize) {
        self.set_cut(member, true);
    }

    /// Undoes [`Cluster::cut`].
    pub fn reconnect(&self, member: usize) {
        self.set_cut(member, false);
    }

    /// Closes a member's peer port, or opens it again. The connections that the member opens work in both directions. The
    /// cluster must have been built [`with_links`](crate::ClusterBuilder::with_links).
    pub fn set_peer_port_closed(&self, member: usize, is_closed: bool) {
        self.link(member).set_cut(is_closed);
    }

    fn set_cut(&self, member: usize, is_cut: bool) {
        for other in (0..self.len()).filter(|other| *other != member) {
            self.link(other).set_cut_offers(self.link(member), is_cut);
        }
        self.link(member).set_cut(is_cut);
    }

    /// Cuts a member and its peers off from each other, in both directions. This also works for a leader. Clients can
    /// still reach the member. The cluster must have been built [`with_links`](crate::ClusterBuilder::with_links).
    pub async fn isolate(&self, member: usize) {
        self.set_isolated(member, true).await;
    }

    /// Undoes [`Cluster::isolate`].
    pub async fn rejoin(&self, member: usize) {
        self.set_isolated(member, false).await;
    }

    async fn set_isolated(&self, member: usize, is_isolated: bool) {
        let status = self.endpoint(member).status().await.expect("the member says who it is");
        let id = status.header.map_or(0, |header| header.member_id);
        self.link(member).set_cut(is_isolated);
        for other in (0..self.len()).filter(|other| *other != member) {
            self.link(other).set_cut_from(id, is_isolated);
        }
    }

    /// Holds up a member's replies to its peers. The cluster must have been built
    /// [`with_links`](crate::ClusterBuilder::with_links).
    pub fn delay_replies(&self, member: usize, delay: Duration) {
        self.link(member).set_delay(delay);
    }

    fn link(&self, member: usize) -> &Link {
        self.rig(member).link()
    }
}
