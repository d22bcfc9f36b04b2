"""kvorum.service: what works under its sandbox, how its errors read, and how it gets along with etcd.service."""

import re
from pathlib import PurePath

from hosts import Host
from ledger import Ledger
from processes import expect, section, wait_for
from services import await_listener, listener, log_of, refuse_start

SETTINGS = "/etc/default/kvorum"


def play() -> None:
    section("The unit: a fresh installation")
    host, ledger = Host("unit"), Ledger()
    host.boot()
    host.install("etcd-client", "kvorum")
    # The test starts the service more often than systemd allows by default.
    host.write("/etc/systemd/system/service.d/no-limit.conf", "[Unit]", "StartLimitIntervalSec=0")
    host.type(f"cp {SETTINGS} /srv/settings; systemctl daemon-reload; systemctl enable --now kvorum")
    ledger.write(host)
    use_logs_and_socket(host)
    survive_hangup(host, ledger)
    name_the_sandbox(host)
    restore_as_root(host, ledger)
    lock_memory(host)

    ledger = Ledger()
    start_beside_etcd(host, ledger)
    boot_with_both_enabled(host, ledger)
    purge_under_member(host)


def configure(host: Host, *settings: str) -> None:
    """Writes the package's settings, and then `settings`."""
    host.write(SETTINGS, host.file("/srv/settings").read_text(), *settings)
    print(f"{host.name}: settings {' '.join(settings)}")


def use_logs_and_socket(host: Host) -> None:
    section("A log file, an audit log and a socket work, and DAEMON_ARGS gives a warning")
    socket = "unix:///run/kvorum/client.sock"
    logs = ["KVORUM_LOG_OUTPUTS=stderr,/var/log/kvorum/member.log", "KVORUM_AUDIT_LOG=/var/log/kvorum/audit.log"]
    urls = [f"KVORUM_LISTEN_CLIENT_URLS={socket},http://127.0.0.1:2379", "KVORUM_ADVERTISE_CLIENT_URLS=http://127.0.0.1:2379"]
    configure(host, *logs, *urls, "DAEMON_ARGS=--debug")
    log = log_of(host, "systemctl restart kvorum")
    expect(re.search(r"(?i)warn.*DAEMON_ARGS", log), f"no warning names DAEMON_ARGS:\n{log}")
    host.type(f"kvorumctl --endpoints {socket} put by-socket yes")
    wait_for("the put in the audit log", lambda: host.succeeds("grep by-socket /var/log/kvorum/audit.log"))
    wait_for("a line in the log file", lambda: host.succeeds("test -s /var/log/kvorum/member.log"))


def survive_hangup(host: Host, ledger: Ledger) -> None:
    section("SIGHUP does not end the member")
    configure(host)
    host.type("systemctl restart kvorum")
    pid = host.unit_property("kvorum", "MainPID")
    host.type("systemctl kill --signal HUP kvorum")
    wait_for("the signal's delivery", lambda: not host.succeeds(f"grep -E '^ShdPnd:.*[13579bdf]$' /proc/{pid}/status"))
    wait_for("a write, or the member's end", lambda: ledger.try_write(host) or not listener(host))
    expect(host.unit_property("kvorum", "MainPID") == pid, "SIGHUP has ended the member")


def name_the_sandbox(host: Host) -> None:
    section("Errors that the unit's sandbox causes name its setting")
    for setting, parent, name, word in (
        ("KVORUM_DATA_DIR", "/var/tmp", "data", "PrivateTmp"),
        ("KVORUM_DATA_DIR", "/tmp", "data", "PrivateTmp"),
        ("KVORUM_DATA_DIR", "/home", "data", "ProtectHome"),
        ("KVORUM_LOG_OUTPUTS", "/etc", "member.log", "ProtectSystem"),
        ("KVORUM_AUDIT_LOG", "/usr", "audit.log", "ProtectSystem"),
    ):
        # Outside of the sandbox, the service's user can write there.
        folder = PurePath(parent, "store")
        host.read(f"install -d -o kvorum -g kvorum {folder}")
        configure(host, f"{setting}={folder / name}")
        refuse_start(host, word)


