//! Clients that read one member in quick succession for a while, also in the first moment after its start.
//!
//! They time out soon and retry. So a member that is cut off, or was replaced as the leader, always has a pending read
//! that is newer than anything it got from the others.

use std::time::Duration;

use kvorum_proto::wire::RangeRequest;

use super::client::Client;
use super::connection::ClientWorld;
use super::{kv, words};

/// The longest request timeout of a reader, in milliseconds.
const PATIENCE_MILLIS: u64 = 2_000;

/// The longest pause between two reads.
const REST: Duration = Duration::from_millis(150);

/// The interval at which a reader checks whether its member runs again.
const LOOK: Duration = Duration::from_millis(2);

/// The longest time that a reader stays at one member, in milliseconds.
const STAY_MILLIS: u64 = 15_000;

/// Reads until the world is over, from one member after the other.
pub async fn run<S: ClientWorld>(mut client: Client<S>) {
    while !client.world.is_over() {
        let members = client.world.machines();
        let Some(newest) = members.last() else { return };
        // The newest member may have joined just now.
        let member = if client.once_in(3) { *newest } else { *client.one_of(&members) };
        client.stay_at(member);
        let until = client.world.now() + client.world.random(STAY_MILLIS) * 1_000_000;
        while client.world.now() < until && !client.world.is_over() {
            if client.world.connection(member).is_none() {
                client.world.sleep(LOOK).await;
                continue;
            }
            client.patience = Duration::from_millis(1 + client.world.random(PATIENCE_MILLIS));
            let serializable = client.once_in(2);
            let request = if client.once_in(4) {
                words::list(kv::PREFIX)
            } else {
                words::get(&kv::key(&client))
            };
            drop(client.range(RangeRequest { serializable, ..request }).await);
            client.rest(REST).await;
        }
    }
}
