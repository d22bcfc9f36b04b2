"""A namespace that enforces the pod security level `restricted`, and its pods as the API server reports them."""

import base64
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import volumes
from api import Object
from cluster import Cluster, is_ready
from processes import Failure, attempt, output, wait_for


@dataclass
class Pod:
    """A pod at one moment. Two are equal if no restart lies between them."""

    uid: str
    restart_count: int
    node: str
    is_ready: bool = field(compare=False)
    manifest: Object = field(compare=False, repr=False)


class Pods:
    """The pods of one namespace."""

    def __init__(self, cluster: Cluster, namespace: str) -> None:
        self.cluster = cluster
        self.api = cluster.api
        self.namespace = namespace

    def path(self, kind: str) -> str:
        return f"/api/v1/namespaces/{self.namespace}/{kind}"

    def running(self) -> dict[str, Pod]:
        """The pods that have started and are not being deleted, by name."""
        pods = {}
        for pod in self.api.call("GET", self.path("pods"))["items"]:
            metadata = pod["metadata"]
            if pod["status"]["phase"] == "Running" and "deletionTimestamp" not in metadata:
                restart_count = sum(container["restartCount"] for container in pod["status"]["containerStatuses"])
                pods[metadata["name"]] = Pod(metadata["uid"], restart_count, pod["spec"]["nodeName"], is_ready(pod), pod)
        return pods

    def endpoints(self, service: str) -> list[str]:
        """The ready addresses of a service."""
        path = f"/apis/discovery.k8s.io/v1/namespaces/{self.namespace}/endpointslices"
        slices = self.api.call("GET", f"{path}?labelSelector=kubernetes.io/service-name%3D{service}")["items"]
        return [it["addresses"][0] for part in slices for it in part.get("endpoints") or [] if it["conditions"]["ready"]]

    def volume(self, claim_name: str) -> Path:
        """The folder of a claim."""
        return volumes.folder_of(self.api.call("GET", self.path(f"persistentvolumeclaims/{claim_name}")))

    def secret(self, name: str) -> dict[str, bytes]:
        data = self.api.call("GET", self.path(f"secrets/{name}"))["data"]
        return {key: base64.b64decode(value) for key, value in data.items()}

    def execute(self, name: str, *command: str) -> subprocess.CompletedProcess[str]:
        """Runs `kubectl exec`."""
        return attempt(["kubectl", f"--namespace={self.namespace}", "exec", name, "--", *command])

    def signal(self, pod: Pod, name: str) -> None:
        """Sends a signal to a pod's containers. After SIGKILL, the kubelet restarts them."""
        for container in pod.manifest["status"]["containerStatuses"]:
            task = container["containerID"].removeprefix("containerd://")
            self.cluster.nodes[pod.node].ctr("tasks", "kill", f"--signal={name}", task)

    def delete_all(self) -> None:
        """Deletes the namespace, if it exists, without the pods' grace periods."""
        output("kubectl", "delete", "namespace", self.namespace, "--ignore-not-found", "--wait=false")
        output("kubectl", f"--namespace={self.namespace}", "delete", "pods", "--all", "--now")
        output("kubectl", "delete", "namespace", self.namespace, "--ignore-not-found")


@contextmanager
def namespace(cluster: Cluster, name: str) -> Iterator[Pods]:
    """An empty namespace, which is the default of kubectl and Helm. It stays after a failure."""
    pods = Pods(cluster, name)
    pods.delete_all()
    labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
    cluster.api.call("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
    output("kubectl", "config", "set-context", "--current", f"--namespace={name}")
    wait_for("the default service account", lambda: cluster.api.call("GET", pods.path("serviceaccounts"))["items"])
    try:
        yield pods
    except Failure:
        print(attempt(["kubectl", "get", "pods", "--output=wide"]).stdout)
        print(attempt(["kubectl", "events", "--types=Warning"]).stdout)
        raise
    pods.delete_all()
