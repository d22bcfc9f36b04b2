"""An HTTP proxy in front of an S3 server, which fails requests as a test tells it."""

import http.client
import http.server
import ssl
import threading
import time
import urllib.parse
from collections.abc import Callable
from enum import Enum

SLOW_SECONDS = 0.3
TIMEOUT_SECONDS = 60
# S3 takes these keys, and SeaweedFS does not. So the proxy adds them to listings.
ODD_KEYS = ["a//b", ".", "..", "control&#x7;", "line&#10;feed"]


class Fault(Enum):
    BUSY = "answers 503"
    SLOW = "answers late"
    BREAK = "closes the connection without passing the request on"
    LOSE_ANSWER = "passes the request on, and closes the connection"
    HANG = "waits until the rule is another"
    FORBID = "answers 403"
    ODD_KEYS = "adds keys that are no valid paths to a listing"
    IGNORE_CONDITIONS = "drops If-Match and If-None-Match, and the signature that covers them"
    UNQUOTED_TAGS = "matches If-Match only without quotes"
    IGNORE_UNQUOTED_TAGS = "refuses If-Match with quotes, and ignores it without"
    STALL = "sends half of the answer, and waits until the client closes the connection"


Rule = Callable[[str, str], Fault | None]


def no_fault(_method: str, _path: str) -> None:
    return None


def with_odd_keys(listing: bytes, path: str) -> bytes:
    """Adds each odd key to a page, as an object and as a folder."""
    prefix = urllib.parse.parse_qs(urllib.parse.urlsplit(path).query)["prefix"][0]
    details = "<Size>1</Size><LastModified>2020-01-01T00:00:00Z</LastModified>"
    rows = "".join(f"<Contents><Key>{prefix}{key}</Key>{details}</Contents>"
                   f"<CommonPrefixes><Prefix>{prefix}{key}/</Prefix></CommonPrefixes>" for key in ODD_KEYS)
    end = b"</ListBucketResult>"
    assert end in listing
    return listing.replace(end, rows.encode() + end)


class Proxy(http.server.ThreadingHTTPServer):
    """`rule` chooses the fault for a method and a path. `requests` has all that have arrived.

    Like a bucket with Object Lock, it refuses every PUT without a checksum, and counts it in `unchecked_puts`.
    """

    def __init__(self, target_port: int, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        self.unchecked_puts = 0
        self.target_port = target_port
        self.rule: Rule = no_fault
        self.requests: list[tuple[str, str, Fault | None]] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def count(self, method: str, text: str = "", fault: Fault | None = None) -> int:
        return sum(it[0] == method and text in it[1] and it[2] == fault for it in self.requests)

    def handle_error(self, *_: object) -> None:
        """Members are killed in the middle of their requests."""


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Proxy

    def forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        rule = self.server.rule
        fault = rule(self.command, self.path)
        self.server.requests.append((self.command, self.path, fault))
        while fault == Fault.HANG and self.server.rule is rule:
            time.sleep(0.05)
        if fault == Fault.SLOW:
            time.sleep(SLOW_SECONDS)
        if fault == Fault.BUSY:
            self.send_error(503, "Slow Down")
            return
        if fault == Fault.FORBID:
            self.send_error(403)
            return
        if self.command == "PUT" and "x-amz-checksum-sha256" not in self.headers:
            self.server.unchecked_puts += 1
            self.send_error(400, "Checksum Required")
            return
        self.close_connection = fault in (Fault.BREAK, Fault.LOSE_ANSWER)
        if fault == Fault.BREAK:
            return
        if fault in (Fault.UNQUOTED_TAGS, Fault.IGNORE_UNQUOTED_TAGS) and (tag := self.headers.get("If-Match")):
            if tag.startswith('"'):
                self.send_error(412, "Quoted Tag")
                return
            del self.headers["If-Match"], self.headers["Authorization"]
            if fault == Fault.UNQUOTED_TAGS:
                self.headers["If-Match"] = f'"{tag}"'
        if fault == Fault.IGNORE_CONDITIONS:
            for name in ("If-Match", "If-None-Match", "Authorization"):
                del self.headers[name]
        connection = http.client.HTTPConnection("127.0.0.1", self.server.target_port, timeout=TIMEOUT_SECONDS)
        connection.request(self.command, self.path, body, dict(self.headers))
        answer = connection.getresponse()
        content = answer.read()
        connection.close()
        if fault == Fault.LOSE_ANSWER:
            return
        if fault == Fault.ODD_KEYS:
            content = with_odd_keys(content, self.path)
        self.send_response_only(answer.status)
        for name, value in answer.getheaders():
            if name.lower() not in ("content-length", "transfer-encoding", "connection"):
                self.send_header(name, value)
        length = answer.getheader("Content-Length", "0") if self.command == "HEAD" else str(len(content))
        self.send_header("Content-Length", length)
        self.end_headers()
        if fault == Fault.STALL:
            self.wfile.write(content[:len(content) // 2])
            self.rfile.read()
            return
        self.wfile.write(content)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward

    def log_message(self, *_: object) -> None:
        pass
