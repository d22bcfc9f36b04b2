"""The row with Kubernetes' requests under etcd's Go client: three members, mutual TLS and 2 GB of data."""

from pathlib import Path

from go_load import run
from load import cpu_seconds, wait_until_idle
from servers import Cluster, with_tls

OBJECTS = {"keys": 1_000_000, "value_bytes": 2048}
# Kubernetes compacts every five minutes. A large cluster makes about this many updates in that time.
UPDATES = 100_000
QUOTA = ("--quota-backend-bytes", str(8 * 2**30))


def kubernetes_mix(server: Path, folder: Path, load, etcdctl: Path) -> dict[str, float]:
    """The cost of an update with its share of watches, lists and a compaction."""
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
    return {f"mix {name}": value for name, value in figures.items()}
