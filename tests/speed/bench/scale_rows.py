"""The measurements of `scale`. Each adds its figures as it gets them, so those before a time limit are not lost."""

import contextlib
import json
import re
import secrets
import shutil
import signal
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence

from footprint import data_dir, drop_page_cache
from members import find_leader, member_status
from scale_setup import (
    MeasurementError,
    ScaleSetup,
    Store,
    cpu_until_idle,
    peak_bytes,
    read_metrics,
    reset_peak,
    resident_bytes,
    wait_until_idle,
)
from servers import Member, clean_environment
from store_rows import Figures, wait_until_settled

PREFIX = "/registry/pods/"
MEMORY_KEYS, LEASE_KEYS, WIPED_KEYS = 5_000_000, 2_000_000, 30_000_000
PAGE_SMALL_KEYS, COMPACTION_SMALL_KEYS = 100_000, 1_000_000
# A member returns freed memory after 30 s without requests. A shorter time gives the same state sooner.
QUIET_PURGE_SECONDS = 2
QUIET_PURGE_FLAG = f"--heap-quiet-purge={QUIET_PURGE_SECONDS}s"
LEASE_TTL_SECONDS, EXPIRING_TTL_SECONDS = 86_400, 20
WRITES_SINCE_PAGE_REVISION = 1000
COMPACTED_RECORDS, COMPACTION_ROUNDS = 10_000, 5
LATENCY_PUTS_PER_SECOND, WIPED_PUTS_PER_SECOND = 1000, 2000
PUTS_IN_FLIGHT_MAX, SMALL_VALUE_BYTES = 200, 16
BASELINE_SECONDS = 10
# A p99 needs some thousand puts, even if the work beside them is short.
BESIDE_SECONDS_MIN = 2
# A member that has caught up is observed for this long, in case it needs another snapshot.
FOLLOW_SECONDS = 10


def resident_bytes_at_rest(store: Store) -> int:
    wait_until_idle(store.member)
    time.sleep(QUIET_PURGE_SECONDS + 1)
    return resident_bytes(store.member)


def memory(setup: ScaleSetup, figures: Figures, **order: bool) -> None:
    """The memory of a key is what the member has above its memory when it was empty."""
    with setup.empty_store(MEMORY_KEYS, QUIET_PURGE_FLAG) as store:
        empty_bytes = resident_bytes_at_rest(store)
        store.fill(**order)
        store.compact()
        rest_bytes = resident_bytes_at_rest(store)
        figures |= {"keys": store.key_count, "resident": rest_bytes / 1e6, "key": (rest_bytes - empty_bytes) / store.key_count}
        store.member.stop()
        store.start()
        figures["restarted key"] = (resident_bytes_at_rest(store) - empty_bytes) / store.key_count
        figures["restart peak"] = peak_bytes(store.member) / rest_bytes


def delete(setup: ScaleSetup, figures: Figures, is_watched: bool) -> None:
    with setup.empty_store(MEMORY_KEYS, QUIET_PURGE_FLAG) as store:
        def remove() -> None:
            with store.load("watch-pods", total=1) if is_watched else contextlib.nullcontext():
                store.call("del", "--prefix", PREFIX)

        store.fill(shuffle=True)
        measure_removal(store, figures, remove)


def grant_lease(store: Store, ttl_seconds: int) -> int:
    return int(json.loads(store.require("lease", "grant", ttl_seconds))["ID"])


def revoke(setup: ScaleSetup, figures: Figures) -> None:
    with setup.empty_store(LEASE_KEYS, QUIET_PURGE_FLAG) as store:
        lease_id = grant_lease(store, LEASE_TTL_SECONDS)
        store.fill(shuffle=True, lease=lease_id)
        measure_removal(store, figures, lambda: store.call("lease", "revoke", f"{lease_id:x}"))


