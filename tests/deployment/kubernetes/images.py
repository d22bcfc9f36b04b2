"""Builds the images that the tests run, as archives in images/. No test pulls one."""

import functools
import hashlib
import io
import json
import platform
import re
import shutil
import sys
import tarfile
from collections.abc import Sequence
from pathlib import Path

import podman
from processes import Failure, attempt, output
from sandbox import HERE, ROOT

PAUSE = "registry.invalid/pause:1"
ETCD_PROGRAMS = "localhost/etcd-programs:1"
DROP_IN = HERE / "drop-in"
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


def kvorum(name: str, programs: Path = Path("bin")) -> Path:
    """Our image, by packaging/image, from a folder with kvorum and kvorumctl."""
    folder = new_folder(name)
    for program in ("kvorum", "kvorumctl"):
        output("strip", "-o", str(folder / program), str(programs / program))
    (folder / "third-party.txt").touch()
    archive = folder / "image.tar"
    builder = ["env", "SOURCE_DATE_EPOCH=0", sys.executable, "-B", str(ROOT / "packaging/image")]
    output(*builder, "--debug", name, str(folder), str(archive), str(folder))
    return archive


def pause() -> Path:
    """The image of a pod's sandbox."""
    output("cc", "-o", "bin/pause", str(HERE / "pause.c"))
    return of_programs(PAUSE, ["pause"], entrypoint=["pause"])


@functools.cache
def original(stage: str) -> str:
    """Builds a stage of drop-in/Containerfile with podman, and returns the image's name."""
    if attempt(["podman", "image", "exists", ETCD_PROGRAMS]).returncode != 0:
        podman.load(of_programs(ETCD_PROGRAMS, ["etcd", "etcdctl", "busybox"]))
    name = f"localhost/original-{stage}:1"
    output("podman", "build", "--pull=never", "--network=none", "--layers=false", f"--target={stage}", "-t", name, str(DROP_IN))
    return name


def of_programs(name: str, programs: Sequence[str], entrypoint: Sequence[str] = ()) -> Path:
    """An image with programs from PATH and their libraries. `busybox` brings its commands."""
    layer = layer_of(programs)
    config = {
        "architecture": ARCHITECTURES[platform.machine()],
        "os": "linux",
        "config": {"Env": ["PATH=/bin"], "Entrypoint": entrypoint},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
        # `podman build` needs an entry for each layer.
        "history": [{"created": "1970-01-01T00:00:00Z"}],
    }
    manifest = [{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]
    files = {"layer.tar": layer, "config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
    path = new_folder(name) / "image.tar"
    with tarfile.open(path, "w") as archive:
        for file, content in files.items():
            entry = tarfile.TarInfo(file)
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    return path


def layer_of(programs: Sequence[str]) -> bytes:
    files = {}
    for program in programs:
        path = shutil.which(program)
        if path is None:
            raise Failure(f"{program} is not in PATH")
        files[f"bin/{program}"] = path
        libraries = attempt(["ldd", path]).stdout
        files |= {f"lib/{name}": file for name, file in re.findall(r"(\S+) => (/\S+)", libraries)}
        headers = output("readelf", "--program-headers", path)
        files |= {linker: f"/{linker}" for linker in re.findall(r"interpreter: /(\S+)]", headers)}
    commands = set(output("busybox", "--list").split()) if "busybox" in programs else set()
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w", dereference=True) as archive:
        for name, source in files.items():
            archive.add(source, name)
        for command in sorted(commands - set(programs)):
            link = tarfile.TarInfo(f"bin/{command}")
            link.type = tarfile.SYMTYPE
            link.linkname = "busybox"
            archive.addfile(link)
    return layer.getvalue()


def new_folder(name: str) -> Path:
    folder = Path("images", re.sub(r"\W", "-", name)).resolve()
    folder.mkdir(parents=True, exist_ok=True)
    return folder
