"""The life of a release with all features, under writes."""

import json
import threading
import time

from cluster import IMAGE
from operators import CA_FLAG, TLS, define, issue_certificate
from pods import Pods
from processes import Server, expect, output, section, wait_for
from releases import BASE_VALUES, Release, Writer, kubectl, writing

LOCATION = "file:///backups"
ALL_VALUES = {
    "observers": 1,
    "auth": {"enabled": True},
    "tls": TLS,
    "backup": {"url": LOCATION},
    "restore": {"from": LOCATION, "allowEmptyStart": True},
    # A restore first watches the location for 36 intervals.
    "extraArgs": [*BASE_VALUES["extraArgs"], "--backup-interval=1s"],
    "extraVolumes": [{"name": "backups", "persistentVolumeClaim": {"claimName": "backups"}}],
    "extraVolumeMounts": [{"name": "backups", "mountPath": "/backups"}],
    "networkPolicy": {"enabled": True},
    "metrics": {part: {"enabled": True} for part in ("serviceMonitor", "prometheusRule", "dashboard")},
    "zoneSpread": "DoNotSchedule",
}


def live(pods: Pods) -> None:
    release = install(pods)
    with writing(release) as writer:
        for step in (lose_a_volume, enlarge_volumes, upgrade):
            step(release)
            writer.verify()
        lose_everything(release, writer)


def install(pods: Pods) -> Release:
    section("Install with TLS, a password, backups and an observer")
    spec = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
    pods.api.call("POST", pods.path("persistentvolumeclaims"), {"metadata": {"name": "backups"}, "spec": spec})
    for kind in ("ServiceMonitor", "PrometheusRule"):
        define(kind, "monitoring.coreos.com")
    issue_certificate()
    release = Release(pods, scheme="https")
    release.install(ALL_VALUES)
    user = f"--user=root:{pods.secret('kvorum-auth')['root-password'].decode()}"
    release.client_flags = (CA_FLAG, user)
    release.await_voters(3)
    refused = release.execute(0, "kvorumctl", "put", "key", "value")
    expect("user name is empty" in refused.stdout, f"a write without a user: {refused.stdout}")
    release.ask("get", "key", service="kvorum-observers")
    print(release.execute(0, "kvorumctl", user, "doctor").stdout, end="")
    return release


def lose_a_volume(release: Release) -> None:
    section("Delete the volume of a pod")
    old_id = release.await_voters(3)["kvorum-0"]
    kubectl("delete", "pvc/data-kvorum-0", "pod/kvorum-0")
    wait_for("a new id", lambda: release.await_voters(3)["kvorum-0"] != old_id)


def enlarge_volumes(release: Release) -> None:
    section("Change the size of new volumes")
    staying = release.pods.running()
    release.expect_refusal("cannot be changed", "--set=service.headless.nameSuffix=headless")
    release.expect_refusal("enlarge the claims", "--set=persistence.size=16Gi")
    kubectl("delete", "statefulset", "--selector=app.kubernetes.io/instance=kvorum", "--cascade=orphan")
    release.upgrade("--set=persistence.size=16Gi")
    expect(release.pods.running() == staying, "a pod has restarted")


def upgrade(release: Release) -> None:
    section("Upgrade, and roll a broken upgrade back")
    ids = release.await_voters(3)
    ready_counts = set()
    has_ended = threading.Event()

    def count_ready() -> None:
        while not has_ended.wait(0.5):
            ready_counts.add(sum(pod.is_ready for name, pod in release.pods.running().items() if name in ids))

    Server.watch(count_ready)
    release.upgrade(f"--set=image={IMAGE}:2,restore.allowEmptyStart=false")
    images = {pod.manifest["spec"]["containers"][0]["image"] for pod in release.pods.running().values()}
    expect(images == {f"{IMAGE}:2"}, f"the pods have the images {images}")
    release.upgrade("--set=extraArgs={--no-such-flag}", waits=False)
    wait_for("a crash", lambda: any(pod.restart_count for name, pod in release.pods.running().items() if name in ids))
    output(release.helm, "rollback", release.name)
    expect(release.await_voters(3) == ids, "a member was replaced")
    has_ended.set()
    expect(min(ready_counts) == 2, f"the numbers of ready voters were {ready_counts}")


def lose_everything(release: Release, writer: Writer) -> None:
    section("Lose all pods with their volumes")
    location = f"file://{release.pods.volume('backups')}"

    def saved() -> int:
        return int(json.loads(output("kvorum", "snapshot", "list", location, "-w", "json"))[-1]["to"]["revision"])

    old_ids = set(release.voters())
    revision = writer.acknowledged[-1].revision
    wait_for("a backup", lambda: saved() >= revision)
    release.ask("get", "load/1", service="kvorum-observers")
    revision = saved()
    for pod in release.pods.running().values():
        release.pods.signal(pod, "SIGSTOP")
    lost_at = time.monotonic()
    kubectl("delete", "pvc,pod", "--now", "--selector=app.kubernetes.io/instance=kvorum")
    missing = writer.missing()
    expect(all(write.revision > revision for write in missing), f"writes are lost that were in the backup: {missing}")
    expect(not set(release.await_voters(3).values()) & old_ids, "the members have their old ids")
    release.ask("get", "load/1", service="kvorum-observers")
    print(f"{len(missing)} writes are lost, of the last {lost_at - missing[0].acknowledged_at if missing else 0:.1f} s")