def expiry(setup: ScaleSetup, figures: Figures) -> None:
    with setup.empty_store(LEASE_KEYS, QUIET_PURGE_FLAG) as store:
        lease_id = grant_lease(store, EXPIRING_TTL_SECONDS)
        command = [str(setup.kvorumctl), "--endpoints", store.member.endpoint, "lease", "keep-alive", f"{lease_id:x}"]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, env=clean_environment()) as keep_alive:
            def let_expire() -> None:
                keep_alive.kill()
                while pod_count(store):
                    time.sleep(1)

            try:
                store.fill(shuffle=True, lease=lease_id)
                measure_removal(store, figures, let_expire)
            finally:
                keep_alive.kill()


def pod_count(store: Store) -> int:
    return int(json.loads(store.require("get", "--prefix", PREFIX, "--limit=1")).get("count", 0))


def measure_removal(store: Store, figures: Figures, remove: Callable[[], object]) -> None:
    """The memory and CPU of removing all pods. The server may time a request out and still apply it, so counts decide success."""
    figures["keys"] = pod_count(store)
    rest_bytes = resident_bytes_at_rest(store)
    reset_peak(store.member)
    cpu = cpu_until_idle(store.member, remove)
    added_bytes, error = peak_bytes(store.member) - rest_bytes, store.setup.last_error
    if left_count := pod_count(store):
        raise MeasurementError(f"{left_count} keys are left: {error}")
    figures |= {"added": 100 * added_bytes / rest_bytes, "cpu": cpu / store.key_count * 1e6}


def start(setup: ScaleSetup, figures: Figures) -> None:
    """Starts after a kill of the idle member: with the page cache as it is, and without it, as after a reboot."""
    store = setup.large_store()
    figures |= {"keys": store.key_count, "resident": resident_bytes(store.member) / 1e6}
    for name in ("cached", "cold"):
        store.member.stop(signal.SIGKILL)
        if name == "cold":
            drop_page_cache(store.member)
        seconds = store.start()
        if (count := pod_count(store)) != store.key_count:
            raise MeasurementError(f"the store has {count} keys of {store.key_count} after a start")
        figures[name] = seconds
        wait_until_idle(store.member)


def page(setup: ScaleSetup, figures: Figures) -> None:
    def measure(name: str, store: Store) -> None:
        revision = store.revision()
        store.overwrite(WRITES_SINCE_PAGE_REVISION)
        wait_until_idle(store.member)
        pages = store.run("page-pods", revision=revision)
        figures.update({f"{name} keys": store.key_count, name: 1e3 * pages["cpu"] / pages["operations"]})

    large = setup.large_store()
    with setup.random_store(PAGE_SMALL_KEYS) as small:
        measure("small", small)
    measure("large", large)
    figures["growth"] = figures["large"] / figures["small"]


def compaction(setup: ScaleSetup, figures: Figures) -> None:
    """The first compaction after a start may have to fill caches, so it is not in the median of the others."""
    def compaction_milliseconds(store: Store) -> float:
        store.overwrite(COMPACTED_RECORDS)
        return 1e3 * cpu_until_idle(store.member, store.compact)

    def measure(name: str, store: Store) -> None:
        figures[f"{name} keys"] = store.key_count
        # The history of earlier measurements must not count.
        store.overwrite(1)
        store.compact()
        wait_until_idle(store.member)
        store.member.stop()
        store.start()
        figures[f"{name} first"] = compaction_milliseconds(store)
        figures[name] = statistics.median(compaction_milliseconds(store) for _ in range(COMPACTION_ROUNDS))

    large = setup.large_store()
    with setup.random_store(COMPACTION_SMALL_KEYS) as small:
        measure("small", small)
    measure("large", large)
    if figures["small"] > 0:
        figures["growth"] = figures["large"] / figures["small"]


@contextlib.contextmanager
def steady_puts(store: Store, rate: int, members: Sequence[Member]) -> Iterator[Figures]:
    """Small puts beside the block. A latency counts from the time at which the put was due."""
    endpoints = ",".join(member.endpoint for member in members)
    with store.load("put-pods", until_eof=True, rate=rate, clients=PUTS_IN_FLIGHT_MAX, endpoints=endpoints,
                    conns=len(members), value_bytes=SMALL_VALUE_BYTES) as figures:
        yield figures


