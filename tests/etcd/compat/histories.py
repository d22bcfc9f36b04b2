"""Histories of real etcd clusters: changes of members, restores, forced starts, and requests of users.

Each function of `HISTORIES` plays one on a `Site`, and leaves all members of the cluster running.
"""

import dataclasses
import json
import pathlib
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from typing import Any, Self

from servers import READY_SECONDS_MAX, Member, clean_environment, free_ports

RETRY_SECONDS = 0.1
# The signal that ends a history, and the flags that etcd has during it. An etcd that is killed writes a snapshot every few
# entries, and its database only when a snapshot or a request demands it.
ENDS: dict[str, tuple[signal.Signals, list[str]]] = {
    "stopped": (signal.SIGTERM, []),
    "killed": (signal.SIGKILL, ["--snapshot-count=6", "--backend-batch-interval=1h", "--backend-batch-limit=1000000"]),
}


@dataclasses.dataclass(frozen=True)
class State:
    """The answers of a cluster that a conversion must preserve."""

    # Revision, compaction revision and HashKV.
    figures: tuple[int, int, int]
    # Id, name and peer URLs of each member, sorted.
    members: list[str]
    leases: list[str]


class Site:
    """Members that come and go, each with its data below one folder. Use with `with`."""

    def __init__(self, tools: pathlib.Path, folder: pathlib.Path, etcd_flags: list[str]) -> None:
        self.tools = tools
        self.folder = folder
        self.etcd_flags = ["--strict-reconfig-check=false", "--bcrypt-cost=4", *etcd_flags]
        self.members: list[Member] = []
        # The flags of each member that etcd and kvorum have in common, by name.
        self.flags: dict[str, list[str]] = {}
        self.user: list[str] = []
        # True if `stop` puts back the data as the restore has made it.
        self.is_just_restored = False
        self.created: list[Member] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for member in self.created:
            member.stop(signal.SIGKILL)

    def version(self) -> tuple[int, ...]:
        """The version of the etcd."""
        return tuple(int(number) for number in run(self.tools / "etcd", "--version").stdout.split()[2].split("."))

    def create(self) -> Member:
        """A new member, which does not belong to the cluster yet."""
        name = f"m{len(self.created) + 1}"
        client_port, peer_port = free_ports(2)
        self.created.append(Member(self.tools / "etcd", name, self.folder / name, client_port, peer_port, []))
        return self.created[-1]

    def place(self, member: Member) -> list[str]:
        """The flags that place a member in the present cluster, for a restore or a start."""
        peers = ",".join(f"{one.name}={one.peer_url}" for one in self.members)
        return ["--name", member.name, "--data-dir", str(member.folder / "data"), "--initial-cluster", peers,
                "--initial-advertise-peer-urls", member.peer_url]

    def start(self, member: Member, *flags: str, server: pathlib.Path | None = None) -> None:
        """Starts an etcd, or another server, with the flags from when the member got its peer URL."""
        own = self.flags.setdefault(member.name, [
            *self.place(member), "--listen-peer-urls", member.peer_url, "--listen-client-urls", member.client_url,
            "--advertise-client-urls", member.client_url])
        member.argv = [str(server), *own, *flags] if server else [str(self.tools / "etcd"), *own, *self.etcd_flags, *flags]
        member.start()

    def bootstrap(self, count: int, server: pathlib.Path | None = None) -> None:
        """Starts a new cluster."""
        self.members = [self.create() for _ in range(count)]
        for member in self.members:
            self.start(member, server=server)
        self.settle()

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        """Ends all members."""
        for member in self.members:
            member.stop(how)
            if self.is_just_restored:
                shutil.rmtree(member.folder / "data")
                (member.folder / "restored").rename(member.folder / "data")

    def attempt(self, *words: object, at: Member | None = None, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs etcdctl, by default at the first member."""
        return run(self.tools / "etcdctl", "--endpoints", (at or self.members[0]).endpoint, *self.user, *words, stdin=stdin)

    def do(self, *words: object, at: Member | None = None, stdin: str = "") -> str:
        """The output of etcdctl, which is repeated until it succeeds."""
        deadline = time.monotonic() + READY_SECONDS_MAX
        while (done := self.attempt(*words, at=at, stdin=stdin)).returncode != 0:
            member = at or self.members[0]
            if time.monotonic() > deadline or member.process is None or member.process.poll() is not None:
                sys.exit(f"etcdctl {words}: {done.stderr}\n{member.log_tail()}")
            time.sleep(RETRY_SECONDS)
        return done.stdout

    def ask(self, *words: object) -> Any:
        """The output of etcdctl as JSON."""
        return json.loads(self.do(*words, "-w", "json"))

    def refuse(self, reason: str, *words: object, stdin: str = "") -> None:
        """Sends a request that must be refused."""
        done = self.attempt(*words, stdin=stdin)
        if done.returncode == 0 or reason not in done.stderr:
            sys.exit(f"etcdctl {words} was not refused with {reason!r}: {done.stdout}{done.stderr}")

    def settle(self) -> None:
        """Waits until each member has applied all that is committed."""
        for member in self.members:
            self.do("get", "ready", at=member)

    def id_of(self, member: Member) -> str:
        """The id of a member, in hexadecimal."""
        return next(f"{one['ID']:x}" for one in self.ask("member", "list")["members"] if member.peer_url in one["peerURLs"])

    def add(self, *, as_learner: bool) -> None:
        """Adds a member and starts it. A learner is promoted."""
        member = self.create()
        self.do("member", "add", member.name, "--peer-urls", member.peer_url, f"--learner={as_learner}")
        self.members.append(member)
        self.start(member, "--initial-cluster-state=existing")
        if as_learner:
            # A member publishes its name before it serves, and the promotion is to be the last change.
            self.do("get", "ready", "--consistency=s", at=member)
            self.do("member", "promote", self.id_of(member))
        self.settle()

    def restore(self, backup: pathlib.Path, count: int, *flags: str, tool: pathlib.Path | None = None) -> None:
        """Restores a backup for the members of a new cluster, by default with etcd's tool."""
        tool = tool or next(path for path in (self.tools / "etcdutl", self.tools / "etcdctl") if path.exists())
        self.members = [self.create() for _ in range(count)]
        for member in self.members:
            if (done := run(tool, "snapshot", "restore", backup, *self.place(member), *flags)).returncode != 0:
                sys.exit(f"cannot restore {backup}: {done.stderr}")

    def back_up(self) -> pathlib.Path:
        """Saves a backup, and stops the cluster."""
        backup = self.members[0].folder / "backup.db"
        self.do("snapshot", "save", backup)
        self.stop(signal.SIGKILL)
        return pathlib.Path(backup)

    def state(self) -> State:
        """The state of the cluster, whose members must hold the same keys."""
        self.settle()
        hashes = [json.loads(self.do("endpoint", "hashkv", "-w", "json", at=one))[0]["HashKV"] for one in self.members]
        found = hashes[0]
        if any(other["hash"] != found["hash"] for other in hashes):
            sys.exit(f"the members of {self.members[0].argv[0]} differ: {hashes}")
        members = [
            f"{one['ID']:x} {one.get('name', '')} {','.join(one['peerURLs'])}" + " learner" * one.get("isLearner", False)
            for one in self.ask("member", "list")["members"]]
        figures = (found["header"]["revision"], found["compact_revision"], found["hash"])
        return State(figures, sorted(members), sorted(self.do("lease", "list").splitlines()[1:]))


def run(*argv: object, stdin: str = "") -> subprocess.CompletedProcess[str]:
    """Runs a program to its end."""
    words = [str(word) for word in argv]
    return subprocess.run(words, input=stdin, capture_output=True, text=True, env=clean_environment(), check=False)


def write_keys(site: Site) -> None:
    """Writes enough for a snapshot, if the etcd is to be killed."""
    for number in range(7):
        site.do("put", f"key{number % 4}", number)


def promoted(site: Site) -> None:
    """Grows by learners, as the clusters of kubeadm do."""
    site.bootstrap(1)
    site.add(as_learner=True)
    site.add(as_learner=True)
    write_keys(site)


def churned(site: Site) -> None:
    """Goes through each kind of change, and each refusal that leaves an entry in the log."""
    site.bootstrap(3)
    first, moved, removed = site.members
    site.do("member", "remove", site.id_of(removed))
    site.members.pop().stop()
    site.settle()
    site.add(as_learner=False)
    write_keys(site)

    moved_id = site.id_of(moved)
    moved.stop()
    moved.peer_url = f"http://127.0.0.1:{free_ports(1)[0]}"
    site.do("member", "update", moved_id, "--peer-urls", moved.peer_url)
    del site.flags[moved.name]
    site.start(moved)
    site.settle()

    learner, second = site.create(), site.create()
    site.do("member", "add", learner.name, "--learner", "--peer-urls", learner.peer_url)
    site.refuse("too many learner", "member", "add", second.name, "--learner", "--peer-urls", second.peer_url)
    site.do("member", "remove", site.id_of(learner))
    site.refuse("Peer URLs already exists", "member", "update", moved_id, "--peer-urls", first.peer_url)
    site.refuse("Peer URLs already exists", "member", "add", "twin", "--peer-urls", first.peer_url)


def restore(site: Site, count: int, *flags: str) -> None:
    """Restores a cluster of two under other names and URLs, and keeps a copy of each directory as it was restored."""
    site.bootstrap(2)
    write_keys(site)
    site.restore(site.back_up(), count, *flags)
    for member in site.members:
        shutil.copytree(member.folder / "data", member.folder / "restored")
    for member in site.members:
        site.start(member)
    site.settle()


def restored(site: Site) -> None:
    """Is restored, serves, and grows."""
    restore(site, 1)
    site.do("put", "after", "restore")
    site.add(as_learner=False)


def just_restored(site: Site) -> None:
    """Is restored. The etcds only show what the directories hold: `Site.stop` undoes their start."""
    restore(site, 3)
    site.is_just_restored = True


def bumped(site: Site) -> None:
    """Like `just_restored`, with one member and a raised revision."""
    restore(site, 1, "--bump-revision=1000", "--mark-compacted")
    site.is_just_restored = True


def forced(site: Site) -> None:
    """Loses two of three members, is forced, and grows again."""
    site.bootstrap(3)
    write_keys(site)
    site.settle()
    # After a kill, a forced etcd up to 3.5 may drop an entry that its database holds. Its new members then lack that write.
    site.stop()
    del site.members[1:]
    site.start(site.members[0], "--force-new-cluster")
    site.settle()
    site.add(as_learner=True)


def enable_users(site: Site) -> None:
    """Starts one member with the user root, and with ada, who may use the keys below `app/`."""
    # Without snapshots, all that follows stands only in the log of an etcd that is killed.
    site.etcd_flags.append("--snapshot-count=1000")
    site.bootstrap(1)
    for command in ["user add root:root", "role add root", "user grant-role root root", "user add ada:ada", "role add app",
                    "role grant-permission app readwrite app/ app0", "user grant-role ada app", "auth enable"]:
        site.do(*command.split())
    site.user = ["--user", "root:root"]


def users(site: Site) -> None:
    """Has writes of users, and after the last one all kinds of requests that change no key."""
    enable_users(site)
    held, own = (site.do("lease", "grant", 600).split()[1] for _ in range(2))
    site.do("put", "secret", "1", "--lease", held)
    site.user = ["--user", "ada:ada"]
    site.do("put", "app/a", "1", "--lease", own)
    site.refuse("permission denied", "put", "secret", "2")
    site.do("txn", stdin='value("app/a") = "1"\n\nput app/b 1\n\n\n')
    site.do("lease", "revoke", own)

    site.do("lease", "grant", 700)
    site.do("lease", "revoke", site.do("lease", "grant", 800).split()[1])
    site.do("del", "app/missing")
    site.do("txn", stdin='value("app/b") = "2"\n\nput app/b 3\n\n\n')
    for denied in ["put secret 3", "del secret", f"put app/c 1 --lease {held}", f"lease revoke {held}", "user delete ada",
                   "user add eve:eve", "auth disable"]:
        site.refuse("permission denied", *denied.split())
    site.refuse("permission denied", "txn", stdin="\nput app/c 1\n\nput secret 4\n\n")
    site.user = ["--user", "root:root"]
    site.refuse("already exists", "user", "add", "ada:other")
    site.refuse("not found", "role", "delete", "missing")


HISTORIES: dict[str, Callable[[Site], None]] = {
    "promoted": promoted,
    "churned": churned,
    "restored": restored,
    "just-restored": just_restored,
    "bumped": bumped,
    "forced": forced,
    "auth-enabled": enable_users,
    "auth-used": users,
}
