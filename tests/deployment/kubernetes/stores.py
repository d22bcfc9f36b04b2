"""Three members of etcd or of kvorum, with mTLS and the flags of kubeadm, and the faults that they go through."""

import json
import shutil
import signal
from collections.abc import Sequence
from dataclasses import dataclass

from api import Object
from processes import Server, attempt, expect, output, wait_for

CA = "pki/etcd/ca.crt"
CLIENT_CERT = "pki/apiserver-etcd-client.crt"
CLIENT_KEY = "pki/apiserver-etcd-client.key"


@dataclass
class Member:
    """One member, on an address of its own."""

    name: str
    address: str
    server: Server | None = None

    @property
    def client_url(self) -> str:
        return f"https://{self.address}:2379"

    @property
    def peer_url(self) -> str:
        return f"https://{self.address}:2380"

    @property
    def data_dir(self) -> str:
        return f"{self.name}.data"

    def flags(self) -> list[str]:
        """All flags but those for the data directory and the initial cluster."""
        return [
            f"--name={self.name}",
            f"--listen-client-urls={self.client_url}",
            f"--advertise-client-urls={self.client_url}",
            f"--listen-peer-urls={self.peer_url}",
            f"--initial-advertise-peer-urls={self.peer_url}",
            "--client-cert-auth",
            f"--trusted-ca-file={CA}",
            "--cert-file=pki/etcd/server.crt",
            "--key-file=pki/etcd/server.key",
            "--peer-client-cert-auth",
            f"--peer-trusted-ca-file={CA}",
            "--peer-cert-file=pki/etcd/peer.crt",
            "--peer-key-file=pki/etcd/peer.key",
            "--watch-progress-notify-interval=5s",
            # A busy machine must not cause elections.
            "--heartbeat-interval=300",
            "--election-timeout=3000",
        ]

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        """Ends the process."""
        assert self.server, f"{self.name} does not run"
        self.server.stop(how)
        self.server = None

    def await_ready(self) -> None:
        """Waits until the member answers a linearizable read."""

        def answers() -> bool:
            done = attempt(self.etcdctl("get", "ready"))
            # The etcd of the way back admits no client before the hand-over.
            return done.returncode == 0 or "permission denied" in done.stdout

        wait_for(f"{self.name} to serve", answers)

    def status(self) -> Object:
        """The member's answer to Status."""
        status: Object = json.loads(output(*self.etcdctl("endpoint", "status", "-w", "json")))[0]["Status"]
        return status

    def etcdctl(self, *arguments: str) -> list[str]:
        """The command line of etcdctl for this member."""
        tls = [f"--cacert={CA}", f"--cert={CLIENT_CERT}", f"--key={CLIENT_KEY}"]
        return ["etcdctl", *tls, "--dial-timeout=10s", "--command-timeout=20s", f"--endpoints={self.client_url}", *arguments]


class Store:
    """A cluster of `program`, which is etcd or kvorum."""

    def __init__(self, program: str, addresses: list[str], flags: Sequence[str] = ()) -> None:
        self.program = program
        self.flags = flags
        self.members = [Member(f"{program[0]}{number}", address) for number, address in enumerate(addresses, 1)]

    @property
    def urls(self) -> str:
        """The client URLs, as --etcd-servers takes them."""
        return ",".join(member.client_url for member in self.members)

    def initial_cluster(self, count: int | None = None) -> str:
        """The value of --initial-cluster with the first `count` members, or with all."""
        return ",".join(f"{member.name}={member.peer_url}" for member in self.members[:count])

    def start(self) -> None:
        """Starts all members, and waits until each serves."""
        for member in self.members:
            self.start_member(member, "new")
        for member in self.members:
            member.await_ready()

    def start_member(self, member: Member, state: str = "existing") -> None:
        """Starts one member."""
        cluster = [f"--initial-cluster={self.initial_cluster()}", f"--initial-cluster-state={state}"]
        flags = [f"--data-dir={member.data_dir}", *member.flags(), *cluster, *self.flags]
        member.server = Server(member.name, [self.program, *flags])

    def stop(self) -> None:
        """Stops all members, and deletes their data."""
        for member in self.members:
            member.stop()
            shutil.rmtree(member.data_dir)

    def kill_leader(self) -> Member:
        """Kills the leader, waits until the others serve again, and returns it."""
        statuses = [(member, member.status()) for member in self.members]
        leader = next(member for member, status in statuses if status["leader"] == status["header"]["member_id"])
        leader.stop(signal.SIGKILL)
        for member in self.members:
            if member is not leader:
                member.await_ready()
        return leader

    def replace(self, member: Member) -> None:
        """Stops and removes a member, and adds one without data at its address."""
        member_id = member.status()["header"]["member_id"]
        other = next(other for other in self.members if other is not member)
        member.stop()
        shutil.rmtree(member.data_dir)
        other.await_ready()
        change_members(other.etcdctl("member", "remove", f"{member_id:x}"))
        change_members(other.etcdctl("member", "add", member.name, f"--peer-urls={member.peer_url}"))
        self.start_member(member)
        member.await_ready()

    def restart(self, member: Member) -> None:
        """Stops a member if it runs, starts it, and waits until it serves."""
        if member.server:
            member.stop()
        self.start_member(member)
        member.await_ready()


def change_members(command: list[str]) -> None:
    """Runs a command that adds or removes a member. A cluster refuses that until its members have been connected for 5 s."""

    def is_done() -> bool:
        done = attempt(command)
        expect(done.returncode == 0 or "unhealthy cluster" in done.stdout, f"{' '.join(command)} failed:\n{done.stdout}")
        return done.returncode == 0

    wait_for("a change of members", is_done)
