//! Members in the simulation's world, as the tests' scripts see them.

pub mod files;
mod gate;
mod keys;
mod leases;
mod members;
mod network;
mod node;
mod pipe;
mod script;

use std::time::Duration;

use bytes::Bytes;
use kvorum_consensus::{InitialMember, ProposeError, Settings, TransferError};
use kvorum_disk::FaultyDisk;
use kvorum_machine::Reply;
use kvorum_mvcc::Read;
use kvorum_proto::entry::CommandKind;
use kvorum_proto::wire::{LeaseGrantRequest, LeaseRevokeRequest, PutRequest};
use kvorum_types::{ClusterId, MemberId};
use prost::Message;

pub use kvorum_simulation::runtime::JoinHandle;
pub use kvorum_simulation::world::{Blocked, SimMember};

pub use self::files::files_in;
pub use self::gate::Gate;
pub use self::keys::noise;
pub use self::leases::Leases;
pub use self::members::{NOT_STRICT, STRICT, add, announce, peer_url, remove};
pub use self::network::{Network, body_of, is_offer};
pub use self::node::Node;
pub use self::pipe::Pipe;
pub use self::script::{
    PATIENCE, PlannedFault, block_until, eventually, now, pause, simulate, sleep, spawn, timeout,
};

pub const CLUSTER: ClusterId = ClusterId(0xc1);

/// The settings for a test's members.
#[derive(Clone)]
pub struct Plan {
    pub member_count: u64,
    pub catchup_entries: u64,
    pub checkpoint_bytes: u64,
    pub segment_bytes: u64,
    pub tail_bytes: usize,
    /// With a reserve, each member watches its disk as in a server.
    pub reserve_bytes: u64,
    pub mvcc: kvorum_mvcc::Config,
    pub has_witness: bool,
    pub witness_url: &'static str,
    pub adjust: fn(&mut Settings),
}

impl Plan {
    pub fn members(member_count: u64) -> Plan {
        Plan {
            member_count,
            catchup_entries: 5_000,
            checkpoint_bytes: 256 << 20,
            segment_bytes: 1 << 20,
            tail_bytes: 32 << 20,
            reserve_bytes: 0,
            mvcc: kvorum_mvcc::Config::default(),
            has_witness: false,
            witness_url: "",
            adjust: |_| {},
        }
    }

    /// Settings for a small log, which is soon purged.
    pub fn small_log(member_count: u64) -> Plan {
        Plan {
            catchup_entries: 4,
            checkpoint_bytes: 64 << 10,
            segment_bytes: 64 << 10,
            tail_bytes: 64 << 10,
            ..Plan::members(member_count)
        }
    }

    /// The sizes of the server's `--profile small`, divided by `scale`.
    pub fn small_profile(member_count: u64, scale: u64) -> Plan {
        let bytes = |full: u64| usize::try_from(full / scale).expect("it is small");
        Plan {
            checkpoint_bytes: (32 << 20) / scale,
            segment_bytes: (4 << 20) / scale,
            tail_bytes: bytes(4 << 20),
            reserve_bytes: (16 << 20) / scale,
            mvcc: kvorum_mvcc::Config {
                block_bytes: bytes(64 << 10),
                batch_bytes: bytes(64 << 10),
                segment_bytes: 128 * bytes(64 << 10) as u64,
                tail_bytes_max: bytes(8 << 20),
                tombstone_bytes_min: (1 << 20) / scale,
                ..kvorum_mvcc::Config::default()
            },
            ..Plan::members(member_count)
        }
    }

    fn wal(&self, defaults: &kvorum_wal::Options) -> kvorum_wal::Options {
        let Plan { segment_bytes, tail_bytes, reserve_bytes: left_bytes, .. } = *self;
        kvorum_wal::Options { segment_bytes, tail_bytes, left_bytes, ..defaults.clone() }
    }

    fn settings(&self, id: MemberId) -> Settings {
        let initial = (1..=self.member_count).map(|number| InitialMember {
            id: MemberId(number),
            name: format!("m{number}"),
            peer_urls: vec![format!("http://m{number}:2380")],
        });
        let mut settings = Settings::new(id, CLUSTER, initial.collect());
        settings.heartbeat_interval = Duration::from_millis(40);
        settings.election_timeout = Duration::from_millis(400);
        // Members count as healthy as soon as they answer, unless a test says otherwise.
        settings.health_interval = Duration::ZERO;
        settings.catchup_entries = self.catchup_entries;
        settings.checkpoint_bytes = self.checkpoint_bytes;
        settings.left_bytes = self.reserve_bytes;
        // Members beyond the initial number join the existing cluster.
        settings.initialise = id.0 <= self.member_count;
        (self.adjust)(&mut settings);
        settings
    }
}

/// Reads a key from what a member has applied.
pub fn get_here(member: &SimMember, key: &str) -> Option<String> {
    let view = member.reader().store().view();
    let record = view.get(key.as_bytes(), 0).expect("a read of the present")?;
    Some(String::from_utf8(record.value().to_vec()).expect("values are text"))
}

fn put_request(key: &str, value: &str) -> Bytes {
    let request = PutRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Bytes::copy_from_slice(value.as_bytes()),
        ..PutRequest::default()
    };
    Bytes::from(request.encode_to_vec())
}

