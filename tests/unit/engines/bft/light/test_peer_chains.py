"""Comparing chains with peers, on headers recorded from CometBFT."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorumkit.engines.base import ChainComparison
from quorumkit.engines.bft.light.light_client import Member
from quorumkit.engines.bft.light.peer_chains import compare
from quorumkit.errors import RpcError
from support.light_blocks import CHAIN, recorded

HEIGHTS = {"ahead": 26, "behind": 9, "forging": 14}


async def ask(url, method, params):
    if url == "away":
        raise RpcError("no answer")
    if method == "status":
        heights = {"latest_block_height": HEIGHTS[url], "earliest_block_height": 1}
        return {"node_info": {"network": CHAIN}, "sync_info": heights}
    commit, validators = recorded(int(params["height"]))
    return commit if method == "commit" else validators


async def test_peers_are_compared_at_the_last_common_height():
    urls = {name: name for name in ("ahead", "behind", "away")}
    found, leads = await compare(Member("", CHAIN, ask), 14, urls, ask)
    assert leads["ahead"] > 0 and leads["behind"] == -5
    assert found == ChainComparison(14, {"ahead": 14, "behind": 9})


async def test_another_header_counts_only_if_the_validators_have_signed_it(monkeypatch: pytest.MonkeyPatch):
    read = Member.block

    async def on_another_branch(member, height):
        block = await read(member, height)
        if member.url == "forging":
            return replace(block, signatures=block.signatures[:1])
        return block if member.url else replace(block, hash=b"another")

    monkeypatch.setattr(Member, "block", on_another_branch)
    found, _ = await compare(Member("", CHAIN, ask), 14, {"ahead": "ahead", "forging": "forging"}, ask)
    assert (found.same, found.different) == ({}, {"ahead": 14})
