"""Requests that fill an API server as users, controllers, a scheduler and kubelets do, each under its own field manager.

Each application has a deployment, a replica set, a service, a config map, a secret with random bytes and a lease, and 1 to 9
running pods with four events each. Containers, variables and configuration differ between applications, by a fixed seed. Each
node has a lease. No address in an object is ever contacted: only the API server runs.
"""

import base64
import datetime
import json
import random
from collections.abc import Callable
from typing import Any

Object = dict[str, Any]
# Method, path, field manager and body of a request; the stored object.
Call = Callable[[str, str, str, Object], Object]

# Part of the name of every namespace and node, and so of every key.
COPY_MARK = "c00000-"
NAMESPACE_COUNT, NODE_COUNT, APPLICATION_COUNT = 20, 30, 120
USER, CONTROLLERS, SCHEDULER, KUBELET = "kubectl-client-side-apply", "kube-controller-manager", "kube-scheduler", "kubelet"
WORDS = [
    "account", "admin", "alert", "api", "archive", "audit", "auth", "batch", "billing", "broker", "cache", "cart", "catalog",
    "checkout", "client", "config", "customer", "data", "delivery", "email", "event", "export", "feed", "fraud", "gateway",
    "image", "import", "index", "inventory", "invoice", "ledger", "media", "metrics", "mobile", "order", "partner", "payment",
    "policy", "pricing", "profile", "queue", "rating", "report", "review", "route", "search", "session", "shipping", "stock",
    "stream", "sync", "tax", "tenant", "ticket", "token", "upload", "user", "video", "wallet", "web", "worker",
]
# The characters of generated names.
SUFFIX_CHARACTERS = "bcdfghjklmnpqrstvwxz2456789"


def write_cluster(call: Call) -> None:
    writer = Writer(call)
    namespaces = [writer.write_namespace(number) for number in range(NAMESPACE_COUNT)]
    nodes = [writer.write_node(number) for number in range(NODE_COUNT)]
    for number in range(APPLICATION_COUNT):
        writer.write_application(writer.random.choice(namespaces), f"{writer.words(2)}-{number}", nodes)


def reference(owner: Object) -> Object:
    return {"apiVersion": owner["apiVersion"], "kind": owner["kind"], **{key: owner["metadata"][key] for key in ("name", "uid")}}


def owned_by(owner: Object) -> Object:
    return {"ownerReferences": [reference(owner) | {"controller": True, "blockOwnerDeletion": True}]}


