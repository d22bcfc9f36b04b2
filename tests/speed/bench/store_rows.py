"""The measurements of `store`. Each takes a server, starts its own members, and returns figures by name."""

import contextlib
import os
import re
import signal
import subprocess
import time
import urllib.request
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from footprint import drop_page_cache, footprint, sample_peak
from go_load import KEY_BYTES, PREFIX, fill, put_each, run
from load import Load, cpu_seconds, written_bytes
from members import applied_index, find_leader, has_applied, member_status, restart_seconds
from pods import put_pods
from servers import Cluster, Member, clean_environment

Figures = dict[str, float]

FLAGS = ("--quota-backend-bytes", str(64 * 2**30))
STEP_SECONDS_MAX = 1800
# etcd removes old files of its log only every 30 s.
PURGE_SECONDS = 35
# Members of a cluster use some CPU even without requests, above all while one of them is stopped.
SETTLED_SECONDS, SETTLED_CPU_SHARE_MAX, SETTLED_BYTES_MAX = 2, 0.1, 500_000
LIST_COUNT = 3
LARGE_VALUE_BYTES = 32 * 1024


@dataclass
class Setup:
    """A server to measure. `client` is its own command line client; `scale` multiplies all numbers of keys and requests."""

    server: Path
    client: Path
    kvorumctl: Path
    folder: Path
    scale: float

    def scaled(self, count: int) -> int:
        return max(1, round(count * self.scale))

    @contextlib.contextmanager
    def cluster(self, member_count: int = 1) -> Iterator[Cluster]:
        """Running members, whose data is deleted after the block."""
        with Cluster(self.server, self.folder, member_count, FLAGS) as cluster:
            cluster.start(self.kvorumctl)
            try:
                yield cluster
            except subprocess.CalledProcessError as error:
                raise SystemExit("\n".join([repr(error), *(member.log_tail() for member in cluster.members)])) from error

    def run_client(self, member: Member, *words: object) -> None:
        command = [str(self.client), "--endpoints", member.endpoint, f"--command-timeout={STEP_SECONDS_MAX}s", *map(str, words)]
        done = subprocess.run(command, capture_output=True, text=True, check=False, env=clean_environment())
        if done.returncode != 0:
            raise SystemExit(f"{' '.join(command)}\n{done.stdout}{done.stderr}{member.log_tail()}")

    def disk_at_rest(self, cluster: Cluster, row: str) -> Figures:
        """The disk of a single member in MB, and the log's part of it, once it has purged its log."""
        time.sleep(PURGE_SECONDS * min(1, self.scale))
        wait_until_settled(cluster.pids)
        disk = footprint(cluster.members[0])
        return {row: (disk.log_bytes + disk.state_bytes) / 1e6, f"{row} log": disk.log_bytes / 1e6}


def disk_4000(setup: Setup) -> Figures:
    with setup.cluster() as cluster:
        put_each(cluster, setup.scaled(250_000), 4000)
        return setup.disk_at_rest(cluster, "disk-4000")


def disk_256(setup: Setup) -> Figures:
    with setup.cluster() as cluster:
        fill(cluster, setup.scaled(5_100_000), 256)
        return setup.disk_at_rest(cluster, "disk-256")


def disk_pods(setup: Setup) -> Figures:
    """The store after a compaction and a defragmentation, which trains new dictionaries."""
    with setup.cluster() as cluster:
        (member,) = cluster.members
        put_pods(member, setup.scaled(100_000))
        setup.run_client(member, "compaction", "--physical", 2)
        setup.run_client(member, "defrag")
        disk = setup.disk_at_rest(cluster, "disk-pods")
        return {"disk-pods": disk["disk-pods"] - disk["disk-pods log"]}


def reboot(setup: Setup) -> Figures:
    with setup.cluster() as cluster:
        put_each(cluster, setup.scaled(250_000), 4000)
        return {"reboot": cold_start_seconds(setup, cluster)}


def start_growth(setup: Setup) -> Figures:
    """Starts with the same keys and values of two sizes."""
    figures = {}
    for gigabytes in (1, 10):
        with setup.cluster() as cluster:
            fill(cluster, setup.scaled(250_000), 4000 * gigabytes)
            figures[f"start {gigabytes}"] = cold_start_seconds(setup, cluster)
    return figures | {"start growth": figures["start 10"] / figures["start 1"]}


def cold_start_seconds(setup: Setup, cluster: Cluster) -> float:
    """Kills a single member once it is idle. Returns the time from a start without page cache to a linearizable read."""
    member = cluster.members[0]
    wait_until_settled(cluster.pids)
    member.stop(signal.SIGKILL)
    drop_page_cache(member)
    seconds = restart_seconds(cluster, member, setup.kvorumctl)
    # A get fails if its key is missing.
    run(cluster, "get", 0, clients=1, keys=1, total=1)
    return seconds


def is_running(member: Member) -> bool:
    return member.process is not None and member.process.poll() is None


def paged_list(setup: Setup) -> Figures:
    key_count = setup.scaled(95_000)
    with setup.cluster() as cluster:
        put_each(cluster, key_count, 2000, shuffle=True)
        wait_until_settled(cluster.pids)
        return {"list": run(cluster, "list", 0, clients=1, keys=key_count, total=LIST_COUNT)["cpu"] / 1e6}


