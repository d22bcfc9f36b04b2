"""Starts servers, runs commands, and waits for events."""

import signal
import subprocess
import threading
import time
import traceback
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import ClassVar

# Ends a test that hangs. It is no promise about time.
WAIT_SECONDS_MAX = 240
POLL_SECONDS = 0.3


class Failure(Exception):
    """A check has failed."""


def expect(holds: object, problem: str) -> None:
    """Fails with `problem` unless `holds`."""
    if not holds:
        raise Failure(problem)


def wait_for(event: str, has_happened: Callable[[], object]) -> None:
    """Polls until `has_happened`. Fails if a server ends meanwhile that was not stopped."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not has_happened():
        Server.check_all()
        expect(time.monotonic() < deadline, f"gave up waiting for {event}")
        time.sleep(POLL_SECONDS)


def attempt(command: Sequence[str]) -> subprocess.CompletedProcess[str]:
    """Runs a command that may fail. Its `stdout` holds standard error too."""
    try:
        return subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=3 * WAIT_SECONDS_MAX,
            check=False,
        )
    except subprocess.TimeoutExpired as expired:
        raise Failure(f"{' '.join(command)} hangs:\n{(expired.output or b'').decode()}") from None


def output(*command: str) -> str:
    """Runs a command that must succeed, and returns what it printed."""
    done = attempt(command)
    expect(done.returncode == 0, f"{' '.join(command)} failed:\n{done.stdout}")
    return done.stdout


def section(title: str) -> None:
    """Prints the title of the next step."""
    print(f"\n## {title} ({time.strftime('%H:%M:%S')})\n")


class Server:
    """A running server. It appends its output to NAME.log in the test's folder."""

    running: ClassVar[set["Server"]] = set()
    crashes: ClassVar[list[str]] = []

    def __init__(self, name: str, command: Sequence[str]) -> None:
        self.log = Path(f"{name}.log")
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        Server.running.add(self)

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        """Sends a signal, and waits until the process has ended."""
        Server.running.discard(self)
        self.process.send_signal(how)
        self.await_end()

    def await_end(self) -> None:
        """Waits until the process has ended."""
        Server.running.discard(self)
        wait_for(f"the end of {self.log.stem}", lambda: self.process.poll() is not None)

    @staticmethod
    def watch(work: Callable[[], None]) -> None:
        """Runs `work` in a thread. An exception there fails the test."""

        def run() -> None:
            has_ended = False
            try:
                work()
                has_ended = True
            finally:
                if not has_ended:
                    Server.crashes.append(traceback.format_exc())

        threading.Thread(target=run, daemon=True).start()

    @staticmethod
    def check_all() -> None:
        """Fails if a server has ended by itself, or a thread has crashed."""
        expect(not Server.crashes, "\n".join(Server.crashes))
        for server in list(Server.running):
            if server.process.poll() is not None and server in Server.running:
                tail = "\n".join(server.log.read_text(errors="replace").splitlines()[-15:])
                raise Failure(f"{server.log.stem} ended with {server.process.returncode}:\n{tail}")
