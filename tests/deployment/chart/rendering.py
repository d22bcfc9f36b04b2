"""Runs `helm template`, and finds things in its output. The variable HELM names the program."""

import json
import os
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import Any

Object = dict[str, Any]

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
CHART = ROOT / "packaging/helm"
SECRET = "autopilot.secret=0123456789abcdef"
# The least that renders without a cluster.
MINIMAL = f"image=kvorum:1,{SECRET}"


class Refused(Exception):
    """Helm has failed, with this text."""


def helm(*arguments: str, stdin: str | None = None) -> str:
    done = subprocess.run([os.environ.get("HELM", "helm"), *arguments], input=stdin, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise Refused(done.stdout + done.stderr)
    return done.stdout


def parse(text: str) -> list[Object]:
    """The documents of a YAML text."""
    printed = helm("template", str(HERE / "to-json"), "--values=-", stdin=json.dumps({"text": text}))
    return list(json.loads(printed.partition("documents: ")[2]))


class Manifest:
    """The objects of the release `my` in the namespace `ns`. A setting is a flag, or else an argument of --set."""

    def __init__(self, *settings: str, chart: Path = CHART, release: str = "my") -> None:
        flags = [setting if setting.startswith("--") else f"--set={setting}" for setting in settings]
        self.objects = parse(helm("template", release, str(chart), "--namespace=ns", "--kube-version=1.34.0", *flags))

    def ours(self, kind: str) -> dict[str, Object]:
        """The objects of a kind that our chart has made, by their names."""
        return {item["metadata"]["name"]: item for item in self.objects if item["kind"] == kind and is_ours(item)}

    @property
    def voters(self) -> Object:
        """The spec of the voters' StatefulSet."""
        (spec,) = (item["spec"] for name, item in self.ours("StatefulSet").items() if not name.endswith("-observers"))
        return dict(spec)

    @property
    def pod(self) -> Object:
        return dict(self.voters["template"]["spec"])

    @property
    def container(self) -> Object:
        return dict(self.pod["containers"][0])

    @property
    def env(self) -> dict[str, str | None]:
        return {variable["name"]: variable.get("value") for variable in self.container["env"]}

    @property
    def anti_affinity(self) -> list[Object]:
        """The terms that a voter's node must meet."""
        rules = self.pod.get("affinity", {}).get("podAntiAffinity", {})
        return list(rules.get("requiredDuringSchedulingIgnoredDuringExecution", []))


def is_ours(item: Object) -> bool:
    return "kvorum/cluster" in (item["metadata"].get("labels") or {})


class Case(unittest.TestCase):
    """A test with a temporary folder."""

    maxDiff = None

    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)

    def assert_refused(self, reason: str, *settings: str, chart: Path = CHART) -> None:
        with self.subTest(settings), self.assertRaisesRegex(Refused, reason):
            Manifest(*settings, chart=chart)
