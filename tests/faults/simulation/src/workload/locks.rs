//! Clients that take locks as etcd's clients do, and write what the locks protect.
//!
//! A lock is a queue: the oldest key below its name holds it. The key is attached to a lease, so a client that stalls
//! loses the lock without notice. Therefore every write that the lock protects compares, in its own transaction, that
//! the key still has its create revision: the fence. That create revision is the fencing token.

use std::time::Duration;

use bytes::Bytes;
use kvorum_proto::wire::{KeyValue, PutRequest, TxnRequest};
use kvorum_types::LeaseId;

use super::client::{Client, Failed};
use super::connection::ClientWorld;
use super::record::{Call, LockEvent, Locked};
use super::words::{created_at, delete, delete_op, list, put, put_op};

/// The prefix of the locks' keys.
pub const PREFIX: &str = "lock/";

/// The prefix of the keys that the locks protect.
pub const PROTECTED: &str = "locked/";

/// The number of locks.
const LOCKS: u64 = 2;

/// The TTL of a owner's lease in seconds.
const TTL: i64 = 3;

/// The interval at which a client checks its place in the queue.
const LOOK: Duration = Duration::from_millis(400);

/// The longest pause between two locks.
const REST: Duration = Duration::from_millis(800);

/// A client's place in the queue of a lock.
struct Place {
    name: String,
    key: Bytes,
    lease: LeaseId,
    /// The create revision of the key, which is the fencing token.
    token: i64,
}

/// Takes and releases locks until the world is over.
pub async fn run<S: ClientWorld>(mut client: Client<S>) {
    while !client.world.is_over() {
        if let Ok((lease, _)) = client.grant(TTL).await {
            hold(&mut client, lease).await;
            if client.once_in(2) {
                let _ = client.revoke(lease).await;
            }
        }
        client.rest(REST).await;
    }
}

async fn hold<S: ClientWorld>(client: &mut Client<S>, lease: LeaseId) {
    let name = client.world.random(LOCKS).to_string();
    let Some(place) = enter(client, name, lease).await else { return };
    let mut is_held = false;
    while !client.world.is_over() && !is_held {
        match is_first(client, &place).await {
            Some(first) => is_held = first,
            None => return,
        }
        if !is_held {
            client.rest(LOOK).await;
            if client.keep_alive(lease).await == Ok(0) {
                return;
            }
        }
    }
    if is_held {
        work(client, &place).await;
    }
    if client.once_in(4) {
        // This client crashes while it holds the lock.
        return;
    }
    release(client, &place).await;
}

/// Puts a key into the queue. If the request gets no answer, the key is left to its lease.
async fn enter<S: ClientWorld>(
    client: &mut Client<S>,
    name: String,
    lease: LeaseId,
) -> Option<Place> {
    let key: Bytes = format!("{PREFIX}{name}/{:016x}", lease.0).into();
    let value = client.value();
    let request = PutRequest { lease: lease.0, ..put(&key, value) };
    let compare = vec![created_at(&key, 0)];
    let success = vec![put_op(request)];
    let entered = client.txn(TxnRequest { compare, success, failure: Vec::new() }).await.ok()?;
    let token = entered.header?.revision;
    entered.succeeded.then_some(Place { name, key, lease, token })
}

/// True if the place is the first in its queue. None if its key is gone.
async fn is_first<S: ClientWorld>(client: &mut Client<S>, place: &Place) -> Option<bool> {
    let call = client.recorder.ask(client.world.now(), (client.number, Default::default()));
    let Ok(queue) = client.range(list(&format!("{PREFIX}{}/", place.name))).await else {
        return Some(false);
    };
    let mine = queue.kvs.iter().find(|kv| kv.key() == place.key)?;
    if mine.create_revision() != place.token {
        return None;
    }
    let first = queue.kvs.iter().map(KeyValue::create_revision).min();
    let is_first = first == Some(place.token);
    if is_first {
        let revision = queue.header.map_or(0, |header| header.revision);
        record(client, call, place, LockEvent::Held { revision });
    }
    Some(is_first)
}

/// Writes the protected key a few times, sometimes for longer than the lease lives.
async fn work<S: ClientWorld>(client: &mut Client<S>, place: &Place) {
    let protected: Bytes = format!("{PROTECTED}{}", place.name).into();
    for _ in 0..=client.world.random(5) {
        if client.once_in(2) && client.keep_alive(place.lease).await == Ok(0) {
            // The client continues without a lease: the fence must protect the key.
        }
        let value = format!("{}:{}", place.token, client.number);
        let compare = vec![created_at(&place.key, place.token)];
        let success = vec![put_op(put(&protected, value.into()))];
        let call = client.recorder.ask(client.world.now(), (client.number, Default::default()));
        match client.txn(TxnRequest { compare, success, failure: Vec::new() }).await {
            Ok(answer) => {
                let revision = answer.header.map_or(0, |header| header.revision);
                let action = match answer.succeeded {
                    true => LockEvent::Wrote { revision },
                    false => LockEvent::Fenced { revision },
                };
                record(client, call, place, action);
                if !answer.succeeded {
                    return;
                }
            }
            Err(Failed::Unknown | Failed::Refused | Failed::Rejected(_)) => {}
        }
        let pause = if client.once_in(5) { 2 * TTL as u64 } else { 1 };
        client.rest(Duration::from_secs(pause)).await;
    }
}

/// Releases the lock: deletes the key if it has not changed.
async fn release<S: ClientWorld>(client: &mut Client<S>, place: &Place) {
    let compare = vec![created_at(&place.key, place.token)];
    let success = vec![delete_op(delete(&place.key))];
    let call = client.recorder.ask(client.world.now(), (client.number, Default::default()));
    if client.txn(TxnRequest { compare, success, failure: Vec::new() }).await.is_ok() {
        record(client, call, place, LockEvent::Released);
    }
}

fn record<S: ClientWorld>(client: &Client<S>, call: Call, place: &Place, action: LockEvent) {
    let end = (client.world.now(), client.recorder.place());
    let (name, key, token) = (place.name.clone(), place.key.clone(), place.token);
    client.recorder.lock(Locked { call, end, name, key, token, action });
}
