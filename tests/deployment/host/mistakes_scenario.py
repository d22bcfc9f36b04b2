"""One member with unusual units and mistaken settings: each is handled, or is refused before etcd stops."""

from pathlib import Path

import certificates
from hosts import Host
from ledger import Ledger
from processes import expect, section, wait_for
from services import COMMANDS, expect_only, refuse_without_change, switch

SETTINGS = "/etc/default/kvorum"
ETCD_SETTINGS = "/etc/default/etcd"
UNITS = "/etc/systemd/system"


def play() -> None:
    host, ledger = Host("mistakes"), Ledger()
    host.boot()
    host.install("etcd-server", "etcd-client", "acl", "kvorum")
    ledger.write(host)
    refuse_kvorums_settings(host)
    refuse_units(host)
    refuse_etcds_settings(host)

    section("The only member has no cluster to join")
    host.refused(f"{COMMANDS['kvorum']} --join", "leave out --join")
    expect_only(host, "etcd")

    section("The unit is named by its alias, and backups are shared through a group")
    host.type("install -d -m 2770 -g kvorum /srv/backups")
    host.append(SETTINGS, "KVORUM_BACKUP_URL=file:///srv/backups")
    switch(host, "kvorum", "--unit etcd2")
    ledger.write(host)
    wait_for("a backup", lambda: host.read("find /srv/backups -type f"))
    expect(not host.read("find /srv/backups -type d -not -perm -070"), "the group cannot use a folder of the backups")

    refuse_added_member(host)
    go_back_after_restore(host, ledger)
    keep_linked_unit(host, ledger)


def refuse_with_line(host: Host, path: str, line: str, reason: str) -> None:
    """Expects a refusal while a file has a further line."""
    before = host.file(path).read_text()
    host.append(path, line)
    refuse_without_change(host, COMMANDS["kvorum"], reason)
    host.write(path, before)


def refuse_kvorums_settings(host: Host) -> None:
    section("Settings with which kvorum would be open, would not start, or would use etcd's files")
    host.write("/etc/kvorum.yaml", "data-dir: /var/lib/kvorum")
    refuse_with_line(host, SETTINGS, "KVORUM_CONFIG_FILE=/etc/kvorum.yaml", "would ignore etcd's settings")
    refuse_with_line(host, SETTINGS, "KVORUM_DATA_DIR=/var/lib/etcd/default", "remove that line")
    refuse_with_line(host, SETTINGS, "KVORUM_DATA_DIR=/home", "sandbox")
    refuse_with_line(host, SETTINGS, "KVORUM_DATA_DIR=/usr/local/kvorum", "sandbox")
    host.type("install -d -m 700 -o etcd /srv/etcd")
    refuse_with_line(host, SETTINGS, "KVORUM_WAL_DIR=/srv/etcd/kvorum", "may not enter /srv/etcd")


def refuse_units(host: Host) -> None:
    section("Units that the command would not see, or would stop")
    for lines in (["Environment=KVORUM_WAL_DIR=/srv/wal"], ["ExecStart=", "ExecStart=/usr/bin/kvorum --data-dir /srv/data"]):
        host.write(f"{UNITS}/kvorum.service.d/own.conf", "[Service]", *lines)
        host.type("systemctl daemon-reload")
        refuse_without_change(host, COMMANDS["kvorum"], "a drop-in has changed")
    host.write(f"{UNITS}/bound.service", "[Unit]", "BindsTo=etcd.service", "[Service]", "ExecStart=sleep infinity")
    host.type(f"rm -r {UNITS}/kvorum.service.d; systemctl daemon-reload; systemctl start bound")
    refuse_without_change(host, COMMANDS["kvorum"], "bound.service")
    host.type(f"systemctl stop bound; rm {UNITS}/bound.service; systemctl daemon-reload")


def refuse_etcds_settings(host: Host) -> None:
    section("An etcd with the v2 API, and one that refuses its own certificate from a client")
    before = host.file(ETCD_SETTINGS).read_text()
    certificates.create_authority()
    certificates.install(host, ["root"])
    # Another CA for clients than the one that has signed the member's certificate.
    certificates.create_authority()
    host.write("/etc/etcd/clients.crt", Path("ca.crt").read_text())
    tls = [f"ETCD_{kind}_CLIENT_URLS=https://127.0.0.1:2379" for kind in ("LISTEN", "ADVERTISE")]
    tls += [f"ETCD_CERT_FILE={certificates.FOLDER}/member.crt", f"ETCD_KEY_FILE={certificates.FOLDER}/member.key"]
    tls += ["ETCD_TRUSTED_CA_FILE=/etc/etcd/clients.crt", "ETCD_CLIENT_CERT_AUTH=true"]
    for lines, reason in ((["ETCD_ENABLE_V2=true"], "--enable-v2"), (tls, "--cert")):
        host.write(ETCD_SETTINGS, before, *lines)
        host.type("systemctl reset-failed etcd; systemctl restart etcd")
        refuse_without_change(host, COMMANDS["kvorum"], reason)
    host.write(ETCD_SETTINGS, before)
    host.type("systemctl restart etcd")


def refuse_added_member(host: Host) -> None:
    section("The way back is refused while the cluster has a member without an etcd")
    added = host.read("etcdctl member add other --learner --peer-urls http://127.0.0.1:2").split()[1]
    refuse_without_change(host, COMMANDS["etcd"], "was added after the replacement")
    host.type(f"etcdctl member remove {added}")


def go_back_after_restore(host: Host, ledger: Ledger) -> None:
    section("A restored member has never had a leader, but its data is newer than etcd's")
    host.type("""
        kvorumctl snapshot save /srv/saved.db
        systemctl stop kvorum
        rm -r /var/lib/kvorum/member
        kvorumctl snapshot restore /srv/saved.db --data-dir /var/lib/kvorum --name mistakes \\
            --initial-cluster mistakes=http://localhost:2380
    """)
    switch(host, "etcd")
    ledger.check(host)


def keep_linked_unit(host: Host, ledger: Ledger) -> None:
    section("A linked unit keeps its link")
    host.type("""
        systemctl disable --now etcd
        grep --invert-match Alias= /lib/systemd/system/etcd.service | sed s/%p/etcd/ > /opt/linked.service
        systemctl enable --now /opt/linked.service
    """)
    host.type(f"{COMMANDS['kvorum']} --unit linked")
    ledger.write(host)
    host.type(COMMANDS["etcd"])
    host.type("systemctl is-active linked")
    ledger.check(host)
