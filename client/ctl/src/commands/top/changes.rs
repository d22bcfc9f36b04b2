//! The busiest prefixes, counted from a sample of changes.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_client::api::mvccpb::Event;
use kvorum_client::api::mvccpb::event::EventType;
use kvorum_client::{Client, Error, WatchOptions};
use tokio::time::{Instant, timeout_at};

/// Limit of counted changes, which bounds the work and the memory for one frame.
const CHANGES_MAX: usize = 10_000;

/// Changes of the keys with one prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    pub puts: u64,
    pub deletes: u64,
    /// Bytes of keys and values that were put.
    pub bytes: u64,
}

/// The changes of a while.
#[derive(Debug, Default)]
pub struct Changes {
    pub by_prefix: BTreeMap<Vec<u8>, Count>,
    /// Time during which changes were counted.
    pub time: Duration,
    /// The reason why they were counted no longer, or not at all.
    pub error: Option<Error>,
}

impl Changes {
    /// Counts changes from now until `end`, or until there are [`CHANGES_MAX`].
    pub async fn count(client: &Client, prefix: &str, depth: usize, end: Instant) -> Changes {
        let mut changes = Changes::default();
        let mut watch = client.watch(prefix.to_owned(), WatchOptions::new().prefix());
        match timeout_at(end, watch.created()).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => return Changes { error: Some(error), ..changes },
            Err(_) => return Changes { error: Some(Error::DeadlineExceeded), ..changes },
        }
        let started = Instant::now();
        let mut counted = 0;
        while counted < CHANGES_MAX {
            match timeout_at(end, watch.next()).await {
                Ok(Some(Ok(update))) => {
                    counted += update.events.len();
                    update.events.iter().for_each(|event| changes.add(event, depth));
                }
                Ok(Some(Err(error))) => {
                    changes.error = Some(error);
                    break;
                }
                Ok(None) | Err(_) => break,
            }
        }
        changes.time = started.elapsed();
        changes
    }

    fn add(&mut self, event: &Event, depth: usize) {
        let Some(kv) = &event.kv else { return };
        let count = self.by_prefix.entry(prefix_of(&kv.key, depth).to_vec()).or_default();
        match event.r#type() {
            EventType::Put => {
                count.puts += 1;
                count.bytes += (kv.key.len() + kv.value.len()) as u64;
            }
            EventType::Delete => count.deletes += 1,
        }
    }

    /// The prefixes with the most changes, the busiest first.
    pub fn busiest(&self, count: usize) -> Vec<(&[u8], Count)> {
        let mut all: Vec<(&[u8], Count)> =
            self.by_prefix.iter().map(|(prefix, count)| (prefix.as_slice(), *count)).collect();
        all.sort_by_key(|(_, count)| std::cmp::Reverse(count.puts + count.deletes));
        all.truncate(count);
        all
    }
}

/// The part of a key up to its slash number `depth`, or up to its last one if it has fewer. A slash at the beginning does
/// not count. A key without slashes is its own prefix.
fn prefix_of(key: &[u8], depth: usize) -> &[u8] {
    let slashes = key.iter().enumerate().skip(1).filter(|(_, byte)| **byte == b'/');
    let end = slashes.take(depth).last().map_or(key.len(), |(at, _)| at + 1);
    key.get(..end).unwrap_or(key)
}

#[cfg(test)]
mod tests {
    use kvorum_client::api::mvccpb::KeyValue;

    use super::*;

    #[test]
    fn a_prefix_ends_with_a_slash_if_the_key_has_one() {
        let cases = [
            ("/registry/pods/default/a", 2, "/registry/pods/"),
            ("/registry/pods/default/a", 1, "/registry/"),
            ("/registry/leases", 2, "/registry/"),
            ("bench/0001", 2, "bench/"),
            ("a/b/", 9, "a/b/"),
            ("plain", 2, "plain"),
            ("/", 1, "/"),
            ("", 1, ""),
        ];
        for (key, depth, prefix) in cases {
            assert_eq!(prefix_of(key.as_bytes(), depth), prefix.as_bytes(), "{key} {depth}");
        }
    }

    #[test]
    fn the_busiest_prefixes_come_first() {
        let mut changes = Changes::default();
        let mut add = |key: &'static str, kind: EventType| {
            let kv = KeyValue { key: key.into(), value: "four".into(), ..Default::default() };
            changes.add(&Event { r#type: kind.into(), kv: Some(kv), prev_kv: None }, 1);
        };
        add("a/1", EventType::Put);
        add("b/1", EventType::Put);
        add("b/2", EventType::Delete);
        add("c/1", EventType::Put);
        let busiest = changes.busiest(2);
        let expected = Count { puts: 1, deletes: 1, bytes: 7 };
        assert_eq!(busiest.first(), Some(&(&b"b/"[..], expected)));
        assert_eq!(busiest.get(1).map(|(prefix, _)| *prefix), Some(&b"a/"[..]));
    }
}
