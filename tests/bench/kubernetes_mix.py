"""The row with Kubernetes' requests under etcd's Go client: three members, mutual TLS and 2 GB of data."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

from go_load import delayed_links, program, run
from load import cpu_seconds, wait_until_idle
from servers import Cluster, with_tls

OBJECTS = {"keys": 1_000_000, "value_bytes": 2048}
# Kubernetes compacts every five minutes. A large cluster makes about this many updates in that time.
UPDATES = 100_000
QUOTA = ("--quota-backend-bytes", str(8 * 2**30))

NETWORK_DELAY = "1ms"
SYNC_DELAY = "2ms"
P99_MICROS_MAX = 25_000
# The search for the rate doubles from here, and then halves the last step this many times.
FIRST_RATE = 200
REFINEMENTS = 2


@contextlib.contextmanager
def in_a_cloud(cluster: Cluster, etcdctl: Path) -> Iterator[None]:
    """Restarts the members behind a relay that delays their messages, and delays their syncs."""
    cluster.stop()
    for member in cluster.members:
        member.argv[:0] = [str(program("slowsync")), f"-delay={SYNC_DELAY}"]
    with delayed_links(cluster, NETWORK_DELAY):
        cluster.start(etcdctl)
        wait_until_idle(cluster.pids)
        yield


def highest_rate(cluster: Cluster, seconds: int) -> int:
    """The highest rate of updates whose p99 is within the limit. A rate fails if it misses that twice."""

    def holds(rate: int) -> bool:
        return any(run(cluster, "mix", seconds, rate=rate, **OBJECTS)["p99"] <= P99_MICROS_MAX for _ in range(2))

    held, missed = 0, FIRST_RATE
    while holds(missed):
        held, missed = missed, 2 * missed
    for _ in range(REFINEMENTS):
        middle = (held + missed) // 2
        held, missed = (middle, missed) if holds(middle) else (held, middle)
    return held


def kubernetes_mix(server: Path, folder: Path, load, etcdctl: Path) -> dict[str, float]:
    """The cost of an update with its share of watches, lists and a compaction. Then the rate in a cloud."""
    certificates = folder.with_name("certificates")
    certificates.mkdir(exist_ok=True)
    with with_tls(certificates), Cluster(server, folder, members=3, flags=QUOTA) as cluster:
        cluster.start(etcdctl)
        run(cluster, "fill-mix", load.seconds, clients=6, **OBJECTS)
        # These updates leave the history that the compaction removes.
        run(cluster, "mix", load.seconds, total=UPDATES, **OBJECTS)
        wait_until_idle(cluster.pids)
        figures = run(cluster, "mix", load.seconds, total=UPDATES, compact_at=UPDATES // 10, **OBJECTS)
        # Work that a server has put off counts as well.
        before = cpu_seconds(cluster.pids)
        wait_until_idle(cluster.pids)
        figures["cpu"] += 1e6 * (cpu_seconds(cluster.pids) - before) / UPDATES
        with in_a_cloud(cluster, etcdctl):
            figures["cloud rate"] = highest_rate(cluster, load.seconds)
    return {f"mix {name}": value for name, value in figures.items()}
