//! Privileges: every method with every privilege, against the table in the manual, and what a privilege must not reveal.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut};
use kvorum_client::{Client, Privilege, SnapshotFormat};
use kvorum_proto::admin::view_response::State;
use kvorum_proto::admin::{self, MeasureRequest};
use kvorum_proto::api::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::api::etcdserverpb::watch_request::RequestUnion;
use kvorum_proto::api::etcdserverpb::{self as pb, AlarmType};
use kvorum_proto::api::v3electionpb::{LeaderKey, ResignRequest};
use kvorum_proto::peer::ClusterView;
use kvorum_proto::{ADMIN_FILE_DESCRIPTOR_SET, FILE_DESCRIPTOR_SET};
use kvorum_testkit::eventually;
use prost::encoding::{DecodeContext, WireType};
use prost::{DecodeError, Message};
use protox::prost_reflect::DescriptorPool;
use tonic::Status;
use tonic::client::Grpc;
use tonic_prost::ProstCodec;

use super::client::{User, denied, enable, members};

const MANUAL: &str = include_str!("../../../../docs/operate/privileges.md");

/// The columns of the manual's table.
const COLUMNS: [Option<Privilege>; 4] =
    [None, Some(Privilege::Monitor), Some(Privilege::Maintain), Some(Privilege::Backup)];

/// A lease with a key that no user of these tests may read.
const LEASE: i64 = 7;

/// A request of any type, already encoded.
#[derive(Debug)]
struct Encoded(Vec<u8>);

impl Message for Encoded {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        buffer.put_slice(&self.0);
    }

    fn merge_field(
        &mut self,
        _: u32,
        _: WireType,
        _: &mut impl Buf,
        _: DecodeContext,
    ) -> Result<(), DecodeError> {
        unreachable!("requests are not decoded here")
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

/// The first response of a call.
async fn call<R: Message + Default + 'static>(
    user: &User,
    path: &str,
    request: Vec<u8>,
) -> Result<R, Status> {
    let mut grpc = Grpc::new(user.endpoint.channel());
    grpc.ready().await.unwrap();
    let request = user.request(Encoded(request));
    let responses =
        grpc.server_streaming(request, path.parse().unwrap(), ProstCodec::default()).await;
    Ok(responses?.into_inner().message().await?.expect("a call has a response"))
}

/// The Rust client with the token of a user.
fn rust_client(user: &User) -> Client {
    let client = Client::builder().endpoint(user.endpoint.url()).build().unwrap();
    client.with_token(user.token.as_ref().unwrap()).unwrap()
}

/// Adds a user with a role of the same name, and logs it in.
async fn user_with(root: &User, privilege: Option<Privilege>) -> User {
    let name = privilege.map_or("nobody", Privilege::name);
    root.add_user(name).await.unwrap();
    root.add_role(name).await.unwrap();
    root.grant_role(name, name).await.unwrap();
    if let Some(privilege) = privilege {
        // The members must have announced their versions to each other.
        eventually("the grant", async || {
            rust_client(root).role_grant_privilege(name, privilege).await
        })
        .await;
    }
    root.sign_in(name).await.unwrap()
}

fn all_paths() -> BTreeSet<String> {
    let health = ["Check", "Watch", "List"].map(|name| format!("/grpc.health.v1.Health/{name}"));
    let mut paths = BTreeSet::from(health);
    for descriptors in [FILE_DESCRIPTOR_SET, ADMIN_FILE_DESCRIPTOR_SET] {
        for service in DescriptorPool::decode(descriptors).unwrap().services() {
            paths.extend(
                service.methods().map(|it| format!("/{}/{}", service.full_name(), it.name())),
            );
        }
    }
    paths
}

