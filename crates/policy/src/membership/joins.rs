//! Decides whether the leader lists a joining member: a member with autopilot that has no usable log.
//!
//! The joining member replaces its **predecessors**: the members with its name, or with one of its peer URLs. They must be
//! unresponsive.
//!
//! # Two processes with one name
//!
//! The second one is refused while the first answers. The first must then stay unresponsive for as long as the second has been
//! refused, up to the time after which any member is dead. So a restart or a short outage costs it nothing, and the two
//! never take turns.

use std::time::Duration;

use kvorum_proto::peer::{JoinDeferral, JoiningMember};
use kvorum_types::ClusterId;

use super::{Downtime, Member, are_same_urls};

/// The most members that joining members can make a cluster have.
const MEMBERS_MAX: usize = 32;

/// The number of election timeouts for which a predecessor must be unresponsive, unless the joining member has taken its address.
const UNRESPONSIVE_ELECTIONS: u32 = 3;

const NO_LEADER: &str = "it has data, but no leader: start the other members. If a majority has lost its data, \
                         see Disaster recovery in docs/operate/disaster-recovery.md";

/// The reason why a joining member is not listed now. It asks again.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Deferral {
    /// A transient condition: the joining member should retry shortly.
    RetrySoon,
    /// Another member leads, at these peer URLs.
    AskLeader(Vec<String>),
    /// The member that was asked runs without autopilot.
    NoAutopilot,
    /// No leader with a quorum is known.
    NoLeader,
    /// The request lacks an id, a name or a URL.
    Incomplete,
    /// The joining member's data is of another cluster.
    OtherCluster {
        /// The cluster that was asked.
        own: ClusterId,
        /// The cluster of the data.
        former: ClusterId,
    },
    /// The joining member runs a release before 0.5.0.
    TooOld,
    /// The cluster has as many members as joining members can add.
    TooManyMembers,
    /// This predecessor still answers.
    Duplicate(Member),
    /// This predecessor has not yet been unresponsive for this time.
    AwaitDowntime(Member, Duration),
    /// The change of the members has failed with this error.
    ChangeFailed(String),
}

impl Deferral {
    /// The reply to the joining member, with the reason that its operator sees.
    pub fn into_wire(self) -> JoinDeferral {
        let is_duplicate = matches!(self, Deferral::Duplicate(_));
        let reply = JoinDeferral { is_duplicate, ..JoinDeferral::default() };
        let conflict = |Member { id, name, peer_urls, .. }| {
            format!("member {id} ({name}) at {} has this name or address", peer_urls.join(","))
        };
        let reason = match self {
            Deferral::RetrySoon => return reply,
            Deferral::AskLeader(peer_urls) => return JoinDeferral { peer_urls, ..reply },
            Deferral::NoAutopilot => "it runs without --autopilot".to_owned(),
            Deferral::NoLeader => NO_LEADER.to_owned(),
            Deferral::Incomplete => "a member needs a name and a peer URL".to_owned(),
            Deferral::OtherCluster { own, former } => format!(
                "it is in cluster {own}, and this member's data is of cluster {former}: move the data directory away to join"
            ),
            Deferral::TooOld => {
                "it admits no release before 0.5.0: upgrade this member to 0.5.0 or newer"
                    .to_owned()
            }
            Deferral::TooManyMembers => format!("the cluster has {MEMBERS_MAX} members already"),
            Deferral::Duplicate(member) => {
                format!("{}, and runs: stop one of the two, or rename it", conflict(member))
            }
            Deferral::AwaitDowntime(member, needed) => {
                let seconds = needed.as_secs().max(1);
                format!(
                    "{}: it is replaced once it has been unresponsive for {seconds} s",
                    conflict(member)
                )
            }
            Deferral::ChangeFailed(error) => format!("it cannot change the members: {error}"),
        };
        JoinDeferral { reason, ..reply }
    }
}

/// Refuses a request that can never succeed in the cluster `own`.
pub fn check_request(joining_member: &JoiningMember, own: ClusterId) -> Result<(), Deferral> {
    // Every release from 0.5.0 on sets this field.
    if !joining_member.knows_attempts {
        return Err(Deferral::TooOld);
    }
    if joining_member.member_id == 0
        || joining_member.name.is_empty()
        || joining_member.peer_urls.is_empty()
    {
        return Err(Deferral::Incomplete);
    }
    // Corrupt data may have no readable id.
    match joining_member.former.map(|it| ClusterId(it.cluster_id)).filter(|id| id.0 != 0) {
        Some(former) if former != own => Err(Deferral::OtherCluster { own, former }),
        Some(_) | None => Ok(()),
    }
}

/// The change that lists a joining member, in one entry.
pub struct Admission {
    /// The members to remove. Each must pass [`Predecessor::check`] first.
    pub predecessors: Vec<Member>,
    /// False if the joining member inherits a predecessor's vote.
    pub is_learner: bool,
}

