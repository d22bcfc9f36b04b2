//! The table of all gRPC methods. What a method is called, who may call it and what answers it stands here and nowhere
//! else: dispatch, metrics, errors for unknown paths and permissions all read this table.
//!
//! The second column is the access that a method needs. `Privileged(Backup)` admits the role `root` and every role with that
//! privilege. `docs/operate/privileges.md` has the same facts for operators, and a scenario compares that page with a running member.
//!
//! A method that needs the role `root` or a privilege takes a read barrier before it is checked, and so needs a quorum. `.after(..)`
//! names another kind of barrier (`context/barriers.rs`).
//!
//! Server reflection is not in it: tonic answers that, and it tells nothing about keys.

use futures_util::FutureExt;
use kvorum_auth::Privilege::{Backup, Maintain, Monitor};

use super::method::{Handler, Method, ResponseStreamHandler, Unary, UnaryHandler};
use crate::api::errors::MethodError;
use crate::api::grpc::context::Access::{
    self, Alarm, AnyUser, Open, Privileged, Root, RootOrOwnRole, RootOrSelf,
};
use crate::api::grpc::context::Barrier::{
    self, Diagnosis, Maintenance, Recovery, Required, UnlessOpen,
};
use crate::api::grpc::context::Keys;
use crate::api::grpc::context::Relayed::{
    self, Read, ReadWithAuth, RefusedRead, RefusedWrite, Write,
};
use crate::api::grpc::services::admin::{
    disk, doctor, heap, history, location, migration, privileges, space,
};
use crate::api::grpc::services::kv::range_stream;
use crate::api::grpc::services::maintenance::{downgrade, snapshot};
use crate::api::grpc::services::{auth, cluster, concurrency, health, maintenance};

pub(super) const STATUS: &str = "/etcdserverpb.Maintenance/Status";
pub(crate) const VIEW: &str = "/kvorum.admin.v1.Examination/View";

