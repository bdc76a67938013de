"""Remembers the valid blocks for one height, before one is decided. Pure.

To check a large block, a validator needs as long as geth needs to execute it. On a busy machine, that can take longer
than a round of consensus. If each round had a new block, validators would keep checking, and never decide. So the
proposer of a later round proposes a block that it has already checked: the others have checked it too, or are about to,
and need no extra time.
"""

from __future__ import annotations

from dataclasses import replace

from quorumkit.engines.bft.bridge.engine_api import Payload


class ValidProposals:
    """Valid blocks for one height, as far as this node knows."""

    def __init__(self) -> None:
        self._valid: dict[str, Payload] = {}
        self._proposed_again = False

    def add(self, payload: Payload) -> None:
        """Adds a block that geth has found valid."""
        self._valid.setdefault(payload.hash, payload)

    def __contains__(self, payload: Payload) -> bool:
        known = self._valid.get(payload.hash)
        return known is not None and known.is_same_block(payload)

    def repeated(self, mark: float) -> Payload | None:
        """Returns the block to propose again, with the release time `mark`. Returns a block only once: if the others
        reject it although this node finds it valid, the next proposal must be a new block."""
        if self._proposed_again or not self._valid:
            return None
        self._proposed_again = True
        return replace(next(iter(self._valid.values())), mark=mark)
