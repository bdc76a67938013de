"""Reads from each decided block which validators have signed, and which have voted twice."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from quorumkit.engines.bft.keys import validator_address
from quorumkit.engines.bft.peers import names_of
from quorumkit.model.problems import Problem
from quorumkit.model.roster import UNSIGNED
from quorumkit.util.files import to_json, write_atomic
from quorumkit.util.reporting import LogFunction

if TYPE_CHECKING:
    from quorumkit.engines.bft.bridge.abci_pb2 import RequestFinalizeBlock
    from quorumkit.model.node_record import NodeRecord

_DOUBLE_VOTES = Path("data/double-votes.json")
"""The height of each validator's last double vote, by its address in CometBFT, which drops the evidence in time."""
_FOR_THE_BLOCK = 2
"""BLOCK_ID_FLAG_COMMIT. A validator that always votes for no block helps as little as one that is absent."""


class Signatures:
    """Follows the heights that one run of the bridge decides."""

    def __init__(
        self,
        directory: Path,
        names: Callable[[], Mapping[str, str]],
        publish: Callable[[str, object], None],
        log: LogFunction,
    ) -> None:
        self._directory, self._names, self._publish, self._log = directory, names, publish, log
        self._unsigned: dict[str, int] = {}
        """Heights since each validator last signed or proposed, by its address in CometBFT."""

    def see(self, block: RequestFinalizeBlock) -> None:
        before, self._unsigned = self._unsigned, {}
        for vote in block.decided_last_commit.votes:
            address = vote.validator.address.hex().upper()
            # A block need not have the vote of the slowest validator, but that validator still has its turns.
            took_part = vote.block_id_flag == _FOR_THE_BLOCK or vote.validator.address == block.proposer_address
            self._unsigned[address] = 0 if took_part else before.get(address, 0) + 1
        names = self._names()
        self._publish(UNSIGNED, {names[each]: count for each, count in self._unsigned.items() if each in names})
        for evidence in block.misbehavior:
            address = evidence.validator.address.hex().upper()
            self._log("ERROR", f"{names.get(address, address)} has voted twice at height {evidence.height}")
            with contextlib.suppress(OSError):  # the node reports a disk that cannot be written
                known = _double_votes(self._directory) | {address: evidence.height}
                write_atomic(self._directory / _DOUBLE_VOTES, to_json(known))


def double_vote_problems(directory: Path, record: NodeRecord, seats: Mapping[str, str]) -> list[Problem]:
    """Returns a problem for each seat whose present key has voted twice. `seats` are keys by account."""
    heights, found = _double_votes(directory), []
    for account, key in seats.items() if heights else ():
        if (address := validator_address(key)) in heights:
            name = names_of(record).get(address, account)
            label = record.aliases.get(name, name)
            text = f"the validator {label} has voted twice at consensus height {heights[address]}"
            remedy = (
                "a second copy of its node ran, or its key is stolen, so its operator must run `keys rotate"
                f" --key validator`; or run `quorumkit validators remove {label}`"
            )
            found.append(Problem("double_vote", text, remedy, None if name == record.name else label))
    return found


def _double_votes(directory: Path) -> dict[str, int]:
    with contextlib.suppress(OSError, ValueError, TypeError):
        return dict(json.loads((directory / _DOUBLE_VOTES).read_bytes()))
    return {}