/// All methods. A request looks for its path from the top, so frequent methods come first.
#[rustfmt::skip]
pub(crate) static METHODS: &[Method] = &[
    method("/etcdserverpb.KV/Range", Access::Keys(Keys::Range), Handler::Unary(Unary::Range)).relayed(ReadWithAuth),
    method("/etcdserverpb.KV/Put", Access::Keys(Keys::Put), Handler::Unary(Unary::Put)).relayed(Write),
    method("/etcdserverpb.KV/Txn", Access::Keys(Keys::Txn), Handler::Unary(Unary::Txn)).relayed(Write),
    method("/etcdserverpb.KV/DeleteRange", Access::Keys(Keys::DeleteRange), Handler::Unary(Unary::DeleteRange)).relayed(Write),
    response_stream("/etcdserverpb.KV/RangeStream", Access::Keys(Keys::Range), |call| range_stream::range_stream(call).boxed()),
    method("/etcdserverpb.KV/Compact", Privileged(Maintain), Handler::Unary(Unary::Compact)).after(UnlessOpen).relayed(Write),

    method("/etcdserverpb.Watch/Watch", Access::Keys(Keys::Watch), Handler::Watch),

    method("/etcdserverpb.Lease/LeaseGrant", AnyUser, Handler::Unary(Unary::LeaseGrant)).relayed(Write),
    method("/etcdserverpb.Lease/LeaseRevoke", Access::Keys(Keys::Revoked), Handler::Unary(Unary::LeaseRevoke)).relayed(Write),
    method("/etcdserverpb.Lease/LeaseKeepAlive", Access::Keys(Keys::Renewed), Handler::LeaseKeepAlive),
    method("/etcdserverpb.Lease/LeaseTimeToLive", Access::Keys(Keys::LeaseIfListed), Handler::Unary(Unary::LeaseTimeToLive)).relayed(Read),
    method("/etcdserverpb.Lease/LeaseLeases", Access::Keys(Keys::AllLeases), Handler::Unary(Unary::LeaseLeases)).relayed(Read),

    unary("/v3lockpb.Lock/Lock", Access::Keys(Keys::Lock), |call| concurrency::lock(call).boxed()),
    unary("/v3lockpb.Lock/Unlock", Access::Keys(Keys::Locked), |call| concurrency::unlock(call).boxed()),

    unary("/v3electionpb.Election/Campaign", Access::Keys(Keys::Candidates), |call| concurrency::campaign(call).boxed()),
    unary("/v3electionpb.Election/Proclaim", Access::Keys(Keys::Proclaimed), |call| concurrency::proclaim(call).boxed()),
    unary("/v3electionpb.Election/Leader", Access::Keys(Keys::Leader), |call| concurrency::leader(call).boxed()).listing(),
    response_stream("/v3electionpb.Election/Observe", Access::Keys(Keys::Leader), |call| concurrency::observe(call).boxed()),
    unary("/v3electionpb.Election/Resign", Access::Keys(Keys::Resigned), |call| concurrency::resign(call).boxed()),

    unary("/etcdserverpb.Cluster/MemberAdd", Root, |call| cluster::add(call).boxed()),
    unary("/etcdserverpb.Cluster/MemberRemove", Root, |call| cluster::remove(call).boxed()),
    unary("/etcdserverpb.Cluster/MemberUpdate", Root, |call| cluster::update(call).boxed()),
    unary("/etcdserverpb.Cluster/MemberList", AnyUser, |call| cluster::list(call).boxed()).listing(),
    unary("/etcdserverpb.Cluster/MemberPromote", Root, |call| cluster::promote(call).boxed()),

    unary(STATUS, AnyUser, |call| maintenance::status(call).boxed()).for_learners_with_data().with_password(),
    unary("/etcdserverpb.Maintenance/Alarm", Alarm, |call| maintenance::alarm(call).boxed()),
    unary("/etcdserverpb.Maintenance/Defragment", Privileged(Maintain), |call| maintenance::defragment(call).boxed()).after(Maintenance),
    unary("/etcdserverpb.Maintenance/Hash", Root, |call| maintenance::hash(call).boxed()).after(Recovery),
    unary("/etcdserverpb.Maintenance/HashKV", Root, |call| maintenance::hash_kv(call).boxed()).after(Recovery),
    response_stream("/etcdserverpb.Maintenance/Snapshot", Privileged(Backup), |call| snapshot::snapshot(call).boxed()).after(Recovery).for_learners_with_data(),
    unary("/etcdserverpb.Maintenance/MoveLeader", Privileged(Maintain), |call| maintenance::move_leader(call).boxed()).after(Maintenance),
    unary("/etcdserverpb.Maintenance/Downgrade", Root, |call| downgrade::downgrade(call).boxed()).after(UnlessOpen),

    unary("/etcdserverpb.Auth/AuthEnable", Root, |call| auth::enable(call).boxed()).relayed(Write),
    unary("/etcdserverpb.Auth/AuthDisable", Root, |call| auth::disable(call).boxed()).relayed(Write),
    unary("/etcdserverpb.Auth/AuthStatus", Open, |call| auth::status(call).boxed()).relayed(Read),
    unary("/etcdserverpb.Auth/Authenticate", Open, |call| auth::authenticate(call).boxed()).relayed(Read),
    unary("/etcdserverpb.Auth/UserAdd", Root, |call| auth::add_user(call).boxed()).relayed(Write),
    unary("/etcdserverpb.Auth/UserGet", RootOrSelf, |call| auth::get_user(call).boxed()).listing().relayed(Read),
    unary("/etcdserverpb.Auth/UserList", Root, |call| auth::list_users(call).boxed()).listing().relayed(Read),
    unary("/etcdserverpb.Auth/UserDelete", Root, |call| auth::delete_user(call).boxed()).relayed(Write),
    unary("/etcdserverpb.Auth/UserChangePassword", Root, |call| auth::change_password(call).boxed()).relayed(Write),
    unary("/etcdserverpb.Auth/UserGrantRole", Root, |call| auth::grant_role(call).boxed()).relayed(Write),
    unary("/etcdserverpb.Auth/UserRevokeRole", Root, |call| auth::revoke_role(call).boxed()).relayed(Write),
    unary("/etcdserverpb.Auth/RoleAdd", Root, |call| auth::add_role(call).boxed()).relayed(Write),
    unary("/etcdserverpb.Auth/RoleGet", RootOrOwnRole, |call| auth::get_role(call).boxed()).listing().relayed(Read),
    unary("/etcdserverpb.Auth/RoleList", Root, |call| auth::list_roles(call).boxed()).listing().relayed(Read),
    unary("/etcdserverpb.Auth/RoleDelete", Root, |call| auth::delete_role(call).boxed()).relayed(Write),
    unary("/etcdserverpb.Auth/RoleGrantPermission", Root, |call| auth::grant_permission(call).boxed()).relayed(Write),
    unary("/etcdserverpb.Auth/RoleRevokePermission", Root, |call| auth::revoke_permission(call).boxed()).relayed(Write),

    unary("/grpc.health.v1.Health/Check", Open, |call| health::check(call).boxed()),
    response_stream("/grpc.health.v1.Health/Watch", Open, |call| health::watch(call).boxed()),
    unary("/grpc.health.v1.Health/List", Open, |call| health::list(call).boxed()),

    unary("/kvorum.admin.v1.History/RevisionAt", AnyUser, |call| history::revision_at(call).boxed()),
    unary("/kvorum.admin.v1.History/Changes", Access::Keys(Keys::History), |call| history::changes(call).boxed()),

    unary("/kvorum.admin.v1.Space/Measure", AnyUser, |call| space::measure(call).boxed()).listing().relayed(RefusedRead),
    unary("/kvorum.admin.v1.Space/SetQuota", Root, |call| space::set_quota(call).boxed()).relayed(RefusedWrite),
    unary("/kvorum.admin.v1.Space/DeleteQuota", Root, |call| space::delete_quota(call).boxed()).relayed(RefusedWrite),
    unary("/kvorum.admin.v1.Space/ListQuotas", Privileged(Monitor), |call| space::list_quotas(call).boxed()),
    unary("/kvorum.admin.v1.Leases/Count", AnyUser, |call| space::count_leases(call).boxed()).relayed(RefusedRead),

    unary("/kvorum.admin.v1.Privileges/Grant", Root, |call| privileges::grant(call).boxed()).relayed(RefusedWrite),
    unary("/kvorum.admin.v1.Privileges/Revoke", Root, |call| privileges::revoke(call).boxed()).relayed(RefusedWrite),
    unary("/kvorum.admin.v1.Privileges/List", AnyUser, |call| privileges::list(call).boxed()).after(Required).listing().relayed(RefusedRead),

    unary("/kvorum.admin.v1.Doctor/Diagnose", Privileged(Monitor), |call| doctor::diagnose(call).boxed()).after(Diagnosis).for_learners().with_password().listing(),
    unary("/kvorum.admin.v1.Doctor/Activity", Privileged(Monitor), |call| doctor::activity(call).boxed()).after(Diagnosis).for_learners().listing(),
    unary(VIEW, Privileged(Monitor), |call| doctor::view(call).boxed()).after(Diagnosis).for_learners().with_password().listing(),
    unary("/kvorum.admin.v1.Examination/Details", Privileged(Monitor), |call| doctor::details(call).boxed()).after(Diagnosis).for_learners().with_password().listing(),

    unary("/kvorum.admin.v1.Heap/Stats", Privileged(Monitor), |call| heap::stats(call).boxed()).after(Diagnosis).for_learners().listing(),
    unary("/kvorum.admin.v1.Heap/GetPolicy", Privileged(Monitor), |call| heap::get_policy(call).boxed()).after(Diagnosis).for_learners(),
    unary("/kvorum.admin.v1.Heap/SetPolicy", Root, |call| heap::set_policy(call).boxed()).after(Maintenance).for_learners(),
    unary("/kvorum.admin.v1.Heap/Set", Root, |call| heap::set(call).boxed()).after(Maintenance).for_learners(),
    unary("/kvorum.admin.v1.Heap/Purge", Root, |call| heap::purge(call).boxed()).after(Maintenance).for_learners(),
    unary("/kvorum.admin.v1.Heap/Profile", Root, |call| heap::profile(call).boxed()).after(Maintenance).for_learners().listing(),

    response_stream("/kvorum.admin.v1.Backup/Increment", Privileged(Backup), |call| snapshot::increment(call).boxed()).after(Recovery).for_learners_with_data(),
    unary("/kvorum.admin.v1.Ancestry/Check", AnyUser, |call| snapshot::check_ancestry(call).boxed()).after(Required),
    unary("/kvorum.admin.v1.Location/Status", Privileged(Monitor), |call| location::status(call).boxed()).after(Diagnosis).for_learners(),
    unary("/kvorum.admin.v1.Location/Save", Privileged(Backup), |call| location::save(call).boxed()).for_learners(),
    unary("/kvorum.admin.v1.Data/Compare", Root, |call| maintenance::compare(call).boxed()),
    unary("/kvorum.admin.v1.Data/Defragmentation", Privileged(Maintain), |call| maintenance::defragment_progress(call).boxed()).after(Maintenance),
    unary("/kvorum.admin.v1.Disk/Check", Root, |call| disk::check(call).boxed()).after(Maintenance).for_learners(),
    unary("/kvorum.admin.v1.Migration/SetUpstream", Root, |call| migration::set_upstream(call).boxed()).for_learners(),
    unary("/kvorum.admin.v1.Migration/HandOver", Root, |call| migration::hand_over(call).boxed()),
];

