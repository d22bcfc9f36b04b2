"""Stands in for a container engine: a process with its own network, a read-only root, and names from a file. Needs root."""

import itertools
import signal
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from sandbox import system

BRIDGE = "pods"
SUBNET = "10.1.0"
# The file of names is overwritten in place, so that no lookup finds it empty.
HOSTS_BYTES = 8192


class Network:
    """A bridge, and the names of its addresses. No name server is ever asked."""

    def __init__(self) -> None:
        self.numbers = itertools.count(2)
        system("ip", "link", "add", BRIDGE, "up", "type", "bridge")
        system("ip", "address", "add", f"{SUBNET}.1/24", "dev", BRIDGE)
        self.etc = Path("etc").resolve()
        self.etc.mkdir()
        (self.etc / "nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files\n")
        (self.etc / "hosts").touch()
        self.publish([])
        for file in self.etc.iterdir():
            system("mount", "--bind", file, f"/etc/{file.name}")

    def publish(self, names: Iterable[tuple[str, str]]) -> None:
        """Replaces all pairs of address and name."""
        lines = [f"{address} {name}\n" for address, name in [("127.0.0.1", "localhost"), *sorted(names)]]
        with (self.etc / "hosts").open("r+") as hosts:
            hosts.write("".join(lines).ljust(HOSTS_BYTES, "\n"))

    def attach(self) -> tuple[str, str]:
        """Makes a namespace with an address that was never used. Returns both."""
        number = next(self.numbers)
        name, address = f"pod{number}", f"{SUBNET}.{number}"
        system("ip", "netns", "add", name)
        system("ip", "link", "add", name, "up", "master", BRIDGE, "type", "veth", "peer", "name", "eth0", "netns", name)
        system("ip", "-n", name, "address", "add", f"{address}/24", "dev", "eth0")
        for link in ("lo", "eth0"):
            system("ip", "-n", name, "link", "set", link, "up")
        system("ip", "-n", name, "route", "add", "default", "via", f"{SUBNET}.1")
        return name, address


@dataclass
class Mount:
    """A file or folder of the test, at a path in a container."""

    source: Path
    target: str
    is_writable: bool = False


class Container:
    """Has kvorum's programs and the libraries of this machine, and no shell."""

    def __init__(self, network: Network, name: str, ids: tuple[int, int], mounts: Sequence[Mount]) -> None:
        self.log = Path(f"{name}.log")
        self.ids = ids
        self.environment: Mapping[str, str] = {}
        self.process: subprocess.Popen[bytes] | None = None
        self.namespace, self.address = network.attach()
        self.root = Path("roots", self.namespace).resolve()
        self.root.mkdir(parents=True)
        image = [Mount(Path("bin"), "/usr/local/bin"), *(Mount(file, f"/etc/{file.name}") for file in network.etc.iterdir())]
        image += [Mount(Path(path), path) for path in ("/lib", "/lib64", "/usr/lib", "/proc") if Path(path).exists()]
        image += [Mount(Path(path), path, is_writable=True) for path in ("/dev/null", "/dev/urandom")]
        system("mount", "--bind", self.root, self.root)
        for mount in [*image, *mounts]:
            self.mount(mount)
        system("mount", "-o", "remount,bind,ro", self.root)

    def mount(self, mount: Mount) -> None:
        target = self.root / mount.target.lstrip("/")
        target.parent.mkdir(parents=True, exist_ok=True)
        if mount.source.is_dir():
            target.mkdir(exist_ok=True)
        else:
            target.touch()
        system("mount", "--bind", "-o", "rw" if mount.is_writable else "ro", mount.source, target)

    def command(self, arguments: Sequence[str]) -> list[str]:
        """The command line that runs a program inside."""
        variables = [f"{name}={value}" for name, value in {"PATH": "/usr/local/bin", **self.environment}.items()]
        confined = ["/usr/bin/unshare", f"--root={self.root}", f"--setuid={self.ids[0]}", f"--setgid={self.ids[1]}"]
        return ["nsenter", f"--net=/run/netns/{self.namespace}", "env", "-i", *variables, *confined, *arguments]

    def start(self, arguments: Sequence[str]) -> None:
        """Starts the main process. Its output goes to NAME.log."""
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(self.command(arguments), stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        """Ends the main process, if it runs."""
        if self.process:
            self.process.send_signal(how)
            self.process.wait()

    def detach(self) -> None:
        """Takes its address away."""
        system("ip", "link", "delete", self.namespace)
