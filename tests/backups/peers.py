"""The servers that stand in for the clouds: SeaweedFS for S3, and Azurite for Azure. Both listen on 127.0.0.1."""

import base64
import contextlib
import email.utils
import hmac
import http.client
import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from servers import free_ports

KEY_ID = "id-for-tests-only"
SECRET = "secret-for-tests-only"
AZURE_ACCOUNT = "tests"
AZURE_KEY = base64.b64encode(SECRET.encode()).decode()
WAIT_SECONDS_MAX = 120


def wait_for(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not holds():
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(0.1)


def request(port: int, method: str, path: str, headers: dict[str, str] | None = None) -> int | None:
    """The status of a request without a body. None if the server does not answer."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=WAIT_SECONDS_MAX)) as connection:
        try:
            connection.request(method, path, headers=headers or {})
            return connection.getresponse().status
        except OSError:
            return None


@contextlib.contextmanager
def running(command: list[str], folder: Path, variables: dict[str, str]) -> Iterator[None]:
    with (open(folder / f"{command[0]}.log", "wb") as log,
          subprocess.Popen(command, stdout=log, stderr=log, cwd=folder, env=os.environ | variables) as process):
        try:
            yield
        finally:
            process.kill()


@contextlib.contextmanager
def seaweedfs(folder: Path) -> Iterator[int]:
    """Yields the port of an S3 server with the empty bucket `bucket`. It takes unsigned requests too."""
    actions = ["Admin", "Read", "Write", "List"]
    signed = {"name": "kvorum", "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET}], "actions": actions}
    (folder / "s3.json").write_text(json.dumps({"identities": [signed, {"name": "anonymous", "actions": actions}]}))
    names = [f"{service}.port{kind}" for service in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
    ports = free_ports(len(names))
    command = ["weed", "server", "-s3", f"-dir={folder}", f"-s3.config={folder}/s3.json", "-ip=127.0.0.1", "-s3.port.iceberg=0",
               "-master.telemetry=false", "-master.volumeSizeLimitMB=100", "-volume.max=50", "-volume.minFreeSpace=0",
               *(f"-{name}={port}" for name, port in zip(names, ports))]
    with running(command, folder, {}):
        wait_for("SeaweedFS", lambda: request(ports[0], "PUT", "/bucket") == http.client.OK)
        yield ports[0]


@contextlib.contextmanager
def azurite(folder: Path) -> Iterator[int]:
    """Yields the port of an Azure Blob server with the empty container `container`."""
    port = free_ports(1)[0]
    command = ["azurite-blob", "--blobHost=127.0.0.1", f"--blobPort={port}", "--inMemoryPersistence", "--disableTelemetry",
               "--skipApiVersionCheck", "--silent"]
    with running(command, folder, {"AZURITE_ACCOUNTS": f"{AZURE_ACCOUNT}:{AZURE_KEY}"}):
        wait_for("Azurite", lambda: azure_put(port, "container?restype=container") == http.client.CREATED)
        yield port


def azure_put(port: int, target: str) -> int | None:
    """Creates a container or an empty blob. `target` has at most one query parameter."""
    path = f"/{AZURE_ACCOUNT}/{target}"
    headers = {"x-ms-blob-type": "BlockBlob", "x-ms-date": email.utils.formatdate(usegmt=True), "x-ms-version": "2021-08-06"}
    resource = f"/{AZURE_ACCOUNT}{path}".replace("?", "\n").replace("=", ":")
    # Azure's "Shared Key" signs the method, eleven standard headers, its own headers, and the resource.
    signed = "\n".join(["PUT", *[""] * 11, *(f"{name}:{value}" for name, value in headers.items()), resource])
    signature = base64.b64encode(hmac.digest(SECRET.encode(), signed.encode(), "sha256")).decode()
    return request(port, "PUT", path, headers | {"Authorization": f"SharedKey {AZURE_ACCOUNT}:{signature}"})
