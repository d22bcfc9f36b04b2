//! etcd's Range request, on any view of the store.
//!
//! A range is read, then filtered, then sorted, then cut to its limit. Clients can observe this order:
//!
//! | asked for | read | count | more |
//! |---|---|---|---|
//! | nothing special | up to the limit, in key order | all keys of the range | there are keys beyond the limit |
//! | a bound on revisions, or an explicit order other than ascending by key | everything | all keys of the range, filtered out or not | what passed the filters exceeds the limit |
//! | a sort target without an order | one more than the limit, in key order, **then** sorted ascending | all keys of the range | one more was there |
//! | `count_only` | nothing | all keys of the range | never |
//! | `keys_only` | the index, then the records of the leased keys that are returned | as above | as above |
//! | `keys_only` sorted by value | records, whose values are dropped at the end | as above | as above |
//!
//! Records with equal sort keys stay in key order. The header contains the view's own revision, not the requested one.

use std::cmp::Ordering;

use kvorum_mvcc as mvcc;
use kvorum_mvcc::{RangeOptions, Read, Record};
use kvorum_proto::wire::{
    KeyValue, RangeRequest, RangeResponse, ResponseHeader,
    range_request::{SortOrder, SortTarget},
};
use kvorum_types::KeyRange;

use crate::validate::{self, RequestError};

/// The reason a range request failed.
#[derive(Debug, thiserror::Error)]
pub enum RangeError {
    /// The revision is below the compaction revision, or the view expired while it was read.
    #[error("required revision has been compacted")]
    Compacted,
    /// The revision is above the current one.
    #[error("required revision is a future revision")]
    FutureRevision,
    /// The request is invalid; see [`validate`].
    #[error(transparent)]
    Invalid(#[from] RequestError),
    /// The store could not read a record. The inner error says what to do.
    #[error("the store failed: {0}")]
    Store(#[source] mvcc::ReadError),
}

impl From<mvcc::ReadError> for RangeError {
    fn from(error: mvcc::ReadError) -> RangeError {
        match error {
            mvcc::ReadError::Compacted => RangeError::Compacted,
            mvcc::ReadError::Future { .. } => RangeError::FutureRevision,
            other => RangeError::Store(other),
        }
    }
}

/// Executes a range request.
pub fn range(read: &impl Read, request: &RangeRequest) -> Result<RangeResponse, RangeError> {
    execute(read, request, |records| key_values(read, records, request))
}

/// Executes a range request without its values, for a caller that reads those later. Leases may be missing until then.
pub fn list(read: &impl Read, request: &RangeRequest) -> Result<RangeResponse, RangeError> {
    let listing = RangeRequest { keys_only: true, ..request.clone() };
    if request.keys_only || !reads_index_alone(&listing) {
        return range(read, &listing);
    }
    execute(read, &listing, |records| key_values(read, records, request))
}

fn execute(
    read: &impl Read,
    request: &RangeRequest,
    convert: impl FnOnce(Vec<Record>) -> Result<Vec<KeyValue>, RangeError>,
) -> Result<RangeResponse, RangeError> {
    let keys = KeyRange::from_wire(request.key.clone(), request.range_end.clone());
    if request.count_only {
        let count = read.count(&keys, request.revision)?;
        return Ok(response(read, Vec::new(), false, count));
    }
    let sort = Sort::of(request)?;
    let limit = limit_of(request);
    let reads_all = !validate::is_default_order(request) || validate::has_revision_filter(request);
    let fetch_limit = match (reads_all, limit, &sort) {
        (true, _, _) | (_, 0, _) => 0,
        (false, limit, Some(_)) => limit.saturating_add(1),
        (false, limit, None) => limit,
    };
    let options =
        RangeOptions { limit: fetch_limit, keys_only: reads_index_alone(request), count: true };
    let result = read.range(&keys, request.revision, &options)?;

    let mut records = result.records;
    if validate::has_revision_filter(request) {
        records.retain(|record| passes_filters(record, request));
    }
    if let Some(sort) = sort {
        sort.apply(&mut records);
    }
    // If no more than the limit was read, only the count shows whether there are more.
    let cut_by_fetch = fetch_limit != 0 && fetch_limit == limit;
    let available_count = if cut_by_fetch { result.count } else { records.len() as u64 };
    let more = limit != 0 && available_count > limit as u64;
    if limit != 0 {
        records.truncate(limit);
    }
    Ok(response(read, convert(records)?, more, result.count))
}

/// The maximum number of key-values to return, 0 for all. A negative limit also means all.
pub(crate) fn limit_of(request: &RangeRequest) -> usize {
    usize::try_from(request.limit.max(0)).unwrap_or(usize::MAX)
}

/// True when the index alone can answer the request, but for the ids of leases. Sorting by value needs the records.
pub fn reads_index_alone(request: &RangeRequest) -> bool {
    request.keys_only && request.sort_target != SortTarget::Value as i32
}

/// The header of a response at `revision`.
pub(crate) fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..ResponseHeader::default() })
}

