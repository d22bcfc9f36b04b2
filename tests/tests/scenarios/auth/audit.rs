//! The audit log: lines for what clients do, and for what they may not do.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use kvorum_proto::admin::CheckAncestryRequest;
use kvorum_proto::admin::ancestry_client::AncestryClient;
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_proto::api::v3electionpb::{CampaignRequest, ProclaimRequest, ResignRequest};
use kvorum_proto::api::v3lockpb::{LockRequest, UnlockRequest};
use kvorum_server::Builder;
use kvorum_server::config::{AuditOptions, RequestKind};
use kvorum_tests::{Cluster, Endpoint, Port, Process, eventually, executable};
use pb::lease_client::LeaseClient;
use pb::maintenance_client::MaintenanceClient;
use pb::request_op::Request;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::block_in_place;
use tokio::time::timeout;

use super::client::{User, denied, enable, with_cheap_passwords};
use super::watches::watch;
use crate::gateway::http::{authority, post, send};
use crate::operators::control;

/// A member with an audit log, and the folder of the log.
async fn audited(change: fn(&mut AuditOptions)) -> (Cluster, TempDir) {
    audited_members(1, change).await
}

/// Members that share one audit log, and the folder of the log.
async fn audited_members(count: usize, change: fn(&mut AuditOptions)) -> (Cluster, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let mut options = AuditOptions::new(dir.path().join("audit.log"));
    change(&mut options);
    let configure =
        move |builder: Builder| with_cheap_passwords(builder).audit_log(options.clone());
    (Cluster::of(count).configure(configure).start().await, dir)
}

fn lines(dir: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(dir.join("audit.log")).unwrap();
    // The last line may be half written.
    text.split_inclusive('\n')
        .filter(|line| line.ends_with('\n'))
        .map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}")))
        .collect()
}