def random_get(setup: Setup) -> Figures:
    key_count = setup.scaled(500_000)
    with setup.cluster() as cluster:
        fill(cluster, key_count, 1000)
        wait_until_settled(cluster.pids)
        flags = ["--prefix", PREFIX, "--key-size", KEY_BYTES, "--key-space-size", key_count]
        figures = Load(setup.kvorumctl, 0).run(cluster, "range", 100, 10, *flags, "--total", setup.scaled(200_000))
        return {"get": figures["servers"]["cpu_us_per_operation"]}


def large_put(setup: Setup) -> Figures:
    """Puts to new keys, spread over three members. Bytes written include those that follow the last put."""
    put_count = setup.scaled(20_000)
    with setup.cluster(3) as cluster:
        wait_until_settled(cluster.pids)
        device_before, members_before = written_bytes(setup.folder), [dirtied_bytes(pid) for pid in cluster.pids]
        rate = put_each(cluster, put_count, LARGE_VALUE_BYTES)["rate"]
        wait_until_settled(cluster.pids)
        value_bytes = put_count * LARGE_VALUE_BYTES
        most_dirtied = max(dirtied_bytes(pid) - before for pid, before in zip(cluster.pids, members_before))
        return {"large-put": rate, "large-put process": most_dirtied / value_bytes,
                "large-put device": (written_bytes(setup.folder) - device_before) / 3 / value_bytes}


def wait_until_settled(pids: Sequence[int]) -> None:
    """Waits until the processes hardly compute or write. A throttled rewrite of files shows only in the bytes."""
    deadline = time.monotonic() + STEP_SECONDS_MAX
    while time.monotonic() < deadline:
        cpu_before, bytes_before = cpu_seconds(pids), sum(map(dirtied_bytes, pids))
        time.sleep(SETTLED_SECONDS)
        cpu_share = (cpu_seconds(pids) - cpu_before) / SETTLED_SECONDS / len(pids)
        if cpu_share < SETTLED_CPU_SHARE_MAX and sum(map(dirtied_bytes, pids)) - bytes_before < SETTLED_BYTES_MAX:
            return
    raise SystemExit(f"the servers are still busy after {STEP_SECONDS_MAX} s")


def dirtied_bytes(pid: int) -> int:
    """The bytes of page cache that a process has made dirty. Other processes do not count, but parts of pages count whole."""
    return int(re.findall(r"^write_bytes: (\d+)", Path(f"/proc/{pid}/io").read_text(), re.MULTILINE)[0])


def fullest(setup: Setup) -> Figures:
    """The peaks of three members without their logs, as multiples of the keys and values of all retained revisions.

    Half of the keys are overwritten before the backup. The compaction counts against the data before it, the defragmentation
    against the data after it. The follower that catches up has its old state, and has missed an overwrite of every key.
    """
    key_count, value_bytes = setup.scaled(125_000), 4000
    live_bytes = key_count * (KEY_BYTES + value_bytes)
    with_history_bytes = live_bytes + key_count // 2 * (KEY_BYTES + value_bytes)
    figures: Figures = {}
    with setup.cluster(3) as cluster:
        members, leader = cluster.members, find_leader(setup.kvorumctl, cluster)

        @contextlib.contextmanager
        def step(name: str, data_bytes: int) -> Iterator[None]:
            with sample_peak(members) as peak:
                yield
                wait_until_settled(cluster.pids)
            figures[f"fullest {name}"] = peak.state_bytes / data_bytes
            log = "fullest log behind" if name == "catch-up" else "fullest log"
            figures[log] = max(figures.get(log, 0), peak.log_bytes / 2**20)

        with step("writes", with_history_bytes):
            put_each(cluster, key_count, value_bytes)
            put_each(cluster, key_count, value_bytes, shuffle=True, total=key_count // 2)
        with step("backup", with_history_bytes):
            setup.run_client(leader, "snapshot", "save", setup.folder / "backup")
            os.remove(setup.folder / "backup")
        with step("compaction", with_history_bytes):
            setup.run_client(leader, "compaction", "--physical", member_status(setup.kvorumctl, leader)["header"]["revision"])
        with step("defragmentation", live_bytes):
            for member in members:
                setup.run_client(member, "defrag")
        with step("catch-up", 2 * live_bytes):
            figures["fullest snapshots"] = catch_up(setup, cluster, key_count, value_bytes)
    return figures


def catch_up(setup: Setup, cluster: Cluster, key_count: int, value_bytes: int) -> float:
    """Overwrites keys while a follower is stopped, and lets it catch up. Returns the number of snapshots that it received."""
    leader = find_leader(setup.kvorumctl, cluster)
    follower = next(member for member in cluster.members if member is not leader)
    follower.stop()
    put_each(cluster, key_count, value_bytes, endpoints=leader.endpoint)
    wait_until_settled(cluster.pids)
    index, begun = applied_index(setup.kvorumctl, leader), time.monotonic()
    follower.start()
    while not has_applied(setup.kvorumctl, follower, index):
        if not is_running(follower) or time.monotonic() - begun > STEP_SECONDS_MAX:
            raise SystemExit(f"{follower.name} has not caught up:\n{follower.log_tail()}")
        time.sleep(0.2)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"{follower.client_url}/metrics") as response:
        metrics = response.read().decode()
    return sum(map(float, re.findall(r"^etcd_network_snapshot_receive_success\S* (\S+)", metrics, re.MULTILINE)))
