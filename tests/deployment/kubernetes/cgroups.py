"""Makes cgroups beneath those of this process, and shows a cgroup namespace only its own. Knows versions 1 and 2."""

import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from processes import POLL_SECONDS

MOUNT = Path("/sys/fs/cgroup")
IS_V2 = (MOUNT / "cgroup.controllers").exists()
# In version 2, a cgroup whose children have controllers can hold no process. Its processes go into this child.
LEAF = "init"
# A new cgroup competes for the CPU as one process, and a test has about this many busy ones.
PROCESS_COUNT = 8


def hierarchies() -> dict[str, Path]:
    """The folder of this process' cgroup in each hierarchy of version 1, by the option that mounts the hierarchy."""
    lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    return {option: MOUNT / option.removeprefix("name=") / path.lstrip("/") for _, option, path in lines if option}


def own() -> list[Path]:
    """The folders of this process' cgroups."""
    if IS_V2:
        return [MOUNT / Path("/proc/self/cgroup").read_text().partition("0::/")[2].strip()]
    return list(hierarchies().values())


def roots() -> list[Path]:
    """The folders of the topmost cgroups."""
    return [MOUNT] if IS_V2 else [MOUNT / option.removeprefix("name=") for option in hierarchies()]


def create(parents: list[Path], name: str) -> list[Path]:
    """Makes a child of each cgroup, and returns them."""
    for parent in parents:
        (parent / name).mkdir()
        for file in ("cpuset.cpus", "cpuset.mems"):
            if not IS_V2 and (parent / file).exists():
                (parent / name / file).write_text((parent / file).read_text())
    return [parent / name for parent in parents]


def remove(group: Path) -> None:
    """Removes a cgroup with all beneath it, as soon as their killed processes have ended."""
    for child in group.iterdir():
        if child.is_dir():
            remove(child)
    while (group / ("cgroup.threads" if IS_V2 else "tasks")).read_text():
        time.sleep(POLL_SECONDS)
    group.rmdir()


def launcher(groups: list[Path]) -> list[str]:
    """The start of a command line that runs the rest in a cgroup namespace, whose roots are `groups`."""
    script = 'while [ "$1" != -- ]; do echo 0 > "$1/cgroup.procs"; shift; done; exec unshare --cgroup "$@"'
    return ["sh", "-ec", script, "sh", *map(str, groups), "--"]


@contextmanager
def temporary(name: str) -> Iterator[list[Path]]:
    """New children of this process' cgroups, which are removed afterwards."""
    parents = own()
    with ExitStack() as stack:
        if IS_V2 and "memory" not in (parents[0] / "cgroup.subtree_control").read_text():
            if len((parents[0] / "cgroup.procs").read_text().split()) > 1:
                sys.exit(f"the test needs a cgroup to itself: systemd-run --scope --property=Delegate=yes {' '.join(sys.argv)}")
            delegate(parents[0])
            stack.callback(undelegate, parents[0])
        groups = create(parents, name)
        for group in groups:
            stack.callback(remove, group)
            weight = group / ("cpu.weight" if IS_V2 else "cpu.shares")
            if weight.exists():
                weight.write_text(str(PROCESS_COUNT * int(weight.read_text())))
        yield groups


def mount() -> None:
    """Mounts the cgroups of this namespace on a new /sys."""
    if IS_V2:
        subprocess.run(["mount", "-t", "cgroup2", "cgroup2", MOUNT], check=True)
        delegate(MOUNT)
        return
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", MOUNT], check=True)
    for option, folder in hierarchies().items():
        folder.mkdir()
        subprocess.run(["mount", "-t", "cgroup", "-o", option, "cgroup", folder], check=True)
        if "," in option:
            for controller in option.split(","):
                (MOUNT / controller).symlink_to(option)


def delegate(group: Path) -> None:
    """Moves this process out of a cgroup of version 2, where it must be alone, and gives the controllers to the children."""
    (group / LEAF).mkdir()
    (group / LEAF / "cgroup.procs").write_text("0")
    switch_controllers(group, "+")


def undelegate(group: Path) -> None:
    """Reverts `delegate`."""
    switch_controllers(group, "-")
    (group / "cgroup.procs").write_text("0")
    (group / LEAF).rmdir()


def switch_controllers(group: Path, sign: str) -> None:
    names = (group / "cgroup.controllers").read_text().split()
    (group / "cgroup.subtree_control").write_text(" ".join(sign + name for name in names))
