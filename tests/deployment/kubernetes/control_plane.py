"""Two API servers, a controller manager and a scheduler, with certificates from kubeadm."""

import json
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import stores
from api import Api, credentials
from processes import Server, output, wait_for

ADDRESSES = ["10.0.0.11", "10.0.0.12"]
# The controllers outlast a restart of their API server on a busy machine.
CONTROLLER_FLAGS = [
    "--secure-port=0",
    "--leader-elect-lease-duration=300s",
    "--leader-elect-renew-deadline=240s",
]


def make_certificates(store_addresses: Sequence[str]) -> None:
    """Writes certificates to pki/, and kubeconfigs to the working directory."""
    version = "kubeadm.k8s.io/v1beta4"
    node = {"apiVersion": version, "kind": "InitConfiguration", "localAPIEndpoint": {"advertiseAddress": ADDRESSES[0]}}
    cluster = {
        "apiVersion": version,
        "kind": "ClusterConfiguration",
        "kubernetesVersion": output("kubeadm", "version", "-o", "short").strip(),
        "certificatesDir": str(Path("pki").resolve()),
        "encryptionAlgorithm": "ECDSA-P256",
        "apiServer": {"certSANs": [*ADDRESSES, "127.0.0.1"]},
        "etcd": {"local": {"serverCertSANs": store_addresses, "peerCertSANs": store_addresses}},
    }
    Path("kubeadm.yaml").write_text(f"{json.dumps(node)}\n---\n{json.dumps(cluster)}\n")
    output("kubeadm", "init", "phase", "certs", "all", "--config=kubeadm.yaml")
    output("kubeadm", "init", "phase", "kubeconfig", "all", "--config=kubeadm.yaml", f"--kubeconfig-dir={Path.cwd()}")


class ApiServer:
    """One API server. As behind a load balancer, it gets no requests from the test while it restarts."""

    def __init__(self, number: int, store_urls: str, flags: Sequence[str] = ()) -> None:
        self.flags = flags
        self.name = f"kube-apiserver-{number}"
        self.api = Api(ADDRESSES[number - 1], credentials(Path("super-admin.conf")))
        # Guards the next two fields.
        self.condition = threading.Condition()
        self.is_in_service = False
        self.request_count = 0
        self.restart_count = 0
        self.server = self.start(store_urls)

    def start(self, store_urls: str) -> Server:
        """Starts the process."""
        command = [
            "kube-apiserver",
            f"--bind-address={self.api.address}",
            f"--advertise-address={self.api.address}",
            f"--etcd-servers={store_urls}",
            f"--etcd-cafile={stores.CA}",
            f"--etcd-certfile={stores.CLIENT_CERT}",
            f"--etcd-keyfile={stores.CLIENT_KEY}",
            # Compactions and ends of leases happen in every part of the test.
            "--etcd-compaction-interval=30s",
            "--event-ttl=30s",
            "--etcd-healthcheck-timeout=30s",
            "--etcd-readycheck-timeout=30s",
            "--authorization-mode=Node,RBAC",
            "--client-ca-file=pki/ca.crt",
            "--tls-cert-file=pki/apiserver.crt",
            "--tls-private-key-file=pki/apiserver.key",
            "--service-account-issuer=https://kubernetes.default.svc",
            "--service-account-key-file=pki/sa.pub",
            "--service-account-signing-key-file=pki/sa.key",
            "--service-cluster-ip-range=10.96.0.0/16",
            "--shutdown-watch-termination-grace-period=2s",
            "--shutdown-send-retry-after",
            *self.flags,
        ]
        # An API server names its lease after the host.
        return Server(self.name, ["unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', self.name, *command])

    def await_ready(self) -> None:
        """Waits until the server is ready, and puts it into service."""
        wait_for(f"{self.name} to be ready", self.api.is_ready)
        with self.condition:
            self.is_in_service = True

    def take_out_of_service(self) -> None:
        """Lets the test's requests end."""
        with self.condition:
            self.is_in_service = False
            self.condition.wait_for(lambda: self.request_count == 0)

    def restart(self, store_urls: str) -> None:
        """Restarts the server with these endpoints."""
        self.take_out_of_service()
        self.restart_count += 1
        self.server.stop()
        self.server = self.start(store_urls)
        self.await_ready()

    @contextmanager
    def use(self) -> Iterator[Api | None]:
        """The server, which is not stopped within this block. None if it is out of service."""
        with self.condition:
            api = self.api if self.is_in_service else None
            self.request_count += 1
        try:
            yield api
        finally:
            with self.condition:
                self.request_count -= 1
                self.condition.notify_all()


class ControlPlane:
    """All servers of Kubernetes. The controller manager and the scheduler use the first API server."""

    def __init__(
        self, store_urls: str, server_count: int = 2, flags: Sequence[str] = (), manager_flags: Sequence[str] = ()
    ) -> None:
        self.api_servers = []
        for number in range(1, server_count + 1):
            self.api_servers.append(ApiServer(number, store_urls, flags))
            self.api_servers[-1].await_ready()
        manager = [
            "kube-controller-manager",
            "--kubeconfig=controller-manager.conf",
            "--use-service-account-credentials",
            "--service-account-private-key-file=pki/sa.key",
            "--root-ca-file=pki/ca.crt",
            "--node-monitor-grace-period=600s",
            f"--flex-volume-plugin-dir={Path('volume-plugins').resolve()}",
            *manager_flags,
        ]
        scheduler = ["kube-scheduler", "--kubeconfig=scheduler.conf"]
        self.controllers = [Server(command[0], [*command, *CONTROLLER_FLAGS]) for command in (manager, scheduler)]

    @property
    def logs(self) -> list[Path]:
        """The logs of all servers."""
        return [server.log for server in (*(api_server.server for api_server in self.api_servers), *self.controllers)]
