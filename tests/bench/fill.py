"""Writes keys whose values are random and all different, so that no compression shrinks them."""

import itertools
import os
from collections.abc import Iterable, Iterator
from contextlib import closing

from kv_client import Connection, Pair, put_request, txn_request

# Keys are those of `kvorumctl bench`, which can then read them.
PREFIX = b"bench/"
KEY_BYTES = 16
PUTS_IN_FLIGHT, TXNS_IN_FLIGHT = 100, 4
TXN_PUTS_MAX, TXN_BYTES_MAX = 100, 1_000_000
# etcd purges its log only after a snapshot, which it takes every 10,000 entries.
SINGLE_PUTS = 50_000


def random_pairs(numbers: Iterable[int], value_bytes: int) -> Iterator[Pair]:
    """The keys with these numbers, each with a new value."""
    return ((b"%s%0*d" % (PREFIX, KEY_BYTES - len(PREFIX), number), os.urandom(value_bytes)) for number in numbers)


def put_each(endpoint: str, pairs: Iterable[Pair], in_flight_max: int = PUTS_IN_FLIGHT) -> None:
    """Writes each pair with a put of its own."""
    with closing(Connection(endpoint)) as connection:
        for _ in connection.call_all("Put", itertools.starmap(put_request, pairs), in_flight_max):
            pass


def fill(endpoint: str, key_count: int, value_bytes: int) -> None:
    """Writes each key once, in order: in transactions, which is quick, and the last ones (at most half) with single puts."""
    batched_count = key_count - min(SINGLE_PUTS, key_count // 2)
    step = max(1, min(TXN_PUTS_MAX, TXN_BYTES_MAX // (KEY_BYTES + value_bytes)))
    batches = (range(first, min(first + step, batched_count)) for first in range(0, batched_count, step))
    requests = (txn_request(list(random_pairs(batch, value_bytes))) for batch in batches)
    with closing(Connection(endpoint)) as connection:
        for _ in connection.call_all("Txn", requests, TXNS_IN_FLIGHT):
            pass
    put_each(endpoint, random_pairs(range(batched_count, key_count), value_bytes))
