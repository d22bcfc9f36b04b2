//! Objects of any size as streams. At most one chunk of each is in memory.

use std::io::{self, Read, Write};

use bytes::{Buf, Bytes};

use super::{Location, Store, Upload};
use crate::error::Error;
use crate::name::Object;

/// The size of one request. S3 takes parts from 5 MiB on, and 10,000 of them.
pub(super) const CHUNK_BYTES: usize = 8 << 20;

/// A chunk that could not be read is requested again so often, so that one failure does not abort a long restore.
const READ_RETRIES_MAX: usize = 3;

impl Location {
    /// `count` is called with the size of each chunk that has arrived.
    pub(crate) fn reader<'a>(&'a self, object: &Object, count: impl Fn(u64) + 'a) -> Reader<'a> {
        Reader {
            store: self.store(),
            name: object.to_string(),
            offset: 0,
            bytes: object.bytes,
            chunk: Bytes::new(),
            count: Box::new(count),
        }
    }

    /// `count` is called with the size of each chunk that was sent.
    pub(crate) fn writer<'a>(&'a self, name: &str, count: &'a dyn Fn(u64)) -> Writer<'a> {
        Writer {
            store: self.store(),
            name: name.to_owned(),
            chunk: Vec::new(),
            bytes: 0,
            upload: None,
            count,
        }
    }
}

pub(crate) struct Reader<'a> {
    store: &'a dyn Store,
    name: String,
    offset: u64,
    bytes: u64,
    chunk: Bytes,
    count: Box<dyn Fn(u64) + 'a>,
}

impl Reader<'_> {
    fn next_chunk(&self) -> Result<Bytes, Error> {
        let end = self.bytes.min(self.offset + CHUNK_BYTES as u64);
        let mut retries = 0;
        loop {
            match self.store.read(&self.name, self.offset..end) {
                Err(Error::Request(_)) if retries < READ_RETRIES_MAX => retries += 1,
                result => return result,
            }
        }
    }
}

impl Read for Reader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.chunk.is_empty() && self.offset < self.bytes {
            self.chunk = self.next_chunk()?;
            self.offset += self.chunk.len() as u64;
            (self.count)(self.chunk.len() as u64);
        }
        (&mut self.chunk).reader().read(into)
    }
}

/// Writes an object, which appears whole with [`Writer::finish`], or not at all.
pub(crate) struct Writer<'a> {
    store: &'a dyn Store,
    name: String,
    chunk: Vec<u8>,
    bytes: u64,
    /// None until the object has more than one chunk.
    upload: Option<Box<dyn Upload + 'a>>,
    count: &'a dyn Fn(u64),
}

impl Writer<'_> {
    /// Returns the size of the object.
    pub(crate) fn finish(self) -> Result<u64, Error> {
        let last_bytes = self.chunk.len() as u64;
        match self.upload {
            None => self.store.put(&self.name, self.chunk.into())?,
            Some(mut upload) => {
                upload.send(self.chunk.into())?;
                upload.complete()?;
            }
        }
        (self.count)(last_bytes);
        Ok(self.bytes)
    }

    fn send_chunk(&mut self) -> Result<(), Error> {
        let upload = match &mut self.upload {
            Some(upload) => upload,
            none => none.insert(self.store.begin_upload(&self.name)?),
        };
        let bytes = self.chunk.len() as u64;
        upload.send(std::mem::take(&mut self.chunk).into())?;
        (self.count)(bytes);
        Ok(())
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
