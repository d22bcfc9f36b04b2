//! Tests of the space that keys take, and that a compaction would free.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use kvorum_mvcc::{CompactionGain, Read, View};
use kvorum_types::{KeyRange, Usage};

use crate::support::{Random, Rig, random_value, small_options};

fn usages(view: &View) -> BTreeMap<String, Usage> {
    let mut found = BTreeMap::new();
    view.visit_usage(&KeyRange::all(), |key| {
        found.insert(key.key.escape_ascii().to_string(), key.usage());
        ControlFlow::Continue(())
    });
    found
}

#[test]
fn usage_follows_the_changes_whatever_the_maintainer_has_done() {
    let (mut rig, mut random) = (Rig::new(small_options()), Random::new(1));
    let mut model: BTreeMap<String, Usage> = BTreeMap::new();
    for _ in 0..2000 {
        let key = format!("key{}", random.below(20));
        match random.below(40) {
            0 if rig.view().revision() > rig.view().compact_revision() => {
                rig.compact();
                model.retain(|_, usage| usage.key_count == 1);
                model.values_mut().for_each(|usage| usage.history_bytes = 0);
            }
            1 => rig.settle(),
            2 => rig = rig.reopened(),
            3..10 if model.get(&key).is_some_and(|usage| usage.key_count == 1) => {
                rig.delete(&key);
                let history_bytes = model[&key].history_bytes + key.len() as u64;
                model.insert(key, Usage { history_bytes, ..Usage::default() });
            }
            _ => {
                let value_bytes = random.below(300);
                rig.put(&key, &random_value(&mut random, value_bytes as usize));
                let live_bytes = key.len() as u64 + value_bytes;
                let usage = model.entry(key).or_default();
                let history_bytes = usage.history_bytes + live_bytes;
                *usage = Usage { key_count: 1, live_bytes, history_bytes };
            }
        }
        assert_eq!(usages(&rig.view()), model);
    }
}

#[test]
fn a_compaction_frees_what_was_foretold_and_none_before_it_is_enough() {
    let mut rig = Rig::new(small_options());
    for number in 0..100 {
        rig.put(&format!("key{}", number % 10), &[7; 1000]);
    }
    let (view, reader) = (rig.view(), rig.reader());
    assert_eq!(view.compaction_freeing(1, 11), CompactionGain { revision: 11, bytes: 0 });
    let gain = view.compaction_freeing(20_000, view.revision());
    assert!(
        gain.bytes >= 20_000 && view.compaction_freeing(20_000, gain.revision - 1).bytes < 20_000
    );

    let before = reader.in_use_bytes();
    rig.store.compact(gain.revision).unwrap();
    rig.store.publish();
    assert!(!reader.is_swept(gain.revision));
    rig.seal();
    rig.settle();
    assert!(reader.is_swept(gain.revision));
    assert_eq!(before - reader.in_use_bytes(), gain.bytes);
}
