//! Measures the bytes that the store writes and keeps on disk:
//! `cargo run -p kvorum-mvcc --example store_bytes -- [DIRECTORY] [KEYS]`.
//!
//! The store gets new keys of 30 bytes with random values of 256 bytes, first at full rate, and then ten a second
//! in simulated time. The counts are those of the device, so the directory should be on a file system that nobody else
//! uses, such as one in a file: `truncate -s 8G image; mkfs.ext4 image; mount image DIRECTORY`.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use kvorum_disk::RealDisk;
use kvorum_mvcc::{Maintainer, Opened, Options, SegmentDirectory, Store, create};
use kvorum_random::Random;

const VALUE_BYTES: usize = 256;
/// Puts between two steps of the maintainer at full rate.
const BATCH: u64 = 256;
/// Puts at ten a second: ten minutes.
const SLOW_PUTS: u64 = 6000;

fn main() {
    let mut arguments = std::env::args().skip(1);
    let parent = arguments.next().map_or_else(std::env::temp_dir, PathBuf::from);
    let keys = arguments.next().map_or(1_000_000, |keys| keys.parse().expect("a number of keys"));
    let disk = Arc::new(RealDisk::new());
    println!("{keys} keys");
    let folder = tempfile::tempdir_in(parent).expect("a directory can be made there");
    let directory = SegmentDirectory::open(disk, folder.path(), Options::default());
    measure(&directory.expect("the disk works"), folder.path(), keys);
}

fn measure(directory: &SegmentDirectory, dir: &Path, keys: u64) {
    let Opened { mut store, mut maintainer, .. } = create(directory);
    let mut random = Random::new(1);
    let mut now = Duration::ZERO;

    let before = written_bytes(dir);
    for index in 0..keys {
        put(&mut store, index, &mut random);
        if index % BATCH == 0 {
            store.publish();
            rest(&mut maintainer, now);
        }
    }
    store.publish();
    let _sealing = store.seal(Arc::new(|| {}));
    maintainer.flush().expect("the disk works");
    let written = (written_bytes(dir) - before) / keys;
    println!("{written} bytes written a put at full rate");
    println!("{} bytes on disk a key", disk_bytes(dir) / keys);

    let before = written_bytes(dir);
    for index in keys..keys + SLOW_PUTS {
        now += Duration::from_millis(100);
        put(&mut store, index, &mut random);
        store.publish();
        if rest(&mut maintainer, now) {
            // The kernel writes changed pages after a while, and that has passed before the next batch.
            written_bytes(dir);
        }
    }
    println!("{} bytes written a put at ten a second", (written_bytes(dir) - before) / SLOW_PUTS);
}

fn put(store: &mut Store, index: u64, random: &mut Random) {
    let key = format!("/registry/pods/{:015x}", index.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 4);
    let value: Vec<u8> = (0..VALUE_BYTES / 8).flat_map(|_| random.number().to_le_bytes()).collect();
    let mut txn = store.begin();
    txn.put(key.as_bytes(), &value, 0);
    txn.commit();
}

/// Runs the maintainer until it is idle. Returns true if it wrote any change.
fn rest(maintainer: &mut Maintainer, now: Duration) -> bool {
    let mut has_written = false;
    loop {
        let maintained = maintainer.step(now).expect("the disk works");
        has_written |= maintained.written_count > 0;
        if maintained.idle {
            return has_written;
        }
    }
}

fn files_in(dir: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(dir).expect("the directory is there");
    entries.map(|entry| entry.expect("it can be read").path()).filter(|path| path.is_file())
}

fn disk_bytes(dir: &Path) -> u64 {
    files_in(dir).map(|path| path.metadata().expect("it is there").blocks() * 512).sum()
}

/// The bytes written so far to the device below `dir`, once everything is written. The kernel also counts them for
/// each process, but with large pages it counts whole pages of which a part is written.
fn written_bytes(dir: &Path) -> u64 {
    let synced = Command::new("sync").arg("--file-system").arg(dir).status();
    assert!(synced.is_ok_and(|status| status.success()), "sync works");
    let device = dir.metadata().expect("the directory is there").dev();
    // As glibc's `gnu_dev_major` and `gnu_dev_minor`.
    let major = ((device >> 8) & 0xfff) | ((device >> 32) & !0xfff);
    let minor = (device & 0xff) | ((device >> 12) & !0xff);
    let path = format!("/sys/dev/block/{major}:{minor}/stat");
    let counts = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
    let sectors = counts.split_whitespace().nth(6).and_then(|count| count.parse::<u64>().ok());
    sectors.expect("the seventh field is the number of sectors written") * 512
}
