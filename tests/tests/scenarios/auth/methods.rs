//! Every gRPC method with a valid request, from the table of privileges in the manual.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut};
use kvorum_client::Client;
use kvorum_proto::api::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::api::etcdserverpb::watch_request::RequestUnion;
use kvorum_proto::api::etcdserverpb::{self as pb, AlarmType};
use kvorum_proto::api::v3electionpb::{LeaderKey, ResignRequest};
use kvorum_proto::{ADMIN_FILE_DESCRIPTOR_SET, FILE_DESCRIPTOR_SET};
use prost::encoding::{DecodeContext, WireType};
use prost::{DecodeError, Message};
use protox::prost_reflect::DescriptorPool;
use tonic::Status;
use tonic::client::Grpc;
use tonic_prost::ProstCodec;

use super::client::User;

const MANUAL: &str = include_str!("../../../../docs/operate/privileges.md");

/// A lease with a key that no user of these tests may read.
pub const LEASE: i64 = 7;

/// A method in one row of the manual's table.
pub struct Method {
    /// The service and the method, as in `KV/Put`.
    pub name: &'static str,
    /// The row's cells, `yes` or `no`: for no privilege, `monitor`, `maintain` and `backup`.
    pub answers: Vec<&'static str>,
    path: String,
    request: Vec<u8>,
}

impl Method {
    /// Calls the method, and returns the text of its error.
    pub async fn error(&self, user: &User) -> Option<String> {
        let Method { path, request, .. } = self;
        let answer = match self.name {
            "Watch/Watch" => call::<pb::WatchResponse>(user, path, request.clone())
                .await
                .map(|response| response.canceled.then_some(response.cancel_reason)),
            _ => call::<()>(user, path, request.clone()).await.map(|()| None),
        };
        answer.unwrap_or_else(|status| Some(status.message().to_owned()))
    }
}

/// The methods in the manual's table, which has to list all that the protocol has.
pub fn of_manual() -> Vec<Method> {
    let paths = all_paths();
    let mut methods = Vec::new();
    let table = MANUAL.split_once("## Every method").unwrap().1;
    for row in table.lines().filter(|line| line.starts_with("| `")) {
        let cells: Vec<&str> =
            row.split('|').map(str::trim).filter(|cell| !cell.is_empty()).collect();
        for name in cells[0].split('`').skip(1).step_by(2).filter(|code| code.contains('/')) {
            let path = paths.iter().find(|path| path.ends_with(&format!(".{name}"))).cloned();
            let path =
                path.unwrap_or_else(|| panic!("the manual lists {name}, which does not exist"));
            let answers = cells[1..].to_vec();
            methods.push(Method { name, answers, path, request: request_for(name, row) });
        }
    }
    let listed: BTreeSet<String> = methods.iter().map(|method| method.path.clone()).collect();
    assert_eq!(listed, paths, "the manual lacks a method");
    methods
}

/// Puts the key and grants the lease that the requests name.
pub async fn put_leased_key(user: &User) {
    let grant = pb::LeaseGrantRequest { id: LEASE, ttl: 3600 };
    user.endpoint.lease().lease_grant(user.request(grant)).await.unwrap();
    let put = pb::PutRequest { key: "k".into(), lease: LEASE, ..Default::default() };
    user.endpoint.kv().put(user.request(put)).await.unwrap();
}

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
pub async fn call<R: Message + Default + 'static>(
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
pub fn rust_client(user: &User) -> Client {
    let client = Client::builder().endpoint(user.endpoint.url()).build().unwrap();
    client.with_token(user.token.as_ref().unwrap()).unwrap()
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
        (_, "Downgrade") => {
            let action = pb::downgrade_request::DowngradeAction::Cancel.into();
            pb::DowngradeRequest { action, ..Default::default() }.encode_to_vec()
        }
        (_, "MemberList") => pb::MemberListRequest { linearizable: true }.encode_to_vec(),
        // The first field of these is a key or a name.
        ("KV" | "Lock" | "Election", _) | (_, "Changes" | "UserGet" | "RoleGet") => {
            pb::AuthUserGetRequest { name: "k".to_owned() }.encode_to_vec()
        }
        _ => Vec::new(),
    }
}
