"""The rows under the crate etcd-client, a plain tonic client, on one member."""

import functools
import json
import os
import subprocess
from pathlib import Path

from load import cpu_seconds, resident_mb
from servers import ROOT, Cluster

PACKAGE = ROOT / "tests" / "compat" / "etcd-client"
# The requests of each row, in this order. A row `watch` counts puts, and each goes to 237 watchers.
TOTALS = {"put": 50_000, "get": 50_000, "list": 50, "watch": 1000, "grant": 30_000}


@functools.cache
def build_program(name: str) -> Path:
    """Builds a program around the crate etcd-client, which is not part of the workspace."""
    protoc = subprocess.run([ROOT / "tests" / "compat" / "fetch-protoc"], stdout=subprocess.PIPE, check=True, text=True)
    command = [os.environ.get("CARGO", "cargo"), "build", "--release", "--locked", "--bin", name]
    command += ["--manifest-path", PACKAGE / "Cargo.toml", "--target-dir", PACKAGE / "target"]
    subprocess.run(command, check=True, env=os.environ | {"PROTOC": protoc.stdout.strip()})
    return PACKAGE / "target" / "release" / name


def tonic_client(server: Path, folder: Path, _load, etcdctl: Path) -> dict[str, float]:
    """The server's CPU and the p99 for each kind of request, and its memory after all of them."""
    generator, found = build_program("server_load"), {}
    with Cluster(server, folder) as cluster:
        cluster.start(etcdctl)
        for operation, total in TOTALS.items():
            before = cpu_seconds(cluster.pids)
            figures = json.loads(subprocess.check_output([generator, cluster.endpoints, operation, str(total)]))
            found[f"tonic-{operation} cpu"] = 1e6 * (cpu_seconds(cluster.pids) - before) / figures["operations"]
            found[f"tonic-{operation} p99"] = figures["p99"]
        return found | {"tonic memory": resident_mb(cluster.pids)}
