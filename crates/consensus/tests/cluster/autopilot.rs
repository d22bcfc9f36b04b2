//! The leader's autopilot: votes that are inherited, and members that are removed as dead.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_consensus::{Autopilot, Settings};
use kvorum_disk::FaultyDisk;
use kvorum_policy::membership::placement::Placement;
use kvorum_proto::peer::JoiningMember;
use kvorum_proto::peer::join_reply::Outcome;
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;

use crate::harness::{
    Cluster, NOT_STRICT, Node, PATIENCE, Plan, add, eventually, now, peer_url, remove, simulate,
    sleep,
};

const NEW: MemberId = MemberId(9);
const REMOVE_AFTER: Duration = Duration::from_secs(4);

/// Turns the autopilot on, as in a cluster that began with one member.
fn pilot(settings: &mut Settings) -> &mut Autopilot {
    settings.autopilot.insert(Autopilot {
        name: format!("m{}", settings.id),
        peer_urls: vec![peer_url(settings.id.0)],
        listed: BTreeMap::new(),
        voters: 1,
        voters_min: 3,
        remove_after: 10 * PATIENCE,
        restores: false,
        may_start_empty: true,
    })
}

fn piloted(member_count: u64) -> Plan {
    Plan { adjust: |it| _ = pilot(it), ..Plan::members(member_count) }
}

/// Asks the leader until it has listed [`NEW`] under the name of the member `named`.
async fn ask_to_join(cluster: &Cluster, named: MemberId) {
    ask_to_join_as(cluster, named, false).await;
}

async fn ask_to_join_as(cluster: &Cluster, named: MemberId, is_observer: bool) {
    let joining_member = JoiningMember {
        is_observer,
        member_id: NEW.0,
        name: format!("m{named}"),
        peer_urls: vec![peer_url(NEW.0)],
        knows_attempts: true,
        ..JoiningMember::default()
    };
    let started = now();
    loop {
        let leader = cluster.node(cluster.leader().await);
        match leader.member.answer_joining_member(joining_member.clone()).await.outcome {
            Some(Outcome::Joined(_)) => return,
            other => assert!(now() - started < PATIENCE, "{other:?}"),
        }
        sleep(Duration::from_millis(20)).await;
    }
}

/// Kills a follower, and returns its id.
async fn kill_follower(cluster: &mut Cluster) -> MemberId {
    let id = cluster.other_than(cluster.leader().await).id;
    cluster.take(id).kill().await;
    id
}

async fn wait_for_votes(cluster: &Cluster, count: usize) {
    let has_votes = |node: &Node| node.member.voters()[0].len() == count;
    let new = cluster.node(NEW);
    eventually("the votes", || new.member.has_vote() && cluster.nodes.iter().all(has_votes)).await;
}

/// Three voters, and a spare that lists itself as a fourth.
async fn with_a_spare() -> Cluster {
    let adjust = |it: &mut Settings| {
        let voters = if it.id == NEW { 4 } else { 3 };
        let autopilot = pilot(it);
        autopilot.voters = voters;
        autopilot.remove_after = REMOVE_AFTER;
    };
    let mut cluster = Cluster::announced(Plan { adjust, ..Plan::members(3) }).await;
    ask_to_join(&cluster, NEW).await;
    cluster.join(NEW.0).await;
    cluster.node(NEW).member.caught_up().await.expect("a spare waits for no vote");
    sleep(Duration::from_secs(1)).await;
    for node in &cluster.nodes {
        assert_eq!(node.member.is_spare(), node.id == NEW, "member {}", node.id);
    }
    cluster
}

/// The members of this harness list no other member, so they could not ask one to let them in again.
#[test]
fn a_voter_that_would_not_rejoin_keeps_its_vote_in_a_shared_zone() {
    simulate(|| async {
        let cluster = with_a_spare().await;
        for node in &cluster.nodes {
            let zone = if node.id == NEW { "b" } else { "a" };
            node.member.set_placement(Placement { zone: Some(zone.to_owned()), node: None });
            node.member.set_restarts_after_removal();
        }
        sleep(5 * REMOVE_AFTER).await;
        assert!(cluster.node(NEW).member.is_spare());
        cluster.stop().await;
    });
}

