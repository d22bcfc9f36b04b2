//! A load on a server from a plain tonic client, for `tests/bench/peer`: `server_load HOST:PORT OPERATION TOTAL`.
//!
//! It prints the number of operations and their p99 as one JSON object. An operation of `watch` is a delivered event.

use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use etcd_client::{Client, GetOptions, WatchOptions};
use tokio::task::JoinSet;

const CLIENTS: usize = 100;
const CONNECTIONS: usize = 12;
const KEYS: usize = 10_000;
const VALUE_BYTES: usize = 256;
const WATCHERS: usize = 237;
/// The time between the puts that the watchers see.
const WATCHED_INTERVAL: Duration = Duration::from_millis(4);

#[derive(Clone, Copy)]
enum Operation {
    Put,
    Get,
    List,
    Grant,
}

fn random_value() -> Vec<u8> {
    let random = RandomState::new();
    (0..VALUE_BYTES / 8).flat_map(|word| random.hash_one(word).to_le_bytes()).collect()
}

async fn send(client: &mut Client, operation: Operation, index: usize) {
    // A prime step visits all keys, out of their order.
    let key = format!("key/{:08}", index * 7919 % KEYS);
    match operation {
        Operation::Put => drop(client.put(key, random_value(), None).await.expect("a put")),
        Operation::Get => assert_eq!(client.get(key, None).await.expect("a get").count(), 1),
        Operation::List => {
            let all = client.get("key/", Some(GetOptions::new().with_prefix())).await;
            assert_eq!(all.expect("a list").kvs().len(), KEYS);
        }
        Operation::Grant => drop(client.lease_grant(3600, None).await.expect("a grant")),
    }
}

/// Sends `total` requests, and returns their latencies. Lists are sent one at a time.
async fn request(connections: &[Client], operation: Operation, total: usize) -> Vec<Duration> {
    let count = if matches!(operation, Operation::List) { 1 } else { CLIENTS };
    let mut tasks = JoinSet::new();
    for (number, mut client) in connections.iter().cloned().cycle().take(count).enumerate() {
        tasks.spawn(async move {
            let mut latencies = Vec::new();
            for index in (number..total).step_by(count) {
                let began = Instant::now();
                send(&mut client, operation, index).await;
                latencies.push(began.elapsed());
            }
            latencies
        });
    }
    tasks.join_all().await.concat()
}

/// Puts `total` keys at a steady rate, and returns the times from each put to each watcher.
async fn watch(connections: &[Client], total: usize) -> Vec<Duration> {
    let (epoch, mut watchers) = (Instant::now(), JoinSet::new());
    for mut client in connections.iter().cloned().cycle().take(WATCHERS) {
        let options = WatchOptions::new().with_prefix();
        let mut stream = client.watch("sent/", Some(options)).await.expect("a watch");
        assert!(stream.message().await.expect("a response").is_some_and(|it| it.created()));
        watchers.spawn(async move {
            let mut latencies = Vec::new();
            while latencies.len() < total {
                let response = stream.message().await.expect("events").expect("an open stream");
                for pair in response.events().iter().filter_map(|event| event.kv()) {
                    let micros = pair.key_str().ok().and_then(|key| key[5..].parse().ok());
                    let sent = Duration::from_micros(micros.expect("the key holds a time"));
                    latencies.push(epoch.elapsed() - sent);
                }
            }
            latencies
        });
    }
    let (mut ticks, mut puts) = (tokio::time::interval(WATCHED_INTERVAL), JoinSet::new());
    for mut client in connections.iter().cloned().cycle().take(total) {
        ticks.tick().await;
        let key = format!("sent/{}", epoch.elapsed().as_micros());
        puts.spawn(async move { client.put(key, random_value(), None).await.expect("a put") });
    }
    puts.join_all().await;
    watchers.join_all().await.concat()
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [endpoint, operation, total] = &arguments[..] else {
        panic!("usage: server_load HOST:PORT put|get|list|grant|watch TOTAL")
    };
    let total = total.parse().expect("TOTAL is a number");
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        connections.push(Client::connect([endpoint], None).await.expect("a connection"));
    }
    let mut latencies = match operation.as_str() {
        "put" => request(&connections, Operation::Put, total).await,
        "get" => request(&connections, Operation::Get, total).await,
        "list" => request(&connections, Operation::List, total).await,
        "grant" => request(&connections, Operation::Grant, total).await,
        "watch" => watch(&connections, total).await,
        other => panic!("{other:?} is no operation: write put, get, list, grant or watch"),
    };
    latencies.sort_unstable();
    let (count, p99) = (latencies.len(), latencies[latencies.len() * 99 / 100]);
    println!(r#"{{"operations": {count}, "p99": {}}}"#, p99.as_micros());
}
