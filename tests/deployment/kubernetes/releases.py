"""A release of the Helm chart, and a client that writes to it without a break."""

import base64
import json
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import mkdtemp
from typing import NamedTuple

from api import Object
from cluster import IMAGE
from pods import Pods
from processes import Server, attempt, expect, output, wait_for
from sandbox import ROOT

CHART = ROOT / "packaging/helm"
# Longer than any step on a busy machine.
TIMEOUT = "--timeout=5m"
PATIENCE = ("--dial-timeout=15s", "--command-timeout=15s")
# A busy machine must not cause elections.
BASE_VALUES: Object = {"image": f"{IMAGE}:1", "extraArgs": ["--heartbeat-interval=200", "--election-timeout=2000"]}
WRITE_PAUSE_SECONDS = 0.2
# The number of writes that `verify` waits for.
VERIFIED_WRITES = 5
# The request that lists the keys of a `Writer`.
LIST_WRITES = ("get", "load/", "--prefix", "--keys-only")


def kubectl(*arguments: str) -> str:
    return output("kubectl", *arguments)


def values_flag(values: Object) -> str:
    Path("values.json").write_text(json.dumps(BASE_VALUES | values))
    return "--values=values.json"


def other_chart(name: str) -> Path:
    """A chart that tests/deployment/chart/charts.py knows."""
    folder = Path(mkdtemp(), "chart")
    output(sys.executable, str(ROOT / "tests/deployment/chart/charts.py"), name, str(folder))
    return folder


@contextmanager
def cordoned(*nodes: str) -> Iterator[None]:
    kubectl("cordon", *nodes)
    try:
        yield
    finally:
        kubectl("uncordon", *nodes)


