"""Reads what the validators have decided from a node's own client, for the exchange."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection

from quorumkit.bootstrap.settings import CHAIN_TIMEOUT
from quorumkit.engines.base import ValidatorSet
from quorumkit.errors import QuorumkitError
from quorumkit.node.methods import validators_by
from quorumkit.node.node import Node


class NodeChain:
    """See `maintain.ChainReader`."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._read: ValidatorSet | None = None

    async def validators(self) -> tuple[int, Collection[str]] | None:
        """Asks the client at most once for each block. A consensus without votes on validators has no answer."""
        status = self._node.status
        if status.block is None or status.validator_address is None:
            return None
        if self._read is None or self._read.block != status.block:
            with contextlib.suppress(QuorumkitError, TimeoutError):  # the last answer is the best there is
                async with asyncio.timeout(CHAIN_TIMEOUT):
                    self._read = ValidatorSet.from_json(await validators_by(self._node))
        return (self._read.block, self._read.addresses) if self._read else None

    def expelled(self) -> Collection[int]:
        ordinals: Collection[int] = self._node.status.figures.get("expelled") or ()
        return ordinals
