//! The rows of uptime and scrubs, and the size of the files.

use std::fs;
use std::time::Duration;

use kvorum_catalog::{MarkSource, ScrubRecord};

use crate::model::{Fixture, History, retry};

#[test]
fn nothing_is_created_before_the_first_call() {
    let fixture = Fixture::new();
    fixture.close();
    assert!(!fixture.dir.exists());
}

#[test]
fn the_scrubbers_rows_survive_a_restart() {
    let mut fixture = Fixture::new();
    assert_eq!(retry(|| fixture.catalog.scrub_position()), None);
    assert_eq!(retry(|| fixture.catalog.last_scrub()), None);
    let record = |ended_at| ScrubRecord { ended_at, checked_bytes: 1 << 40, corrupt_count: 2 };
    retry(|| fixture.catalog.set_scrub_position(77));
    retry(|| fixture.catalog.add_scrub(record(100)));
    retry(|| fixture.catalog.add_scrub(record(90)));
    fixture.reopen();
    assert_eq!(retry(|| fixture.catalog.scrub_position()), Some(77));
    assert_eq!(retry(|| fixture.catalog.last_scrub()), Some(record(90)));
}

#[test]
fn uptime_adds_up_over_restarts() {
    let mut fixture = Fixture::new();
    let minutes = |count: u64| Duration::from_secs(60 * count);
    for (elapsed, revision, old) in
        [(5, 10, None), (25, 20, None), (34, 20, None), (1, 30, Some(10)), (25, 30, Some(20))]
    {
        // The time is added once, whether or not that call is answered.
        let _ = fixture.catalog.record_uptime(minutes(elapsed), revision, minutes(60));
        let found = retry(|| fixture.catalog.record_uptime(Duration::ZERO, revision, minutes(60)));
        assert_eq!(found, old, "after {elapsed} more minutes");
        fixture.reopen();
    }
}

#[test]
fn the_files_stay_small_while_history_is_compacted() {
    let (fixture, mut history) = (Fixture::new(), History::default());
    // Eight hours with a write in every second, of which one is retained.
    for update in 0..8 * 360 {
        history.seconds.extend((1..=10).map(|second| 10 * update + second));
        if update % 360 == 0 {
            history.compact_revision = history.newest_revision() - 3600;
        }
        fixture.update(&history);
    }
    let bytes = fs::metadata(fixture.dir.join("db")).unwrap().len();
    assert!(bytes < 2 << 20, "{bytes} bytes");
}
