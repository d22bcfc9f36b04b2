//! A round of calls by the crate `etcd-client`, which no one here wrote: `etcd-client-round HOST:PORT`.
//!
//! Ends with a panic at the first answer that is not etcd's. `RangeStream` is left out where the server says that it is
//! older than 3.7.

mod leases;
mod watches;

use std::path::Path;

use etcd_client::{
    Certificate, Client, CompactionOptions, Compare, CompareOp, ConnectOptions, DeleteOptions,
    Error, GetOptions, Identity, PutOptions, SortOrder, SortTarget, TlsOptions, Txn, TxnOp,
    TxnOpResponse,
};

type Result<T> = std::result::Result<T, Error>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let endpoint = std::env::args().nth(1).expect("usage: etcd-client-round HOST:PORT");
    let mut client = Client::connect([endpoint.as_str()], Some(options())).await?;
    puts_and_gets(&mut client).await?;
    ranges(&mut client).await?;
    streamed_ranges(&mut client).await?;
    deletes(&mut client).await?;
    transactions(&mut client).await?;
    watches::all(&mut client).await?;
    leases::all(&mut client).await?;
    compactions(&mut client).await?;
    errors(&mut client).await;
    cluster(&mut client, &endpoint).await?;
    println!("etcd-client 0.21.1 on {endpoint}: passed");
    Ok(())
}

/// Uses TLS if `COMPAT_TLS` names a folder with certificates.
fn options() -> ConnectOptions {
    let Some(folder) = std::env::var_os("COMPAT_TLS") else { return ConnectOptions::new() };
    let read = |name| std::fs::read(Path::new(&folder).join(name)).expect("the folder is complete");
    let own = Identity::from_pem(read("client.pem"), read("client-key.pem"));
    let ca = Certificate::from_pem(read("ca.pem"));
    ConnectOptions::new().with_tls(TlsOptions::new().ca_certificate(ca).identity(own))
}

async fn puts_and_gets(client: &mut Client) -> Result<()> {
    let first = client.put("rs/a", "1", None).await?;
    let revision = first.header().expect("a put has a header").revision();
    let second = client.put("rs/a", "2", Some(PutOptions::new().with_prev_key())).await?;
    assert_eq!(second.prev_key().expect("there was a value").value(), b"1");
    let answer = client.get("rs/a", None).await?;
    let [kv] = answer.kvs() else { panic!("one key, not {:?}", answer.kvs()) };
    assert_eq!((kv.key(), kv.value(), kv.version()), (&b"rs/a"[..], &b"2"[..], 2));
    assert_eq!((kv.create_revision(), kv.mod_revision()), (revision, revision + 1));
    assert_eq!((answer.count(), answer.more()), (1, false));
    let old = client.get("rs/a", Some(GetOptions::new().with_revision(revision))).await?;
    assert_eq!(old.kvs()[0].value(), b"1");
    client.put("rs/a", "", Some(PutOptions::new().with_ignore_value())).await?;
    let kept = client.get("rs/a", Some(GetOptions::new().with_serializable())).await?;
    assert_eq!((kept.kvs()[0].value(), kept.kvs()[0].version()), (&b"2"[..], 3));
    Ok(())
}

