//! The data directories of the releases, and the answers that their members gave.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use kvorum_disk::{Disk, FaultyDisk};
use kvorum_machine::salvage::ReadableLog;
use kvorum_machine::{LogExtent, MachineReader, Opened, Payload};
use kvorum_mvcc::{Config, Read};
use kvorum_wal::{Remains, inspect};
use walkdir::WalkDir;

pub const MEMBER: &str = "/data/member";
pub const WAL: &str = "/data/member/wal";

/// The commits of 0.1.0 and 0.2.0.
pub const OLD_LAYOUT: [&str; 2] = ["a482b5d", "b1dc3ea"];

/// The commits of 0.3.0 to 0.5.0.
pub const SEGMENTS: [&str; 3] = ["6f36af9", "f286615", "a8c712a"];

/// The kind of the log entries that hold commands.
const COMMANDS: u8 = 1;

/// The offset of the format version in the log's identity file.
const FORMAT_VERSION_OFFSET: usize = 8;

/// The directory of one member, as a release has left it.
pub struct Directory {
    pub path: PathBuf,
    disk: FaultyDisk,
    log: LogExtent,
}

fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/tests/scenarios/released")
}

impl Directory {
    /// The single member of a release, whose answers are known.
    pub fn of(commit: &str) -> Directory {
        Directory::unpack(&fixtures().join(commit).join("data/member"))
    }

    /// Every directory with a log, of all releases and their clusters.
    pub fn all() -> impl Iterator<Item = Directory> {
        let entries = WalkDir::new(fixtures()).sort_by_file_name().into_iter();
        let paths = entries.map(|entry| entry.unwrap().into_path());
        paths.filter(|path| path.join("wal/identity.zst").exists()).map(|path| Self::unpack(&path))
    }

    fn unpack(path: &Path) -> Directory {
        let disk = FaultyDisk::new();
        for entry in WalkDir::new(path).into_iter().map(Result::unwrap) {
            let unpacked = Path::new(MEMBER).join(entry.path().strip_prefix(path).unwrap());
            if entry.file_type().is_dir() {
                disk.create_dir_all(&unpacked.components().collect::<PathBuf>()).unwrap();
                continue;
            }
            let mut bytes = zstd::decode_all(&fs::read(entry.path()).unwrap()[..]).unwrap();
            if unpacked.starts_with(WAL) {
                drop_preallocation(&mut bytes);
            }
            disk.set_contents(&unpacked.with_extension(""), &bytes).unwrap();
        }
        let purged = inspect::verify(&disk, Path::new(WAL)).unwrap().purged;
        let log = LogExtent { purged: purged.map(|position| position.index) };
        Directory { path: path.to_owned(), disk, log }
    }

    /// A new disk with the directory.
    pub fn copy(&self) -> FaultyDisk {
        self.disk.fork()
    }

    /// The steps of a start, in their order.
    pub fn start(&self, disk: &FaultyDisk) -> Result<Opened, Box<dyn Error>> {
        kvorum_upgrade::prepare(disk, Path::new(MEMBER), Path::new(WAL))?;
        let opened = self.open(disk)?;
        kvorum_upgrade::finish(disk, Path::new(MEMBER), Path::new(WAL))?;
        Ok(opened)
    }

    pub fn open(&self, disk: &FaultyDisk) -> Result<Opened, kvorum_machine::OpenError> {
        kvorum_upgrade::open(Arc::new(disk.clone()), Path::new(MEMBER), Config::default(), self.log)
    }

    pub fn read_log(&self) -> Commands {
        Commands(Remains::read(&self.disk, Path::new(WAL)).unwrap())
    }

    /// Applies the log entries after the opened state.
    pub fn replay(&self, opened: &mut Opened) {
        let mut log = self.read_log();
        let first = opened.machine.applied().map_or(0, |applied| applied.index + 1);
        for index in first..=log.0.last_index().unwrap() {
            let position = log.0.entry(index).unwrap().position;
            opened.machine.apply(position, log.payload(index).unwrap(), None).unwrap();
        }
        opened.machine.publish();
    }

    /// Checks a state against the hash of the history that the released member gave for its last revision.
    pub fn assert_has_data(&self, reader: &MachineReader, context: &str) {
        let answers = fs::read_to_string(self.path.join("../../answers.txt")).unwrap();
        let expected = answers.lines().rfind(|line| line.contains(": hash ")).unwrap();
        assert_eq!(hash_line(reader), expected, "{}: {context}", self.path.display());
    }
}

/// The newest revision of a state and the hash of its history, as in the files of answers.
pub fn hash_line(reader: &MachineReader) -> String {
    let view = reader.store().view();
    format!("{}: hash {:08x}", view.revision(), view.hash(0).unwrap().hash)
}

/// Cuts a file of the log down to the pages that have content, and one more. The rest is megabytes of zeroes.
fn drop_preallocation(bytes: &mut Vec<u8>) {
    const ZEROES: [u8; 8192] = [0; 8192];
    while bytes.len() > ZEROES.len() && bytes.ends_with(&ZEROES) {
        bytes.truncate(bytes.len() - ZEROES.len() / 2);
    }
}

/// A log whose commands are applied. Its other entries are Raft's own, and change no key.
pub struct Commands(Remains);

impl ReadableLog for Commands {
    fn term_at(&self, index: u64) -> Option<u64> {
        self.0.term_at(index)
    }

    fn payload(&mut self, index: u64) -> io::Result<Payload> {
        let entry = self.0.entry(index)?;
        Ok(if entry.kind == COMMANDS { Payload::Commands(entry.payload) } else { Payload::Blank })
    }
}

/// All files below a directory, with their contents.
pub fn files(disk: &FaultyDisk, dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    let mut paths = vec![dir.to_owned()];
    while let Some(path) = paths.pop() {
        match disk.contents(&path) {
            Ok(bytes) => drop(files.insert(path, bytes)),
            Err(_) => paths.extend(disk.list(&path).unwrap().iter().map(|name| path.join(name))),
        }
    }
    files
}

/// True if 0.1.0 and 0.2.0 would open the directory.
pub fn admits_old_releases(disk: &FaultyDisk) -> bool {
    disk.contents(&Path::new(WAL).join("identity")).unwrap()[FORMAT_VERSION_OFFSET] == 1
}
