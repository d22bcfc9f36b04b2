//! Cancelled waits for locks of the Rust client, whose requests may reach the members in any order.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kvorum_client::concurrency::{Mutex, Session, SessionOptions};
use kvorum_client::{Client, Config, Error};
use kvorum_tests::{Cluster, WAIT_MAX, eventually};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::leases::queues::has_waiting;

/// A TTL in seconds that is longer than any test.
const TTL: i64 = 300;
const SESSIONS: u64 = 3;
const ROUNDS: u64 = 40;

/// A client with a short timeout for members that cannot answer.
fn client(urls: &[String]) -> Client {
    let mut config = Config::new(urls);
    config.request_timeout = Duration::from_secs(3);
    Client::new(config).unwrap()
}

async fn session(client: &Client) -> Session {
    Session::open(client, SessionOptions::new().ttl(TTL)).await.expect("a session")
}

/// Takes the lock again and again, often cancels the attempt early, and works while it has the lock. In some rounds a
/// second task of the same session tries too; a lock that it gets belongs to the session.
async fn come_and_go(session: Session, owners: Arc<AtomicUsize>) {
    let mutex = Mutex::new(&session, "name");
    let mut beside = JoinSet::new();
    for round in 0..ROUNDS {
        if round % 4 == 0 {
            let mutex = mutex.clone();
            beside.spawn(async move { timeout(Duration::from_millis(3), mutex.lock()).await });
        }
        let patience = Duration::from_millis((round * 7 + 1) % 23);
        let Ok(locked) = timeout(patience, mutex.lock()).await else { continue };
        let lock = locked.expect("the session is alive");
        assert_eq!(owners.fetch_add(1, Ordering::SeqCst), 0, "one holder at a time");
        assert!(session.client().get(lock.key().clone()).await.unwrap().is_some(), "it is held");
        owners.fetch_sub(1, Ordering::SeqCst);
        lock.unlock().await.expect("it was held to the end");
    }
    beside.join_all().await;
}

#[tokio::test]
async fn cancelled_attempts_take_no_held_lock_and_leave_no_key() {
    let cluster = Cluster::of(3).start().await;
    let client = cluster.client();
    let owners = Arc::new(AtomicUsize::new(0));
    let mut sessions = Vec::new();
    let mut tasks = Vec::new();
    for _ in 0..SESSIONS {
        let session = session(&client).await;
        tasks.push(tokio::spawn(come_and_go(session.clone(), owners.clone())));
        sessions.push(session);
    }
    for task in tasks {
        task.await.expect("no two held it at once");
    }
    // A session may hold the lock without knowing, if the attempt was cancelled just then.
    for session in &sessions {
        if let Ok(lock) = Mutex::new(session, "name").try_lock().await {
            lock.unlock().await.unwrap();
        }
    }
    has_waiting(&cluster.endpoint(0), "name", 0).await;
}

/// A client gets no events from a watch on a member that is cut off from the others.
#[tokio::test]
async fn a_client_that_waits_at_an_isolated_member_gets_the_lock() {
    let cluster = Cluster::of(3).with_links().start().await;
    let mut urls = cluster.client_urls();
    let leader = cluster.leader().await;
    let cut = (leader + 1) % 3;
    let owner = session(&client(&[urls[leader].clone()])).await;
    let held = Mutex::new(&owner, "name").lock().await.unwrap();
    let mut waiting = Vec::new();
    for count in 2..=4 {
        // Each client starts with another member, so that one of them watches at the member that is cut off.
        urls.rotate_left(1);
        let session = session(&client(&urls)).await;
        waiting.push(tokio::spawn(async move { Mutex::new(&session, "name").lock().await }));
        has_waiting(&cluster.endpoint(leader), "name", count).await;
    }
    cluster.cut(cut);
    held.unlock().await.unwrap();
    for task in waiting {
        let lock = timeout(WAIT_MAX, task).await.expect("it hears of it").unwrap().unwrap();
        eventually("the release", async || match lock.unlock().await {
            // An earlier attempt without a response may have released the lock.
            Err(Error::LockReleased) => Ok(()),
            unlocked => unlocked,
        })
        .await;
    }
    cluster.reconnect(cut);
}
