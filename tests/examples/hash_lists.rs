//! Runs random lists of commands on two servers, and compares the hashes of their histories.
//!
//! Usage: `hash_lists KVORUM ETCD FIRST_SEED COUNT`, with the addresses of two empty servers. `make hash-lists` starts
//! the servers, and replaces them after a number of lists. Each list continues with the data of the one before it.

use std::process::ExitCode;

use kvorum_proto::api::etcdserverpb as pb;
use kvorum_random::Random;
use kvorum_tests::Endpoint;
use pb::request_op::Request;
use tonic::Status;

/// Upper limit of commands in a list.
const COMMANDS_MAX: usize = 40;
/// Number of different keys: few enough that most commands meet an existing key.
const KEYS: u32 = 12;
/// The hashes are compared after this many commands, and at the end of each list.
const COMPARE_EVERY: usize = 10;

/// The hash and the compaction revision from a server's answer to HashKV, or the text of its error.
type Hash = Result<(u32, i64), String>;

/// A command, which both servers get.
#[derive(Clone, Debug)]
enum Command {
    Put(pb::PutRequest),
    Delete(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
    Grant(i64),
    Revoke(i64),
    Compact(pb::CompactionRequest),
}

impl Command {
    /// Runs the command. Returns the revision, on which both servers must agree.
    async fn play(&self, endpoint: &Endpoint) -> Result<i64, Status> {
        let header = match self.clone() {
            Command::Put(request) => endpoint.kv().put(request).await?.into_inner().header,
            Command::Delete(request) => {
                endpoint.kv().delete_range(request).await?.into_inner().header
            }
            Command::Txn(request) => endpoint.kv().txn(request).await?.into_inner().header,
            Command::Grant(id) => endpoint.grant(id, 10_000).await?.header,
            Command::Revoke(id) => endpoint.revoke(id).await?.header,
            Command::Compact(request) => endpoint.kv().compact(request).await?.into_inner().header,
        };
        Ok(header.map_or(0, |header| header.revision))
    }

    /// Returns the same command, except that a compaction is complete before it is answered. If no key is left, the
    /// hash of etcd 3.5.1 depends on the progress of the last compaction, which is not predictable. This avoids the
    /// difference.
    fn finished(&self) -> Command {
        match self.clone() {
            Command::Compact(request) => {
                Command::Compact(pb::CompactionRequest { physical: true, ..request })
            }
            other => other,
        }
    }
}

/// Generator of random commands.
struct Commands {
    random: Random,
    leases: Vec<i64>,
    /// The latest revision and the latest compaction revision, as reported by the servers.
    revision: i64,
    compacted: i64,
}

impl Commands {
    fn key(&mut self) -> Vec<u8> {
        format!("key{:02}", self.random.in_range(0..KEYS)).into_bytes()
    }

    fn put(&mut self) -> pb::PutRequest {
        let length = self.random.in_range(0..64);
        let value: Vec<u8> = (0..length).map(|_| self.random.in_range(0..=255)).collect();
        let lease = match self.leases.len() {
            0 => 0,
            _ if self.random.chance(70) => 0,
            count => self.leases[self.random.in_range(0..count)],
        };
        pb::PutRequest { key: self.key().into(), value: value.into(), lease, ..Default::default() }
    }

    fn delete(&mut self) -> pb::DeleteRangeRequest {
        let key = self.key();
        let range_end = match self.random.in_range(0..8) {
            0 => vec![0],
            1 | 2 => self.key(),
            _ => Vec::new(),
        };
        let (key, range_end) = (key.into(), range_end.into());
        pb::DeleteRangeRequest { key, range_end, ..Default::default() }
    }

    /// Returns operations on different keys, since servers refuse two puts of the same key in one transaction.
    fn operations(&mut self) -> Vec<pb::RequestOp> {
        let mut used = Vec::new();
        let mut operations = Vec::new();
        for _ in 0..self.random.in_range(0..5) {
            let key = self.key();
            if used.contains(&key) {
                continue;
            }
            used.push(key.clone());
            let request = if self.random.chance(70) {
                Request::RequestPut(pb::PutRequest { key: key.into(), ..self.put() })
            } else {
                let key = key.into();
                Request::RequestDeleteRange(pb::DeleteRangeRequest { key, ..Default::default() })
            };
            operations.push(pb::RequestOp { request: Some(request) });
        }
        operations
    }

