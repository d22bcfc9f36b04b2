#!/usr/bin/env python3
"""charts.py NAME FOLDER: writes a chart into the new FOLDER. NAME is APISIX, Milvus, Mayastor, or 0.3.0 for our old one."""

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

from rendering import CHART, HERE, ROOT, parse

RELEASED_COMMIT = "6f36af9"
PAGE = ROOT / "docs/operate/bitnami.md"


def documented(heading: str) -> str:
    """The first block of YAML below a heading of the page."""
    return str(re.findall(rf"^#+ {heading}\n.*?^```yaml\n(.*?)^```", PAGE.read_text(), re.MULTILINE | re.DOTALL)[0])


def last_release() -> str:
    """The commit of the last release."""
    return subprocess.check_output([ROOT / "tests/operator/upgrade/release", "--list"], text=True).split()[-1]


def released(folder: Path, commit: str = RELEASED_COMMIT) -> Path:
    folder.mkdir(parents=True)
    archive = subprocess.check_output(["git", "-C", ROOT, "archive", f"{commit}:packaging/helm"])
    subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
    return folder


def parent(name: str, folder: Path, source: str | None = None) -> Path:
    """Copies a parent, puts our chart below it as the docs say, and saves the docs' values there as kvorum.yaml."""
    shutil.copytree(source or HERE / "parents" / name.lower(), folder)
    for archive in folder.glob("charts/etcd-*.tgz"):
        archive.unlink()
    shutil.copytree(CHART, folder / "charts/kvorum")
    listing = next(file for file in (folder / "requirements.yaml", folder / "Chart.yaml") if file.exists())
    content, ours = parse(f"{listing.read_text()}\n---\ndependencies:\n{documented('As a subchart')}")
    # Dependencies that would have to be downloaded are left out.
    others = [other for other in content.get("dependencies", []) if any(folder.glob(f"charts/{other['name']}*"))]
    listing.write_text(json.dumps({**content, "dependencies": others + ours["dependencies"]}))
    (folder / "kvorum.yaml").write_text(documented(name))
    return folder


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    if sys.argv[1] == "0.3.0":
        released(Path(sys.argv[2]))
    else:
        parent(sys.argv[1], Path(sys.argv[2]))
