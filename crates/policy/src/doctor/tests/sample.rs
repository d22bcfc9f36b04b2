//! A healthy cluster, and the means to break it.

use kvorum_proto::peer::{ClusterView, MemberView, Progress, RaftState, Report, VoterSet};

use crate::doctor::{Answer, Diagnosis, Reply, diagnose};

/// The view of m0, which leads.
pub fn healthy(member_count: u64) -> ClusterView {
    let member = |id| {
        let raft = RaftState {
            progress: Progress::Current.into(),
            leader: Some(0),
            reachable: (0..member_count).filter(|other| *other != id).collect(),
            voters: vec![VoterSet { ids: (0..member_count).collect() }],
            ..RaftState::default()
        };
        let report = Report {
            version: "0.4.0".to_owned(),
            is_leader: id == 0,
            round_trip_millis_max: 800,
            raft: Some(raft),
            ..Report::default()
        };
        MemberView { id, name: format!("m{id}"), report: Some(report), ..MemberView::default() }
    };
    let members = (0..member_count).map(member).collect();
    ClusterView { members, revision: 9, heartbeat_millis: 100, ..ClusterView::default() }
}

/// The view of the first of some members that hear only each other. They have a leader if they are a quorum.
pub fn side(member_count: u64, ids: &[u64]) -> ClusterView {
    let mut view = ClusterView { member_id: ids[0], ..healthy(member_count) };
    let leader = (ids.len() as u64 > member_count / 2).then_some(ids[0]);
    for member in &mut view.members {
        member.report.take_if(|_| !ids.contains(&member.id));
        let Some(Report { is_leader, raft: Some(raft), .. }) = &mut member.report else { continue };
        *is_leader = leader == Some(member.id);
        raft.leader = leader;
        raft.reachable.retain(|id| ids.contains(id));
        raft.set_progress(leader.map_or(Progress::NoLeader, |_| Progress::Current));
    }
    view
}

pub fn report(view: &mut ClusterView, member: usize) -> &mut Report {
    view.members[member].report.as_mut().unwrap()
}

pub fn raft(view: &mut ClusterView, member: usize) -> &mut RaftState {
    report(view, member).raft.as_mut().unwrap()
}

pub fn answer(view: &ClusterView) -> Answer {
    Answer::new(format!("m{}:2379", view.member_id), Reply::View(view.clone()))
}

pub fn of(view: &ClusterView) -> Diagnosis {
    diagnose(&[answer(view)])
}
