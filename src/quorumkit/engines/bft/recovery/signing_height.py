"""Determines from which height a restored validator may vote, if it was restored alone.

CometBFT records what it signed last, and signs nothing at or below that height. In a backup, that record is outdated:
the restored validator could vote a second time at a height at which it had already voted, and validators that do so
can split the chain. So a restored node gets a record that says that it has signed everything. Before its CometBFT
starts, it asks the other nodes for their heights, and sets the record to the last height at which it can have voted
before it was lost. A node whose record is missing or damaged does the same. See `halts` for a chain that cannot
continue without such nodes.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from quorumkit.engines.bft.cometbft_files import (
    COMMITTED_FILE,
    LAST_HEIGHT,
    SIGNED,
    CommittedFile,
    named_members,
    signing_state,
    validator_keys_by_url,
)
from quorumkit.engines.bft.light.light_client import Ask, LightBlock, ask_by_http, latest_blocks
from quorumkit.engines.bft.recovered_chain import consensus_genesis_of
from quorumkit.errors import NodeError, RestartNeededError
from quorumkit.util.files import PRIVATE_DIRECTORY_MODE, SECRET_MODE, write_atomic
from quorumkit.util.reporting import LogFunction

if TYPE_CHECKING:
    from quorumkit.model.node_record import NodeRecord


_AHEAD = 2
"""A validator that voted at a height had seen the previous height decided, so more than two thirds of the validators
had precommitted there. Any third of the other validators includes one of these, which had decided the height before
that."""
_RESTORE_TIMEOUT = 40.0  # seconds; less than the time limit for this task to become ready (`engine`)
_TIMEOUT_WITH_BLOCKS = 10.0  # seconds
ASK_INTERVAL = 1.0  # seconds


def last_height_signed(shown: Mapping[bytes, LightBlock], known: Collection[bytes]) -> int | None:
    """Returns the last height that the lost validator can have signed, given the newest block of each node that
    answered; None if too few answered. `known` are the keys of all nodes that can be asked. Both use validator keys.

    A third of the total voting power must have answered. In a large network, a node may know fewer validators than
    that; then two thirds of the known ones are enough.
    """
    newest = max(shown.values(), key=lambda block: block.height, default=None)
    if newest is None:
        return None
    power = newest.validators
    answering, known_power = (sum(power.get(key, 0) for key in keys) for keys in (shown, known))
    if answering == 0 or answering * 3 < min(sum(power.values()), known_power * 2):
        return None
    return newest.height + _AHEAD


async def find_last_signed_height(
    directory: Path,
    record: NodeRecord,
    log: LogFunction,
    ask: Ask = ask_by_http,
    *,
    timeout: float | None = None,
) -> bool:
    """Sets the height from which a node may vote that was restored alone, or lost the record of its last signature.
    Call it before CometBFT starts.

    Returns False if too few other nodes reported their height within `timeout` seconds. The node then starts with its
    own blocks and signs nothing, as the others may be waiting for its height too; see `restart_when_height_is_known`.

    Raises:
        NodeError: too few other nodes answered, and the node has no blocks.
    """
    signed = last_signed(directory)
    if signed not in (None, LAST_HEIGHT):
        return True
    reason = "the node lost the record of its last vote" if signed is None else "the node's last vote is unknown"
    log("INFO", f"{reason}: asking the other nodes from which height it may vote")
    has_blocks = not CommittedFile(directory / COMMITTED_FILE).is_empty
    timeout = timeout or (_TIMEOUT_WITH_BLOCKS if has_blocks else _RESTORE_TIMEOUT)
    try:
        async with asyncio.timeout(timeout if record.peers else 0):
            await _learn_height(directory, lambda: record, log, ask)
    except TimeoutError:
        problem = f"{reason}, and it may vote only once enough other nodes have reported their height"
        if not has_blocks:
            hint = "start the other nodes; if they are lost too, restore the whole network from a backup"
            raise NodeError(problem, hint=hint) from None
        log("WARN", problem)
        _write(directory, LAST_HEIGHT)
        return False
    return True


async def restart_when_height_is_known(
    directory: Path, record: Callable[[], NodeRecord], log: LogFunction, ask: Ask = ask_by_http
) -> None:
    """Keeps asking the other nodes while the node runs and signs nothing. `record` returns its present record: a
    node from an old backup learns of its peers only now.

    Raises:
        RestartNeededError: the height is known. CometBFT reads its record only when it starts.
    """
    await _learn_height(directory, record, log, ask)
    raise RestartNeededError("enough other nodes have reported their height")


async def _learn_height(directory: Path, present: Callable[[], NodeRecord], log: LogFunction, ask: Ask) -> None:
    """Asks the other nodes until enough have answered, and writes the record."""
    genesis = consensus_genesis_of(directory)
    while True:
        record = present()
        keys = {url: bytes.fromhex(key) for url, key in validator_keys_by_url(record).items()}
        shown = await latest_blocks(genesis, [*keys], ask, named=named_members(record))
        height = last_height_signed({keys[url]: block for url, block in shown.items()}, keys.values())
        if height is not None:
            break
        await asyncio.sleep(ASK_INTERVAL)
    _write(directory, height)
    log("INFO", f"the node votes from height {height + 1} on")


def _write(directory: Path, height: int) -> None:
    (directory / SIGNED).parent.mkdir(mode=PRIVATE_DIRECTORY_MODE, exist_ok=True)
    write_atomic(directory / SIGNED, signing_state(height), mode=SECRET_MODE)


def last_signed(directory: Path) -> int | None:
    """Returns the height of the validator's last signature; None if the record is missing, empty or damaged."""
    try:
        return int(json.loads((directory / SIGNED).read_bytes())["height"])
    except (FileNotFoundError, KeyError, TypeError, ValueError):
        return None
