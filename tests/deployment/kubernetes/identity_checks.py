"""Clients and checks that the tests of external identities share."""

import json
import threading
from collections.abc import Callable, Iterable, Sequence
from itertools import pairwise
from pathlib import Path

from processes import Server, attempt, expect, output, wait_for

# Each writer has one key with this prefix.
PREFIX = "/app/"
PUT_INTERVAL_SECONDS = 0.3


def replace_file(path: Path, text: str) -> None:
    """Replaces a file atomically, as the kubelet replaces a token."""
    draft = path.with_name(f"{path.name}.new")
    draft.write_text(text)
    draft.replace(path)


def add_user(admin: Sequence[str], user: str, role: str) -> None:
    """Adds a user without a password. `admin` is kvorumctl with its flags."""
    output(*admin, "user", "add", "--no-password", user)
    output(*admin, "user", "grant-role", user, role)


def add_writer_role(admin: Sequence[str], role: str) -> None:
    """Adds a role that may read and write the keys of the writers."""
    output(*admin, "role", "add", role)
    output(*admin, "role", "grant-permission", role, "--prefix", "readwrite", PREFIX)


def expect_refusal(command: Sequence[str], error: str) -> None:
    """Runs a command that must fail with this error."""
    done = attempt(command)
    expect(done.returncode != 0 and error in done.stdout, f"{' '.join(command)} must fail with {error!r}:\n{done.stdout}")


def await_log_line(logs: Sequence[Path], *parts: str) -> None:
    """Waits until a log has a line with all these parts, and prints the line."""

    def matches() -> list[str]:
        return [line for log in logs for line in log.read_text().splitlines() if all(part in line for part in parts)]

    wait_for(f"a log line with {parts}", matches)
    print(matches()[0])


def findings(admin: Sequence[str]) -> dict[str, object]:
    """The findings of `doctor`, by kind."""
    done = attempt([*admin, "doctor", "-w", "json"])
    expect(done.returncode in (0, 1, 2), f"doctor failed:\n{done.stdout}")
    return {finding["kind"]: finding for finding in json.loads(done.stdout)["findings"]}


class Loop:
    """Repeats an action in a thread. An exception there fails the test."""

    def __init__(self, action: Callable[[], None], interval_seconds: float) -> None:
        self.count = 0
        self.must_stop = threading.Event()
        self.has_stopped = threading.Event()

        def repeat() -> None:
            while not self.must_stop.wait(interval_seconds):
                action()
                self.count += 1
            self.has_stopped.set()

        Server.watch(repeat)

    def stop(self) -> None:
        """Lets the current action end, and starts no other."""
        self.must_stop.set()
        wait_for("the end of a loop", self.has_stopped.is_set)


class Writer(Loop):
    """Puts 0, 1, 2 and so on into its key, with a new process each time. It repeats no put, so one failure fails the test."""

    def __init__(self, name: str, client: Callable[[], Sequence[str]]) -> None:
        self.name = name
        self.key = f"{PREFIX}{name}"
        self.client = client
        super().__init__(self.put, PUT_INTERVAL_SECONDS)

    def put(self) -> None:
        """Puts the next number."""
        output(*self.client(), "put", self.key, str(self.count))


def await_puts(writers: Iterable[Writer], put_count: int = 5) -> None:
    """Waits until each writer has made this many more puts."""
    goals = [(writer, writer.count + put_count) for writer in writers]
    wait_for("more puts", lambda: all(writer.count >= goal for writer, goal in goals))


class Watch:
    """One process of kvorumctl or etcdctl that watches the keys of all writers from the first revision."""

    def __init__(self, name: str, client: Sequence[str]) -> None:
        self.server = Server(name, [*client, "watch", "--prefix", PREFIX, "--rev=1"])

    def values(self, key: str) -> list[str]:
        """The values that the watch has printed for a key."""
        lines = self.server.log.read_text().split("\n")[:-1]
        return [value for line, value in pairwise(lines) if line == key]

    def verify(self, writers: Sequence[Writer]) -> None:
        """Checks that the watch has delivered each put of these stopped writers once and in order, and stops the watch."""
        name = self.server.log.stem
        wait_for(f"all events in {name}", lambda: all(str(writer.count - 1) in self.values(writer.key) for writer in writers))
        for writer in writers:
            values = self.values(writer.key)
            expect(values == [str(number) for number in range(writer.count)], f"{name} delivered for {writer.key}: {values}")
        self.server.stop()
        print(f"{name}: {sum(writer.count for writer in writers)} events, each once and in order")
