"""Reads what the validators have decided from a node's own client, for the exchange."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Collection

from quorumkit.engines.base import ValidatorSet
from quorumkit.errors import QuorumkitError
from quorumkit.membership.settings import CHAIN_TIMEOUT
from quorumkit.node.methods import validators_by
from quorumkit.node.node import Node

_MAX_AGE = 2.0  # seconds


class NodeChain:
    """See `maintain.ChainReader`."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._read: ValidatorSet | None = None
        self._read_at = 0.0

    async def validators(self) -> tuple[int, Collection[str]] | None:
        """Asks the client again only after a new block, or after `_MAX_AGE`, as raft's members change without one."""
        status = self._node.status
        if status.block is None:
            return None
        if self._read is None or self._read.block != status.block or time.monotonic() - self._read_at > _MAX_AGE:
            self._read_at = time.monotonic()
            with contextlib.suppress(QuorumkitError, TimeoutError):  # the last answer is the best there is
                async with asyncio.timeout(CHAIN_TIMEOUT):
                    self._read = ValidatorSet.from_json(await validators_by(self._node))
        return (self._read.block, self._read.addresses) if self._read else None

    def expelled(self) -> Collection[int]:
        return self._node.roster.current.expelled
