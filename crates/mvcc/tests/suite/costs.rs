//! Counts the steps that reads take in the index, in a store and in one with ten times the keys.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use kvorum_mvcc::{Config, Meter, Order, RangeOptions, Read, ReadError, Selection, View};
use kvorum_types::{KeyRange, RangeEnd, Usage, key_after};

use crate::support::{Random, Rig, check_selection};

const FEW_KEYS: u64 = 5000;

/// Counts steps, and refuses those above a limit.
struct StepCounter {
    count: AtomicU64,
    count_max: u64,
}

impl Meter for StepCounter {
    fn admits(&self, _: usize) -> bool {
        true
    }

    fn admits_steps(&self, count: u64) -> bool {
        self.count.fetch_add(count, Ordering::Relaxed) + count <= self.count_max
    }
}

fn key(number: u64) -> String {
    format!("/pods/{}/{number:07}", number / 1000 % 10)
}

/// A store whose key `n` was created at revision `n + 2`.
fn filled(key_count: u64) -> Rig {
    let mut rig = Rig::new(Config::default());
    for number in 0..key_count {
        let mut txn = rig.store.begin();
        txn.put(key(number).as_bytes(), b"value", 0);
        txn.commit();
    }
    rig.store.publish();
    rig
}

fn delete(rig: &mut Rig, range: &KeyRange) {
    let mut txn = rig.store.begin();
    txn.delete_range(range);
    txn.commit();
    rig.store.publish();
}

fn steps_of(rig: &Rig, read: impl FnOnce(&View)) -> u64 {
    let counter = Arc::new(StepCounter { count: AtomicU64::new(0), count_max: u64::MAX });
    read(&rig.view().metered(counter.clone()));
    counter.count.load(Ordering::Relaxed)
}

/// Asserts that a read takes about as many steps among ten times the keys. The tree has one more level then, and steps are
/// counted in batches.
fn assert_steps_do_not_grow(steps_among: impl Fn(u64) -> u64) {
    let few = steps_among(FEW_KEYS);
    let many = steps_among(10 * FEW_KEYS);
    assert!(many <= 2 * few + 128, "{few} steps, then {many}");
}

#[test]
fn a_page_at_an_old_revision_costs_its_keys() {
    assert_steps_do_not_grow(|key_count| {
        let mut rig = filled(key_count);
        let revision = rig.store.revision();
        rig.put("/pods/5/new", b"value");
        rig.delete(&key(3333));
        steps_of(&rig, |view| {
            let page = RangeOptions { limit: 500, ..RangeOptions::default() };
            assert_eq!(view.range(&KeyRange::all(), revision, &page).unwrap().count, key_count);
        })
    });
}

#[test]
fn a_later_page_costs_its_keys_however_much_was_written_since_the_first() {
    for is_descending in [false, true] {
        assert_steps_do_not_grow(|key_count| {
            let mut rig = filled(key_count);
            let revision = rig.store.revision();
            (0..key_count).step_by(20).for_each(|number| rig.delete(&key(number)));
            let mut rest = KeyRange::prefix("/pods/".into());
            let page = Selection { key_count_max: 500, is_descending, ..Selection::default() };
            let pages = (0..key_count).step_by(500).map(|sent_count| {
                steps_of(&rig, |view| {
                    assert_eq!(view.count(&rest, revision).unwrap(), key_count - sent_count);
                    let last = view.select(&rest, revision, &page).unwrap().records.pop().unwrap();
                    match is_descending {
                        true => rest.end = RangeEnd::Before(Bytes::copy_from_slice(last.key())),
                        false => rest.start = key_after(last.key()),
                    }
                })
            });
            pages.skip(1).max().unwrap()
        });
    }
}

#[test]
fn a_read_passes_over_deleted_keys_in_both_directions() {
    assert_steps_do_not_grow(|key_count| {
        let mut rig = filled(key_count);
        delete(&mut rig, &KeyRange::all());
        rig.put("/pods/2/next", b"value");
        steps_of(&rig, |view| {
            for is_descending in [false, true] {
                let first = Selection { key_count_max: 1, is_descending, ..Selection::default() };
                let selected = view.select(&KeyRange::all(), 0, &first).unwrap();
                assert_eq!((selected.records.len(), selected.has_more), (1, false));
            }
        })
    });
}