def restore_as_root(host: Host, ledger: Ledger) -> None:
    section("The service starts after root has restored a backup, and names the files of root")
    configure(host)
    host.type("systemctl start kvorum; kvorumctl snapshot save /srv/backup; systemctl stop kvorum")
    host.type("find /var/lib/kvorum -mindepth 1 -delete; kvorum snapshot restore /srv/backup --data-dir /var/lib/kvorum")
    host.type("systemctl start kvorum")
    ledger.check(host)
    host.type("systemctl stop kvorum")
    file = host.read("find /var/lib/kvorum/member/wal -type f | sort | tail -n 1")
    host.type(f"chown root:root {file}")
    advice = re.search(r"chown [-\w ]+:\w* [-\w/]+", refuse_start(host, file, "chown"))
    expect(advice, "the log has no whole chown command")
    host.type(f"{advice and advice[0]}; systemctl start kvorum")
    ledger.check(host)


def lock_memory(host: Host) -> None:
    section("The member can lock its memory")
    configure(host, "KVORUM_MEMORY_MLOCK=true")
    host.type("systemctl restart kvorum")
    locked = host.type(f"grep VmLck /proc/{host.unit_property('kvorum', 'MainPID')}/status")
    expect(int(locked.split()[1]) > 0, "no memory is locked")


def start_beside_etcd(host: Host, ledger: Ledger) -> None:
    section("An empty start beside etcd needs KVORUM_ALLOW_EMPTY_START")
    configure(host)
    host.type("systemctl stop kvorum; rm -r /var/lib/kvorum")
    host.install("etcd-server")
    await_listener(host, "etcd")
    ledger.write(host)
    host.type("systemctl stop etcd; mv /var/lib/etcd /srv/etcd")
    refuse_start(host, "kvorum replace-etcd")
    host.type("systemctl disable etcd; mv /srv/etcd /var/lib/etcd")
    refuse_start(host, "kvorum replace-etcd")
    configure(host, "KVORUM_ALLOW_EMPTY_START=true")
    host.type("systemctl start kvorum; etcdctl put empty yes; systemctl stop kvorum; rm -r /var/lib/kvorum")


def boot_with_both_enabled(host: Host, ledger: Ledger) -> None:
    section("After a move by hand that leaves etcd enabled, kvorum gets the port in each boot")
    configure(host, f"KVORUM_NAME={host.name}")
    host.type(f"kvorum migrate --from /var/lib/etcd/default --data-dir /var/lib/kvorum --name {host.name}")
    host.type("chown -R kvorum:kvorum /var/lib/kvorum; systemctl enable etcd kvorum; systemctl start kvorum")
    for _ in range(3):
        ledger.write(host)
        host.reboot()
        await_listener(host, "kvorum")
        expect(host.succeeds("journalctl --sync; journalctl -b -u etcd --grep 'address already in use'"), "etcd has not tried")
        ledger.check(host)


def purge_under_member(host: Host) -> None:
    section("A purge of etcd-server deletes data that was converted in place")
    host.type("systemctl disable --now etcd kvorum; chown -R kvorum:kvorum /var/lib/etcd")
    configure(host, f"KVORUM_NAME={host.name}", "KVORUM_DATA_DIR=/var/lib/etcd/default", "KVORUM_IMPORT_ETCD_DATA=true")
    host.type("systemctl start kvorum")
    ledger = Ledger()
    ledger.write(host)
    host.type("dpkg --purge --no-triggers etcd-server")
    expect(not host.file("/var/lib/etcd").exists(), "the purge has left the data")
    wait_for("the finding data-dir-gone", lambda: host.succeeds("(kvorumctl doctor || true) | grep data-dir-gone"))
    host.refused("etcdctl put lost yes", "Error")
    ledger.check(host)
    host.refused("kvorumctl doctor", "data-dir-gone")
