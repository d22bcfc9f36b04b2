//! The cached length and time marks of an export are those that a visit to every record finds.

use kvorum_mvcc::{Config, OutlineCache, Sealed};
use kvorum_random::Random;

use crate::support::{Rig, random_value, small_options};

fn assert_outlines_are_exact(sealed: &Sealed, cache: &OutlineCache, step: usize) {
    for after in (0..=sealed.revisions().revision).step_by(step) {
        let visited = sealed.export_after(after);
        let mut outlined = sealed.export_outlined(after, cache);
        assert_eq!(outlined.size(), visited.size(), "after {after}");
        assert!(outlined.time_marks() == visited.time_marks(), "after {after}");
        let first_bytes = outlined.next_block().unwrap().map_or(0, |block| block.len() as u64);
        assert_eq!(outlined.size().1 + first_bytes, visited.size().1, "after {after}");
    }
}

#[test]
fn an_outline_is_exact_after_any_revision_and_after_rewrites() {
    for seed in 0..8 {
        let mut random = Random::new(seed);
        let mut rig = Rig::new(small_options());
        let cache = OutlineCache::default();
        for round in 0..6 {
            for _ in 0..60 {
                // Some seeds have a mark for each record, and others one for many segments.
                if random.below(1 << seed) == 0 {
                    rig.store.set_second(random.below(4));
                }
                let bytes = if random.chance(5) { 3000 } else { 20 };
                rig.put(&format!("key{}", random.below(50)), &random_value(&mut random, bytes));
            }
            if round % 2 == 1 {
                rig.compact();
            }
            rig.settle();
            let sealed = rig.seal();
            assert_outlines_are_exact(&sealed, &cache, 7);
            while cache.measure_next(&sealed) {}
        }
    }
}

#[test]
fn an_outline_has_only_the_newest_marks() {
    let mut rig = Rig::new(Config { segment_bytes: 256 << 10, ..Config::default() });
    for second in 1..=230_000 {
        rig.store.set_second(second);
        rig.put("key", b"");
        if second % 10_000 == 0 {
            rig.settle();
        }
    }
    let sealed = rig.seal();
    assert_eq!(sealed.export_after(0).time_marks().len(), 200_000);
    assert_outlines_are_exact(&sealed, &OutlineCache::default(), 100_000);
}
