//! The bucket of a seed, and each machine's way to it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use kvorum_backup::{Error, Location, Store, Upload};
use parking_lot::Mutex;

use super::claims::Claim;
use crate::machine_id::MachineId;
use crate::runtime::wait;
use crate::workload::connection::ClientWorld;
use crate::world::World;

/// The longest time for which a request or an answer travels.
const DELAY_NANOS_MAX: u64 = 10_000_000;

/// The time after which a request to an unreachable bucket fails.
const TIME_LIMIT: Duration = Duration::from_millis(300);

/// The objects that show that a cluster runs: its changes, and its heartbeats with and without a full backup.
const SIGNS_OF_LIFE: [&str; 3] = ["/changes-", "/seen-", "/writer-"];

type Objects = BTreeMap<String, Bytes>;

#[derive(Default)]
pub(in crate::world) struct Bucket {
    objects: Mutex<Objects>,
    /// All states that any cluster has called restorable.
    pub(super) claims: Mutex<Vec<Claim>>,
    /// True once a copy of a cluster has begun to upload.
    pub(super) has_second_writer: AtomicBool,
}

struct Connection {
    bucket: Arc<Bucket>,
    /// None for a checker or the operator, whose requests take no time and never fail.
    machine: Option<(World, MachineId)>,
}

impl World {
    /// The bucket as a machine sees it. Only blocking code may use it.
    pub(super) fn bucket_from(&self, id: MachineId) -> Location {
        Connection { bucket: self.bucket(), machine: Some((self.clone(), id)) }.location()
    }

    /// The bucket without delays and faults.
    pub(super) fn calm_bucket(&self) -> Location {
        Connection { bucket: self.bucket(), machine: None }.location()
    }
}

impl Connection {
    fn location(self) -> Location {
        Location::of_store("simulated://bucket", Arc::new(self))
    }

    /// An outage may begin between a request and its answer, so a write that has failed may have happened.
    fn request<T>(&self, serve: impl FnOnce(&mut Objects) -> T) -> Result<T, Error> {
        self.travel()?;
        let answer = serve(&mut self.bucket.objects.lock());
        self.travel().map(|()| answer)
    }

    fn travel(&self) -> Result<(), Error> {
        let Some((world, id)) = &self.machine else { return Ok(()) };
        wait(world.sleep(Duration::from_nanos(world.random(DELAY_NANOS_MAX))));
        if world.node_is(*id, |node| node.reaches_bucket_from <= world.now()) {
            return Ok(());
        }
        wait(world.sleep(TIME_LIMIT));
        Err(Error::Request("the bucket does not answer".to_owned()))
    }
}

impl Store for Connection {
    fn folders(&self) -> Result<Vec<String>, Error> {
        self.request(|objects| {
            let folders = objects.keys().filter_map(|name| Some(name.split_once('/')?.0));
            let mut folders: Vec<&str> = folders.collect();
            folders.dedup();
            folders.into_iter().map(str::to_owned).collect()
        })
    }

    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, Error> {
        let entry = |(name, bytes): (&String, &Bytes)| {
            let (parent, file) = name.split_once('/').unwrap_or(("", name));
            (parent == folder).then(|| (file.to_owned(), bytes.len() as u64))
        };
        self.request(|objects| objects.iter().filter_map(entry).collect())
    }

    fn size(&self, name: &str) -> Result<Option<u64>, Error> {
        self.request(|objects| objects.get(name).map(|bytes| bytes.len() as u64))
    }

    fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, Error> {
        let bytes = self.request(|objects| objects.get(name).cloned())?;
        let bytes = bytes.ok_or_else(|| Error::Gone(name.to_owned()))?;
        let [start, end] = [range.start, range.end].map(|at| bytes.len().min(at as usize));
        Ok(bytes.slice(start..end))
    }

    fn put(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        self.request(|objects| {
            let is_new = objects.insert(name.to_owned(), bytes).is_none();
            if let Some((world, _)) = &self.machine
                && is_new
                && SIGNS_OF_LIFE.iter().any(|sign| name.contains(sign))
            {
                let now = world.now();
                world.state().backups.alive_at.push(now);
            }
        })
    }

    fn begin_upload(&self, name: &str) -> Result<Box<dyn Upload + '_>, Error> {
        self.request(|_| ())?;
        Ok(Box::new(Parts { connection: self, name: name.to_owned(), parts: Vec::new() }))
    }

    fn delete(&self, name: &str) -> Result<(), Error> {
        self.request(|objects| drop(objects.remove(name)))
    }

    fn remove_folder(&self, _: &str) -> Result<(), Error> {
        Ok(())
    }
}

struct Parts<'a> {
    connection: &'a Connection,
    name: String,
    parts: Vec<Bytes>,
}

impl Upload for Parts<'_> {
    fn send(&mut self, chunk: Bytes) -> Result<(), Error> {
        self.connection.request(|_| self.parts.push(chunk))
    }

    fn complete(self: Box<Self>) -> Result<(), Error> {
        self.connection.put(&self.name, self.parts.concat().into())
    }
}
