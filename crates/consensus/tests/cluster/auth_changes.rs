//! Changes of users: a member knows when its auth state may be old, and the leader checks the client of a change of members.

use kvorum_consensus::{MemberChangeError, ProposeError, Sender};
use kvorum_machine::CommandError;
use kvorum_proto::entry::auth_change::Change;
use kvorum_proto::entry::{
    AuthAddUser, AuthChange, AuthChangePassword, AuthEnable, AuthUserRole, CommandKind,
};
use prost::Message;

use crate::harness::{
    Cluster, NOT_STRICT, Plan, SimMember, add, eventually, pause, simulate, sleep, spawn,
};

async fn change(member: &SimMember, change: Change) -> Result<(), ProposeError> {
    let request = AuthChange { change: Some(change) }.encode_to_vec();
    member.propose(CommandKind::Auth, request.into()).await.map(drop)
}

/// Three members that have applied the user `root`.
async fn cluster_with_root() -> Cluster {
    let cluster = Cluster::announced(Plan::members(3)).await;
    let member = &cluster.node(cluster.leader().await).member;
    let root = AuthAddUser { name: "root".into(), password_hash: Some("hash".into()) };
    // The members must have announced their versions to each other.
    while change(member, Change::AddUser(root.clone())).await.is_err() {
        pause().await;
    }
    let role = AuthUserRole { user: "root".into(), role: "root".into() };
    change(member, Change::GrantRole(role)).await.expect("root gets its role");
    cluster.agree().await;
    cluster
}

#[test]
fn a_change_of_users_that_was_the_last_write_is_applied_after_a_power_loss() {
    simulate(|| async {
        let mut cluster = cluster_with_root().await;
        let leader = cluster.leader().await;
        change(&cluster.node(leader).member, Change::Enable(AuthEnable {})).await.expect("enabled");
        sleep(std::time::Duration::from_secs(1)).await;
        let ids = cluster.ids();
        for id in &ids {
            cluster.network.isolate(*id, &ids);
        }
        for id in ids {
            let disk = cluster.take(id).lose_power(id.0).await;
            cluster.restart(id, disk).await;
            let member = &cluster.node(id).member;
            assert!(member.reader().auth().is_enabled(), "member {id}");
            assert!(!member.has_unapplied_auth_change(), "member {id}");
        }
        cluster.stop().await;
    });
}

#[test]
fn an_uncommitted_change_of_users_is_known_through_a_restart_until_it_is_truncated() {
    simulate(|| async {
        let mut cluster = cluster_with_root().await;
        let old = cluster.leader().await;
        assert!(!cluster.node(old).member.has_unapplied_auth_change());
        cluster.network.isolate(old, &cluster.ids());
        let member = cluster.node(old).member.clone();
        let enabling = spawn(async move { change(&member, Change::Enable(AuthEnable {})).await });
        enabling.await.expect("no panic").expect_err("there is no quorum");
        assert!(cluster.node(old).member.has_unapplied_auth_change());

        let disk = cluster.take(old).kill().await;
        cluster.restart(old, disk).await;
        assert!(cluster.node(old).member.has_unapplied_auth_change());

        cluster.other_than(old).put("key", "value").await.expect("the others have a leader");
        cluster.network.heal();
        let member = &cluster.node(old).member;
        eventually("the truncation", || !member.has_unapplied_auth_change()).await;
        assert!(!member.reader().auth().is_enabled());
        cluster.stop().await;
    });
}

#[test]
fn the_leader_refuses_a_change_of_members_whose_client_has_lost_its_access() {
    simulate(|| async {
        let cluster = cluster_with_root().await;
        let leader = cluster.node(cluster.leader().await);
        change(&leader.member, Change::Enable(AuthEnable {})).await.expect("enabled");
        let root = || {
            let auth_revision = leader.member.reader().auth().state().revision();
            Sender::User { name: "root".into(), auth_revision }
        };
        let with_old_password = root();
        let password = AuthChangePassword { name: "root".into(), password_hash: "new".into() };
        change(&leader.member, Change::ChangePassword(password)).await.expect("a new password");

        let follower = cluster.other_than(leader.id);
        for asked in [leader, follower] {
            for sender in [Sender::Nobody, with_old_password.clone()] {
                let added = asked.member.change_members_for(sender, add(4, true), NOT_STRICT).await;
                let Err(MemberChangeError::Propose(ProposeError::Command(CommandError::Auth(_)))) =
                    added
                else {
                    panic!("{added:?}");
                };
            }
        }
        let added = follower.member.change_members_for(root(), add(4, true), NOT_STRICT).await;
        assert_eq!(added.expect("root may add a member").len(), 4);
        cluster.stop().await;
    });
}
