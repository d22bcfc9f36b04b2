"""Runs `kvorumctl bench` against members of either server, and says what they run on."""

import json
import os
import pathlib
import platform
import subprocess
import sys
import time

from servers import clean_environment

VALUE_BYTES = 256
KEY_SPACE = 100_000


class Load:
    """Runs `kvorumctl bench` and reads its one JSON object."""

    def __init__(self, kvorumctl, seconds):
        self.kvorumctl = kvorumctl
        self.seconds = seconds

    def run(self, cluster, operation, clients, connections, *more, may_fail=False):
        """The figures of one run of `operation` against all members of `cluster`. One that fails has none, and one that
        finds watchers badly served has some all the same: with `may_fail` these are for the caller to judge."""
        flags = ["--clients", clients, "--conns", connections, "--val-size", VALUE_BYTES, *more]
        if "--key-space-size" not in more:
            flags += ["--key-space-size", KEY_SPACE]
        if "--total" not in more:
            flags += ["--duration", f"{self.seconds}s"]
        return self.bench(cluster, operation, flags, may_fail)

    def find_nodes(self, cluster, first, seconds_max):
        """The search for the most Kubernetes nodes that `cluster` carries, beginning with `first`. If it carries none, the
        number is 0."""
        flags = ["--search", "--nodes", first, "--search-time", f"{seconds_max}s"]
        return self.bench(cluster, "kubernetes", flags, may_fail=True)["search"]

    def bench(self, cluster, operation, flags, may_fail):
        """Runs `kvorumctl bench` with these flags and reads its one JSON object."""
        command = [str(self.kvorumctl), "--endpoints", cluster.endpoints, "-w", "json", "bench", operation,
                   "--pids", ",".join(map(str, cluster.pids)), *map(str, flags)]
        done = subprocess.run(command, capture_output=True, text=True, env=clean_environment())
        if not done.stdout.startswith("{") or (done.returncode != 0 and not may_fail):
            raise SystemExit(f"{' '.join(command)}\n{done.stdout}{done.stderr}")
        figures = json.loads(done.stdout)
        if figures["error_count"]:
            print(f"  {figures['error_count']} errors in {' '.join([operation, *map(str, flags)])}: {figures['errors']}",
                  file=sys.stderr)
        return figures


def resident_mb(pids):
    """What the processes hold in memory, in MB."""
    total_kib = 0
    for pid in pids:
        status = pathlib.Path(f"/proc/{pid}/status").read_text()
        total_kib += next(int(line.split()[1]) for line in status.splitlines() if line.startswith("VmRSS:"))
    return total_kib * 1024 / 1e6


def cpu_seconds(pids):
    """What the processes have used of the processors so far."""
    # The id of a process's clock, as clock_getcpuclockid(3) makes it. /proc counts in steps of 10 ms only.
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def written_bytes(folder):
    """What has been written so far to the disk that holds `folder`, with what waited in the kernel's cache. It counts for the
    whole machine: the kernel's count for a process has whole pages of its cache, of which only a part may be written."""
    os.sync()
    device = os.stat(folder).st_dev
    counters = pathlib.Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    if not counters.exists():
        raise SystemExit(f"{folder} is on no disk of its own, so nobody counts its writes: name another with --folder")
    sectors = int(counters.read_text().split()[6])
    return sectors * 512


def wait_until_idle(pids, seconds_max=300):
    """Returns once the processes have done next to nothing for two seconds; what they were told to do may go on long after
    the answer."""
    end = time.monotonic() + seconds_max
    while time.monotonic() < end:
        before = cpu_seconds(pids)
        time.sleep(2)
        if cpu_seconds(pids) - before < 0.05 * len(pids):
            return
    raise SystemExit(f"the servers are still busy after {seconds_max} s")


def describe_machine():
    """What the figures were measured on, in a line."""
    memory_gib = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    names = [line.split(":")[1].strip() for line in pathlib.Path("/proc/cpuinfo").read_text().splitlines()
             if line.startswith("model name")]
    return (f"{os.cpu_count()} cores ({names[0] if names else platform.machine()}), {memory_gib:.0f} GiB, "
            f"Linux {platform.release()}")
