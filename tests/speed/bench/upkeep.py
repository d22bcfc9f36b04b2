"""What clients and disks feel of backups, defragmentations and members that catch up."""

import concurrent.futures
import pathlib
import subprocess
import time

from disk import DiskPeak
from load import VALUE_BYTES, wait_until_idle
from members import applied_index, find_leader, has_applied
from servers import Cluster, clean_environment

# The clients write at this rate, far below what the servers can do.
STEADY_RATE = 1_500
KEYS = 1_000_000
KEY_BYTES = 16
# Written while a member is away: more than etcd keeps in its log, so that it needs a snapshot.
MISSED_PUTS = 100_000
CLIENTS, CONNECTIONS = 100, 10
CATCH_UP_SECONDS_MAX = 300


def upkeep(server, folder, load, etcdctl, rows):
    """The rows with upkeep, on three members that share a store. Each p99 is that of puts at a steady rate."""
    with Cluster(server, folder, members=3) as cluster:
        cluster.start(etcdctl)
        all_keys = ["--key-size", KEY_BYTES, "--key-space-size", KEYS]
        load.run(cluster, "put", CLIENTS, CONNECTIONS, *all_keys, "--fill", "--total", 1)
        # Otherwise the work that is left from this counts as quiet.
        wait_until_idle(cluster.pids)
        # Backups are saved by each server's own client.
        client = load.kvorumctl if pathlib.Path(server).name == "kvorum" else etcdctl
        upkeep = Upkeep(cluster, load, etcdctl, client, all_keys)
        found = {}
        if rows & {"backup", "catch-up"}:
            found["quiet p99"] = upkeep.put_steadily()
        if rows & {"backup", "disk-peak"}:
            found |= upkeep.back_up()
        if "disk-peak" in rows:
            found |= upkeep.defragment()
        if rows & {"catch-up", "disk-peak"}:
            found |= upkeep.catch_up()
    for row in ("backup", "catch-up"):
        if row in rows:
            found[f"{row} cost"] = found[f"{row} p99"] / found["quiet p99"]
    return found


class Upkeep:
    """The work on one cluster, whose keys and values come to `live_bytes`."""

    def __init__(self, cluster, load, etcdctl, client, all_keys):
        self.cluster = cluster
        self.load = load
        self.etcdctl = etcdctl
        self.client = client
        self.all_keys = all_keys
        self.live_bytes = KEYS * (KEY_BYTES + VALUE_BYTES)
        self.pool = concurrent.futures.ThreadPoolExecutor(1)

    def put_steadily(self, served=None):
        """The p99 of puts at the steady rate, to all members or to `served`."""
        run = self.load.run(served or self.cluster, "put", CLIENTS, CONNECTIONS, *self.all_keys, "--rate", STEADY_RATE)
        return run["latency_us"]["p99"]

    def run_client(self, member, *words):
        """Runs the client on one member."""
        command = [str(self.client), "--endpoints", member.endpoint, "--command-timeout=300s", *map(str, words)]
        done = subprocess.run(command, capture_output=True, text=True, env=clean_environment())
        if done.returncode != 0:
            raise SystemExit(f"{' '.join(command)}\n{done.stdout}{done.stderr}{member.log_tail()}")

    def peak(self, name, peak):
        """A peak on disk as a figure."""
        return {f"{name} peak": peak.bytes / self.live_bytes}

    def back_up(self):
        """Backups of the leader, one after the other, as long as the clients write. They are deleted afterwards: a disk needs
        time for that too."""
        backups = []
        leader = find_leader(self.etcdctl, self.cluster)
        with DiskPeak(self.cluster.members) as peak:
            puts = self.pool.submit(self.put_steadily)
            while not puts.done():
                backups.append(self.cluster.folder / f"backup-{len(backups)}")
                self.run_client(leader, "snapshot", "save", backups[-1])
        for backup in backups:
            backup.unlink()
        return {"backup p99": puts.result()} | self.peak("backup", peak)

    def defragment(self):
        """Defragments all members, one after the other."""
        with DiskPeak(self.cluster.members) as peak:
            for member in self.cluster.members:
                self.run_client(member, "defrag")
        return self.peak("defragment", peak)

    def catch_up(self):
        """Stops a member that does not lead, writes a lot, and starts the member again while the clients write."""
        leader = find_leader(self.etcdctl, self.cluster)
        away = next(member for member in self.cluster.members if member is not leader)
        away.stop()
        served = Served([member for member in self.cluster.members if member is not away])
        self.load.run(served, "put", CLIENTS, CONNECTIONS, *self.all_keys, "--total", MISSED_PUTS)
        index = applied_index(self.etcdctl, leader)
        with DiskPeak(self.cluster.members) as peak:
            puts = self.pool.submit(self.put_steadily, served)
            begun = time.monotonic()
            away.start()
            while not has_applied(self.etcdctl, away, index):
                if time.monotonic() - begun > CATCH_UP_SECONDS_MAX:
                    raise SystemExit(f"{away.name} has not caught up in time:\n{away.log_tail()}")
                time.sleep(0.1)
            seconds = time.monotonic() - begun
            p99 = puts.result()
        return {"catch-up p99": p99, "catch-up seconds": seconds} | self.peak("catch-up", peak)


class Served:
    """The members that clients use, for a load that leaves the others alone."""

    def __init__(self, members):
        self.endpoints = ",".join(member.endpoint for member in members)
        self.pids = [member.process.pid for member in members]
