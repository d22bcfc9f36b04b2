"""A Kubernetes cluster with worker nodes. The control plane, its kvorum and CoreDNS are processes beside the test.

The test resolves the cluster's names, and reaches its pods and services.
"""

import os
import string
from pathlib import Path

import control_plane
import images
import views
import volumes
from api import Api, Object, credentials
from control_plane import ControlPlane
from processes import Server, section, wait_for
from stores import Store
from workers import DNS_ADDRESS, Worker, start_proxy

STORE_ADDRESS = "10.0.0.1"
ADDRESSES = [control_plane.ADDRESSES[0], STORE_ADDRESS, DNS_ADDRESS]
KUBECONFIG = Path("super-admin.conf")
# Has the tags 1 and 2 on each node.
IMAGE = "registry.invalid/kvorum"
API_SERVER_FLAGS = [
    "--kubelet-client-certificate=pki/apiserver-kubelet-client.crt",
    "--kubelet-client-key=pki/apiserver-kubelet-client.key",
    "--kubelet-preferred-address-types=InternalIP",
    "--event-ttl=1h",
]
# Kubernetes' default.
MANAGER_FLAGS = ["--node-monitor-grace-period=50s"]
COREFILE = f"""
cluster.local {{
    bind {DNS_ADDRESS}
    errors
    kubernetes {{
        kubeconfig {KUBECONFIG}
        ttl 30
    }}
}}
. {{
    bind {DNS_ADDRESS}
    template ANY ANY {{
        rcode NXDOMAIN
    }}
}}
"""


class Cluster:
    """Starts a cluster with at least `node_count` nodes, or uses the one that is held up. Loads the image of bin/."""

    def __init__(self, node_count: int = 3) -> None:
        section("Start a cluster")
        is_new = not KUBECONFIG.exists()
        if is_new:
            start_control_plane()
        self.api = Api(control_plane.ADDRESSES[0], credentials(KUBECONFIG))
        self.nodes = {disk.name: Worker(disk.name) for disk in sorted(Path("nodes").glob("*"))}
        for name in string.ascii_lowercase[len(self.nodes) : node_count]:
            self.nodes[name] = Worker(name)
            self.nodes[name].power_on()
        self.load(images.pause())
        self.load(images.kvorum(f"{IMAGE}:1"))
        for node in self.nodes.values():
            node.ctr("images", "tag", "--force", f"{IMAGE}:1", f"{IMAGE}:2")
        self.await_nodes()
        if is_new:
            Server.watch(lambda: volumes.provision(self.api))
            start_proxy("kube-proxy", "a")

    def load(self, archive: Path) -> None:
        """Puts an image on all nodes."""
        for node in self.nodes.values():
            node.ctr("images", "import", str(archive))

    def await_nodes(self) -> None:
        """Waits until all nodes are ready."""
        wait_for("the nodes", lambda: sum(map(is_ready, self.api.call("GET", "/api/v1/nodes")["items"])) == len(self.nodes))


def start_control_plane() -> None:
    control_plane.make_certificates([STORE_ADDRESS])
    store = Store("kvorum", [STORE_ADDRESS])
    store.start()
    ControlPlane(store.urls, server_count=1, flags=API_SERVER_FLAGS, manager_flags=MANAGER_FLAGS)
    default = Path(os.environ["HOME"], ".kube/config")
    default.parent.mkdir(exist_ok=True)
    default.symlink_to(KUBECONFIG.resolve())
    Path("Corefile").write_text(COREFILE)
    Server("coredns", ["coredns"])
    views.replace(Path("/etc/resolv.conf"), f"nameserver {DNS_ADDRESS}\n")


def is_ready(item: Object) -> bool:
    """True if a node or a pod has the condition Ready."""
    return any(it["type"] == "Ready" and it["status"] == "True" for it in item["status"].get("conditions", []))
