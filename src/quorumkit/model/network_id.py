"""The random id in a network directory, with which all outside resources of the network are labelled.

Two networks may have the same name. A volume, claim or release with the network's name belongs to the network only if
it also has the network's id.
"""

from __future__ import annotations

import re
import secrets
from pathlib import Path

from quorumkit.errors import CorruptFileError
from quorumkit.util.files import (
    write_atomic,
)

NETWORK_ID_NAME = "network-id"
DOCKER_LABEL = "org.quorumkit.network"
KUBERNETES_LABEL = "quorumkit.org/network"

_BYTES = 8
_PATTERN = re.compile(r"[0-9a-f]{16}")


def read_network_id(directory: Path) -> str | None:
    """Reads the network id; None if the network was created before ids existed.

    Raises:
        CorruptFileError: the file does not contain an id.
    """
    path = directory / NETWORK_ID_NAME
    try:
        text = path.read_text(encoding="utf-8").strip()
    except FileNotFoundError:
        return None
    except UnicodeDecodeError:
        text = ""
    if not _PATTERN.fullmatch(text):
        raise CorruptFileError(
            f"{path}: not a network id (16 hexadecimal digits)",
            hint="restore it from a backup: without it, Quorumkit cannot tell which volumes and claims "
            "belong to this network. If the nodes are processes on this machine, remove the file: a new id is created",
        )
    return text


def ensure_network_id(directory: Path) -> str:
    """Returns the network id, and creates it if it is missing. The caller must hold the directory's lock.

    Raises:
        CorruptFileError: see `read_network_id`.
    """
    existing = read_network_id(directory)
    if existing is not None:
        return existing
    # Starts with a letter, so that YAML parsers do not read the id as a number.
    network_id = secrets.choice("abcdef") + secrets.token_hex(_BYTES)[1:]
    write_atomic(directory / NETWORK_ID_NAME, f"{network_id}\n".encode())
    return network_id
