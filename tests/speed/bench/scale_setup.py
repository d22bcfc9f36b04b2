"""What the measurements of `scale` are made of: stores full of pods, loads, time limits, and samples of a member's process."""

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from go_load import program
from load import cpu_seconds
from members import member_status
from servers import Cluster, Member, clean_environment, die_with_parent
from store_rows import Figures, Setup, dirtied_bytes, is_running

KEYS_MIN = 2000
LARGE_KEYS = 100_000_000
QUOTA_BYTES = 256 * 2**30
# Shares of the machine's memory. A member needs a fifth more than its hard limit.
SOFT_LIMIT_SHARE, HARD_LIMIT_SHARE = 0.75, 0.82
TXNS_IN_FLIGHT, TXN_PUTS_MAX, TXN_BYTES_MAX = 2, 5000, 1_000_000
# The longest key, and the encoding of its put.
PUT_OVERHEAD_BYTES = 75
OVERWRITES_IN_TXN = 100
FILL_SECONDS_MAX = 3 * 3600
IDLE_SECONDS, IDLE_CPU_SHARE_MAX, IDLE_BYTES_MAX = 2, 0.02, 100_000


class TimeLimitError(Exception):
    """A block has run for longer than its `time_limit`."""


class MeasurementError(Exception):
    """A member or a load has failed, so there is no figure."""


@contextlib.contextmanager
def time_limit(seconds: float) -> Iterator[None]:
    """Interrupts the block with `TimeLimitError`. The time of an inner limit's block does not count towards an outer limit."""
    def interrupt(*_: object) -> None:
        raise TimeLimitError(f"did not end in {seconds:,g} s")

    outer_seconds, _ = signal.setitimer(signal.ITIMER_REAL, 0)
    outer_handler = signal.signal(signal.SIGALRM, interrupt)
    try:
        signal.setitimer(signal.ITIMER_REAL, seconds)
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, outer_handler)
        signal.setitimer(signal.ITIMER_REAL, outer_seconds)


def log_progress(text: str) -> None:
    print(f"{time.strftime('%H:%M:%S')} {text}", file=sys.stderr, flush=True)


def machine_memory_bytes() -> int:
    """The memory of the machine, or of the control group if that is less."""
    physical_bytes = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    try:
        return min(physical_bytes, int(Path("/sys/fs/cgroup/memory.max").read_text()))
    except (OSError, ValueError):
        return physical_bytes


def pid_of(member: Member) -> int:
    if member.process is None or member.process.poll() is not None:
        raise MeasurementError(f"{member.name} has exited:\n{member.log_tail()}")
    return int(member.process.pid)


def status_bytes(member: Member, name: str) -> int:
    status = Path(f"/proc/{pid_of(member)}/status").read_text()
    return 1024 * int(re.findall(rf"^{name}:\s*(\d+) kB", status, re.MULTILINE)[0])


def resident_bytes(member: Member) -> int:
    return status_bytes(member, "VmRSS")


def peak_bytes(member: Member) -> int:
    """The most resident memory since the start or `reset_peak`. The kernel records it, so no short peak is missed."""
    return status_bytes(member, "VmHWM")


def reset_peak(member: Member) -> None:
    Path(f"/proc/{pid_of(member)}/clear_refs").write_text("5")


def read_metrics(member: Member) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"{member.client_url}/metrics") as response:
        return str(response.read().decode())


def wait_until_idle(member: Member) -> float:
    """Waits until a single member hardly computes or writes. Returns the share of a core that it uses then."""
    pid = pid_of(member)
    while True:
        cpu_before, bytes_before = cpu_seconds([pid]), dirtied_bytes(pid)
        time.sleep(IDLE_SECONDS)
        cpu_share = float(cpu_seconds([pid_of(member)]) - cpu_before) / IDLE_SECONDS
        if cpu_share < IDLE_CPU_SHARE_MAX and dirtied_bytes(pid) - bytes_before < IDLE_BYTES_MAX:
            return cpu_share


def cpu_until_idle(member: Member, work: Callable[[], object]) -> float:
    """The CPU seconds of `work` and of the background tasks that it causes, less what an idle member uses in that time."""
    idle_share = wait_until_idle(member)
    began, cpu_before = time.monotonic(), cpu_seconds([pid_of(member)])
    work()
    # The lower share counts, in case a periodic task fell into one of the two samples.
    idle_share = min(idle_share, wait_until_idle(member))
    return max(0.0, float(cpu_seconds([pid_of(member)]) - cpu_before) - idle_share * (time.monotonic() - began))


