//! Objects of any size as streams.

use std::io::{self, Read, Write};
use std::time::Duration;

use bytes::{Buf, Bytes};
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStoreExt};

use super::Location;
use crate::error::Error;
use crate::name::Object;

/// The size of one request. S3 takes parts from 5 MiB on, and 10,000 of them.
const CHUNK_BYTES: usize = 8 << 20;

/// The time limit for the request that discards the parts of a broken upload.
const ABORT_TIME_MAX: Duration = Duration::from_secs(2);

impl Location {
    /// `count` is told the size of each chunk that has arrived.
    pub(crate) fn reader<'a>(&'a self, object: &Object, count: &'a dyn Fn(u64)) -> Reader<'a> {
        Reader {
            location: self,
            name: object.to_string(),
            offset: 0,
            bytes: object.bytes,
            chunk: Bytes::new(),
            count,
        }
    }

    /// `count` is told the size of each chunk that was sent.
    pub(crate) fn writer<'a>(&'a self, name: &str, count: &'a dyn Fn(u64)) -> Writer<'a> {
        Writer {
            location: self,
            path: self.path(name),
            chunk: Vec::new(),
            bytes: 0,
            upload: None,
            count,
        }
    }
}

pub(crate) struct Reader<'a> {
    location: &'a Location,
    name: String,
    offset: u64,
    bytes: u64,
    chunk: Bytes,
    count: &'a dyn Fn(u64),
}

impl Read for Reader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.chunk.is_empty() && self.offset < self.bytes {
            let (location, end) = (self.location, self.bytes.min(self.offset + CHUNK_BYTES as u64));
            let path = location.path(&self.name);
            self.chunk =
                location.request(&self.name, location.store.get_range(&path, self.offset..end))?;
            self.offset += self.chunk.len() as u64;
            (self.count)(self.chunk.len() as u64);
        }
        (&mut self.chunk).reader().read(into)
    }
}

/// Writes an object, which appears whole with [`Writer::finish`], or not at all.
pub(crate) struct Writer<'a> {
    location: &'a Location,
    path: Path,
    chunk: Vec<u8>,
    bytes: u64,
    upload: Option<Box<dyn MultipartUpload>>,
    count: &'a dyn Fn(u64),
}

impl Writer<'_> {
    /// Returns the size of the object.
    pub(crate) fn finish(mut self) -> Result<u64, Error> {
        let location = self.location;
        if self.upload.is_none() {
            location.request(
                "",
                location.store.put(&self.path, std::mem::take(&mut self.chunk).into()),
            )?;
            (self.count)(self.bytes);
        } else {
            let upload = self.send_chunk()?;
            location.request("", upload.complete())?;
            self.upload = None;
        }
        Ok(self.bytes)
    }

    fn send_chunk(&mut self) -> Result<&mut Box<dyn MultipartUpload>, Error> {
        let location = self.location;
        let upload = match &mut self.upload {
            Some(upload) => upload,
            none => none.insert(location.request("", location.store.put_multipart(&self.path))?),
        };
        let (bytes, chunk) = (self.chunk.len() as u64, std::mem::take(&mut self.chunk));
        location.request("", async { upload.put_part(chunk.into()).await })?;
        (self.count)(bytes);
        Ok(upload)
    }
}

impl Write for Writer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.chunk.len() == CHUNK_BYTES {
            self.send_chunk()?;
        }
        let count = bytes.len().min(CHUNK_BYTES - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..count]);
        self.bytes += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Writer<'_> {
    fn drop(&mut self) {
        if let Some(mut upload) = self.upload.take() {
            // If this fails too, the parts stay until the bucket's lifecycle rule removes them.
            drop(
                self.location
                    .runtime()
                    .block_on(async { tokio::time::timeout(ABORT_TIME_MAX, upload.abort()).await }),
            );
        }
    }
}
