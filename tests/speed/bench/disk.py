"""What members take on disk."""

import os
import threading

SAMPLE_SECONDS = 0.05


def disk_bytes(folder):
    """What the files below `folder` occupy on disk; files come and go while it is counted. A ballast is free space."""
    blocks = 0
    for place, _, names in os.walk(folder):
        for name in set(names) - {"ballast"}:
            try:
                blocks += os.lstat(os.path.join(place, name)).st_blocks
            except FileNotFoundError:
                pass
    return blocks * 512


class DiskPeak:
    """The most that any of `members` occupies on disk while the block runs. Use with `with`, and read `bytes` afterwards."""

    def __init__(self, members):
        self.members = members
        self.bytes = 0
        self.is_over = threading.Event()
        self.thread = threading.Thread(target=self.sample, daemon=True)

    def sample(self):
        """Measures again and again until the block ends, and once after that."""
        is_last = False
        while not is_last:
            is_last = self.is_over.wait(SAMPLE_SECONDS)
            self.bytes = max(self.bytes, *(disk_bytes(member.folder) for member in self.members))

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.is_over.set()
        self.thread.join()