async fn ranges(client: &mut Client) -> Result<()> {
    for number in 0..25 {
        client.put(format!("rs/r/{number:02}"), format!("{}", 99 - number), None).await?;
    }
    let prefix = || GetOptions::new().with_prefix();
    let page = client.get("rs/r/", Some(prefix().with_limit(10))).await?;
    assert_eq!((page.kvs().len(), page.count(), page.more()), (10, 25, true));
    let last = page.kvs()[9].key().to_vec();
    let next = GetOptions::new().with_range("rs/r0").with_limit(100);
    let rest = client.get([last.as_slice(), b"\0"].concat(), Some(next)).await?;
    assert_eq!((rest.kvs().len(), rest.more()), (15, false));
    let only_count = client.get("rs/r/", Some(prefix().with_count_only())).await?;
    assert_eq!((only_count.kvs().len(), only_count.count()), (0, 25));
    let only_keys = client.get("rs/r/", Some(prefix().with_keys_only())).await?;
    assert!(only_keys.kvs().iter().all(|kv| kv.value().is_empty() && kv.mod_revision() > 0));
    let sorted = prefix().with_sort(SortTarget::Value, SortOrder::Ascend).with_limit(1);
    assert_eq!(client.get("rs/r/", Some(sorted)).await?.kvs()[0].key(), b"rs/r/24");
    let down = prefix().with_sort(SortTarget::Key, SortOrder::Descend).with_limit(1);
    assert_eq!(client.get("rs/r/", Some(down)).await?.kvs()[0].key(), b"rs/r/24");
    let since = page.kvs()[9].mod_revision();
    let recent = client.get("rs/r/", Some(prefix().with_min_mod_revision(since))).await?;
    assert_eq!(
        (recent.kvs().len(), recent.count()),
        (16, 25),
        "the filter does not change the count"
    );
    Ok(())
}

/// All chunks of a streamed range together are the answer of the plain one.
async fn streamed_ranges(client: &mut Client) -> Result<()> {
    let status = client.status().await?;
    if status.version().starts_with("3.5.") || status.version().starts_with("3.6.") {
        println!("RangeStream left out: the server is {}", status.version());
        return Ok(());
    }
    let whole = client.get("rs/r/", Some(GetOptions::new().with_prefix())).await?;
    let mut chunks =
        client.kv_client().get_stream("rs/r/", Some(GetOptions::new().with_prefix())).await?;
    let mut streamed = Vec::new();
    let mut count = 0;
    while let Some(mut chunk) = chunks.message().await? {
        streamed.append(&mut chunk.take_kvs());
        count = chunk.count();
    }
    assert_eq!(count, 25);
    let pairs = |kvs: &[etcd_client::KeyValue]| -> Vec<_> {
        kvs.iter().map(|kv| (kv.key().to_vec(), kv.value().to_vec(), kv.mod_revision())).collect()
    };
    assert_eq!(pairs(&streamed), pairs(whole.kvs()));
    Ok(())
}

async fn deletes(client: &mut Client) -> Result<()> {
    let options = DeleteOptions::new().with_range("rs/r/03").with_prev_key();
    let answer = client.delete("rs/r/00", Some(options)).await?;
    assert_eq!(answer.deleted(), 3);
    let keys: Vec<&[u8]> = answer.prev_kvs().iter().map(|kv| kv.key()).collect();
    assert_eq!(keys, [b"rs/r/00", b"rs/r/01", b"rs/r/02"]);
    let none = client.delete("rs/none", None).await?;
    assert_eq!(none.deleted(), 0);
    let rest = client.delete("rs/r/", Some(DeleteOptions::new().with_prefix())).await?;
    assert_eq!(rest.deleted(), 22);
    Ok(())
}

async fn transactions(client: &mut Client) -> Result<()> {
    client.put("rs/t", "old", None).await?;
    let txn = Txn::new()
        .when([
            Compare::value("rs/t", CompareOp::Equal, "old"),
            Compare::version("rs/t", CompareOp::Greater, 0),
            Compare::create_revision("rs/none", CompareOp::Equal, 0),
            Compare::lease("rs/t", CompareOp::Equal, 0),
        ])
        .and_then([
            TxnOp::put("rs/t", "new", None),
            TxnOp::get("rs/t", None),
            TxnOp::txn(Txn::new().and_then([TxnOp::put("rs/n", "nested", None)])),
            TxnOp::delete("rs/a", None),
        ])
        .or_else([TxnOp::put("rs/t", "wrong", None)]);
    let answer = client.txn(txn).await?;
    assert!(answer.succeeded());
    let parts = answer.op_responses();
    let [
        TxnOpResponse::Put(_),
        TxnOpResponse::Get(get),
        TxnOpResponse::Txn(_),
        TxnOpResponse::Delete(delete),
    ] = parts.as_slice()
    else {
        panic!("an answer for each operation, not {parts:?}")
    };
    assert_eq!(get.kvs()[0].value(), b"new", "a transaction sees its own writes");
    assert_eq!(delete.deleted(), 1);
    let header_revision = answer.header().expect("a transaction has a header").revision();
    let nested = client.get("rs/n", None).await?;
    assert_eq!(nested.kvs()[0].mod_revision(), header_revision, "one revision for all of it");
    let refused = Txn::new()
        .when([Compare::mod_revision("rs/n", CompareOp::Less, 1)])
        .or_else([TxnOp::get("rs/n", None)]);
    assert!(!client.txn(refused).await?.succeeded());
    let whole_range =
        Txn::new().when([Compare::version("rs/", CompareOp::Greater, 0).with_prefix()]);
    assert!(client.txn(whole_range).await?.succeeded());
    Ok(())
}

