"""Checks the test's cluster without the chart, so that a fault of the one is not taken for a fault of the other."""

import images
from pods import Pods
from processes import attempt, expect, output, section, wait_for

IMAGE = "registry.invalid/shell:1"
POD = "shell-0"
CONTAINER = {
    "name": "shell",
    "image": IMAGE,
    "command": ["sh", "-c", "echo started >> /data/starts; cat /data/starts; exec pause"],
    "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    "volumeMounts": [{"name": "data", "mountPath": "/data"}],
}
SECURITY = {"runAsNonRoot": True, "runAsUser": 1000, "fsGroup": 1000, "seccompProfile": {"type": "RuntimeDefault"}}
CLAIM = {"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}
STATEFUL_SET = {
    "apiVersion": "apps/v1",
    "kind": "StatefulSet",
    "metadata": {"name": "shell"},
    "spec": {
        "selector": {"matchLabels": {"app": "shell"}},
        "template": {"metadata": {"labels": {"app": "shell"}}, "spec": {"securityContext": SECURITY, "containers": [CONTAINER]}},
        "volumeClaimTemplates": [CLAIM],
    },
}


def check_cluster(pods: Pods) -> None:
    section("Check the cluster: DNS, tokens, a drain, a kill and a reboot")
    pods.cluster.load(images.of_programs(IMAGE, ["busybox", "kubectl", "pause"]))
    pods.api.call("POST", f"/apis/apps/v1/namespaces/{pods.namespace}/statefulsets", STATEFUL_SET)
    await_starts(pods, 1)
    user = pods.execute(POD, "env", "KUBERNETES_SERVICE_HOST=kubernetes.default", "kubectl", "auth", "whoami").stdout
    expect(f"system:serviceaccount:{pods.namespace}:default" in user, f"the API server does not know the pod: {user}")

    drained = pods.running()[POD].node
    output("kubectl", "drain", drained)
    await_starts(pods, 2)
    output("kubectl", "uncordon", drained)
    pod = pods.running()[POD]
    expect(pod.node != drained, "the pod has stayed on the drained node")

    pods.signal(pod, "SIGKILL")
    await_starts(pods, 3)
    pods.cluster.nodes[pod.node].power_off()
    pods.cluster.nodes[pod.node].power_on()
    await_starts(pods, 4)


def await_starts(pods: Pods, count: int) -> None:
    """Waits until the pod logs that its volume has seen `count` starts."""
    wait_for(f"start {count}", lambda: POD in pods.running() and attempt(["kubectl", "logs", POD]).stdout == "started\n" * count)
