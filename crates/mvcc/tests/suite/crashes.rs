//! Fails the disk, fills it, and cuts the power at every operation of a store's life.
//!
//! The life has write-behind, seals, rewrites, a repair, both kinds of restore, and deletions. The newest two checkpoints
//! must open afterwards, with exactly what they had.

use std::collections::VecDeque;
use std::error::Error;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_disk::{FaultyDisk, OpKind};
use kvorum_mvcc::{
    Config, DefragmentationStatus, Listing, PinnedFiles, ReadError, Restore, SealStatus, Sealed,
    View, open,
};
use kvorum_types::Revision;

use crate::support::{Files, Random, Rig, blocks, contents, random_value, uncached_options};

const CORRUPT_VALUE: &[u8] = b"the value that gets damaged";

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

struct Checkpoint {
    listing: Listing,
    _files: PinnedFiles,
    expected: View,
}

struct Life {
    rig: Rig,
    /// Gets the same writes, and has no faults.
    peer: Rig,
    random: Random,
    checkpoints: VecDeque<Checkpoint>,
    /// The revision of the record that is corrupted on purpose.
    corrupt: Option<Revision>,
}

fn options() -> Config {
    Config { tombstone_bytes_min: 50, ..uncached_options(128 * 300) }
}

impl Life {
    fn new() -> Life {
        let (rig, peer) = (Rig::new(options()), Rig::new(options()));
        Life { rig, peer, random: Random::new(1), checkpoints: VecDeque::new(), corrupt: None }
    }

    fn run(&mut self) -> Outcome {
        self.peer.put("damaged", CORRUPT_VALUE);
        let revision = self.rig.put("damaged", CORRUPT_VALUE);
        for _ in 0..3 {
            self.write(15);
            self.maintain()?;
            self.checkpoint()?;
        }
        let defragmentation = self.rig.reader().defragment();
        self.maintain()?;
        assert_eq!(defragmentation.status(), DefragmentationStatus::Done);
        self.checkpoint()?;
        self.repair(revision)?;
        let base = self.checkpoint()?;
        self.restore(Restore::after(&base), base.revisions().revision)?;
        drop(base);
        self.restore(Restore::new(&self.rig.files.directory), 0)?;
        self.write(5);
        self.checkpoint()?;
        self.maintain()
    }

    /// Puts and deletes keys, and compacts.
    fn write(&mut self, count: usize) {
        for _ in 0..count {
            let key = format!("key{}", self.random.below(8));
            let value = self.random.chance(70).then(|| random_value(&mut self.random, 40));
            for rig in [&mut self.rig, &mut self.peer] {
                match &value {
                    Some(value) => _ = rig.put(&key, value),
                    None => rig.delete(&key),
                }
            }
        }
        self.rig.compact();
        self.peer.compact();
    }

    fn maintain(&mut self) -> Outcome {
        for _ in 0..10_000 {
            let done = self.rig.maintainer.step(Duration::ZERO)?;
            self.rig.files.remove_unused(Duration::ZERO);
            if done.idle && !done.lacks_space && self.rig.repair_from(&self.peer.view()) == 0 {
                return Ok(());
            }
        }
        panic!("the maintainer never gets idle");
    }

    fn checkpoint(&mut self) -> Outcome<Sealed> {
        let sealing = self.rig.store.seal(Arc::new(|| {}));
        while self.rig.maintainer.flush()?.lacks_space {}
        let SealStatus::Done(sealed) = sealing.status() else { panic!("{sealing:?}") };
        self.keep(sealed.listing(), sealed.files().clone());
        Ok(sealed)
    }

    fn keep(&mut self, listing: Listing, files: PinnedFiles) {
        self.checkpoints.push_front(Checkpoint {
            listing,
            _files: files,
            expected: self.peer.view(),
        });
        self.checkpoints.truncate(2);
        self.rig.files.remove_unused(Duration::ZERO);
    }

    fn repair(&mut self, revision: Revision) -> Outcome {
        self.rig.files.corrupt(CORRUPT_VALUE);
        self.corrupt = Some(revision);
        assert!(self.rig.scrub() > 0);
        self.maintain()?;
        assert_eq!(self.rig.reader().corrupt_segment_count(), 0);
        Ok(())
    }

    /// Lets the peer get ahead, and installs its changes after a revision.
    fn restore(&mut self, mut restore: Restore, after: i64) -> Outcome {
        for number in 0..10 {
            self.peer.put(&format!("key{number}"), &random_value(&mut self.random, 40));
        }
        let view = self.peer.view();
        blocks(view.export_after(after)).into_iter().try_for_each(|block| restore.push(block))?;
        let (listing, files) = restore.finish(view.revisions())?;
        let fresh = open(&self.rig.files.directory, &listing)?;
        self.keep(listing, files);
        self.rig.store.adopt(fresh);
        self.maintain()
    }

