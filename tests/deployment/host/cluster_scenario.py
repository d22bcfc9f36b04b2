"""Three members with TLS and users are replaced and go back, in right and wrong orders, while a client on each host writes."""

import certificates
from hosts import Host
from ledger import PREFIX, Ledger
from processes import expect, section, wait_for
from services import COMMANDS, await_listener, expect_only, refuse_without_change, switch

ENDPOINT = "--endpoints https://127.0.0.1:2379"
AS_ROOT = certificates.client_flags("root")
AS_WRITER = certificates.client_flags("writer")
# The password counts for more than the name in the certificate.
AS_ROOT_BY_PASSWORD = f"{AS_WRITER} --user root:secret"
ETCDCTL = f"etcdctl {ENDPOINT} {AS_ROOT}"


class Cluster:
    """The hosts, and the writes that their members have acknowledged."""

    def __init__(self) -> None:
        self.hosts = [Host(name) for name in ("m1", "m2", "m3")]
        self.ledger = Ledger(f"{ENDPOINT} {AS_WRITER}")

    def check(self, service: str) -> None:
        """Expects `service` on all hosts, with all writes and users, and without a fence."""
        for host in self.hosts:
            expect_only(host, service)
            self.ledger.write(host)
            self.ledger.check(host)
            expect(not host.read(f"{ETCDCTL} alarm list"), f"{host.name} has an alarm")
        first = self.hosts[0]
        expect(first.read(f"{ETCDCTL} member list").count(", started, ") == len(self.hosts), "the members have changed")
        first.read(f"etcdctl {ENDPOINT} {AS_ROOT_BY_PASSWORD} get forbidden")
        first.refused(f"etcdctl {ENDPOINT} {AS_WRITER} get forbidden", "permission denied")


def play() -> None:
    cluster = Cluster()
    start_etcd(cluster.hosts)
    with cluster.ledger.writing(cluster.hosts):
        cluster.check("etcd")
        refuse_with_member_down(cluster)
        return_after_first_host(cluster)
        disarm_after_first_host(cluster)
        replace_all(cluster)
        reboot_all(cluster)
        go_back(cluster)
        join(cluster)


def start_etcd(hosts: list[Host]) -> None:
    section("Three members: start Debian's etcd with TLS and users")
    certificates.create_authority()
    members = ",".join(f"{host.name}=https://{host.address}:2380" for host in hosts)
    for host in hosts:
        host.boot()
        host.install("etcd-server", "etcd-client", "acl", "kvorum")
        certificates.install(host, ["root", "writer"])
        client_url, peer_url = (f"https://{host.address}:{port}" for port in (2379, 2380))
        settings = [f"INITIAL_CLUSTER={members}", f"LISTEN_CLIENT_URLS={client_url},https://127.0.0.1:2379"]
        settings += [f"ADVERTISE_CLIENT_URLS={client_url}", f"LISTEN_PEER_URLS={peer_url}"]
        settings += [f"INITIAL_ADVERTISE_PEER_URLS={peer_url}"]
        for side in ("", "PEER_"):
            files = {"CERT": "member.crt", "KEY": "member.key", "TRUSTED_CA": "ca.crt"}
            settings += [f"{side}{kind}_FILE={certificates.FOLDER}/{name}" for kind, name in files.items()]
            settings += [f"{side}CLIENT_CERT_AUTH=true"]
        host.append("/etc/default/etcd", *(f"ETCD_{setting}" for setting in settings))
        host.type("systemctl stop etcd; rm -r /var/lib/etcd/default; systemctl start --no-block etcd")
    wait_for("etcd's quorum", lambda: hosts[0].succeeds(f"{ETCDCTL} endpoint health --cluster"))
    commands = ["role add root", "user add root:secret", "user grant-role root root", "role add writer", "user add writer:other"]
    commands += [f"role grant-permission --prefix writer readwrite {PREFIX}", "user grant-role writer writer", "auth enable"]
    for command in commands:
        hosts[0].read(f"{ETCDCTL} {command}")


def expect_fence(host: Host) -> None:
    """Expects that the quorum of `host` refuses writes."""
    wait_for(f"the fence on {host.name}", lambda: host.succeeds(f"{ETCDCTL} alarm list | grep CORRUPT"))
    host.refused(f"{ETCDCTL} put fenced no", "corrupt cluster")