@dataclass
class Release:
    """`helm` is the program, and `client_flags` are those that etcdctl needs beside the endpoints."""

    pods: Pods
    name: str = "kvorum"
    helm: str = "helm"
    scheme: str = "http"
    client_flags: tuple[str, ...] = ()

    def install(self, values: Object, chart: Path = CHART) -> None:
        printed = output(self.helm, "install", self.name, str(chart), values_flag(values))
        expect("would violate" not in printed, printed)

    def apply(self, values: Object, *flags: str, chart: Path = CHART) -> None:
        """Installs or upgrades as Argo CD does."""
        Path("rendered.yaml").write_text(output(self.helm, "template", self.name, str(chart), values_flag(values), *flags))
        kubectl("apply", "--filename=rendered.yaml")

    def uninstall(self) -> None:
        output(self.helm, "uninstall", self.name)
        wait_for("the end of the pods", lambda: not self.all_pods())

    def try_upgrade(self, *flags: str) -> subprocess.CompletedProcess[str]:
        print(f"$ {self.helm} upgrade {' '.join(flags)} ({time.strftime('%H:%M:%S')})")
        return attempt([self.helm, "upgrade", self.name, str(CHART), "--reuse-values", TIMEOUT, *flags])

    def upgrade(self, *flags: str, waits: bool = True) -> str:
        done = self.try_upgrade(*(["--wait"] if waits else []), *flags)
        expect(done.returncode == 0, done.stdout)
        return done.stdout

    def expect_refusal(self, reason: str, *flags: str) -> None:
        done = self.try_upgrade(*flags)
        expect(done.returncode != 0 and reason in done.stdout, f'no refusal with "{reason}":\n{done.stdout}')

    def all_pods(self) -> list[Object]:
        """The namespace's pods, also those that are pending or being deleted."""
        return list(self.pods.api.call("GET", self.pods.path("pods"))["items"])

    def await_unschedulable(self, count: int) -> None:
        """Waits until `count` pods find no node that is free of voters."""
        reason = "didn't match pod anti-affinity rules"
        wait_for("pods without a node", lambda: sum(reason in json.dumps(pod["status"]) for pod in self.all_pods()) == count)

    def etcdctl(self, *arguments: str, service: str | None = None) -> subprocess.CompletedProcess[str]:
        """Sends one request to a service: by default that of the voters."""
        url = f"{self.scheme}://{service or self.name}.{self.pods.namespace}.svc.cluster.local:2379"
        command = ["etcdctl", f"--endpoints={url}", *self.client_flags, *PATIENCE, "-w", "json", *arguments]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def ask(self, *arguments: str, service: str | None = None) -> Object:
        """Repeats a request until it succeeds, and returns the answer."""
        answers: list[Object] = []

        def is_answered() -> bool:
            done = self.etcdctl(*arguments, service=service)
            answers.extend([json.loads(done.stdout)] if done.returncode == 0 else [])
            return bool(answers)

        wait_for(f"an answer to {arguments}", is_answered)
        return answers[0]

    def voters(self) -> dict[int, str]:
        """The names of the voters, by id."""
        return {it["ID"]: it.get("name", "unnamed") for it in self.ask("member", "list")["members"] if not it.get("isLearner")}

    def await_voters(self, count: int) -> dict[str, int]:
        """Waits until the first `count` pods are up to date and ready, and are the only voters. Returns their ids."""
        names = [f"{self.name}-{number}" for number in range(count)]
        kubectl("rollout", "status", f"statefulset/{self.name}", TIMEOUT)
        wait_for(f"{count} endpoints", lambda: len(self.pods.endpoints(self.name)) == count)
        wait_for(f"{count} voters", lambda: sorted(self.voters().values()) == names)
        return {name: member_id for member_id, name in self.voters().items()}

    def execute(self, number: int, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Runs `kubectl exec` in a pod."""
        return self.pods.execute(f"{self.name}-{number}", *arguments)

    def report(self, number: int = 0, *flags: str) -> Object:
        """The report of `doctor` in a pod."""
        printed = self.execute(number, "kvorumctl", *flags, "doctor", "-w", "json").stdout
        reports: list[Object] = [json.loads(line) for line in printed.splitlines() if line.startswith("{")]
        expect(reports, f"doctor has no report: {printed}")
        return reports[0]

    def findings(self, *flags: str) -> set[str]:
        """The kinds of findings of `doctor` in the first pod."""
        return {finding["kind"] for finding in self.report(0, *flags)["findings"]}


class Write(NamedTuple):
    key: str
    revision: int
    acknowledged_at: float


def absent(writes: list[Write], answer: Object) -> list[Write]:
    """The writes that an answer to `LIST_WRITES` lacks. Keys count too, because a later write may reuse a lost one's revision."""
    found = {(base64.b64decode(pair["key"]).decode(), pair["mod_revision"]) for pair in answer.get("kvs", [])}
    return [write for write in writes if (write.key, write.revision) not in found]


class Writer:
    """Creates one key after the other with Go's client, through the service, and repeats no request."""

    def __init__(self, release: Release) -> None:
        self.release = release
        self.acknowledged: list[Write] = []
        self.errors: list[str] = []
        self.is_stopped = threading.Event()

    def run(self) -> None:
        number = 0
        while not self.is_stopped.wait(WRITE_PAUSE_SECONDS):
            number += 1
            key = f"load/{number}"
            done = self.release.etcdctl("put", key, str(number))
            if done.returncode == 0:
                self.acknowledged.append(Write(key, json.loads(done.stdout)["header"]["revision"], time.monotonic()))
            else:
                self.errors.append(time.strftime("%H:%M:%S ") + done.stderr.strip().rpartition("\n")[2])

    def missing(self) -> list[Write]:
        """Waits for new writes, and returns the acknowledged ones that the cluster lacks."""
        count = len(self.acknowledged) + VERIFIED_WRITES
        wait_for("new writes", lambda: len(self.acknowledged) >= count)
        expected = list(self.acknowledged)
        answer = self.release.ask(*LIST_WRITES)
        print(f"{len(expected)} writes acknowledged; errors so far: {self.errors}")
        return absent(expected, answer)

    def verify(self) -> None:
        missing = self.missing()
        expect(not missing, f"acknowledged writes are lost: {missing}")


@contextmanager
def writing(release: Release) -> Iterator[Writer]:
    writer = Writer(release)
    Server.watch(writer.run)
    try:
        writer.verify()
        yield writer
    finally:
        writer.is_stopped.set()