#[test]
fn a_filter_by_revision_costs_the_keys_that_pass() {
    assert_steps_do_not_grow(|key_count| {
        let rig = filled(key_count);
        let oldest = 0..=11;
        let newest = rig.view().revision() - 9..=i64::MAX;
        steps_of(&rig, |view| {
            for selection in [
                Selection { mod_revisions: oldest.clone(), ..Selection::default() },
                Selection { mod_revisions: newest.clone(), ..Selection::default() },
                Selection { create_revisions: oldest, ..Selection::default() },
                Selection { create_revisions: newest, ..Selection::default() },
            ] {
                assert_eq!(view.select(&KeyRange::all(), 0, &selection).unwrap().records.len(), 10);
            }
        })
    });
}

#[test]
fn usage_costs_what_was_written_since_it_was_last_measured() {
    assert_steps_do_not_grow(|key_count| {
        let mut rig = filled(key_count);
        rig.view().usage(&KeyRange::all()).unwrap();
        rig.put(&key(1234), b"another value");
        steps_of(&rig, |view| {
            let usage = view.usage(&KeyRange::prefix("/pods/".into())).unwrap();
            assert_eq!(usage.key_count, key_count);
            assert_eq!(view.sample_keys(usage.rank_bytes() * 2 / 21).unwrap().len(), 10);
        })
    });
}

#[test]
fn a_meter_ends_a_read_that_visits_too_many_keys() {
    let counter = StepCounter { count: AtomicU64::new(0), count_max: 1000 };
    let view = filled(FEW_KEYS).view().metered(Arc::new(counter));
    let oldest =
        Selection { order: Order::CreateRevision, key_count_max: 1, ..Selection::default() };
    assert!(matches!(view.select(&KeyRange::all(), 0, &oldest), Err(ReadError::WouldBlock)));
}

/// Regression test: all keys were collected before the meter heard of the read, and keys alone were never charged.
#[test]
fn a_meter_ends_a_read_of_deleted_keys_before_it_has_collected_them() {
    struct NoMemory(AtomicU64);
    impl Meter for NoMemory {
        fn admits(&self, _: usize) -> bool {
            false
        }

        fn admits_steps(&self, count: u64) -> bool {
            self.0.fetch_add(count, Ordering::Relaxed);
            true
        }
    }
    let mut rig = filled(FEW_KEYS);
    let revision = rig.store.revision();
    delete(&mut rig, &KeyRange::all());
    for keys_only in [false, true] {
        let meter = Arc::new(NoMemory(AtomicU64::new(0)));
        let options = RangeOptions { keys_only, ..RangeOptions::default() };
        let read = rig.view().metered(meter.clone()).range(&KeyRange::all(), revision, &options);
        assert!(matches!(read, Err(ReadError::MemoryLimit)));
        assert!(meter.0.load(Ordering::Relaxed) < FEW_KEYS / 2);
    }
}

fn random_range(random: &mut Random) -> KeyRange {
    let [start, end] = [0; 2].map(|_| Bytes::from(key(random.below(FEW_KEYS))));
    KeyRange {
        start,
        end: if random.chance(30) { RangeEnd::Unbounded } else { RangeEnd::Before(end) },
    }
}

/// The random driver has too few keys for a tree of several levels.
#[test]
fn reads_that_pass_over_subtrees_agree_with_a_look_at_each_key() {
    let mut rig = filled(FEW_KEYS);
    let mut random = Random::new(90);
    for round in 0..150 {
        match random.below(10) {
            0 => delete(&mut rig, &random_range(&mut random)),
            1 => rig.compact(),
            _ => {}
        }
        let first = random.below(FEW_KEYS);
        (first..first + 1 + random.below(400))
            .for_each(|n| _ = rig.put(&key(n % FEW_KEYS), b"new"));
        match round % 30 {
            9 => rig.settle(),
            29 => rig = rig.reopened(),
            _ => {}
        }
        let view = rig.view();
        let oldest = view.compact_revision().max(1);
        let at = oldest + random.below((view.revision() - oldest + 1) as u64) as i64;
        for _ in 0..3 {
            let range = random_range(&mut random);
            let keys = (0..FEW_KEYS).map(key).filter(|key| range.contains(key.as_bytes()));
            let count =
                keys.filter(|key| view.state(key.as_bytes(), at).unwrap().is_some()).count();
            assert_eq!(view.count(&range, at).unwrap(), count as u64, "round {round}");
            let all = view.range(&range, at, &RangeOptions::default()).unwrap();
            assert_eq!(all.records.len(), count, "round {round}");
            check_selection(&view, &range, at, &mut random);
            let mut usage = Usage::default();
            view.visit_usage(&range, |key| {
                usage += key.usage();
                ControlFlow::Continue(())
            });
            assert_eq!(view.usage(&range).unwrap(), usage, "round {round}");
        }
    }
}
