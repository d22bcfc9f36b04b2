"""Runs containers with podman, within the test's namespaces."""

import json
import shlex
from pathlib import Path

import views
from api import Object
from processes import attempt, expect, output, wait_for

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


def load(archive: Path) -> str:
    """Loads an image, and returns its name."""
    return output("podman", "load", "--input", str(archive)).split()[-1]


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

    def catches(self, number: int) -> bool:
        """True if the container's first process has a handler for this signal."""
        state = self.state()
        expect(state["Running"], f"{self.name} has ended:\n{self.log()}")
        status = Path(f"/proc/{state['Pid']}/status").read_text()
        mask = status.partition("SigCgt:")[2].split()[0]
        return bool(int(mask, 16) >> (number - 1) & 1)

    def await_health(self) -> None:
        """Waits until the health check passes that people give to etcd."""

        def is_healthy() -> bool:
            expect(self.state()["Running"], f"{self.name} has ended:\n{self.log()}")
            return attempt(["podman", "exec", self.name, "etcdctl", "endpoint", "health"]).returncode == 0

        wait_for(f"{self.name} to be healthy", is_healthy)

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

    def expect_refusal(self, reason: str) -> None:
        code, log = self.await_end()
        expect(code != 0 and reason in log, f'{self.name} was to fail with "{reason}", and ended with {code}:\n{log}')
