"""Hosts that boot a real systemd, on overlays of this machine's /usr and /etc. They share a network that has no way out."""

import os
import shutil
from pathlib import Path
from typing import ClassVar

from launch import CGROUP_VARIABLE, PROGRAMS
from page import Shell
from processes import attempt, expect, output, wait_for
from views import mount, replace

BRIDGE = "hosts"
NETWORK = "10.0.1"
# The machine's own services would only cost time.
MASKED_UNITS = ["console-getty.service", "timers.target"]


def create_network() -> None:
    """Makes the bridge between the hosts and the test."""
    output("ip", "link", "add", BRIDGE, "up", "type", "bridge")
    output("ip", "address", "add", f"{NETWORK}.254/24", "dev", BRIDGE)


class Host(Shell):
    """A host that is off at first. `type` and `refused` run their blocks in it, as root."""

    all: ClassVar[list["Host"]] = []

    def __init__(self, name: str) -> None:
        super().__init__("")
        Host.all.append(self)
        self.name = name
        self.address = f"{NETWORK}.{len(Host.all)}"
        self.disk = Path("hosts", name, "disk").resolve()
        Path(os.environ[CGROUP_VARIABLE], name).mkdir()
        self._create_disk()
        self._connect()

    def command(self, block: str, **variables: str) -> list[str]:
        return ["on", self.name, *super().command(block, **variables)]

    def show(self, block: str, variables: dict[str, str]) -> tuple[int, str]:
        print(self.name, end=" ")
        return super().show(block, variables)

    def read(self, block: str) -> str:
        """Runs a block that must succeed, and returns its output without printing it."""
        return output(*self.command(block)).strip()

    def succeeds(self, block: str) -> bool:
        """Runs a block that may fail, and prints nothing."""
        return attempt(self.command(block)).returncode == 0

    def file(self, path: str) -> Path:
        """A file on the host's disk, as the test sees it."""
        return self.disk / path.lstrip("/")

    def write(self, path: str, *lines: str) -> None:
        """Replaces a file on the host's disk."""
        replace(self.file(path), "".join(f"{line}\n" for line in lines))

    def append(self, path: str, *lines: str) -> None:
        """Adds lines to a file on the host's disk."""
        self.write(path, self.file(path).read_text().rstrip("\n"), *lines)

    def install(self, *packages: str) -> None:
        """Installs packages from /media. kvorum's has stand-ins, which dpkg puts beside the real programs."""
        if "kvorum" in packages:
            for name in PROGRAMS:
                self.read(f"dpkg-divert --local --no-rename --add /usr/bin/{name}")
        print(f"{self.name}: installing {', '.join(packages)}")
        self.read(f"dpkg --install --no-triggers {' '.join(f'/media/{name}.deb' for name in packages)}")

    def power(self, action: str) -> None:
        """Runs bin/power."""
        print(f"{self.name}: power {action}")
        output("power", self.name, action)

    def boot(self) -> None:
        self.power("on")
        self.await_boot()

    def await_boot(self) -> None:
        """Waits until systemd has reached multi-user.target."""
        wait_for(f"multi-user.target on {self.name}", lambda: self.succeeds("systemctl is-active multi-user.target"))

    def reboot(self, how: str = "off") -> None:
        """Boots again after the action `how` of bin/power."""
        before = self.read("cat /proc/sys/kernel/random/boot_id")
        self.power(how)
        self.boot()
        expect(self.read("cat /proc/sys/kernel/random/boot_id") != before, f"{self.name} has not rebooted")

    def unit_property(self, unit: str, name: str) -> str:
        """A property of a unit, as `systemctl show` prints it."""
        return self.read(f"systemctl show --value --property {name} {unit}")

    def journal(self, *options: str) -> str:
        """The journal of all boots. The host may be off."""
        return attempt(["journalctl", "--no-pager", f"--directory={self.file('/var/log/journal')}", *options]).stdout

    def _create_disk(self) -> None:
        for name in ("home", "media", "opt", "root", "srv", "var/cache", "var/log/journal", "var/tmp"):
            self.file(name).mkdir(parents=True)
        self.file("var/tmp").chmod(0o1777)
        for name in ("bin", "sbin", "lib", "lib64"):
            self.file(name).symlink_to(f"usr/{name}")
        for path, lower in {"usr": f"{Path.cwd()}/programs:/usr", "etc": "/etc", "var/lib/dpkg": "/var/lib/dpkg"}.items():
            upper, work = (self.disk.parent / kind / path for kind in ("upper", "work"))
            upper.mkdir(parents=True)
            work.mkdir(parents=True)
            mount("--mkdir", "-t", "overlay", "-o", f"lowerdir={lower},upperdir={upper},workdir={work}", "overlay", self.file(path))
        self.write("/etc/hostname", self.name)
        self.write("/etc/hosts", f"127.0.0.1 localhost {self.name}")
        self.write("/etc/machine-id", os.urandom(16).hex())
        for name in ("fstab", "crypttab", "resolv.conf"):
            self.write(f"/etc/{name}")
        # Images for containers have this file, with which no package starts its service.
        self.file("/usr/sbin/policy-rc.d").unlink(missing_ok=True)
        for folder in (self.file("/etc/systemd/system"), *self.file("/etc").glob("rc?.d")):
            shutil.rmtree(folder)
            folder.mkdir()
        for unit in MASKED_UNITS:
            self.file(f"/etc/systemd/system/{unit}").symlink_to("/dev/null")

    def _connect(self) -> None:
        output("ip", "netns", "add", self.name)
        port = f"port{len(Host.all)}"
        output("ip", "link", "add", port, "up", "master", BRIDGE, "type", "veth", "peer", "eth0", "netns", self.name)
        output("ip", "-netns", self.name, "address", "add", f"{self.address}/24", "dev", "eth0")
        for link in ("lo", "eth0"):
            output("ip", "-netns", self.name, "link", "set", link, "up")