    fn txn(&mut self) -> pb::TxnRequest {
        let compare = pb::Compare {
            result: pb::compare::CompareResult::Greater.into(),
            target: pb::compare::CompareTarget::Version.into(),
            key: self.key().into(),
            target_union: Some(pb::compare::TargetUnion::Version(self.random.in_range(0..3))),
            ..Default::default()
        };
        let (success, failure) = (self.operations(), self.operations());
        pb::TxnRequest { compare: vec![compare], success, failure }
    }

    fn compaction(&mut self) -> pb::CompactionRequest {
        // After a first compaction to 0 etcd answers with the hash of an empty store, whatever has been put since.
        let revision = self.random.in_range(self.compacted.max(1)..=self.revision);
        pb::CompactionRequest { revision, physical: self.random.coin() }
    }

    fn next(&mut self) -> Command {
        match self.random.in_range(0..20) {
            0..=8 => Command::Put(self.put()),
            9..=11 => Command::Delete(self.delete()),
            12..=15 => Command::Txn(self.txn()),
            16 => {
                let id = self.random.in_range(1..i64::MAX);
                self.leases.push(id);
                Command::Grant(id)
            }
            17 if !self.leases.is_empty() => {
                let place = self.random.in_range(0..self.leases.len());
                Command::Revoke(self.leases.swap_remove(place))
            }
            18 if self.revision > 1 => Command::Compact(self.compaction()),
            _ => Command::Put(self.put()),
        }
    }
}

async fn hash(endpoint: &Endpoint, revision: i64) -> Hash {
    let answer = endpoint.hash_kv(revision).await.map_err(|status| status.message().to_owned())?;
    Ok((answer.hash, answer.compact_revision))
}

/// Compares the hashes at the newest revision, and at a random earlier one. Returns the number of comparisons.
async fn compare(ends: &[Endpoint; 2], commands: &mut Commands) -> Result<usize, String> {
    // Leave out the compaction revision itself, for which etcd before 3.5.5 returns no hash.
    let mut revisions = vec![0];
    if commands.compacted < commands.revision {
        let kept = commands.compacted + 1..=commands.revision;
        revisions.push(commands.random.in_range(kept));
    }
    for revision in revisions.iter().copied() {
        let (first, second) = (hash(&ends[0], revision).await, hash(&ends[1], revision).await);
        if first != second {
            return Err(format!("at revision {revision}: {first:?} and {second:?}"));
        }
    }
    Ok(revisions.len())
}

/// Runs one list of commands on both servers. Returns the number of hashes that were compared.
async fn play(ends: &[Endpoint; 2], commands: &mut Commands) -> Result<usize, String> {
    let mut compared = 0;
    let count = commands.random.in_range(1..=COMMANDS_MAX);
    for number in 1..=count {
        let command = commands.next();
        let first = command.play(&ends[0]).await;
        let second = command.finished().play(&ends[1]).await;
        match (first, second) {
            (Ok(first), Ok(second)) if first == second => commands.revision = first,
            (Err(first), Err(second)) if first.message() == second.message() => {}
            (first, second) => return Err(format!("{command:?}: {first:?} and {second:?}")),
        }
        if let Command::Compact(request) = &command {
            commands.compacted = commands.compacted.max(request.revision);
        }
        if number % COMPARE_EVERY == 0 || number == count {
            compared += compare(ends, commands).await?;
        }
    }
    Ok(compared)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [first, second, seed, count] = arguments.as_slice() else {
        eprintln!("usage: hash_lists KVORUM ETCD FIRST_SEED COUNT");
        return ExitCode::FAILURE;
    };
    let (Ok(seed), Ok(count)) = (seed.parse::<u64>(), count.parse::<u64>()) else {
        eprintln!("hash_lists: the seed and the count are numbers");
        return ExitCode::FAILURE;
    };
    let ends = [first, second].map(|address| Endpoint::new(&format!("http://{address}")));
    let random = Random::new(seed);
    let mut commands = Commands { random, leases: Vec::new(), revision: 1, compacted: 0 };
    let mut compared = 0;
    for list in seed..seed + count {
        commands.random = Random::new(list);
        match play(&ends, &mut commands).await {
            Ok(more) => compared += more,
            Err(difference) => {
                println!("list {list} of those from {seed}: {difference}");
                return ExitCode::FAILURE;
            }
        }
    }
    println!("{compared}");
    ExitCode::SUCCESS
}