/// A valid request of a method, for a key, a lease or a user that is not the caller's. `row` tells the requests of `Alarm` apart.
fn request_for(method: &str, row: &str) -> Vec<u8> {
    let alarm = |action: AlarmAction, alarm: AlarmType| {
        pb::AlarmRequest { action: action.into(), member_id: 0, alarm: alarm.into() }
            .encode_to_vec()
    };
    let leader = Some(LeaderKey { name: "k".into(), key: "k/1".into(), rev: 2, lease: LEASE });
    match method.split_once('/').unwrap() {
        (_, "Alarm") if row.contains("disarm NOSPACE") => {
            alarm(AlarmAction::Deactivate, AlarmType::Nospace)
        }
        (_, "Alarm") if row.contains("disarm CORRUPT") => {
            alarm(AlarmAction::Deactivate, AlarmType::Corrupt)
        }
        (_, "Alarm") if row.contains("raise") => alarm(AlarmAction::Activate, AlarmType::Nospace),
        ("KV", "Txn") => {
            let compare = vec![pb::Compare { key: "k".into(), ..Default::default() }];
            pb::TxnRequest { compare, ..Default::default() }.encode_to_vec()
        }
        ("Watch", _) => {
            let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
            pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
                .encode_to_vec()
        }
        ("Lease", "LeaseRevoke" | "LeaseKeepAlive" | "LeaseTimeToLive") => {
            pb::LeaseTimeToLiveRequest { id: LEASE, keys: true }.encode_to_vec()
        }
        ("Election", "Proclaim" | "Resign") => ResignRequest { leader }.encode_to_vec(),
        ("KV", "Compact") => Vec::new(),
        // The first field of these is a key or a name.
        ("KV" | "Lock" | "Election", _) | (_, "Changes" | "UserGet" | "RoleGet") => {
            pb::AuthUserGetRequest { name: "k".to_owned() }.encode_to_vec()
        }
        _ => Vec::new(),
    }
}

/// True unless the member denies the request. An allowed request may fail for other reasons, as one without a backup location does.
async fn is_allowed(user: &User, path: &str, request: Vec<u8>) -> bool {
    let error = if path.ends_with(".Watch/Watch") {
        call::<pb::WatchResponse>(user, path, request).await.unwrap().cancel_reason
    } else {
        call::<()>(user, path, request)
            .await
            .err()
            .map(|status| status.message().to_owned())
            .unwrap_or_default()
    };
    assert!(
        !error.contains("invalid auth token") && !error.contains("unknown method"),
        "{path}: {error}"
    );
    !error.contains("permission denied")
}

#[tokio::test(flavor = "multi_thread")]
async fn every_method_with_every_privilege_answers_as_the_manual_says() {
    let cluster = members(1).start().await;
    let root = enable(&cluster).await;
    let grant = pb::LeaseGrantRequest { id: LEASE, ttl: 3600 }.encode_to_vec();
    call::<()>(&root, "/etcdserverpb.Lease/LeaseGrant", grant).await.unwrap();
    let put = pb::PutRequest { key: "k".into(), lease: LEASE, ..Default::default() };
    root.endpoint.kv().put(root.request(put)).await.unwrap();
    let mut users = Vec::new();
    for privilege in COLUMNS {
        users.push(user_with(&root, privilege).await);
    }

    let paths = all_paths();
    let mut called = BTreeSet::new();
    let table = MANUAL.split_once("## Every method").unwrap().1;
    for row in table.lines().filter(|line| line.starts_with("| `")) {
        let cells: Vec<&str> =
            row.split('|').map(str::trim).filter(|cell| !cell.is_empty()).collect();
        for method in cells[0].split('`').skip(1).step_by(2).filter(|code| code.contains('/')) {
            let path = paths.iter().find(|path| path.ends_with(&format!(".{method}")));
            let path =
                path.unwrap_or_else(|| panic!("the manual lists {method}, which does not exist"));
            let mut answers = Vec::new();
            for user in &users {
                let is_allowed = is_allowed(user, path, request_for(method, row)).await;
                answers.push(if is_allowed { "yes" } else { "no" });
            }
            assert_eq!(answers, cells[1..], "{method} in {row}");
            called.insert(path.clone());
        }
    }
    assert_eq!(called, paths, "the manual lacks a method");
}

