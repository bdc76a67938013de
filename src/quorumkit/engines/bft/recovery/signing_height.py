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
from typing import TYPE_CHECKING, Literal

from quorumkit.engines.bft.committed import COMMITTED_FILE, CommittedFile
from quorumkit.engines.bft.keys import LAST_HEIGHT, SIGNED, VALIDATOR, signing_state
from quorumkit.engines.bft.light.light_client import Ask, LightBlock, ask_by_http, latest_blocks
from quorumkit.engines.bft.light.status_proof import StatusProofs, heights_heard
from quorumkit.engines.bft.peers import keys_by_url, named_members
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
    """Sets the height from which a node may vote that was restored alone, or lost the file with its last vote.
    Call it before CometBFT starts.

    Returns False if too few other nodes reported their height within `timeout` seconds. The node then starts with its
    own blocks and signs nothing, as the others may be waiting for its height too; see `restart_when_height_is_known`.

    Raises:
        NodeError: too few other nodes answered, and the node has no blocks.
    """
    signed = last_signed(directory)
    if signed not in (None, LAST_HEIGHT):
        return True
    reason = "the node lost the file with its last vote" if signed is None else "the node's last vote is unknown"
    log("INFO", f"{reason}: asking the other nodes from which height it may vote")
    has_blocks = not CommittedFile(directory / COMMITTED_FILE).is_empty
    timeout = timeout or (_TIMEOUT_WITH_BLOCKS if has_blocks else _RESTORE_TIMEOUT)
    try:
        async with asyncio.timeout(timeout if record.peers else 0):
            while (answers := await _learn_height(directory, record, log, ask)) == "too few":  # noqa: ASYNC110
                await asyncio.sleep(ASK_INTERVAL)
    except TimeoutError:
        problem = f"{reason}, and it may vote only once enough other nodes have reported their height"
        if not has_blocks:
            hint = "start the other nodes; if they are lost too, restore the whole network from a backup"
            raise NodeError(problem, hint=hint) from None
        log("WARN", problem)
        _write(directory, LAST_HEIGHT)
        return False
    if answers == "unproven":
        log("WARN", "nodes of an earlier release do not sign their height, so it votes once CometBFT has confirmed it")
        _write(directory, LAST_HEIGHT)
    return answers == "enough"


async def restart_when_height_is_known(
    directory: Path, record: Callable[[], NodeRecord], log: LogFunction, ask: Ask = ask_by_http
) -> None:
    """Keeps asking the other nodes while the node runs and signs nothing. `record` returns its present record: a
    node from an old backup learns of its peers only now.

    Raises:
        RestartNeededError: the height is known. CometBFT reads its record only when it starts.
    """
    while await _learn_height(directory, record(), log, ask) != "enough":  # noqa: ASYNC110
        await asyncio.sleep(ASK_INTERVAL)
    raise RestartNeededError("enough other nodes have reported their height")


async def _learn_height(
    directory: Path, record: NodeRecord, log: LogFunction, ask: Ask
) -> Literal["enough", "unproven", "too few"]:
    """Asks the other nodes once, and writes the record if enough of them have proven their answers."""
    keys = {url: bytes.fromhex(key) for url, key in keys_by_url(record, VALIDATOR).items()}
    proofs = StatusProofs(record, ask, await heights_heard(directory))
    shown = await latest_blocks(consensus_genesis_of(directory), [*keys], proofs.ask, named=named_members(record))
    height = last_height_signed({keys[url]: block for url, block in shown.items()}, keys.values())
    if height is None:
        return "too few"
    newest = max(shown.values(), key=lambda block: block.height)
    if last_height_signed({keys[url]: newest for url in shown.keys() - proofs.unproven}, keys.values()) is None:
        return "unproven"
    # `validators resume` may have set a lower height meanwhile, without which the chain stays halted.
    if last_signed(directory) in (None, LAST_HEIGHT):
        _write(directory, height)
        log("INFO", f"the node votes from height {height + 1} on")
    return "enough"


def _write(directory: Path, height: int) -> None:
    (directory / SIGNED).parent.mkdir(mode=PRIVATE_DIRECTORY_MODE, exist_ok=True)
    write_atomic(directory / SIGNED, signing_state(height), mode=SECRET_MODE)


def last_signed(directory: Path) -> int | None:
    """Returns the height of the validator's last signature; None if the record is missing, empty or damaged."""
    try:
        return int(json.loads((directory / SIGNED).read_bytes())["height"])
    except (FileNotFoundError, KeyError, TypeError, ValueError):
        return None
