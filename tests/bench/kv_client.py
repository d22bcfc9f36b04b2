"""A small gRPC client for puts and ranges, for loads that `kvorumctl bench` cannot make.

`kvorumctl bench` cuts its values from 256 KiB of random bytes, which a compression dictionary can learn. It also has no lists
in pages and no given values. This client needs no package, and keeps many calls in flight on one HTTP/2 connection. It decodes
no response headers: a call has failed if its stream ends without a message.
"""

import socket
import struct
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field

Pair = tuple[bytes, bytes]

TIMEOUT_SECONDS = 120
# Frame types, flags and settings of RFC 9113.
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
INITIAL_WINDOW_SIZE, MAX_FRAME_SIZE = 4, 5
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
FRAME_HEADER_BYTES, FRAME_BYTES_MAX = 9, 16_384
DEFAULT_WINDOW_BYTES, WINDOW_BYTES = 65_535, 1 << 30
GRPC_HEADER_BYTES = 5


class CallError(Exception):
    """The server has refused a call, or closed the connection."""


@dataclass
class Stream:
    """A call in flight. `credit` is the window that the server has added to the initial one, less the bytes sent."""

    credit: int = 0
    chunks: list[bytes] = field(default_factory=list)


class Connection:
    """One connection to a member, for one thread. Use with `contextlib.closing`."""

    def __init__(self, endpoint: str) -> None:
        host, port = endpoint.split(":")
        self.endpoint = endpoint
        self.socket = socket.create_connection((host, int(port)), TIMEOUT_SECONDS)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = bytearray()
        self.output = bytearray(PREFACE)
        self.streams: dict[int, Stream] = {}
        self.responses: list[bytes] = []
        self.next_stream_id = 1
        self.send_window = self.initial_stream_window = DEFAULT_WINDOW_BYTES
        self.received_bytes = 0
        self.queue_frame(SETTINGS, 0, 0, struct.pack(">HIHI", INITIAL_WINDOW_SIZE, WINDOW_BYTES, MAX_FRAME_SIZE, 1 << 20))
        self.queue_frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", WINDOW_BYTES))

    def close(self) -> None:
        self.socket.close()

    def call(self, method: str, request: bytes) -> bytes:
        """The response to one request to a method of the KV service."""
        (response,) = self.call_all(method, [request], 1)
        return response

    def call_all(self, method: str, requests: Iterable[bytes], in_flight_max: int) -> Iterator[bytes]:
        """Sends all requests, and yields the responses in the order of their arrival."""
        fields = {":method": "POST", ":scheme": "http", ":path": f"/etcdserverpb.KV/{method}", ":authority": self.endpoint,
                  "content-type": "application/grpc", "te": "trailers"}
        # Literal fields that enter no table (RFC 7541, 6.2.2).
        headers = "".join(f"\0{chr(len(name))}{name}{chr(len(value))}{value}" for name, value in fields.items()).encode()
        for request in requests:
            self.start_call(headers, request)
            while len(self.streams) >= in_flight_max:
                self.exchange()
            yield from self.responses
            self.responses.clear()
        while self.streams:
            self.exchange()
        yield from self.responses
        self.responses.clear()

    def start_call(self, headers: bytes, request: bytes) -> None:
        """Queues the frames of a request, and waits wherever flow control demands it."""
        stream_id, stream = self.next_stream_id, Stream()
        self.next_stream_id += 2
        self.streams[stream_id] = stream
        self.queue_frame(HEADERS, END_HEADERS, stream_id, headers)
        rest = memoryview(struct.pack(">BI", 0, len(request)) + request)
        while rest:
            count = min(len(rest), FRAME_BYTES_MAX, self.send_window, self.initial_stream_window + stream.credit)
            if count <= 0:
                self.exchange()
                continue
            self.queue_frame(DATA, END_STREAM if count == len(rest) else 0, stream_id, rest[:count])
            self.send_window -= count
            stream.credit -= count
            rest = rest[count:]

    def queue_frame(self, kind: int, flags: int, stream_id: int, payload: bytes | memoryview) -> None:
        self.output += struct.pack(">IBI", len(payload) << 8 | kind, flags, stream_id)
        self.output += payload

    def exchange(self) -> None:
        """Sends the queued frames, waits for input, and handles all complete frames."""
        self.socket.sendall(self.output)
        self.output.clear()
        received = self.socket.recv(1 << 18)
        if not received:
            raise CallError(f"{self.endpoint} has closed the connection")
        self.input += received
        offset = 0
        while len(self.input) - offset >= FRAME_HEADER_BYTES:
            length_and_kind, flags, stream_id = struct.unpack_from(">IBI", self.input, offset)
            end = offset + FRAME_HEADER_BYTES + (length_and_kind >> 8)
            if end > len(self.input):
                break
            self.handle_frame(length_and_kind & 0xFF, flags, stream_id, bytes(self.input[offset + FRAME_HEADER_BYTES:end]))
            offset = end
        del self.input[:offset]

    def handle_frame(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        stream = self.streams.get(stream_id)
        if kind == DATA and stream:
            stream.chunks.append(payload)
            self.received_bytes += len(payload)
            if self.received_bytes > WINDOW_BYTES // 2:
                self.queue_frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", self.received_bytes))
                self.received_bytes = 0
        elif kind == HEADERS and stream and flags & END_STREAM:
            if not stream.chunks:
                raise CallError(f"{self.endpoint} has refused a call; its encoded trailers: {payload!r}")
            self.responses.append(b"".join(self.streams.pop(stream_id).chunks)[GRPC_HEADER_BYTES:])
        elif kind == WINDOW_UPDATE and stream_id == 0:
            self.send_window += int.from_bytes(payload, "big")
        elif kind == WINDOW_UPDATE and stream:
            stream.credit += int.from_bytes(payload, "big")
        elif kind == SETTINGS and not flags & ACK:
            settings = dict(struct.iter_unpack(">HI", payload))
            self.initial_stream_window = settings.get(INITIAL_WINDOW_SIZE, self.initial_stream_window)
            self.queue_frame(SETTINGS, ACK, 0, b"")
        elif kind == PING and not flags & ACK:
            self.queue_frame(PING, ACK, 0, payload)
        elif kind == GOAWAY or (kind == RST_STREAM and stream):
            raise CallError(f"{self.endpoint} has reset a call or the connection: {payload!r}")


def put_request(key: bytes, value: bytes) -> bytes:
    return encode_bytes(1, key) + encode_bytes(2, value)


def txn_request(pairs: Sequence[Pair]) -> bytes:
    """A transaction of puts, without a comparison."""
    return b"".join(encode_bytes(2, encode_bytes(2, put_request(key, value))) for key, value in pairs)


def list_in_pages(connection: Connection, prefix: bytes, page_keys: int) -> Iterator[list[memoryview]]:
    """Lists a prefix as Kubernetes does: all pages at the revision of the first. Yields each page's encoded keys."""
    start, end, revision = prefix, prefix[:-1] + bytes([prefix[-1] + 1]), 0
    while True:
        request = encode_bytes(1, start) + encode_bytes(2, end) + encode_number(3, page_keys) + encode_number(4, revision)
        numbers, messages = decode(memoryview(connection.call("Range", request)))
        revision = revision or decode(messages[1][0])[0][3]
        yield messages.get(2, [])
        if not numbers.get(3):
            return
        start = decode_pair(messages[2][-1])[0] + b"\0"


def decode_pair(key_value: memoryview) -> Pair:
    """The key and the value of an encoded `KeyValue`."""
    fields = decode(key_value)[1]
    return bytes(fields[1][0]), b"".join(fields.get(5, []))


def encode_bytes(number: int, payload: bytes) -> bytes:
    return encode_varint(number << 3 | 2) + encode_varint(len(payload)) + payload


def encode_number(number: int, value: int) -> bytes:
    return encode_varint(number << 3) + encode_varint(value)


def encode_varint(value: int) -> bytes:
    encoded = b""
    while value > 0x7F:
        encoded += bytes((value & 0x7F | 0x80,))
        value >>= 7
    return encoded + bytes((value,))


def decode(message: memoryview) -> tuple[dict[int, int], dict[int, list[memoryview]]]:
    """The varint fields and the length-delimited fields of a message, by number. etcd's responses have no others."""
    numbers: dict[int, int] = {}
    payloads: dict[int, list[memoryview]] = {}
    offset = 0
    while offset < len(message):
        tag, offset = decode_varint(message, offset)
        value, offset = decode_varint(message, offset)
        if tag & 7 == 0:
            numbers[tag >> 3] = value
        else:
            payloads.setdefault(tag >> 3, []).append(message[offset:offset + value])
            offset += value
    return numbers, payloads


def decode_varint(message: memoryview, offset: int) -> tuple[int, int]:
    """The number at `offset`, and the offset after it."""
    value = shift = 0
    while True:
        byte = message[offset]
        value |= (byte & 0x7F) << shift
        offset, shift = offset + 1, shift + 7
        if byte < 0x80:
            return value, offset
