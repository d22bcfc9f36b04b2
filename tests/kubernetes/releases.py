"""A release of the Helm chart, and a client that writes to it without a break."""

import json
import subprocess
import threading
import time
from pathlib import Path

from api import Object
from cluster import IMAGE
from pods import Pods
from processes import Server, attempt, expect, output, wait_for
from sandbox import ROOT

CHART = ROOT / "packaging/helm"
# Longer than any step on a busy machine.
TIMEOUT = "--timeout=5m"
PATIENCE = ("--dial-timeout=10s", "--command-timeout=10s")
WRITE_PAUSE_SECONDS = 0.1
# The number of writes that `verify` waits for.
VERIFIED_WRITES = 5


class Release:
    """`client_flags` are those that etcdctl needs beside the endpoints."""

    def __init__(self, pods: Pods, name: str, scheme: str = "http", client_flags: tuple[str, ...] = ()) -> None:
        self.pods = pods
        self.name = name
        self.scheme = scheme
        self.client_flags = client_flags
        self.domain = f"{pods.namespace}.svc.cluster.local"

    def install(self, values: Object, *flags: str) -> None:
        Path("values.json").write_text(json.dumps({"image": f"{IMAGE}:1", **values}))
        printed = output("helm", "install", self.name, str(CHART), "--values=values.json", TIMEOUT, *flags)
        expect("would violate" not in printed, printed)

    def try_upgrade(self, *flags: str) -> subprocess.CompletedProcess[str]:
        print(f"$ helm upgrade --atomic {' '.join(flags)}")
        return attempt(["helm", "upgrade", self.name, str(CHART), "--reuse-values", "--atomic", TIMEOUT, *flags])

    def upgrade(self, *flags: str) -> None:
        """Upgrades as soon as a shrink has ended."""

        def is_done() -> bool:
            done = self.try_upgrade(*flags)
            expect(done.returncode == 0 or "still shrinks" in done.stdout, done.stdout)
            time.sleep(5 * done.returncode)
            return done.returncode == 0

        wait_for("an upgrade", is_done)

    def expect_refusal(self, reason: str, *flags: str) -> None:
        done = self.try_upgrade(*flags)
        expect(done.returncode != 0 and reason in done.stdout, f'no refusal with "{reason}":\n{done.stdout}')

    def etcdctl(self, *arguments: str, service: str = "") -> list[str]:
        """The command line of etcdctl: at a service, or else with the names of the first three pods."""
        hosts = [service] if service else [f"{self.name}-{number}.{self.name}-peers" for number in range(3)]
        endpoints = ",".join(f"{self.scheme}://{host}.{self.domain}:2379" for host in hosts)
        return ["etcdctl", f"--endpoints={endpoints}", *self.client_flags, *PATIENCE, "-w", "json", *arguments]

    def ask(self, *arguments: str, service: str = "") -> Object:
        """Repeats a request until it succeeds, and returns the answer."""
        answers: list[Object] = []

        def is_answered() -> bool:
            done = subprocess.run(self.etcdctl(*arguments, service=service), capture_output=True, text=True, check=False)
            answers.extend([json.loads(done.stdout)] if done.returncode == 0 else [])
            return bool(answers)

        wait_for(f"an answer to {arguments}", is_answered)
        return answers[0]

    def await_voters(self, count: int) -> dict[str, int]:
        """Waits until the first `count` pods are ready, and are the only voters. Returns their ids."""
        names = {f"{self.name}-{number}" for number in range(count)}
        ids: dict[str, int] = {}

        def are_voters() -> bool:
            voters = [member for member in self.ask("member", "list")["members"] if not member.get("isLearner")]
            ids.clear()
            ids.update({member.get("name"): member["ID"] for member in voters})
            return len(voters) == count and set(ids) == names and len(self.pods.endpoints(self.name)) == count

        wait_for(f"{count} voters", are_voters)
        return ids

    def execute(self, number: int, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Runs `kubectl exec` in a pod."""
        return self.pods.execute(f"{self.name}-{number}", *arguments)


class Writer:
    """Creates one key after the other with Go's client."""

    def __init__(self, release: Release) -> None:
        self.release = release
        # The number, the revision and the time of each acknowledged write.
        self.acknowledged: list[tuple[int, int, float]] = []
        self.errors: list[str] = []
        self.is_stopped = threading.Event()
        Server.watch(self.run)

    def run(self) -> None:
        number = 0
        while not self.is_stopped.wait(WRITE_PAUSE_SECONDS):
            number += 1
            command = self.release.etcdctl("put", f"load/{number}", str(number))
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            if done.returncode == 0:
                self.acknowledged.append((number, json.loads(done.stdout)["header"]["revision"], time.monotonic()))
            else:
                self.errors.append(done.stderr.strip().rpartition("\n")[2])

    def missing(self) -> list[tuple[int, int, float]]:
        """Waits for new writes, and returns the acknowledged ones that the cluster lacks."""
        count = len(self.acknowledged) + VERIFIED_WRITES
        wait_for("new writes", lambda: len(self.acknowledged) >= count)
        wanted = list(self.acknowledged)
        found = {pair["mod_revision"] for pair in self.release.ask("get", "load/", "--prefix", "--keys-only")["kvs"]}
        print(f"{len(wanted)} writes acknowledged; errors since the last count: {self.errors}")
        self.errors = []
        return [write for write in wanted if write[1] not in found]

    def verify(self) -> None:
        missing = self.missing()
        expect(not missing, f"acknowledged writes are lost: {missing}")
