"""Swaps only the image in the Compose files of other projects, after a real etcd has filled their volumes."""

from pathlib import Path

import compose
import images
import podman
from api import Object
from compose import Project
from outside import Client
from processes import expect, section

PATRONI_MEMBERS = ("etcd1", "etcd2", "etcd3")


def apisix(image: str) -> None:
    section("Swap Bitnami's image in APISIX's Compose file")
    with compose.project("apisix", images.DROP_IN / "apisix.yaml") as project:
        keys = swap(project, images.original("bitnami"), image, "etcd")
        Client().expect_keys(keys)
        expect_converted(podman.volume("apisix_data") / "data")
        project.run(image, "down", "--volumes")


def milvus(image: str) -> None:
    section("Swap etcd's image in Milvus' Compose file")
    with compose.project("milvus", images.DROP_IN / "milvus.yaml") as project:
        swap(project, images.original("etcd"), image, "etcd")
        project.await_checks(image, "etcd")
        expect_converted(Path("milvus/etcd"))
        project.run(image, "down")


def patroni(image: str) -> None:
    section("Swap the image of Patroni's three members, one at a time: refused")
    original = images.original("patroni")
    with compose.project("patroni", images.DROP_IN / "patroni.yaml") as project:
        clients = start(project, original, *PATRONI_MEMBERS)
        clients[0].fill()
        project.run(original, "stop", "etcd3")
        before = podman.fingerprint(podman.volume("patroni_etcd3"))
        project.run(image, "up", "--detach", "etcd3")
        project.container("etcd3").expect_refusal("the member at http://etcd", ":2380 still runs etcd")
        # The member has locked its directory before it asked its peers.
        (podman.volume("patroni_etcd3") / "etcd3.etcd" / "LOCK").unlink()
        podman.expect_unchanged(podman.volume("patroni_etcd3"), before)
        keys = clients[0].write()
        start(project, original, *PATRONI_MEMBERS)[2].expect_keys(keys)

        section("Swap the image of all three")
        swap(project, original, image, *PATRONI_MEMBERS)
        for member in PATRONI_MEMBERS:
            expect_converted(podman.volume(f"patroni_{member}") / f"{member}.etcd")
        # Patroni takes its endpoints from this list.
        urls = sorted(url for member in clients[0].json("member", "list")["members"] for url in member["clientURLs"])
        expect(urls == [f"http://{member}:2379" for member in PATRONI_MEMBERS], f"the members advertise {urls}")
        project.run(image, "down", "--volumes")


def swap(project: Project, original: str, image: str, *services: str) -> list[Object]:
    """Fills `original`, swaps it for `image`, writes, and creates the containers anew. Returns the keys."""
    clients = start(project, original, *services)
    keys = clients[0].fill()
    # A read through each member, so that all have the last write when they stop.
    for client in clients:
        client.expect_keys(keys)
    for client in start(project, image, *services):
        client.expect_keys(keys)
    keys = clients[-1].write()
    project.run(image, "down")
    for client in start(project, image, *services):
        client.expect_keys(keys)
    return keys


def start(project: Project, image: str, *services: str) -> list[Client]:
    """Runs `up`, and waits for the services. Returns a client for each, in the project's network."""
    project.run(image, "up", "--detach")
    clients = [Client(f"{service}:2379", network=project.network) for service in services]
    for client in clients:
        client.await_service(*map(project.container, services))
    return clients


def expect_converted(data: Path) -> None:
    expect((data / "member.etcd/snap/db").is_file(), f"{data} has no member.etcd with etcd's database")