@dataclass
class Store:
    """Running members and their pods. Requests go to the first member."""

    setup: "ScaleSetup"
    cluster: Cluster
    key_count: int
    # The number of calls of `overwrite`, each of which chooses other keys.
    overwrite_count: int = 0

    @property
    def member(self) -> Member:
        return self.cluster.members[0]

    @contextlib.contextmanager
    def load(self, operation: str, **more: object) -> Iterator[Figures]:
        """Runs a load of the Go client beside the block, and then waits for its end. Read its figures after the block."""
        flags = {"endpoints": self.member.endpoint, "operation": operation, "keys": self.key_count, "clients": 1, "conns": 1,
                 "value_bytes": self.setup.value_bytes} | more
        command = [str(program("bench")), *(f"-{name.replace('_', '-')}={value}" for name, value in flags.items())]
        figures: Figures = {}
        # The benchmark has no threads, so `preexec_fn` is safe.
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=clean_environment(),
                              preexec_fn=die_with_parent) as generator:  # noqa: PLW1509
            assert generator.stdin and generator.stdout
            try:
                # The measured load begins with the first line.
                if generator.stdout.readline():
                    yield figures
                generator.stdin.close()
                output = generator.stdout.read()
                if generator.wait() != 0:
                    raise MeasurementError(f"{' '.join(command)} has failed:\n{self.member.log_tail()}")
            finally:
                generator.kill()
        figures.update(json.loads(output))

    def run(self, operation: str, **more: object) -> Figures:
        """The figures of a load, with the first member's CPU seconds."""
        with self.load(operation, **more) as figures:
            cpu_before = cpu_seconds([pid_of(self.member)])
        return figures | {"cpu": cpu_seconds([pid_of(self.member)]) - cpu_before}

    def call(self, *words: object, seconds_max: int = FILL_SECONDS_MAX, member: Member | None = None) -> str | None:
        """The JSON that a command of kvorumctl prints, or None if the command fails."""
        command = [str(self.setup.kvorumctl), "--endpoints", (member or self.member).endpoint, "-w", "json",
                   f"--command-timeout={seconds_max}s", *map(str, words)]
        done = subprocess.run(command, capture_output=True, text=True, check=False, env=clean_environment())
        self.setup.last_error = done.stderr
        return done.stdout if done.returncode == 0 else None

    def require(self, *words: object) -> str:
        """Like `call`, for a command that must succeed."""
        if (output := self.call(*words)) is None:
            raise MeasurementError(f"{' '.join(map(str, words))}: {self.setup.last_error}{self.member.log_tail()}")
        return output

    def fill(self, **more: object) -> None:
        """Writes all pods. That does not count towards the time limit of a measurement."""
        batch = max(1, min(TXN_PUTS_MAX, TXN_BYTES_MAX // (PUT_OVERHEAD_BYTES + self.setup.value_bytes)))
        began = time.monotonic()
        with time_limit(FILL_SECONDS_MAX):
            self.run("fill-pods", clients=TXNS_IN_FLIGHT, batch=batch, **more)
        log_progress(f"  wrote {self.key_count:,} keys in {time.monotonic() - began:,.0f} s")

    def overwrite(self, put_count: int) -> None:
        """Overwrites pods that are scattered over the index and over the segments."""
        self.overwrite_count += 1
        batch = max(1, min(OVERWRITES_IN_TXN, TXN_BYTES_MAX // (PUT_OVERHEAD_BYTES + self.setup.value_bytes)))
        self.run("fill-pods", shuffle=True, seed=self.overwrite_count, batch=batch, total=max(1, put_count // batch))

    def revision(self) -> int:
        return int(member_status(self.setup.kvorumctl, self.member)["header"]["revision"])

    def compact(self) -> None:
        self.require("compaction", "--physical", self.revision())

    def serves(self, member: Member) -> bool:
        """True if `member` answers a linearizable read."""
        pid_of(member)
        return self.call("get", "ready", seconds_max=2, member=member) is not None

    def start(self) -> float:
        """Starts the first member. Returns the seconds until it answers a linearizable read."""
        began = time.monotonic()
        self.member.start()
        while not self.serves(self.member):
            # A shorter pause would take CPU from a long start.
            time.sleep(max(0.02, (time.monotonic() - began) / 100))
        return time.monotonic() - began


@dataclass
class ScaleSetup(Setup):
    """A build to measure, and its large store, which several measurements share."""

    value_bytes: int
    # What the last command of kvorumctl has printed to standard error.
    last_error: str = ""
    large: Store | None = None
    # Set if the large store could not be filled. It is not tried again.
    large_error: Exception | None = None
    large_cleanup: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)

    @contextlib.contextmanager
    def empty_store(self, full_key_count: int, *more_flags: str, member_count: int = 1) -> Iterator[Store]:
        """Running members for `full_key_count` pods times the scale. Their data is deleted after the block."""
        memory_bytes = machine_memory_bytes()
        flags = [f"--quota-backend-bytes={QUOTA_BYTES}", f"--max-txn-ops={TXN_PUTS_MAX}",
                 f"--memory-soft-limit={int(SOFT_LIMIT_SHARE * memory_bytes)}",
                 f"--memory-hard-limit={int(HARD_LIMIT_SHARE * memory_bytes)}", *more_flags]
        with Cluster(self.server, self.folder / str(full_key_count), member_count, flags) as cluster:
            try:
                for member in cluster.members:
                    member.start()
                store = Store(self, cluster, max(KEYS_MIN, self.scaled(full_key_count)))
                while not all(map(store.serves, cluster.members)):
                    time.sleep(0.1)
                yield store
            finally:
                # The data is deleted, so a clean stop would only take time.
                for member in cluster.members:
                    member.stop(signal.SIGKILL)

    @contextlib.contextmanager
    def random_store(self, full_key_count: int) -> Iterator[Store]:
        """An idle member with pods that were written in random order."""
        with self.empty_store(full_key_count) as store:
            store.fill(shuffle=True)
            wait_until_idle(store.member)
            yield store

    def large_store(self) -> Store:
        """The shared store, running and idle. The first call fills it."""
        if self.large_error:
            raise self.large_error
        with time_limit(FILL_SECONDS_MAX):
            if self.large is None:
                try:
                    self.large = self.large_cleanup.enter_context(self.random_store(LARGE_KEYS))
                except (MeasurementError, TimeLimitError) as error:
                    self.large_error = error
                    raise
            if not is_running(self.large.member):
                self.large.start()
            wait_until_idle(self.large.member)
        return self.large

    def kill_large_store(self) -> None:
        """Ends whatever an aborted measurement has left running. The data stays."""
        if self.large:
            self.large.member.stop(signal.SIGKILL)

    def delete_large_store(self) -> None:
        self.large = None
        self.large_cleanup.close()
