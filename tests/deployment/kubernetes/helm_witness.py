"""Two voters and a witness on two nodes, each of which loses its power in turn, under writes."""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager

from pods import Pods
from processes import expect, section, wait_for
from releases import LIST_WRITES, Release, Writer, absent, cordoned, writing
from workers import Worker

# The folder of a claim is on no node's disk, so the witness fails with neither node.
CLAIM = {"metadata": {"name": "witness"}, "spec": {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Mi"}}}}
VALUES = {
    "replicas": 2,
    "witness": {"url": "file:///witness"},
    "extraVolumes": [{"name": "witness", "persistentVolumeClaim": {"claimName": "witness"}}],
    "extraVolumeMounts": [{"name": "witness", "mountPath": "/witness"}],
}


def lose_each_node(pods: Pods) -> None:
    section("Install two voters and a witness on two nodes")
    release = Release(pods)
    with cordoned(*list(pods.cluster.nodes)[2:]):
        pods.api.call("POST", pods.path("persistentvolumeclaims"), CLAIM)
        release.install(VALUES)
        ids = release.await_voters(2)
        nodes = {pod.node for pod in pods.running().values()}
        expect(len(nodes) == 2, f"the pods are on the nodes {nodes}")
        await_usable_witness(release)
        with writing(release) as writer:
            leader = leader_number(release)
            for lost in (leader, 1 - leader):
                lose_node(release, writer, lost)
                expect(release.await_voters(2) == ids, "a member was replaced")
    pods.cluster.await_nodes()


def lose_node(release: Release, writer: Writer, lost: int) -> None:
    """Powers off the node of the pod with the number `lost`, and boots it once the other pod has accepted writes alone."""
    survivor = 1 - lost
    lost_name, survivor_name = (f"{release.name}-{number}" for number in (lost, survivor))
    before = release.pods.running()
    node = release.pods.cluster.nodes[before[lost_name].node]
    section(f"Power off node {node.name}, with the {'leader' if leader_number(release) == lost else 'follower'} {lost_name}")
    with powered_off(node):
        lost_at = time.monotonic()
        put = ("kvorumctl", "put", "survivor", survivor_name)
        wait_for(f"a write through {survivor_name}", lambda: release.execute(survivor, *put).returncode == 0)
        print(f"{survivor_name} accepts writes after {time.monotonic() - lost_at:.0f} s")
        wait_for(f"a hold by {survivor_name}", lambda: holders(release, survivor) == [survivor_name])
        # The service sends connections to the lost pod until Kubernetes marks its node as unreachable.
        address = before[survivor_name].manifest["status"]["podIP"]
        wait_for(f"a service without {lost_name}", lambda: release.pods.endpoints(release.name) == [address])
        print(f"the service has dropped {lost_name} after {time.monotonic() - lost_at:.0f} s")
        writer.verify()
        section(f"Boot node {node.name}")
        booted_at = time.monotonic()
    await_catch_up(release, writer, lost)
    await_usable_witness(release)
    print(f"{lost_name} has caught up, and the hold has ended, after {time.monotonic() - booted_at:.0f} s")
    writer.verify()
    expect(release.pods.running().get(survivor_name) == before[survivor_name], f"{survivor_name} has restarted")


@contextmanager
def powered_off(node: Worker) -> Iterator[None]:
    """Boots the node also after a failure, so that a cluster that is held up stays usable."""
    node.power_off()
    try:
        yield
    finally:
        node.power_on()


def await_usable_witness(release: Release) -> None:
    """Waits until both members serve, and `doctor` in each pod finds that either may be lost."""

    def is_usable(number: int) -> bool:
        report = release.report(number)
        states = [member["state"] for member in report["members"]]
        kinds = [finding["kind"] for finding in report["findings"]]
        # Members that know of no witness have no finding about it, but they have `no-tolerance`.
        return states == ["serving"] * 2 and not any(kind.startswith(("witness-", "no-tolerance")) for kind in kinds)

    wait_for("a witness without findings", lambda: is_usable(0) and is_usable(1))


def await_catch_up(release: Release, writer: Writer, number: int) -> None:
    """Waits until a pod's own data has all writes that are acknowledged by now."""
    expected = list(writer.acknowledged)

    def has_all() -> bool:
        done = release.execute(number, "kvorumctl", *LIST_WRITES, "--consistency=s", "-w", "json")
        return done.returncode == 0 and not absent(expected, json.loads(done.stdout))

    wait_for(f"all writes in {release.name}-{number}", has_all)


def leader_number(release: Release) -> int:
    """The number of the leader's pod."""
    leaders = [member["name"] for member in release.report()["members"] if member.get("is_leader")]
    expect(len(leaders) == 1, f"the leaders are {leaders}")
    return int(leaders[0].removeprefix(f"{release.name}-"))


def holders(release: Release, number: int) -> list[str]:
    """The members that hold the witness, according to `doctor` in a pod."""
    return [finding["member"] for finding in release.report(number)["findings"] if finding["kind"] == "witness-held"]
