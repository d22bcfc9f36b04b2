//! Compression by record, with a dictionary.
//!
//! Objects of one kind repeat their field names, which one record alone does not show. So a dictionary is trained on a
//! sample of recent records, and each segment has a copy of the one that it uses. A sample that does not get smaller, as
//! one of random or encrypted values, turns compression off until the next sample.

use std::fmt;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use zstd::zstd_safe::{CCtx, CDict, DCtx, DDict, compress_bound};

use super::sources;
use crate::config::Config;

/// The fastest level. With a dictionary, higher ones save little more.
const LEVEL: i32 = 1;

/// Shorter records are not worth the overhead of zstd's format.
const RECORD_BYTES_MIN: usize = 128;

/// Each call into zstd has a fixed cost, so records are left alone if a batch holds more of them than this. By default
/// these are the records below 512 bytes.
const BATCH_RECORDS_MAX: usize = 1024;

/// The most bytes of one record in a sample, and the least bytes of a sample.
const SAMPLED_BYTES_MAX: usize = 16 << 10;
const SAMPLE_BYTES_MIN: usize = 16 << 10;

/// The length of a sample as a multiple of that of its dictionary.
const SAMPLE_PER_DICTIONARY: usize = 16;

/// The bytes of records between two samples, as a multiple of the last sample, double from the first number up to the
/// second. So a new store soon follows its data, and training takes a negligible share of the time later.
const SAMPLE_DISTANCE_MIN: u64 = 4;
const SAMPLE_DISTANCE_MAX: u64 = 256;

/// After this many records in a row that did not get smaller, only one in this many is tried.
const MISSES_MAX: u32 = 16;

/// The most idle decompression contexts. Each takes about 100 KiB.
const CONTEXTS_MAX: usize = 4;

/// A zstd dictionary, shared by the segments that use it.
pub(crate) struct Dictionary {
    bytes: Vec<u8>,
    decoder: DDict<'static>,
    encoder: OnceLock<Option<CDict<'static>>>,
}

impl Dictionary {
    /// None if zstd refuses the bytes.
    pub fn new(bytes: Vec<u8>) -> Option<Arc<Dictionary>> {
        let decoder = DDict::try_create(&bytes)?;
        Some(Arc::new(Dictionary { bytes, decoder, encoder: OnceLock::new() }))
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The numbers of the changes that it was trained on. None for a dictionary of version 0.4.0 or older.
    pub fn sources(&self) -> Option<Vec<u64>> {
        sources::read(&self.bytes)
    }
}

/// Compresses records where that pays.
pub(crate) struct Compressor {
    /// The dictionary for segments that have none yet. None while compression does not pay.
    dictionary: Option<Arc<Dictionary>>,
    context: Option<CCtx<'static>>,
    output: Vec<u8>,
    record_bytes_min: usize,
    miss_count: u32,
    sample: Sample,
    /// The bytes of records that pass before the next sample begins.
    skipped_bytes: u64,
    sample_distance: u64,
}

impl Compressor {
    /// Starts with a dictionary of earlier records, if there is one.
    pub fn new(config: &Config, dictionary: Option<Arc<Dictionary>>) -> Compressor {
        Compressor {
            dictionary,
            context: None,
            output: Vec::new(),
            record_bytes_min: RECORD_BYTES_MIN.max(config.batch_bytes / BATCH_RECORDS_MAX),
            miss_count: 0,
            sample: Sample::new(config),
            skipped_bytes: 0,
            sample_distance: SAMPLE_DISTANCE_MIN,
        }
    }

    /// The dictionary for a segment that has none yet.
    pub fn dictionary(&self) -> Option<&Arc<Dictionary>> {
        self.dictionary.as_ref()
    }

    /// Adds a record to the sample if one is being taken, and trains a dictionary once it is complete.
    pub fn sample(&mut self, change: u64, record: &[u8]) {
        if self.skipped_bytes > 0 || record.len() < self.record_bytes_min {
            self.skipped_bytes = self.skipped_bytes.saturating_sub(record.len() as u64);
            return;
        }
        self.sample.add(change, record);
        if self.sample.is_full() {
            self.skipped_bytes = self.sample_distance * self.sample.records.len() as u64;
            let sample = self.sample.take();
            self.dictionary = sample.is_compressible().then(|| sample.train()).flatten();
            self.sample_distance = (2 * self.sample_distance).min(SAMPLE_DISTANCE_MAX);
        }
    }

