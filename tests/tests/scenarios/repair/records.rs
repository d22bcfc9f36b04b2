//! Writes records that can be found in a member's segments, corrupts them, and reads them.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::process::{Command, Output};

use kvorum_mvcc::{CorruptionCounts, StoreReader};
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_proto::api::etcdserverpb::compare::{CompareTarget, TargetUnion};
use kvorum_proto::api::etcdserverpb::request_op::Request;
use kvorum_random::Random;
use kvorum_server::Builder;
use kvorum_tests::{Cluster, Endpoint, eventually, executable};
use tonic::Status;

const VALUE_BYTES: usize = 600;

/// Makes a member write each value to a segment at once, and read it from there every time.
pub fn without_cache(builder: Builder) -> Builder {
    builder.store_options(kvorum_mvcc::Config {
        block_cache_bytes: 0,
        block_bytes: 1,
        batch_bytes: VALUE_BYTES,
        segment_bytes: 128 * VALUE_BYTES as u64,
        ..Default::default()
    })
}

pub fn key(number: u64) -> String {
    format!("key/{number:03}")
}

/// The value of a key. It does not compress, so a segment holds it as it is.
pub fn value(number: u64) -> Vec<u8> {
    let mut value = vec![0; VALUE_BYTES];
    Random::new(number).fill(&mut value);
    value
}

/// The revision at which [`fill`] writes a key into an empty cluster.
pub fn revision_of(number: u64) -> i64 {
    number.cast_signed() + 2
}

/// Writes the keys from 0 on, and waits until all members have them in their segments.
pub async fn fill(cluster: &Cluster, key_count: u64) {
    for number in 0..key_count {
        cluster.endpoint(0).put(key(number), value(number)).await.unwrap();
    }
    wait_written(cluster).await;
}

pub async fn wait_written(cluster: &Cluster) {
    cluster.wait_synced().await;
    for member in 0..cluster.len() {
        let tail_bytes = || store(cluster, member).sizes().tail_bytes;
        let is_written = async || if tail_bytes() == 0 { Ok(()) } else { Err(tail_bytes()) };
        eventually("the changes to be written", is_written).await;
    }
}

pub fn store(cluster: &Cluster, member: usize) -> &StoreReader {
    cluster.server(member).store()
}

/// Flips a bit of a value in every segment of a member that holds it.
pub fn corrupt(cluster: &Cluster, member: usize, value: &[u8]) {
    let (part, mut is_found) = (&value[value.len() / 2..][..32], false);
    for entry in fs::read_dir(cluster.data_dir(member).join("member/state")).unwrap() {
        let path = entry.unwrap().path();
        // A replaced segment may be deleted at any time.
        let Ok(file) = OpenOptions::new().write(true).open(&path) else { continue };
        let bytes = fs::read(&path).unwrap_or_default();
        if let Some(offset) = bytes.windows(part.len()).position(|window| window == part) {
            file.write_all_at(&[part[0] ^ 1], offset as u64).unwrap();
            is_found = true;
        }
    }
    assert!(is_found, "no segment of member {member} holds the value");
}

/// Waits until a member has found and repaired this many records, and has replaced their segments.
pub async fn wait_repaired(cluster: &Cluster, member: usize, count: u64) {
    let expected = (CorruptionCounts { found: count, repaired: count, unrepaired: 0 }, 0);
    let store = store(cluster, member);
    eventually(&format!("member {member} to repair {count} records"), async || {
        let found = (store.corruption_counts(), store.corrupt_segment_count());
        if found == expected { Ok(()) } else { Err(found) }
    })
    .await;
}

pub fn one_key(number: u64) -> pb::RangeRequest {
    pb::RangeRequest { key: key(number).into(), ..Default::default() }
}

pub fn all_keys() -> pb::RangeRequest {
    pb::RangeRequest { key: "key/".into(), range_end: "key0".into(), ..Default::default() }
}

/// The values that a range returns.
pub async fn read(endpoint: &Endpoint, request: pb::RangeRequest) -> Result<Vec<Vec<u8>>, Status> {
    Ok(endpoint.range(request).await?.kvs.iter().map(|kv| kv.value.to_vec()).collect())
}

/// The values that a stream returns.
pub async fn stream(
    endpoint: &Endpoint,
    request: pb::RangeRequest,
) -> Result<Vec<Vec<u8>>, Status> {
    let (mut chunks, mut values) =
        (endpoint.kv().range_stream(request).await?.into_inner(), vec![]);
    while let Some(chunk) = chunks.message().await? {
        values.extend(chunk.range_response.unwrap().kvs.iter().map(|kv| kv.value.to_vec()));
    }
    Ok(values)
}

/// A put that returns the previous value.
pub fn replace(number: u64) -> pb::PutRequest {
    pb::PutRequest {
        key: key(number).into(),
        value: "new".into(),
        prev_kv: true,
        ..Default::default()
    }
}

/// A transaction that puts the key `done/N` if a key has its first value.
pub fn put_if_unchanged(number: u64) -> pb::TxnRequest {
    let compare = pb::Compare {
        key: key(number).into(),
        target: CompareTarget::Value.into(),
        target_union: Some(TargetUnion::Value(value(number).into())),
        ..Default::default()
    };
    let put = pb::PutRequest { key: format!("done/{number}").into(), ..Default::default() };
    let success = vec![pb::RequestOp { request: Some(Request::RequestPut(put)) }];
    pb::TxnRequest { compare: vec![compare], success, failure: Vec::new() }
}

/// Runs a program of the workspace. Returns its exit code, and its standard output followed by its standard error.
pub fn run(program: &str, arguments: &[&str]) -> (i32, String) {
    let mut command = Command::new(executable().with_file_name(program));
    let done = tokio::task::block_in_place(|| command.args(arguments).output());
    let Output { status, stdout, stderr } = done.unwrap();
    (status.code().unwrap(), String::from_utf8([stdout, stderr].concat()).unwrap())
}
