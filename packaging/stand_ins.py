"""For tests: a copy of the project in which a release takes seconds, because scripts stand in for the compilers."""

import json
import os
import re
import shutil
import struct
import subprocess
from pathlib import Path

from archives import ROOT

TIME = 1_700_000_000

# Stand in for the tools of a build. `cargo` and the compilers write their words and settings into a file.
TOOLS = {
    "rustc": 'case $1 in --print) echo $FAKES ;; *) echo "host: $(uname -m)-unknown-linux-gnu" ;; esac',
    "cargo": """\
echo "$*|$JEMALLOC_SYS_WITH_LG_PAGE|$JEMALLOC_SYS_WITH_LG_HUGEPAGE" >> $FAKES/calls
case "$*" in
    metadata*) exec cat $FAKES/metadata ;;
    *--target*) folder=target/${*##*--target }/dist program=$FAKES/other ;;
    *) folder=target/dist program=/bin/echo ;;
esac
mkdir -p $folder && cp $program $folder/kvorum && cp $program $folder/kvorumctl""",
    "objcopy": 'for last; do from=${to:-}; to=$last; done; cp "$from" "$to"',
    "gcc": 'name=${1#-print-file-name=}; cp $FAKES/other $FAKES/$name; echo $FAKES/$name',
}


def elf(machine: int = 62, size: int = 0) -> bytes:
    """A static program without segments."""
    header = struct.pack("<16sHHIQQQIHHHHHH", b"\x7fELF\x02\x01\x01", 3, machine, 1, 0, 64, 0, 0, 64, 56, 0, 0, 0, 0)
    return header + bytes(size)


def metadata(crates: Path) -> object:
    """Cargo's description of two programs that use one crate, and test with another."""

    def package(name: str, **more: object) -> dict[str, object]:
        folder = crates / name
        folder.mkdir(parents=True)
        (folder / "LICENSE").write_text(f"licence of {name}")
        path = str(folder / "Cargo.toml")
        return {"id": name, "name": name, "version": "1.0.0", "license": "MIT/ISC", "manifest_path": path, **more}

    uses = [{"pkg": "one", "dep_kinds": [{"kind": None}]}, {"pkg": "two", "dep_kinds": [{"kind": "dev"}]}]
    ours = [package(name, source=None) for name in ("kvorum-server", "kvorum-ctl")]
    nodes = [{"id": one["id"], "deps": uses} for one in ours]
    nodes += [{"id": name, "deps": []} for name in ("one", "two")]
    return {"packages": [*ours, package("one", source="x"), package("two", source="x")], "resolve": {"nodes": nodes}}


class Project:
    def __init__(self, folder: Path, version: str) -> None:
        self.root = folder / "project"
        self.fakes = folder / "fakes"
        self.packages = self.root / "target/packages"
        # Nothing else is inherited: the caller's environment may name a real registry, or hold keys.
        self.environment = {
            "PATH": f"{self.fakes / 'bin'}:{os.environ['PATH']}",
            "HOME": str(folder),
            "FAKES": str(self.fakes),
            "SOURCE_DATE_EPOCH": str(TIME),
        }
        self._copy_sources(version)
        self._write_tools()

    def make(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return self.run(self.root, "make", *arguments)

    def run(self, folder: Path, *command: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(command, cwd=folder, env=self.environment, input="", check=False, capture_output=True, text=True)

    def _copy_sources(self, version: str) -> None:
        shutil.copytree(ROOT / "packaging", self.root / "packaging", ignore=shutil.ignore_patterns("__pycache__"))
        for name in ("LICENSE", "Makefile", ".ci", ".peers"):
            (self.root / name).symlink_to(ROOT / name)
        (self.root / "CHANGELOG.md").write_text(f"## {version}\n")
        (self.root / "Cargo.toml").write_text(f'version = "{version}"\n')
        (self.root / "Cargo.lock").write_text('name = "one"\nversion = "1.0.0"\nsource = "x"\nchecksum = "abc"\n')
        chart = self.root / "packaging/helm/Chart.yaml"
        chart.write_text(re.sub(r"(?m)^(version|appVersion): .*", rf"\1: {version}", chart.read_text()))

    def _write_tools(self) -> None:
        (self.fakes / "bin").mkdir(parents=True)
        for name, script in TOOLS.items():
            for prefix in ("", "x86_64-linux-gnu-", "aarch64-linux-gnu-"):
                (self.fakes / "bin" / f"{prefix}{name}").write_text(f"#!/bin/sh\n{script}\n")
                (self.fakes / "bin" / f"{prefix}{name}").chmod(0o755)
        for machine in ("x86_64", "aarch64"):
            (self.fakes / f"lib/rustlib/{machine}-unknown-linux-gnu").mkdir(parents=True)
        (self.fakes / "other").write_bytes(elf(183 if os.uname().machine == "x86_64" else 62))
        (self.fakes / "metadata").write_text(json.dumps(metadata(self.fakes / "crates")))
