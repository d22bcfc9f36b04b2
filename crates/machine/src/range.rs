//! etcd's Range request, on any view of the store.
//!
//! A range is filtered, then sorted, then cut to its limit. The index can do all three, so only the records that are returned
//! are read. The exceptions are a sort by value, and a quirk of etcd's that clients can observe:
//!
//! | asked for | read | count | more |
//! |---|---|---|---|
//! | any filter, any order but by value | the records that are returned | all keys of the range, filtered out or not | what passed the filters exceeds the limit |
//! | an order by value | all records that pass the filters | as above | as above |
//! | a sort target without an order or a filter | one more than the limit, in key order, **then** sorted ascending | all keys of the range | one more was there |
//! | `count_only` | nothing | all keys of the range | never |
//! | `keys_only` | the index, then the records of the leased keys that are returned | as above | as above |
//! | `keys_only` sorted by value | records, whose values are dropped at the end | as above | as above |
//!
//! Records with equal sort keys stay in key order. The header contains the view's own revision, not the requested one.

use std::cmp::Ordering;
use std::ops::RangeInclusive;

use kvorum_mvcc as mvcc;
use kvorum_mvcc::{Order, Read, Record, Selected, Selection};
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
    let (selection, late_sort) = plan(request, sort);
    let Selected { mut records, has_more } = read.select(&keys, request.revision, &selection)?;
    let count = match has_more || validate::has_revision_filter(request) {
        true => read.count(&keys, request.revision)?,
        false => records.len() as u64,
    };
    if let Some(sort) = late_sort {
        sort.apply(&mut records);
    }
    let limit = key_count_max(request);
    let more = has_more || records.len() > limit;
    records.truncate(limit);
    Ok(response(read, convert(records)?, more, count))
}

/// The selection that the store makes, and the sort that is left to do on the selected records.
fn plan(request: &RangeRequest, sort: Sort) -> (Selection, Option<Sort>) {
    let limit = key_count_max(request);
    let filtered = Selection {
        mod_revisions: bounds(request.min_mod_revision, request.max_mod_revision),
        create_revisions: bounds(request.min_create_revision, request.max_create_revision),
        keys_only: reads_index_alone(request),
        ..Selection::default()
    };
    let sorts_after_limit = validate::is_default_order(request)
        && !validate::has_revision_filter(request)
        && sort.target != SortTarget::Key;
    let order = match sort.target {
        _ if sorts_after_limit => {
            return (Selection { key_count_max: limit.saturating_add(1), ..filtered }, Some(sort));
        }
        SortTarget::Value => return (filtered, Some(sort)),
        SortTarget::Key => Order::Key,
        SortTarget::Version => Order::Version,
        SortTarget::Create => Order::CreateRevision,
        SortTarget::Mod => Order::ModRevision,
    };
    (Selection { order, is_descending: sort.descends, key_count_max: limit, ..filtered }, None)
}

/// The revisions between two bounds of a request, of which 0 is not set.
fn bounds(min: i64, max: i64) -> RangeInclusive<i64> {
    min..=if max == 0 { i64::MAX } else { max }
}

/// The most records that a request reads. None if it may read its whole range.
pub fn records_read_max(request: &RangeRequest) -> Option<usize> {
    let (selection, _) = plan(request, Sort::of(request).ok()?);
    Some(selection.key_count_max).filter(|count| *count < usize::MAX)
}

/// The maximum number of key-values to return. A limit of 0 or below means all.
pub(crate) fn key_count_max(request: &RangeRequest) -> usize {
    usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX)
}

/// True when the index alone can answer the request, but for the ids of leases. Sorting by value needs the records.
pub fn reads_index_alone(request: &RangeRequest) -> bool {
    request.keys_only && request.sort_target != SortTarget::Value as i32
}

/// The header of a response at `revision`.
pub(crate) fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..ResponseHeader::default() })
}

/// The order of a response.
#[derive(Clone, Copy)]
struct Sort {
    target: SortTarget,
    descends: bool,
}

impl Sort {
    fn of(request: &RangeRequest) -> Result<Sort, RequestError> {
        match (SortOrder::try_from(request.sort_order), SortTarget::try_from(request.sort_target)) {
            (Ok(order), Ok(target)) => Ok(Sort { target, descends: order == SortOrder::Descend }),
            _ => Err(RequestError::InvalidSortOption),
        }
    }

    /// Sorts records that were read in key order.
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
