"""Runs the pods of one namespace, as a kubelet, a provisioner of volumes and a cluster's DNS would."""

import base64
import http.client
import os
import re
import signal
import threading
import time
from contextlib import closing
from pathlib import Path

from api import Api, Object
from containers import Container, Mount, Network
from nodes import Nodes, now, write
from processes import Failure, Server

SYNC_SECONDS = 0.5
ZONE = "topology.kubernetes.io/zone"


class Pods:
    """Works in threads until the test ends. There are three nodes, each in a zone of its own."""

    def __init__(self, api: Api, namespace: str) -> None:
        self.api = api
        self.namespace = namespace
        self.network = Network()
        # All pods that ever ran, by their uid.
        self.all: dict[str, Pod] = {}
        # The ready addresses of each service.
        self.endpoints: dict[str, list[str]] = {}
        nodes = Nodes(["a", "b", "c"])
        nodes.register(api)
        for name in nodes.names:
            api.call("PATCH", f"/api/v1/nodes/{name}", {"metadata": {"labels": {ZONE: name}}})
        Server.watch(self.run)

    def path(self, kind: str) -> str:
        return f"/api/v1/namespaces/{self.namespace}/{kind}"

    def running(self) -> dict[str, "Pod"]:
        """The pods that are not being deleted, by name."""
        return {pod.name: pod for pod in list(self.all.values()) if not pod.is_deleted.is_set()}

    def run(self) -> None:
        while True:
            self.provision()
            self.publish_names()
            listed = {pod["metadata"]["uid"]: pod for pod in self.api.call("GET", self.path("pods"))["items"]}
            for uid, pod in listed.items():
                if uid not in self.all and "nodeName" in pod["spec"]:
                    self.all[uid] = Pod(self, pod)
            for uid, started in self.all.items():
                if uid not in listed or "deletionTimestamp" in listed[uid]["metadata"]:
                    started.is_deleted.set()
            time.sleep(SYNC_SECONDS)

    def provision(self) -> None:
        """Gives each new claim a volume."""
        for claim in self.api.call("GET", self.path("persistentvolumeclaims"))["items"]:
            if "volumeName" not in claim["spec"]:
                reference = {field: claim["metadata"][field] for field in ("name", "namespace", "uid")}
                spec = {
                    "claimRef": reference,
                    "accessModes": claim["spec"]["accessModes"],
                    "capacity": claim["spec"]["resources"]["requests"],
                    "hostPath": {"path": f"/volumes/{reference['uid']}"},
                }
                write(self.api, "POST", "/api/v1/persistentvolumes", {"metadata": {"name": reference["uid"]}, "spec": spec})

    def publish_names(self) -> None:
        """Gives names to the endpoints that the controller manager calls ready."""
        names = set()
        endpoints: dict[str, list[str]] = {}
        for part in self.api.call("GET", f"/apis/discovery.k8s.io/v1/namespaces/{self.namespace}/endpointslices")["items"]:
            service = part["metadata"]["labels"]["kubernetes.io/service-name"]
            domain = f"{service}.{self.namespace}.svc.cluster.local"
            for endpoint in (endpoint for endpoint in part.get("endpoints") or [] if endpoint["conditions"]["ready"]):
                [address] = endpoint["addresses"]
                endpoints.setdefault(service, []).append(address)
                names.add((address, domain))
                if "hostname" in endpoint:
                    names.add((address, f"{endpoint['hostname']}.{domain}"))
        self.network.publish(names)
        self.endpoints = endpoints

    def volume(self, claim_name: str) -> Path:
        """The folder of a claim. As a new file system, it is not empty."""
        claim = self.api.call("GET", self.path(f"persistentvolumeclaims/{claim_name}"))
        folder = Path("volumes", claim["metadata"]["uid"])
        (folder / "lost+found").mkdir(parents=True, exist_ok=True)
        return folder

    def secret(self, name: str) -> dict[str, bytes]:
        data = self.api.call("GET", self.path(f"secrets/{name}"))["data"]
        return {key: base64.b64decode(value) for key, value in data.items()}


