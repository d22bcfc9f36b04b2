//! A store without disk space: the member serves what it has, and resumes by itself once there is space.

use std::io;
use std::path::Path;

use kvorum_consensus::ProposeError;
use kvorum_disk::{Disk, DiskFile, DiskLock, FaultyDisk, LockError, OpenMode};
use kvorum_mvcc::Options;

use crate::harness::files::STATE;
use crate::harness::{Alone, eventually, get_here, put};

/// A disk with a quota on the state's directory. The free space that it reports does not show the quota.
#[derive(Clone, Default)]
struct WithQuota {
    state: FaultyDisk,
    rest: FaultyDisk,
}

impl WithQuota {
    fn set_full(&self, is_full: bool) {
        self.state.set_capacity(is_full.then_some(0));
    }

    fn of(&self, path: &Path) -> &FaultyDisk {
        if path.starts_with(STATE) { &self.state } else { &self.rest }
    }
}

impl Disk for WithQuota {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        self.of(path).open(path, mode)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.of(path).create_dir_all(path)
    }

    fn rename(&self, path: &Path, to: &Path) -> io::Result<()> {
        self.of(path).rename(path, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.of(path).remove(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.of(path).remove_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.of(path).list(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.of(path).exists(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.of(path).sync_dir(path)
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        self.rest.available_bytes(path)
    }

    fn total_bytes(&self, path: &Path) -> io::Result<u64> {
        self.rest.total_bytes(path)
    }

    fn lock(&self, path: &Path) -> Result<Box<dyn DiskLock>, LockError> {
        self.of(path).lock(path)
    }
}

fn value(number: usize) -> String {
    format!("{number:010}").repeat(2_000)
}

/// Checks that everything acknowledged can be read.
fn check(alone: &Alone, acknowledged: usize) {
    for number in 0..acknowledged {
        let found = get_here(&alone.member, &format!("key{number}"));
        assert!(found == Some(value(number)), "key{number}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_store_has_no_room_serves_reads_and_goes_on_when_there_is_some() {
    let disk = WithQuota::default();
    let options = Options { tail_bytes_max: 4 << 20, block_cache_bytes: 0, ..Options::default() };
    let mut alone = Alone::start(disk.clone(), None, options.clone()).await;
    let mut acknowledged = 0;
    for is_stopped_while_full in [false, false, true] {
        disk.set_full(true);
        let refused = loop {
            match put(&alone.member, &format!("key{acknowledged}"), &value(acknowledged)).await {
                Ok(_) => acknowledged += 1,
                Err(error) => break error,
            }
            assert!(acknowledged < 2_000, "it never fills up");
        };
        assert!(matches!(refused, ProposeError::NoSpace), "{refused}");
        assert!(alone.member.reader().store().lacks_room());
        check(&alone, acknowledged);

        if is_stopped_while_full {
            alone.member.shutdown().await;
            alone.join();
            disk.set_full(false);
            alone = Alone::start(disk.clone(), None, options.clone()).await;
        }
        disk.set_full(false);
        eventually("room", || !alone.member.reader().store().lacks_room()).await;
        eventually("what waited is written behind", || {
            alone.member.reader().store().sizes().tail_bytes < 1 << 20
        })
        .await;
        put(&alone.member, &format!("key{acknowledged}"), &value(acknowledged))
            .await
            .expect("a put");
        acknowledged += 1;
        check(&alone, acknowledged);
    }
    alone.member.shutdown().await;
    alone.join();
}
