"""Determines from which height a restored validator may vote, if it was restored alone.

CometBFT records what it signed last, and signs nothing at or below that height. In a backup, that record is outdated:
the restored validator could vote a second time at a height at which it had already voted, and validators that do so
can split the chain. So a restored node gets a record that says that it has signed everything. Before its CometBFT
starts, it asks the other nodes for their heights, and sets the record to the last height at which it can have voted
before it was lost. A node whose record is missing does the same.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from quorumkit.engines.bft.cometbft_files import (
    GENESIS,
    LAST_HEIGHT,
    LIGHT_PORT,
    SIGNED,
    VALIDATOR,
    endpoint_of,
    named_members,
    signing_state,
)
from quorumkit.engines.bft.light_client import (
    Ask,
    LightBlock,
    ask_by_http,
    latest_blocks,
)
from quorumkit.errors import CorruptFileError, NodeError
from quorumkit.util.files import (
    PRIVATE_DIRECTORY_MODE,
    SECRET_MODE,
    read_json,
    write_atomic,
)
from quorumkit.util.reporting import LogFunction

if TYPE_CHECKING:
    from quorumkit.model.node_record import NodeRecord


_AHEAD = 2
"""A validator that voted at a height had seen the previous height decided, so more than two thirds of the validators
had precommitted there. Any third of the other validators includes one of these, which had decided the height before
that."""
_RESTORE_TIMEOUT = 40.0  # seconds; less than the time limit for this task to become ready (`engine`)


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
    timeout: float = _RESTORE_TIMEOUT,
) -> None:
    """Sets the height from which a node may vote that was restored alone, or lost the record of its last signature.
    Call it before CometBFT starts.

    Raises:
        NodeError: too few other nodes reported their height within `timeout` seconds.
        CorruptFileError: the signing record cannot be read.
    """
    if not (directory / SIGNED).exists():
        reason = "the node lost the record of its last vote"
    elif has_signed_before(directory / SIGNED) == LAST_HEIGHT:
        reason = "the node was restored from a backup"
    else:
        return
    genesis = json.loads((directory / GENESIS).read_bytes())
    keys = {
        f"http://{endpoint}": bytes.fromhex(peer.further_keys[VALIDATOR])
        for peer in record.peers
        if VALIDATOR in peer.further_keys and (endpoint := endpoint_of(peer, LIGHT_PORT)) is not None
    }
    log("INFO", f"{reason}: asking the other nodes from which height it may vote")
    try:
        async with asyncio.timeout(timeout if keys else 0):
            while True:
                shown = await latest_blocks(genesis, [*keys], ask, named=named_members(record))
                height = last_height_signed({keys[url]: block for url, block in shown.items()}, keys.values())
                if height is not None:
                    break
                await asyncio.sleep(ASK_INTERVAL)
    except TimeoutError:
        raise NodeError(
            f"{reason}, and may vote only once enough other nodes have reported their height",
            hint="start the other nodes; if they are lost too, restore the whole network from a backup",
        ) from None
    (directory / SIGNED).parent.mkdir(mode=PRIVATE_DIRECTORY_MODE, exist_ok=True)
    write_atomic(directory / SIGNED, signing_state(height), mode=SECRET_MODE)
    log("INFO", f"the node votes from height {height + 1} on")


def has_signed_before(path: Path) -> int:
    try:
        return int(read_json(path, what="record of the validator's last signature")["height"])
    except (KeyError, TypeError, ValueError):
        raise CorruptFileError(f"{path}: not a record of the validator's last signature") from None


# Decides from where a node gets its blocks after its geth lost the chain.
#
# CometBFT stores the decided blocks: all of them, or the last 10,000. If it has all blocks, it can send them to geth
# again without other nodes. Otherwise, or if that would be much slower, the node joins again by state sync, for which
# CometBFT's databases are deleted. So the other nodes must first show that they have the same blocks: if geth lost the
# chain on all nodes at the same time, these databases are the only copy left.


ASK_INTERVAL = 1.0  # seconds
