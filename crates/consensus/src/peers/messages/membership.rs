//! The encoding of the Raft membership in log entries, checkpoints and snapshot headers, drawn in
//! `docs/formats/peer.md`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvorum_machine::MemberSeed;
use kvorum_policy::witness::WITNESS;
use kvorum_proto::peer;
use kvorum_types::MemberId;
use kvorum_witness::WitnessId;
use prost::Message;

use super::types::{Membership, Node};
use crate::environment::InitialMember;

/// The reason why bytes are not a valid encoded membership.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MembershipError {
    #[error("cannot decode the membership: {0}")]
    Decode(#[from] prost::DecodeError),
    #[error("the membership has no voters")]
    NoVoters,
    #[error("the membership has a voter that is not a member")]
    UnknownVoter,
}

pub(crate) fn encode(membership: &Membership) -> Bytes {
    let voters = |ids: &BTreeSet<u64>| peer::Voters { ids: ids.iter().copied().collect() };
    let node = |(id, node): (&u64, &Node)| peer::Node {
        id: *id,
        peer_urls: node.peer_urls.clone(),
        name: node.name.clone(),
    };
    let encoded = peer::Membership {
        configs: membership.get_joint_config().iter().map(voters).collect(),
        nodes: membership.nodes().map(node).collect(),
        is_attempt: is_attempt(membership),
    };
    Bytes::from(encoded.encode_to_vec())
}

pub(crate) fn decode(bytes: Bytes) -> Result<Membership, MembershipError> {
    let decoded = peer::Membership::decode(bytes)?;
    let lacks_members = |config: &peer::Voters| config.ids.iter().all(|id| *id == WITNESS.0);
    if decoded.configs.is_empty() || decoded.configs.iter().any(lacks_members) {
        return Err(MembershipError::NoVoters);
    }
    let configs = decoded.configs.into_iter().map(|it| BTreeSet::from_iter(it.ids)).collect();
    let is_in_attempt = decoded.is_attempt;
    let node = |peer::Node { id, peer_urls, name }| (id, Node { peer_urls, name, is_in_attempt });
    let nodes: BTreeMap<u64, Node> = decoded.nodes.into_iter().map(node).collect();
    Membership::new(configs, nodes).map_err(|_| MembershipError::UnknownVoter)
}

/// The nodes of a new cluster's first configuration.
pub(crate) fn initial_nodes(members: &[InitialMember]) -> BTreeMap<u64, Node> {
    let node = |it: &InitialMember| Node {
        peer_urls: it.peer_urls.clone(),
        name: it.name.clone(),
        is_in_attempt: false,
    };
    members.iter().map(|member| (member.id.0, node(member))).collect()
}

/// True for the membership of an automatic restore that has not served yet.
pub(crate) fn is_attempt(membership: &Membership) -> bool {
    membership.nodes().any(|(_, node)| node.is_in_attempt)
}

/// Marks the nodes of a membership as those of an attempt, or of an ordinary cluster.
pub(crate) fn set_attempt(nodes: &mut BTreeMap<u64, Node>, is_attempt: bool) {
    nodes.values_mut().for_each(|node| node.is_in_attempt = is_attempt);
}

/// The voters and learners, without the witness.
pub(crate) fn members(membership: &Membership) -> impl Iterator<Item = (&u64, &Node)> {
    membership.nodes().filter(|(id, _)| **id != WITNESS.0)
}

/// The voters, without the witness.
pub(crate) fn voters(membership: &Membership) -> impl Iterator<Item = MemberId> {
    membership.voter_ids().map(MemberId).filter(|id| *id != WITNESS)
}

/// The id of the witness's record, if there is a witness.
pub(crate) fn witness(membership: &Membership) -> Option<WitnessId> {
    WitnessId::parse(&membership.get_node(&WITNESS.0)?.name)
}

/// The members in the state machine's form: everyone who is not a voter is marked as a learner.
pub(crate) fn seeds(membership: &Membership) -> Vec<MemberSeed> {
    let voters = membership.voter_ids().collect::<BTreeSet<u64>>();
    members(membership)
        .map(|(id, node)| MemberSeed {
            id: MemberId(*id),
            name: node.name.clone(),
            peer_urls: node.peer_urls.clone(),
            is_learner: !voters.contains(id),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str) -> Node {
        Node {
            peer_urls: vec![format!("http://{name}:2380")],
            name: name.to_owned(),
            is_in_attempt: false,
        }
    }

    #[test]
    fn a_membership_survives_its_encoding() {
        let configs = vec![BTreeSet::from([1, 2]), BTreeSet::from([2, 3])];
        let nodes =
            BTreeMap::from([(1, node("a")), (2, node("b")), (3, node("c")), (9, node("d"))]);
        let membership = Membership::new(configs, nodes).expect("every voter is a member");
        let decoded = decode(encode(&membership)).expect("what was encoded decodes");
        assert_eq!(decoded, membership);
        let seeds = seeds(&decoded);
        assert_eq!(seeds.len(), 4);
        assert_eq!(seeds.iter().filter(|seed| seed.is_learner).count(), 1);
    }

    #[test]
    fn only_the_membership_of_an_attempt_has_a_field_that_older_versions_lack() {
        let encoded = |is_attempt| {
            let mut nodes = BTreeMap::from([(1, Node::default())]);
            set_attempt(&mut nodes, is_attempt);
            encode(&Membership::new(vec![BTreeSet::from([1])], nodes).unwrap())
        };
        let ordinary = [0x0a, 3, 0x0a, 1, 1, 0x12, 2, 0x08, 1];
        assert_eq!(encoded(false), &ordinary[..]);
        assert_eq!(encoded(true), [&ordinary[..], &[0x18, 1]].concat());
        assert!(is_attempt(&decode(encoded(true)).unwrap()));
    }

    #[test]
    fn invalid_memberships_are_refused() {
        assert!(matches!(decode(Bytes::from_static(&[0xff])), Err(MembershipError::Decode(_))));
        assert!(matches!(decode(Bytes::new()), Err(MembershipError::NoVoters)));
        let stranger =
            peer::Membership { configs: vec![peer::Voters { ids: vec![7] }], ..Default::default() };
        let bytes = Bytes::from(stranger.encode_to_vec());
        assert!(matches!(decode(bytes), Err(MembershipError::UnknownVoter)));
    }
}
