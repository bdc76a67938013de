"""Compares a node's chain with those of its peers, which may belong to other operators.

The peers' JSON-RPC is closed to this node, but their port for joining nodes shows signed headers. A header commits to
all earlier decisions, so one equal header proves an equal chain up to its height.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from quorumkit.engines.base import ChainComparison
from quorumkit.engines.bft.cometbft import CometRpc
from quorumkit.engines.bft.cometbft_files import LIGHT_PORT, RPC_SOCKET, endpoint_of
from quorumkit.engines.bft.light_client import (
    Ask,
    InvalidLightBlock,
    Member,
    UnknownValidators,
    ask_by_http,
    heights_of,
    verify,
)
from quorumkit.errors import RpcError
from quorumkit.model.node_record import NodeRecord


async def compare_chains(directory: Path, record: NodeRecord) -> ChainComparison:
    """See `ChainComparer`."""
    comet = CometRpc(directory / RPC_SOCKET)

    async def ask_own(url: str, method: str, params: Mapping[str, Any]) -> Any:
        return await comet.call(method, **params)

    status = await comet.status()
    urls = {peer.name: f"http://{endpoint_of(peer, LIGHT_PORT)}" for peer in record.peers}
    return await compare(Member("", status.chain_id, ask_own), status.height, urls, ask_by_http)


async def compare(own: Member, height: int, urls: Mapping[str, str], ask: Ask) -> ChainComparison:
    """Compares each peer's header with the own one, at the last height that both have. Another header counts only if
    the validators have signed it, so that a peer cannot raise a false alarm."""
    found = ChainComparison(height)
    heights = await heights_of(own.chain_id, [*urls.values()], ask)

    async def compare_with(name: str) -> None:
        at = min(height, heights[urls[name]].latest)
        with contextlib.suppress(RpcError, InvalidLightBlock, UnknownValidators):
            ours, theirs = await own.block(at), await Member(urls[name], own.chain_id, ask).block(at)
            if theirs.hash != ours.hash:
                verify(theirs, ours.validators, chain_id=own.chain_id, now=time.time())
            (found.same if theirs.hash == ours.hash else found.different)[name] = at

    await asyncio.gather(*(compare_with(name) for name, url in urls.items() if url in heights))
    return found
