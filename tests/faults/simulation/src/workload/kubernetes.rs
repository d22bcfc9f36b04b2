//! Clients that act like the API server of Kubernetes: they create, update and delete objects conditional on the known
//! revision, list them page by page at one revision, and watch from there on.

use std::time::Duration;

use bytes::Bytes;
use kvorum_proto::wire::response_op::Response;
use kvorum_proto::wire::{KeyValue, RangeRequest, RequestOp, TxnRequest, TxnResponse};

use super::client::{Answer, Client};
use super::connection::ClientWorld;
use super::watches::{Ending, WatchOptions};
use super::words::{delete, delete_op, get, list, modified_at, prefix_end, put, put_op, range_op};

/// The prefix of the objects' keys.
pub const PREFIX: &str = "/registry/pods/";

/// The number of objects at most.
const OBJECTS: u64 = 12;

/// The number of objects on a page.
const PAGE: i64 = 3;

/// The number of attempts to update an object.
const TRIES: usize = 4;

/// The longest pause between two requests.
const REST: Duration = Duration::from_millis(250);

/// Creates, updates and deletes objects until the world is over.
pub async fn write<S: ClientWorld>(mut client: Client<S>) {
    while !client.world.is_over() {
        let key: Bytes = format!("{PREFIX}default/{}", client.world.random(OBJECTS)).into();
        match client.world.random(10) {
            0..3 => drop(create(&mut client, &key).await),
            3..8 => update(&mut client, &key).await,
            _ => remove(&mut client, &key).await,
        }
        client.rest(REST).await;
    }
}

/// Lists all objects, watches from the revision of the list on, and starts again.
pub async fn list_and_watch<S: ClientWorld>(mut client: Client<S>) {
    while !client.world.is_over() {
        let Some(revision) = pages(&mut client).await else {
            client.rest(REST).await;
            continue;
        };
        let watch_options = WatchOptions {
            prefix: PREFIX,
            start_revision: revision + 1,
            prev_kv: true,
            progress_notify: true,
            asks_progress: true,
            time: Duration::from_secs(3 + client.world.random(20)),
            ..WatchOptions::default()
        };
        let mut at = Ending::new(&client, watch_options.start_revision);
        super::watches::follow(&mut client, &watch_options, &mut at).await;
    }
}

async fn create<S: ClientWorld>(client: &mut Client<S>, key: &Bytes) -> Answer<TxnResponse> {
    let success = vec![put_op(put(key, client.value()))];
    optimistic(client, key, 0, success).await
}

/// Reads an object, and updates it if it has not changed since. After a conflict it retries with the revision in the
/// response.
async fn update<S: ClientWorld>(client: &mut Client<S>, key: &Bytes) {
    let Ok(found) = client.range(get(key)).await else { return };
    let mut known = found.kvs.first().map_or(0, KeyValue::mod_revision);
    for _ in 0..TRIES {
        if known == 0 {
            return;
        }
        let success = vec![put_op(put(key, client.value()))];
        match optimistic(client, key, known, success).await {
            Ok(answer) if !answer.succeeded => known = newest(&answer),
            _ => return,
        }
    }
}

async fn remove<S: ClientWorld>(client: &mut Client<S>, key: &Bytes) {
    let Ok(found) = client.range(get(key)).await else { return };
    let known = found.kvs.first().map_or(0, KeyValue::mod_revision);
    if known != 0 {
        drop(optimistic(client, key, known, vec![delete_op(delete(key))]).await);
    }
}

async fn optimistic<S: ClientWorld>(
    client: &mut Client<S>,
    key: &Bytes,
    known: i64,
    success: Vec<RequestOp>,
) -> Answer<TxnResponse> {
    let compare = vec![modified_at(key, known)];
    client.txn(TxnRequest { compare, success, failure: vec![range_op(get(key))] }).await
}

fn newest(answer: &TxnResponse) -> i64 {
    match answer.responses.first().and_then(|op| op.response.as_ref()) {
        Some(Response::ResponseRange(found)) => found.kvs.first().map_or(0, KeyValue::mod_revision),
        _ => 0,
    }
}

/// Lists all objects page by page at the revision of the first page, each page from any member. Returns the revision if
/// the list was completed.
async fn pages<S: ClientWorld>(client: &mut Client<S>) -> Option<i64> {
    let first = RangeRequest { limit: PAGE, ..list(PREFIX) };
    let mut page = client.range(first).await.ok()?;
    let revision = page.header.as_ref()?.revision;
    let mut found: Vec<Bytes> = keys(&page.kvs);
    let mut left = page.count - page.kvs.len() as i64;
    while page.more {
        let mut key = page.kvs.last()?.key().to_vec();
        key.push(0);
        let range_end = prefix_end(PREFIX);
        let next = RangeRequest {
            key: key.into(),
            range_end,
            limit: PAGE,
            revision,
            ..RangeRequest::default()
        };
        client.rest(REST).await;
        page = client.range(next).await.ok()?;
        if page.count != left {
            let problem =
                format!("a page at {revision} has the count {}, expected {left}", page.count);
            client.recorder.record_error(problem);
        }
        left = page.count - page.kvs.len() as i64;
        found.extend(keys(&page.kvs));
    }
    if !found.is_sorted_by(|one, other| one < other) {
        client
            .recorder
            .record_error(format!("the pages at {revision} are out of order: {found:?}"));
    }
    Some(revision)
}

fn keys(kvs: &[KeyValue]) -> Vec<Bytes> {
    kvs.iter().map(|kv| Bytes::copy_from_slice(kv.key())).collect()
}
