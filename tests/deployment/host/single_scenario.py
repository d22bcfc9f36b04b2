"""One member: Debian's etcd is replaced, comes back with the new writes, is replaced again, and is purged."""

from hosts import Host
from ledger import Ledger
from processes import expect, section
from services import COMMANDS, expect_only, refuse_start, refuse_without_change, switch

QUOTA_BYTES = 123_456_789
METRICS_URL = "http://127.0.0.1:2381"


def play() -> None:
    section("One member: fill Debian's etcd")
    host, ledger = Host("single"), Ledger()
    host.boot()
    host.install("etcd-server", "etcd-client", "acl", "kvorum")
    host.append("/etc/default/etcd", f'DAEMON_ARGS="--quota-backend-bytes {QUOTA_BYTES}"')
    host.append("/etc/default/etcd", f"ETCD_LISTEN_METRICS_URLS={METRICS_URL}")
    host.type("systemctl restart etcd")
    lease = host.read("etcdctl lease grant 36000").split()[1]
    host.type(f"etcdctl put --lease {lease} leased yes")
    ledger.write(host)

    def check(service: str) -> int:
        """Expects `service` with all data and settings, and returns its revision."""
        expect_only(host, service)
        revision = ledger.check(host)
        expect("leased" in host.read(f"etcdctl lease timetolive --keys {lease}"), "the lease has lost its key")
        quota = host.read(f"curl --silent --fail {METRICS_URL}/metrics | grep ^etcd_server_quota_backend_bytes")
        expect(float(quota.split()[-1]) == QUOTA_BYTES, f"the quota of DAEMON_ARGS is lost: {quota}")
        return revision

    def switch_and_write(service: str, revision: int) -> None:
        switch(host, service)
        expect(check(service) == revision, f"the revision is no longer {revision}")
        ledger.write(host)

    refuse_wrong_beginnings(host)

    section("Replace etcd, and reboot three times")
    switch_and_write("kvorum", check("etcd"))
    expect(not host.read("find /var/lib/kvorum -not -user kvorum"), "files in /var/lib/kvorum have another owner")
    for how in ("off", "cut", "off"):
        host.reboot(how)
        check("kvorum")
        ledger.write(host)
    try_to_start_etcd(host)
    check("kvorum")
    refuse_wrong_returns(host)

    section("Go back, and reboot")
    switch_and_write("etcd", check("kvorum"))
    host.reboot()

    section("Replace etcd again, purge it, and reboot")
    switch_and_write("kvorum", check("etcd"))
    host.type("dpkg --purge --no-triggers etcd-server")
    expect(not host.file("/var/lib/etcd").exists(), "the purge has left etcd's data")
    ledger.write(host)
    host.reboot()
    check("kvorum")


def refuse_wrong_beginnings(host: Host) -> None:
    section("kvorum does not start empty beside etcd, and a plan changes nothing")
    host.type("systemctl enable kvorum")
    refuse_start(host, "kvorum replace-etcd")
    # Now the port is free, and a reboot would give it to kvorum.
    host.type("systemctl stop etcd")
    refuse_start(host, "kvorum replace-etcd")
    refuse_without_change(host, COMMANDS["kvorum"], "etcd.service")
    host.type("systemctl disable kvorum; systemctl start etcd")
    refuse_without_change(host, "kvorum replace-etcd", "--yes")


def try_to_start_etcd(host: Host) -> None:
    section("Nothing starts the replaced etcd, or stops kvorum")
    invocation = host.unit_property("kvorum", "InvocationID")
    unit = ["[Unit]", "Requires=etcd.service", "After=etcd.service", "[Service]", "Type=oneshot", "ExecStart=etcdctl get leased"]
    host.write("/etc/systemd/system/dependent.service", *unit)
    for block in ("systemctl start etcd", "systemctl start dependent", "dpkg --install --no-triggers /media/etcd-server.deb"):
        host.type(block)
        expect_only(host, "kvorum")
    expect(host.unit_property("etcd", "ConditionTimestampMonotonic") != "0", "systemd has not tried to start etcd")
    expect(host.unit_property("etcd", "ExecMainStartTimestampMonotonic") == "0", "etcd has run")
    host.type(COMMANDS["kvorum"])
    expect(host.unit_property("kvorum", "InvocationID") == invocation, "kvorum was restarted")


def refuse_wrong_returns(host: Host) -> None:
    section("The way back needs consent, etcd's tools and kvorum's data")
    refuse_without_change(host, "kvorum replace-etcd back", "--yes")
    host.type("dpkg --remove --no-triggers etcd-client")
    refuse_without_change(host, COMMANDS["etcd"], "etcdctl")
    host.install("etcd-client")
    host.type("systemctl stop kvorum; mv /var/lib/kvorum /srv/kvorum")
    refuse_without_change(host, COMMANDS["etcd"], "/var/lib/kvorum")
    refuse_start(host)
    host.type("rm -r /var/lib/kvorum; mv /srv/kvorum /var/lib/kvorum; systemctl start kvorum")
