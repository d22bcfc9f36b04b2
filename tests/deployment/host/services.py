"""Checks which service runs on a host, and why one does not start."""

import re

from hosts import Host
from processes import expect, wait_for

OTHER = {"etcd": "kvorum", "kvorum": "etcd"}
# The command after which each service runs.
COMMANDS = {"kvorum": "kvorum replace-etcd --yes", "etcd": "kvorum replace-etcd back --yes"}
BLOCK_FILE = "/etc/systemd/system/etcd.service.d/replaced-by-kvorum.conf"


def listener(host: Host) -> str | None:
    """The name of the program that has the port for clients."""
    found = re.search(r'users:\(\("(\w+)"', host.read("ss --listening --tcp --numeric --processes sport = 2379"))
    return found[1] if found else None


def await_listener(host: Host, service: str) -> None:
    """Waits until a program has the port for clients, and expects that of `service`."""
    wait_for(f"a listener on {host.name}", lambda: listener(host))
    expect(listener(host) == service, f"{listener(host)} has the port on {host.name}, not {service}")


def expect_only(host: Host, service: str) -> None:
    """Expects that `service` has the port and is enabled, and that the other service neither runs nor is enabled."""
    other = OTHER[service]
    await_listener(host, service)
    expect(host.succeeds(f"systemctl is-enabled {service}"), f"{service} is not enabled on {host.name}")
    expect(not host.succeeds(f"systemctl is-enabled {other}"), f"{other} is enabled on {host.name}")
    expect(not host.succeeds(f"pgrep --exact {other}"), f"{other} runs on {host.name}")
    expect(host.file(BLOCK_FILE).exists() == (service == "kvorum"), f"{BLOCK_FILE} does not fit {service} on {host.name}")


def switch(host: Host, service: str, flags: str = "") -> None:
    """Runs `kvorum replace-etcd` in the direction of `service`, which must succeed."""
    host.type(f"{COMMANDS[service]} {flags}".strip())
    expect_only(host, service)


def configuration(host: Host) -> str:
    """All that a command which changes nothing must leave as it is: settings, units, files of kvorum, and processes."""
    return host.read("""
        cat /etc/default/etcd /etc/default/kvorum
        find /etc/systemd/system /var/lib -maxdepth 2 '(' -path '*kvorum*' -o -path '*etcd*' ')' | sort
        getfacl --recursive --skip-base --absolute-names /etc
        systemctl show --property MainPID etcd kvorum
    """)


def refuse_without_change(host: Host, command: str, reason: str) -> None:
    """Runs a command that must fail, print `reason`, and change nothing."""
    before = configuration(host)
    host.refused(command, reason)
    expect(configuration(host) == before, f"`{command}` has changed {host.name}:\n{before}\n---\n{configuration(host)}")


def log_of(host: Host, block: str) -> str:
    """Runs a block, and returns what kvorum.service has logged meanwhile."""
    host.read("journalctl --sync; journalctl --lines 1 --cursor-file /run/cursor")
    host.type(block)
    return host.read("journalctl --sync; journalctl --unit kvorum --output cat --cursor-file /run/cursor; rm /run/cursor")


def refuse_start(host: Host, *words: str) -> str:
    """Expects that kvorum.service fails to start, with all `words` in its log. Returns the log."""
    log = log_of(host, "if systemctl restart kvorum; then exit 1; fi; systemctl stop kvorum")
    host.succeeds("systemctl reset-failed kvorum")
    print(*(line for line in log.splitlines() if line.startswith("kvorum: ")), sep="\n")
    for word in words:
        expect(word in log, f'the log of the failed start lacks "{word}"')
    return log