/// Finds the members that a joining member replaces, and its role.
pub fn plan(members: Vec<Member>, joining_member: &JoiningMember) -> Result<Admission, Deferral> {
    let (predecessors, others): (Vec<_>, Vec<_>) = members.into_iter().partition(|it| {
        it.name == joining_member.name
            || it.peer_urls.iter().any(|url| joining_member.peer_urls.contains(url))
    });
    if others.len() >= MEMBERS_MAX {
        return Err(Deferral::TooManyMembers);
    }
    let is_learner = joining_member.is_observer || predecessors.iter().all(|it| it.is_learner);
    Ok(Admission { predecessors, is_learner })
}

/// A member that a joining member would replace.
pub struct Predecessor<'a> {
    /// Its row in the member list.
    pub member: &'a Member,
    /// None if it answers now.
    pub downtime: Option<Downtime>,
}

impl Predecessor<'_> {
    /// Succeeds if it has been unresponsive for long enough. After `remove_after` any member is dead.
    pub fn check(
        self,
        joining_member: &JoiningMember,
        election_timeout: Duration,
        remove_after: Duration,
    ) -> Result<(), Deferral> {
        let Predecessor { member, downtime } = self;
        let downtime = downtime.ok_or_else(|| Deferral::Duplicate(member.clone()))?;
        // A member that has never answered may still be starting.
        let is_displaced = downtime.has_answered
            && member.name == joining_member.name
            && are_same_urls(&member.peer_urls, &joining_member.peer_urls);
        let least =
            if is_displaced { Duration::ZERO } else { UNRESPONSIVE_ELECTIONS * election_timeout };
        // The longer the two have run side by side, the longer the wait, so that a restart does not let a duplicate in.
        let needed =
            Duration::from_millis(joining_member.duplicate_millis).min(remove_after).max(least);
        if downtime.time < needed {
            return Err(Deferral::AwaitDowntime(member.clone(), needed));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn member(name: &str, url: &str) -> Member {
        Member { name: name.into(), peer_urls: vec![url.into()], ..Member::default() }
    }

    fn joining_member(name: &str, url: &str) -> JoiningMember {
        JoiningMember { name: name.into(), peer_urls: vec![url.into()], ..JoiningMember::default() }
    }

    #[test]
    fn a_joining_member_replaces_the_members_with_its_name_or_url_and_inherits_their_vote() {
        let members = vec![member("a", "1"), Member { is_learner: true, ..member("b", "2") }];
        let cases = [
            (joining_member("c", "3"), 0, true),
            (joining_member("a", "3"), 1, false),
            (joining_member("c", "2"), 1, true),
            (joining_member("b", "1"), 2, false),
            (JoiningMember { is_observer: true, ..joining_member("a", "1") }, 1, true),
        ];
        for (joining_member, replaced_count, is_learner) in cases {
            let admission = plan(members.clone(), &joining_member).unwrap();
            assert_eq!(admission.predecessors.len(), replaced_count, "{joining_member:?}");
            assert_eq!(admission.is_learner, is_learner, "{joining_member:?}");
        }
        let full = vec![member("a", "1"); MEMBERS_MAX];
        assert_eq!(plan(full, &joining_member("c", "3")).err(), Some(Deferral::TooManyMembers));
    }

    #[test]
    fn a_release_before_0_5_0_is_told_to_upgrade() {
        let mut request = joining_member("a", "1");
        request.member_id = 7;
        let refusal = check_request(&request, ClusterId(1)).expect_err("it is too old");
        assert!(refusal.into_wire().reason.contains("upgrade this member to 0.5.0"));
        request.knows_attempts = true;
        assert_eq!(check_request(&request, ClusterId(1)), Ok(()));
    }

    #[test]
    fn a_predecessor_must_be_unresponsive_for_long_enough() {
        let member = &member("a", "1");
        let down = |seconds, has_answered| Some(Downtime { time: seconds * SECOND, has_answered });
        let wait = |seconds| Err(Deferral::AwaitDowntime(member.clone(), seconds * SECOND));
        let cases = [
            ("it runs", None, "1", 0, Err(Deferral::Duplicate(member.clone()))),
            ("its address is taken", down(0, true), "1", 0, Ok(())),
            ("it may be starting", down(2, false), "1", 0, wait(3)),
            ("it may be restarting elsewhere", down(2, true), "2", 0, wait(3)),
            ("it ran beside the joining member", down(8, true), "2", 9_000, wait(9)),
            ("it is dead", down(60, true), "2", 90_000, Ok(())),
        ];
        for (name, downtime, url, duplicate_millis, expected) in cases {
            let joining_member = JoiningMember { duplicate_millis, ..joining_member("a", url) };
            let checked =
                Predecessor { member, downtime }.check(&joining_member, SECOND, 60 * SECOND);
            assert_eq!(checked, expected, "{name}");
        }
    }
}
