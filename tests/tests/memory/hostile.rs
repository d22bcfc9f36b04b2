//! The hard limit holds against every input, and a client that behaves continues.

use std::any::Any;
use std::pin::pin;
use std::time::Duration;

use kvorum_client::api::etcdserverpb::auth_client::AuthClient;
use kvorum_client::api::etcdserverpb::kv_client::KvClient;
use kvorum_client::api::etcdserverpb::{
    AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, AuthenticateRequest,
    PutRequest,
};
use kvorum_random::Random;
use kvorum_tests::{Cluster, Endpoint, eventually, seed};
use tokio::time::sleep;
use tonic::Request;
use tonic::transport::Channel;

use crate::loads::{self, Load};
use crate::metrics::metric;
use crate::raw::{Raw, Reading, send_unread};
use crate::{MIB, peak_bytes};

pub(crate) const LIMIT_BYTES: u64 = 256 * MIB;

/// A member gives up a write after 5 s and two election timeouts. On a busy machine, a load can take longer than the usual 6 s.
pub(crate) const LONG_REQUEST_TIMEOUT: &str = "--election-timeout=30000";

/// The number of loads whose connections are open at a time.
const OVERLAP: usize = 4;

/// Starts a member with a hard limit of 256 MiB, and writes the keys of the loads.
pub(crate) async fn limited_member() -> Cluster {
    let flags = [
        "--memory-soft-limit=200MiB",
        "--memory-hard-limit=256MiB",
        "--bcrypt-cost=4",
        LONG_REQUEST_TIMEOUT,
    ];
    let cluster = Cluster::of(1).as_processes().flags(flags).start().await;
    loads::fill(&cluster.endpoint(0)).await;
    cluster
}

/// Turns authentication on, and returns a token of root.
pub(crate) async fn enable_auth(endpoint: &Endpoint) -> String {
    let (mut auth, root) = (AuthClient::new(endpoint.channel()), || "root".to_owned());
    auth.user_add(AuthUserAddRequest { name: root(), password: root(), ..Default::default() })
        .await
        .unwrap();
    auth.user_grant_role(AuthUserGrantRoleRequest { user: root(), role: root() }).await.unwrap();
    auth.auth_enable(AuthEnableRequest {}).await.unwrap();
    let signed_in = auth.authenticate(AuthenticateRequest { name: root(), password: root() }).await;
    signed_in.unwrap().into_inner().token
}

/// Puts a small value, as the user of `token`.
pub(crate) async fn put(channel: &Channel, token: Option<&str>) -> Result<(), tonic::Status> {
    let put =
        PutRequest { key: "behaves".into(), value: vec![b'v'; 2000].into(), ..Default::default() };
    let mut request = Request::new(put);
    if let Some(token) = token {
        request.metadata_mut().insert("token", token.parse().unwrap());
    }
    KvClient::new(channel.clone()).put(request).await.map(drop)
}

/// Sends one load in a random size and way. Returns its connections.
async fn send(
    url: &str,
    load: &Load,
    token: Option<&str>,
    random: &mut Random,
) -> Vec<Box<dyn Any>> {
    let mut connections: Vec<Box<dyn Any>> = Vec::new();
    match load {
        Load::Grpc(call, count_max) => {
            let count = random.in_range(count_max.div_ceil(2)..=*count_max);
            let connection_count = [1, 1, 8, 100][random.in_range(0..4_usize)].min(count);
            let reading =
                [Reading::All, Reading::NoWindow, Reading::Nothing][random.in_range(0..3_usize)];
            let token = token.filter(|_| !random.one_in(4));
            eprintln!(
                "  {count} calls on {connection_count} connections, {reading:?}, signed in: {}",
                token.is_some()
            );
            let calls = (0..connection_count).map(async |_| {
                let mut raw = Raw::connect(url, reading, token).await;
                raw.call(call, count / connection_count).await;
                raw
            });
            for raw in futures_util::future::join_all(calls).await {
                connections.push(Box::new(raw));
            }
        }
        Load::Http(bytes, count_max) => {
            let sends = (0..random.in_range(count_max.div_ceil(2)..=*count_max))
                .map(|_| send_unread(url, bytes));
            connections.push(Box::new(futures_util::future::join_all(sends).await));
        }
    }
    connections
}

/// Sends all loads in a random order. Their connections overlap.
async fn send_all(url: &str, process: u32, token: Option<&str>, random: &mut Random) {
    let mut loads = loads::all(token.unwrap_or_default());
    let mut open = std::collections::VecDeque::new();
    while !loads.is_empty() {
        let (name, load) = loads.swap_remove(random.in_range(0..loads.len()));
        eprintln!("{name}, after a peak of {} MiB", peak_bytes(process) / MIB);
        open.push_back(send(url, &load, token, random).await);
        sleep(Duration::from_millis(400)).await;
        if open.len() == OVERLAP {
            open.pop_front();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn a_mix_of_all_calls_stays_within_the_limit_and_puts_go_on() {
    let mut random = Random::new(seed());
    let mut cluster = limited_member().await;
    let (endpoint, process) = (cluster.endpoint(0), cluster.process(0).id());
    let token = if random.coin() { Some(enable_auth(&endpoint).await) } else { None };
    let mut sending = pin!(send_all(endpoint.url(), process, token.as_deref(), &mut random));
    // Without a time limit: the loads may take all of a busy machine for a while.
    let channel = Channel::from_shared(endpoint.url().to_owned()).unwrap().connect().await.unwrap();
    let putting = async {
        loop {
            put(&channel, token.as_deref()).await.expect("a client that behaves is served");
            sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        () = &mut sending => {}
        () = putting => {}
    }
    // The kernel's own high-water mark, by which a container's limit would end the process.
    let peak_bytes = peak_bytes(process);
    eprintln!("peak: {} MiB", peak_bytes / MIB);
    assert!(peak_bytes <= LIMIT_BYTES + LIMIT_BYTES / 5, "{} MiB", peak_bytes / MIB);
    assert!(metric(&cluster, "kvorum_limit_reached_total{limit=\"memory\"}").await > 0.0);
    eventually("all charges but that of this request to be returned", async || {
        let held_bytes = metric(&cluster, "kvorum_heap_client_bytes").await;
        if held_bytes < 32_768.0 { Ok(()) } else { Err(held_bytes) }
    })
    .await;
}