/// Regression: the replacement stayed a learner if the leader's own list was short.
#[test]
fn a_replacement_inherits_the_vote_though_all_members_restart_before_it_starts() {
    simulate(|| async {
        let mut cluster = Cluster::announced(piloted(3)).await;
        let lost = kill_follower(&mut cluster).await;
        ask_to_join(&cluster, lost).await;
        for id in cluster.ids().into_iter().filter(|id| *id != lost) {
            let disk = cluster.take(id).kill().await;
            cluster.restart(id, disk).await;
        }
        cluster.join(NEW.0).await;
        wait_for_votes(&cluster, 3).await;
        cluster.stop().await;
    });
}

/// Regression: it served as a learner first, and the one voter that was left could elect no leader.
#[test]
fn the_leader_may_die_as_soon_as_a_replacement_has_caught_up() {
    simulate(|| async {
        let mut cluster = Cluster::announced(piloted(3)).await;
        let lost = kill_follower(&mut cluster).await;
        ask_to_join(&cluster, lost).await;
        let leader = cluster.leader().await;
        cluster.restart(NEW, FaultyDisk::new()).await;
        eventually("it catches up", || cluster.node(NEW).member.has_caught_up()).await;
        cluster.take(leader).kill().await;
        cluster.all_serve().await;
        cluster.stop().await;
    });
}

/// A fourth vote makes the quorum larger, so it comes only once the member has announced itself.
#[test]
fn a_replacement_has_not_caught_up_before_its_vote_counts() {
    simulate(|| async {
        let mut cluster = Cluster::announced(piloted(4)).await;
        let lost = kill_follower(&mut cluster).await;
        ask_to_join(&cluster, lost).await;
        cluster.restart(NEW, FaultyDisk::new()).await;
        for _ in 0..20 {
            cluster.all_serve().await;
        }
        assert!(!cluster.node(NEW).member.has_caught_up());
        cluster.announce(NEW).await;
        eventually("it catches up", || cluster.node(NEW).member.has_caught_up()).await;
        assert!(cluster.node(NEW).member.has_vote());
        cluster.stop().await;
    });
}

#[test]
fn a_spare_inherits_the_vote_of_a_dead_member() {
    simulate(|| async {
        let mut cluster = with_a_spare().await;
        kill_follower(&mut cluster).await;
        wait_for_votes(&cluster, 3).await;
        cluster.stop().await;
    });
}

#[test]
fn a_dead_voter_stays_if_the_spare_is_removed_during_the_decision() {
    simulate(|| async {
        let mut cluster = with_a_spare().await;
        let leader = cluster.leader().await;
        let dead = kill_follower(&mut cluster).await;
        // Before a removal the leader asks its peers about the member.
        let is_question =
            move |body: &Body| matches!(body, Body::ProbeRequest(it) if it.member_id == dead.0);
        cluster.network.wait_for_message(leader, is_question).await;
        cluster.change(leader, remove(NEW), NOT_STRICT).await.expect("it is removed");
        cluster.wait_for_end(NEW).await;
        sleep(REMOVE_AFTER).await;
        assert_eq!(cluster.roles(leader), [1, 2, 3]);
        cluster.stop().await;
    });
}

#[test]
fn a_learner_gets_a_fourth_vote_if_all_voters_want_one() {
    simulate(|| async {
        let adjust = |it: &mut Settings| pilot(it).voters = if it.id == NEW { 1 } else { 4 };
        let mut cluster = Cluster::announced(Plan { adjust, ..Plan::members(3) }).await;
        ask_to_join(&cluster, NEW).await;
        cluster.join(NEW.0).await;
        wait_for_votes(&cluster, 4).await;
        cluster.stop().await;
    });
}