const fn method(path: &'static str, access: Access, handler: Handler) -> Method {
    Method {
        path,
        access,
        barrier: if access.is_administrative() { Some(Required) } else { None },
        serves_learner: false,
        needs_data: false,
        is_listing: false,
        takes_password: false,
        relayed: Relayed::Never,
        handler,
    }
}

const fn unary(path: &'static str, access: Access, handler: UnaryHandler) -> Method {
    method(path, access, Handler::Unary(Unary::Rare(handler)))
}

const fn response_stream(
    path: &'static str,
    access: Access,
    handler: ResponseStreamHandler,
) -> Method {
    method(path, access, Handler::ResponseStream(handler))
}

impl Method {
    /// Sets the read barrier before its permission is checked.
    const fn after(self, barrier: Barrier) -> Method {
        Method { barrier: Some(barrier), ..self }
    }

    /// Lets learners answer it too.
    const fn for_learners(self) -> Method {
        Method { serves_learner: true, ..self }
    }

    /// Lets learners answer it too, once they have received the cluster's data.
    const fn for_learners_with_data(self) -> Method {
        Method { serves_learner: true, needs_data: true, ..self }
    }

    /// Lets a user send its password in place of a token.
    const fn with_password(self) -> Method {
        Method { takes_password: true, ..self }
    }

