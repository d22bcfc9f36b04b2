"""Runs a test in network, mount, process and host-name namespaces of its own.

The network has the test's addresses and no way out. The root file system is read-only, except for the test's folder. The test
is process 1, so the kernel ends every server when the test ends. A test with containers also uses cgroups.py and views.py.

While a test runs, `FOLDER/enter [COMMAND]` runs a shell or a command in its namespaces.

KUBERNETES_DIR names a folder with programs of another Kubernetes. Those that it lacks come from `fetch-kubernetes`.
"""

import argparse
import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import ExitStack
from pathlib import Path

import cgroups
import views
from processes import Failure

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
# Set only within the namespaces.
FOLDER_VARIABLE = "KUBERNETES_TEST_SANDBOX"
RUNTIMES_VARIABLE = "KUBERNETES_TEST_RUNTIMES"
SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
NAMESPACES = ["--net", "--mount", "--uts", "--ipc"]
# kubeadm and the runtimes load kernel modules if they may.
WITHOUT_MODULES = ["setpriv", "--bounding-set=-sys_module"]
# Programs and images, which explain no failure.
BULKY_FOLDERS = ["bin", "images", "host/var/lib/containerd", "nodes/*/var/lib/containerd"]


def parse_scenarios(parser: argparse.ArgumentParser, names: Collection[str]) -> argparse.Namespace:
    """Parses the command line, with the further arguments `scenarios` and `hold`."""
    parser.add_argument("scenarios", nargs="*", help=f"of {', '.join(names)}; by default all, or none with --hold")
    parser.add_argument("--hold", action="store_true", help="keep all running afterwards, also after a failure")
    arguments = parser.parse_intermixed_args()
    if unknown := set(arguments.scenarios) - set(names):
        parser.error(f"no such scenario: {', '.join(sorted(unknown))}")
    if not arguments.scenarios and not arguments.hold:
        arguments.scenarios = list(names)
    return arguments


def run(
    test: Callable[[Path], None],
    addresses: Iterable[str],
    tools: Sequence[str] = ("fetch-kubernetes",),
    *,
    programs: Sequence[str] = ("kvorum", "kvorumctl"),
    has_containers: bool = False,
    holds: bool = False,
) -> None:
    """Starts this script again in the namespaces, and there calls `test` with its folder, which stays after a failure.

    `tools` are scripts that install programs, and `programs` come from KVORUM_DIR. With `holds`, all keeps running after the test,
    until SIGINT or SIGTERM. A script that is started by `enter` uses the namespaces as they are.
    """
    if FOLDER_VARIABLE not in os.environ:
        sys.exit(launch(tools, programs, has_containers))
    folder = Path(os.environ[FOLDER_VARIABLE])
    began = time.monotonic()
    code = 1
    try:
        if os.getpid() == 1:
            isolate(folder, addresses, has_containers)
        os.chdir(folder)
        test(folder)
        print(f"\npassed in {time.monotonic() - began:.0f} s")
        code = 0
    except Failure as failure:
        print(f"\nFAILED: {failure}")
    except Exception:  # noqa: BLE001
        traceback.print_exc()
    if holds:
        print(f"holding: `{folder}/enter [COMMAND]` enters, and Ctrl-C or `kill $(cat {folder}/pid)` ends all")
        signal.pause()
    # Threads may still wait for a server.
    os._exit(code)


def launch(tools: Sequence[str], programs: Sequence[str], has_containers: bool) -> int:
    """Runs this script in new namespaces, with the programs under test in PATH. Returns its exit code."""
    if has_containers and os.geteuid() != 0:
        sys.exit(f"{sys.argv[0]} needs root, to run containers")
    files = [Path(os.environ.get("KVORUM_DIR", ROOT / "target/debug"), name) for name in programs]
    for file in files:
        if not os.access(file, os.X_OK):
            sys.exit(f"{file} is no program: build kvorum, or set KVORUM_DIR")
    etcd = os.environ.get("ETCD_DIR") or fetch(ROOT / "tests/etcd/compat/fetch-etcd")
    path = ":".join([os.path.abspath(etcd), *other_kubernetes(), *(fetch(HERE / script) for script in tools), SYSTEM_PATH])
    environment = {RUNTIMES_VARIABLE: fetch(HERE / "fetch-runtimes")} if has_containers else {}
    folder = Path(tempfile.mkdtemp(prefix="kvorum-kubernetes-"))
    # Copies, because the user of the service may have no access to the repository.
    folder.chmod(0o755)
    os.umask(0o022)
    (folder / "bin").mkdir()
    for file in files:
        shutil.copy(file, folder / "bin")
    environment |= dict.fromkeys((FOLDER_VARIABLE, "HOME", "TMPDIR"), str(folder))
    environment |= {"PATH": f"{folder}/bin:{path}", "PYTHONUNBUFFERED": "1", "PYTHONDONTWRITEBYTECODE": "1"}
    code = supervise(folder, environment, has_containers)
    if code == 0:
        shutil.rmtree(folder)
        return code
    (folder / "enter").unlink()
    for pattern in BULKY_FOLDERS:
        for bulky in folder.glob(pattern):
            shutil.rmtree(bulky)
    print(f"logs and data are in {folder}")
    return code


