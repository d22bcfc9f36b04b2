"""Runs containers with podman, within the test's namespaces."""

import hashlib
import json
import shlex
from pathlib import Path

import views
from api import Object
from processes import Failure, attempt, expect, output, wait_for

SETTINGS = """
[containers]
apparmor_profile = "unconfined"
log_driver = "k8s-file"
# podman's defaults can be above the test's own limits.
default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]

[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"

[network]
network_backend = "netavark"
"""
STORAGE = """
[storage]
driver = "overlay"
graphroot = "/var/lib/containers/storage"
runroot = "/run/containers/storage"
"""


def configure() -> None:
    """Makes podman work without systemd."""
    views.replace(Path("/etc/containers/containers.conf"), SETTINGS)
    views.replace(Path("/etc/containers/storage.conf"), STORAGE)
    # runc prepares a container's tmpfs at a temporary mount point in /tmp, whatever TMPDIR is.
    views.mount("--rbind", "/tmp", "/tmp")
    views.mount("-o", "remount,bind,rw", "/tmp")
    # `podman build` writes there, whatever TMPDIR is.
    views.mount("-t", "tmpfs", "tmpfs", "/var/tmp")


def load(archive: Path) -> str:
    """Loads an image, and returns its name."""
    return output("podman", "load", "--input", str(archive)).split()[-1]


def volume(name: str) -> Path:
    """The folder that holds a volume's files."""
    return Path(output("podman", "volume", "inspect", "--format={{.Mountpoint}}", name).strip())


def fingerprint(folder: Path) -> dict[str, str]:
    """The owner, the mode and the content's digest of everything below a folder, by path."""
    found = {}
    for path in sorted(folder.rglob("*")):
        status = path.lstat()
        digest = hashlib.sha256(path.read_bytes()).hexdigest() if path.is_file() else "no file"
        found[str(path.relative_to(folder))] = f"{status.st_uid}:{status.st_gid} {status.st_mode:o} {digest}"
    expect(found, f"{folder} is empty")
    return found


def expect_unchanged(folder: Path, before: dict[str, str]) -> None:
    """Compares a folder with its earlier `fingerprint`."""
    changed = sorted({path for path, _ in before.items() ^ fingerprint(folder).items()})
    expect(not changed, f"these have changed in {folder}: {', '.join(changed)}")


class Container:
    """A container, by its name."""

    def __init__(self, name: str) -> None:
        self.name = name

    def run(self, arguments: str) -> None:
        """Creates and starts the container. `arguments` are the options, the image and the command."""
        print(f"$ podman run {arguments}")
        output("podman", "run", "--detach", "--pull=never", f"--name={self.name}", *shlex.split(arguments))

    def execute(self, command: str) -> str:
        return output("podman", "exec", self.name, *shlex.split(command))

    def state(self) -> Object:
        state: Object = json.loads(output("podman", "container", "inspect", self.name))[0]["State"]
        return state

    def log(self) -> str:
        return output("podman", "logs", self.name)

    def expect_running(self) -> None:
        if not self.state()["Running"]:
            raise Failure(f"{self.name} has ended:\n{self.log()}")

    def catches(self, number: int) -> bool:
        """True if the container's first process has a handler for this signal."""
        self.expect_running()
        status = Path(f"/proc/{self.state()['Pid']}/status").read_text()
        mask = status.partition("SigCgt:")[2].split()[0]
        return bool(int(mask, 16) >> (number - 1) & 1)

    def is_healthy(self) -> bool:
        """True if the health check passes that people give to etcd."""
        return attempt(["podman", "exec", self.name, "etcdctl", "endpoint", "health"]).returncode == 0

    def await_health(self) -> None:
        def has_started() -> bool:
            self.expect_running()
            return self.is_healthy()

        wait_for(f"{self.name} to be healthy", has_started)

    def await_end(self) -> tuple[int, str]:
        """Waits for the end, and removes the container. Returns its exit code and its log."""
        wait_for(f"the end of {self.name}", lambda: not self.state()["Running"])
        ending = self.state()["ExitCode"], self.log()
        output("podman", "rm", self.name)
        return ending

    def stop(self) -> None:
        """Stops and removes the container. It must end by SIGTERM, with 0."""
        output("podman", "stop", "--time=60", self.name)
        code, log = self.await_end()
        expect(code == 0, f"{self.name} has ended with {code}:\n{log}")

    def expect_refusal(self, *reasons: str) -> None:
        """The container must fail, with all `reasons` in its log. It is removed."""

        def has_ended() -> bool:
            expect(not self.is_healthy(), f"{self.name} was to fail with {reasons}, and is healthy")
            return not self.state()["Running"]

        try:
            wait_for(f"the end of {self.name}", has_ended)
        except Failure:
            print(self.log())
            raise
        code, log = self.await_end()
        has_reasons = all(reason in log for reason in reasons)
        expect(code != 0 and has_reasons, f"{self.name} was to fail with {reasons}, and ended with {code}:\n{log}")
        print(log.splitlines()[-1])