/// Puts a key that is bound to a lease.
pub async fn put_leased(member: &SimMember, key: &str, lease: i64) -> Result<(), ProposeError> {
    let request =
        PutRequest { key: Bytes::copy_from_slice(key.as_bytes()), lease, ..PutRequest::default() };
    member.propose(CommandKind::Put, request.encode_to_vec().into()).await.map(drop)
}

/// Grants a lease.
pub async fn grant(member: &SimMember, id: i64, ttl: i64) -> Result<(), ProposeError> {
    let request = LeaseGrantRequest { id, ttl }.encode_to_vec();
    match member.propose(CommandKind::LeaseGrant, request.into()).await? {
        Reply::LeaseGrant(response) => {
            assert_eq!((response.id, response.ttl), (id, ttl));
            Ok(())
        }
        other => panic!("another reply than to a grant: {other:?}"),
    }
}

/// Revokes a lease.
pub async fn revoke(member: &SimMember, id: i64) -> Result<(), ProposeError> {
    let request = LeaseRevokeRequest { id }.encode_to_vec();
    member.propose(CommandKind::LeaseRevoke, request.into()).await.map(drop)
}

/// Puts a key, and returns the revision.
pub async fn put(member: &SimMember, key: &str, value: &str) -> Result<i64, ProposeError> {
    let reply = member.propose(CommandKind::Put, put_request(key, value)).await?;
    match reply {
        Reply::Put(response) => Ok(response.header.map_or(0, |header| header.revision)),
        other => panic!("another reply than to a put: {other:?}"),
    }
}

/// Several members and the network between them.
pub struct Cluster {
    pub plan: Plan,
    pub network: Network,
    pub nodes: Vec<Node>,
}

impl Cluster {
    /// Starts all members on new disks and waits for a leader.
    pub async fn start(plan: Plan) -> Cluster {
        let member_count = plan.member_count;
        Cluster::start_some(plan, member_count).await
    }

    /// Starts only the first `count` members.
    pub async fn start_some(plan: Plan, count: u64) -> Cluster {
        let network = Network::default();
        let mut nodes = Vec::new();
        for number in 1..=count {
            let node = Node::start(&plan, MemberId(number), &network, FaultyDisk::new()).await;
            nodes.push(node.expect("a new member starts"));
        }
        let cluster = Cluster { plan, network, nodes };
        cluster.leader().await;
        cluster
    }

    /// Waits until every running member has taken a write and answered a linearizable read.
    pub async fn all_serve(&self) {
        for node in &self.nodes {
            let serving = async {
                while node.put("served", "1").await.is_err()
                    || node.member.read_barrier().await.is_err()
                {
                    sleep(Duration::from_millis(20)).await;
                }
            };
            let served = timeout(PATIENCE, serving).await;
            assert!(served.is_ok(), "member {} does not serve", node.id);
        }
    }

    pub fn ids(&self) -> Vec<MemberId> {
        (1..=self.plan.member_count).map(MemberId).collect()
    }

    /// Waits until all running members agree on a leader that runs.
    pub async fn leader(&self) -> MemberId {
        let mut leader = None;
        eventually("a leader", || {
            let leaders = self.nodes.iter().map(|node| node.member.status().leader);
            let mut leaders = leaders.collect::<Vec<_>>();
            leaders.dedup();
            leader = match leaders[..] {
                [Some(only)] if self.nodes.iter().any(|node| node.id == only) => Some(only),
                _ => None,
            };
            leader.is_some()
        })
        .await;
        leader.expect("it was just found")
    }

    /// Moves the leadership to another member, as soon as one can take it. Returns that member.
    pub async fn change_leader(&self) -> MemberId {
        let old = self.leader().await;
        let moving = async {
            loop {
                match self.node(old).member.transfer_leadership(None).await {
                    Err(TransferError::BadTransferee) => pause().await,
                    moved => return moved.expect("a transfer"),
                }
            }
        };
        timeout(PATIENCE, moving).await.expect("a member can take over");
        let new = self.leader().await;
        assert_ne!(new, old);
        new
    }

    pub fn node(&self, id: MemberId) -> &Node {
        self.nodes.iter().find(|node| node.id == id).expect("the member runs")
    }

    /// Any member other than `id`.
    pub fn other_than(&self, id: MemberId) -> &Node {
        self.nodes.iter().find(|node| node.id != id).expect("there are two")
    }

    /// The third member of three.
    pub fn third(&self, one: MemberId, other: MemberId) -> MemberId {
        let third = self.nodes.iter().find(|node| ![one, other].contains(&node.id));
        third.expect("there are three").id
    }

    pub fn take(&mut self, id: MemberId) -> Node {
        let at = self.nodes.iter().position(|node| node.id == id).expect("the member runs");
        self.nodes.remove(at)
    }

    pub async fn restart(&mut self, id: MemberId, disk: FaultyDisk) {
        let node = Node::start(&self.plan, id, &self.network, disk).await;
        self.nodes.push(node.expect("a member starts again"));
        self.nodes.sort_by_key(|node| node.id);
    }

    /// Advances the clocks of all running members.
    pub fn leap_all(&self, time: Duration) {
        self.nodes.iter().for_each(|node| node.leap(time));
    }

    pub async fn stop(self) {
        for node in self.nodes {
            node.stop().await;
        }
    }
}
