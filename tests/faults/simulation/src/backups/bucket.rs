//! A bucket in memory, and the connections to it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_backup::{Error, Location, Store, Upload};
use kvorum_random::Random;
use parking_lot::{Mutex, MutexGuard};

use super::time::Time;

/// A folder that nobody may list.
pub(super) const UNREADABLE: &str = "lost+found";

#[derive(Clone)]
pub(super) struct Bucket {
    time: Time,
    content: Arc<Mutex<Content>>,
}

pub(super) struct Content {
    pub(super) objects: BTreeMap<String, Bytes>,
    /// The objects that have a changed byte, and those of them whose reads fail.
    pub(super) rotten: BTreeSet<String>,
    pub(super) unreadable: BTreeSet<String>,
    pub(super) faults: Faults,
    /// True if it refuses to delete and to overwrite.
    pub(super) is_append_only: bool,
    /// The true time of the last write in each folder.
    pub(super) written_at: BTreeMap<String, u64>,
    random: Random,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Faults {
    /// The share of requests that fail. Half of the writes among them take effect, unless all fail.
    pub(super) failure_percent: u64,
    /// The longest time that a request takes.
    pub(super) delay_seconds_max: u64,
    /// True if objects are listed and written, and none can be read.
    pub(super) refuses_reads: bool,
    /// True if all writes fail, until an object is deleted.
    pub(super) is_full: bool,
}

/// One process's way to the bucket.
pub(super) struct Connection {
    bucket: Bucket,
    /// False for the checker, and for an operator who waits until it works.
    has_faults: bool,
    /// The number of requests until the process is killed.
    pub(super) requests_left: Mutex<Option<u64>>,
}

impl Bucket {
    pub(super) fn new(time: &Time, seed: u64) -> Bucket {
        let content = Content {
            objects: BTreeMap::new(),
            rotten: BTreeSet::new(),
            unreadable: BTreeSet::new(),
            faults: Faults::default(),
            is_append_only: false,
            written_at: BTreeMap::new(),
            random: Random::new(seed),
        };
        Bucket { time: time.clone(), content: Arc::new(Mutex::new(content)) }
    }

    pub(super) fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock()
    }

    pub(super) fn connect(&self, has_faults: bool) -> Arc<Connection> {
        Arc::new(Connection { bucket: self.clone(), has_faults, requests_left: Mutex::default() })
    }

    /// A location in which no request fails or takes time.
    pub(super) fn calm(&self) -> Location {
        self.connect(false).location()
    }
}

impl Content {
    /// The file names and contents in a folder.
    pub(super) fn files(&self, folder: &str) -> impl Iterator<Item = (&str, &Bytes)> {
        let prefix = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        let rest = self.objects.range(prefix.clone()..);
        rest.map_while(move |(name, bytes)| Some((name.strip_prefix(&prefix)?, bytes)))
            .filter(|(file, _)| !file.contains('/'))
    }

    /// Changes one byte of an object.
    pub(super) fn rot(&mut self, name: &str, per_mille: usize) {
        let mut bytes = self.objects[name].to_vec();
        let at = bytes.len() * per_mille / 1000;
        if self.rotten.insert(name.to_owned()) {
            bytes[at] ^= 1;
            self.objects.insert(name.to_owned(), bytes.into());
        }
    }
}

impl Connection {
    pub(super) fn location(self: &Arc<Connection>) -> Location {
        Location::of_store("simulated://bucket", self.clone())
    }

    pub(super) fn is_killed(&self) -> bool {
        *self.requests_left.lock() == Some(0)
    }

    fn request<T>(&self, serve: impl FnOnce(&mut Content) -> Result<T, Error>) -> Result<T, Error> {
        let mut content = self.bucket.content();
        if let Some(left) = &mut *self.requests_left.lock() {
            *left = left.checked_sub(1).ok_or(Error::Cancelled)?;
        }
        let faults = if self.has_faults { content.faults } else { return serve(&mut content) };
        self.bucket.time.advance(content.random.in_range(0..=faults.delay_seconds_max));
        if !content.random.chance(faults.failure_percent) {
            return serve(&mut content);
        }
        if faults.failure_percent < 100 && content.random.coin() {
            drop(serve(&mut content));
        }
        Err(Error::Request("the bucket does not answer".to_owned()))
    }
}

impl Store for Connection {
    fn folders(&self) -> Result<Vec<String>, Error> {
        self.request(|content| {
            let folders = content.objects.keys().filter_map(|name| Some(name.split_once('/')?.0));
            let mut folders: Vec<&str> = folders.collect();
            folders.dedup();
            Ok(folders.into_iter().map(str::to_owned).collect())
        })
    }

    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, Error> {
        self.request(|content| match folder {
            UNREADABLE => Err(refused()),
            _ => Ok(content
                .files(folder)
                .map(|(file, it)| (file.to_owned(), it.len() as u64))
                .collect()),
        })
    }

    fn size(&self, name: &str) -> Result<Option<u64>, Error> {
        self.request(|content| Ok(content.objects.get(name).map(|bytes| bytes.len() as u64)))
    }

    fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, Error> {
        self.request(|content| {
            let bytes = content.objects.get(name).ok_or_else(|| Error::Gone(name.to_owned()))?;
            if self.has_faults && content.faults.refuses_reads {
                return Err(refused());
            }
            if content.unreadable.contains(name) && content.rotten.contains(name) {
                return Err(Error::Request("input/output error".to_owned()));
            }
            let [start, end] = [range.start, range.end].map(|at| bytes.len().min(at as usize));
            Ok(bytes.slice(start..end))
        })
    }

    fn put(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        self.request(|content| {
            if content.is_append_only && content.objects.contains_key(name) {
                return Err(refused());
            }
            if self.has_faults && content.faults.is_full {
                return Err(Error::Request("the quota is exceeded".to_owned()));
            }
            let folder = name.split('/').next().unwrap_or_default();
            content.written_at.insert(folder.to_owned(), self.bucket.time.now());
            content.rotten.remove(name);
            content.objects.insert(name.to_owned(), bytes);
            Ok(())
        })
    }

    fn begin_upload(&self, name: &str) -> Result<Box<dyn Upload + '_>, Error> {
        self.request(|_| Ok(()))?;
        Ok(Box::new(Chunks { connection: self, name: name.to_owned(), bytes: Vec::new() }))
    }

    fn delete(&self, name: &str) -> Result<(), Error> {
        self.request(|content| {
            if content.is_append_only {
                return Err(refused());
            }
            content.rotten.remove(name);
            if content.objects.remove(name).is_some_and(|bytes| !bytes.is_empty()) {
                content.faults.is_full = false;
            }
            Ok(())
        })
    }

    fn remove_folder(&self, _: &str) -> Result<(), Error> {
        Ok(())
    }
}

struct Chunks<'a> {
    connection: &'a Connection,
    name: String,
    bytes: Vec<u8>,
}

impl Upload for Chunks<'_> {
    fn send(&mut self, chunk: Bytes) -> Result<(), Error> {
        self.connection.request(|_| Ok(()))?;
        self.bytes.extend_from_slice(&chunk);
        Ok(())
    }

    fn complete(self: Box<Self>) -> Result<(), Error> {
        self.connection.put(&self.name, self.bytes.into())
    }
}

fn refused() -> Error {
    Error::Refused("access denied".to_owned())
}
