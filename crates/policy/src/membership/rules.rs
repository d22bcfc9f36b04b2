//! etcd's rules for changing the members: a change must not leave the cluster without a quorum.

use kvorum_types::MemberId;

use super::Member;

/// The reason why a change is refused.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Violation {
    /// After the change, too few voters would ever have been started.
    NotEnoughStarted,
    /// Too few voters have been connected for long enough.
    Unhealthy,
    /// The learner has not caught up with the leader.
    LearnerNotReady,
    /// An observer never gets a vote.
    Observer,
}

/// etcd's rules for changing the members.
pub struct ChangeRules<'a> {
    /// The members before the change.
    pub members: &'a [Member],
    /// True to refuse changes that could leave the cluster without a quorum.
    pub is_strict: bool,
}

impl ChangeRules<'_> {
    fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !member.is_learner)
    }

    /// The number of voters without `without`, and the number of them that have ever started.
    fn counted(&self, without: Option<MemberId>) -> (usize, usize) {
        let counted = || self.voters().filter(|member| Some(member.id) != without);
        let started = counted().filter(|member| member.has_started).count();
        (counted().count(), started)
    }

    /// Checks the addition of a member.
    pub fn add(
        &self,
        is_learner: bool,
        is_healthy: impl Fn(MemberId) -> bool,
    ) -> Result<(), Violation> {
        if !self.is_strict {
            return Ok(());
        }
        let (voters, started) = self.counted(None);
        // A sole member is exempt, or it could never add a second voter.
        let is_alone = voters == 1 && started == 1;
        if !is_learner && !is_alone && started < quorum(voters + 1) {
            return Err(Violation::NotEnoughStarted);
        }
        // The new member counts as unavailable.
        let healthy = self.voters().filter(|member| is_healthy(member.id)).count();
        match voters == 1 || healthy >= quorum(voters + 1) {
            true => Ok(()),
            false => Err(Violation::Unhealthy),
        }
    }

    /// Checks a removal. `is_up` is true if the member answers now.
    pub fn remove(
        &self,
        id: MemberId,
        is_up: bool,
        is_healthy: impl Fn(MemberId) -> bool,
    ) -> Result<(), Violation> {
        let is_learner = self.members.iter().any(|member| member.id == id && member.is_learner);
        if !self.is_strict || is_learner {
            return Ok(());
        }
        let (voters, started) = self.counted(Some(id));
        if started < quorum(voters) {
            return Err(Violation::NotEnoughStarted);
        }
        if !is_up {
            // A voter that is down is not missed by any quorum.
            return Ok(());
        }
        // The removed voter is assumed to be a healthy one. The rest must be a quorum of the smaller cluster.
        let voters = self.voters().count();
        let healthy = self.voters().filter(|member| is_healthy(member.id)).count();
        match healthy.saturating_sub(1) < quorum(voters.saturating_sub(1)) {
            true => Err(Violation::Unhealthy),
            false => Ok(()),
        }
    }

    /// Checks the promotion of a learner.
    pub fn promote(&self, id: MemberId, is_in_sync: bool) -> Result<(), Violation> {
        let Some(learner) = self.members.iter().find(|it| it.id == id && it.is_learner) else {
            // The error for this is found when the change is applied.
            return Ok(());
        };
        if learner.is_observer {
            return Err(Violation::Observer);
        }
        if !is_in_sync {
            return Err(Violation::LearnerNotReady);
        }
        let (voters, started) = self.counted(None);
        if self.is_strict && started + 1 < quorum(voters + 1) {
            return Err(Violation::NotEnoughStarted);
        }
        Ok(())
    }
}

fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

#[cfg(test)]
mod tests {
    use super::Violation::{LearnerNotReady, NotEnoughStarted, Unhealthy};
    use super::*;

    type Checked = Result<(), Violation>;

    #[derive(Clone, Copy)]
    enum Change {
        AddVoter,
        AddLearner,
        Remove(u64),
        Promote(u64),
    }

    /// One letter for each member, whose id is its position. `V` is a healthy voter, `d` one that is down, and `n` one that
    /// has never started. `L` is a learner that is in sync, and `l` one that lags.
    fn check(letters: &str, change: Change, is_strict: bool) -> Checked {
        let member = |(id, letter)| Member {
            id: MemberId(id),
            has_started: letter != 'n',
            is_learner: "Ll".contains(letter),
            ..Member::default()
        };
        let members: Vec<_> = (0..).zip(letters.chars()).map(member).collect();
        let is_well = |id: MemberId| letters.as_bytes()[id.0 as usize].is_ascii_uppercase();
        let rules = ChangeRules { members: &members, is_strict };
        match change {
            Change::AddVoter => rules.add(false, is_well),
            Change::AddLearner => rules.add(true, is_well),
            Change::Remove(id) => rules.remove(MemberId(id), is_well(MemberId(id)), is_well),
            Change::Promote(id) => rules.promote(MemberId(id), is_well(MemberId(id))),
        }
    }

    #[test]
    fn a_change_that_could_leave_no_quorum_is_refused_unless_the_rules_are_off() {
        use Change::{AddLearner, AddVoter, Promote, Remove};
        let cases = [
            ("V", AddVoter, Ok(())),
            ("VV", AddVoter, Ok(())),
            ("Vn", AddVoter, Err(NotEnoughStarted)),
            ("VVn", AddVoter, Err(NotEnoughStarted)),
            ("VVd", AddVoter, Err(Unhealthy)),
            ("VVd", AddLearner, Err(Unhealthy)),
            ("VVVd", AddVoter, Ok(())),
            ("VVV", Remove(0), Ok(())),
            ("VVn", Remove(0), Err(NotEnoughStarted)),
            ("VVn", Remove(2), Ok(())),
            ("VVd", Remove(2), Ok(())),
            ("VVdL", Remove(0), Err(Unhealthy)),
            ("VVdL", Remove(3), Ok(())),
            ("VVnL", Promote(3), Ok(())),
            ("VnnL", Promote(3), Err(NotEnoughStarted)),
        ];
        for (letters, change, expected) in cases {
            assert_eq!(check(letters, change, true), expected, "{letters}");
            assert_eq!(check(letters, change, false), Ok(()), "{letters}");
        }
    }

    #[test]
    fn a_learner_that_lags_is_never_promoted() {
        for is_strict in [true, false] {
            assert!(matches!(check("Vl", Change::Promote(1), is_strict), Err(LearnerNotReady)));
        }
    }
}
