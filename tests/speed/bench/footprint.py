"""The disk space of a member, split into its log and the rest, and its files in the page cache."""

import contextlib
import os
import threading
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from servers import Member

SAMPLE_SECONDS = 0.1


@dataclass
class Footprint:
    """Bytes on disk: of the write-ahead log, and of all other files in the data directory."""

    log_bytes: int = 0
    state_bytes: int = 0


def data_dir(member: Member) -> Path:
    return Path(member.folder, "data").resolve()


def footprint(member: Member) -> Footprint:
    """Counts each file once, including those that are deleted but still open: they occupy the disk too.

    The ballast does not count: it is free space that a member keeps from other programs.
    """
    data = data_dir(member)
    # The name of each file, and a path that leads to it.
    files = [(os.path.join(folder, name),) * 2 for folder, _, names in os.walk(data) for name in names]
    if process := member.process:
        with contextlib.suppress(OSError):
            for link in Path(f"/proc/{process.pid}/fd").iterdir():
                with contextlib.suppress(OSError):
                    files.append((os.readlink(link), str(link)))
    total, inodes = Footprint(), set()
    for name, path in files:
        if not name.startswith(f"{data}/") or name == f"{data}/member/ballast":
            continue
        try:
            status = os.stat(path)
        except OSError:
            continue
        if status.st_ino in inodes:
            continue
        inodes.add(status.st_ino)
        if name.startswith(f"{data}/member/wal/"):
            total.log_bytes += status.st_blocks * 512
        else:
            total.state_bytes += status.st_blocks * 512
    return total


@contextlib.contextmanager
def sample_peak(members: Sequence[Member]) -> Iterator[Footprint]:
    """The largest log and the largest state of any member while the block runs. Read it after the block."""
    peak, is_over = Footprint(), threading.Event()

    def sample() -> None:
        is_last = False
        while not is_last:
            is_last = is_over.wait(SAMPLE_SECONDS)
            for now in map(footprint, members):
                peak.log_bytes = max(peak.log_bytes, now.log_bytes)
                peak.state_bytes = max(peak.state_bytes, now.state_bytes)

    thread = threading.Thread(target=sample, daemon=True)
    thread.start()
    try:
        yield peak
    finally:
        is_over.set()
        thread.join()


def drop_page_cache(member: Member) -> None:
    """Removes the files of a stopped member from the page cache, as a reboot does. The program itself stays cached."""
    for path in data_dir(member).rglob("*"):
        if path.is_file():
            with path.open("rb") as file:
                # The kernel keeps dirty pages.
                os.fsync(file.fileno())
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
