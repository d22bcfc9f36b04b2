//! Reads and damages the files of a stopped member.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use kvorum_disk::RealDisk;
use kvorum_server::Builder;
use kvorum_wal::inspect::{self, Record};

/// The offset of the machine's boot id in `CURRENT`.
const BOOT_ID_OFFSET: usize = 24;
const CRC_BYTES: usize = 4;

/// Makes segments short, so that a test can read all files of a member.
pub fn short_segments(builder: Builder) -> Builder {
    builder.wal_options(kvorum_wal::Options { segment_bytes: 256 << 10, ..Default::default() })
}

/// The content of all files below a directory.
pub fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let entries = walkdir::WalkDir::new(dir).into_iter().map(Result::unwrap);
    let files = entries.filter(|entry| entry.file_type().is_file());
    files.map(|file| (file.path().to_owned(), fs::read(file.path()).unwrap())).collect()
}

/// The content of the files of a member's stores.
pub fn store_contents(data_dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = contents(data_dir);
    files.retain(|path, _| path.to_string_lossy().contains("/store-"));
    assert!(!files.is_empty(), "there is no store");
    files
}

/// The segment and the offset of the log entry that holds `text`.
pub fn entry_with(data_dir: &Path, text: &str) -> (PathBuf, u64) {
    let (dir, mut found) = (data_dir.join("member/wal"), None);
    let dumped = inspect::dump(&RealDisk::new(), &dir, &mut |shown| {
        if let Record::Entry { payload, .. } = shown.record
            && payload.windows(text.len()).any(|window| window == text.as_bytes())
        {
            found = Some((dir.join(format!("{:016x}.wal", shown.segment)), shown.offset));
        }
    });
    found.unwrap_or_else(|| panic!("no entry holds {text}: {dumped:?}"))
}

pub fn flip(path: &Path, offset: u64) {
    let file = OpenOptions::new().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 0x10], offset).unwrap();
}

/// Overwrites a file with zeroes from `offset` to its end.
pub fn zero_from(path: &Path, offset: u64) {
    let mut bytes = fs::read(path).unwrap();
    bytes[usize::try_from(offset).unwrap()..].fill(0);
    fs::write(path, bytes).unwrap();
}

/// Flips a bit near the end of each checkpoint, or in its header.
pub fn damage_checkpoints(data_dir: &Path, in_header: bool) {
    let checkpoints = contents(&data_dir.join("member/checkpoint"));
    assert!(!checkpoints.is_empty(), "there is no checkpoint");
    for (path, bytes) in checkpoints {
        flip(&path, if in_header { 20 } else { bytes.len() as u64 - 40 });
    }
}

/// Makes the store one of an earlier boot of the host.
pub fn reboot(data_dir: &Path) {
    let path = data_dir.join("member/CURRENT");
    let mut bytes = fs::read(&path).unwrap();
    let end = bytes.len() - CRC_BYTES;
    bytes[BOOT_ID_OFFSET..end].fill(b'0');
    let crc = crc32c::crc32c(&bytes[..end]);
    bytes[end..].copy_from_slice(&crc.to_le_bytes());
    fs::write(path, bytes).unwrap();
}
