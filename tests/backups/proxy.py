"""An HTTP proxy in front of an S3 server, which fails requests as a test tells it."""

import http.client
import http.server
import threading
import time
from collections.abc import Callable
from enum import Enum

SLOW_SECONDS = 0.3
TIMEOUT_SECONDS = 60


class Fault(Enum):
    BUSY = "answers 503"
    SLOW = "answers late"
    BREAK = "closes the connection without passing the request on"
    LOSE_ANSWER = "passes the request on, and closes the connection"
    HANG = "waits until the rule is another"


Rule = Callable[[str, str], Fault | None]


def no_fault(_method: str, _path: str) -> None:
    return None


class Proxy(http.server.ThreadingHTTPServer):
    """`rule` chooses the fault for a method and a path. `requests` has all that have arrived."""

    def __init__(self, target_port: int) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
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
        self.close_connection = fault in (Fault.BREAK, Fault.LOSE_ANSWER)
        if fault == Fault.BREAK:
            return
        connection = http.client.HTTPConnection("127.0.0.1", self.server.target_port, timeout=TIMEOUT_SECONDS)
        connection.request(self.command, self.path, body, dict(self.headers))
        answer = connection.getresponse()
        content = answer.read()
        connection.close()
        if fault == Fault.LOSE_ANSWER:
            return
        self.send_response_only(answer.status)
        for name, value in answer.getheaders():
            if name.lower() not in ("content-length", "transfer-encoding", "connection"):
                self.send_header(name, value)
        self.send_header("Content-Length", answer.getheader("Content-Length", str(len(content))))
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward

    def log_message(self, *_: object) -> None:
        pass
