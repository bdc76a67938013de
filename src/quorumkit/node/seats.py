"""Brings the seats in a node's roster up to date, for work that must not count a former validator."""

from __future__ import annotations

import asyncio
import contextlib
import time

from quorumkit.engines.base import ValidatorSet
from quorumkit.errors import QuorumkitError
from quorumkit.node.methods import validators_by
from quorumkit.node.node import Node

_MAX_AGE = 2.0  # seconds


class SeatReader:
    """Reads the validators from a node's client on request. Only the driver of `bft` also reports them by itself."""

    def __init__(self, node: Node, timeout: float) -> None:
        self._node, self._timeout = node, timeout
        self._read_at = 0.0

    async def refresh(self) -> None:
        """Asks the client only after a new block, or after `_MAX_AGE`, as raft's members change without one."""
        block, roster = self._node.status.block, self._node.roster
        if block is not None and (roster.block != block or time.monotonic() - self._read_at > _MAX_AGE):
            self._read_at = time.monotonic()
            with contextlib.suppress(QuorumkitError, TimeoutError):  # the last answer is the best there is
                async with asyncio.timeout(self._timeout):
                    found = ValidatorSet.from_json(await validators_by(self._node))
                if self._node.status.block == block or roster.block <= block:  # else the driver has newer seats
                    roster.see_seats({each.address: each.key or "" for each in found.validators}, found.block)
