//! Lookups by time, with the index and without.

use kvorum_catalog::{MarkSource, TimeError, Unavailable, revision_at};
use kvorum_random::Random;

use crate::model::{Fixture, History, NOW, retry};

#[test]
fn the_example_of_the_module_holds() {
    let mut history = History::of([100, 100, 100, 107, 107, 105, 0, 0, 130]);
    let unmarked = Err(TimeError::Unmarked { revision: 8 });
    for (second, expected) in
        [(9, Ok(1)), (103, Ok(4)), (105, Ok(7)), (120, unmarked), (999, Ok(10))]
    {
        assert_eq!(revision_at(&history, second, NOW), expected, "at {second}");
    }
    history.compact_revision = 4;
    assert_eq!(revision_at(&history, 103, NOW), Ok(4));
    history.compact_revision = 5;
    assert_eq!(revision_at(&history, 103, NOW), Err(TimeError::Compacted));
}

#[test]
fn random_histories_agree_with_the_model_however_far_the_index_is() {
    for seed in 0..8 {
        let (mut random, fixture) = (Random::new(seed), Fixture::new());
        let (mut history, mut now) = (History::default(), 1000_u64);
        for step in 0..300 {
            match random.below(20) {
                0 => now -= random.below(30),
                1 => history.seconds.push(0),
                2 => {
                    let revisions = history.oldest_revision()..=history.newest_revision();
                    history.compact_revision = random.in_range(revisions);
                }
                3..6 => fixture.update(&history),
                _ => {
                    now += random.below(4);
                    history.seconds.push(now);
                }
            }
            let second = now + 5 - random.below(60);
            let expected = history.expected(second);
            assert_eq!(revision_at(&history, second, NOW), expected, "seed {seed}, step {step}");
            let found = fixture.catalog.revision_at(&history, second, NOW);
            assert_eq!(found, expected, "seed {seed}, step {step}");
        }
        assert_eq!(*fixture.discards.lock().unwrap(), [""; 0]);
    }
}

/// Waits until a lookup gives the right answer from a few marks.
fn assert_indexed(fixture: &Fixture, history: &History, second: u64) {
    retry(|| {
        history.read_count.set(0);
        assert_eq!(fixture.catalog.revision_at(history, second, NOW), history.expected(second));
        if history.read_count.get() <= 3 { Ok(()) } else { Err(Unavailable) }
    });
}

#[test]
fn a_lookup_in_the_index_reads_a_few_marks_also_after_a_restart() {
    let (mut fixture, history) = (Fixture::new(), History::of((1..10_000).flat_map(|at| [at; 2])));
    assert_eq!(revision_at(&history, 9_000, NOW), history.expected(9_000));
    fixture.update(&history);
    assert_indexed(&fixture, &history, 5_000);
    fixture.reopen();
    assert_indexed(&fixture, &history, 17);
}

#[test]
fn a_clock_that_was_corrected_replaces_more_rows_than_fit_in_a_batch() {
    let (fixture, mut history) = (Fixture::new(), History::of((1..50).chain(5_000..8_000)));
    fixture.update(&history);
    history.seconds.extend(60..70);
    assert!(!retry(|| fixture.catalog.update(&history)).is_complete);
    assert_eq!(fixture.catalog.revision_at(&history, 65, NOW), history.expected(65));
    fixture.update(&history);
    // The stretch before the correction has to be scanned for as long as it is not compacted.
    history.compact_revision = history.newest_revision() - 9;
    for second in [65, 6_000] {
        assert_indexed(&fixture, &history, second);
    }
}

#[test]
fn the_index_of_another_history_is_not_believed() {
    for other in [History::of(200..250), History::of(200..400)] {
        let fixture = Fixture::new();
        fixture.update(&History::of(100..200));
        assert_eq!(fixture.catalog.revision_at(&other, 220, NOW), Ok(22));
        fixture.update(&other);
        assert_eq!(fixture.discards.lock().unwrap()[0], "it does not match the store");
        assert_indexed(&fixture, &other, 220);
    }
}

#[test]
fn a_time_that_two_stretches_claim_is_an_error_that_names_them() {
    let fixture = Fixture::new();
    let mut history = History::of([1_000, 1_030]);
    let at = |history: &History, second, now| {
        let found = fixture.catalog.revision_at(history, second, now);
        assert_eq!(found, revision_at(history, second, now), "at {second}");
        found
    };
    assert_eq!(at(&history, 1_010, NOW), Ok(2));
    history.seconds.extend([100, 0, 1_060, 1_090]);
    fixture.update(&history);
    let ambiguous = Err(TimeError::Ambiguous { earlier: [1, 3], later: [4, 7] });
    assert_eq!(at(&history, 100, NOW), ambiguous);
    history.seconds[3] = 101;
    assert_eq!(at(&history, 500, NOW), ambiguous);
    assert_eq!(at(&history, 1_010, NOW), ambiguous);
    assert_eq!(at(&history, 1_010, 102), ambiguous, "the clock is still behind");
    assert_eq!(at(&history, 1_045, NOW), ambiguous, "revision 5 may have been written later");
    assert_eq!(at(&history, 1_045, 102), ambiguous);
    assert_eq!(at(&history, 99, NOW), Ok(1));
    assert_eq!(at(&history, 1_070, NOW), Ok(6));
    assert_eq!(at(&history, 100, 102), Ok(4), "the first marks lie in the future");
    history.compact_revision = 4;
    assert_eq!(at(&history, 1_010, NOW), Ok(5));
}
