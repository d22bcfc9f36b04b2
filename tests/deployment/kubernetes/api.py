"""A client of Kubernetes' API. It never repeats a request, so that a test sees each failure."""

import base64
import http.client
import json
import re
import ssl
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from processes import WAIT_SECONDS_MAX

Object = dict[str, Any]
PORT = 6443


class ApiError(Exception):
    """A request has failed. `status` is the HTTP status, or 0 without an answer."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status


def credentials(kubeconfig: Path) -> ssl.SSLContext:
    """The TLS settings in a kubeconfig that kubeadm wrote."""
    fields = {name: base64.b64decode(data) for name, data in re.findall(r"([a-z-]+)-data: (\S+)", kubeconfig.read_text())}
    identity = Path(f"{kubeconfig.stem}.pem")
    identity.write_bytes(fields["client-certificate"] + fields["client-key"])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=fields["certificate-authority"].decode())
    context.load_cert_chain(identity)
    return context


class Api:
    """One API server. Each request has its own connection."""

    def __init__(self, address: str, context: ssl.SSLContext) -> None:
        self.address = address
        self.context = context

    def call(self, method: str, path: str, body: Object | None = None) -> Object:
        """Sends a request, and returns the answer. PATCH is a merge patch."""
        with self.open(method, path, body) as response:
            answer: Object = json.load(response)
            return answer

    def watch(self, path: str) -> Iterator[Object]:
        """The events of a watch, until the server ends it."""
        with self.open("GET", path, None) as response:
            for line in response:
                yield json.loads(line)

    def is_ready(self) -> bool:
        """True if the server passes its readiness checks."""
        try:
            with self.open("GET", "/readyz", None):
                return True
        except ApiError:
            return False

    @contextmanager
    def open(self, method: str, path: str, body: Object | None) -> Iterator[http.client.HTTPResponse]:
        """The response to a request that succeeded."""
        request = f"{method} {self.address}{path}"
        headers = {"Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json"}
        connection = http.client.HTTPSConnection(self.address, PORT, context=self.context, timeout=WAIT_SECONDS_MAX)
        try:
            with closing(connection):
                connection.request(method, path, None if body is None else json.dumps(body), headers)
                response = connection.getresponse()
                if response.status >= 300:
                    raise ApiError(response.status, f"{request}: {response.status} {response.read().decode().strip()}")
                yield response
        except (OSError, http.client.HTTPException, json.JSONDecodeError) as error:
            raise ApiError(0, f"{request}: {error!r}") from error
