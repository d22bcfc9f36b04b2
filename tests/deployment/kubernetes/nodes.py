"""Plays the kubelets of some nodes: registers them, renews their leases, and reports their pods as running."""

import time
from collections.abc import Sequence
from datetime import datetime, timezone
from http import HTTPStatus

from api import Api, ApiError, Object

LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
LEASE_SECONDS = 600
RENEWAL_SECONDS = 5


class Nodes:
    """Nodes that run no containers."""

    def __init__(self, names: Sequence[str]) -> None:
        self.names = names
        self.next_renewal = 0.0

    def register(self, api: Api) -> None:
        """Creates each node, ready for pods, and its lease. Those that exist stay."""
        resources = {"cpu": "8", "memory": "16Gi", "pods": "110"}
        ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": now(), "lastTransitionTime": now()}
        status = {"capacity": resources, "allocatable": resources, "conditions": [ready]}
        for name in self.names:
            metadata = {"name": name, "labels": {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux"}}
            lease = {"holderIdentity": name, "leaseDurationSeconds": LEASE_SECONDS, "renewTime": now()}
            write(api, "POST", LEASES, {"metadata": {"name": name}, "spec": lease})
            write(api, "POST", "/api/v1/nodes", {"metadata": metadata, "status": status})

    def sync(self, api: Api) -> None:
        """Renews the leases if they are due, starts the pods that were scheduled, and removes those that are being deleted."""
        if time.monotonic() >= self.next_renewal:
            for name in self.names:
                api.call("PATCH", f"{LEASES}/{name}", {"spec": {"renewTime": now()}})
            self.next_renewal = time.monotonic() + RENEWAL_SECONDS
        for pod in api.call("GET", "/api/v1/pods")["items"]:
            if pod["spec"].get("nodeName") not in self.names:
                continue
            path = "/api/v1/namespaces/{namespace}/pods/{name}".format(**pod["metadata"])
            if "deletionTimestamp" in pod["metadata"]:
                write(api, "DELETE", path, {"gracePeriodSeconds": 0})
            elif pod["status"]["phase"] == "Pending":
                conditions = [{"type": kind, "status": "True", "lastTransitionTime": now()} for kind in ("PodScheduled", "Ready")]
                write(api, "PATCH", f"{path}/status", {"status": {"phase": "Running", "conditions": conditions}})


def write(api: Api, method: str, path: str, body: Object) -> None:
    """Sends a write that may be needless: the object to create exists, or the one to change is gone."""
    try:
        api.call(method, path, body)
    except ApiError as error:
        if error.status != (HTTPStatus.CONFLICT if method == "POST" else HTTPStatus.NOT_FOUND):
            raise


def now() -> str:
    """The time, as Kubernetes writes it."""
    return datetime.now(timezone.utc).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
