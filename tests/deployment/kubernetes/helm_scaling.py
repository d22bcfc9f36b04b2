"""Changes of a release's size, under writes."""

from cluster import IMAGE
from pods import Pods
from processes import expect, section, wait_for
from releases import Release, Writer, cordoned, kubectl, writing


def scale(pods: Pods) -> None:
    release = Release(pods)
    install_on_one_node(release)
    with writing(release) as writer:
        section("Grow from 1 to 3 on that node, with a restart")
        with cordoned("b", "c"):
            release.upgrade("--set=replicas=3,sharedNodes=allow")
        ids = release.await_voters(3)
        writer.verify()

        section("Scale from 3 to 7 to 3, and lose a pod at once")
        staying = pods.running()
        release.upgrade("--set=replicas=7")
        release.await_voters(7)
        release.upgrade("--set=replicas=3", waits=False)
        expect_shrink(release, 3)
        expect(pods.running() == staying, "a change of size has restarted a pod")
        lose_a_pod(release, writer)

        section("Grow to 5 with kubectl, on old volumes, and shrink to 3 with a restart")
        kubectl("scale", "statefulset/kvorum", "--replicas=5")
        release.await_voters(5)
        release.upgrade(f"--set=replicas=3,image={IMAGE}:2", "--force-conflicts")
        expect_shrink(release, 3)
        expect(release.await_voters(3) == ids, "a member was replaced")
        writer.verify()

        section("Shrink from 3 to 1 with kubectl, stop the last pod, and start it")
        kubectl("scale", "statefulset/kvorum", "--replicas=1")
        expect_shrink(release, 1)
        writer.verify()
        kubectl("scale", "statefulset/kvorum", "--replicas=0")
        wait_for("the end of the pod", lambda: not release.all_pods())
        kubectl("scale", "statefulset/kvorum", "--replicas=1")
        writer.verify()


def install_on_one_node(release: Release) -> None:
    section("Install three voters on one node, and settle for one")
    with cordoned("b", "c"):
        # No member is removed merely because it is dead.
        release.install({"removeAfterSeconds": 3600})
        release.await_unschedulable(2)
        wait_for("one pod", release.pods.running)
        release.upgrade("--set=replicas=1", waits=False)
        kubectl("delete", "pod", "--selector=kvorum/cluster=kvorum", "--ignore-not-found")
        release.await_voters(1)


def expect_shrink(release: Release, count: int) -> None:
    """The members must have left by the time that their pods are gone."""
    names = {f"kvorum-{number}" for number in range(count)}
    wait_for("the end of the pods", lambda: {pod["metadata"]["name"] for pod in release.all_pods()} == names)
    voters = release.voters()
    expect(set(voters.values()) == names, f"the voters are {voters}")


def lose_a_pod(release: Release, writer: Writer) -> None:
    # Frozen at first, because the kubelet would restart a killed one before the writes have proven anything.
    victim = release.pods.running()["kvorum-1"]
    release.pods.signal(victim, "SIGSTOP")
    release.ask("put", "without", "kvorum-1", service="kvorum-0.kvorum-peers")
    expect(release.pods.running()["kvorum-1"] == victim, "the write had to wait for the pod's restart")
    release.pods.signal(victim, "SIGKILL")
    wait_for("the pod's restart", lambda: release.pods.running()["kvorum-1"] != victim)
    release.await_voters(3)
    writer.verify()