    /// Opens each checkpoint on a copy of the disk, reads it, and writes to it.
    fn check(&self, disk: &FaultyDisk, case: &str) {
        for Checkpoint { listing, expected, .. } in &self.checkpoints {
            let mut rig = Rig::open(Files::on(disk.fork(), options()), listing);
            rig.files.directory.remove_unknown().unwrap();
            assert_eq!(rig.files.bytes(), listing.file_bytes(), "{case}");
            assert_eq!(self.read(&mut rig), contents(expected).unwrap(), "{case}");
            rig.put("more", b"value");
            rig.settle();
            assert_eq!(contents(&rig.reopened().view()).unwrap(), contents(&rig.view()).unwrap());
        }
    }

    /// Reads a store in which only the record that was corrupted on purpose may need a copy.
    fn read(&self, rig: &mut Rig) -> (i64, i64, Vec<Bytes>) {
        if let Err(error) = contents(&rig.view()) {
            let is_known = |revision| self.corrupt == Some(revision);
            assert!(
                matches!(error, ReadError::Corrupt { revision } if is_known(revision)),
                "{error}"
            );
            rig.settle();
            assert_eq!(rig.repair_from(&self.peer.view()), 1);
        }
        contents(&rig.view()).unwrap()
    }
}

/// The operations of a life without faults.
fn operations() -> Vec<OpKind> {
    let mut life = Life::new();
    life.rig.files.disk.list_ops();
    life.run().unwrap();
    let kinds: Vec<OpKind> = life.rig.files.disk.take_ops().iter().map(|op| op.kind).collect();
    for kind in [OpKind::Create, OpKind::Sync, OpKind::SyncDir, OpKind::Remove, OpKind::Read] {
        assert!(kinds.iter().filter(|other| **other == kind).count() >= 6, "{kind:?} is rare");
    }
    kinds
}

#[test]
fn a_kill_or_a_power_loss_at_any_operation_leaves_both_checkpoints() {
    for count in 0..=operations().iter().filter(|kind| kind.changes()).count() as u64 {
        let mut life = Life::new();
        life.rig.files.disk.halt_after(count);
        let _ = life.run();
        let disk = &life.rig.files.disk;
        life.check(disk, &format!("killed after {count}"));
        let (torn, emptied) = (disk.fork(), disk.fork());
        torn.power_loss(count);
        life.check(&torn, &format!("torn after {count}"));
        emptied.power_loss_taking_all();
        life.check(&emptied, &format!("all lost after {count}"));
    }
}

/// Runs a life in which one operation fails, and checks it after a power loss.
fn run_failing(nth: u64, error: ErrorKind) -> Outcome {
    let mut life = Life::new();
    life.rig.files.disk.fail_nth(None, nth, error);
    let outcome = life.run();
    if outcome.is_ok() {
        life.rig.files.disk.clear_faults();
        assert_eq!(contents(&life.rig.view()).unwrap(), contents(&life.peer.view()).unwrap());
    }
    let disk = life.rig.files.disk.fork();
    disk.power_loss(nth);
    life.check(&disk, &format!("{error} at {nth}"));
    outcome
}

#[test]
fn a_failure_of_any_operation_leaves_both_checkpoints() {
    for (kind, nth) in operations().into_iter().zip(1..) {
        let outcome = run_failing(nth, ErrorKind::Other);
        match kind {
            OpKind::Create | OpKind::Write | OpKind::Sync | OpKind::SyncDir => {
                assert!(outcome.is_err(), "the failure of {kind:?} {nth} is ignored");
            }
            OpKind::Read | OpKind::Remove => outcome.unwrap(),
            _ => {}
        }
    }
}

#[test]
fn a_full_disk_at_any_operation_stops_only_a_restore_or_a_sync() {
    for (kind, nth) in operations().into_iter().zip(1..).filter(|(kind, _)| kind.changes()) {
        match run_failing(nth, ErrorKind::StorageFull) {
            Ok(()) => assert_ne!(kind, OpKind::Sync, "a failed sync is final"),
            Err(error) => {
                let is_restore = error.is::<kvorum_mvcc::RestoreError>();
                assert!(is_restore || kind == OpKind::Sync, "{kind:?} {nth}: {error}");
            }
        }
    }
}

#[test]
fn a_maintainer_that_has_failed_does_nothing_more() {
    let mut rig = Rig::new(options());
    rig.put("a", b"1");
    rig.files.disk.fail_nth(Some(OpKind::Sync), 1, ErrorKind::Other);
    let sealing = rig.store.seal(Arc::new(|| {}));
    assert!(rig.maintainer.flush().is_err());
    let counts = rig.files.disk.counts();
    assert!(rig.maintainer.flush().is_err() && rig.maintainer.step(Duration::ZERO).is_err());
    assert_eq!(rig.files.disk.counts(), counts);
    assert!(matches!(sealing.status(), SealStatus::Pending));
}
