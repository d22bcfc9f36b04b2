//! Compares all that two servers hold: every read at every revision, the hashes, the leases. Then writes to both, and
//! compares them again.
//!
//! Usage: `same_histories FIRST SECOND`, with the addresses of two servers whose history should be equal. Prints the number
//! of comparisons.

use std::fmt::Debug;
use std::process::ExitCode;

use kvorum_proto::api::etcdserverpb as pb;
use kvorum_proto::api::mvccpb::KeyValue;
use kvorum_tests::Endpoint;
use tonic::{Code, Status};

/// Writes after the first comparison: revisions and versions must continue from where they were.
const WRITES: u32 = 5;

type Ends = [Endpoint; 2];

fn equal<T: Debug + PartialEq>(what: &str, pair: &[T; 2]) -> Result<(), String> {
    match pair[0] == pair[1] {
        true => Ok(()),
        false => Err(format!("{what}: {:?} and {:?}", pair[0], pair[1])),
    }
}

/// All keys at a revision, and the newest revision.
async fn read(endpoint: &Endpoint, revision: i64) -> Result<(Vec<KeyValue>, i64), Status> {
    let all = bytes::Bytes::from_static(b"\0");
    let request =
        pb::RangeRequest { key: all.clone(), range_end: all, revision, ..Default::default() };
    let answer = endpoint.kv().range(request).await?.into_inner();
    Ok((answer.kvs, answer.header.map_or(0, |header| header.revision)))
}

/// The ids of all leases, with their granted TTLs and their keys.
async fn leases(endpoint: &Endpoint) -> Result<Vec<(i64, i64, Vec<bytes::Bytes>)>, Status> {
    let mut client = endpoint.lease();
    let found = client.lease_leases(pb::LeaseLeasesRequest {}).await?.into_inner().leases;
    let mut leases = Vec::new();
    for pb::LeaseStatus { id } in found {
        let request = pb::LeaseTimeToLiveRequest { id, keys: true };
        let found = client.lease_time_to_live(request).await?.into_inner();
        let mut keys = found.keys;
        keys.sort_unstable();
        leases.push((id, found.granted_ttl, keys));
    }
    leases.sort_unstable();
    Ok(leases)
}

/// Compares everything. Returns the number of comparisons.
async fn compare(ends: &Ends) -> Result<usize, String> {
    let shown = |status: Status| status.to_string();
    let newest = [read(&ends[0], 0).await.map_err(shown)?, read(&ends[1], 0).await.map_err(shown)?];
    equal("newest", &newest)?;
    let found = [leases(&ends[0]).await.map_err(shown)?, leases(&ends[1]).await.map_err(shown)?];
    equal("leases", &found)?;
    let current = newest[0].1;
    let mut count = 2;
    for revision in (1..=current).rev() {
        let pair = [read(&ends[0], revision).await, read(&ends[1], revision).await];
        if pair
            .iter()
            .all(|read| read.as_ref().is_err_and(|status| status.code() == Code::OutOfRange))
        {
            // Compacted, and so is everything before it.
            break;
        }
        let pair = pair.map(|read| read.map_err(|status| status.message().to_owned()));
        equal(&format!("revision {revision}"), &pair)?;
        count += 1;
    }
    let hash = async |endpoint: &Endpoint| {
        endpoint.hash_kv(0).await.map(|found| (found.hash, found.compact_revision))
    };
    let hashes = [hash(&ends[0]).await.map_err(shown)?, hash(&ends[1]).await.map_err(shown)?];
    equal("hash", &hashes)?;
    Ok(count + 1)
}

async fn run(ends: &Ends) -> Result<usize, String> {
    let mut count = compare(ends).await?;
    for number in 0..WRITES {
        for endpoint in ends {
            let written = endpoint.put(format!("key{number:02}"), "afterwards").await;
            written.map_err(|status| status.to_string())?;
        }
    }
    count += compare(ends).await?;
    Ok(count)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [first, second] = arguments.as_slice() else {
        eprintln!("usage: same_histories FIRST SECOND");
        return ExitCode::FAILURE;
    };
    let ends = [first, second].map(|address| Endpoint::new(&format!("http://{address}")));
    match run(&ends).await {
        Ok(count) => {
            println!("{count}");
            ExitCode::SUCCESS
        }
        Err(difference) => {
            println!("{difference}");
            ExitCode::FAILURE
        }
    }
}
