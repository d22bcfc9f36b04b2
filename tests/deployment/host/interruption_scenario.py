"""One member: `kvorum replace-etcd` is killed at each step of both directions, and then repeated or reversed."""

import itertools
import signal

from hosts import Host
from ledger import Ledger
from processes import expect, section
from services import BLOCK_FILE, COMMANDS, OTHER, expect_only, listener, switch

# Each direction must at least stop, disable, enable and start a unit.
POINT_COUNT_MIN = 8
VALUE_KIB = 512
# A conversion writes a file that is larger than this, and the settings are smaller.
LIMIT_FILE_SIZE = f"ulimit -c 0 -f {VALUE_KIB // 4}"


def play() -> None:
    section("Interruptions: fill Debian's etcd")
    host, ledger = Host("interrupted"), Ledger()
    host.boot()
    host.install("etcd-server", "etcd-client", "kvorum")
    # The test starts the services more often than systemd allows by default.
    host.write("/etc/systemd/system/service.d/no-limit.conf", "[Unit]", "StartLimitIntervalSec=0")
    host.type(f"systemctl daemon-reload; head -c {VALUE_KIB}K /dev/urandom | etcdctl put large")
    ledger.write(host)
    for target in ("kvorum", "etcd"):
        kill_at_each_point(host, ledger, target)
        break_conversion(host, ledger, target)


def kill_at_each_point(host: Host, ledger: Ledger, target: str) -> None:
    """Kills the command that leads to `target` before and after each call of systemctl."""
    for point in itertools.count(1):
        for turn, end in enumerate((OTHER[target], target)):
            section(f"Kill the way to {target} at point {point}, and then go to {end}")
            begin_with(host, OTHER[target])
            host.read(f"echo {point} > /run/kill-at; : > /run/points")
            code, _ = host.show(f"PATH=/media:$PATH {COMMANDS[target]} || exit", {})
            points = host.read("cat /run/points").splitlines()
            if len(points) < point:
                expect(code == 0, f"the command ended with {code}, and was not killed")
                expect(len(points) >= POINT_COUNT_MIN, f"the test sees too few steps: {points}")
                return
            expect(code == 128 + signal.SIGKILL, f"the command ended with {code}, and was to be killed {points[-1]}")
            print(f"killed {points[-1]}")
            recover(host, ledger, end, reboots=(point + turn) % 2 == 0)


def break_conversion(host: Host, ledger: Ledger, target: str) -> None:
    """Ends the command while it writes the converted data, by a limit on the size of files."""
    source = OTHER[target]
    for end in (source, target):
        section(f"Kill the way to {target} during the conversion, and then go to {end}")
        begin_with(host, source)
        code, _ = host.show(f"{LIMIT_FILE_SIZE}; {COMMANDS[target]} || exit", {})
        expect(code == 128 + signal.SIGXFSZ, f"the command ended with {code}, and was to be killed")
        recover(host, ledger, end, reboots=end == target)

    section(f"A failed conversion to {target} starts {source} again")
    begin_with(host, source)
    host.refused(f"trap '' XFSZ; {LIMIT_FILE_SIZE}; {COMMANDS[target]}", "File too large")
    expect_only(host, source)
    ledger.check(host)
    ledger.write(host)
    switch(host, target)
    ledger.check(host)


def begin_with(host: Host, service: str) -> None:
    if listener(host) != service:
        host.read(COMMANDS[service])
    expect_only(host, service)


def recover(host: Host, ledger: Ledger, end: str, reboots: bool) -> None:
    """Goes on after an interruption, until `end` serves. A service that runs meanwhile must have all writes, and gets more."""
    use_any_service(host, ledger)
    if reboots:
        host.reboot("cut")
        use_any_service(host, ledger)
    if end == "kvorum":
        finish_way_back(host)
    switch(host, end)
    ledger.check(host)
    ledger.write(host)


def finish_way_back(host: Host) -> None:
    """Expects a refusal between the restore of etcd's data and the start of etcd, and takes the step that it names."""
    is_starting = host.unit_property("etcd", "Job") or host.unit_property("etcd", "ActiveState") != "inactive"
    if host.succeeds(f"grep Stage=Restored {BLOCK_FILE}"):
        host.refused(COMMANDS["kvorum"], "kvorum replace-etcd back")
        switch(host, "etcd")
    elif not host.file(BLOCK_FILE).exists() and not is_starting:
        host.refused(COMMANDS["kvorum"], "systemctl start")
        host.type("systemctl start etcd")


def use_any_service(host: Host, ledger: Ledger) -> None:
    if listener(host):
        ledger.check(host)
        ledger.write(host)
