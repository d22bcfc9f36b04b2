//! Elections, and the leader that members report.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kvorum_consensus::{Channel, FatalError, ProposeError, Settings, TransferError};
use kvorum_disk::FaultyDisk;
use kvorum_proto::entry::{CommandKind, MemberAttributes};
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;
use prost::Message;

use crate::harness::{
    Cluster, PATIENCE, Plan, PlannedFault, body_of, eventually, pause, simulate, sleep, timeout,
};

#[test]
fn a_follower_that_asks_leads_and_appends_in_its_own_term_only() {
    simulate(|| async {
        let cluster = Cluster::announced(Plan::members(3)).await;
        let member = &cluster.other_than(cluster.leader().await).member;
        let old_term = member.status().term;
        while !member.status().is_leader {
            member.request_leadership().await;
            pause().await;
        }
        let refused = member.append_in_term(old_term, Bytes::new()).await;
        assert!(matches!(refused, Err(ProposeError::NotLeader)), "{refused:?}");
        cluster.stop().await;
    });
}

#[test]
fn a_leader_without_a_majority_is_none_and_another_is_elected() {
    simulate(|| async {
        let cluster = Cluster::start(Plan::members(3)).await;
        let old = cluster.leader().await;
        let term = cluster.node(old).member.status().term;
        cluster.network.isolate(old, &cluster.ids());
        let others = cluster.ids().into_iter().filter(|id| *id != old).collect::<Vec<_>>();
        let mut new = None;
        eventually("another leader", || {
            new = cluster.node(others[0]).member.status().leader.filter(|leader| *leader != old);
            new.is_some()
        })
        .await;
        let alone = || cluster.node(old).member.status();
        eventually("the old leader knows of none", || alone().leader.is_none()).await;
        assert!(!alone().is_leader);
        cluster.node(others[0]).put("key", "value").await.expect("two are a majority");
        cluster.network.heal();
        eventually("the old leader follows", || {
            let status = cluster.node(old).member.status();
            status.leader == new && status.term > term
        })
        .await;
        assert_eq!(cluster.node(old).get("key").await.as_deref(), Some("value"));
        cluster.stop().await;
    });
}

/// Its requests for confirmation are answered, and nothing else tells it of the next term.
#[test]
fn voters_that_have_elected_another_do_not_confirm_the_old_leader() {
    simulate(|| async {
        let cluster = Cluster::announced(Plan::members(3)).await;
        let old = cluster.node(cluster.leader().await);
        let id = old.id;
        let term = old.member.status().term;
        cluster.network.set_filter(move |from, to, _, message| match body_of(message) {
            Body::AppendRequest(_) => from != id && to != id,
            Body::VoteRequest(_) => to != id,
            _ => true,
        });
        eventually("it reports no leader", || old.member.status().leader.is_none()).await;
        assert_eq!(old.member.status().term, term);
        assert!(cluster.other_than(id).member.status().term > term);
        cluster.stop().await;
    });
}

#[test]
fn an_idle_leader_asks_for_confirmation_four_times_in_an_election_timeout() {
    simulate(|| async {
        let cluster = Cluster::announced(Plan::members(2)).await;
        let term = cluster.node(cluster.leader().await).member.status().term;
        let questions = Arc::new(AtomicUsize::new(0));
        let counted = questions.clone();
        cluster.network.observe(move |_, _, _, message| {
            if let Body::VoteRequest(request) = body_of(message) {
                assert!(request.confirm_leader && request.pre_vote);
                assert_eq!(request.vote.map(|vote| vote.term), Some(term));
                counted.fetch_add(1, Ordering::Relaxed);
            }
        });
        sleep(Duration::from_secs(4)).await;
        let questions = questions.load(Ordering::Relaxed);
        assert!((30..=42).contains(&questions), "{questions}");
        cluster.stop().await;
    });
}

#[test]
fn a_follower_that_hears_nothing_knows_no_leader_and_disturbs_none() {
    simulate(|| async {
        let cluster = Cluster::start(Plan::members(3)).await;
        let leader = cluster.leader().await;
        let term = cluster.node(leader).member.status().term;
        let deaf = cluster.other_than(leader).id;
        cluster.network.isolate(deaf, &cluster.ids());
        eventually("it knows of none", || cluster.node(deaf).member.status().leader.is_none())
            .await;
        sleep(Duration::from_millis(1500)).await;
        cluster.network.heal();
        eventually("it follows again", || {
            cluster.node(deaf).member.status().leader == Some(leader)
        })
        .await;
        let now = cluster.node(leader).member.status();
        assert_eq!(
            (now.leader, now.term),
            (Some(leader), term),
            "it asked before it stood for election"
        );
        cluster.stop().await;
    });
}

#[test]
fn the_leadership_is_transferred_to_the_chosen_member() {
    simulate(|| async {
        let cluster = Cluster::start(Plan::members(3)).await;
        let leader = cluster.leader().await;
        let node = cluster.node(leader);
        let stranger = node.member.transfer_leadership(Some(MemberId(99))).await;
        assert_eq!(stranger, Err(TransferError::BadTransferee));
        let to = cluster.other_than(leader).id;
        let refused = cluster.node(to).member.transfer_leadership(None).await;
        assert_eq!(refused, Err(TransferError::NotLeader));
        node.member.transfer_leadership(Some(to)).await.expect("it takes over");
        assert_eq!(cluster.leader().await, to);
        node.put("key", "value").await.expect("writes continue");
        cluster.stop().await;
    });
}

