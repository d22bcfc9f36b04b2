"""Rows under etcd's Go client with slow links and disks. A request on an idle cluster is the limit for the others."""

import concurrent.futures
import contextlib
import dataclasses
from collections.abc import Iterator
from pathlib import Path

from go_load import delayed_links, program, run
from load import Load
from members import find_leader
from servers import Cluster, Member

FEW_CLIENTS = 10
# Few, so that they are written quickly on slow disks.
READ_KEYS = 1_000


@dataclasses.dataclass(frozen=True)
class Cloud:
    """The delay of a link in each direction, the time added to each sync, and the number of voters."""

    link_ms: int
    sync_ms: int
    voters: int

    def __str__(self) -> str:
        return f"{self.voters} members, {self.link_ms} ms each way, {self.sync_ms} ms more a sync"

    @contextlib.contextmanager
    def cluster(self, server: Path, folder: Path, etcdctl: Path) -> Iterator[Cluster]:
        """A running cluster with these delays."""
        with Cluster(server, folder, members=self.voters) as cluster, delayed_links(cluster, f"{self.link_ms}ms"):
            for member in cluster.members:
                member.argv[:0] = [str(program("slowsync")), f"-delay={self.sync_ms}ms"]
            cluster.start(etcdctl)
            yield cluster


CLOUDS = {
    "cloud": Cloud(link_ms=1, sync_ms=2, voters=3),
    "cloud-links": Cloud(link_ms=10, sync_ms=2, voters=3),
    "cloud-disks": Cloud(link_ms=1, sync_ms=10, voters=3),
    "cloud-five": Cloud(link_ms=1, sync_ms=2, voters=5),
}


def measure_loads(cluster: Cluster, leader: Member, seconds: int) -> dict[str, float]:
    """The median latency of each load, also as a multiple of its limit."""
    follower = next(member for member in cluster.members if member is not leader)
    run(cluster, "fill", seconds, keys=READ_KEYS)
    puts = {
        "leader": run(cluster, "put", seconds, clients=1, endpoints=leader.endpoint),
        "follower": run(cluster, "put", seconds, clients=1, endpoints=follower.endpoint),
        "few": run(cluster, "put", seconds, clients=FEW_CLIENTS),
        "many": run(cluster, "put", seconds),
    }
    gets = {"get": run(cluster, "get", seconds, clients=1, keys=READ_KEYS, endpoints=leader.endpoint)}
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        writing = pool.submit(run, cluster, "put", seconds, clients=FEW_CLIENTS)
        gets["mixed"] = run(cluster, "get", seconds, clients=FEW_CLIENTS, keys=READ_KEYS)
        puts["mixed-put"] = writing.result()
    found = {"many rate": puts["many"]["rate"]}
    for loads, limit in ((puts, puts["leader"]), (gets, gets["get"])):
        for name, figures in loads.items():
            found |= {f"{name} p50": figures["p50"], f"{name} limit": figures["p50"] / limit["p50"]}
    return found


def in_clouds(server: Path, folder: Path, load: Load, etcdctl: Path, rows: set[str]) -> dict[str, float]:
    """The figures of the chosen clouds, each on a fresh cluster."""
    found = {}
    for row in sorted(rows & CLOUDS.keys()):
        with CLOUDS[row].cluster(server, folder, etcdctl) as cluster:
            figures = measure_loads(cluster, find_leader(etcdctl, cluster), load.seconds)
        found |= {f"{row} {name}": value for name, value in figures.items()}
    return found
