"""Clients outside the container under test, so that a member which listens on its loopback only does not pass."""

import json
import secrets
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import images
from api import Object
from podman import Container
from processes import attempt, expect, output, wait_for

PUBLISH = "--publish=127.0.0.1:2379:2379"
OPEN = "-e ALLOW_NONE_AUTHENTICATION=yes"
MEMBER = Container("member")


class Client:
    """etcd's own client: on the test's host, or in a container on `network`."""

    def __init__(self, endpoint: str = "127.0.0.1:2379", *, network: str | None = None, password: str | None = None) -> None:
        self.command = ["etcdctl", f"--endpoints={endpoint}"]
        if network:
            self.command[:0] = ["podman", "run", "--rm", f"--network={network}", images.original("etcd")]
        if password:
            self.command.append(f"--user=root:{password}")

    def run(self, *arguments: str) -> str:
        return output(*self.command, *arguments)

    def json(self, *arguments: str) -> Object:
        # The client's warnings about retries come first.
        answer: Object = json.loads(self.run(*arguments, "--write-out=json").splitlines()[-1])
        return answer

    def await_service(self, *containers: Container) -> None:
        """Waits until a read succeeds. Fails if one of `containers` ends."""

        def serves() -> bool:
            for container in containers:
                container.expect_running()
            return attempt([*self.command, "--command-timeout=1s", "get", "health"]).returncode == 0

        wait_for(f"an answer to {' '.join(self.command)}", serves)

    def keys(self) -> list[Object]:
        """All keys, with their values, revisions and leases."""
        keys: list[Object] = self.json("get", "", "--prefix").get("kvs", [])
        return keys

    def write(self) -> list[Object]:
        """Adds a key that no other store has, and returns all keys."""
        self.run("put", f"/written/{secrets.token_hex(4)}", "value")
        return self.keys()

    def fill(self) -> list[Object]:
        """Adds a key with two versions and one with a lease, and returns all keys."""
        self.run("put", "/config", "first")
        self.run("put", "/config", "second")
        self.run("put", "/leader", "node1", f"--lease={self.json('lease', 'grant', '3600')['ID']:x}")
        return self.write()

    def expect_keys(self, expected: Sequence[Object]) -> None:
        found = self.keys()
        expect(found == expected, f"the keys are\n{found}\nand were to be\n{expected}")

    def expect_denied(self, reason: str) -> None:
        """A read and a write must fail with `reason`."""
        for request in (["get", "/config"], ["put", "/denied", "value"]):
            done = attempt([*self.command, *request])
            expect(done.returncode != 0 and reason in done.stdout, f'{request} was to fail with "{reason}":\n{done.stdout}')


@contextmanager
def serving(arguments: str, password: str | None = None) -> Iterator[Client]:
    """Runs MEMBER with a published port, waits until it serves, and removes it afterwards."""
    MEMBER.run(f"{PUBLISH} {arguments}")
    client = Client(password=password)
    client.await_service(MEMBER)
    yield client
    MEMBER.stop()


def expect_refusal(arguments: str, *reasons: str) -> None:
    MEMBER.run(f"{PUBLISH} {arguments}")
    MEMBER.expect_refusal(*reasons)