/// A rolling restart stops the leader as soon as the member before it is back.
#[test]
fn a_restarted_member_takes_over_before_a_heartbeat_has_matched_its_log() {
    simulate(|| async {
        let adjust = |settings: &mut Settings| settings.election_timeout = Duration::from_secs(8);
        let mut cluster = Cluster::announced(Plan { adjust, ..Plan::members(3) }).await;
        let unmatched = PlannedFault::here();
        cluster.network.set_rewrite(move |body| match body {
            Body::AppendRequest(append) if append.entries.is_empty() => {
                append.prev.take().inspect(|_| unmatched.record());
            }
            _ => {}
        });
        for _ in 0..8 {
            let leader = cluster.leader().await;
            let to = cluster.other_than(leader).id;
            cluster.node(leader).put("key", "value").await.expect("writes continue");
            cluster.agree().await;
            let disk = cluster.take(to).stop().await;
            // The request is sent once, so the leader must have replaced its connection to the last run.
            let has_answered = Arc::new(AtomicBool::new(false));
            let answered = has_answered.clone();
            cluster.network.observe(move |from, _, channel, message| {
                let is_reply = matches!(body_of(message), Body::AppendReply(_));
                answered.fetch_or(
                    from == to && channel == Channel::Control && is_reply,
                    Ordering::SeqCst,
                );
            });
            cluster.restart(to, disk).await;
            eventually("it answers a heartbeat", || has_answered.load(Ordering::SeqCst)).await;
            cluster.node(leader).member.transfer_leadership(Some(to)).await.expect("it takes over");
            assert_eq!(cluster.leader().await, to);
        }
        cluster.stop().await;
    });
}

#[test]
fn watchers_of_the_leadership_see_a_change() {
    simulate(|| async {
        let mut cluster = Cluster::start(Plan::members(3)).await;
        let old = cluster.leader().await;
        let mut watch = cluster.other_than(old).member.watch_status();
        assert_eq!(watch.borrow().leader, Some(old));
        cluster.take(old).stop().await;
        let changed = async {
            let other = |leader: Option<MemberId>| leader.is_some_and(|leader| leader != old);
            watch.wait_for(|now| other(now.leader)).await.map(|now| *now)
        };
        let now = timeout(PATIENCE, changed).await.expect("in time").expect("it runs");
        assert_eq!(now.leader, Some(cluster.leader().await));
        cluster.stop().await;
    });
}

#[test]
fn a_member_that_lost_its_log_forms_no_new_cluster() {
    simulate(|| async {
        let mut cluster = Cluster::start(Plan::members(3)).await;
        let leader = cluster.leader().await;
        let lost = cluster.other_than(leader).id;
        let announcement = MemberAttributes {
            member_id: lost.0,
            name: "m".to_owned(),
            client_urls: vec!["http://m:2379".to_owned()],
            history_mark: 0,
        };
        let request = Bytes::from(announcement.encode_to_vec());
        let proposed =
            cluster.node(lost).member.propose(CommandKind::MemberAttributes, request).await;
        proposed.expect("it is announced");
        cluster.node(leader).put("key", "value").await.expect("a put");
        cluster.take(lost).stop().await;
        cluster.restart(lost, FaultyDisk::new()).await;
        let fatal = cluster.node(lost).member.fatal();
        let fatal = timeout(PATIENCE, fatal).await.expect("in time");
        assert!(matches!(fatal, FatalError::LogLost { .. }), "{fatal}");
        cluster.stop().await;
    });
}

/// The peers only know the entries that this member acknowledged. The leader contacts it as soon as it is back, and it
/// must not answer before it has asked the others.
#[test]
fn a_member_that_lost_its_log_votes_only_after_asking_its_peers() {
    simulate(|| async {
        let mut cluster = Cluster::start(Plan::members(3)).await;
        let leader = cluster.leader().await;
        let lost = cluster.other_than(leader).id;
        cluster.node(leader).put("key", "value").await.expect("a put");
        assert_eq!(cluster.node(lost).get("key").await.as_deref(), Some("value"));
        cluster.take(lost).stop().await;
        cluster.restart(lost, FaultyDisk::new()).await;
        let fatal = cluster.node(lost).member.fatal();
        let fatal = timeout(PATIENCE, fatal).await.expect("in time");
        assert!(matches!(fatal, FatalError::LogLost { .. }), "{fatal}");
        assert_eq!(cluster.node(lost).member.status().last_index, None, "nothing was taken in");
        cluster.stop().await;
    });
}

#[test]
fn a_late_member_joins_the_cluster_that_was_formed_without_it() {
    simulate(|| async {
        let mut plan = Plan::members(3);
        plan.adjust = |settings| settings.initialise = true;
        let cluster = Cluster::start_some(plan, 2).await;
        cluster.nodes[0].put("key", "value").await.expect("two are a majority");
        let mut cluster = cluster;
        cluster.restart(MemberId(3), FaultyDisk::new()).await;
        assert_eq!(cluster.node(MemberId(3)).get("key").await.as_deref(), Some("value"));
        cluster.stop().await;
    });
}
