//! One test for each hole that etcd had, over the wire.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use kvorum_proto::api::authpb::permission::Type;
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_proto::{ADMIN_FILE_DESCRIPTOR_SET, FILE_DESCRIPTOR_SET};
use kvorum_server::Builder;
use kvorum_server::config::AuditOptions;
use kvorum_tests::{Cluster, eventually};
use prost::Message;
use tonic::Status;
use tonic::client::Grpc;
use tonic_prost::ProstCodec;
use walkdir::{DirEntry, WalkDir};

use super::client::{User, denied, enable, members, with_cheap_passwords};
use crate::gateway::http::{authority, send};

/// Calls that need no user. A watch answers nothing before it is asked for something.
const OPEN: [&str; 3] = ["Auth/AuthStatus", "Auth/Authenticate", "Watch/Watch"];

/// The parts of `google.protobuf.FileDescriptorSet` that name calls.
#[derive(Message)]
struct Descriptors {
    #[prost(message, repeated, tag = "1")]
    files: Vec<File>,
}

#[derive(Message)]
struct File {
    #[prost(string, tag = "2")]
    package: String,
    #[prost(message, repeated, tag = "6")]
    services: Vec<Named>,
}

/// A service with its calls, or a call.
#[derive(Message)]
struct Named {
    #[prost(string, tag = "1")]
    name: String,
    /// The calls as encoded messages: a call has other content under this number.
    #[prost(bytes = "vec", repeated, tag = "2")]
    calls: Vec<Vec<u8>>,
}

/// The paths of all calls in a set of descriptors.
fn calls(descriptors: &[u8]) -> Vec<String> {
    let mut paths = Vec::new();
    for File { package, services } in Descriptors::decode(descriptors).unwrap().files {
        for Named { name: service, calls } in services {
            let name = |call: &Vec<u8>| Named::decode(call.as_slice()).unwrap().name;
            paths.extend(calls.iter().map(|call| format!("/{package}.{service}/{}", name(call))));
        }
    }
    paths
}

/// Sends an empty request. Returns the error, also of a stream that begins well.
async fn ask(user: &User, path: &str) -> Result<(), Status> {
    let mut grpc = Grpc::new(user.endpoint.channel());
    grpc.ready().await.unwrap();
    let codec = ProstCodec::<(), ()>::default();
    let request = user.request(());
    let answer = grpc.server_streaming(request, path.parse().unwrap(), codec).await?;
    answer.into_inner().message().await.map(drop)
}

/// Regression test for CVE-2026-33413: MemberList, Alarm, Lease and Compact were answered without a user.
#[tokio::test(flavor = "multi_thread")]
async fn cve_2026_33413_every_call_wants_a_user() {
    let cluster = members(1).start().await;
    let root = enable(&cluster).await;
    let nobody = User { endpoint: root.endpoint.clone(), token: None };
    let calls = [FILE_DESCRIPTOR_SET, ADMIN_FILE_DESCRIPTOR_SET].map(calls).concat();
    assert!(calls.len() > 50, "{calls:?}");
    for path in calls.iter().filter(|path| !OPEN.iter().any(|open| path.ends_with(open))) {
        let error = ask(&nobody, path).await.expect_err(path);
        // As in etcd, a request without a key is refused before that, and nobody may look for the user without a name.
        let expected = match path.rsplit_once('/').unwrap().1 {
            "Range" | "RangeStream" | "Put" | "DeleteRange" => "etcdserver: key is not provided",
            "UserGet" => "etcdserver: user name not found",
            _ => "etcdserver: user name is empty",
        };
        assert_eq!(error.message(), expected, "{path}");
    }
    // The same requests are answered where there is a user.
    for path in ["Cluster/MemberList", "Maintenance/Alarm", "Lease/LeaseLeases"] {
        ask(&root, &format!("/etcdserverpb.{path}")).await.expect(path);
    }
}

/// Regression test for CVE-2021-28235 and a finding about etcd's log: passwords were kept, and shown on pages for debugging.
#[tokio::test(flavor = "multi_thread")]
async fn cve_2021_28235_no_password_is_kept_or_shown() {
    const PASSWORD: &str = "canary-in-a-mine";
    let dir = tempfile::tempdir().unwrap();
    let options = AuditOptions::new(dir.path().join("audit.log"));
    // Every byte of the log is searched, and most of a segment is empty.
    let wal = kvorum_wal::Options { segment_bytes: 1 << 20, ..Default::default() };
    let configure = move |builder: Builder| {
        with_cheap_passwords(builder).audit_log(options.clone()).wal_options(wal.clone())
    };
    let mut cluster = Cluster::of(1).configure(configure).start().await;
    let root = enable(&cluster).await;
    let request = pb::AuthUserAddRequest {
        name: "miner".to_owned(),
        password: PASSWORD.to_owned(),
        ..Default::default()
    };
    root.auth().user_add(root.request(request)).await.unwrap();
    root.sign_in_with("miner", PASSWORD).await.unwrap();
    assert!(root.sign_in_with("ada", PASSWORD).await.is_err());
    let member = cluster.client_urls().remove(0);
    for path in ["/metrics", "/debug/vars", "/health"] {
        let mut page = send(authority(&member), "GET", path, "", "").await;
        assert!(!page.text().await.contains(PASSWORD), "{path}");
    }
    eventually("the audit log names the user", async || {
        let log = fs::read_to_string(dir.path().join("audit.log")).unwrap();
        if log.contains("miner") { Ok(()) } else { Err(log.len()) }
    })
    .await;
    cluster.kill(0);
    for folder in [cluster.data_dir(0), dir.path()] {
        let mut is_named = false;
        for (file, content) in files(folder) {
            let has = |text: &str| content.windows(text.len()).any(|part| part == text.as_bytes());
            assert!(!has(PASSWORD), "{file}");
            is_named |= has("miner");
        }
        assert!(is_named, "{} has the user, and would have the password", folder.display());
    }
}

