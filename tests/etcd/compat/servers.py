"""Starts and stops members of etcd and of kvorum alike, on free ports of 127.0.0.1.

Both take the same flags under the same names, which is half of what is being compared.
"""

import contextlib
import ctypes
import fcntl
import os
import pathlib
import random
import shutil
import signal
import socket
import subprocess
import tempfile
import time

ROOT = pathlib.Path(__file__).resolve().parents[3]
READY_SECONDS_MAX = 60
STOP_SECONDS_MAX = 20
# For a client's call that is not meant to time out. The defaults are too short for a debug build on busy cores: a login
# must end within the dial timeout of 2 s, and the first one seeds the server's random numbers.
LONG_TIMEOUTS = ("--dial-timeout=25s", "--command-timeout=25s")
PR_SET_PDEATHSIG = 1
LIBC = ctypes.CDLL(None)

# Below the range from which Linux takes the ports of outgoing connections.
PORTS = range(11_000, 32_000)
# The locked file of each port that this process has reserved.
PORT_LOCKS = {}

# A folder with certificates, as `certificates` makes it. If it is set, members and clients speak TLS with each other.
TLS = os.environ.get("COMPAT_TLS")


@contextlib.contextmanager
def with_tls(folder):
    """Clusters and clients that start within this block speak TLS, with the certificates in `folder`. They are made if there
    are none."""
    global TLS
    before, TLS = TLS, str(folder)
    try:
        if not (folder / "client.pem").exists():
            subprocess.run([ROOT / "tests/etcd/compat" / "certificates", folder], check=True, capture_output=True)
        yield
    finally:
        TLS = before


def scheme():
    """The scheme of all URLs."""
    return "https" if TLS else "http"


def fetch_etcd():
    """The folder of the real etcd and its clients, which is named after their version; `fetch-etcd` puts them there."""
    fetched = subprocess.run([ROOT / "tests/etcd/compat" / "fetch-etcd"], stdout=subprocess.PIPE, check=True, text=True)
    return pathlib.Path(fetched.stdout.strip())


def free_ports(count):
    """Ports that are free now. No other test takes them before this process ends or gives them back: those in Rust lock the
    same files."""
    folder = pathlib.Path(tempfile.gettempdir(), f"kvorum-test-ports-{os.getuid()}")
    folder.mkdir(exist_ok=True)
    ports = []
    while len(ports) < count:
        port = random.SystemRandom().choice(PORTS)
        lock = open(folder / str(port), "w")
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            # Another test may have removed the file, with its lock, before it was locked here.
            is_there = os.fstat(lock.fileno()).st_ino == os.stat(lock.name).st_ino
            with socket.socket() as one:
                one.bind(("127.0.0.1", port))
        except OSError:
            is_there = False
        if is_there:
            PORT_LOCKS[port] = lock
            ports.append(port)
        else:
            lock.close()
    return ports


def clean_environment(**more):
    """The environment without settings meant for another etcd or kvorum."""
    prefixes = ("ETCD_", "ETCDCTL_", "KVORUM_", "KVORUMCTL_")
    kept = {key: value for key, value in os.environ.items() if not key.startswith(prefixes)}
    if TLS:
        kept |= {
            "ETCDCTL_CACERT": f"{TLS}/ca.pem",
            "ETCDCTL_CERT": f"{TLS}/client.pem",
            "ETCDCTL_KEY": f"{TLS}/client-key.pem",
        }
    return {**kept, **more}


def tls_flags():
    """The flags that secure the client port and the peer port."""
    if not TLS:
        return []
    files = [("cert-file", "member.pem"), ("key-file", "member-key.pem"), ("trusted-ca-file", "ca.pem")]
    flags = [part for prefix in ("", "peer-") for flag, file in files for part in (f"--{prefix}{flag}", f"{TLS}/{file}")]
    return [*flags, "--client-cert-auth", "--peer-client-cert-auth"]


