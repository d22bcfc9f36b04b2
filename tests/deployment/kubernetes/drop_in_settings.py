"""Starts our image with the variables and files that Bitnami's takes."""

import http.client
import json
import threading
import time
from collections import Counter
from pathlib import Path

import images
from outside import MEMBER, OPEN, Client, expect_refusal, serving
from processes import Server, expect, output, section, wait_for

PASSWORD = "s3cret"
NO_USER = "user name is empty"
CONFIG_FILE = """
name: from-file
data-dir: /bitnami/etcd/data
listen-client-urls: http://0.0.0.0:2379
advertise-client-urls: http://etcd:2379
"""


class AnonymousWriters:
    """Threads that put a key without a user, from before a member starts until `stop`."""

    THREADS = 3
    PAUSE_SECONDS = 0.005
    # "anonymous", in base64.
    REQUEST = json.dumps({"key": "YW5vbnltb3Vz"})

    def __init__(self) -> None:
        self.answers: list[str] = []
        self.ended: list[None] = []
        self.stopping = threading.Event()
        for _ in range(self.THREADS):
            Server.watch(self.write)

    def write(self) -> None:
        while not self.stopping.is_set():
            # No timeout: a request that waits for the start is the likeliest to get through.
            connection = http.client.HTTPConnection("10.0.0.1", 2379)
            try:
                connection.request("POST", "/v3/kv/put", self.REQUEST)
                response = connection.getresponse()
                self.answers.append("accepted" if response.status == 200 else response.read().decode())
            except (OSError, http.client.HTTPException):
                pass
            finally:
                connection.close()
            time.sleep(self.PAUSE_SECONDS)
        self.ended.append(None)

    def stop(self) -> Counter[str]:
        """Ends the threads, and returns all answers."""
        self.stopping.set()
        wait_for("the end of the writers", lambda: len(self.ended) == self.THREADS)
        return Counter(self.answers)


def as_bitnami(image: str) -> None:
    section("Start a server and a client as Bitnami's README does")
    output("podman", "network", "create", "app-tier")
    options = f"--network=app-tier --network-alias=etcd-server {OPEN} -e ETCD_ADVERTISE_CLIENT_URLS=http://etcd-server:2379"
    with serving(f"{options} {image}") as client:
        for program in ("etcdctl", "/opt/bitnami/etcd/bin/etcdctl"):
            command = f"podman run --rm --network=app-tier {OPEN} {image} {program} --endpoints http://etcd-server:2379"
            output(*command.split(), "put", "/message", program)
            expect(client.run("get", "/message", "--print-value-only") == f"{program}\n", f"the write of {program} is missing")
    output("podman", "network", "rm", "app-tier")

    section("Take the name from a variable's file, and from the configuration file")
    Path("name").write_text("from-file\n")
    Path("etcd.yaml").write_text(CONFIG_FILE)
    for options in ("-v ./name:/name:ro -e ETCD_NAME_FILE=/name", "-v ./etcd.yaml:/opt/bitnami/etcd/conf/etcd.yaml:ro"):
        with serving(f"{OPEN} {options} {image}") as client:
            [member] = client.json("member", "list")["members"]
            expect(member["name"] == "from-file", f"the member is {member}")


def with_password(image: str) -> None:
    Path("password").write_text(f"{PASSWORD}\n")
    variable = f"-e ETCD_ROOT_PASSWORD={PASSWORD}"
    file = "-v ./password:/run/secrets/password:ro -e ETCD_ROOT_PASSWORD_FILE=/run/secrets/password"

    section("Without a password, the anonymous writers get through")
    expect(start_among_writers(f"{OPEN} {image}")["accepted"], "no write was accepted")
    MEMBER.stop()

    for title, options in {"a variable": variable, "a file": file, "ALLOW_NONE_AUTHENTICATION": f"{variable} {OPEN}"}.items():
        section(f"Start a new member with a password and {title}")
        start_closed(f"{options} {image}").expect_keys([])
        MEMBER.stop()

    for volume, options, password in (("was-open", OPEN, None), ("was-closed", variable, PASSWORD)):
        section(f"Start with a password on a volume that Bitnami's image has filled with {options}")
        with serving(f"{options} -v {volume}:/bitnami/etcd {images.original('bitnami')}", password) as client:
            keys = client.fill()
        for _ in ("converts", "restarts"):
            start_closed(f"{variable} -v {volume}:/bitnami/etcd {image}").expect_keys(keys)
            MEMBER.stop()

    section("Start with a password on a volume that our image has served without one")
    with serving(f"{OPEN} -v ours:/bitnami/etcd {image}") as client:
        keys = client.fill()
    start_closed(f"{variable} -v ours:/bitnami/etcd {image}").expect_keys(keys)
    MEMBER.stop()


