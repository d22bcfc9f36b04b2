//! The input of a diagnosis: the [`Answer`] of each endpoint, and all answers merged into one cluster.

use std::collections::BTreeSet;

use kvorum_proto::peer::{
    CatchUp, ClusterView, MemberView, Progress, RaftState, Report, WitnessState,
};
use kvorum_types::without_scheme;

use crate::doctor::member::{Member, State};

/// The result of asking one endpoint.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The endpoint, as it was given.
    pub endpoint: String,
    /// Its reply.
    pub reply: Reply,
    /// The catch-ups that its member takes part in. Members before version 0.5.0 report none.
    pub catch_ups: Vec<CatchUp>,
}

/// The reply of an endpoint.
#[derive(Clone, Debug)]
pub enum Reply {
    /// The member runs, and has asked its peers.
    View(ClusterView),
    /// The member serves nobody yet.
    Waiting {
        /// Its name.
        name: String,
        /// The reason, as `/readyz` has it.
        reason: String,
    },
    /// The server gives no view: it is an etcd. This is from its status.
    Status {
        /// The id of its cluster.
        cluster_id: u64,
        /// Its own id.
        member_id: u64,
        /// True if it knows a leader.
        has_leader: bool,
    },
    /// The call has failed with this error.
    Failed(String),
}

impl Answer {
    /// An answer without catch-ups.
    pub fn new(endpoint: impl Into<String>, reply: Reply) -> Answer {
        Answer { endpoint: endpoint.into(), reply, catch_ups: Vec::new() }
    }

    /// The view of a member that runs.
    pub fn view(&self) -> Option<&ClusterView> {
        if let Reply::View(view) = &self.reply { Some(view) } else { None }
    }

    /// True if the endpoint is this URL. Endpoints may lack the scheme.
    pub fn is_at(&self, url: &str) -> bool {
        address(&self.endpoint) == address(url)
    }
}

/// The report of the member whose view this is.
pub(crate) fn own_report(view: &ClusterView) -> Option<&Report> {
    view.members.iter().find(|member| member.id == view.member_id)?.report.as_ref()
}

/// The fate of writes in the cluster as a whole. Those sent to one member also depend on its [`State`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Writes {
    /// A quorum commits.
    Succeed,
    /// Puts fail through every member.
    Fail,
    /// The members that have answered cannot tell.
    Unknown,
}

/// The input of the rules.
pub(crate) struct Facts<'a> {
    pub(crate) answers: &'a [Answer],
    /// The best view. It decides which cluster is examined, and gives the replicated state.
    pub(crate) view: ClusterView,
    pub(crate) members: Vec<Member>,
    /// The voters in the newest log. Each set needs a majority; there are two while they change.
    pub(crate) voters: Vec<Vec<u64>>,
}

