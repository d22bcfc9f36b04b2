//! Checks `--initial-cluster` of a joining member against the members of the cluster, as etcd does.
//!
//! The operator has added the member first (`member add`), and lists all members, including this one. The member does not
//! know its id, because the cluster chose it, and finds itself by its peer URLs. It is refused if the two lists differ.

use kvorum_peer::url::have_same_addresses;
use kvorum_proto::peer::DiscoveredMember;
use kvorum_types::MemberId;

use crate::config::{MemberConfig, ServerUrl};

/// Error of a join. The texts begin with etcd's words.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JoinError {
    /// None of the listed members gave a usable answer.
    #[error(
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs: \
         {reasons}"
    )]
    NoAnswer {
        /// The failure of each URL.
        reasons: String,
    },
    /// `--initial-cluster` has more or fewer members than the cluster.
    #[error(
        "error validating peerURLs {members}: member count is unequal: --initial-cluster has {listed_count}, the \
         cluster {count}"
    )]
    CountsDiffer {
        /// The cluster's members.
        members: String,
        /// Number of members in `--initial-cluster`.
        listed_count: usize,
        /// Number of members in the cluster.
        count: usize,
    },
    /// A member of the cluster is missing from `--initial-cluster`.
    #[error(
        "error validating peerURLs {members}: PeerURLs: no match found for existing member ({id}, [{urls}])"
    )]
    NoMatch {
        /// The cluster's members.
        members: String,
        /// The missing member.
        id: MemberId,
        /// Its peer URLs.
        urls: String,
    },
    /// The member has run before, and its log is gone.
    #[error(
        "member {id} has already been started, but its log is gone: remove it from the cluster and add it again. If its \
         volume is not mounted, mount it instead"
    )]
    Started {
        /// The member's id.
        id: MemberId,
    },
}

/// Finds this member in the cluster's member list, and checks that list against `--initial-cluster`.
pub(crate) fn find_self<'a>(
    config: &MemberConfig,
    found: &'a [DiscoveredMember],
) -> Result<&'a DiscoveredMember, JoinError> {
    let listed = config.bootstrap.initial_cluster.members().collect::<Vec<_>>();
    let members = || found.iter().map(describe).collect::<Vec<_>>().join(",");
    if listed.len() != found.len() {
        let listed_count = listed.len();
        let count = found.len();
        return Err(JoinError::CountsDiffer { members: members(), listed_count, count });
    }
    let mut own = None;
    for member in found {
        let matching = listed.iter().find(|(_, urls)| is_at(member, urls));
        let Some((name, _)) = matching else {
            let id = MemberId(member.id);
            let urls = member.peer_urls.join(" ");
            return Err(JoinError::NoMatch { members: members(), id, urls });
        };
        if *name == config.name {
            own = Some(member);
        }
    }
    // There are as many names as members, and no two members share an address, so one of them is this member.
    let Some(own) = own else {
        let urls = config.bootstrap.initial_cluster.urls_of(&config.name).unwrap_or_default();
        let urls = urls.iter().map(ServerUrl::as_str).collect::<Vec<_>>().join(" ");
        return Err(JoinError::NoMatch { members: members(), id: MemberId::default(), urls });
    };
    Ok(own)
}

fn is_at(member: &DiscoveredMember, listed: &[ServerUrl]) -> bool {
    let urls = member.peer_urls.iter().map(|url| url.parse()).collect::<Result<Vec<_>, _>>();
    urls.is_ok_and(|mut urls| {
        urls.sort();
        have_same_addresses(listed, &urls)
    })
}

fn describe(member: &DiscoveredMember) -> String {
    format!("{}=[{}]", MemberId(member.id), member.peer_urls.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::InitialCluster;

    fn config(name: &str, cluster: &str) -> MemberConfig {
        let mut config = MemberConfig { name: name.to_owned(), ..MemberConfig::default() };
        config.bootstrap.initial_cluster = cluster.parse::<InitialCluster>().unwrap();
        config
    }

    fn member(id: u64, urls: &[&str], client_url: Option<&str>) -> DiscoveredMember {
        DiscoveredMember {
            id,
            name: format!("m{id}"),
            peer_urls: urls.iter().map(ToString::to_string).collect(),
            client_urls: client_url.iter().map(ToString::to_string).collect(),
            ..DiscoveredMember::default()
        }
    }

    fn cluster() -> Vec<DiscoveredMember> {
        vec![
            member(0xa, &["http://10.0.0.1:1"], Some("http://10.0.0.1:2")),
            member(0xb, &["http://10.0.0.2:1", "http://10.0.0.2:3"], Some("http://10.0.0.2:2")),
            member(0xc, &["http://10.0.0.3:1"], None),
        ]
    }

    const LISTED: &str =
        "a=http://10.0.0.1:1,b=http://10.0.0.2:3,b=http://10.0.0.2:1,c=http://10.0.0.3:1";

    #[test]
    fn a_joining_member_finds_itself_by_its_addresses() {
        for (name, id) in [("a", 0xa), ("b", 0xb), ("c", 0xc)] {
            assert_eq!(find_self(&config(name, LISTED), &cluster()).unwrap().id, id);
        }
    }

    #[test]
    fn mismatches_are_refused_in_etcds_words() {
        let refusal = |name: &str, listed: &str, reply: &[DiscoveredMember]| {
            find_self(&config(name, listed), reply).unwrap_err().to_string()
        };
        let members =
            "a=[http://10.0.0.1:1],b=[http://10.0.0.2:1 http://10.0.0.2:3],c=[http://10.0.0.3:1]";
        let fewer = LISTED.rsplit_once(',').unwrap().0;
        assert_eq!(
            refusal("a", fewer, &cluster()),
            format!(
                "error validating peerURLs {members}: member count is unequal: --initial-cluster has 2, the cluster 3"
            )
        );
        let other = LISTED.replace("10.0.0.2:3", "10.0.0.2:4");
        assert_eq!(
            refusal("c", &other, &cluster()),
            format!(
                "error validating peerURLs {members}: PeerURLs: no match found for existing member (b, \
                 [http://10.0.0.2:1 http://10.0.0.2:3])"
            )
        );
    }
}
