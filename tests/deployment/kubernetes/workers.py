"""A worker node: containerd, a kubelet and kube-proxy, in namespaces and cgroups of their own.

The test's network namespace routes between the nodes. Node N has the address 10.1.N.2, and its pods are in 10.244.N.0/24. As a
program, this file is a node's process 1.
"""

import json
import os
import signal
import socket
import string
import subprocess
import sys
import time
from pathlib import Path

import cgroups
import runtime
import views
from processes import Server, attempt, expect, output, wait_for

DNS_ADDRESS = "10.0.0.53"
ZONE = "topology.kubernetes.io/zone"
ZONES = ["a", "b", "c"]
# The kubelet reports this machine's CPUs and memory, so each node has all of them.
KUBELET = runtime.KUBELET | {
    "clusterDNS": [DNS_ADDRESS],
    "clusterDomain": "cluster.local",
    "authorization": {"mode": "AlwaysAllow"},
    "makeIPTablesUtilChains": False,
}


class Worker:
    """The nodes are called a, b, c and so on, and take the zones in turn. All state is in nodes/NAME, for any process to use."""

    def __init__(self, name: str) -> None:
        index = string.ascii_lowercase.index(name)
        self.name = name
        self.zone = ZONES[index % len(ZONES)]
        self.address = f"10.1.{index + 1}.2"
        self.gateway = f"10.1.{index + 1}.1"
        self.pod_subnet = f"10.244.{index + 1}.0/24"
        # Names the network namespace, the link to it, and the cgroups.
        self.label = f"node-{name}"
        self.disk = Path("nodes", name).resolve()
        # Exists once the node's first process runs.
        self.boot_marker = self.disk / "booting"

    @property
    def pid(self) -> int:
        """The `unshare` whose end is that of all processes on the node."""
        return int((self.disk / "pid").read_text())

    def power_on(self) -> None:
        """Starts the node, with the disk that it had, and waits for its containerd."""
        self.disk.mkdir(parents=True, exist_ok=True)
        user = [f"--client-name=system:node:{self.name}", "--org=system:nodes"]
        with (self.disk / "kubelet.conf").open("w") as kubeconfig:
            subprocess.run(["kubeadm", "kubeconfig", "user", "--config=kubeadm.yaml", *user], stdout=kubeconfig, check=True)
        self.connect()
        command = ["nsenter", f"--net=/run/netns/{self.label}"]
        command += ["unshare", "--uts", "--ipc", "--pid", "--mount-proc", "--kill-child"]
        command += [*cgroups.launcher(cgroups.create(cgroups.roots(), self.label)), sys.executable, "-Bu", __file__, self.name]
        log = self.disk / "boot.log"
        self.boot_marker.unlink(missing_ok=True)
        with log.open("ab") as file:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file, start_new_session=True)
        (self.disk / "pid").write_text(str(process.pid))

        def has_booted() -> bool:
            expect(process.poll() is None, f"node {self.name} has ended:\n{log.read_text()}")
            # A command that entered the new PID namespace first would become its init process, and end the node by exiting.
            return self.boot_marker.exists() and attempt(self.command(*runtime.CTR, "version")).returncode == 0

        wait_for(f"node {self.name}", has_booted)

    def power_off(self) -> None:
        """Cuts the node's link, so that no peer sees a connection close, and kills all its processes."""
        output("ip", "link", "delete", self.label)
        os.kill(self.pid, signal.SIGKILL)
        for root in cgroups.roots():
            cgroups.remove(root / self.label)
        output("ip", "netns", "delete", self.label)

    def connect(self) -> None:
        for line in (
            f"netns add {self.label}",
            f"link add {self.label} up type veth peer name eth0 netns {self.label}",
            f"address add {self.gateway}/24 dev {self.label}",
            f"route add {self.pod_subnet} via {self.address}",
            f"-n {self.label} link set lo up",
            f"-n {self.label} link set eth0 up",
            f"-n {self.label} address add {self.address}/24 dev eth0",
            f"-n {self.label} route add default via {self.gateway}",
            # Packets for a pod that is gone get no answer.
            f"-n {self.label} route add blackhole {self.pod_subnet}",
        ):
            output("ip", *line.split())

    def command(self, *arguments: str) -> list[str]:
        """The command line that runs a program on the node."""
        return ["nsenter", f"--target={self.pid}", "--mount", "--net", f"--pid=/proc/{self.pid}/ns/pid_for_children", *arguments]

    def ctr(self, *arguments: str) -> str:
        """Runs containerd's client on the node."""
        return output(*self.command(*runtime.CTR, *arguments))

    def boot(self) -> None:
        """Runs the node's servers, until one of them ends."""
        self.boot_marker.touch()
        socket.sethostname(self.name)
        views.become_host(self.disk)
        runtime.start_containerd(f"{self.disk}/containerd", self.pod_subnet)
        authentication = {"x509": {"clientCAFile": str(Path("pki/ca.crt").resolve())}}
        Path("/run/kubelet.json").write_text(json.dumps(KUBELET | {"authentication": authentication}))
        flags = [f"--kubeconfig={self.disk}/kubelet.conf", f"--node-ip={self.address}", f"--node-labels={ZONE}={self.zone}"]
        Server(f"{self.disk}/kubelet", ["kubelet", "--config=/run/kubelet.json", *flags])
        start_proxy(f"{self.disk}/kube-proxy", self.name)
        while True:
            Server.check_all()
            time.sleep(1)


def start_proxy(log_name: str, node: str) -> None:
    """Makes the addresses of services work in this network namespace."""
    # The size of the conntrack table is a setting of the whole machine.
    flags = ["--proxy-mode=nftables", "--conntrack-max-per-core=0", "--oom-score-adj=0", f"--hostname-override={node}"]
    Server(log_name, ["kube-proxy", "--kubeconfig=super-admin.conf", *flags])


if __name__ == "__main__":
    Worker(sys.argv[1]).boot()
