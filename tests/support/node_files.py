"""Reads files of nodes on any platform."""

from __future__ import annotations

import asyncio
import tempfile
from pathlib import Path

from quorumkit.model.directory import NetworkDirectory
from quorumkit.platforms.nodes import OpenNetwork


def read_node_file(network: Path, node: str, path: str) -> bytes:
    """The content of a file of a node, as the network's platform copies it."""
    directory = NetworkDirectory(network)
    with tempfile.TemporaryDirectory() as folder:
        to = Path(folder) / "copy"
        asyncio.run(OpenNetwork(directory, directory.read_spec()).copy(node, path, to))
        assert to.stat().st_mode & 0o777 == 0o600
        return to.read_bytes()