def other_kubernetes() -> list[str]:
    """The folder in KUBERNETES_DIR, if that is set."""
    folder = os.environ.get("KUBERNETES_DIR")
    if not folder:
        return []
    # Otherwise a mistyped name would test the pinned version.
    if not shutil.which("kube-apiserver", path=folder):
        sys.exit(f"KUBERNETES_DIR is {folder}, which has no kube-apiserver")
    return [os.path.abspath(folder)]


def supervise(folder: Path, environment: dict[str, str], has_containers: bool) -> int:
    """Runs the test until it ends or a signal arrives, and removes its cgroups."""
    command = ["setpriv", "--pdeathsig=KILL", "unshare", *NAMESPACES, "--pid", "--mount-proc", "--kill-child"]
    if os.geteuid() != 0:
        command.append("--map-root-user")
    with ExitStack() as stack:
        if has_containers:
            command += cgroups.launcher(stack.enter_context(cgroups.temporary(folder.name)))
        command += [*WITHOUT_MODULES, sys.executable, os.path.abspath(sys.argv[0]), *sys.argv[1:]]
        process = subprocess.Popen(command, env=environment, start_new_session=True)
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, lambda *_: process.kill())
        (folder / "pid").write_text(str(os.getpid()))
        write_entrance(folder, process.pid, environment)
        return int(process.wait() != 0)


def write_entrance(folder: Path, pid: int, environment: dict[str, str]) -> None:
    """Writes the script `enter`, for the namespaces of the `unshare` with this pid."""
    command = ["nsenter", f"--target={pid}", *NAMESPACES, f"--pid=/proc/{pid}/ns/pid_for_children"]
    if os.geteuid() != 0:
        command += ["--user", "--preserve-credentials"]
    command += [*WITHOUT_MODULES, "env", "-i", f"--chdir={folder}", *(f"{name}={value}" for name, value in environment.items())]
    (folder / "enter").write_text(f'#!/bin/sh\nexec {shlex.join(command)} TERM="$TERM" "${{@:-bash}}"\n')
    (folder / "enter").chmod(0o700)


def fetch(script: Path) -> str:
    """Runs a script that installs programs, and returns their folder."""
    done = subprocess.run([script], stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        sys.exit(done.returncode)
    return done.stdout.strip()


def isolate(folder: Path, addresses: Iterable[str], has_containers: bool) -> None:
    """Sets up the namespaces."""
    system("mount", "--bind", folder, folder)
    system("mount", "-o", "remount,bind,ro", "/")
    # Hides the sockets of the machine's systemd and container engine.
    system("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/run")
    system("hostname", "cp1")
    system("ip", "link", "set", "lo", "up")
    # kubeadm needs a default route. Both ends of its link are in this namespace.
    system("ip", "link", "add", "eth0", "type", "veth", "peer", "name", "eth1")
    for address in addresses:
        system("ip", "address", "add", f"{address}/24", "dev", "eth0")
    for link in ("eth0", "eth1"):
        system("ip", "link", "set", link, "up")
    system("ip", "route", "add", "default", "via", "10.0.0.254")
    if has_containers:
        views.cover_system(folder / "host", Path(os.environ[RUNTIMES_VARIABLE]))
        views.become_host(folder / "host")


def system(*command: str | Path) -> None:
    """Runs a command that must succeed."""
    subprocess.run(command, check=True)
