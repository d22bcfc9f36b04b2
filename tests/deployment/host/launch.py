"""Prepares the test's folder and cgroup, and starts the test in the namespaces of tests/deployment/kubernetes/sandbox.py.

The folder holds:

    programs/    kvorum and kvorumctl, a layer of each host's /usr
    media/       the Debian packages and the scripts of media/, which each host sees as /media
    hosts/NAME/  a host's disk and console.log
"""

import os
import shutil
import sys
import tempfile
import time
from pathlib import Path

import sandbox
from processes import POLL_SECONDS, output

HERE = Path(__file__).resolve().parent
# The scripts in bin/ read these too.
CGROUP_VARIABLE = "HOST_TEST_CGROUP"
PACKAGES_VARIABLE = "HOST_TEST_PACKAGES"
PROGRAMS = ["kvorum", "kvorumctl"]
# packaging/deb wants these files, and no test reads them.
EXTRAS = ["bash/kvorum", "bash/kvorumctl", "fish/kvorumctl.fish", "zsh/_kvorumctl", "man/kvorum.1", "man/kvorumctl.1"]
EXTRAS += ["third-party.txt"]


def launch() -> int:
    """Runs this script again in the namespaces, and returns its exit code. Only the journals of failed scenarios stay."""
    programs = Path(os.environ.get("KVORUM_DIR", sandbox.ROOT / "target/debug"))
    check_machine(programs)
    cgroup_parent = own_cgroup()
    packages = Path(sandbox.fetch(HERE / "fetch-packages"))
    os.umask(0o022)
    folder = Path(tempfile.mkdtemp(prefix="kvorum-host-"))
    fill(folder, programs, packages)
    cgroup = cgroup_parent / folder.name
    environment = dict.fromkeys((sandbox.FOLDER_VARIABLE, "HOME", "TMPDIR"), str(folder)) | {
        CGROUP_VARIABLE: str(cgroup),
        PACKAGES_VARIABLE: str(packages),
        "PATH": f"{HERE}/bin:{sandbox.SYSTEM_PATH}",
        "PYTHONUNBUFFERED": "1",
        "PYTHONDONTWRITEBYTECODE": "1",
    }
    cgroup.mkdir()
    try:
        code = sandbox.supervise(folder, environment, has_containers=False)
    finally:
        remove_cgroup(cgroup)
    logs = list(folder.glob("*.journal"))
    for entry in set(folder.iterdir()) - set(logs):
        output("rm", "-rf", "--one-file-system", str(entry))
    if logs:
        print(f"the journals of the hosts are in {folder}")
    else:
        folder.rmdir()
    return code


def check_machine(programs: Path) -> None:
    """Ends the test if it cannot run here."""
    if os.geteuid() != 0:
        sys.exit(f"{sys.argv[0]} needs root, to boot hosts")
    for name in PROGRAMS:
        if not os.access(programs / name, os.X_OK):
            sys.exit(f"{programs / name} is no program: build kvorum, or set KVORUM_DIR")
    if not Path("/usr/lib/systemd/systemd").exists():
        sys.exit("the hosts boot this machine's systemd, and it has none")
    for name in ("etcd", "kvorum"):
        if Path("/etc/default", name).exists():
            sys.exit(f"the hosts begin as copies of this machine, which must not have a package of {name}")


def own_cgroup() -> Path:
    """The folder of this process' cgroup of version 2. The hosts need no controller in it."""
    for mount in (Path("/sys/fs/cgroup"), Path("/sys/fs/cgroup/unified")):
        if (mount / "cgroup.controllers").exists():
            return mount / Path("/proc/self/cgroup").read_text().rpartition("0::/")[2].strip()
    sys.exit("the hosts need cgroups of version 2, and none are mounted")


def remove_cgroup(cgroup: Path) -> None:
    """Removes a cgroup with all beneath it, as soon as their killed processes have ended."""
    while "populated 1" in (cgroup / "cgroup.events").read_text():
        time.sleep(POLL_SECONDS)
    output("find", str(cgroup), "-depth", "-type", "d", "-delete")


def fill(folder: Path, programs: Path, packages: Path) -> None:
    """Puts the programs and the packages into the test's folder."""
    for name in ("programs/bin", "hosts", "stand-ins"):
        (folder / name).mkdir(parents=True)
    shutil.copytree(HERE / "media", folder / "media")
    for name in PROGRAMS:
        output("strip", "-o", str(folder / "programs/bin" / name), str(programs / name))
        # xz would take minutes for the real programs.
        shutil.copy("/usr/bin/true", folder / "stand-ins" / name)
    for name in EXTRAS:
        (folder / "extras" / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / "extras" / name).touch()
    places = [str(folder / name) for name in ("stand-ins", "extras", "media")]
    built = output(sys.executable, "-B", str(sandbox.ROOT / "packaging/deb"), *places)
    Path(built.strip()).rename(folder / "media/kvorum.deb")
    for package in packages.glob("*.deb"):
        shutil.copy(package, folder / "media")
