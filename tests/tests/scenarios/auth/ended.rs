//! Every method, and every call that streams or waits, against each way in which access ends: at a member that is current, at one
//! that lags, and at one that restarts.

use futures_util::FutureExt;
use futures_util::future::join_all;
use kvorum_client::Privilege;
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_tests::{Cluster, eventually};

use super::client::User;
use super::methods::{self, Method, put_leased_key, rust_client};
use super::open_calls::{hold_lock, jwt_flag, open_calls};

/// The situation of the member that is called, while the access ends.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Member {
    Current,
    /// It is cut off, and reconnects while the calls wait.
    Lagging,
    /// It is stopped, starts cut off, and reconnects while the calls wait.
    Restarted,
}

/// A way in which access ends. Each has a user of the same name, but for `AuthEnabled`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Ending {
    AuthEnabled,
    UserDeleted,
    PasswordChanged,
    RoleRevoked,
    PrivilegesRevoked,
}

const ENDINGS_OF_USERS: [Ending; 4] =
    [Ending::UserDeleted, Ending::PasswordChanged, Ending::RoleRevoked, Ending::PrivilegesRevoked];

const PRIVILEGES: [Privilege; 3] = [Privilege::Monitor, Privilege::Maintain, Privilege::Backup];

/// The texts with which a member refuses a caller.
const DENIALS: [&str; 5] = [
    "permission denied",
    "user name is empty",
    "user name not found",
    "invalid auth token",
    "revision of auth store is old",
];

/// The texts of a member that cannot decide without a quorum.
const OUTAGES: [&str; 2] = ["no quorum confirms", "request timed out"];

/// The methods that need no user.
const OPEN: &str = "Health/Check Health/Watch Health/List Auth/AuthStatus Auth/Authenticate";

/// The methods that a member without a quorum checks against its own state.
const DIAGNOSIS: &str = "Maintenance/Status Doctor/Diagnose Doctor/Activity Examination/View Examination/Details \
                         Location/Status Heap/Stats Heap/GetPolicy";

/// The methods that a member serves without a read barrier while it knows of no users.
const LOCAL: &str = "Maintenance/Snapshot Backup/Increment Maintenance/Hash Maintenance/HashKV Maintenance/Defragment \
                     Data/Defragmentation Maintenance/MoveLeader Heap/SetPolicy Heap/Set Heap/Purge Heap/Profile Disk/Check \
                     Lease/LeaseKeepAlive";

/// The streams that begin under the member's own auth state. They end when the member has caught up, as the open calls do.
const STREAMS: &str = "Watch/Watch Lease/LeaseKeepAlive";

impl Ending {
    fn user(self) -> String {
        format!("{self:?}")
    }

    /// Ends the access. A JWT ends with each change, so root logs in for each.
    async fn cause(self, leader: &User) {
        let root = async || leader.sign_in("root").await.unwrap();
        let name = &self.user();
        match self {
            Ending::AuthEnabled => {
                drop(leader.auth().auth_enable(pb::AuthEnableRequest {}).await.unwrap())
            }
            Ending::UserDeleted => root().await.delete_user(name).await.unwrap(),
            Ending::PasswordChanged => root().await.change_password(name, "new").await.unwrap(),
            Ending::RoleRevoked => root().await.revoke_role(name, "root").await.unwrap(),
            Ending::PrivilegesRevoked => {
                for privilege in PRIVILEGES {
                    rust_client(&root().await)
                        .role_revoke_privilege(name, privilege)
                        .await
                        .unwrap();
                }
            }
        }
    }

    /// True if a method must be refused after this ending, at a member in this situation.
    fn ends(self, method: &Method, member: Member) -> bool {
        let is_in = |names: &str| names.split_whitespace().any(|name| name == method.name);
        let keeps_account = matches!(self, Ending::RoleRevoked | Ending::PrivilegesRevoked);
        let is_still_allowed = is_in(OPEN) || (keeps_account && method.answers[0] == "yes");
        let knows_no_users = self == Ending::AuthEnabled;
        let cannot_know = match member {
            Member::Current => false,
            Member::Lagging => {
                is_in(DIAGNOSIS) || is_in(STREAMS) || (knows_no_users && is_in(LOCAL))
            }
            Member::Restarted => is_in(DIAGNOSIS) || (knows_no_users && is_in(LOCAL)),
        };
        !is_still_allowed && !cannot_know
    }
}

/// Three members, of which `called` is a follower.
struct Scene {
    cluster: Cluster,
    member: Member,
    called: usize,
    leader: User,
}

