"""Plays the kubelet of a control-plane node for kubeadm.

It runs the command of each static pod as a process, from PATH and whatever the image is. It restarts a process that has ended or
whose manifest has changed, and keeps the mirror pods, by which kubeadm finds etcd and follows an upgrade.
"""

import contextlib
import hashlib
import http.server
import json
import signal
import subprocess
import threading
import time
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path

from api import Api, ApiError, Object, credentials
from nodes import Nodes, write
from processes import POLL_SECONDS

MANIFESTS = Path("/etc/kubernetes/manifests")
KUBECONFIG = Path("/etc/kubernetes/super-admin.conf")
PODS = "/api/v1/namespaces/kube-system/pods"
HASH = "kubernetes.io/config.hash"
HEALTH_ADDRESS = ("127.0.0.1", 10248)


@dataclass
class StaticPod:
    """A manifest, and the process that runs it."""

    digest: str
    manifest: Object
    process: subprocess.Popen[bytes]


class Health(http.server.BaseHTTPRequestHandler):
    """Answers kubeadm's probe of the kubelet."""

    def do_GET(self) -> None:
        self.send_response_only(HTTPStatus.OK)
        self.end_headers()


class Kubelet:
    """Works in threads until the test ends."""

    def __init__(self, name: str, address: str) -> None:
        self.name = name
        self.address = address
        self.pods: dict[str, StaticPod] = {}
        health = http.server.HTTPServer(HEALTH_ADDRESS, Health)
        for work in (health.serve_forever, self.run_pods, self.report):
            threading.Thread(target=work, daemon=True).start()

    def run_pods(self) -> None:
        """Keeps one process for each manifest."""
        while True:
            manifests = {}
            for file in MANIFESTS.glob("*.yaml"):
                with contextlib.suppress(FileNotFoundError):
                    manifests[file.stem] = file.read_bytes()
            for name, pod in list(self.pods.items()):
                if pod.digest != digest(manifests.get(name, b"")) or pod.process.poll() is not None:
                    # An API server waits for its watches, until it is killed at the end of the pod's grace period.
                    pod.process.send_signal(signal.SIGKILL if name == "kube-apiserver" else signal.SIGTERM)
                    pod.process.wait()
                    del self.pods[name]
            for name, text in manifests.items():
                if text and name not in self.pods:
                    self.pods[name] = start(name, text)
            time.sleep(POLL_SECONDS)

    def report(self) -> None:
        """Keeps the node and its pods in the API server, whenever there is one."""
        nodes = Nodes([self.name])
        while True:
            time.sleep(1)
            if "kube-apiserver" in self.pods:
                with contextlib.suppress(ApiError, FileNotFoundError):
                    api = Api(self.address, credentials(KUBECONFIG))
                    if not api.call("GET", "/api/v1/nodes")["items"]:
                        nodes.register(api)
                    self.mirror(api)
                    nodes.sync(api)

    def mirror(self, api: Api) -> None:
        """Makes the mirror pods match the static pods."""
        missing = {f"{name}-{self.name}": pod for name, pod in list(self.pods.items())}
        for mirror in api.call("GET", f"{PODS}?labelSelector=tier%3Dcontrol-plane")["items"]:
            name = mirror["metadata"]["name"]
            if name in missing and missing[name].digest == mirror["metadata"]["annotations"][HASH]:
                del missing[name]
            else:
                write(api, "DELETE", f"{PODS}/{name}", {"gracePeriodSeconds": 0})
        for name, pod in missing.items():
            metadata = pod.manifest["metadata"]
            annotations = {**metadata.get("annotations", {}), HASH: pod.digest, "kubernetes.io/config.mirror": pod.digest}
            spec = {**pod.manifest["spec"], "nodeName": self.name}
            write(api, "POST", PODS, {"metadata": {**metadata, "name": name, "annotations": annotations}, "spec": spec})


def start(name: str, text: bytes) -> StaticPod:
    """Starts the command of a manifest."""
    to_json = ["kubectl", "patch", "--local", "-f", "-", "--type=merge", "-p", "{}", "-o", "json"]
    manifest = json.loads(subprocess.run(to_json, input=text, stdout=subprocess.PIPE, check=True).stdout)
    with Path(f"{name}.log").open("ab") as log:
        command = manifest["spec"]["containers"][0]["command"]
        return StaticPod(digest(text), manifest, subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log))


def digest(text: bytes) -> str:
    """The hash of a manifest."""
    return hashlib.sha256(text).hexdigest()
