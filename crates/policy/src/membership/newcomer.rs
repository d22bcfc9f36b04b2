//! Decides whether a starting member with autopilot can use its data, and whether an empty one bootstraps a cluster.
//!
//! Unusable data still counts as data, and a peer that does not answer may have some. So a bootstrap needs an offer from
//! every initial member.

use std::collections::BTreeMap;

use kvorum_proto::peer::{BootstrapOffer, FormerIdentity, Node};
use kvorum_types::{ClusterId, MemberId};

/// The beginning of the saved reason for an older copy.
pub const OLDER_COPY: &str = "it is an older copy";

/// The findings in a member's directories.
#[derive(Default)]
pub struct Facts {
    /// The ids in the log, if they are readable.
    pub stored: Option<FormerIdentity>,
    /// True if there is a vote, an entry or a state.
    pub has_data: bool,
    /// The damage of the log, if it has any.
    pub damage: Option<String>,
    /// The reason for which an earlier run has marked the data as unusable.
    pub marked: Option<String>,
    /// True if an earlier run has saved the vote or entry that the disk lacks.
    pub has_evidence: bool,
    /// The reason why a start on this data has just failed.
    pub failure: Option<String>,
}

/// The judgement of a member's data.
pub enum Verdict {
    /// The member starts under these ids.
    Usable(ClusterId, MemberId),
    /// No vote, no entry and no state.
    Empty,
    /// The member needs a new id.
    Unusable(Unusable),
}

/// Data on which a member cannot start.
pub struct Unusable {
    /// The reason, for the operator.
    pub reason: String,
    /// The ids in the data; 0 if they are unreadable.
    pub former: FormerIdentity,
    /// False if the directories hold nothing worth keeping.
    pub has_data: bool,
    /// True if the data is intact, and only the peers have newer.
    pub is_older_copy: bool,
}

/// Judges a member's data.
pub fn judge(facts: Facts) -> Verdict {
    let Facts { stored, has_data, damage, marked, has_evidence, failure } = facts;
    // Version 0.3.0 took a lower run number for an older copy, and saved no evidence.
    let marked = marked.filter(|reason| has_evidence || !reason.starts_with(OLDER_COPY));
    let former = stored.unwrap_or_default();
    match damage.or(marked).or(failure) {
        Some(reason) => {
            let is_older_copy = reason.starts_with(OLDER_COPY) && stored.is_some();
            Verdict::Unusable(Unusable { reason, former, has_data, is_older_copy })
        }
        None if !has_data => Verdict::Empty,
        None => Verdict::Usable(ClusterId(former.cluster_id), MemberId(former.member_id)),
    }
}

/// The last answer at a peer URL, with its reason if it gave one.
pub enum Answer {
    /// Another newcomer without data offers its id for a bootstrap.
    Offer(BootstrapOffer),
    /// Another newcomer without data makes no offer.
    Empty(Option<String>),
    /// Another newcomer has data that it cannot use.
    Unusable(Option<String>),
    /// A member with data has deferred the newcomer.
    Deferred(Option<String>),
    /// The request has failed.
    Failed(String),
}

/// A cluster to bootstrap.
pub struct NewCluster {
    /// The initial members, by ascending id.
    pub members: Vec<Node>,
    /// True if one of them must not start empty.
    pub needs_backup: bool,
}

/// The new cluster, if the member that offers `own` is an initial one, all of these are empty, and nobody has answered
/// otherwise. `is_listed` is true for the URLs of the initial members.
pub fn bootstrap(
    own: &BootstrapOffer,
    answers: &BTreeMap<String, Answer>,
    is_listed: impl Fn(&str) -> bool,
) -> Option<NewCluster> {
    let me = own.member.as_ref()?;
    // Only the first name restores a backup. The others then join it.
    if own.restores && own.initial_names.first() != Some(&me.name) {
        return None;
    }
    let mut offers = vec![own];
    for (url, answer) in answers {
        match answer {
            Answer::Offer(offer) => offers.push(offer),
            Answer::Failed(_) => {}
            Answer::Empty(_) if !is_listed(url) => {}
            Answer::Empty(_) | Answer::Unusable(_) | Answer::Deferred(_) => return None,
        }
    }
    // Each initial name needs an offer with the same settings.
    offers.retain(|it| it.initial_names == own.initial_names && it.restores == own.restores);
    let nodes = || offers.iter().filter_map(|offer| offer.member.as_ref());
    let node = |name: &String| nodes().find(|node| node.name == *name).cloned();
    let mut members: Vec<Node> = own.initial_names.iter().map(node).collect::<Option<_>>()?;
    members.sort_by_key(|node| node.id);
    // Copies of one disk offer the same id, until one of them has drawn another.
    let are_distinct = members.is_sorted_by(|one, next| one.id < next.id);
    let is_initial = members.iter().any(|node| node.id == me.id);
    let needs_backup = offers.iter().any(|it| it.needs_backup);
    (are_distinct && is_initial).then_some(NewCluster { members, needs_backup })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_unusable_only_for_a_reason_with_evidence() {
        let data = || Facts { has_data: true, ..Facts::default() };
        let marked = || Facts { marked: Some(OLDER_COPY.into()), ..data() };
        let cases = [
            (Facts::default(), "empty"),
            (data(), "usable"),
            (marked(), "usable"),
            (Facts { has_evidence: true, ..marked() }, OLDER_COPY),
            (Facts { damage: Some("damaged".into()), has_evidence: true, ..marked() }, "damaged"),
            (Facts { failure: Some("removed".into()), ..data() }, "removed"),
        ];
        for (facts, expected) in cases {
            match judge(facts) {
                Verdict::Empty => assert_eq!("empty", expected),
                Verdict::Usable(..) => assert_eq!("usable", expected),
                Verdict::Unusable(unusable) => assert_eq!(unusable.reason, expected),
            }
        }
    }

    #[test]
    fn a_bootstrap_needs_all_initial_members_and_no_sign_of_data() {
        let offer = |id, name: &str| BootstrapOffer {
            member: Some(Node { id, name: name.into(), ..Node::default() }),
            initial_names: vec!["a".into(), "b".into()],
            ..BootstrapOffer::default()
        };
        let empty = |id| Answer::Offer(offer(id, "b"));
        let down = || Answer::Failed("refused".into());
        let restores = Answer::Offer(BootstrapOffer { restores: true, ..offer(2, "b") });
        let cases = [
            ("all are empty", empty(2), down(), true),
            ("a stranger is empty too", empty(2), Answer::Empty(None), true),
            ("a stranger has data", empty(2), Answer::Unusable(None), false),
            ("an initial member is down", down(), down(), false),
            ("it has the same id", empty(1), down(), false),
            ("it has other settings", restores, down(), false),
        ];
        for (name, listed, stranger, expected) in cases {
            let answers = BTreeMap::from([("b".into(), listed), ("c".into(), stranger)]);
            let cluster = bootstrap(&offer(1, "a"), &answers, |url| url == "b");
            assert_eq!(cluster.is_some(), expected, "{name}");
        }
    }
}
