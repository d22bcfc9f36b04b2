//! Members as the pods of a StatefulSet: its replicas change, and its pods have nodes and zones.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::{fs, thread};

use kvorum_client::{Client, Config};
use kvorum_tests::{Port, Process, eventually};

use super::api_server::ApiServer;
use super::node::{Node, log_when_ready};
use crate::tls::member::logged;

struct Pods {
    running: BTreeMap<usize, Process>,
    slots: Vec<Slot>,
    api: Arc<ApiServer>,
    /// The pods in `--initial-cluster`.
    listed: Range<usize>,
}

/// The volume and the addresses of an ordinal.
struct Slot {
    node: Node,
    client: Port,
    peer: Port,
}

fn url(port: &Port) -> String {
    format!("http://127.0.0.1:{}", port.number())
}

impl Pods {
    async fn new(replicas: usize) -> Pods {
        let slot = |_| Slot { node: Node::new(), client: Port::reserve(), peer: Port::reserve() };
        let api = ApiServer::start().await;
        api.set_replicas(replicas);
        Pods { running: BTreeMap::new(), slots: (0..5).map(slot).collect(), api, listed: 0..3 }
    }

    fn start(&mut self, ordinals: Range<usize>, extra_flags: &str) {
        let entry = |it: usize| format!("my-kv-{it}={}", url(&self.slots[it].peer));
        let listed = Vec::from_iter(self.listed.clone().map(entry)).join(",");
        for ordinal in ordinals {
            let Slot { node, client, peer } = &self.slots[ordinal];
            let [client, peer] = [client, peer].map(url);
            let flags = format!(
                "--name=my-kv-{ordinal} --initial-cluster={listed} --autopilot --autopilot-statefulset \
                 --listen-client-urls={client} --advertise-client-urls={client} \
                 --listen-peer-urls={peer} --initial-advertise-peer-urls={peer} {extra_flags}"
            );
            let mut flags: Vec<String> = flags.split_whitespace().map(str::to_owned).collect();
            node.write("secret", "0123456789abcdef");
            flags.push(format!("--autopilot-secret-file={}", node.path("secret").display()));
            flags.push(format!("--data-dir={}", node.path("data").display()));
            self.running.insert(ordinal, node.start(&flags, &self.api.variables()));
        }
    }

    /// Sends SIGTERM to pods at once, and waits for their end.
    fn delete(&mut self, ordinals: Range<usize>) {
        thread::scope(|scope| {
            for mut process in ordinals.map(|it| self.running.remove(&it).unwrap()) {
                scope.spawn(move || assert!(process.terminate().0.success(), "{}", process.log()));
            }
        });
    }

    fn kill(&mut self, ordinal: usize) {
        self.running.remove(&ordinal).unwrap().kill();
    }

    fn client(&self) -> Client {
        Client::new(Config::new([url(&self.slots[self.listed.start].client)])).unwrap()
    }

    /// Waits until these pods are the voters and have started, and returns their ids.
    async fn await_voters(&self, ordinals: &[usize]) -> Vec<u64> {
        let client = self.client();
        eventually("other voters", async || {
            let members =
                client.member_list(true).await.map_err(|error| error.to_string())?.members;
            let voters: BTreeMap<_, _> = members
                .into_iter()
                .filter(|it| !it.is_learner)
                // An initial member is listed with its name before it runs.
                .map(|it| (if it.client_ur_ls.is_empty() { String::new() } else { it.name }, it.id))
                .collect();
            match ordinals.iter().map(|it| format!("my-kv-{it}")).eq(voters.keys().cloned()) {
                true => Ok(voters.into_values().collect()),
                false => Err(format!("{voters:?}")),
            }
        })
        .await
    }

    /// Waits until these pods are learners, and have caught up.
    async fn await_spares(&self, ordinals: &[usize]) {
        eventually("other spares", async || {
            let members =
                self.client().member_list(true).await.map_err(|error| error.to_string())?.members;
            let has = |name| members.iter().any(|it| it.is_learner && it.name == name);
            match ordinals.iter().map(|it| format!("my-kv-{it}")).all(has) {
                true => Ok(()),
                false => Err(format!("{members:?}")),
            }
        })
        .await;
    }

