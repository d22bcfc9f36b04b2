"""Writes keys with etcdctl, records which were acknowledged, and checks that a member has them all."""

import base64
import itertools
import json
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from hosts import Host
from processes import Server, attempt, expect, wait_for

PREFIX = "ledger/"
PAUSE_SECONDS = 0.3


class Ledger:
    """The acknowledged writes. Each has a key of its own, which is also its value. `flags` are for etcdctl."""

    def __init__(self, flags: str = "") -> None:
        self.etcdctl = f"etcdctl {flags} --write-out json"
        self.numbers = itertools.count()
        self.revisions: dict[str, int] = {}

    def try_write(self, host: Host) -> bool:
        """Writes a key to the member on `host`. True if that was acknowledged."""
        key = f"{PREFIX}{next(self.numbers)}"
        done = attempt(host.command(f"{self.etcdctl} --dial-timeout 2s --command-timeout 2s put {key} {key} 2> /dev/null"))
        if done.returncode == 0:
            self.revisions[key] = json.loads(done.stdout)["header"]["revision"]
        return done.returncode == 0

    def write(self, host: Host) -> None:
        """Writes until a write is acknowledged."""
        wait_for(f"a write on {host.name}", lambda: self.try_write(host))

    def check(self, host: Host) -> int:
        """Expects each write on `host`, at the revision with which it was acknowledged. Returns the member's revision."""
        wanted = self.revisions.copy()
        expect(wanted, "no write was acknowledged")
        read = host.command(f"{self.etcdctl} get --prefix {PREFIX} 2> /dev/null")
        wait_for(f"a read on {host.name}", lambda: attempt(read).returncode == 0)
        answer = json.loads(host.read(read[-1]))
        intact = (pair for pair in answer.get("kvs", []) if pair["key"] == pair["value"])
        found = {base64.b64decode(pair["key"]).decode(): pair["mod_revision"] for pair in intact}
        lost = {key: (revision, found.get(key)) for key, revision in wanted.items() if found.get(key) != revision}
        expect(not lost, f"{host.name} has lost {len(lost)} writes; the acknowledged and the found revisions are {lost}")
        print(f"{host.name} has all {len(wanted)} acknowledged writes")
        return int(answer["header"]["revision"])

    @contextmanager
    def writing(self, hosts: Sequence[Host]) -> Iterator[None]:
        """Writes to each host all the time."""
        has_ended = threading.Event()

        def write_on(host: Host) -> None:
            def work() -> None:
                while not has_ended.wait(PAUSE_SECONDS):
                    self.try_write(host)

            Server.watch(work)

        for host in hosts:
            write_on(host)
        try:
            yield
        finally:
            has_ended.set()
        Server.check_all()
