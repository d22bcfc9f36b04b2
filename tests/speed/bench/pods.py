"""Kubernetes' pods as JSON of 1 to 3 KiB, with random names, ids and variables."""

import base64
import http.client
import json
import random

from servers import Member

LETTERS = "bcdfghjklmnpqrstvwxz2456789"
TXN_PUTS = 100


def pod(draw: random.Random) -> tuple[str, str]:
    """A key and its value."""

    def word(length: int) -> str:
        return "".join(draw.choices(LETTERS, k=length))

    namespace, name = word(8), word(12)
    created = f"2026-03-{draw.randint(1, 28):02}T{draw.randrange(24):02}:{draw.randrange(60):02}:{draw.randrange(60):02}Z"
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": name, "uid": draw.randbytes(16).hex(), "controller": True,
             "blockOwnerDeletion": True}
    container = {"name": name, "image": f"registry.example/{namespace}/{name}@sha256:{word(40)}", "imagePullPolicy": "IfNotPresent",
                 "env": [{"name": f"VARIABLE_{number}", "value": word(24)} for number in range(draw.randrange(32))],
                 "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}}, "terminationMessagePath": "/dev/termination-log"}
    conditions = [{"type": kind, "status": "True", "lastTransitionTime": created}
                  for kind in ("Initialized", "Ready", "PodScheduled")]
    value = {
        "kind": "Pod", "apiVersion": "v1",
        "metadata": {"name": name, "generateName": f"{name}-", "namespace": namespace, "uid": draw.randbytes(16).hex(),
                     "creationTimestamp": created, "labels": {"app": name, "pod-template-hash": word(10)},
                     "ownerReferences": [owner]},
        "spec": {"containers": [container], "restartPolicy": "Always", "dnsPolicy": "ClusterFirst", "nodeName": word(16),
                 "schedulerName": "default-scheduler", "serviceAccountName": "default"},
        "status": {"phase": "Running", "podIP": f"10.{draw.randrange(256)}.{draw.randrange(256)}.{draw.randrange(256)}",
                   "startTime": created, "qosClass": "Burstable", "conditions": conditions},
    }
    return f"/registry/pods/{namespace}/{name}", json.dumps(value, separators=(",", ":"))


def put_pods(member: Member, count: int) -> None:
    """Puts the same pods each time."""
    draw, connection = random.Random(1), http.client.HTTPConnection(member.endpoint, timeout=60)
    for _ in range(0, count, TXN_PUTS):
        pairs = ([base64.b64encode(text.encode()).decode() for text in pod(draw)] for _ in range(TXN_PUTS))
        puts = [{"request_put": {"key": key, "value": value}} for key, value in pairs]
        connection.request("POST", "/v3/kv/txn", json.dumps({"success": puts}))
        answer = json.load(connection.getresponse())
        if not answer.get("succeeded"):
            raise SystemExit(f"a put of pods: {answer}")