def measure_latency(store: Store, figures: Figures, work: Callable[[], object]) -> None:
    """The p99 of puts alone, and right afterwards beside `work`."""
    wait_until_idle(store.member)
    with steady_puts(store, LATENCY_PUTS_PER_SECOND, [store.member]) as alone:
        time.sleep(BASELINE_SECONDS)
    figures["alone"] = alone["p99"] / 1e3
    with steady_puts(store, LATENCY_PUTS_PER_SECOND, [store.member]) as beside:
        began = time.monotonic()
        work()
        figures["seconds"] = time.monotonic() - began
        time.sleep(max(0, BESIDE_SECONDS_MIN - figures["seconds"]))
    figures |= {"beside": beside["p99"] / 1e3, "growth": beside["p99"] / alone["p99"]}


def latency_beside_list(setup: ScaleSetup, figures: Figures) -> None:
    store = setup.large_store()
    measure_latency(store, figures, lambda: store.run("list-pods", total=1, revision=store.revision()))


def latency_beside_compaction(setup: ScaleSetup, figures: Figures) -> None:
    store = setup.large_store()
    store.overwrite(store.key_count // 100)
    measure_latency(store, figures, store.compact)


def latency_beside_erasure(setup: ScaleSetup, figures: Figures) -> None:
    store = setup.large_store()
    store.overwrite(COMPACTED_RECORDS)
    store.compact()
    measure_latency(store, figures, lambda: store.require("defrag"))


def sent_snapshot_count(senders: Sequence[Member], ignored_id: int) -> float:
    """The transfers that have ended or are in flight, except those to the member `ignored_id`."""
    pattern = r'^etcd_network_snapshot_send_(?:success|failures|inflights_total)\{To="(\w+)"\} (\S+)'
    samples = [sample for sender in senders for sample in re.findall(pattern, read_metrics(sender), re.MULTILINE)]
    return sum(float(count) for receiver_id, count in samples if int(receiver_id, 16) != ignored_id)


def wiped(setup: ScaleSetup, figures: Figures) -> None:
    """A follower loses its disk, and autopilot lets it join under a new id. It serves reads only once it votes again."""
    setup.folder.mkdir(exist_ok=True)
    secret = setup.folder / "secret"
    secret.write_text(secrets.token_hex(32))
    with setup.empty_store(WIPED_KEYS, "--autopilot", f"--autopilot-secret-file={secret}", member_count=3) as store:
        figures["keys"] = store.key_count
        store.fill(shuffle=True, endpoints=find_leader(setup.kvorumctl, store.cluster).endpoint)
        wait_until_settled(store.cluster.pids)
        leader = find_leader(setup.kvorumctl, store.cluster)
        follower = next(member for member in store.cluster.members if member is not leader)
        others = [member for member in store.cluster.members if member is not follower]
        old_id = int(member_status(setup.kvorumctl, follower)["header"]["member_id"])
        earlier_count = sent_snapshot_count(others, old_id)

        def wait_until_serving() -> None:
            is_serving = False
            while not is_serving:
                time.sleep(0.25)
                is_serving = store.serves(follower)
                figures["begun"] = sent_snapshot_count(others, old_id) - earlier_count

        with steady_puts(store, WIPED_PUTS_PER_SECOND, others) as puts:
            follower.stop(signal.SIGKILL)
            shutil.rmtree(data_dir(follower))
            began = time.monotonic()
            follower.start()
            wait_until_serving()
            figures["seconds"] = time.monotonic() - began
            time.sleep(FOLLOW_SECONDS)
            wait_until_serving()
            others_bytes = min(map(resident_bytes, others))
            figures |= {"snapshots": figures.pop("begun"), "others": others_bytes / 1e6}
            figures["peak"] = peak_bytes(follower) / others_bytes
        figures |= {"rate": puts["rate"], "p99": puts["p99"] / 1e3}
