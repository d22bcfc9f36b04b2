"""Gives a mount namespace its own view of all that a container runtime or a kubelet changes, so that the machine stays as it is."""

import os
import socket
import stat
from pathlib import Path

import cgroups
from processes import output

# The kubelet sets these for the whole machine, and ends if it cannot. It gets plain files in their place.
KUBELET_SYSCTLS = [
    "vm/overcommit_memory",
    "vm/panic_on_oom",
    "kernel/panic",
    "kernel/panic_on_oops",
    "kernel/keys/root_maxkeys",
    "kernel/keys/root_maxbytes",
]
# The minor numbers of the memory devices. The kernel's log, which the kubelet opens, is another /dev/null.
DEVICES = {"null": 3, "zero": 5, "full": 7, "random": 8, "urandom": 9, "kmsg": 3}


def cover_system(disk: Path, runtimes: Path) -> None:
    """Lays the unpacked packages in `runtimes` over /usr and /etc, and replaces /dev. Changes go to `disk`."""
    for name in ("usr", "etc"):
        upper = disk / name
        work = disk / f"{name}.work"
        upper.mkdir(parents=True)
        work.mkdir()
        mount("-t", "overlay", "-o", f"lowerdir={runtimes / name}:/{name},upperdir={upper},workdir={work}", "overlay", f"/{name}")
    replace(Path("/etc/hosts"), f"127.0.0.1 localhost {socket.gethostname()}\n")
    replace(Path("/etc/resolv.conf"), "nameserver 127.0.0.1\n")
    replace(Path("/etc/machine-id"), f"{os.urandom(16).hex()}\n")
    mount("-t", "tmpfs", "-o", "mode=755", "tmpfs", "/dev")
    for name, minor in DEVICES.items():
        os.mknod(f"/dev/{name}", stat.S_IFCHR, os.makedev(1, minor))
        os.chmod(f"/dev/{name}", 0o666)
    mount("--mkdir", "-t", "tmpfs", "tmpfs", "/dev/shm")
    mount("--mkdir", "-t", "devpts", "-o", "newinstance,ptmxmode=666", "devpts", "/dev/pts")
    for name, target in {"ptmx": "pts/ptmx", "fd": "/proc/self/fd", "stdin": "fd/0", "stdout": "fd/1", "stderr": "fd/2"}.items():
        Path("/dev", name).symlink_to(target)


def become_host(disk: Path) -> None:
    """Prepares new mount, network and cgroup namespaces for containers. State goes to `disk`, and global settings are read-only."""
    for path in ("var/lib", "var/log", "var/cache"):
        (disk / path).mkdir(parents=True, exist_ok=True)
        mount("--bind", disk / path, f"/{path}")
    mount("-t", "tmpfs", "-o", "mode=755", "tmpfs", "/run")
    output("umount", "--lazy", "/sys")
    mount("-t", "sysfs", "-o", "ro", "sysfs", "/sys")
    cgroups.mount()
    # The settings below net/ belong to the network namespace.
    mount("--bind", "/proc/sys/net", "/proc/sys/net")
    mount("--rbind", "/proc/sys", "/proc/sys")
    mount("-o", "remount,bind,ro", "/proc/sys")
    for name in KUBELET_SYSCTLS:
        copy = Path("/run/sysctls", name)
        replace(copy, Path("/proc/sys", name).read_text())
        mount("--bind", copy, f"/proc/sys/{name}")
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    # `unshare` has made all mounts private, so they are shared with containers only.
    mount("--make-rshared", "/")


def replace(file: Path, text: str) -> None:
    """Writes a file, also in the place of a link or in a new folder."""
    file.parent.mkdir(parents=True, exist_ok=True)
    file.unlink(missing_ok=True)
    file.write_text(text)


def mount(*arguments: str | Path) -> None:
    output("mount", "--no-mtab", *map(str, arguments))