    /// Waits until a voter may fail. Raft's configuration follows the list of members a moment later.
    async fn await_tolerance(&self) {
        eventually("three voters in Raft's configuration", async || {
            let findings = self.client().diagnose().await.map_err(|it| it.to_string())?.findings;
            let kinds = ["no-tolerance", "no-leader", "writes-stalled"];
            match findings.iter().any(|it| kinds.contains(&&*it.kind)) {
                true => Err(format!("{findings:?}")),
                false => Ok(()),
            }
        })
        .await;
        // The doctor also counts the new voter of a joint configuration, which the next entries end.
        for _ in 0..3 {
            eventually("a write", async || self.client().put("progress", "").await).await;
        }
    }

    /// Waits until the doctor's evidence has a text, or lacks it.
    async fn await_evidence(&self, text: &str, is_expected: bool) {
        eventually(text, async || match self.client().diagnose().await {
            Ok(found)
                if found.findings.iter().any(|it| it.evidence.contains(text)) == is_expected =>
            {
                Ok(())
            }
            other => Err(format!("{other:?}")),
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_leaves_at_once_and_joins_again_on_its_old_volumes() {
    let mut pods = Pods { listed: 0..5, ..Pods::new(5).await };
    pods.start(0..5, "--autopilot-voters=7");
    let ids = pods.await_voters(&[0, 1, 2, 3, 4]).await;
    pods.kill(4);
    pods.api.set_replicas(1);
    pods.delete(1..4);
    assert_eq!(pods.await_voters(&[0]).await, ids[..1]);
    eventually("a write", async || pods.client().put("key", "value").await).await;

    pods.api.set_replicas(3);
    pods.listed = 0..3;
    pods.start(1..3, "");
    let grown = pods.await_voters(&[0, 1, 2]).await;
    assert_ne!(grown[1], ids[1]);

    // Neither a restart nor a pause of the whole set costs a vote.
    pods.delete(2..3);
    pods.api.set_replicas(0);
    pods.delete(0..2);
    pods.api.set_replicas(3);
    pods.start(0..3, "");
    assert_eq!(pods.await_voters(&[0, 1, 2]).await, grown);
    assert!(pods.client().get("key").await.unwrap().is_some());
}

/// Restarts the last of the pods 2 to 4, and then shrinks the set to its first pod.
async fn assert_ordinals_may_begin_at_two(mut pods: Pods) {
    pods.listed = 2..5;
    pods.api.set_first_ordinal(2);
    pods.api.set_pod_count(3);
    pods.start(2..5, "");
    let ids = pods.await_voters(&[2, 3, 4]).await;
    pods.delete(4..5);
    assert_eq!(pods.client().member_list(false).await.unwrap().members.len(), 3);
    fs::remove_file(pods.slots[4].node.path("log")).unwrap();
    pods.start(4..5, "");
    log_when_ready(&pods.running[&4]).await;
    assert_eq!(pods.await_voters(&[2, 3, 4]).await, ids);

    pods.api.set_replicas(1);
    pods.delete(3..5);
    assert_eq!(pods.await_voters(&[2]).await, ids[..1]);
}

/// Regression: the ordinals were taken to begin at 0, so a restart removed the member.
#[tokio::test(flavor = "multi_thread")]
async fn ordinals_need_not_begin_at_zero() {
    assert_ordinals_may_begin_at_two(Pods::new(3).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ordinals_need_not_begin_at_zero_for_an_account_that_reads_only_the_scale() {
    let pods = Pods::new(3).await;
    pods.api.allow_scale_only();
    assert_ordinals_may_begin_at_two(pods).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_below_a_raised_first_ordinal_leave() {
    let mut pods = Pods::new(3).await;
    pods.start(0..3, "");
    let ids = pods.await_voters(&[0, 1, 2]).await;
    pods.api.set_first_ordinal(2);
    pods.api.set_replicas(1);
    pods.delete(0..2);
    pods.listed = 2..3;
    assert_eq!(pods.await_voters(&[2]).await, ids[2..]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_that_may_not_read_the_replicas_is_reported_and_stops_with_its_vote() {
    let mut pods = Pods::new(3).await;
    pods.api.set_token("other");
    pods.start(0..3, "");
    pods.await_voters(&[0, 1, 2]).await;
    pods.await_evidence("403 Forbidden: no role allows this", true).await;
    pods.api.set_replicas(2);
    pods.delete(2..3);
    pods.await_voters(&[0, 1, 2]).await;

    pods.api.set_token("valid");
    pods.await_voters(&[0, 1]).await;
    pods.await_evidence("cannot read the replicas", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn voters_that_fail_together_are_reported_and_a_spare_keeps_the_zones_apart() {
    let mut pods = Pods::new(3).await;
    let flags = |placement: &str| format!("--autopilot-remove-after=5s {placement}");
    pods.start(0..2, &flags("--node=n1 --zone-from-node"));
    pods.start(2..3, &flags("--node=n2 --zone=west"));
    pods.await_evidence("node n1 stops the cluster: it has 2 of 3 voters (my-kv-0, my-kv-1)", true)
        .await;
    pods.await_evidence("zone east stops the cluster", true).await;

    pods.api.set_replicas(5);
    pods.start(3..4, &flags("--zone=west --leader-priority=9"));
    pods.start(4..5, &flags("--zone=north"));
    for spare in [3, 4] {
        log_when_ready(&pods.running[&spare]).await;
    }
    pods.kill(1);
    pods.await_voters(&[0, 2, 4]).await;
    pods.await_evidence("the loss of", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_surplus_pod_asks_again_when_the_api_server_refuses_it() {
    let mut pods = Pods::new(3).await;
    pods.start(0..3, "");
    pods.await_voters(&[0, 1, 2]).await;
    pods.api.set_replicas(1);
    pods.api.refuse_next(4);
    pods.delete(1..3);
    pods.await_voters(&[0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn spares_get_the_votes_of_surplus_pods() {
    let mut pods = Pods::new(3).await;
    let flags = "--autopilot-remove-after=5s";
    pods.start(0..3, flags);
    pods.await_voters(&[0, 1, 2]).await;
    pods.api.set_replicas(5);
    pods.start(3..4, &format!("{flags} --leader-priority=2"));
    pods.start(4..5, flags);
    pods.await_spares(&[3, 4]).await;
    pods.kill(1);
    pods.await_voters(&[0, 2, 3]).await;
    pods.await_tolerance().await;
    pods.kill(2);
    pods.await_voters(&[0, 3, 4]).await;
    pods.start(1..3, flags);
    pods.await_spares(&[1, 2]).await;
    pods.api.set_replicas(3);
    pods.delete(3..5);
    pods.await_voters(&[0, 1, 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_pod_bootstraps_no_second_cluster_while_unlisted_pods_are_unresponsive() {
    let mut pods = Pods { listed: 0..1, ..Pods::new(1).await };
    pods.start(0..1, "--autopilot-voters=7");
    eventually("a write", async || pods.client().put("key", "value").await).await;
    pods.api.set_replicas(3);
    pods.start(1..3, "--autopilot-voters=7");
    pods.await_voters(&[0, 1, 2]).await;
    pods.await_tolerance().await;

    pods.kill(0);
    [1, 2].iter().for_each(|other| pods.running[other].pause());
    fs::remove_dir_all(pods.slots[0].node.path("data")).unwrap();
    pods.api.refuse_next(1);
    pods.start(0..1, "--autopilot-voters=7");
    logged(&pods.running[&0], &["not bootstrapping"]).await;
    [1, 2].iter().for_each(|other| pods.running[other].resume());
    assert!(eventually("a read", async || pods.client().get("key").await).await.is_some());
}