/// Writes a secret and compacts, twice, so that the member has the hashes of two adjacent revisions.
async fn write_and_compact(root: &User) {
    for _ in 0..2 {
        let revision = root.put("secret/pin", "4711-value").await.unwrap().header.unwrap().revision;
        let compaction = pb::CompactionRequest { revision, physical: true };
        root.endpoint.kv().compact(root.request(compaction)).await.unwrap();
        // The call waits for the hash of that compaction, which the member's reports then have.
        let hash = pb::HashKvRequest { revision }.encode_to_vec();
        call::<()>(root, "/etcdserverpb.Maintenance/HashKV", hash).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_monitor_sees_the_usage_of_all_keys_and_neither_values_nor_hashes() {
    let cluster = members(1).start().await;
    let root = enable(&cluster).await;
    write_and_compact(&root).await;
    let monitor = user_with(&root, Some(Privilege::Monitor)).await;
    let nobody = user_with(&root, None).await;

    let request = MeasureRequest { depth: 1, folder_limit: 9, key_limit: 9, ..Default::default() };
    let usage = rust_client(&monitor).measure(request.clone()).await.unwrap();
    assert_eq!(usage.folders[0].name, "secret/");
    assert_eq!(rust_client(&nobody).measure(request).await.unwrap().folders, []);

    let path = |method| format!("/kvorum.admin.v1.Examination/{method}");
    let view: admin::ViewResponse = call(&monitor, &path("View"), Vec::new()).await.unwrap();
    let Some(State::View(view)) = view.state else { panic!("{view:?}") };
    let view = ClusterView::decode(view).unwrap();
    assert_eq!(view.members[0].report.as_ref().unwrap().hashes, []);
    let details: admin::DetailsResponse =
        call(&monitor, &path("Details"), Vec::new()).await.unwrap();
    let findings = rust_client(&monitor).diagnose().await.unwrap();
    assert!(!format!("{usage:?} {view:?} {details:?} {findings:?}").contains("4711-value"));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_grant_that_takes_effect_raises_the_cluster_version() {
    let cluster = members(1).start().await;
    let root = rust_client(&enable(&cluster).await);
    let mistyped = root.role_grant_privilege("typo", Privilege::Backup).await.unwrap_err();
    assert!(mistyped.to_string().contains("role name not found"), "{mistyped}");
    let not_granted = root.role_revoke_privilege("app", Privilege::Backup).await.unwrap_err();
    assert!(not_granted.to_string().contains("not granted"), "{not_granted}");
    assert_eq!(cluster.server(0).cluster_version(), 1);
    root.role_grant_privilege("app", Privilege::Backup).await.unwrap();
    assert_eq!(cluster.server(0).cluster_version(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_privilege_holds_at_every_member_after_restarts_and_ends_when_it_is_revoked() {
    let mut cluster = members(3).start().await;
    let root = enable(&cluster).await;
    let backup = user_with(&root, Some(Privilege::Backup)).await;
    user_with(&root, Some(Privilege::Monitor)).await;
    for member in 0..3 {
        cluster.stop(member).await;
        cluster.launch(member).await;
        let client = rust_client(&backup.at(cluster.endpoint(member)));
        // A user without the role root sees only its own roles.
        let own = eventually("a leader", async || client.privileges().await).await;
        assert_eq!(own, [("backup".to_owned(), vec![Privilege::Backup])].into());
        client.snapshot_in(SnapshotFormat::Kvorum).await.unwrap();
    }
    let root = rust_client(&root.at(cluster.endpoint(0)));
    root.role_revoke_privilege("backup", Privilege::Backup).await.unwrap();
    assert_eq!(root.privileges().await.unwrap().into_keys().collect::<Vec<_>>(), ["monitor"]);
    let backup = backup.at(cluster.endpoint(0));
    denied(call::<()>(&backup, "/etcdserverpb.Maintenance/Snapshot", Vec::new()).await);
}
