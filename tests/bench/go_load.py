"""The rows under etcd's Go client, which is what most programs use."""

import functools
import json
import os
import subprocess
from pathlib import Path

from load import VALUE_BYTES, cpu_seconds
from servers import ROOT, Cluster, clean_environment

CLIENTS = 100
CONNECTIONS = 12


@functools.cache
def program(name: str) -> Path:
    """Builds a program of tests/compat/go-client."""
    path = ROOT / ".peers" / f"go-{name}"
    command = ["go", "build", "-C", ROOT / "tests/compat/go-client", "-buildvcs=false", "-o", path, f"./{name}"]
    subprocess.run(command, check=True, env=os.environ | {"CGO_ENABLED": "0", "GOWORK": "off"})
    return path


def run(cluster: Cluster, operation: str, seconds: int, clients: int = CLIENTS, **more: int) -> dict[str, float]:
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
