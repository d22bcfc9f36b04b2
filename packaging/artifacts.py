"""The name and the digest of the image or chart in an OCI archive."""

import json
import sys
import tarfile
from dataclasses import dataclass
from pathlib import Path

NAME_ANNOTATION = "org.opencontainers.image.ref.name"


@dataclass(frozen=True)
class Artifact:
    archive: Path
    repository: str
    tag: str
    digest: str

    @property
    def by_tag(self) -> str:
        return f"{self.repository}:{self.tag}"

    @property
    def by_digest(self) -> str:
        return f"{self.repository}@{self.digest}"


def read(archive: Path) -> Artifact:
    try:
        with tarfile.open(archive) as layout:
            index = layout.extractfile("index.json")
            [descriptor] = json.load(index)["manifests"] if index else []
        repository, tag = descriptor["annotations"][NAME_ANNOTATION].rsplit(":", 1)
        return Artifact(archive, repository, tag, descriptor["digest"])
    except (OSError, tarfile.TarError, KeyError, ValueError) as error:
        sys.exit(f"{archive} is not an OCI archive with one named artifact: {error}")
