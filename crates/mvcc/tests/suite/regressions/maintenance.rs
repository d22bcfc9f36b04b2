//! Tests of the steps and pauses of maintenance, and of its completion.

use std::time::Duration;

use kvorum_mvcc::{Config, Maintainer, Opened, Store};

use super::{compact, put};
use crate::support::{fresh, settle, small_options};

/// A store with 400 changes of seven keys, all written behind, whose compaction has just been requested.
fn to_be_swept(options: Config) -> (Store, Maintainer) {
    let (_, Opened { mut store, mut maintainer, .. }) = fresh(options);
    let mut last = 0;
    for number in 0..400 {
        last = put(&mut store, &format!("key{}", number % 7), "value");
    }
    maintainer.flush().unwrap();
    compact(&mut store, last);
    (store, maintainer)
}

#[test]
fn maintenance_that_is_hurried_does_not_rest_until_it_is_no_more() {
    const TOOK: Duration = Duration::from_millis(3);
    let (store, mut maintainer) = to_be_swept(small_options());
    let mut now = Duration::ZERO;
    let mut step = || {
        now += TOOK;
        maintainer.step(now).unwrap()
    };
    assert!(!step().idle, "it sweeps");
    assert!(step().pause.is_some());
    store.reader().hurry_maintenance(true);
    for _ in 0..5 {
        assert!(!step().idle);
    }
    store.reader().hurry_maintenance(false);
    assert!(step().pause.is_some());
    let (one, other) = (store.reader().unpause(), store.reader().unpause());
    drop(one);
    store.reader().hurry_maintenance(false);
    assert!(!step().idle, "the other still waits");
    drop(other);
    assert!(step().pause.is_some());
}

/// A client that waits for the end of one compaction must not wait for later ones.
#[test]
fn a_compaction_is_over_though_another_has_begun() {
    let (_, Opened { mut store, mut maintainer, .. }) = fresh(small_options());
    let reader = store.reader();
    let mut first = 0;
    for number in 0..400 {
        first = put(&mut store, &format!("key{}", number % 7), "value");
    }
    compact(&mut store, first);
    assert!(!reader.is_reclaimed_up_to(first));
    settle(&mut maintainer);
    let second = put(&mut store, "key0", "value");
    compact(&mut store, second);
    assert!(reader.is_reclaimed_up_to(first) && !reader.is_reclaimed_up_to(second));
    settle(&mut maintainer);
    assert!(reader.is_reclaimed_up_to(second));
}

/// Runs a compaction whose steps take no time. Returns the number of steps and the total length of the pauses.
fn compaction_of(options: Config) -> (usize, Duration) {
    let (store, mut maintainer) = to_be_swept(options);
    let (mut steps, mut now) = (0, Duration::ZERO);
    while !store.reader().is_reclaimed_up_to(store.compact_revision()) {
        let done = maintainer.step(now).unwrap();
        steps += 1;
        assert!(steps < 10_000, "it does not end");
        now += done.pause.unwrap_or_default();
    }
    (steps, now)
}

#[test]
fn a_compaction_runs_in_steps_of_the_configured_size_with_pauses() {
    let with = |compaction_step_changes, compaction_pause| {
        compaction_of(Config { compaction_step_changes, compaction_pause, ..small_options() })
    };
    let pause = Duration::from_millis(10);
    let (few, at_once) = with(1000, Duration::ZERO);
    let (many, still_at_once) = with(10, Duration::ZERO);
    assert!(many >= few + 30, "{many} steps, {few} with larger ones");
    assert_eq!((at_once, still_at_once), (Duration::ZERO, Duration::ZERO));
    let (_, slowly) = with(10, pause);
    // There are forty steps of ten changes, with a pause between them.
    assert!(slowly >= 38 * pause, "{slowly:?}");
}

#[test]
fn maintenance_rests_for_longer_than_its_steps_took_and_write_behind_does_not() {
    const TOOK: Duration = Duration::from_millis(3);
    let (mut store, mut maintainer) = to_be_swept(small_options());
    // The first step sweeps.
    assert!(!maintainer.step(TOOK).unwrap().idle);
    let rests = |maintainer: &mut Maintainer, now| maintainer.step(now).unwrap().pause;
    assert_eq!(rests(&mut maintainer, 2 * TOOK), Some(2 * TOOK));
    assert_eq!(rests(&mut maintainer, 3 * TOOK), Some(TOOK), "no step, and no further rest");
    for number in 0..400 {
        put(&mut store, &format!("more{number}"), "value");
    }
    let written = maintainer.step(3 * TOOK).unwrap().written_count;
    assert!(written > 0, "write-behind goes on");
    assert!(!maintainer.step(4 * TOOK).unwrap().idle, "the rest is over");
}