def die_with_parent():
    """A member must not outlive an interrupted comparison."""
    LIBC.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


class Member:
    """One server process. Its data stays in `folder` between `stop` and `start`."""

    def __init__(self, binary, name, folder, client_port, peer_port, flags):
        self.name = name
        self.folder = folder
        self.endpoint = f"127.0.0.1:{client_port}"
        self.client_url = f"{scheme()}://{self.endpoint}"
        self.peer_url = f"{scheme()}://127.0.0.1:{peer_port}"
        self.argv = [str(binary), *flags]
        self.process = None

    def start(self):
        """Starts the process; its output is appended to a log beside its data."""
        self.folder.mkdir(parents=True, exist_ok=True)
        with open(self.folder / "log", "ab") as log:
            self.process = subprocess.Popen(
                self.argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                env=clean_environment(), preexec_fn=die_with_parent)

    def stop(self, how=signal.SIGTERM):
        """Ends the process and waits for it."""
        if self.process is None:
            return
        if self.process.poll() is None:
            self.process.send_signal(how)
            try:
                self.process.wait(STOP_SECONDS_MAX)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()
        self.process = None

    def log_tail(self):
        """The last lines of the log, for a message."""
        lines = (self.folder / "log").read_text(errors="replace").splitlines()
        return "\n".join(lines[-15:])


class Cluster:
    """Members of one binary. Use with `with`; the data goes when the block ends."""

    def __init__(self, binary, folder, members=1, flags=(), log_level="warn"):
        self.folder = pathlib.Path(folder)
        shutil.rmtree(self.folder, ignore_errors=True)
        self.ports = ports = free_ports(2 * members)
        names = [f"m{number}" for number in range(1, members + 1)]
        peers = ",".join(f"{name}={scheme()}://127.0.0.1:{port}" for name, port in zip(names, ports[members:]))
        self.members = []
        for name, client_port, peer_port in zip(names, ports, ports[members:]):
            home = self.folder / name
            self.members.append(Member(binary, name, home, client_port, peer_port, [
                "--name", name,
                "--data-dir", str(home / "data"),
                "--listen-client-urls", f"{scheme()}://127.0.0.1:{client_port}",
                "--advertise-client-urls", f"{scheme()}://127.0.0.1:{client_port}",
                "--listen-peer-urls", f"{scheme()}://127.0.0.1:{peer_port}",
                "--initial-advertise-peer-urls", f"{scheme()}://127.0.0.1:{peer_port}",
                "--initial-cluster", peers,
                "--log-level", log_level,
                *tls_flags(),
                *flags,
            ]))

    @property
    def endpoints(self):
        """All client endpoints, joined as clients take them."""
        return ",".join(member.endpoint for member in self.members)

    @property
    def pids(self):
        """The process ids of the members that run."""
        return [member.process.pid for member in self.members if member.process]

    def start(self, etcdctl):
        """Starts every member and waits until each answers a linearizable read."""
        for member in self.members:
            member.start()
        for member in self.members:
            self.wait_ready(etcdctl, member)

    def wait_ready(self, etcdctl, member):
        """Waits until `member` answers a linearizable read."""
        deadline = time.monotonic() + READY_SECONDS_MAX
        command = [str(etcdctl), "--endpoints", member.endpoint, "--command-timeout=2s", "get", "ready"]
        while subprocess.run(command, capture_output=True, env=clean_environment()).returncode != 0:
            if member.process.poll() is not None:
                raise SystemExit(f"{member.argv[0]} {member.name} ended early:\n{member.log_tail()}")
            if time.monotonic() > deadline:
                raise SystemExit(f"{member.argv[0]} {member.name} is not ready:\n{member.log_tail()}")
            time.sleep(0.05)

    def stop(self):
        """Ends every member."""
        for member in self.members:
            member.stop()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()
        shutil.rmtree(self.folder, ignore_errors=True)
        for port in self.ports:
            PORT_LOCKS.pop(port).close()