    /// Compresses a record. None if that saves less than an eighth.
    pub fn compress(&mut self, record: &[u8], dictionary: &Dictionary) -> Option<&[u8]> {
        if record.len() < self.record_bytes_min {
            return None;
        }
        self.miss_count = self.miss_count.wrapping_add(1);
        if self.miss_count > MISSES_MAX && !self.miss_count.is_multiple_of(MISSES_MAX) {
            return None;
        }
        let encoder =
            dictionary.encoder.get_or_init(|| CDict::try_create(&dictionary.bytes, LEVEL));
        self.output.clear();
        self.output.shrink_to(self.sample.full_bytes);
        self.output.reserve(compress_bound(record.len()));
        let context = self.context.get_or_insert_with(CCtx::create);
        let bytes =
            context.compress_using_cdict(&mut self.output, record, encoder.as_ref()?).ok()?;
        (bytes <= record.len() - record.len() / 8).then(|| {
            self.miss_count = 0;
            self.output.as_slice()
        })
    }
}

/// The records on which a dictionary is trained.
pub(crate) struct Sample {
    /// The beginnings of the records, one after the other, and their lengths.
    records: Vec<u8>,
    lengths: Vec<usize>,
    /// The change number of each record.
    changes: Vec<u64>,
    full_bytes: usize,
}

impl Sample {
    pub fn new(config: &Config) -> Sample {
        let full_bytes = config.batch_bytes.saturating_mul(2).max(SAMPLE_BYTES_MIN);
        Sample { records: Vec::new(), lengths: Vec::new(), changes: Vec::new(), full_bytes }
    }

    /// The distance between two sampled records at which those of these lengths fill a sample.
    pub fn stride(&self, lengths: impl Iterator<Item = usize>) -> usize {
        let bytes: usize = lengths.map(|bytes| bytes.min(SAMPLED_BYTES_MAX)).sum();
        bytes.div_ceil(self.full_bytes).max(1)
    }

    /// Adds a record, unless the sample is full.
    pub fn add(&mut self, change: u64, record: &[u8]) {
        if !self.is_full() {
            let sampled = record.get(..SAMPLED_BYTES_MAX).unwrap_or(record);
            self.records.extend_from_slice(sampled);
            self.lengths.push(sampled.len());
            self.changes.push(change);
        }
    }

    /// Trains a dictionary. None if the sample is empty.
    pub fn train(&self) -> Option<Arc<Dictionary>> {
        let bytes_max = self.records.len() / SAMPLE_PER_DICTIONARY;
        let beginning = self.records.get(..bytes_max).filter(|bytes| !bytes.is_empty())?;
        // Training fails on very few records. Any bytes are a valid dictionary, though a poorer one.
        let trained = zstd::dict::from_continuous(&self.records, &self.lengths, bytes_max);
        let mut bytes = trained.unwrap_or_else(|_| beginning.to_vec());
        sources::append(&self.changes, &mut bytes);
        Dictionary::new(bytes)
    }

    fn is_full(&self) -> bool {
        self.records.len() >= self.full_bytes
    }

    /// True if the sample as a whole, which costs far less to compress than to train on, shrinks by a quarter.
    fn is_compressible(&self) -> bool {
        let compressed = zstd::bulk::compress(&self.records, LEVEL);
        compressed.is_ok_and(|compressed| compressed.len() <= self.records.len() / 4 * 3)
    }

    /// Returns the records so far, and begins anew.
    fn take(&mut self) -> Sample {
        let empty =
            Sample { records: Vec::new(), lengths: Vec::new(), changes: Vec::new(), ..*self };
        std::mem::replace(self, empty)
    }
}

/// The decompression contexts that readers share.
#[derive(Default)]
pub(crate) struct Decompressors {
    idle: Mutex<Vec<DCtx<'static>>>,
}

impl Decompressors {
    /// Decompresses a record of this length. None if the bytes are no such record.
    pub fn decompress(
        &self,
        compressed: &[u8],
        dictionary: &Dictionary,
        record_bytes: usize,
    ) -> Option<Vec<u8>> {
        if !may_expand_to(compressed, record_bytes) {
            return None;
        }
        let idle = self.idle.lock().pop();
        let mut context = idle.unwrap_or_else(DCtx::create);
        let mut record = Vec::with_capacity(record_bytes);
        let bytes = context.decompress_using_ddict(&mut record, compressed, &dictionary.decoder);
        let mut idle = self.idle.lock();
        if idle.len() < CONTEXTS_MAX {
            idle.push(context);
        }
        (bytes == Ok(record_bytes)).then_some(record)
    }
}

/// False if a zstd frame is malformed or announces another length. Call it before memory is allocated for that length.
pub(super) fn may_expand_to(compressed: &[u8], bytes: usize) -> bool {
    let announced = zstd::zstd_safe::get_frame_content_size(compressed);
    announced.is_ok_and(|announced| announced.is_none_or(|announced| announced == bytes as u64))
}

impl fmt::Debug for Dictionary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dictionary").field("bytes", &self.bytes.len()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_puts_are_neither_sampled_nor_compressed() {
        let mut compressor = Compressor::new(&Config::default(), None);
        compressor.sample(0, &[7; 511]);
        assert!(compressor.sample.records.is_empty());
        let dictionary = Dictionary::new(vec![7; 256]).unwrap();
        assert!(compressor.compress(&[7; 511], &dictionary).is_none());
        assert!(compressor.compress(&[7; 512], &dictionary).is_some());
    }
}
