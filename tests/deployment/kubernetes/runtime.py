"""Starts containerd with runc and the CNI plugins, and has the settings of a kubelet that uses it."""

import json
from pathlib import Path

import images
import views
from api import Object
from processes import Server, attempt, wait_for

CTR = ["ctr", "--namespace=k8s.io"]
CONTAINERD = f"""
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]

[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{images.PAUSE}"
# A profile would be loaded for the whole machine.
disable_apparmor = true
# No container gets more protection from the OOM killer than the test has.
restrict_oom_score_adj = true
cni = {{ bin_dir = "/usr/lib/cni", conf_dir = "/run/cni.d" }}
"""
KUBELET: Object = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "cgroupDriver": "cgroupfs",
    "failSwapOn": False,
    "oomScoreAdj": 0,
    # The disk is the machine's, and a deleted image cannot be pulled again.
    "evictionHard": {"nodefs.available": "0%"},
    "imageGCHighThresholdPercent": 100,
    "localStorageCapacityIsolation": False,
    # A changed Secret reaches its pods within this time.
    "syncFrequency": "10s",
}


def start_containerd(log_name: str, pod_subnet: str) -> None:
    """Starts containerd at its usual socket, and waits until it answers."""
    addresses = {"type": "host-local", "subnet": pod_subnet, "routes": [{"dst": "0.0.0.0/0"}]}
    network = {"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": addresses}]}
    views.replace(Path("/run/cni.d/pods.conflist"), json.dumps(network))
    Path("/run/containerd.toml").write_text(CONTAINERD)
    Server(log_name, ["containerd", "--config=/run/containerd.toml"])
    wait_for("containerd", lambda: attempt([*CTR, "version"]).returncode == 0)
