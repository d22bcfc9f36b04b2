"""Loads under etcd's Go client, which is what most programs use."""

import contextlib
import functools
import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

from load import VALUE_BYTES, cpu_seconds
from servers import ROOT, Cluster, clean_environment, free_ports

CLIENTS = 100
CONNECTIONS = 12
# The keys of `kvorumctl bench`.
PREFIX, KEY_BYTES = "bench/", 16
TXNS_IN_FLIGHT, TXN_PUTS_MAX, TXN_BYTES_MAX = 4, 100, 1_000_000
# etcd purges its log only after a snapshot, which it takes every 10,000 entries.
SINGLE_PUTS = 50_000


@functools.cache
def program(name: str) -> Path:
    """Builds a program of tests/etcd/compat/go-client."""
    path = ROOT / ".peers" / f"go-{name}"
    command = ["go", "build", "-C", ROOT / "tests/etcd/compat/go-client", "-buildvcs=false", "-o", path, f"./{name}"]
    subprocess.run(command, check=True, env=os.environ | {"CGO_ENABLED": "0", "GOWORK": "off"})
    return path


def run(cluster: Cluster, operation: str, seconds: int, clients: int = CLIENTS, **more: object) -> dict[str, float]:
    """The figures of one load, with the servers' CPU for each operation. `more` are flags of the load generator."""
    flags = {"endpoints": cluster.endpoints, "operation": operation, "duration": f"{seconds}s", "value_bytes": VALUE_BYTES}
    flags |= {"clients": clients, "conns": min(clients, CONNECTIONS)} | more
    command = [program("bench"), *(f"-{name.replace('_', '-')}={value}" for name, value in flags.items())]
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=clean_environment()) as generator:
        # The measured load begins with the first line.
        generator.stdout.readline()
        before = cpu_seconds(cluster.pids)
        output = generator.stdout.read()
    if generator.returncode != 0:
        raise subprocess.CalledProcessError(generator.returncode, command)
    figures = json.loads(output)
    return figures | {"cpu": 1e6 * (cpu_seconds(cluster.pids) - before) / figures["operations"]}


def put_each(cluster: Cluster, key_count: int, value_bytes: int, **more: object) -> dict[str, float]:
    """Writes each key with a put of its own, and a random value that no compression shrinks."""
    return run(cluster, "fill", 0, min(CLIENTS, key_count), keys=key_count, value_bytes=value_bytes, **more)


def fill(cluster: Cluster, key_count: int, value_bytes: int) -> None:
    """Like `put_each`, but quick: only the last keys, at most half, get single puts. The others go in transactions."""
    single_count = min(SINGLE_PUTS, key_count // 2)
    batch = max(1, min(TXN_PUTS_MAX, TXN_BYTES_MAX // (KEY_BYTES + value_bytes)))
    run(cluster, "fill", 0, TXNS_IN_FLIGHT, keys=key_count - single_count, value_bytes=value_bytes, batch=batch)
    put_each(cluster, single_count, value_bytes, first=key_count - single_count)


@contextlib.contextmanager
def delayed_links(cluster: Cluster, delay: str) -> Iterator[None]:
    """Puts a relay before the peer port of each stopped member. It delays all bytes, in each direction."""
    pairs = []
    for member, port in zip(cluster.members, free_ports(len(cluster.members))):
        scheme, address = member.peer_url.split("://")
        pairs.append(f"{address}=127.0.0.1:{port}")
        member.argv[member.argv.index("--listen-peer-urls") + 1] = f"{scheme}://127.0.0.1:{port}"
    with subprocess.Popen([program("relay"), f"-delay={delay}", *pairs], stdout=subprocess.PIPE) as relay:
        try:
            relay.stdout.readline()
            yield
        finally:
            relay.kill()


def go_client(server: Path, folder: Path, load, etcdctl: Path) -> dict[str, float]:
    """Puts on three members; puts of a single client and gets on one."""
    runs = {}
    with Cluster(server, folder, members=3) as cluster:
        cluster.start(etcdctl)
        runs["go-put"] = run(cluster, "put", load.seconds)
    with Cluster(server, folder) as cluster:
        cluster.start(etcdctl)
        runs["go-alone"] = run(cluster, "put", load.seconds, clients=1)
        run(cluster, "fill", load.seconds)
        runs["go-get"] = run(cluster, "get", load.seconds)
    return {f"{row} {name}": value for row, figures in runs.items() for name, value in figures.items()}
