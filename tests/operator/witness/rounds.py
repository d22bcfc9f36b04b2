"""Rounds of faults under etcd's Go client. Each begins with a whole cluster, and takes the halves `lost` and `left`."""

import http.client
import itertools
import random
import shutil
import signal
import subprocess
import time
from collections.abc import Sequence

from go_load import program
from peers import wait_for
from proxy import Fault, Proxy, no_fault
from servers import Member
from sites import Sites, get

Half = Sequence[Member]


class Rounds:
    def __init__(self, sites: Sites, proxy: Proxy, ledger: subprocess.Popen[str]) -> None:
        self.sites = sites
        self.proxy = proxy
        self.ledger = ledger

    def order(self, line: str) -> str:
        print(line, file=self.ledger.stdin, flush=True)
        answer = self.ledger.stdout.readline()
        assert answer, "the client has ended"
        return answer.strip()

    def errors(self, members: Half) -> list[str]:
        """Waits until these members serve, and returns the errors of their clients since the last call."""
        return [text for it in members if (text := self.order(f"errors {self.sites.members.index(it)}"))]

    def goes_on(self, left: Half) -> None:
        errors = self.errors(left)
        assert not errors, f"clients of the survivor have got errors: {errors}"

    def kill(self, lost: Half, left: Half) -> None:
        self.sites.stop(lost)
        self.goes_on(left)
        self.sites.start(lost)

    def restart(self, lost: Half, left: Half) -> None:
        self.sites.stop(lost, signal.SIGTERM)
        self.goes_on(left)
        self.sites.start(lost)

    def wipe(self, lost: Half, left: Half) -> None:
        self.sites.stop(lost)
        for member in lost:
            shutil.rmtree(member.folder / "data")
        self.sites.start(lost)
        self.goes_on(left)

    def pause(self, lost: Half, left: Half) -> None:
        for member in lost:
            member.process.send_signal(signal.SIGSTOP)
        self.goes_on(left)
        for member in lost:
            member.process.send_signal(signal.SIGCONT)

    def cut(self, _lost: Half, _left: Half) -> None:
        with self.sites.cut():
            wait_for("a holder", self.sites.holders)
            [holder] = self.sites.holders()
            self.goes_on([holder])
            self.waits_for([it for it in self.sites.members if it is not holder], holder)

    def lose_both(self, lost: Half, left: Half) -> None:
        """The survivor is lost too, and the stale half returns first."""
        self.sites.stop(lost)
        self.goes_on(left)
        wait_for("a holder", self.sites.holders)
        [holder] = self.sites.holders()
        self.sites.stop(left)
        self.sites.start(lost)
        self.waits_for(lost, holder)
        self.sites.start(left)

    def interrupt(self, lost: Half, left: Half) -> None:
        """Kills one half after the other at any step of a hold and of a release, while the location fails requests."""
        self.proxy.rule = lambda *_: random.choice([Fault.LOSE_ANSWER, Fault.BREAK, Fault.SLOW, None, None, None])
        for half in (lost, left):
            self.sites.stop(half)
            time.sleep(random.random() / 2)
            self.sites.start(half)
            time.sleep(random.random() / 2)
        self.proxy.rule = no_fault

    def waits_for(self, members: Half, holder: Member) -> None:
        def names_holder(member: Member) -> bool:
            status, body = get(member, "/readyz?verbose&exclude=serializable_read")
            assert status != http.client.OK, f"{member.name} is ready without {holder.name}"
            return f"({holder.name}) holds the witness" in body

        wait_for("the name of the holder", lambda: all(map(names_holder, members)))


def run(sites: Sites, proxy: Proxy, names: Sequence[str], count: int) -> None:
    """Runs `count` rounds, in which the faults with these names take turns."""
    command = [program("ledger"), *(member.endpoint for member in sites.members)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as ledger:
        try:
            rounds = Rounds(sites, proxy, ledger)
            for number, name in zip(range(1, count + 1), itertools.cycle(names)):
                sites.wait_whole()
                rounds.errors(sites.members)
                members = random.sample(sites.members, len(sites.members))
                print(f"round {number}: {name} {' '.join(it.name for it in members[::2])}", flush=True)
                getattr(rounds, name)(members[::2], members[1::2])
            sites.wait_whole()
            print(rounds.order("check"))
        finally:
            ledger.kill()
