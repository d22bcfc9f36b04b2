"""Starts our image without a data directory, on the volumes that etcd's image, Bitnami's and kvorum 0.4.0 leave."""

from pathlib import Path

import images
import podman
from api import Object
from outside import MEMBER, OPEN, expect_refusal, serving
from podman import Container
from processes import attempt, expect, section

URLS = "-e ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 -e ETCD_ADVERTISE_CLIENT_URLS=http://127.0.0.1:2379"
# Makes our image behave as that of 0.4.0.
AS_OLD_IMAGE = "--workdir=/ -e KVORUM_PACKAGING="
ETCD_FAILURE = '"level":"fatal"'


def filled_by_etcd(image: str) -> None:
    # The original, the options, and the command.
    starts = {
        "a volume at /var/lib/etcd": ("etcd", f"{URLS} -v plain:/var/lib/etcd", ""),
        "a name": ("etcd", f"{URLS} -v named:/var/lib/etcd", "etcd --name s1"),
        "a relative data directory": ("etcd", f"{URLS} -v relative:/var/lib/etcd", "etcd --data-dir data"),
        "a volume for the data directory alone": ("bitnami", f"{OPEN} -v inner:/bitnami/etcd/data", ""),
        "an ETCD_DATA_DIR in no volume": ("bitnami", f"{OPEN} -v ignored:/bitnami/etcd -e ETCD_DATA_DIR=/etcd-data", ""),
        "Bitnami's user and a read-only root": ("bitnami", f"{OPEN} --user=1001 --read-only -v user:/bitnami/etcd", ""),
    }
    for title, (original, options, command) in starts.items():
        section(f"Swap the image of a container with {title}")
        keys = fill(f"{options} {images.original(original)} {command}")
        expect_lasting(f"{options} {image} {command}", keys)


def new(image: str) -> None:
    # The volume's mount point, the options, and the data directory in the volume.
    starts = [
        ("/var/lib/etcd", URLS, "default.etcd"),
        ("/var/lib/etcd", f"{URLS} -e ETCD_NAME=s1", "s1.etcd"),
        ("/bitnami/etcd", OPEN, "data"),
        ("/bitnami/etcd", f"{OPEN} --user=1001", "data"),
        ("/bitnami/etcd", f"{OPEN} -e ETCD_DATA_DIR=/etcd-data", "data"),
        ("/bitnami/etcd/data", OPEN, "."),
    ]
    for number, (mount_point, options, data) in enumerate(starts):
        section(f"Start on a new volume at {mount_point}")
        expect_lasting(f"{options} -v new{number}:{mount_point} {image}", [])
        expect((podman.volume(f"new{number}") / data / "member").is_dir(), f"the volume has no {data}/member")


def beside_other_data(image: str) -> None:
    section("Refuse to start empty beside the data of another name")
    first = f"{URLS} -v first:/var/lib/etcd"
    keys = fill(f"{first} -e ETCD_NAME=s1 {images.original('etcd')}")
    expect_untouched(["first"], f"{first} {image}", "/var/lib/etcd/s1.etcd", "KVORUM_ALLOW_EMPTY_START")

    section("Refuse to start empty beside Bitnami's data, whose image ignores ETCD_DATA_DIR")
    second = f"{OPEN} -v second:/bitnami/etcd"
    fill(f"{second} -e ETCD_DATA_DIR=/etcd-data {images.original('bitnami')}")
    for options in ("-v third:/etcd-data -e ETCD_DATA_DIR=/etcd-data", "-e ETCD_DATA_DIR=/bitnami/etcd/etcd-data"):
        expect_untouched(["second"], f"{second} {options} {image}", "/bitnami/etcd/data")

    section("Refuse to choose between two data directories")
    both = f"{first} {second} -e ETCD_NAME=s1"
    expect_untouched(["first", "second"], f"{both} {image}", "/var/lib/etcd/s1.etcd", "/bitnami/etcd/data")

    section("Start empty when told to, and serve the other data when it is named")
    before = podman.fingerprint(podman.volume("first") / "s1.etcd")
    with serving(f"{first} -e KVORUM_ALLOW_EMPTY_START=true {image}") as client:
        client.expect_keys([])
        own_keys = client.write()
    # The member has data now, so it needs the variable no more.
    expect_lasting(f"{first} {image}", own_keys)
    podman.expect_unchanged(podman.volume("first") / "s1.etcd", before)
    expect_lasting(f"{both} -e ETCD_DATA_DIR=/var/lib/etcd/s1.etcd {image}", keys)


