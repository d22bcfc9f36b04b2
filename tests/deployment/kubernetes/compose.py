"""Runs Docker Compose against podman's API."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from podman import Container
from processes import Server, attempt, output, wait_for

SOCKET = Path("/run/podman.sock")


class Project:
    """A Compose file in the test's folder. `variable` names its image."""

    def __init__(self, name: str, file: str, variable: str) -> None:
        self.name = name
        self.file = file
        self.variable = variable
        self.network = f"{name}_default"

    def run(self, image: str, *arguments: str) -> None:
        print(f"$ {self.variable}={image} docker-compose {' '.join(arguments)}")
        output("env", f"DOCKER_HOST=unix://{SOCKET}", f"{self.variable}={image}", "docker-compose", "-f", self.file, *arguments)

    def container(self, service: str) -> Container:
        return Container(f"{self.name}-{service}-1")

    def await_checks(self, image: str, *services: str) -> None:
        """Waits until the file's health checks pass, and Compose has seen that."""
        # podman leaves the timers of health checks to systemd.
        checks = [["podman", "healthcheck", "run", self.container(service).name] for service in services]
        wait_for("the health checks", lambda: all(attempt(check).returncode == 0 for check in checks))
        self.run(image, "up", "--wait", "--no-recreate")


@contextmanager
def project(name: str, file: Path, variable: str = "IMAGE") -> Iterator[Project]:
    """Serves podman's API for a copy of `file`, whose project is called `name`. After a failure the API stays, for --hold."""
    shutil.copy(file, ".")
    SOCKET.unlink(missing_ok=True)
    engine = Server("podman", ["podman", "system", "service", "--time=0", f"unix://{SOCKET}"])
    wait_for("podman's API", SOCKET.exists)
    yield Project(name, file.name, variable)
    engine.stop()
