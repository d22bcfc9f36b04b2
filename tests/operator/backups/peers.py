"""The servers that stand in for the clouds: SeaweedFS, MinIO and Ceph for S3, and Azurite for Azure. All listen on 127.0.0.1."""

import base64
import contextlib
import email.utils
import hmac
import http.client
import json
import os
import subprocess
import time
import uuid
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
def minio(folder: Path) -> Iterator[int]:
    """Yields the port of a MinIO on one drive, with the empty bucket `bucket`."""
    port = free_ports(1)[0]
    command = ["minio", "server", f"--address=127.0.0.1:{port}", f"--certs-dir={folder}/certificates", f"{folder}/drive"]
    variables = {"MINIO_ROOT_USER": KEY_ID, "MINIO_ROOT_PASSWORD": SECRET, "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
    with running(command, folder, variables):
        wait_for("MinIO", lambda: s3_create_bucket(port) == http.client.OK)
        yield port


@contextlib.contextmanager
def ceph(folder: Path) -> Iterator[int]:
    """Yields the port of Ceph's S3 gateway, with the empty bucket `bucket`. Behind it are one monitor and one OSD in memory."""
    port, monitor_port = free_ports(2)
    cluster_id = str(uuid.uuid4())
    monitor = f"[v2:127.0.0.1:{monitor_port}]"
    settings = {
        "fsid": cluster_id, "mon_host": monitor, "public_addr": "127.0.0.1", "cluster_addr": "127.0.0.1",
        "auth_cluster_required": "none", "auth_service_required": "none", "auth_client_required": "none",
        # The gateway's default is an encrypted connection to the monitor, which needs the keys that this cluster does not have.
        "ms_mon_client_mode": "crc",
        "run_dir": folder, "crash_dir": folder, "admin_socket": "", "log_file": folder / "$name.log",
        "mon_cluster_log_file": folder / "cluster.log", "mon_data": folder / "monitor", "mon_data_avail_crit": 0,
        "osd_data": folder / "osd", "osd_objectstore": "memstore", "osd_crush_chooseleaf_type": 0,
        "osd_pool_default_size": 1, "osd_pool_default_pg_num": 1, "osd_pool_default_pgp_num": 1,
        "rgw_data": folder, "rgw_frontends": f"beast endpoint=127.0.0.1:{port}", "rgw_thread_pool_size": 16,
    }
    (folder / "ceph.conf").write_text("[global]\n" + "".join(f"{name} = {value}\n" for name, value in settings.items()))
    (folder / "osd").mkdir()
    variables = {"CEPH_CONF": f"{folder}/ceph.conf"}

    def prepare(*command: str) -> None:
        done = subprocess.run(command, capture_output=True, text=True, check=False, cwd=folder, env=os.environ | variables,
                              timeout=WAIT_SECONDS_MAX)
        assert done.returncode == 0, f"{command[0]}: {done.stderr}"

    with contextlib.ExitStack() as daemons:
        prepare("monmaptool", "--create", "--fsid", cluster_id, "--addv", "a", monitor, "monmap")
        prepare("ceph-mon", "--id=a", "--mkfs", "--monmap=monmap")
        daemons.enter_context(running(["ceph-mon", "--id=a", "--foreground"], folder, variables))
        prepare("ceph-osd", "--id=0", "--mkfs", "--no-mon-config")
        daemons.enter_context(running(["ceph-osd", "--id=0", "--foreground"], folder, variables))
        prepare("radosgw-admin", "user", "create", "--uid=kvorum", "--display-name=kvorum", f"--access-key={KEY_ID}",
                f"--secret={SECRET}")
        daemons.enter_context(running(["radosgw", "--foreground"], folder, variables))
        wait_for("Ceph", lambda: s3_create_bucket(port) == http.client.OK)
        yield port


def s3_create_bucket(port: int) -> int | None:
    """Creates the bucket `bucket`. The request has AWS' signature of version 2, which is short, and which both servers take."""
    date = email.utils.formatdate(usegmt=True)
    signature = base64.b64encode(hmac.digest(SECRET.encode(), f"PUT\n\n\n{date}\n/bucket".encode(), "sha1")).decode()
    return request(port, "PUT", "/bucket", {"Date": date, "Authorization": f"AWS {KEY_ID}:{signature}"})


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