/// The files below a folder, with their content.
fn files(folder: &Path) -> impl Iterator<Item = (String, Vec<u8>)> {
    let entries = WalkDir::new(folder).into_iter().map(Result::unwrap);
    let files = entries.filter(|entry| entry.file_type().is_file());
    files.map(|file| (file.path().display().to_string(), fs::read(file.path()).unwrap()))
}

/// Regression test for CVE-2020-15113: data in a directory that others could read was open to them.
#[tokio::test(flavor = "multi_thread")]
async fn cve_2020_15113_data_is_private_in_a_directory_that_is_not() {
    let mut cluster = members(1).prepare();
    let dir = cluster.data_dir(0).to_owned();
    fs::create_dir_all(&dir).unwrap();
    fs::set_permissions(&dir, fs::Permissions::from_mode(0o755)).unwrap();
    cluster.launch(0).await;
    cluster.wait_ready(0).await;
    cluster.endpoint(0).put("key", "value").await.unwrap();
    let mut count = 0;
    // sled chooses the modes of the files in the catalog. The mode of the catalog's directory protects them.
    let catalog = dir.join("member/catalog");
    let is_own = |entry: &DirEntry| entry.path().parent() != Some(&catalog);
    for entry in WalkDir::new(&dir).min_depth(1).into_iter().filter_entry(is_own) {
        let entry = entry.unwrap();
        let mode = entry.metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0, "{} has {mode:o}", entry.path().display());
        count += 1;
    }
    assert!(count > 5, "{count}");
}

/// Regression test for CVE-2023-32082: LeaseTimeToLive told the names of keys to everybody.
#[tokio::test(flavor = "multi_thread")]
async fn cve_2023_32082_leases_do_not_tell_keys_that_may_not_be_read() {
    let cluster = members(1).start().await;
    let root = enable(&cluster).await;
    let ada = root.sign_in("ada").await.unwrap();
    let grant = pb::LeaseGrantRequest { id: 7, ttl: 60 };
    root.endpoint.lease().lease_grant(root.request(grant)).await.unwrap();
    let put = pb::PutRequest { key: "secret".into(), lease: 7, ..Default::default() };
    root.endpoint.kv().put(root.request(put)).await.unwrap();
    let ask = async |user: &User, keys| {
        let request = pb::LeaseTimeToLiveRequest { id: 7, keys };
        let mut client = user.endpoint.lease();
        client.lease_time_to_live(user.request(request)).await.map(tonic::Response::into_inner)
    };
    denied(ask(&ada, true).await);
    assert!(ask(&ada, false).await.unwrap().keys.is_empty());
    assert_eq!(ask(&root, true).await.unwrap().keys, ["secret"]);
    denied(ada.endpoint.lease().lease_leases(ada.request(pb::LeaseLeasesRequest {})).await);
    let revoke = pb::LeaseRevokeRequest { id: 7 };
    denied(ada.endpoint.lease().lease_revoke(ada.request(revoke)).await);
}

/// Regression test for CVE-2026-33343 and CVE-2026-44283, over the wire and for read-only transactions too.
#[tokio::test(flavor = "multi_thread")]
async fn cve_2026_33343_and_44283_transactions_hide_nothing() {
    use pb::request_op::Request;
    let cluster = members(1).start().await;
    let root = enable(&cluster).await;
    root.grant("app", Type::Write, "write-only", "").await.unwrap();
    let ada = root.sign_in("ada").await.unwrap();
    let operation = |request| pb::RequestOp { request: Some(request) };
    let get = operation(Request::RequestRange(pb::RangeRequest {
        key: "secret".into(),
        ..Default::default()
    }));
    let put = operation(Request::RequestPut(pb::PutRequest {
        key: "write-only".into(),
        prev_kv: true,
        ..Default::default()
    }));
    for hidden in [get, put] {
        let nested = pb::TxnRequest { failure: vec![hidden.clone()], ..Default::default() };
        let nested = pb::TxnRequest {
            success: vec![operation(Request::RequestTxn(nested))],
            ..Default::default()
        };
        let plain = pb::TxnRequest { failure: vec![hidden], ..Default::default() };
        for request in [plain, nested] {
            denied(ada.endpoint.kv().txn(ada.request(request)).await);
        }
    }
}
