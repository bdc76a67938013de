"""Compares a node's chain with those of its peers, which may belong to other operators.

The peers' JSON-RPC is closed to this node, but their port for joining nodes shows signed headers. A header commits to
all earlier decisions, so one equal header proves an equal chain up to its height.
"""

from __future__ import annotations

import asyncio
import contextlib
import statistics
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from quorumkit.engines.base import ChainComparison, ClientEvents
from quorumkit.engines.bft.cometbft import CometRpc
from quorumkit.engines.bft.light.light_client import (
    Ask,
    InvalidLightBlock,
    Member,
    UnknownValidators,
    ask_by_http,
    heights_of,
    verify,
)
from quorumkit.engines.bft.paths import RPC_SOCKET
from quorumkit.engines.bft.peers import LIGHT_PORT, endpoint_of
from quorumkit.errors import RpcError
from quorumkit.model.node_record import NodeRecord
from quorumkit.model.problems import BLOCKS_BEHIND, Problem

_POLL = 30.0  # seconds


async def follow_other_chains(directory: Path, record: Callable[[], NodeRecord], report: ClientEvents) -> None:
    """Reports a fork, and that the node is behind, until it is cancelled. Only a network of named members needs this:
    the operator of a whole network compares its nodes directly."""
    while True:
        await asyncio.sleep(_POLL)
        if record().aliases:
            with contextlib.suppress(RpcError):  # CometBFT is starting or stopping
                found, ahead = await _compare_with_peers(directory, record())
                report.on_problems("other chains", chain_problems(found, ahead, record().aliases))


def chain_problems(found: ChainComparison, ahead: Mapping[str, int], aliases: Mapping[str, str]) -> list[Problem]:
    """Describes a comparison. `ahead` are the peers' leads, which they do not prove, so most of them must agree."""
    problems = [
        Problem(
            "fork",
            f"{aliases.get(name, name)} has decided another block at consensus height {height}",
            "stop sending, and compare with the other members: quorumkit check",
            aliases.get(name, name),
        )
        for name, height in found.different.items()
    ]
    if ahead and (lead := statistics.median_low(ahead.values())) > BLOCKS_BEHIND:
        text = f"it is {lead} blocks behind the other members"
        problems.append(Problem("behind", text, "look at its log, its disk and its processor"))
    return problems


async def compare_chains(directory: Path, record: NodeRecord) -> ChainComparison:
    """See `ChainComparer`."""
    found, _ = await _compare_with_peers(directory, record)
    return found


async def _compare_with_peers(directory: Path, record: NodeRecord) -> tuple[ChainComparison, dict[str, int]]:
    comet = CometRpc(directory / RPC_SOCKET)

    async def ask_own(url: str, method: str, params: Mapping[str, Any]) -> Any:
        return await comet.call(method, **params)

    status = await comet.status()
    urls = {peer.name: f"http://{endpoint_of(peer, LIGHT_PORT)}" for peer in record.peers}
    return await compare(Member("", status.chain_id, ask_own), status.height, urls, ask_by_http)


async def compare(
    own: Member, height: int, urls: Mapping[str, str], ask: Ask
) -> tuple[ChainComparison, dict[str, int]]:
    """Compares each peer's header with the own one, at the last height that both have. Another header counts only if
    the validators have signed it, so that a peer cannot raise a false alarm. Also returns each peer's lead."""
    found = ChainComparison(height)
    heights = await heights_of(own.chain_id, [*urls.values()], ask)
    ahead = {name: heights[url].latest - height for name, url in urls.items() if url in heights}

    async def compare_with(name: str) -> None:
        at = min(height, heights[urls[name]].latest)
        with contextlib.suppress(RpcError, InvalidLightBlock, UnknownValidators):
            ours, theirs = await own.block(at), await Member(urls[name], own.chain_id, ask).block(at)
            if theirs.hash != ours.hash:
                verify(theirs, ours.validators, chain_id=own.chain_id, now=time.time())
            (found.same if theirs.hash == ours.hash else found.different)[name] = at

    await asyncio.gather(*map(compare_with, ahead))
    return found, ahead