async fn compactions(client: &mut Client) -> Result<()> {
    let put = client.put("rs/c", "1", None).await?;
    let revision = put.header().expect("a put has a header").revision();
    client.put("rs/c", "2", None).await?;
    client.compact(revision, Some(CompactionOptions::new().with_physical())).await?;
    let at = |revision| Some(GetOptions::new().with_revision(revision));
    assert_eq!(client.get("rs/c", at(revision)).await?.kvs()[0].value(), b"1");
    let compacted = "etcdserver: mvcc: required revision has been compacted";
    fails(client.get("rs/c", at(revision - 1)).await, 11, compacted);
    fails(client.compact(revision, None).await, 11, compacted);
    let future = "etcdserver: mvcc: required revision is a future revision";
    fails(client.get("rs/c", at(revision + 100)).await, 11, future);
    fails(client.compact(revision + 100, None).await, 11, future);
    Ok(())
}

async fn errors(client: &mut Client) {
    fails(client.put("", "x", None).await, 3, "etcdserver: key is not provided");
    fails(client.get("", None).await, 3, "etcdserver: key is not provided");
    let ignore_value = Some(PutOptions::new().with_ignore_value());
    fails(client.put("rs/none", "", ignore_value.clone()).await, 3, "etcdserver: key not found");
    fails(client.put("rs/c", "x", ignore_value).await, 3, "etcdserver: value is provided");
    let leased = Some(PutOptions::new().with_lease(77));
    fails(client.put("rs/c", "x", leased).await, 5, "etcdserver: requested lease not found");
    let big = vec![b'x'; 1_600_000];
    fails(client.put("rs/big", big, None).await, 3, "etcdserver: request is too large");
    let twice = [TxnOp::put("rs/x", "1", None), TxnOp::put("rs/x", "2", None)];
    let duplicate = "etcdserver: duplicate key given in txn request";
    fails(client.txn(Txn::new().and_then(twice)).await, 3, duplicate);
    let many: Vec<TxnOp> =
        (0..129).map(|number| TxnOp::get(format!("rs/{number}"), None)).collect();
    let too_many = "etcdserver: too many operations in txn request";
    fails(client.txn(Txn::new().and_then(many)).await, 3, too_many);
}

async fn cluster(client: &mut Client, endpoint: &str) -> Result<()> {
    let status = client.status().await?;
    assert!(
        status.leader() != 0
            && status.raft_term() > 0
            && status.raft_index() > 0
            && status.db_size() > 0
    );
    let list = client.member_list().await?;
    let [member] = list.members() else { panic!("one member, not {:?}", list.members()) };
    assert_eq!(member.id(), status.leader());
    let scheme = if std::env::var_os("COMPAT_TLS").is_some() { "https" } else { "http" };
    assert_eq!(member.client_urls(), [format!("{scheme}://{endpoint}")]);
    let hashes = (client.hash_kv(0).await?.hash(), client.hash_kv(0).await?.hash());
    assert_eq!(hashes.0, hashes.1);
    Ok(())
}

/// Asserts that `result` is the error that etcd gives, by code and by text.
#[track_caller]
fn fails<T: std::fmt::Debug>(result: Result<T>, code: i32, message: &str) {
    match result {
        Err(Error::GRpcStatus(status)) => {
            assert_eq!((status.code() as i32, status.message()), (code, message));
        }
        other => panic!("{message:?} was due, not {other:?}"),
    }
}
