"""Gives new nodes a copy of the public chain, so that they need not fetch and execute all of its blocks."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from quorumkit.engines.base import ChainCopier, engine_of
from quorumkit.errors import NodeError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.genesis_state import GENESIS_MARKER
from quorumkit.model.network import node_names
from quorumkit.model.spec import NetworkSpec
from quorumkit.util.files import remove_abandoned, staged_directory
from quorumkit.util.reporting import Progress
from quorumkit.util.tar import Tree

MIN_COPIED_HEIGHT = 1000
"""Height from which a copy is used by itself. A node fetches a shorter chain within seconds."""

_MEGABYTE = 1_000_000


def copy_from_neighbours(directory: NetworkDirectory, spec: NetworkSpec, progress: Progress) -> None:
    """Copies the longest chain in a network directory to each node that never had a chain. If a copy fails, that node
    fetches the chain from its peers."""
    if not is_worth_copying(spec, source := _with_longest_chain(directory, spec)):
        return
    for node in map(directory.node, node_names(spec)):
        if not node.is_dir() or has_had_chain(spec, node):
            continue
        try:
            copy_chain(spec, source, node, progress)
        except (NodeError, OSError) as error:
            progress(f"{node.name} fetches the chain from its peers, as the copy failed: {error}")


def is_worth_copying(spec: NetworkSpec, source: Path) -> bool:
    """Returns whether a directory has a chain from which a new node starts faster than from nothing."""
    return _height(spec, source) >= MIN_COPIED_HEIGHT


def copy_chain(spec: NetworkSpec, source: Path, target: Path, progress: Progress, *, move: bool = False) -> None:
    """Copies the public chain from a node's directory, or from an earlier copy, to a directory without a chain. `move`
    takes the files from a source that nothing uses.

    Raises:
        UsageError: the engine's chains cannot be copied, the source has none, or the target has one.
        NodeError, OSError: see `ChainCopier.copy_chain`.
    """
    engine, size = engine_of(spec), 0
    if not isinstance(engine, ChainCopier):
        raise UsageError(f"the chain of a network with consensus kind {spec.consensus.kind} cannot be copied")
    if not engine.copyable_height(source):
        raise UsageError(
            f"{source}: no chain to copy", hint="the node must be in sync, and have its files on this machine"
        )
    if has_had_chain(spec, target):
        raise UsageError(f"{target} already has a chain, which is not overwritten")

    def copied(more: int) -> None:
        nonlocal size
        size += more
        progress(f"copying the chain: {size // _MEGABYTE} MB so far")

    # A container may have written links into its node's directory.
    engine.copy_chain(Tree(source, follows_links=spec.runtime == "process"), target, copied, move=move)


def export_chain(directory: NetworkDirectory, spec: NetworkSpec, to: Path, progress: Progress) -> str:
    """Copies the longest chain of a network directory to a new directory. Returns the name of the chain's node.

    Raises:
        UsageError: `to` exists; and see `copy_chain`.
    """
    if to.exists():
        raise UsageError(f"{to} already exists, and is not overwritten", hint="name a new directory with --to")
    source = _with_longest_chain(directory, spec)
    remove_abandoned(to)
    with staged_directory(to) as stage:
        copy_chain(spec, source, stage, progress)
    return source.name


def check_copy(copy: Path, genesis: str) -> None:
    """Checks that a directory has a chain that was created from the genesis with that digest.

    Raises:
        UsageError: it has not.
    """
    if not (marker := copy / GENESIS_MARKER).is_file():
        raise UsageError(f"{copy}: not a copy of a chain", hint="a member makes one with `export chain`")
    if marker.read_bytes().strip() != genesis.encode():
        raise UsageError(f"{copy}: the chain of another network", hint="ask a member of this network for a copy")


def _with_longest_chain(directory: NetworkDirectory, spec: NetworkSpec) -> Path:
    return max((directory.node(name) for name in node_names(spec)), key=partial(_height, spec))


def _height(spec: NetworkSpec, source: Path) -> int:
    engine = engine_of(spec)
    return engine.copyable_height(source) if isinstance(engine, ChainCopier) else 0


def has_had_chain(spec: NetworkSpec, node: Path) -> bool:
    """Returns whether a node's directory has a chain, or has lost one."""
    return (node / GENESIS_MARKER).exists() or engine_of(spec).has_chain(node)
