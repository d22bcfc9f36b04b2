"""The nodes and zones of a new release's voters."""

from pods import Pods
from processes import expect, section, wait_for
from releases import TIMEOUT, Release, cordoned, kubectl
from workers import ZONE


def drain(pods: Pods) -> None:
    section("Install with the defaults, uninstall, and install again")
    release = Release(pods)
    release.install({})
    ids = release.await_voters(3)
    secret = pods.secret("kvorum-autopilot")
    release.ask("put", "key", "value")
    release.uninstall()
    release.install({})
    expect(release.await_voters(3) == ids and release.ask("get", "key").get("count") == 1, "the cluster is another one")
    expect(pods.secret("kvorum-autopilot") == secret, "the secret has changed")

    section("Drain a node, after an upgrade")
    release.upgrade()
    with cordoned("a"):
        kubectl("drain", "a", "--delete-emptydir-data", TIMEOUT)
        release.await_unschedulable(1)
        release.ask("put", "key", "during the drain")
    release.await_voters(3)
    nodes = {pod.node for pod in pods.running().values()}
    expect(len(nodes) == 3, f"the pods are on the nodes {nodes}")
    findings = release.findings()
    expect(not findings & {"voters-share-node", "voters-share-zone", "scale-unreadable"}, f"doctor finds {findings}")


def share_a_zone(pods: Pods) -> None:
    section("Read the zones from the nodes, of which two share one")
    release = Release(pods, helm="helm3")
    kubectl("label", "--overwrite", "node/b", f"{ZONE}=a")
    try:
        release.install({"zoneFromNode": True, "serviceAccount": {"create": True}})
        release.await_voters(3)
        wait_for("doctor's finding", lambda: "voters-share-zone" in release.findings())
        release.uninstall()
    finally:
        kubectl("label", "--overwrite", "node/b", f"{ZONE}=b")