#[test]
fn a_learner_is_promoted_though_only_its_own_list_is_long_enough() {
    simulate(|| async {
        let adjust = |it: &mut Settings| pilot(it).voters = if it.id == NEW { 3 } else { 1 };
        let mut cluster = Cluster::announced(Plan { adjust, ..Plan::members(2) }).await;
        ask_to_join(&cluster, NEW).await;
        cluster.join(NEW.0).await;
        assert!(!cluster.node(NEW).member.is_spare());
        wait_for_votes(&cluster, 3).await;
        cluster.stop().await;
    });
}

/// Regression: a member that returned a moment after the others from a long outage was removed at once.
#[test]
fn time_without_a_quorum_does_not_count_towards_a_removal() {
    simulate(|| async {
        let adjust = |it: &mut Settings| {
            let autopilot = pilot(it);
            autopilot.voters_min = 1;
            autopilot.remove_after = REMOVE_AFTER;
        };
        let cluster = Cluster::announced(Plan { adjust, ..Plan::members(3) }).await;
        let ids = cluster.ids();
        let late = MemberId(3);
        ids.iter().for_each(|id| cluster.network.isolate(*id, &ids));
        // The length of the outage is the fault.
        sleep(REMOVE_AFTER).await;
        let healed_at = now();
        cluster.network.heal();
        cluster.network.isolate(late, &ids);
        let is_removed = || cluster.nodes[0].member.reader().removed().contains(&late);
        eventually("the removal", is_removed).await;
        let waited = now() - healed_at;
        assert!(waited > REMOVE_AFTER * 3 / 4, "after {waited:?}");
        cluster.stop().await;
    });
}

#[test]
fn an_observer_inherits_no_vote() {
    simulate(|| async {
        let mut cluster = Cluster::announced(piloted(3)).await;
        let lost = kill_follower(&mut cluster).await;
        ask_to_join_as(&cluster, lost, true).await;
        let via = cluster.nodes[0].id;
        eventually("it is a learner", || cluster.roles(via).contains(&-NEW.0.cast_signed())).await;
        cluster.stop().await;
    });
}

/// Regression: its view had the list from before its catch-up, so the doctor reported the replaced voter as down.
#[test]
fn a_spare_that_catches_up_during_an_examination_lists_the_current_members() {
    simulate(|| async {
        let mut cluster = with_a_spare().await;
        let disk = cluster.take(NEW).kill().await;
        let leader = cluster.leader().await;
        let removed = cluster.other_than(leader).id;
        cluster.change(leader, remove(removed), NOT_STRICT).await.expect("a removal");
        cluster.wait_for_end(removed).await;
        cluster.restart(NEW, disk).await;

        let spare = &cluster.node(NEW).member;
        assert!(spare.known_members().iter().any(|it| it.id == removed), "it has not caught up");
        let ask = |_| async { Some(spare.checked_report().await) };
        let reports = spare.gather_reports(ask).await;
        assert!(reports.iter().all(|(member, _)| member.id != removed));
        cluster.stop().await;
    });
}

/// Regression: it probed only the peers that it knew before its catch-up, so the doctor reported a broken link.
#[test]
fn a_member_that_catches_up_during_its_check_reports_the_peers_that_it_learns_of() {
    simulate(|| async {
        let mut cluster = Cluster::announced(Plan::members(3)).await;
        let leader = cluster.leader().await;
        let away = cluster.other_than(leader).id;
        let disk = cluster.take(away).kill().await;
        cluster.change(leader, add(NEW.0, true), NOT_STRICT).await.expect("an addition");
        cluster.join(NEW.0).await;
        cluster.restart(away, disk).await;

        let member = &cluster.node(away).member;
        assert!(member.known_members().iter().all(|it| it.id != NEW), "it has not caught up");
        let raft = member.checked_report().await.raft.expect("a checked report has it");
        assert!(raft.reachable.contains(&NEW.0), "{raft:?}");
        cluster.stop().await;
    });
}
