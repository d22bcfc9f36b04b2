//! Reads files that real etcds have written (`tests/etcd/compat/write-etcd-data`), whole and corrupt, and reads back what the
//! writer writes.

mod backups;
mod databases;
mod histories;
mod logs;
mod written;

use std::collections::HashMap;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use flate2::read::GzDecoder;
use kvorum_disk::{Disk, FaultyDisk};
use kvorum_etcd_data::{DataError, EtcdChange, EtcdData};
use kvorum_proto::wire::KeyValue;

/// The versions that have fixtures.
const VERSIONS: [&str; 2] = ["3.5.1", "3.7.4"];
const LOG: &str = "0000000000000000-0000000000000000.wal";
const DIR: &str = "/etcd";

/// The content of a fixture.
fn file(version: &str, name: &str) -> Vec<u8> {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(version);
    let packed = std::fs::read(path.join(format!("{name}.gz"))).unwrap();
    let mut content = Vec::new();
    GzDecoder::new(&packed[..]).read_to_end(&mut content).unwrap();
    content
}

/// The revision, the compaction revision and the HashKV that the etcd gave.
fn expected(version: &str, name: &str) -> (i64, i64, u32) {
    let path = format!("{}/tests/data/{version}/{name}.expected", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(path).unwrap();
    let numbers: Vec<i64> = text.split_whitespace().map(|word| word.parse().unwrap()).collect();
    (numbers[0], numbers[1], u32::try_from(numbers[2]).unwrap())
}

fn open_backup(content: &[u8]) -> Result<EtcdData, DataError> {
    let disk = FaultyDisk::new();
    disk.set_contents(Path::new("/backup.db"), content).unwrap();
    EtcdData::open(Arc::new(disk), Path::new("/backup.db"), None)
}

/// Opens the data directory of a member with this database and this log.
fn open_member(database: &[u8], log: &[u8]) -> Result<EtcdData, DataError> {
    let disk = FaultyDisk::new();
    let dir = Path::new(DIR).join("member");
    disk.create_dir_all(&dir.join("snap")).unwrap();
    disk.create_dir_all(&dir.join("wal")).unwrap();
    disk.set_contents(&dir.join("snap/db"), database).unwrap();
    disk.set_contents(&dir.join("wal").join(LOG), log).unwrap();
    EtcdData::open(Arc::new(disk), Path::new(DIR), None)
}

/// All changes, or the error that ends them.
fn changes(data: &EtcdData) -> Result<Vec<EtcdChange>, DataError> {
    data.changes().collect()
}

/// etcd's HashKV at the current revision, computed in the plainest way.
fn hash(data: &EtcdData) -> Result<u32, DataError> {
    let changes = changes(data)?;
    let key_of = |record: &Bytes| KeyValue::from_encoded(record.clone()).unwrap().key().to_vec();
    let stored =
        |record: &Bytes| if key_of(record).is_empty() { Bytes::new() } else { record.clone() };
    let mut live = HashMap::new();
    for (index, change) in changes.iter().enumerate() {
        match change.is_tombstone {
            true => live.remove(&key_of(&change.record)),
            false => live.insert(key_of(&change.record), index),
        };
    }
    let mut hash = crc32c::crc32c(b"key");
    for (index, change) in changes.iter().enumerate() {
        let is_recent = change.revision.main > data.compact_revision();
        if is_recent || live.get(&key_of(&change.record)) == Some(&index) {
            let mark: &[u8] = if change.is_tombstone { b"t" } else { b"" };
            for part in [&change.revision.to_bytes()[..], mark, &stored(&change.record)] {
                hash = crc32c::crc32c_append(hash, part);
            }
        }
    }
    Ok(hash)
}

fn fingerprint(data: &EtcdData) -> Result<(i64, i64, u32), DataError> {
    Ok((data.revision(), data.compact_revision(), hash(data)?))
}