impl<'a> Facts<'a> {
    pub(crate) fn merge(answers: &'a [Answer]) -> Facts<'a> {
        let view = best_view(answers).cloned().unwrap_or_default();
        let views = answers.iter().filter_map(Answer::view);
        let views =
            views.filter(|other| other.cluster_id == view.cluster_id && !are_rivals(&view, other));
        let rows: Vec<&MemberView> = views.flat_map(|view| &view.members).collect();
        let best_report = |id: u64| {
            let rows = rows.iter().filter(|row| row.id == id);
            let reports = rows.filter_map(|row| row.report.as_ref());
            let best = reports.clone().max_by_key(|report| rank(report))?;
            // A member of version 0.5.0 passes its peers' reports on without this count.
            let dropped_audit_lines = reports.map(|report| report.dropped_audit_lines).max()?;
            Some(Report { dropped_audit_lines, ..best.clone() })
        };
        let mut listed = view.members.clone();
        listed.iter_mut().for_each(|row| row.report = best_report(row.id));
        let voters = newest_voters(&listed);
        // A voter counts from when it is in the log, and is listed only once that entry is applied.
        for &id in voters.iter().flatten() {
            if !listed.iter().any(|row| row.id == id) {
                listed.push(MemberView { id, report: best_report(id), ..MemberView::default() });
            }
        }
        let member = |row: &MemberView| Member {
            listed: row.clone(),
            state: state(row, &listed, &view, answers),
        };
        let mut members: Vec<Member> = listed.iter().map(member).collect();
        members.sort_by_key(Member::name);
        Facts { answers, view, members, voters }
    }

    /// The members that have reported.
    pub(crate) fn reports(&self) -> impl Iterator<Item = (&Member, &Report)> {
        self.members.iter().filter_map(|member| Some((member, member.report()?)))
    }

    pub(crate) fn rafts(&self) -> impl Iterator<Item = (&Member, &RaftState)> {
        self.members.iter().filter_map(|member| Some((member, member.raft()?)))
    }

    /// The longest time for which a member has run.
    pub(crate) fn uptime_seconds(&self) -> u64 {
        self.reports().map(|(_, report)| report.uptime_seconds).max().unwrap_or(0)
    }

    pub(crate) fn find(&self, id: u64) -> Option<&Member> {
        self.members.iter().find(|member| member.id() == id)
    }

    pub(crate) fn is_voter(&self, member: &Member) -> bool {
        self.voters.iter().any(|voters| voters.contains(&member.id()))
    }

    pub(crate) fn witness_states(&self) -> impl Iterator<Item = &WitnessState> {
        self.members.iter().filter_map(Member::witness)
    }

    /// The view of the witness from the newest log, if that gives it a vote.
    fn witness(&self) -> Option<&WitnessState> {
        let newest = self.rafts().max_by_key(|(it, raft)| {
            (raft.last_term, raft.last_index, it.witness().map(|state| state.counter))
        });
        newest?.0.witness().filter(|state| state.has_vote)
    }

    pub(crate) fn has_witness(&self) -> bool {
        self.witness().is_some()
    }

    /// The holder of the witness, in the newest record that a member has seen.
    pub(crate) fn holder(&self) -> Option<&Member> {
        let id = self.witness()?.id;
        let states = self.witness_states().filter(|state| state.id == id);
        self.find(states.max_by_key(|state| state.counter)?.holder?)
    }

    /// The leader, if it has reported and reaches a quorum.
    pub(crate) fn leader(&self) -> Option<&Member> {
        let leaders = self
            .reports()
            .filter(|(member, report)| report.is_leader && member.state != State::NoLeader);
        leaders.map(|(member, _)| member).max_by_key(|member| member.raft().map(|raft| raft.term))
    }

    /// True if a member leads, as far as the answers show. Its followers remember a leader for a while after it has failed,
    /// so their word counts only for one that answers and cannot be checked.
    pub(crate) fn has_leader(&self) -> bool {
        let has_status_with_leader = self.answers.iter().any(|answer| {
            matches!(answer.reply, Reply::Status { cluster_id, has_leader: true, .. } if cluster_id == self.view.cluster_id)
        });
        self.leader().is_some()
            || self.commits()
            || self.followed().any(|leader| leader.state == State::Unchecked)
            || has_status_with_leader
    }

    /// The members that others take for the leader.
    pub(crate) fn followed(&self) -> impl Iterator<Item = &Member> {
        self.rafts().filter_map(|(_, raft)| self.find(raft.leader?))
    }

    /// The members that accept writes apart from this cluster, with their endpoints.
    pub(crate) fn rivals(&self) -> impl Iterator<Item = (&Answer, &ClusterView)> {
        let views = self.answers.iter().filter_map(|answer| Some((answer, answer.view()?)));
        views.filter(|(_, other)| are_rivals(&self.view, other))
    }

    /// True if the leader has entries, and commits none.
    pub(crate) fn is_stalled(&self) -> bool {
        let leader = self.leader().and_then(Member::raft);
        leader.is_some_and(|raft| raft.progress() == Progress::NotCommitting)
    }

    /// True if a quorum was seen to work.
    pub(crate) fn commits(&self) -> bool {
        let applies = |it: &Member| matches!(it.state, State::Serving | State::NotSyncing);
        self.members.iter().any(applies) && !self.is_stalled()
    }

    /// True if the members whose state is not known may accept writes, by any voters that a member knows.
    pub(crate) fn may_have_unseen_quorum(&self) -> bool {
        // A leader may get the acknowledgements of members that cannot call it, and a forced member needs none.
        if self.followed().any(|it| it.report().is_none())
            || self.members.iter().any(|it| it.state == State::Split)
        {
            return true;
        }
        let is_unseen =
            |id| self.find(id).is_none_or(|it| matches!(it.state, State::Down | State::Unchecked));
        // Members that join know no configuration yet, and the voters may not need them.
        let is_joining = |it: &Member| it.raft().is_some_and(|raft| raft.voters.is_empty());
        if self.members.iter().any(|it| is_unseen(it.id()))
            && self.members.iter().all(|it| is_unseen(it.id()) || is_joining(it))
        {
            return true;
        }
        let reported = self.rafts().flat_map(|(_, raft)| &raft.voters).map(|voters| &voters.ids);
        // A member that waits may have an old disk or none, so the voters may have changed without its knowledge.
        let is_waiting = |id| self.find(id).is_some_and(|it| matches!(it.state, State::Waiting(_)));
        // The others may have added a witness since.
        let witness = self.witness_states().next().map(|_| true);
        reported.chain(&self.voters).any(|voters| {
            voters.is_empty()
                || (voters.iter().any(|id| is_unseen(*id))
                    && is_majority(voters, witness, |id| is_unseen(id) || is_waiting(id)))
        })
    }

    pub(crate) fn writes(&self) -> Writes {
        let has_alarm = self.view.has_space_alarm || !self.view.corrupt_members.is_empty();
        let is_full = self.leader().and_then(Member::raft).is_some_and(|raft| raft.refuses_puts);
        if self.commits() {
            if has_alarm || is_full { Writes::Fail } else { Writes::Succeed }
        } else if self.is_stalled() || !(self.has_leader() || self.may_have_unseen_quorum()) {
            Writes::Fail
        } else {
            Writes::Unknown
        }
    }

    /// True if every acknowledged write is known to survive the loss of this member's disk, and a quorum too.
    pub(crate) fn can_spare(&self, member: &Member) -> bool {
        // Another member has every write if it serves, and nothing suggests that its data is corrupt.
        let is_sound = |other: &Member| {
            let has_intact_data = !self.view.corrupt_members.contains(&other.id())
                && other.report().is_some_and(|it| it.differs_at == 0 && it.unmended_records == 0);
            other.id() != member.id() && other.state == State::Serving && has_intact_data
        };

        // The witness stores no entries, so its vote counts only while a sound holder acknowledges entries in its name.
        let stands_in = |holder: &Member| {
            is_sound(holder)
                && holder.witness().is_some_and(|it| it.is_acknowledging && it.is_usable)
        };
        let witness = self.has_witness().then(|| self.holder().is_some_and(stands_in));

        // After a split brain, this member's disk may have the only copy of the other side's writes.
        let is_split = self.rivals().next().is_some()
            || self.rafts().any(|(_, raft)| !raft.split_from.is_empty());

        // While the voters change, both the old and the new set need a majority.
        let is_sound_id = |id| self.find(id).is_some_and(is_sound);
        let has_sound_quorum =
            self.voters.iter().all(|voters| is_majority(voters, witness, is_sound_id));
        self.commits() && !is_split && has_sound_quorum
    }
}

/// `witness` is None without one, and true if it counts.
fn is_majority(voters: &[u64], witness: Option<bool>, counts: impl Fn(u64) -> bool) -> bool {
    let votes: Vec<bool> = voters.iter().map(|id| counts(*id)).chain(witness).collect();
    votes.iter().filter(|counts| **counts).count() > votes.len() / 2
}

/// The newest view of the cluster that most endpoints belong to. After a split, that of the side with more voters.
///
/// Only the voters that a view lists count. A member may have caught up between reading its list and making its report, and
/// the report is then the newest of all, while the list names members that were replaced long ago.
fn best_view(answers: &[Answer]) -> Option<&ClusterView> {
    let views = || answers.iter().filter_map(Answer::view);
    views().max_by_key(|view| {
        let endpoint_count = views().filter(|other| other.cluster_id == view.cluster_id).count();
        let listed_voter_count = confirmed_voters(view)
            .map(|voters| view.members.iter().filter(|row| voters.contains(&row.id)).count());
        (endpoint_count, listed_voter_count, own_report(view).map(rank))
    })
}

/// The voters of a member that is current with a quorum of them.
fn confirmed_voters(view: &ClusterView) -> Option<BTreeSet<u64>> {
    let report = own_report(view).filter(|report| State::of(report) == State::Serving)?;
    Some(report.raft.as_ref()?.voters.iter().flat_map(|voters| &voters.ids).copied().collect())
}

/// True if two members with one cluster id each have a quorum of their own. A change of the members during the examination
/// keeps at least half of the voters; a force keeps one.
fn are_rivals(one: &ClusterView, other: &ClusterView) -> bool {
    let voters = confirmed_voters(one).zip(confirmed_voters(other));
    one.cluster_id == other.cluster_id
        && voters.is_some_and(|(these, those)| {
            2 * (&these & &those).len() < these.len().max(those.len())
        })
}

/// Orders reports by how current they are. A check that has passed is a fact; one that has failed may have met an election.
fn rank(report: &Report) -> (bool, u64) {
    (State::of(report) == State::Serving, report.applied_index)
}

fn newest_voters(listed: &[MemberView]) -> Vec<Vec<u64>> {
    let rafts = listed.iter().filter_map(|row| row.report.as_ref()?.raft.as_ref());
    let configured = rafts.filter(|raft| raft.voters.iter().any(|voters| !voters.ids.is_empty()));
    match configured.max_by_key(|raft| (raft.last_term, raft.last_index)) {
        Some(raft) => raft.voters.iter().map(|voters| voters.ids.clone()).collect(),
        None => vec![listed.iter().filter(|row| !row.is_learner).map(|row| row.id).collect()],
    }
}

/// The state of the member in `row`, from the best evidence: its report, its own endpoint's answer, or its peers' reports.
fn state(row: &MemberView, listed: &[MemberView], view: &ClusterView, answers: &[Answer]) -> State {
    if let Some(report) = &row.report {
        return State::of(report);
    }

    // No report has come through its peers, but the doctor may have reached the member itself.
    if let Some(state) = answers.iter().find_map(|answer| state_by_reply(row, view, &answer.reply))
    {
        return state;
    }

    // Only its peers can say whether it runs. A member that they hear is not down, although its state is unknown.
    let rafts = || listed.iter().filter_map(|other| other.report.as_ref()?.raft.as_ref());
    if rafts().any(|raft| raft.split_from.contains(&row.id)) {
        State::Split
    } else if rafts().any(|raft| raft.reachable.contains(&row.id)) {
        State::Unchecked
    } else {
        State::Down
    }
}

/// The state that an endpoint's reply shows for the member in `row`. None if the reply is another member's, or shows no state.
fn state_by_reply(row: &MemberView, view: &ClusterView, reply: &Reply) -> Option<State> {
    match reply {
        // It has a quorum of its own, apart from the cluster that is examined.
        Reply::View(own) if own.member_id == row.id && are_rivals(view, own) => Some(State::Split),
        // It has not opened its data, so it is known only by its name.
        Reply::Waiting { name, reason } if *name == row.name => {
            Some(State::Waiting(reason.clone()))
        }
        // It has given only its status, which shows whether it knows a leader.
        Reply::Status { cluster_id, member_id, has_leader }
            if *cluster_id == view.cluster_id && *member_id == row.id =>
        {
            Some(if *has_leader { State::Unchecked } else { State::NoLeader })
        }
        _ => None,
    }
}

fn address(url: &str) -> &str {
    without_scheme(url).trim_end_matches('/')
}
