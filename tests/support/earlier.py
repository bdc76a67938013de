"""Network directories of earlier releases; see tests/data/earlier/README.md."""

from __future__ import annotations

import json
import os
import tarfile
from pathlib import Path
from typing import Any

from filelock import FileLock

_FOLDER = Path(__file__).parent.parent / "data/earlier"
_CHAIN = ("geth/", "raft-wal", "quorum-raft-state", "raft-snap")

FACTS: dict[str, dict[str, Any]] = json.loads((_FOLDER / "facts.json").read_bytes())
"""Facts about each network when it ran, by name."""


PASSPHRASE = "these keys guard nothing"
"""Passphrase of the backup file."""


def kept(name: str) -> Path:
    """Returns the path of a stored file other than a network archive."""
    return _FOLDER / name


def only_copy(name: str) -> FileLock:
    """Returns a recorded network's lock. Its copies have the same keys and addresses, so they take turns."""
    return FileLock(f"/tmp/quorumkit-test-earlier-{os.getuid()}-{name}.lock")


def unpack(name: str, folder: Path, *, chain: bool = True, into: str | None = None) -> Path:
    """Unpacks a network directory into `folder`, with or without the nodes' chains.

    `into` is the directory's name in the archive, if it differs.
    """

    def wanted(member: tarfile.TarInfo) -> bool:
        inside = member.name.partition("/data/")[2]
        return chain or not inside.startswith(_CHAIN) or inside == "geth/nodekey"

    with tarfile.open(_FOLDER / f"{name}.tar.xz") as archive:
        archive.extraction_filter = getattr(tarfile, "tar_filter", None)  # Python 3.11.4 and later
        archive.extractall(folder, filter(wanted, archive))
    return folder / (into or name)
