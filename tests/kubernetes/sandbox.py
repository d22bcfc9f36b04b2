"""Runs a test in network, mount, process and host-name namespaces of its own.

The network has the test's addresses and no way out. The root file system is read-only, except for the test's folder. The test
is process 1, so the kernel ends every server when the test ends.
"""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from processes import Failure

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
# Set only within the namespaces.
FOLDER_VARIABLE = "KUBERNETES_TEST_SANDBOX"
SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def run(test: Callable[[Path], None], addresses: Iterable[str], tools: str = "") -> None:
    """Starts this script again in the namespaces, and there calls `test` with its folder, which stays after a failure.

    `tools` names a script that installs further programs.
    """
    if FOLDER_VARIABLE not in os.environ or os.getpid() != 1:
        sys.exit(enter(tools))
    folder = Path(os.environ[FOLDER_VARIABLE])
    isolate(folder, addresses)
    began = time.monotonic()
    try:
        test(folder)
    except Failure as failure:
        print(f"\nFAILED: {failure}", flush=True)
        # Threads may still wait for a server.
        os._exit(1)
    print(f"\npassed in {time.monotonic() - began:.0f} s", flush=True)
    os._exit(0)


def enter(tools: str) -> int:
    """Runs this script in new namespaces, with the programs under test in PATH. Returns its exit code."""
    etcd = os.environ.get("ETCD_DIR") or fetch(ROOT / "tests/compat/fetch-etcd")
    kubernetes = ":".join(fetch(HERE / script) for script in ("fetch-kubernetes", tools) if script)
    programs = [Path(os.environ.get("KVORUM_DIR", ROOT / "target/debug"), name) for name in ("kvorum", "kvorumctl")]
    for program in programs:
        if not os.access(program, os.X_OK):
            sys.exit(f"{program} is no program: build kvorum, or set KVORUM_DIR")
    folder = Path(tempfile.mkdtemp(prefix="kvorum-kubernetes-"))
    # Copies, because the user of the service may have no access to the repository.
    folder.chmod(0o755)
    os.umask(0o022)
    (folder / "bin").mkdir()
    for program in programs:
        shutil.copy(program, folder / "bin")
    environment = {
        FOLDER_VARIABLE: str(folder),
        "HOME": str(folder),
        "TMPDIR": str(folder),
        "PATH": f"{folder}/bin:{Path(etcd).resolve()}:{kubernetes}:{SYSTEM_PATH}",
    }
    command = ["setpriv", "--pdeathsig=KILL", "unshare", "--net", "--mount", "--uts", "--pid", "--mount-proc", "--kill-child"]
    if os.geteuid() != 0:
        command.append("--map-root-user")
    # kubeadm loads kernel modules if it may.
    command += ["setpriv", "--bounding-set=-sys_module", sys.executable, "-Bu", os.path.abspath(sys.argv[0]), *sys.argv[1:]]
    try:
        code = subprocess.run(command, env=environment, check=False).returncode
    except KeyboardInterrupt:
        code = 128 + signal.SIGINT
    shutil.rmtree(folder if code == 0 else folder / "bin")
    if code != 0:
        print(f"logs and data are in {folder}")
    return code


def fetch(script: Path) -> str:
    """Runs a script that installs programs, and returns their folder."""
    done = subprocess.run([script], stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        sys.exit(done.returncode)
    return done.stdout.strip()


def isolate(folder: Path, addresses: Iterable[str]) -> None:
    """Sets up the namespaces, and makes `folder` the working directory."""
    system("mount", "--bind", folder, folder)
    system("mount", "-o", "remount,bind,ro", "/")
    # Hides the sockets of the machine's systemd and container engine.
    system("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/run")
    os.chdir(folder)
    system("hostname", "cp1")
    system("ip", "link", "set", "lo", "up")
    # kubeadm needs a default route. Both ends of its link are in this namespace.
    system("ip", "link", "add", "eth0", "type", "veth", "peer", "name", "eth1")
    for address in addresses:
        system("ip", "address", "add", f"{address}/24", "dev", "eth0")
    for link in ("eth0", "eth1"):
        system("ip", "link", "set", link, "up")
    system("ip", "route", "add", "default", "via", "10.0.0.254")


def make_writable(folder: Path, paths: Iterable[str]) -> None:
    """Covers each of `paths` with a layer in memory that takes all changes. Needs root."""
    layers = folder / "layers"
    layers.mkdir()
    system("mount", "-t", "tmpfs", "tmpfs", layers)
    for path in paths:
        upper, work = layers / Path(path).name / "upper", layers / Path(path).name / "work"
        upper.mkdir(parents=True)
        work.mkdir()
        system("mount", "-t", "overlay", "-o", f"lowerdir={path},upperdir={upper},workdir={work}", "overlay", path)


def system(*command: str | Path) -> None:
    """Runs a command that must succeed."""
    subprocess.run(command, check=True)