impl Scene {
    async fn start(member: Member, tokens: &str) -> Scene {
        let builder = Cluster::of(3).as_processes().with_links().flags(["--bcrypt-cost=4", tokens]);
        let cluster = builder.start().await;
        let leader = cluster.leader().await;
        let called = (leader + 1) % 3;
        let leader = User { endpoint: cluster.endpoint(leader), token: None };
        put_leased_key(&leader).await;
        hold_lock(&leader).await;
        // The members must have announced their versions to each other.
        eventually("root", async || leader.add_user("root").await).await;
        leader.grant_role("root", "root").await.unwrap();
        for ending in ENDINGS_OF_USERS {
            let name = &ending.user();
            leader.add_user(name).await.unwrap();
            if ending != Ending::PrivilegesRevoked {
                leader.grant_role(name, "root").await.unwrap();
                continue;
            }
            leader.add_role(name).await.unwrap();
            leader.grant_role(name, name).await.unwrap();
            for privilege in PRIVILEGES {
                cluster.client().role_grant_privilege(name, privilege).await.unwrap();
            }
        }
        Scene { cluster, member, called, leader }
    }

    /// A client without a user at the called member, which has applied all changes.
    async fn catch_up(&self) -> User {
        let nobody = User { endpoint: self.cluster.endpoint(self.called), token: None };
        let status = async || nobody.auth().auth_status(pb::AuthStatusRequest {}).await;
        eventually("the catch-up", status).await;
        nobody
    }

    /// Ends the access of these clients, and checks that the called member serves none of them.
    async fn assert_ended(&mut self, clients: &[(Ending, User)]) {
        let mut open = Vec::new();
        for (ending, user) in clients {
            if self.member != Member::Restarted && *ending != Ending::PrivilegesRevoked {
                open.extend(open_calls(user).await.into_iter().map(|call| (*ending, call)));
            }
        }
        self.end_access(clients.iter().map(|(ending, _)| *ending)).await;

        let methods = methods::of_manual();
        let endpoint = self.cluster.endpoint(self.called);
        let calls = clients.iter().flat_map(|(ending, user)| {
            let user = user.at(endpoint.clone());
            let ended = methods.iter().filter(|method| ending.ends(method, self.member));
            ended.map(move |method| {
                let user = user.clone();
                async move { (*ending, method.name, method.error(&user).await) }
            })
        });
        // The status is asked after the other calls on the same connection, so these have arrived when it is answered.
        let reconnect = async {
            drop(endpoint.status().await);
            self.cluster.reconnect(self.called);
        };
        let (mut answers, ()) = tokio::join!(biased; join_all(calls), reconnect);

        for (ending, (name, mut call)) in open {
            let end = eventually(name, async || call.as_mut().now_or_never().ok_or(ending)).await;
            answers.push((ending, name, Some(end)));
        }
        let outages = if self.member == Member::Current { &[][..] } else { &OUTAGES };
        let is_refusal =
            |error: &String| DENIALS.iter().chain(outages).any(|text| error.contains(text));
        assert!(answers.len() > 50 * clients.len(), "only {} calls", answers.len());
        answers.retain(|(_, _, error)| !error.as_ref().is_some_and(is_refusal));
        assert_eq!(answers, [], "these were served");
    }

    /// Ends the access while the called member is in its situation.
    async fn end_access(&mut self, endings: impl Iterator<Item = Ending>) {
        if self.member == Member::Restarted {
            self.cluster.stop(self.called).await;
        }
        if self.member != Member::Current {
            self.cluster.cut(self.called);
        }
        for ending in endings {
            ending.cause(&self.leader).await;
        }
        match self.member {
            Member::Current => drop(self.catch_up().await),
            Member::Lagging => {}
            Member::Restarted => {
                self.cluster.launch(self.called).await;
                let nobody = User { endpoint: self.cluster.endpoint(self.called), token: None };
                let listening =
                    async || methods::call::<()>(&nobody, HEALTH_LIST, Vec::new()).await;
                eventually("the start", listening).await;
            }
        }
    }
}

/// A method that every member answers at once.
const HEALTH_LIST: &str = "/grpc.health.v1.Health/List";

async fn assert_all_access_ends(member: Member, tokens: &str) {
    let mut scene = Scene::start(member, tokens).await;
    let nobody = scene.catch_up().await;
    scene.assert_ended(&[(Ending::AuthEnabled, nobody)]).await;

    let nobody = scene.catch_up().await;
    let mut clients = Vec::new();
    for ending in ENDINGS_OF_USERS {
        clients.push((ending, nobody.sign_in(&ending.user()).await.unwrap()));
    }
    scene.assert_ended(&clients).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn access_ends_at_a_current_member() {
    assert_all_access_ends(Member::Current, "--auth-token=simple").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn access_by_jwt_ends_at_a_current_member() {
    let (_secret, flag) = jwt_flag();
    assert_all_access_ends(Member::Current, &flag).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn access_ends_at_a_member_that_lags() {
    assert_all_access_ends(Member::Lagging, "--auth-token=simple").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn access_ends_at_a_member_that_restarts() {
    assert_all_access_ends(Member::Restarted, "--auth-token=simple").await;
}