    /// Sets the routing of its requests during a live migration.
    const fn relayed(self, relayed: Relayed) -> Method {
        Method { relayed, ..self }
    }

    /// Lets its response be refused when memory is short.
    const fn listing(self) -> Method {
        Method { is_listing: true, ..self }
    }
}

/// The error for a path that is not in the table.
pub(super) fn unknown(path: &str) -> MethodError {
    let Some((service, method)) = path.strip_prefix('/').and_then(|rest| rest.rsplit_once('/'))
    else {
        return MethodError::Malformed(path.to_owned());
    };
    let service_of = |known: &Method| known.path.rsplit_once('/').map(|(service, _)| service);
    let expected = path.rsplit_once('/').map(|(service, _)| service);
    if METHODS.iter().any(|known| service_of(known) == expected) {
        MethodError::UnknownMethod { service: service.to_owned(), method: method.to_owned() }
    } else {
        MethodError::UnknownService(service.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use kvorum_proto::{ADMIN_FILE_DESCRIPTOR_SET, FILE_DESCRIPTOR_SET};
    use prost::Message;
    use prost_types::FileDescriptorSet;

    use super::*;

    fn find(path: &str) -> Option<&'static Method> {
        METHODS.iter().find(|method| method.path == path)
    }

    /// Path and stream flags of every RPC in an encoded `FileDescriptorSet`.
    fn rpcs(descriptors: &[u8]) -> Vec<(String, (bool, bool))> {
        let mut rpcs = Vec::new();
        for file in &FileDescriptorSet::decode(descriptors).unwrap().file {
            for service in &file.service {
                for method in &service.method {
                    let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                    rpcs.push((path, (method.client_streaming(), method.server_streaming())));
                }
            }
        }
        rpcs
    }

    #[test]
    fn only_the_diagnosis_takes_a_password() {
        let methods = METHODS.iter().filter(|method| method.takes_password);
        let names: Vec<&str> =
            methods.filter_map(|method| method.path.rsplit('/').next()).collect();
        assert_eq!(names, ["Status", "Diagnose", "View", "Details"]);
    }

    #[test]
    fn only_the_privilege_monitor_is_granted_without_a_quorum() {
        for method in METHODS.iter().filter(|method| method.barrier == Some(Diagnosis)) {
            assert_eq!(method.access, Privileged(Monitor), "{}", method.path);
        }
    }

    #[test]
    fn every_rpc_of_the_descriptors_is_in_the_table_and_nothing_else() {
        let mut described = BTreeSet::new();
        let health = tonic_health::pb::FILE_DESCRIPTOR_SET;
        for descriptors in [FILE_DESCRIPTOR_SET, ADMIN_FILE_DESCRIPTOR_SET, health] {
            for (path, streams) in rpcs(descriptors) {
                let method = find(&path);
                let method = method.unwrap_or_else(|| panic!("{path} is missing in METHODS"));
                assert_eq!(method.streams(), streams, "{path}");
                assert!(described.insert(path));
            }
        }
        // A newer method of gRPC's health service, which the library's descriptors lack.
        described.insert("/grpc.health.v1.Health/List".to_owned());
        let listed: Vec<&str> = METHODS.iter().map(|method| method.path).collect();
        assert_eq!(listed.len(), described.len(), "a method is listed twice");
        assert_eq!(BTreeSet::from_iter(listed), described.iter().map(String::as_str).collect());
    }

    /// The answers of etcd 3.7.4 to a client without a user, to a user with permissions on some keys, and to root.
    #[test]
    fn access_follows_etcds_rules() {
        let access = |path: &str| find(path).unwrap().access;
        for (path, expected) in [
            ("/etcdserverpb.Auth/Authenticate", Open),
            ("/etcdserverpb.Auth/AuthStatus", Open),
            ("/etcdserverpb.Auth/UserGet", RootOrSelf),
            ("/etcdserverpb.Auth/RoleGet", RootOrOwnRole),
            ("/etcdserverpb.Cluster/MemberList", AnyUser),
            ("/etcdserverpb.KV/Compact", Privileged(Maintain)),
            ("/etcdserverpb.KV/Range", Access::Keys(Keys::Range)),
            ("/etcdserverpb.KV/RangeStream", Access::Keys(Keys::Range)),
            ("/etcdserverpb.KV/Put", Access::Keys(Keys::Put)),
            ("/etcdserverpb.KV/DeleteRange", Access::Keys(Keys::DeleteRange)),
            ("/etcdserverpb.KV/Txn", Access::Keys(Keys::Txn)),
            ("/etcdserverpb.Lease/LeaseGrant", AnyUser),
            ("/etcdserverpb.Lease/LeaseKeepAlive", Access::Keys(Keys::Renewed)),
            ("/etcdserverpb.Lease/LeaseRevoke", Access::Keys(Keys::Revoked)),
            ("/etcdserverpb.Lease/LeaseTimeToLive", Access::Keys(Keys::LeaseIfListed)),
            ("/etcdserverpb.Lease/LeaseLeases", Access::Keys(Keys::AllLeases)),
            ("/etcdserverpb.Maintenance/Alarm", Alarm),
            ("/etcdserverpb.Maintenance/Status", AnyUser),
            ("/etcdserverpb.Watch/Watch", Access::Keys(Keys::Watch)),
            ("/kvorum.admin.v1.Ancestry/Check", AnyUser),
            ("/v3lockpb.Lock/Lock", Access::Keys(Keys::Lock)),
            ("/v3lockpb.Lock/Unlock", Access::Keys(Keys::Locked)),
        ] {
            assert_eq!(access(path), expected, "{path}");
        }
        // Whatever else these services have changes the cluster or tells about all of its data.
        for method in METHODS {
            let is_admin = [
                "Auth/",
                "Cluster/",
                "Maintenance/",
                "Heap/",
                "Data/",
                "Disk/",
                "Backup/",
                "Location/",
                "Migration/",
            ]
            .iter()
            .any(|service| method.path.contains(service));
            let is_exempt = ["AuthStatus", "Authenticate", "Get", "MemberList", "Alarm", "Status"]
                .iter()
                .any(|name| method.path.starts_with("/etcd") && method.path.ends_with(name));
            if is_admin && !is_exempt {
                assert!(matches!(method.access, Root | Privileged(_)), "{}", method.path);
            }
            // Only these tell a client without a user anything, and nothing about keys or users.
            let is_open = method.path.contains(".Health/")
                || ["AuthStatus", "Authenticate"].iter().any(|name| method.path.ends_with(name));
            assert_eq!(method.access == Open, is_open, "{}", method.path);
        }
    }

    #[test]
    fn other_paths_are_refused_as_gos_grpc_does() {
        let cases = [
            ("/etcdserverpb.KV/Get", "unknown method Get for service etcdserverpb.KV"),
            ("/grpc.health.v1.Health/Get", "unknown method Get for service grpc.health.v1.Health"),
            ("/etcdserverpb.Kv/Range", "unknown service etcdserverpb.Kv"),
            ("/a~b/Range", "unknown service a~b"),
            ("/Range", "malformed method name: \"/Range\""),
            ("/", "malformed method name: \"/\""),
        ];
        for (path, expected) in cases {
            assert_eq!(unknown(path).to_string(), expected);
        }
    }
}
