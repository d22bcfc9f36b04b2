"""Objects that a real Kubernetes API server wrote, and a load of any size that is made from them.

**The sample.** A kube-apiserver gets the requests of `kubernetes_requests.py` for 120 applications, and stores the objects in
its own encoding, with its defaults, uids and managedFields. The sample is the newest value of each of them, in the order of
their last writes. It is kept in target/, and made again when one of the two modules changes.

**The load** is the whole sample again and again, each object with one put and without a lease. Each copy has other names of
namespaces and nodes, so that all keys differ, and its own permutation of the digits in uids, container ids and image digests.
All else, such as times and addresses, repeats from copy to copy. So the load is fair to a compression by record, whose
dictionary is far smaller than the sample, and flatters one whose window holds a whole copy (8 MB).
"""

import hashlib
import http.client
import json
import random
import re
import secrets
import signal
import ssl
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import kubernetes_requests
from kubernetes_requests import COPY_MARK, Object
from kv_client import Connection, Pair, decode, decode_pair, encode_bytes, list_in_pages
from servers import ROOT, Cluster, Member, free_ports

Sample = list[Pair]

READY_SECONDS_MAX = 180
DIGITS = b"0123456789abcdef"
IDENTIFIER = re.compile(rb"([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|(?<=[:/])[0-9a-f]{64})")
MOD_REVISION_FIELD = 3


def copies(sample: Sample, copy_count: int) -> Iterator[Pair]:
    """The load. All replacements keep their length, so that each value stays a valid object."""
    mark = COPY_MARK.encode()
    # Identifiers are at the odd indexes.
    templates = [(key, IDENTIFIER.split(value)) for key, value in sample]
    for number in range(copy_count):
        new_mark = b"c%05d-" % number
        assert len(new_mark) == len(mark), f"copy {number} needs a longer mark"
        permutation = bytes.maketrans(DIGITS, bytes(random.Random(number).sample(DIGITS, len(DIGITS))))
        for key, template in templates:
            parts = template.copy()
            parts[1::2] = [identifier.translate(permutation) for identifier in template[1::2]]
            yield key.replace(mark, new_mark), b"".join(parts).replace(mark, new_mark)


def load_sample(server: Path, kvorumctl: Path, programs: Path | None, folder: Path) -> Sample:
    """The sample from its file. If there is none, an API server from `programs` writes it to a member of `server`."""
    sources = b"".join(Path(file).read_bytes() for file in (__file__, kubernetes_requests.__file__))
    file = ROOT / "target" / f"kubernetes-sample-{hashlib.sha256(sources).hexdigest()[:12]}"
    if not file.exists():
        print("an API server writes the sample of Kubernetes' objects", file=sys.stderr)
        fetch = ROOT / "tests" / "kubernetes" / "fetch-kubernetes"
        programs = programs or Path(subprocess.run([fetch], stdout=subprocess.PIPE, text=True, check=True).stdout.strip())
        with Cluster(server, folder) as cluster:
            cluster.start(kvorumctl)
            with api_server(programs, cluster.members[0].client_url, folder) as api:
                kubernetes_requests.write_cluster(api.call)
            with closing(Connection(cluster.endpoints)) as connection:
                stored = [item for page in list_in_pages(connection, b"/registry/", 500) for item in page]
        stored.sort(key=lambda item: decode(item)[0][MOD_REVISION_FIELD])
        marked = [item for item in stored if COPY_MARK.encode() in decode_pair(item)[0]]
        file.with_suffix(".new").write_bytes(b"".join(encode_bytes(1, bytes(item)) for item in marked))
        file.with_suffix(".new").rename(file)
    return [decode_pair(item) for item in decode(memoryview(file.read_bytes()))[1][1]]


class Api:
    """A connection to an API server, as its administrator."""

    def __init__(self, port: int, certificate: Path, token: str) -> None:
        context = ssl.create_default_context(cafile=certificate)
        self.connection = http.client.HTTPSConnection("127.0.0.1", port, context=context, timeout=60)
        self.token = token

    def send(self, method: str, path: str, body: Object | None) -> tuple[int, bytes]:
        """The status and the body of the response. PATCH is a strategic merge patch."""
        content_type = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content_type}
        self.connection.request(method, path, None if body is None else json.dumps(body), headers)
        response = self.connection.getresponse()
        return response.status, response.read()

    def call(self, method: str, path: str, manager: str, body: Object) -> Object:
        """Sends a write that has to succeed, in the name of a field manager. Returns the object."""
        status, text = self.send(method, f"{path}?fieldManager={manager}", body)
        if status >= 300:
            raise SystemExit(f"{method} {path}: {status} {text.decode()}")
        answer: Object = json.loads(text)
        return answer


@contextmanager
def api_server(programs: Path, store_url: str, folder: Path) -> Iterator[Api]:
    """Runs a kube-apiserver on loopback, without controllers."""
    (port,), token = free_ports(1), secrets.token_hex()
    key, tokens = folder / "accounts.key", folder / "tokens.csv"
    subprocess.run(["openssl", "genrsa", "-out", key, "2048"], check=True, capture_output=True)
    tokens.write_text(f"{token},admin,admin,system:masters\n")
    flags = [
        f"--etcd-servers={store_url}", f"--secure-port={port}", f"--cert-dir={folder}",
        "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none",
        f"--token-auth-file={tokens}", "--authorization-mode=RBAC", "--service-cluster-ip-range=10.96.0.0/16",
        "--service-account-issuer=https://kubernetes.default.svc", f"--service-account-key-file={key}",
        f"--service-account-signing-key-file={key}",
    ]
    # Run as a member is, it ends with this process.
    server = Member(programs / "kube-apiserver", "kube-apiserver", folder, port, port, flags)
    server.start()
    try:
        deadline = time.monotonic() + READY_SECONDS_MAX
        while not is_ready(port, folder / "apiserver.crt", token):
            if server.process is None or server.process.poll() is not None or time.monotonic() > deadline:
                raise SystemExit(f"kube-apiserver is not ready:\n{server.log_tail()}")
            time.sleep(0.5)
        yield Api(port, folder / "apiserver.crt", token)
    finally:
        server.stop(signal.SIGKILL)


def is_ready(port: int, certificate: Path, token: str) -> bool:
    with suppress(OSError, http.client.HTTPException):
        return Api(port, certificate, token).send("GET", "/readyz", None)[0] == 200
    return False