/// Waits for a line with these fields, and returns it.
async fn line(dir: &TempDir, expected: Value) -> Value {
    let fields = expected.as_object().unwrap();
    eventually(&expected.to_string(), async || {
        let lines = lines(dir.path());
        let fits = |line: &&Value| fields.iter().all(|(name, value)| line[name] == *value);
        lines.iter().find(fits).cloned().ok_or(lines.len())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_in_a_request_is_a_login() {
    let (cluster, dir) = audited(|_| {}).await;
    enable(&cluster).await;
    assert_eq!(control(&cluster, 0, "--user root:wrong doctor").0, 3);
    line(&dir, json!({"user": "root", "outcome": "denied", "kind": "login"})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stranger_at_the_address_of_a_member_gets_no_password_from_the_doctor() {
    let mut cluster = Cluster::of(3).as_processes().start().await;
    for line in ["user add root:secret", "auth enable"] {
        eventually(line, async || (control(&cluster, 0, line).0 == 0).then_some(()).ok_or(line))
            .await;
    }
    cluster.kill(2);
    let dir = tempfile::tempdir().unwrap();
    let path = |name| dir.path().join(name).display().to_string();
    std::fs::write(path("password"), "other").unwrap();
    let peer = Port::reserve();
    let flags = [
        format!("--data-dir={}", path("data")),
        format!("--audit-log={}", path("audit.log")),
        format!("--root-password-file={}", path("password")),
        format!("--listen-client-urls={}", cluster.client_urls()[2]),
        format!("--advertise-client-urls={}", cluster.client_urls()[2]),
        format!("--listen-peer-urls={}", peer.url()),
    ];
    let _stranger = Process::start(flags, &dir.path().join("log"));
    let succeeds = async |line| (control(&cluster, 2, line).0 == 0).then_some(()).ok_or(line);
    eventually("the stranger", async || succeeds("--user root:other get key").await).await;

    assert!(control(&cluster, 0, "--user root:secret doctor").1.contains("member-down on m2"));
    let asked = line(&dir, json!({"method": "kvorum.admin.v1.Examination/View"})).await;
    assert_eq!(asked["error"], "etcdserver: user name is empty");
    eventually("a last line", async || succeeds("--user root:other put key value").await).await;
    line(&dir, json!({"kind": "write"})).await;
    assert!(lines(dir.path()).iter().all(|it| it["kind"] != "login" || it["outcome"] != "denied"));
}

#[tokio::test(flavor = "multi_thread")]
async fn users_keys_and_denials_are_logged_and_values_are_not() {
    let (cluster, dir) = audited(|_| {}).await;
    let root = enable(&cluster).await;
    let ada = root.sign_in("ada").await.unwrap();
    ada.put("app/a", "TOPSECRET").await.unwrap();
    let put = line(&dir, json!({"user": "ada", "outcome": "allowed", "kind": "write"})).await;
    assert_eq!(put["keys"], json!([{"action": "put", "key": "app/a"}]));
    assert_eq!(put["roles"], json!(["app"]));
    assert_eq!((&put["from"], &put["error"]), (&json!("127.0.0.1"), &Value::Null));

    denied(ada.get("other").await);
    let read = line(&dir, json!({"user": "ada", "outcome": "denied", "kind": "read"})).await;
    assert_eq!(read["error"], "etcdserver: permission denied");
    assert_eq!(read["keys"], json!([{"action": "read", "key": "other"}]));

    assert!(root.sign_in_with("ada", "WRONGPASSWORD").await.is_err());
    line(&dir, json!({"user": "ada", "outcome": "denied", "kind": "login"})).await;
    let nobody = User { token: None, ..ada.clone() };
    assert!(nobody.put("app/a", "1").await.is_err());
    let unknown = line(&dir, json!({"error": "etcdserver: user name is empty"})).await;
    assert_eq!((&unknown["user"], &unknown["outcome"]), (&Value::Null, &json!("denied")));

    // A transaction through the JSON gateway, with the keys of both branches; of nobody, so it is denied.
    let txn = r#"{"compare": [{"key": "Yw=="}], "failure": [{"requestPut": {"key": "cA==", "value": "MQ=="}}]}"#;
    assert_ne!(post(&cluster, "/v3/kv/txn", txn).await.0, 200);
    let txn = line(&dir, json!({"method": "etcdserverpb.KV/Txn"})).await;
    let expected = json!([{"action": "put", "key": "p"}, {"action": "compare", "key": "c"}]);
    assert_eq!((&txn["keys"], &txn["outcome"]), (&expected, &json!("denied")));

    // A script has passed NAME:PASSWORD as the name.
    assert!(root.sign_in_with("ada:WRONGPASSWORD", "").await.is_err());
    root.change_password("ada:WRONGPASSWORD", "new").await.unwrap_err();
    root.revoke_role("ada", "app").await.unwrap();
    let change = json!({"user": "root", "method": "etcdserverpb.Auth/UserRevokeRole"});
    let change = line(&dir, change).await;
    assert_eq!((&change["of_user"], &change["of_role"]), (&json!("ada"), &json!("app")));

    let text = std::fs::read_to_string(dir.path().join("audit.log")).unwrap();
    for secret in ["TOPSECRET", "WRONGPASSWORD", ada.token.as_deref().unwrap()] {
        assert!(!text.contains(secret), "{secret}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_of_streams_leases_and_backups_are_logged() {
    let (cluster, dir) = audited(|_| {}).await;
    let root = enable(&cluster).await;
    let ada = root.sign_in("ada").await.unwrap();
    let watched = json!([{"action": "watch", "key": "app/", "range_end": "app0"}]);
    let (_requests, mut responses) = watch(&ada, "app/", "app0").await;
    assert!(responses.next().await.created);
    line(&dir, json!({"user": "ada", "outcome": "allowed", "keys": watched})).await;
    let (_others, mut refused) = watch(&ada, "other", "").await;
    assert!(refused.next().await.canceled);
    line(&dir, json!({"user": "ada", "kind": "watch", "outcome": "denied"})).await;

    let mut leases = LeaseClient::new(root.endpoint.channel());
    leases.lease_grant(root.request(pb::LeaseGrantRequest { id: 7, ttl: 600 })).await.unwrap();
    let put = pb::PutRequest { key: "app/leased".into(), lease: 7, ..pb::PutRequest::default() };
    root.endpoint.kv().put(root.request(put)).await.unwrap();
    let renewal = futures_util::stream::iter([pb::LeaseKeepAliveRequest { id: 7 }]);
    let renewed = leases.lease_keep_alive(root.request(renewal)).await.unwrap();
    assert!(renewed.into_inner().message().await.unwrap().is_some());
    leases.lease_revoke(root.request(pb::LeaseRevokeRequest { id: 7 })).await.unwrap();
    let lease = "0000000000000007";
    line(&dir, json!({"kind": "keep-alive", "outcome": "allowed", "lease": lease})).await;
    let revoked = json!({"method": "etcdserverpb.Lease/LeaseRevoke", "lease": lease});
    let deleted = json!([{"action": "delete", "key": "app/leased"}]);
    assert_eq!(line(&dir, revoked).await["keys"], deleted);

    let mut maintenance = MaintenanceClient::new(root.endpoint.channel());
    denied(maintenance.snapshot(ada.request(pb::SnapshotRequest {})).await);
    let backup = maintenance.snapshot(root.request(pb::SnapshotRequest {})).await.unwrap();
    assert!(backup.into_inner().message().await.unwrap().is_some());
    for (user, outcome) in [("ada", "denied"), ("root", "allowed")] {
        let method = "etcdserverpb.Maintenance/Snapshot";
        line(&dir, json!({"user": user, "method": method, "outcome": outcome})).await;
    }

    // Any user may ask whose backup a file is. An empty header is refused only after the check of the user.
    let mut ancestry = AncestryClient::new(root.endpoint.channel());
    let nobody = User { token: None, ..ada.clone() };
    for (user, name, outcome) in [(&nobody, None, "denied"), (&ada, Some("ada"), "failed")] {
        assert!(ancestry.check(user.request(CheckAncestryRequest::default())).await.is_err());
        let method = "kvorum.admin.v1.Ancestry/Check";
        line(&dir, json!({"user": name, "method": method, "outcome": outcome})).await;
    }

    // The end of an open watch has a line too, also if its user is gone.
    let request = pb::AuthUserDeleteRequest { name: "ada".to_owned() };
    root.auth().user_delete(root.request(request)).await.unwrap();
    while !responses.next().await.canceled {}
    line(&dir, json!({"user": "ada", "outcome": "denied", "keys": watched})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_choose_the_requests_and_hide_their_keys() {
    let (cluster, dir) = audited(|options| {
        options.kinds = vec![RequestKind::Write];
        options.roles = vec!["app".to_owned()];
        options.hash_keys = true;
    })
    .await;
    let root = enable(&cluster).await;
    let ada = root.sign_in("ada").await.unwrap();
    root.put("app/a", "1").await.unwrap();
    ada.get("app/a").await.unwrap();
    ada.put("app/a", "2").await.unwrap();
    line(&dir, json!({"user": "ada"})).await;
    let lines = lines(dir.path());
    assert_eq!(lines.len(), 1, "{lines:?}");
    assert_eq!(lines[0]["keys"][0]["key_sha256"].as_str().unwrap().len(), 64);
    assert!(!lines[0].to_string().contains("app/a"));
}

/// The disk of the log is full: `/dev/full` refuses every write.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
async fn a_full_disk_stops_no_request_and_is_counted() {
    let (cluster, _dir) = audited(|options| {
        options.file = "/dev/full".into();
        options.rotation.bytes_max = u64::MAX;
    })
    .await;
    let nobody = User { endpoint: cluster.endpoint(0), token: None };
    for number in 0..20 {
        nobody.put("a", &number.to_string()).await.unwrap();
    }
    eventually("dropped lines on the page", async || {
        let page = cluster.server(0).metrics().await.unwrap();
        let name = "kvorum_audit_lines_dropped_total ";
        let count = page.lines().find_map(|line| line.strip_prefix(name)).map(str::to_owned);
        let dropped = count.as_deref().and_then(|count| count.parse::<f64>().ok());
        if dropped.is_some_and(|dropped| dropped >= 20.0) { Ok(()) } else { Err(count) }
    })
    .await;
    let (_, findings, _) = control(&cluster, 0, "doctor");
    let expected = "WARNING audit-lines-dropped on m0: its audit log has dropped";
    assert!(findings.contains(expected), "{findings}");
}

/// Reads the lines of an audit log in their order.
struct Trail<'a> {
    dir: &'a Path,
    read_count: usize,
}

impl Trail<'_> {
    fn of(dir: &TempDir) -> Trail<'_> {
        Trail { dir: dir.path(), read_count: 0 }
    }

    /// Waits for the next line of a method, and returns it.
    async fn next(&mut self, method: &str) -> Value {
        let suffix = format!("/{method}");
        let (index, line) = eventually(method, async || {
            let mut unread = lines(self.dir).into_iter().enumerate().skip(self.read_count);
            unread.find(|(_, line)| line["method"].as_str().unwrap().ends_with(&suffix)).ok_or(())
        })
        .await;
        self.read_count = index + 1;
        line
    }

    /// Checks that the next line of a method is allowed, and has this revision and this number of deleted keys.
    async fn expect(&mut self, method: &str, revision: Option<i64>, deleted: Option<i64>) -> Value {
        let line = self.next(method).await;
        let found = [&line["outcome"], &line["revision"], &line["deleted"]];
        assert_eq!(found, [&json!("allowed"), &json!(revision), &json!(deleted)], "{line}");
        line
    }
}

fn revision(header: Option<pb::ResponseHeader>) -> Option<i64> {
    Some(header.unwrap().revision)
}

fn put_of(key: &'static str) -> Request {
    let value = "TOPSECRET".into();
    Request::RequestPut(pb::PutRequest { key: key.into(), value, ..Default::default() })
}

fn delete_of(key: &'static str, end: &'static str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv: true }
}

/// A transaction whose comparison has the result `holds`. The key `app/none` never exists.
fn txn_of(holds: bool, success: Vec<Request>, failure: Vec<Request>) -> pb::TxnRequest {
    let version = pb::compare::TargetUnion::Version(i64::from(!holds));
    let compare =
        pb::Compare { key: "app/none".into(), target_union: Some(version), ..Default::default() };
    let [success, failure] = [success, failure].map(|requests| {
        requests.into_iter().map(|request| pb::RequestOp { request: Some(request) }).collect()
    });
    pb::TxnRequest { compare: vec![compare], success, failure }
}

async fn check_writes_of_keys(member: &Endpoint, trail: &mut Trail<'_>) {
    for key in ["a/1", "a/2", "b/1", "b/2", "c"] {
        let put = member.put(key, "TOPSECRET").await.unwrap();
        trail.expect("Put", revision(put.header), None).await;
    }
    let deleted = member.kv().delete_range(delete_of("a/", "a0")).await.unwrap().into_inner();
    trail.expect("DeleteRange", revision(deleted.header), Some(2)).await;
    member.kv().delete_range(delete_of("a/", "a0")).await.unwrap();
    trail.expect("DeleteRange", None, Some(0)).await;

    let delete = |key, end| Request::RequestDeleteRange(delete_of(key, end));
    member.txn(txn_of(false, vec![delete("c", "")], vec![])).await.unwrap();
    let line = trail.expect("Txn", None, None).await;
    assert_eq!((&line["kind"], &line["branch"]), (&json!("write"), &json!("failure")));
    member.txn(txn_of(true, vec![delete("absent", "")], vec![])).await.unwrap();
    assert_eq!(trail.expect("Txn", None, Some(0)).await["branch"], "success");

    let inner = txn_of(false, vec![delete("c", "")], vec![delete("b/", "b0")]);
    let unreached = txn_of(true, vec![put_of("e")], vec![]);
    let success = vec![put_of("d"), Request::RequestTxn(inner)];
    let nested = member.txn(txn_of(true, success, vec![Request::RequestTxn(unreached)])).await;
    let line = trail.expect("Txn", revision(nested.unwrap().header), Some(2)).await;
    let expected = json!([
        {"action": "put", "key": "d"},
        {"action": "delete", "key": "b/", "range_end": "b0", "deleted": 2},
        {"action": "compare", "key": "app/none"},
        {"action": "compare", "key": "app/none"},
        {"action": "compare", "key": "app/none", "skipped": true},
        {"action": "put", "key": "e", "skipped": true},
        {"action": "delete", "key": "c", "skipped": true},
    ]);
    assert_eq!(line["keys"], expected);

    member.put_leased("refused", "TOPSECRET", 404).await.unwrap_err();
    let line = trail.next("Put").await;
    assert_eq!((&line["outcome"], &line["revision"]), (&json!("failed"), &Value::Null));
}

async fn check_revokes(member: &Endpoint, trail: &mut Trail<'_>) {
    for (lease, key) in [(1, "leased/1"), (2, "leased/2")] {
        member.grant(lease, 600).await.unwrap();
        member.put_leased(key, "TOPSECRET", lease).await.unwrap();
    }
    let revoked = member.revoke(1).await.unwrap();
    let line = trail.expect("LeaseRevoke", revision(revoked.header), Some(1)).await;
    assert_eq!(line["keys"], json!([{"action": "delete", "key": "leased/1"}]));
    member.delete("leased/2").await.unwrap();
    member.revoke(2).await.unwrap();
    trail.expect("LeaseRevoke", None, Some(0)).await;
}

async fn check_locks_and_elections(member: &Endpoint, trail: &mut Trail<'_>) {
    member.grant(3, 600).await.unwrap();
    let lock = LockRequest { name: "lock".into(), lease: 3 };
    let held = member.lock().lock(lock.clone()).await.unwrap().into_inner();
    trail.expect("Lock", revision(held.header), None).await;
    member.lock().lock(lock).await.unwrap();
    trail.expect("Lock", None, None).await;

    // A lock that waits is answered at a later revision than the one that has created its key.
    let mut locks = member.lock();
    let lock = LockRequest { name: "lock".into(), lease: 0 };
    let waiting = tokio::spawn(async move { locks.lock(lock).await });
    let queued_at = revision(held.header).map(|revision| revision + 1);
    eventually("the second key", async || {
        let newest = revision(member.status().await.unwrap().header);
        if newest == queued_at { Ok(()) } else { Err(newest) }
    })
    .await;
    let unlock = UnlockRequest { key: held.key };
    let unlocked = member.lock().unlock(unlock.clone()).await.unwrap().into_inner();
    waiting.await.unwrap().unwrap();
    Trail { ..*trail }.expect("Lock", queued_at, None).await;
    trail.expect("Unlock", revision(unlocked.header), Some(1)).await;
    member.lock().unlock(unlock).await.unwrap();
    trail.expect("Unlock", None, Some(0)).await;

    let mut election = member.election();
    let campaign = CampaignRequest { name: "boss".into(), lease: 3, value: "TOPSECRET".into() };
    let won = election.campaign(campaign.clone()).await.unwrap().into_inner();
    trail.expect("Campaign", revision(won.header), None).await;
    election.campaign(campaign.clone()).await.unwrap();
    trail.expect("Campaign", None, None).await;
    election.campaign(CampaignRequest { value: "other".into(), ..campaign }).await.unwrap();
    trail.expect("Campaign", revision(won.header).map(|revision| revision + 1), None).await;
    let proclaim = ProclaimRequest { leader: won.leader.clone(), value: "TOPSECRET".into() };
    let proclaimed = election.proclaim(proclaim).await.unwrap().into_inner();
    trail.expect("Proclaim", revision(proclaimed.header), None).await;
    let resign = ResignRequest { leader: won.leader };
    let resigned = election.resign(resign.clone()).await.unwrap().into_inner();
    trail.expect("Resign", revision(resigned.header), Some(1)).await;
    election.resign(resign).await.unwrap();
    trail.expect("Resign", None, None).await;
}

async fn check_every_write(member: &Endpoint, dir: &TempDir) {
    let trail = &mut Trail::of(dir);
    check_writes_of_keys(member, trail).await;
    check_revokes(member, trail).await;
    check_locks_and_elections(member, trail).await;

    let path = "/v3/kv/deleterange";
    let mut response = send(authority(member.url()), "POST", path, "", r#"{"key": "Yw=="}"#).await;
    let response: Value = serde_json::from_str(&response.text().await).unwrap();
    let revision = response["header"]["revision"].as_str().unwrap().parse().ok();
    trail.expect("DeleteRange", revision, Some(1)).await;
    assert!(lines(dir.path()).iter().all(|line| !line.to_string().contains("TOPSECRET")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_line_has_a_revision_only_if_its_request_has_made_it() {
    let (cluster, dir) = audited(|_| {}).await;
    check_every_write(&cluster.endpoint(0), &dir).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_that_a_live_migration_passes_on_have_their_revisions() {
    let source = Cluster::of(1).start().await;
    source.endpoint(0).put("ready", "").await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let ports = [Port::reserve(), Port::reserve()];
    let from = &source.client_urls()[0];
    let folder = dir.path().display();
    let [client, peer] = ports.each_ref().map(Port::url);
    let line = format!(
        "migrate --from {from} --name new --data-dir {folder}/data --audit-log {folder}/audit.log \
         --listen-client-urls {client} --advertise-client-urls {client} \
         --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} --initial-cluster new={peer}"
    );
    let _process = Process::start(line.split_whitespace(), &dir.path().join("log"));
    let member = Endpoint::new(&client);
    eventually("the migration", async || member.get("ready").await.ok().flatten().ok_or(())).await;
    check_every_write(&member, &dir).await;
    assert!(source.endpoint(0).get("d").await.unwrap().is_some(), "no write was passed on");
}

/// The lease's keys at the arrival of the revoke do not decide, because a write that is in flight then comes first.
#[tokio::test(flavor = "multi_thread")]
async fn a_revoke_behind_another_write_has_only_its_own_revision() {
    let (cluster, dir) = audited(|_| {}).await;
    let member = cluster.endpoint(0);
    let trail = &mut Trail::of(&dir);
    cluster.slow_disk(0, Duration::from_millis(20));
    let mut overlap_counts = [0; 3];
    eventually("each write before its revoke", async || {
        for lease in 1..=3 {
            member.grant(lease, 600).await.unwrap();
        }
        let (put, revoked) = tokio::join!(member.put("other", ""), member.revoke(1));
        overlap_counts[0] += usize::from(put.unwrap().header == revoked.unwrap().header);
        trail.expect("LeaseRevoke", None, Some(0)).await;

        let (deleted, revoked) = tokio::join!(member.delete("other"), member.revoke(2));
        overlap_counts[1] += usize::from(deleted.unwrap().header == revoked.unwrap().header);
        trail.expect("LeaseRevoke", None, Some(0)).await;

        let (put, revoked) = tokio::join!(member.put_leased("late", "", 3), member.revoke(3));
        overlap_counts[2] += usize::from(put.is_ok());
        let made = revision(revoked.unwrap().header).filter(|_| put.is_ok());
        trail.expect("LeaseRevoke", made, Some(i64::from(put.is_ok()))).await;
        if overlap_counts.contains(&0) { Err(overlap_counts) } else { Ok(()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_without_an_answer_has_an_unknown_outcome() {
    let (mut cluster, dir) = audited_members(2, |_| {}).await;
    cluster.kill(1);
    let url = &cluster.client_urls()[0];
    let key = r#"{"key": "YQ=="}"#;
    for (path, body, method, outcome) in [
        ("kv/deleterange", key, "etcdserverpb.KV/DeleteRange", "unknown"),
        ("auth/role/add", r#"{"name": "app"}"#, "etcdserverpb.Auth/RoleAdd", "unknown"),
        ("kv/range", key, "etcdserverpb.KV/Range", "failed"),
    ] {
        send(authority(url), "POST", &format!("/v3/{path}"), "grpc-timeout: 50m\r\n", body).await;
        let error = "context deadline exceeded";
        let line = line(&dir, json!({"method": method, "error": error})).await;
        assert_eq!((&line["outcome"], &line["revision"]), (&json!(outcome), &Value::Null));
    }

    // A client that leaves before the member has read its request gets no line, so it tries again.
    let member = cluster.endpoint(0);
    let abandoned = eventually("the line of an abandoned put", async || {
        let _unanswered = timeout(Duration::from_millis(50), member.put("gone", "")).await;
        lines(dir.path()).into_iter().find(|line| line["keys"][0]["key"] == "gone").ok_or(())
    })
    .await;
    assert_eq!(abandoned["outcome"], "unknown");
}

/// The lines of an output, without the times, ids and addresses that differ from those in the manual.
fn comparable(output: &str) -> Vec<String> {
    let without_particulars = |line: &str| match line.split_once(",\"user\":") {
        Some((_, rest)) => rest.to_owned(),
        None => line.split_once(", ").expect("a line of the history").1.to_owned(),
    };
    output.lines().map(without_particulars).collect()
}

/// Regression test: the manual blamed a user whose conditional delete never ran, and missed the range delete that did.
#[tokio::test(flavor = "multi_thread")]
async fn the_manuals_recipe_names_who_deleted_a_key() {
    let (cluster, dir) = audited(|_| {}).await;
    let root = enable(&cluster).await;
    let ada = root.sign_in("ada").await.unwrap();
    ada.put("app/config", "safe").await.unwrap();
    ada.put("app/name", "shop").await.unwrap();
    let mut kv = root.endpoint.kv();
    kv.delete_range(root.request(delete_of("app/", "app0"))).await.unwrap();
    // Both responses have the revision of root's delete in their headers.
    kv.delete_range(ada.request(delete_of("app/config", ""))).await.unwrap();
    let delete = Request::RequestDeleteRange(delete_of("app/config", ""));
    kv.txn(ada.request(txn_of(false, vec![delete], vec![]))).await.unwrap();
    line(&dir, json!({"method": "etcdserverpb.KV/Txn"})).await;

    let manual = include_str!("../../../../docs/operate/audit.md");
    let (_, recipe) = manual.split_once("## Find out who changed a key").unwrap();
    let (recipe, _) = recipe.split_once("\n#").unwrap();
    let steps = recipe.split("```console\n$ ").skip(1);
    let steps: Vec<_> = steps.map(|step| step.split_once("```").unwrap().0).collect();
    assert_eq!(steps.len(), 2);
    let programs = executable().with_file_name("");
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    for step in steps {
        let (command, expected) = step.split_once('\n').unwrap();
        let command = command.replace("/var/log/kvorum", dir.path().to_str().unwrap());
        let mut shell = Command::new("sh");
        shell.args(["-c", &command]).env("PATH", &path).env("ETCDCTL_USER", "root:root");
        shell.env("ETCDCTL_ENDPOINTS", root.endpoint.url()).env("ETCDCTL_COMMAND_TIMEOUT", "60s");
        let output = block_in_place(|| shell.output()).unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert_eq!(comparable(&printed), comparable(expected), "{command}: {output:?}");
    }
}
