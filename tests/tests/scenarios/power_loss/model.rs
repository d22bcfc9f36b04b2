//! Writers that know what their keys must hold.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_proto::api::etcdserverpb::RangeRequest;
use kvorum_random::Random;
use kvorum_tests::Endpoint;

const KEY_COUNT: u64 = 200;

/// The value and the revision of each key.
type Keys = BTreeMap<Bytes, (Bytes, i64)>;

/// Puts and deletes the keys below one prefix, one after the other.
pub struct Writer {
    prefix: String,
    random: Random,
    acknowledged: Keys,
    /// The write that has no answer. A delete has no value.
    in_flight: Option<(Bytes, Option<Bytes>)>,
}

impl Writer {
    pub fn new(number: u64, seed: u64) -> Writer {
        let prefix = format!("writer{number}/");
        let random = Random::new(seed ^ number);
        Writer { prefix, random, acknowledged: Keys::new(), in_flight: None }
    }

    /// Writes once. It may be cancelled; then [`Writer::check`] has to follow.
    pub async fn write(&mut self, endpoint: &Endpoint) {
        let key = Bytes::from(format!("{}{}", self.prefix, self.random.in_range(0..KEY_COUNT)));
        if self.random.one_in(5) {
            self.in_flight = Some((key.clone(), None));
            endpoint.delete(&key).await.expect("a delete");
            self.acknowledged.remove(&key);
        } else {
            let value = self.value();
            self.in_flight = Some((key.clone(), Some(value.clone())));
            let header = endpoint.put(&key, &value).await.expect("a put").header.unwrap();
            self.acknowledged.insert(key, (value, header.revision));
        }
        self.in_flight = None;
    }

    /// Asserts that the member has every acknowledged write. The one in flight may or may not have happened.
    pub async fn check(&mut self, endpoint: &Endpoint) {
        let key = self.prefix.clone().into();
        let range_end = self.prefix.replace('/', "0").into();
        let found = endpoint.range(RangeRequest { key, range_end, ..Default::default() }).await;
        let found: Keys = found
            .unwrap()
            .kvs
            .into_iter()
            .map(|kv| (kv.key, (kv.value, kv.mod_revision)))
            .collect();
        if let Some((key, value)) = self.in_flight.take() {
            match (found.get(&key), value) {
                (None, None) => drop(self.acknowledged.remove(&key)),
                (Some(now), Some(value)) if now.0 == value => {
                    self.acknowledged.insert(key, now.clone());
                }
                _ => {}
            }
        }
        let keys = found.keys().chain(self.acknowledged.keys());
        let wrong: Vec<_> =
            keys.filter(|key| found.get(*key) != self.acknowledged.get(*key)).collect();
        assert!(wrong.is_empty(), "these keys differ from what was acknowledged: {wrong:?}");
    }

    /// Text of up to 16 kB, which compresses by about half.
    fn value(&mut self) -> Bytes {
        let word_count = self.random.in_range(1..1000);
        let words = (0..word_count).map(|_| format!("{:016x}", self.random.in_range(0..u64::MAX)));
        words.collect::<String>().into()
    }
}