def await_etcd_process(host: Host) -> None:
    """Waits for an etcd that has no quorum, and so may never report that it is ready."""
    wait_for(f"etcd on {host.name}", lambda: host.succeeds("pgrep --exact etcd"))
    await_listener(host, "etcd")


def refuse_with_member_down(cluster: Cluster) -> None:
    section("The first host is refused while a member is down")
    first, _, third = cluster.hosts
    third.type("systemctl stop etcd")
    cluster.ledger.write(first)
    refuse_without_change(first, f"{COMMANDS['kvorum']} {AS_ROOT}", third.name)
    third.type("systemctl start etcd")
    cluster.check("etcd")


def return_after_first_host(cluster: Cluster) -> None:
    section("The first host fences etcd, and its return lifts the fence")
    first, second, _ = cluster.hosts
    switch(first, "kvorum", AS_ROOT)
    expect_fence(second)
    switch(first, "etcd", AS_ROOT)
    cluster.check("etcd")


def disarm_after_first_host(cluster: Cluster) -> None:
    section("The second host is refused after the fence was disarmed")
    first, second, _ = cluster.hosts
    switch(first, "kvorum", AS_ROOT)
    expect_fence(second)
    second.type(f"{ETCDCTL} alarm disarm")
    cluster.ledger.write(second)
    refuse_without_change(second, f"{COMMANDS['kvorum']} {AS_ROOT}", first.name)
    switch(first, "etcd", AS_ROOT)
    cluster.check("etcd")


def replace_all(cluster: Cluster) -> None:
    section("Replace all, with a reboot of the third host before its turn")
    first, second, third = cluster.hosts
    switch(first, "kvorum", AS_ROOT)
    expect(not cluster.ledger.try_write(first), "one kvorum of three has acknowledged a write")
    switch(second, "kvorum", AS_ROOT_BY_PASSWORD)
    cluster.ledger.write(second)
    cluster.ledger.check(first)
    third.power("off")
    third.power("on")
    await_etcd_process(third)
    expect(not cluster.ledger.try_write(third), "the last etcd has acknowledged a write")
    switch(third, "kvorum", AS_ROOT)
    cluster.check("kvorum")
    for host in cluster.hosts:
        expect(not host.succeeds(f"runuser -u nobody cat {certificates.FOLDER}/member.key"), "every user can read the key")


def reboot_all(cluster: Cluster) -> None:
    section("Reboot all")
    for action in ("off", "on"):
        for host in cluster.hosts:
            host.power(action)
    for host in cluster.hosts:
        host.await_boot()
    cluster.check("kvorum")

    section("After a loss of power, one host boots alone")
    first, *others = cluster.hosts
    for host in cluster.hosts:
        host.power("cut")
    first.boot()
    first.type("systemctl is-active kvorum")
    expect(first.unit_property("kvorum", "NRestarts") == "0", "systemd has restarted the member without a quorum")
    expect(not cluster.ledger.try_write(first), "one kvorum of three has acknowledged a write")
    for host in others:
        host.boot()
    cluster.check("kvorum")


def go_back(cluster: Cluster) -> None:
    section("Go back on all hosts, in another order")
    first, second, third = cluster.hosts
    switch(third, "etcd", AS_ROOT)
    expect_fence(first)
    switch(first, "etcd", AS_ROOT_BY_PASSWORD)
    cluster.ledger.write(first)
    switch(second, "etcd", AS_ROOT)
    cluster.check("etcd")


def join(cluster: Cluster) -> None:
    section("A host whose data lacks the fence is refused, and joins empty")
    first, second, third = cluster.hosts
    third.type("systemctl stop etcd; cp -a /var/lib/etcd/default /srv/outdated; systemctl start etcd")
    cluster.check("etcd")
    switch(first, "kvorum", AS_ROOT)
    switch(second, "kvorum", AS_ROOT)
    third.type("systemctl stop etcd; rm -r /var/lib/etcd/default; mv /srv/outdated /var/lib/etcd/default")
    third.type("systemctl start --no-block etcd")
    await_etcd_process(third)
    third.refused(f"{COMMANDS['kvorum']} {AS_ROOT}", "--join")
    expect_only(third, "etcd")
    switch(third, "kvorum", f"{AS_ROOT} --join")
    cluster.check("kvorum")
    # A quorum now needs the member that has joined.
    first.power("cut")
    cluster.ledger.write(third)
    cluster.ledger.check(second)
