//! Catalogs whose files are deleted or corrupt.

use std::fs;

use kvorum_random::Random;

use crate::model::{Fixture, History, NOW};

#[test]
fn a_directory_that_is_deleted_while_it_is_open_comes_back() {
    let (fixture, history) = (Fixture::new(), History::of(1..100));
    fixture.update(&history);
    fs::remove_dir_all(&fixture.dir).unwrap();
    assert_eq!(fixture.catalog.revision_at(&history, 50, NOW), Ok(51));
    fixture.update(&history);
    assert!(fixture.dir.join("db").exists());
}

#[test]
fn corrupt_files_change_no_answer() {
    for seed in 0..24 {
        let (mut random, mut fixture) = (Random::new(seed), Fixture::new());
        let mut history = History::of(1..2000);
        fixture.update(&history);
        // sled writes a snapshot of its index when it is opened.
        fixture.reopen();
        history.seconds.extend(2000..3000);
        fixture.update(&history);
        fixture.close();

        let files = fs::read_dir(&fixture.dir).unwrap().map(|entry| entry.unwrap().path());
        let mut files: Vec<_> = files.filter(|path| path.is_file()).collect();
        files.sort();
        let file = &files[seed as usize % files.len()];
        let mut bytes = fs::read(file).unwrap();
        let at = random.in_range(0..bytes.len());
        match random.below(3) {
            0 => bytes[at] ^= 0x10,
            1 => bytes.truncate(at),
            _ => random.fill(&mut bytes[at..]),
        }
        fs::write(file, bytes).unwrap();

        fixture.reopen();
        for _ in 0..2 {
            for second in [1, 700, 2500, 9000] {
                let found = fixture.catalog.revision_at(&history, second, NOW);
                assert_eq!(found, history.expected(second), "seed {seed}");
            }
            fixture.update(&history);
        }
    }
}