class Pod:
    """A pod with one container, which is restarted and probed."""

    def __init__(self, pods: Pods, pod: Object) -> None:
        self.pods = pods
        self.pod = pod
        self.name: str = pod["metadata"]["name"]
        [self.spec] = pod["spec"]["containers"]
        self.is_deleted = threading.Event()
        self.is_ready = False
        self.is_crashed = False
        security = pod["spec"]["securityContext"]
        mounts = [self.mount(mount, security["fsGroup"]) for mount in self.spec["volumeMounts"]]
        self.container = Container(pods.network, self.name, (security["runAsUser"], security["runAsGroup"]), mounts)
        self.container.environment = self.environment()
        Server.watch(self.run)
        Server.watch(self.probe_liveness)

    def mount(self, mount: Object, group: int) -> Mount:
        volume = next(volume for volume in self.pod["spec"]["volumes"] if volume["name"] == mount["name"])
        if "persistentVolumeClaim" in volume:
            folder = self.pods.volume(volume["persistentVolumeClaim"]["claimName"])
        else:
            folder = Path("volumes", f"{self.pod['metadata']['uid']}-{volume['name']}")
            folder.mkdir(parents=True)
        for key, value in (self.pods.secret(volume["secret"]["secretName"]) if "secret" in volume else {}).items():
            (folder / key).write_bytes(value)
        os.chown(folder, 0, group)
        folder.chmod(0o2775)
        return Mount(folder, mount["mountPath"], is_writable=not mount.get("readOnly"))

    def environment(self) -> dict[str, str]:
        variables: dict[str, str] = {}
        for source in self.spec.get("envFrom", []):
            variables |= {key: value.decode() for key, value in self.pods.secret(source["secretRef"]["name"]).items()}
        for variable in self.spec["env"]:
            match variable:
                case {"value": value}:
                    pass
                case {"valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}:
                    value = self.name
                case {"valueFrom": {"configMapKeyRef": {"name": name, "key": key}}}:
                    value = self.pods.api.call("GET", self.pods.path(f"configmaps/{name}"))["data"][key]
                case _:
                    raise Failure(f"this test cannot set {variable}")
            variables[variable["name"]] = value
        return variables

    def run(self) -> None:
        """Keeps the process running and the pod's status current, until the pod is deleted."""
        variables, probe = self.container.environment, self.spec["readinessProbe"]
        words = [re.sub(r"\$\((\w+)\)", lambda name: variables[name[1]], word) for word in self.spec["command"] + self.spec["args"]]
        self.report()
        failure_count = 0
        while not self.is_deleted.is_set():
            if not self.container.is_running() and not self.is_crashed:
                self.container.start(words)
            self.is_deleted.wait(probe["periodSeconds"])
            failure_count = 0 if self.passes(probe) else failure_count + 1
            is_ready = failure_count == 0 or (self.is_ready and failure_count < probe["failureThreshold"])
            if is_ready != self.is_ready:
                self.is_ready = is_ready
                self.report()
        self.is_ready = False
        self.container.stop()
        self.container.detach()
        write(self.pods.api, "DELETE", self.pods.path(f"pods/{self.name}"), {"gracePeriodSeconds": 0})

    def probe_liveness(self) -> None:
        """Fails the test where a kubelet would kill the process."""
        probe, failure_count = self.spec["livenessProbe"], 0
        while not self.is_deleted.wait(probe["periodSeconds"]):
            failure_count = failure_count + 1 if self.container.is_running() and not self.passes(probe) else 0
            if failure_count >= probe["failureThreshold"]:
                raise Failure(f"{self.name} fails its liveness probe")

    def passes(self, probe: Object) -> bool:
        port = next(port["containerPort"] for port in self.spec["ports"] if port["name"] == probe["httpGet"]["port"])
        try:
            with closing(http.client.HTTPConnection(self.container.address, port, probe["timeoutSeconds"])) as connection:
                connection.request("GET", probe["httpGet"]["path"])
                return 200 <= connection.getresponse().status < 400
        except (OSError, http.client.HTTPException):
            return False

    def report(self) -> None:
        ready = {"type": "Ready", "status": str(self.is_ready), "lastTransitionTime": now()}
        address = self.container.address
        status = {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}], "conditions": [ready]}
        write(self.pods.api, "PATCH", self.pods.path(f"pods/{self.name}/status"), {"status": status})

    def crash(self) -> None:
        """Kills the process for good, as the loss of its node does."""
        self.is_crashed = True
        self.container.stop(signal.SIGKILL)