def refusals(image: str) -> None:
    section("Refuse settings that would leave a member open, or empty")
    Path("no-password").touch()
    # The options, and a word of the refusal.
    starts = {
        "-e ALLOW_NONE_AUTHENTICATION=no": "ETCD_ROOT_PASSWORD",
        "-e ALLOW_NONE_AUTHENTICATION=no -e ETCD_ROOT_PASSWORD=": "ETCD_ROOT_PASSWORD",
        "-e ETCD_ROOT_PASSWORD=": "ETCD_ROOT_PASSWORD",
        "-e ETCD_ROOT_PASSWORD_FILE=/run/secrets/absent": "/run/secrets/absent",
        "-v ./no-password:/run/secrets/blank:ro -e ETCD_ROOT_PASSWORD_FILE=/run/secrets/blank": "/run/secrets/blank",
        f"{OPEN} -e ETCD_PASSWORD={PASSWORD}": "ETCD_PASSWORD",
        f"{OPEN} -e ETCD_ENABLE_AUTHENTICATION=true": "ETCD_ENABLE_AUTHENTICATION",
        f"{OPEN} -e ETCD_CFG_CLIENT_CERT_AUTH=true": "ETCD_CFG_",
        f"{OPEN} -e ETCD_START_FROM_SNAPSHOT=yes -v snapshot:/bitnami/etcd": "ETCD_START_FROM_SNAPSHOT",
    }
    for options, reason in starts.items():
        expect_refusal(f"{options} {image}", reason)

    section("Serve existing data in spite of ETCD_START_FROM_SNAPSHOT, as Bitnami's image does")
    options = f"{OPEN} -v snapshot:/bitnami/etcd"
    with serving(f"{options} {image}") as client:
        keys = client.fill()
    with serving(f"{options} -e ETCD_START_FROM_SNAPSHOT=yes {image}") as client:
        client.expect_keys(keys)


def dev(image: str) -> None:
    section("Reach `kvorum dev` through a published port")
    with serving(f"{image} kvorum dev --address 0.0.0.0:2379") as client:
        before = client.keys()
        expect(len(client.write()) == len(before) + 1, "the write is missing")

    section("Refuse a password, which `kvorum dev` would not ask for")
    expect_refusal(f"-e ETCD_ROOT_PASSWORD={PASSWORD} {image} kvorum dev --address 0.0.0.0:2379", "root password")


def start_among_writers(arguments: str) -> Counter[str]:
    """Starts MEMBER while anonymous clients write, and returns their answers."""
    writers = AnonymousWriters()
    # In the test's own network, because packets to a port that is being published get lost.
    MEMBER.run(f"--network=host {arguments}")

    def has_decided() -> bool:
        MEMBER.expect_running()
        return any(answer == "accepted" or NO_USER in answer for answer in writers.answers)

    wait_for("the member to accept or deny a write", has_decided)
    return writers.stop()


def start_closed(arguments: str) -> Client:
    """Starts MEMBER, which must never serve a client without the password. Returns a client that has it."""
    answers = start_among_writers(arguments)
    expect(not answers["accepted"], f"anonymous writes were accepted: {answers}")
    Client().expect_denied(NO_USER)
    Client(password="wrong").expect_denied("authentication failed")
    expect(PASSWORD not in MEMBER.log(), "the log has the password")
    return Client(password=PASSWORD)
