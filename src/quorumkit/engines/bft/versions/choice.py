"""Chooses a node's CometBFT at each start, and restarts the node when it must run another."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from dataclasses import replace

from quorumkit import __version__
from quorumkit.engines.bft.versions.peer_versions import ask_versions
from quorumkit.engines.bft.versions.version_files import VERSIONS_FILE, has_blocks, read_versions, write_versions
from quorumkit.engines.process_spec import TaskContext
from quorumkit.errors import NodeError, RestartNeededError
from quorumkit.model.node_keys import UNUSED_TM_KEY
from quorumkit.model.versions import FIRST_COMETBFT, SWITCHES, Versions, is_at_least, newest_of

_POLL = 0.5  # seconds
_DELAY = 4.0
"""Seconds from the decision to the restart, in which the others get its block, and commands their answers."""


def first_agreed(own: Versions, answers: Collection[Versions], *, peers: int, has_blocks: bool) -> str:
    """Returns the network's version for a node that has not stored one. Pure.

    A node without blocks goes by the peers that answer; if none does, the network is new. A node with blocks has run an
    earlier release, unless most of its peers say otherwise. `VersionWatch` corrects a wrong choice.
    """
    needed = peers + 1 if has_blocks else len(answers)
    return newest_of(
        version
        for version in (FIRST_COMETBFT, *SWITCHES, *(each.agreed for each in answers))
        if version == FIRST_COMETBFT
        or (own.has(version) and 2 * sum(is_at_least(each.agreed, version) for each in answers) >= needed)
    )


async def serve(context: TaskContext, installed: Sequence[str]) -> None:
    """Runs as a task of the node until it is cancelled. CometBFT starts once the task is ready.

    Raises:
        RestartNeededError: the network switches to another version.
        NodeError: the choice cannot be stored, or the network runs the first version, which is not installed.
    """
    directory, record = context.directory, context.record()
    stored = read_versions(directory)
    own = replace(stored or Versions(), quorumkit=__version__, geth=record.engine.version, installed=tuple(installed))
    may_be_first = False
    if stored is None:
        answers = (await ask_versions(record)).by_node.values()
        own = replace(own, agreed=first_agreed(own, answers, peers=len(record.peers), has_blocks=has_blocks(directory)))
        may_be_first = 2 * sum(each.agreed != FIRST_COMETBFT for each in answers) <= len(answers)
    own = replace(own, cometbft=own.to_run)
    try:
        if may_be_first:  # members may run earlier releases, which send payloads without tags
            (directory / UNUSED_TM_KEY).unlink(missing_ok=True)
        if own.agreed == FIRST_COMETBFT and FIRST_COMETBFT not in installed:
            # The file tells `up` what to build. A node with blocks needs none for that, and asks its peers again.
            if not has_blocks(directory):
                write_versions(directory, own)
            raise NodeError(
                f"the network runs CometBFT {FIRST_COMETBFT}, which is not built yet", hint="`quorumkit up` builds it"
            )
        write_versions(directory, own)
        context.ready()
        while own.to_run == own.cometbft:
            await asyncio.sleep(_POLL)
            if (now := read_versions(directory)) is None:
                write_versions(directory, own)
            else:
                own = replace(own, agreed=now.agreed, planned=now.planned)
    except OSError as error:
        raise NodeError(f"{VERSIONS_FILE}: {error.strerror or error}") from None
    await asyncio.sleep(_DELAY)
    raise RestartNeededError(f"it switches from CometBFT {own.cometbft} to {own.to_run}, as the network has agreed")
