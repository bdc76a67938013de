"""Moves the history of a whole network directory. The files wait in the new directory until its nodes have them."""

from __future__ import annotations

from pathlib import Path

from quorumkit.errors import NodeError
from quorumkit.migration.history import add_history, export_history
from quorumkit.model.directory import NetworkDirectory
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.files import private_directory, remove_tree
from quorumkit.util.reporting import Progress

_PUBLIC = "public.history"


def _folder(new: NetworkDirectory) -> Path:
    return new.state / "history"


def datadir_of(old: OpenNetwork, name: str) -> Path:
    """Returns the data directory of an old node's client."""
    return old.directory.node(name) / "data"


async def export_all(old: OpenNetwork, new: NetworkDirectory, source: str | None, progress: Progress) -> int:
    """Continues the public history from the node `source`, and each node's private one. Returns the last block that
    all files have. Raises NodeError."""
    folder, source, blocks = private_directory(_folder(new)), source or old.plan.nodes[0].name, []
    for node in old.plan.nodes:
        public = folder / _PUBLIC if node.name == source else None
        private = folder / f"{node.name}.history" if old.spec.transaction_manager else None
        endpoint = old.platform.route(node.name).client_socket or node.endpoints.rpc_url
        try:
            if public or private:
                datadir = datadir_of(old, node.name)
                blocks.append((await export_history(endpoint, public, private, progress, datadir=datadir)).block)
        except NodeError as error:
            raise NodeError(f"{node.name}: {error.message}", hint="--no-history moves only the state") from None
    return min(blocks)


def private_history(new: NetworkDirectory, name: str) -> Path | None:
    """Returns the private history of a node, if a run has begun it."""
    path = _folder(new) / f"{name}.history"
    return path if path.exists() else None


async def add_all(network: OpenNetwork, progress: Progress) -> None:
    """Gives each node the public history and its own. Raises like `add_history`."""
    await add_history(network, network.own, [_folder(network.directory) / _PUBLIC], progress, trusted=True)
    for name in network.own:
        if private := private_history(network.directory, name):
            await add_history(network, [name], [private], progress, trusted=True, forced=True)


def discard(new: NetworkDirectory) -> None:
    """Deletes the files, as the private ones are not encrypted."""
    if _folder(new).exists():
        remove_tree(_folder(new))