class Writer:
    """Makes up objects, and sends them."""

    def __init__(self, call: Call) -> None:
        self.call = call
        self.random = random.Random(1)

    def words(self, count: int, separator: str = "-") -> str:
        return separator.join(self.random.sample(WORDS, count))

    def hex(self, digit_count: int) -> str:
        return self.random.randbytes(digit_count // 2).hex()

    def time(self, fraction: str = "") -> str:
        moment = datetime.datetime(2025, 1, 1) + datetime.timedelta(seconds=self.random.randrange(90 * 86400))
        return f"{moment.isoformat()}{fraction}Z"

    def address(self) -> str:
        return f"10.244.{self.random.randrange(256)}.{self.random.randrange(2, 255)}"

    def setting(self) -> str:
        url = f"http://{self.words(2)}.{self.words(1)}.svc:{self.random.randrange(3000, 9999)}"
        return self.random.choice([url, self.words(2), str(self.random.randrange(10_000)), "true", "false", self.hex(16)])

    def apply(self, path: str, api_version: str, kind: str, body: Object) -> Object:
        """Creates an object as `kubectl apply` does, which repeats it in an annotation."""
        body = {"apiVersion": api_version, "kind": kind, **body}
        applied = json.dumps(body, sort_keys=True, separators=(",", ":")) + "\n"
        metadata = body["metadata"] | {"annotations": {"kubectl.kubernetes.io/last-applied-configuration": applied}}
        return self.call("POST", path, USER, body | {"metadata": metadata})

    def write_namespace(self, number: int) -> str:
        name = f"{COPY_MARK}{self.words(1)}-{number}"
        self.apply("/api/v1/namespaces", "v1", "Namespace", {"metadata": {"name": name}})
        self.call("POST", f"/api/v1/namespaces/{name}/serviceaccounts", CONTROLLERS, {"metadata": {"name": "default"}})
        return name

    def write_node(self, number: int) -> Object:
        name = f"{COPY_MARK}node-{number}"
        labels = {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64",
                  "topology.kubernetes.io/zone": f"zone-{number % 3}"}
        resources = {"cpu": "16", "memory": f"{self.random.randrange(65_000_000, 66_000_000)}Ki", "pods": "110"}
        conditions = [{"type": kind, "status": str(kind == "Ready"), "reason": f"Kubelet{kind}",
                       "lastHeartbeatTime": self.time(), "lastTransitionTime": self.time()}
                      for kind in ("MemoryPressure", "DiskPressure", "PIDPressure", "Ready")]
        images = [{"names": [f"registry.example/{self.words(2, '/')}@sha256:{self.hex(64)}"],
                   "sizeBytes": self.random.randrange(10**9)} for _ in range(25)]
        status = {"capacity": resources, "allocatable": resources, "conditions": conditions, "images": images,
                  "addresses": [{"type": "InternalIP", "address": self.address()}]}
        node = self.call("POST", "/api/v1/nodes", KUBELET, {"metadata": {"name": name, "labels": labels}, "status": status})
        self.write_lease("kube-node-lease", {"name": name, "ownerReferences": [reference(node)]}, KUBELET, name)
        return node

    def write_lease(self, namespace: str, metadata: Object, manager: str, holder: str) -> None:
        renewed = self.time(f".{self.random.randrange(10**6):06}")
        spec = {"holderIdentity": holder, "leaseDurationSeconds": 40, "renewTime": renewed}
        self.call("POST", f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases", manager,
                  {"metadata": metadata, "spec": spec})

    def container(self, name: str, application: str) -> Object:
        port = self.random.randrange(3000, 9999)
        probe = {"httpGet": {"path": self.random.choice(["/healthz", "/ready", "/status"]), "port": port}}
        return {
            "name": name,
            "image": f"registry.example/{self.words(1)}/{name}:{self.random.randrange(9)}.{self.random.randrange(40)}.0",
            "args": [f"--{self.words(2)}={self.setting()}" for _ in range(self.random.randrange(5))],
            "env": [{"name": word.upper() + "_" + self.words(1).upper(), "value": self.setting()}
                    for word in self.random.sample(WORDS, self.random.randrange(2, 16))],
            "envFrom": [{"secretRef": {"name": application}}],
            "ports": [{"containerPort": port}],
            "resources": {"requests": {"cpu": f"{self.random.randrange(1, 20) * 50}m", "memory": "128Mi"},
                          "limits": {"memory": f"{self.random.randrange(1, 16) * 128}Mi"}},
            "volumeMounts": [{"name": "config", "mountPath": f"/etc/{name}"}],
            **{kind: probe for kind in ("livenessProbe", "readinessProbe") if self.random.random() < 0.7},
        }

    def write_application(self, namespace: str, name: str, nodes: list[Object]) -> None:
        core, apps = f"/api/v1/namespaces/{namespace}", f"/apis/apps/v1/namespaces/{namespace}"
        labels = {"app.kubernetes.io/name": name, "app.kubernetes.io/part-of": self.words(1), "team": self.words(1)}
        metadata = {"name": name, "namespace": namespace, "labels": labels}
        configuration = "".join(f"{self.words(2, '_')}: {self.setting()}\n" for _ in range(self.random.randrange(5, 100)))
        self.apply(f"{core}/configmaps", "v1", "ConfigMap", {"metadata": metadata, "data": {"config.yaml": configuration}})
        secret = {"key": base64.b64encode(self.random.randbytes(self.random.choice([32, 64, 1200]))).decode()}
        self.call("POST", f"{core}/secrets", "kubectl-create", {"metadata": metadata, "data": secret})
        self.apply(f"{core}/services", "v1", "Service",
                   {"metadata": metadata, "spec": {"selector": labels, "ports": [{"port": 80}]}})
        self.write_lease(namespace, {"name": name}, name, f"{name}_{self.hex(32)}")

        containers = [self.container(one, name) for one in [name, *self.random.sample(WORDS, self.random.choice([0, 0, 1, 2]))]]
        pod_spec = {"containers": containers, "volumes": [{"name": "config", "configMap": {"name": name}}]}
        count = self.random.randrange(1, 10)

        def replicas_of(pod_labels: Object) -> Object:
            template = {"metadata": {"labels": pod_labels}, "spec": pod_spec}
            return {"replicas": count, "selector": {"matchLabels": pod_labels}, "template": template}

        deployment = self.apply(f"{apps}/deployments", "apps/v1", "Deployment", {"metadata": metadata, "spec": replicas_of(labels)})
        template_hash = "".join(self.random.choices(SUFFIX_CHARACTERS, k=10))
        set_name, labels = f"{name}-{template_hash}", labels | {"pod-template-hash": template_hash}
        replica_set = self.call("POST", f"{apps}/replicasets", CONTROLLERS, {
            "metadata": {"name": set_name, "labels": labels, **owned_by(deployment)}, "spec": replicas_of(labels)})
        for _ in range(count):
            pod = {"metadata": {"generateName": f"{set_name}-", "labels": labels, **owned_by(replica_set)}, "spec": pod_spec}
            self.run_pod(self.call("POST", f"{core}/pods", CONTROLLERS, pod), self.random.choice(nodes))
        status = {"observedGeneration": 1, "replicas": count, "readyReplicas": count, "availableReplicas": count}
        self.call("PATCH", f"{apps}/replicasets/{set_name}/status", CONTROLLERS, {"status": status})
        progress = {"type": "Progressing", "status": "True", "reason": "NewReplicaSetAvailable", "lastUpdateTime": self.time(),
                    "lastTransitionTime": self.time(), "message": f'ReplicaSet "{set_name}" has successfully progressed.'}
        self.call("PATCH", f"{apps}/deployments/{name}/status", CONTROLLERS, {"status": status | {"conditions": [progress]}})

    def run_pod(self, pod: Object, node: Object) -> None:
        """Binds a pod to a node, reports it as running, and records the events of that."""
        name, namespace, node_name = pod["metadata"]["name"], pod["metadata"]["namespace"], node["metadata"]["name"]
        core, containers = f"/api/v1/namespaces/{namespace}", pod["spec"]["containers"]
        self.call("POST", f"{core}/pods/{name}/binding", SCHEDULER, {"metadata": {"name": name}, "target": {"name": node_name}})
        now, address, host = self.time(), self.address(), node["status"]["addresses"][0]["address"]
        conditions = [{"type": kind, "status": "True", "lastTransitionTime": now}
                      for kind in ("PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady")]
        statuses = [{"name": one["name"], "image": one["image"], "ready": True, "started": True, "restartCount": 0,
                     "imageID": f"{one['image'].split(':')[0]}@sha256:{random.Random(one['image']).randbytes(32).hex()}",
                     "containerID": f"containerd://{self.hex(64)}", "state": {"running": {"startedAt": now}}}
                    for one in containers]
        self.call("PATCH", f"{core}/pods/{name}/status", KUBELET, {"status": {
            "phase": "Running", "startTime": now, "conditions": conditions, "containerStatuses": statuses,
            "podIP": address, "podIPs": [{"ip": address}], "hostIP": host, "hostIPs": [{"ip": host}]}})
        for manager, reason, message in [
            (SCHEDULER, "Scheduled", f"Successfully assigned {namespace}/{name} to {node_name}"),
            (KUBELET, "Pulled", f'Container image "{containers[0]["image"]}" already present on machine'),
            (KUBELET, "Created", f"Created container: {containers[0]['name']}"),
            (KUBELET, "Started", f"Started container {containers[0]['name']}"),
        ]:
            self.call("POST", f"{core}/events", manager, {
                "metadata": {"name": f"{name}.{self.hex(16)}"}, "involvedObject": reference(pod) | {"namespace": namespace},
                "reason": reason, "message": message, "type": "Normal", "count": 1, "firstTimestamp": now, "lastTimestamp": now,
                "source": {"component": manager, "host": node_name}, "reportingComponent": manager})
