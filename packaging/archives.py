"""Archives whose bytes depend on their files alone: entries are sorted, belong to root and have one time."""

import gzip
import io
import os
import pathlib
import re
import subprocess
import tarfile

ROOT = pathlib.Path(__file__).resolve().parent.parent


def version():
    """The version of the workspace."""
    found = re.search(r'^version = "(.+)"$', (ROOT / "Cargo.toml").read_text(), re.MULTILINE)
    return found[1]


def source_time():
    """The time of the source in seconds: SOURCE_DATE_EPOCH, or that of the last commit."""
    given = os.environ.get("SOURCE_DATE_EPOCH")
    if given is None:
        command = ["git", "-C", str(ROOT), "log", "-1", "--format=%ct"]
        given = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    return int(given)


def repository_url() -> str:
    """The address of the project's repository, from REPOSITORY_URL. If it is empty, the packages name no repository."""
    return os.environ.get("REPOSITORY_URL", "").rstrip("/")


def gzipped(content):
    return gzip.compress(content, 9, mtime=0)


class Tree:
    """The files of an archive, by path without a slash in front."""

    def __init__(self, time):
        self.time = time
        self.entries = {}

    def folder(self, path, mode=0o755):
        self._add(path, tarfile.DIRTYPE, mode)

    def file(self, path, content, mode=0o644):
        content = content.encode() if isinstance(content, str) else content
        self._add(path, tarfile.REGTYPE, mode, content=content)

    def link(self, path, target):
        self._add(path, tarfile.SYMTYPE, 0o777, target=target)

    def content(self, path):
        return self.entries[path][1]

    def files(self):
        """The path and the content of every regular file, sorted."""
        return [(path, content) for path, (entry, content) in sorted(self.entries.items()) if entry.isreg()]

    def tar(self, prefix=""):
        """The tar archive, with `prefix` before each path."""
        buffer = io.BytesIO()
        with tarfile.open(fileobj=buffer, mode="w", format=tarfile.GNU_FORMAT) as archive:
            for path, (entry, content) in sorted(self.entries.items()):
                entry.name = prefix + path
                archive.addfile(entry, io.BytesIO(content))
        return buffer.getvalue()

    def _add(self, path, kind, mode, content=b"", target=""):
        parent = path.rpartition("/")[0]
        if parent and parent not in self.entries:
            self.folder(parent)
        entry = tarfile.TarInfo(path)
        entry.type, entry.mode, entry.mtime = kind, mode, self.time
        entry.uname = entry.gname = "root"
        entry.size, entry.linkname = len(content), target
        self.entries[path] = (entry, content)
