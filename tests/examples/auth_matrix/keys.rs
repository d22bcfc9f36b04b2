//! Requests for keys: reads, writes, transactions, watches and compactions.

use futures_util::StreamExt;
use futures_util::stream::{once, pending};
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_random::Random;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::kv_client::KvClient;
use pb::request_op::Request;
use pb::watch_client::WatchClient;
use tonic::Status;

use crate::server::{Caller, ask, comparable};

/// Levels of transactions within transactions.
const NESTED_MAX: u32 = 3;

#[derive(Clone, Debug)]
pub enum Keys {
    Range(pb::RangeRequest),
    RangeStream(pb::RangeRequest),
    Put(pb::PutRequest),
    DeleteRange(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
    Compact(pb::CompactionRequest),
    Watch(pb::WatchCreateRequest),
}

impl Keys {
    pub fn any(random: &mut Random) -> Keys {
        match random.below(40) {
            // This revision has been compacted long ago, or the answer says that it can be.
            0 => Keys::Compact(pb::CompactionRequest { revision: 1, physical: false }),
            1..=10 => Keys::Range(range(random)),
            11..=13 => Keys::RangeStream(range(random)),
            14..=20 => Keys::Put(put(random)),
            21..=25 => Keys::DeleteRange(delete(random)),
            26..=34 => Keys::Txn(txn(random, NESTED_MAX)),
            _ => Keys::Watch(watch(random)),
        }
    }

    pub async fn play(self, caller: &Caller) -> Result<String, Status> {
        let answer = match self {
            Keys::Range(request) => ask!(caller, KvClient, range, request),
            Keys::RangeStream(request) => read_stream(caller, request).await?,
            Keys::Put(request) => ask!(caller, KvClient, put, request),
            Keys::DeleteRange(request) => ask!(caller, KvClient, delete_range, request),
            Keys::Txn(request) => ask!(caller, KvClient, txn, request),
            Keys::Compact(request) => ask!(caller, KvClient, compact, request),
            Keys::Watch(request) => begin_watch(caller, request).await?,
        };
        Ok(without_keys_only_leases(&answer))
    }
}

/// Removes the leases of keys without a value from an answer: etcd 3.7 leaves them out with `keys_only`.
fn without_keys_only_leases(answer: &str) -> String {
    let parts = answer.split(r#"value: b"", lease: "#);
    parts.map(|part| part.trim_start_matches(|c: char| c.is_ascii_digit())).collect()
}

/// Reads all parts of a range. Where one part ends and the next begins is up to the server.
async fn read_stream(caller: &Caller, request: pb::RangeRequest) -> Result<String, Status> {
    let answer = KvClient::new(caller.channel()).range_stream(caller.request(request)).await?;
    let (mut parts, mut whole) = (answer.into_inner(), pb::RangeResponse::default());
    while let Some(part) = parts.message().await? {
        let part = part.range_response.unwrap_or_default();
        whole.kvs.extend(part.kvs);
        whole.header = comparable(part.header);
        (whole.more, whole.count) = (part.more, part.count);
    }
    Ok(format!("{whole:?}"))
}

/// Creates a watch, and returns the server's first answer.
async fn begin_watch(caller: &Caller, request: pb::WatchCreateRequest) -> Result<String, Status> {
    let union = Some(pb::watch_request::RequestUnion::CreateRequest(request));
    let requests = once(async move { pb::WatchRequest { request_union: union } }).chain(pending());
    let answer = WatchClient::new(caller.channel()).watch(caller.request(requests)).await?;
    let answer = answer.into_inner().message().await?.unwrap_or_default();
    let header = comparable(answer.header);
    Ok(format!("{:?}", pb::WatchResponse { header, ..answer }))
}

/// Draws a key: mostly one letter, at times two, or one of the first and last keys there are.
pub fn key(random: &mut Random) -> Vec<u8> {
    let letter = |random: &mut Random| b'a' + random.below(8) as u8;
    match random.below(40) {
        0 => Vec::new(),
        1 => vec![0],
        2 => vec![0xff],
        3..=8 => vec![letter(random), letter(random)],
        _ => vec![letter(random)],
    }
}

/// Draws the end of a range that begins with `key`.
pub fn range_end(random: &mut Random, key: &[u8]) -> Vec<u8> {
    match random.below(20) {
        0..=8 => Vec::new(),
        9 | 10 => vec![0],
        // A range that ends before it begins holds nothing. Both allow it to users with permission for its first key,
        // but etcd refuses some of them, depending on their other permissions.
        11..=14 => Some(self::key(random)).filter(|end| end.as_slice() > key).unwrap_or_default(),
        15..=17 => kvorum_client::prefix_end(key).to_vec(),
        18 => [key, &[0]].concat(),
        _ => [key, &[0xff]].concat(),
    }
}

fn range(random: &mut Random) -> pb::RangeRequest {
    let key = key(random);
    pb::RangeRequest {
        range_end: range_end(random, &key).into(),
        key: key.into(),
        limit: random.below(3) as i64,
        revision: if random.one_in(20) { i64::MAX } else { 0 },
        serializable: random.one_in(4),
        keys_only: random.one_in(8),
        count_only: random.one_in(8),
        ..Default::default()
    }
}

fn put(random: &mut Random) -> pb::PutRequest {
    let has_value = !random.one_in(10);
    pb::PutRequest {
        key: key(random).into(),
        value: if has_value { "value".into() } else { "".into() },
        lease: if random.one_in(4) { 1 + random.below(6) as i64 } else { 0 },
        prev_kv: random.one_in(4),
        ignore_value: !has_value,
        ..Default::default()
    }
}

fn delete(random: &mut Random) -> pb::DeleteRangeRequest {
    let key = key(random);
    let range_end = range_end(random, &key).into();
    pb::DeleteRangeRequest { key: key.into(), range_end, prev_kv: random.one_in(3) }
}

fn watch(random: &mut Random) -> pb::WatchCreateRequest {
    let key = key(random);
    pb::WatchCreateRequest {
        range_end: range_end(random, &key).into(),
        key: key.into(),
        prev_kv: random.one_in(4),
        ..Default::default()
    }
}

fn txn(random: &mut Random, levels: u32) -> pb::TxnRequest {
    let compare = (0..random.below(3)).map(|_| compare(random)).collect();
    let (success, failure) = (operations(random, levels), operations(random, levels));
    pb::TxnRequest { compare, success, failure }
}

/// Draws a comparison, which about half of the keys pass.
fn compare(random: &mut Random) -> pb::Compare {
    let key = key(random);
    pb::Compare {
        result: CompareResult::Greater.into(),
        target: CompareTarget::Version.into(),
        range_end: if random.one_in(3) { range_end(random, &key).into() } else { "".into() },
        key: key.into(),
        target_union: Some(TargetUnion::Version(random.below(2) as i64)),
    }
}

fn operations(random: &mut Random, levels: u32) -> Vec<pb::RequestOp> {
    let mut operations = Vec::new();
    for _ in 0..random.below(3) {
        let request = match random.below(8) {
            0..=2 => Request::RequestRange(range(random)),
            3 | 4 => Request::RequestPut(put(random)),
            5 => Request::RequestDeleteRange(delete(random)),
            _ if levels > 0 => Request::RequestTxn(txn(random, levels - 1)),
            _ => continue,
        };
        operations.push(pb::RequestOp { request: Some(request) });
    }
    operations
}