def beside_unusable_data(image: str) -> None:
    section("Refuse to start empty beside data of another user")
    options = "-e ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 -v private:/var/lib/postgresql"
    keys = fill(f"{options} {images.original('patroni')} etcd")
    options += f" {URLS} --cap-drop=all"
    expect_untouched(["private"], f"{options} {image}", "/var/lib/postgresql/default.etcd")
    expect_lasting(f"{options} --user=999:999 {image}", keys)

    section("Leave a copy in a volume for backups alone")
    fill(f"{URLS} -v copy:/var/lib/etcd {images.original('etcd')}")
    expect_untouched(["copy"], f"{URLS} -v live:/var/lib/etcd -v copy:/backup {image}", "/backup/default.etcd")
    keys = fill(f"{URLS} -v live:/var/lib/etcd {images.original('etcd')}")
    expect_lasting(f"{URLS} -v live:/var/lib/etcd -v copy:/backup {image}", keys)

    section("Refuse data on which an etcd still runs")
    etcd = Container("etcd")
    etcd.run(f"-v busy:/var/lib/etcd {images.original('etcd')}")
    etcd.await_health()
    expect_refusal(f"{URLS} -v busy:/var/lib/etcd {image}", "an etcd is running")
    etcd.execute("etcdctl put key value")
    etcd.stop()


def at_old_paths(image: str) -> None:
    # 0.4.0 did not see this data, and started empty beside it. What it has stored since is the newer.
    fill(f"{URLS} -v unseen:/var/lib/etcd {images.original('etcd')}")
    before = podman.fingerprint(podman.volume("unseen"))
    Path("old.yml").write_text("data-dir: store\nlisten-client-urls: http://0.0.0.0:2379\nadvertise-client-urls: http://etcd:2379\n")
    starts = {
        "the default data directory": (f"{URLS} -v old-default:/default.kvorum", ""),
        "etcd's name for it": (f"{URLS} -v old-etcd:/s1.etcd", "etcd --name s1 --data-dir s1.etcd"),
        "a relative data directory": (f"{URLS} -v old-relative:/data", "etcd --data-dir data/member1"),
        "a relative configuration file": ("-v old-file:/store -v ./old.yml:/conf/etcd.yml:ro", "etcd --config-file conf/etcd.yml"),
        "a relative log file": (f"{URLS} -v old-logged:/data", "etcd --data-dir /data/member1 --log-outputs data/etcd.log"),
    }
    for title, (options, command) in starts.items():
        section(f"Upgrade a container of 0.4.0 with {title}, beside etcd's data")
        arguments = f"{options} -v unseen:/var/lib/etcd {image} {command}"
        expect_lasting(arguments, fill(f"{AS_OLD_IMAGE} {arguments}"))
        podman.expect_unchanged(podman.volume("unseen"), before)


def back_to_etcd(image: str) -> None:
    # The options, and the data directory in the volume.
    starts = {
        "etcd": (f"{URLS} -v back-etcd:/var/lib/etcd", "default.etcd"),
        "bitnami": (f"{OPEN} -v back-bitnami:/bitnami/etcd", "data"),
    }
    for stage, (options, directory) in starts.items():
        section(f"Swap back to the {stage} image: it fails on converted data, and serves the original once that is in place")
        original = f"{options} {images.original(stage)}"
        keys = fill(original)
        with serving(f"{options} {image}") as client:
            newer_keys = client.write()
        expect_refusal(original, ETCD_FAILURE)
        with serving(f"{options} {image}") as client:
            client.expect_keys(newer_keys)
        data = podman.volume(f"back-{stage}") / directory
        (data / "member").rename(data / "member.kvorum")
        expect_untouched([f"back-{stage}"], f"{options} {image}", "member.etcd")
        (data / "member.etcd").rename(data / "member")
        with serving(original) as client:
            client.expect_keys(keys)

    section("Swap to etcd's image on a volume that ours has begun: it fails")
    options = f"{URLS} -v begun:/var/lib/etcd"
    keys = fill(f"{options} {image}")
    expect_refusal(f"{options} {images.original('etcd')}", ETCD_FAILURE)
    expect_lasting(f"{options} {image}", keys)


def volatile(image: str) -> None:
    places = {
        "the writable layer": ("", True),
        "tmpfs": ("--tmpfs=/var/lib/etcd", True),
        "a volume": ("-v kept:/var/lib/etcd", False),
    }
    for title, (options, is_volatile) in places.items():
        section(f"Ask doctor about data on {title}")
        with serving(f"{URLS} {options} {image}"):
            report = attempt(["podman", "exec", MEMBER.name, "kvorumctl", "doctor"]).stdout
            expect("1 member" in report, f"doctor has not examined the member:\n{report}")
            expect(("data-volatile" in report) == is_volatile, f"doctor is wrong about {title}:\n{report}")


def fill(arguments: str) -> list[Object]:
    """Runs a container, and returns the keys that it has been given."""
    with serving(arguments) as client:
        return client.fill()


def expect_lasting(arguments: str, keys: list[Object]) -> None:
    """A container must serve `keys`, and a second one must also have a write to the first."""
    with serving(arguments) as client:
        client.expect_keys(keys)
        keys = client.write()
    with serving(arguments) as client:
        client.expect_keys(keys)


def expect_untouched(volumes: list[str], arguments: str, *reasons: str) -> None:
    """A container must refuse to start, and leave `volumes` as they are."""
    before = {folder: podman.fingerprint(folder) for folder in map(podman.volume, volumes)}
    expect_refusal(arguments, *reasons)
    for folder, fingerprint in before.items():
        podman.expect_unchanged(folder, fingerprint)
