//! Static pods of Kubernetes distributions, and kubespray's service.

use crate::deployments::node::{Node, log_when_ready};

/// The lists `command` and `args` of a manifest, without the name of the program.
fn flags(manifest: &str) -> Vec<String> {
    let items = manifest.lines().filter_map(|line| line.trim().strip_prefix("- --"));
    items.map(|flag| format!("--{flag}")).collect()
}

/// The paths of the probes in a manifest.
fn probes(manifest: &str) -> Vec<&str> {
    manifest.lines().filter_map(|line| line.trim().strip_prefix("path: ")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn kubeadms_static_pod_runs_kvorum() {
    let mut node = Node::new();
    let manifest = node.adapted("kubeadm.yaml");
    let pki = |name: &str| format!("/etc/kubernetes/pki/etcd/{name}");
    let [ca, server, server_key] = ["ca.crt", "server.crt", "server.key"].map(pki);
    let [peer, peer_key] = ["peer.crt", "peer.key"].map(pki);
    node.certify(&[&ca], &[[&server, &server_key], [&peer, &peer_key]]);
    let flags = flags(&manifest);
    assert_eq!(flags.len(), 19);

    let process = node.start(&flags, &[]);
    let probes = probes(&manifest);
    assert_eq!(probes, ["/livez", "/readyz", "/readyz"]);
    // Earlier versions of kubeadm ask for these.
    for path in probes.into_iter().chain(["/health?exclude=NOSPACE&serializable=true", "/health"]) {
        node.probe("127.0.0.1:2381", path).await;
    }
    for address in ["127.0.0.1:2379", "10.0.0.10:2379"] {
        node.write_and_read(address, Some([&ca, &server, &server_key])).await;
    }
    let log = log_when_ready(&process).await;
    assert!(log.contains("--snapshot-count=10000 needs nothing"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn rke2s_static_pod_runs_kvorum() {
    let mut node = Node::new();
    let manifest = node.adapted("rke2.yaml");
    let config = node.adapted("rke2.conf.yaml");
    node.write("/var/lib/rancher/rke2/server/db/etcd/config", &config);
    let tls = |name: &str| format!("/var/lib/rancher/rke2/server/tls/etcd/{name}");
    let [ca, peer_ca, server, server_key] =
        ["server-ca.crt", "peer-ca.crt", "server-client.crt", "server-client.key"].map(tls);
    let [peer, peer_key] = ["peer-server-client.crt", "peer-server-client.key"].map(tls);
    node.certify(&[&ca, &peer_ca], &[[&server, &server_key], [&peer, &peer_key]]);

    let process = node.start(&flags(&manifest), &[]);
    let probes = probes(&manifest);
    assert_eq!(probes, ["/health?serializable=true"]);
    node.probe("127.0.0.1:2381", probes[0]).await;
    node.write_and_read("10.0.0.10:2379", Some([&ca, &server, &server_key])).await;
    let log = log_when_ready(&process).await;
    assert!(log.contains("\"msg\":\"ready to serve client requests\""), "{log}");
    assert!(log.lines().all(|line| line.starts_with("{\"level\":\"")), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn kubesprays_environment_runs_kvorum() {
    let mut node = Node::new();
    let environment = node.adapted("kubespray.env");
    let ssl = |name: &str| format!("/etc/ssl/etcd/ssl/{name}");
    let [ca, member, key] = ["ca.pem", "member-node1.pem", "member-node1-key.pem"].map(ssl);
    node.certify(&[&ca], &[[&member, &key]]);
    let is_variable = |line: &&str| !line.is_empty() && !line.starts_with('#');
    let variables: Vec<String> =
        environment.lines().filter(is_variable).map(str::to_owned).collect();
    assert_eq!(variables.len(), 24);

    let _process = node.start(&[], &variables);
    for address in ["127.0.0.1:2379", "10.0.0.10:2379"] {
        node.write_and_read(address, Some([&ca, &member, &key])).await;
    }
}