/// The sort to apply to records that were read in key order.
struct Sort {
    target: SortTarget,
    descends: bool,
}

impl Sort {
    fn of(request: &RangeRequest) -> Result<Option<Sort>, RequestError> {
        validate_sort(request).map(|(order, target)| {
            let descends = order == SortOrder::Descend;
            (descends || target != SortTarget::Key).then_some(Sort { target, descends })
        })
    }

    fn apply(&self, records: &mut [Record]) {
        // The sort is stable in both directions, so a descending result is not simply the reverse of the ascending one.
        match self.descends {
            false => records.sort_by(|left, right| self.compare(left, right)),
            true => records.sort_by(|left, right| self.compare(right, left)),
        }
    }

    fn compare(&self, left: &Record, right: &Record) -> Ordering {
        match self.target {
            SortTarget::Key => left.key().cmp(right.key()),
            SortTarget::Version => left.version().cmp(&right.version()),
            SortTarget::Create => left.create_revision().cmp(&right.create_revision()),
            SortTarget::Mod => left.mod_revision().cmp(&right.mod_revision()),
            SortTarget::Value => left.value().cmp(right.value()),
        }
    }
}

fn validate_sort(request: &RangeRequest) -> Result<(SortOrder, SortTarget), RequestError> {
    let order = SortOrder::try_from(request.sort_order);
    let target = SortTarget::try_from(request.sort_target);
    match (order, target) {
        (Ok(order), Ok(target)) => Ok((order, target)),
        _ => Err(RequestError::InvalidSortOption),
    }
}

/// True when the record's revisions are within the requested bounds. A bound of 0 is not set.
fn passes_filters(record: &Record, request: &RangeRequest) -> bool {
    let within = |revision: i64, min: i64, max: i64| {
        (min == 0 || revision >= min) && (max == 0 || revision <= max)
    };
    within(record.mod_revision(), request.min_mod_revision, request.max_mod_revision)
        && within(
            record.create_revision(),
            request.min_create_revision,
            request.max_create_revision,
        )
}

/// Converts records for a response. The stored bytes are used unchanged where possible.
pub(crate) fn key_values(
    read: &impl Read,
    mut records: Vec<Record>,
    request: &RangeRequest,
) -> Result<Vec<KeyValue>, RangeError> {
    if reads_index_alone(request) {
        read.add_leases(&mut records, request.revision)?;
    } else if request.keys_only {
        records.iter_mut().for_each(|record| *record = record.without_value());
    }
    Ok(records.into_iter().map(|record| KeyValue::from_trusted(record.into_bytes())).collect())
}

fn response(read: &impl Read, kvs: Vec<KeyValue>, more: bool, count: u64) -> RangeResponse {
    let count = i64::try_from(count).unwrap_or(i64::MAX);
    RangeResponse { header: header(read.revision()), kvs, more, count }
}
