//! The calls that stream or wait: they end with their user's access, and outlive changes that take nothing away.

use std::pin::pin;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kvorum_proto::api::authpb::permission::Type;
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_proto::api::v3electionpb::election_client::ElectionClient;
use kvorum_proto::api::v3electionpb::{CampaignRequest, LeaderRequest};
use kvorum_proto::api::v3lockpb::lock_client::LockClient;
use kvorum_proto::api::v3lockpb::{LockRequest, UnlockRequest};
use kvorum_tests::{Cluster, KeepingAlive, eventually};
use tempfile::NamedTempFile;
use tokio::task::JoinHandle;
use tonic::Status;
use tonic::transport::Channel;

use super::client::{User, enable};
use super::methods::{LEASE, put_leased_key};
use super::watches::watch;

/// The name of a lock and of an election, on which `ada` has permission too.
const QUEUE: &str = "app/queue";

/// The file with the secret of JWTs, and the flag that names it.
pub fn jwt_flag() -> (NamedTempFile, String) {
    let secret = NamedTempFile::new().unwrap();
    std::fs::write(secret.path(), "a secret of more than thirty-two bytes").unwrap();
    let flag = format!("--auth-token=jwt,sign-method=HS256,priv-key={}", secret.path().display());
    (secret, flag)
}

/// Takes the lock that the open calls wait for, and returns its key.
pub async fn hold_lock(user: &User) -> bytes::Bytes {
    let grant = pb::LeaseGrantRequest { id: 0, ttl: 3600 };
    let lease = user.endpoint.lease().lease_grant(user.request(grant)).await.unwrap().into_inner();
    let request = LockRequest { name: QUEUE.into(), lease: lease.id };
    user.endpoint.lock().lock(user.request(request)).await.unwrap().into_inner().key
}

/// Opens one call of each kind that streams or waits. Each future ends with the text of its call's error.
pub async fn open_calls(user: &User) -> Vec<(&'static str, BoxFuture<'static, String>)> {
    let (requests, mut responses) = watch(user, "k", "").await;
    assert!(!responses.next().await.canceled);
    let watching = async move {
        let _requests = requests;
        responses.end().await
    };

    let observe = user.request(LeaderRequest { name: QUEUE.into() });
    let mut leaders = user.endpoint.election().observe(observe).await.unwrap().into_inner();
    leaders.message().await.unwrap().expect("the holder of the lock leads");
    let observing = async move { error_of(leaders.message().await) };

    let mut renewals = keeping_alive(user).await;
    let renewing = async move {
        loop {
            renewals.send(LEASE).await;
            if let Err(status) = renewals.next().await {
                return status.message().to_owned();
            }
        }
    };

    let locking = wait_for_lock(user).await;
    let mut election = ElectionClient::new(patient_channel(user));
    let campaign = user.request(CampaignRequest { name: QUEUE.into(), ..Default::default() });
    let campaigning = enqueue(user, async move { election.campaign(campaign).await }).await;
    vec![
        ("Watch", watching.boxed()),
        ("Observe", observing.boxed()),
        ("LeaseKeepAlive", renewing.boxed()),
        ("Lock", locking.map(Result::unwrap).boxed()),
        ("Campaign", campaigning.map(Result::unwrap).boxed()),
    ]
}

async fn keeping_alive(user: &User) -> KeepingAlive {
    let with_token = |request: &mut tonic::Request<()>| *request = user.request(());
    let mut renewals = user.endpoint.keeping_alive_with(LEASE, with_token).await.unwrap();
    assert!(renewals.response().await.ttl > 0);
    renewals
}

/// A connection whose calls have no time limit, unlike those of an endpoint.
fn patient_channel(user: &User) -> Channel {
    Channel::from_shared(user.endpoint.url().to_owned()).unwrap().connect_lazy()
}

async fn wait_for_lock(user: &User) -> JoinHandle<String> {
    let mut locks = LockClient::new(patient_channel(user));
    let request = user.request(LockRequest { name: QUEUE.into(), lease: 0 });
    enqueue(user, async move { locks.lock(request).await }).await
}

/// Starts a call, and waits until it stands in the queue. The task returns the text of the call's error.
async fn enqueue<T: 'static>(
    user: &User,
    call: impl Future<Output = Result<T, Status>> + Send + 'static,
) -> JoinHandle<String> {
    let before = queue_length(user).await;
    let calling = tokio::spawn(call.map(error_of));
    eventually("a key in the queue", async || {
        if queue_length(user).await > before { Ok(()) } else { Err("none") }
    })
    .await;
    calling
}

async fn queue_length(user: &User) -> i64 {
    let [key, range_end] = ["/", "0"].map(|last| format!("{QUEUE}{last}").into());
    let request = pb::RangeRequest { key, range_end, count_only: true, ..Default::default() };
    user.endpoint.kv().range(user.request(request)).await.unwrap().into_inner().count
}

fn error_of<T>(answer: Result<T, Status>) -> String {
    answer.err().map_or("no error".to_owned(), |status| status.message().to_owned())
}

/// Provisioning tools set every password and permission again at each run.
#[tokio::test(flavor = "multi_thread")]
async fn open_calls_outlive_changes_that_take_nothing_away() {
    let (_secret, jwt) = jwt_flag();
    for tokens in ["--auth-token=simple", &jwt] {
        let builder = Cluster::of(1).as_processes().flags(["--bcrypt-cost=4", tokens]);
        let cluster = builder.start().await;
        let root = enable(&cluster).await;
        let as_root = async || root.sign_in("root").await.unwrap();
        put_leased_key(&root).await;
        let key = hold_lock(&root).await;
        root.grant("app", Type::Readwrite, "k", "").await.unwrap();
        let ada = root.sign_in("ada").await.unwrap();
        let (_requests, mut events) = watch(&ada, "app/a", "").await;
        assert!(!events.next().await.canceled);
        let mut renewals = keeping_alive(&ada).await;
        let locking = wait_for_lock(&ada).await;

        as_root().await.change_password("ada", "ada").await.unwrap();
        as_root().await.grant("app", Type::Readwrite, "app/", "app0").await.unwrap();
        as_root().await.add_user("unrelated").await.unwrap();

        let root = as_root().await;
        root.put("app/a", "1").await.unwrap();
        assert_eq!(events.next().await.events.len(), 1, "{tokens}");
        renewals.send(LEASE).await;
        assert!(renewals.response().await.ttl > 0, "{tokens}");
        root.endpoint.lock().unlock(root.request(UnlockRequest { key })).await.unwrap();
        assert_eq!(locking.await.unwrap(), "no error", "{tokens}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_waits_for_a_lock_ends_when_its_user_may_only_read() {
    let cluster = Cluster::of(1).as_processes().flags(["--bcrypt-cost=4"]).start().await;
    let root = enable(&cluster).await;
    hold_lock(&root).await;
    let mut locking = pin!(wait_for_lock(&root.sign_in("ada").await.unwrap()).await);
    root.grant("app", Type::Read, "app/", "app0").await.unwrap();
    let ended = eventually("the end", async || locking.as_mut().now_or_never().ok_or("it waits"));
    assert_eq!(ended.await.unwrap(), "etcdserver: permission denied");
    assert_eq!(queue_length(&root).await, 1, "the call has left the queue");
}
