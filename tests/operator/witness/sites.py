"""A cluster with autopilot and a witness, whose members can be cut off from each other. Everything listens on 127.0.0.1."""

import contextlib
import http.client
import json
import os
import signal
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from go_load import program
from peers import KEY_ID, SECRET, wait_for
from servers import Cluster, Member, clean_environment, die_with_parent, free_ports

URL = "s3://bucket/kvorum"
ANSWER_SECONDS_MAX = 30
# A member serves the same page of metrics for this long.
METRICS_PAGE_AGE_SECONDS_MAX = 0.1


def use_s3(endpoint: str) -> None:
    """Members that start from now on use this server, with static keys."""
    for name in [name for name in os.environ if name.startswith(("AWS_", "AZURE_")) or name.lower().endswith("_proxy")]:
        del os.environ[name]
    os.environ.update(AWS_ENDPOINT=endpoint, AWS_ACCESS_KEY_ID=KEY_ID, AWS_SECRET_ACCESS_KEY=SECRET, AWS_REGION="us-east-1")


def get(member: Member, path: str) -> tuple[int, str]:
    """The status and the body of a page. The status is 0 if the member does not answer."""
    with contextlib.closing(http.client.HTTPConnection(member.endpoint, timeout=ANSWER_SECONDS_MAX)) as connection:
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()
        except (OSError, http.client.HTTPException):
            return 0, ""


def metric(member: Member, name: str) -> float:
    lines = get(member, "/metrics")[1].splitlines()
    return next((float(line.split()[1]) for line in lines if line.startswith(f"{name} ")), 0)


class Sites:
    """The members. With `has_relays` each gets its peers' connections through a relay, which starts and stops with it."""

    def __init__(self, programs: Path, cluster: Cluster, has_relays: bool) -> None:
        self.cluster = cluster
        self.members: list[Member] = cluster.members
        self.kvorumctl = programs / "kvorumctl"
        self.relays: dict[Member, subprocess.Popen[bytes]] = {}
        self.routes: dict[Member, str] = {}
        for member, port in zip(self.members, free_ports(len(self.members)) if has_relays else []):
            member.argv[member.argv.index("--listen-peer-urls") + 1] = f"http://127.0.0.1:{port}"
            self.routes[member] = f"{member.peer_url.removeprefix('http://')}=127.0.0.1:{port}"

    def start(self, members: Sequence[Member]) -> None:
        for member in members:
            member.start()
            if member in self.routes:
                command = [program("relay"), "-delay=0", self.routes[member]]
                self.relays[member] = subprocess.Popen(command, stdout=subprocess.DEVNULL, preexec_fn=die_with_parent)  # noqa: PLW1509

    def stop(self, members: Sequence[Member], how: signal.Signals = signal.SIGKILL) -> None:
        # All are signalled before the first is waited for.
        for member in members:
            if member.process and how == signal.SIGKILL:
                member.process.kill()
        for member in members:
            member.stop(how)
            if relay := self.relays.pop(member, None):
                relay.kill()
                relay.wait()

    @contextlib.contextmanager
    def cut(self) -> Iterator[None]:
        """No byte passes between the members within this block, and no connection closes."""
        for relay in self.relays.values():
            relay.send_signal(signal.SIGSTOP)
        yield
        for relay in self.relays.values():
            relay.send_signal(signal.SIGCONT)

    def ctl(self, member: Member, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [self.kvorumctl, "--endpoints", member.endpoint, *arguments]
        return subprocess.run(command, capture_output=True, text=True, check=False, env=clean_environment())

    def findings(self, member: Member) -> dict[str, str]:
        """The doctor's findings by their kind, with severity, member and evidence."""
        found = json.loads(self.ctl(member, "doctor", "-w", "json").stdout)["findings"]
        return {it["kind"]: f"{it['severity']} {it.get('member')}: {it['evidence']}" for it in found}

    def holders(self) -> list[Member]:
        # A failover can be so quick that a member still serves its page of metrics from before the hold.
        time.sleep(METRICS_PAGE_AGE_SECONDS_MAX)
        return [member for member in self.members if metric(member, "kvorum_witness_held")]

    def wait_whole(self) -> None:
        """Waits until either half may be lost."""
        for member in self.members:
            wait_for(f"{member.name} to be ready", lambda it=member: get(it, "/readyz")[0] == http.client.OK)
        wait_for("a whole cluster", lambda: not any(
            kind.startswith(("witness", "member", "no-leader", "no-tolerance")) for kind in self.findings(self.members[0])))


@contextlib.contextmanager
def started(programs: Path, folder: Path, flags: Sequence[str], count: int = 2, has_relays: bool = True) -> Iterator[Sites]:
    secret = folder / "secret"
    secret.write_text("a secret for tests only")
    flags = ["--log-format=console", "--autopilot", f"--autopilot-secret-file={secret}", *flags]
    with Cluster(programs / "kvorum", folder / "members", count, flags, "info") as cluster:
        sites = Sites(programs, cluster, has_relays)
        try:
            sites.start(sites.members)
            for member in sites.members:
                cluster.wait_ready(sites.kvorumctl, member)
            yield sites
        except BaseException:
            for member in sites.members:
                print(f"--- {member.name}\n{member.log_tail()}")
            raise
        finally:
            sites.stop(sites.members)
