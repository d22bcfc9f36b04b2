"""Measures the time from the loss of a leader to the next acknowledged write."""

import http.client
import itertools
import os
import random
import signal
import threading
import time
from pathlib import Path

from members import find_leader
from servers import Cluster, Member

ATTEMPT_INTERVAL_SECONDS = 0.01
FAILOVER_SECONDS_MAX = 10
# Members of a new cluster may still connect to each other.
SETTLE_SECONDS = 2
FAULTS = {"killed": signal.SIGKILL, "silent": signal.SIGSTOP}


def put(member: Member, acknowledged: list[float]) -> None:
    """Appends the time at which `member` acknowledges a put, if it does."""
    connection = http.client.HTTPConnection(member.endpoint, timeout=FAILOVER_SECONDS_MAX)
    try:
        connection.request("POST", "/v3/kv/put", '{"key": "YQ=="}')
        if connection.getresponse().status == http.client.OK:
            acknowledged.append(time.monotonic())
    except (OSError, http.client.HTTPException):
        pass
    finally:
        connection.close()


def failover_seconds(cluster: Cluster, etcdctl: Path, fault: signal.Signals) -> float:
    leader = find_leader(etcdctl, cluster)
    others = itertools.cycle(member for member in cluster.members if member is not leader)
    # The fault comes at any moment between two heartbeats.
    time.sleep(SETTLE_SECONDS + random.random())
    acknowledged: list[float] = []
    began = time.monotonic()
    leader.process.send_signal(fault)
    os.waitid(os.P_PID, leader.process.pid, os.WEXITED | os.WSTOPPED | os.WNOWAIT)
    while not acknowledged and time.monotonic() < began + FAILOVER_SECONDS_MAX:
        threading.Thread(target=put, args=(next(others), acknowledged), daemon=True).start()
        time.sleep(ATTEMPT_INTERVAL_SECONDS)
    for member in cluster.members:
        member.stop(signal.SIGKILL)
    if not acknowledged:
        raise SystemExit(f"no write within {FAILOVER_SECONDS_MAX} s of the fault:\n{next(others).log_tail()}")
    return min(acknowledged) - began
