"""When a node lets the chain sleep, and when it asks for a block."""

from __future__ import annotations

import asyncio
import json
import time
from pathlib import Path
from typing import Any

import pytest

from quorumkit.engines.bft.bridge import idling as module
from quorumkit.engines.bft.bridge.engine_api import Head, Payload
from quorumkit.engines.bft.bridge.idling import Idling
from quorumkit.engines.bft.paths import IDLE
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.engines.bft.validators.validator_contract import bloom_bits
from support.bft_payloads import payload

HEAD = Head(1, f"0x{1:064x}", 1000, 1)


class Contract:
    """A connection to a geth whose rules contract has one parameter."""

    def __init__(self) -> None:
        self.value, self.reads = 0, 0

    async def connect(self, _: Path) -> Contract:
        return self

    async def __aenter__(self) -> Contract:
        return self

    async def __aexit__(self, *_: object) -> None:
        pass

    async def call(self, *_: Any) -> str:
        self.reads += 1
        return f"0x{self.value:064x}"


@pytest.fixture
def contract(monkeypatch: pytest.MonkeyPatch) -> Contract:
    made = Contract()
    monkeypatch.setattr(module, "geth_rpc", made.connect)
    return made


@pytest.fixture
def idling(tmp_path: Path, contract: Contract) -> Idling:
    (tmp_path / "data").mkdir()
    return Idling(tmp_path, chain_id=1337, period=1, configured=60)


def block(number: int, *, has_vote: bool = False) -> Payload:
    bloom = bloom_bits(rules_contract.address(1337)) if has_vote else 0
    return payload(parentHash=f"0x{number - 1:064x}", blockHash=f"0x{number:064x}", logsBloom=f"0x{bloom:0512x}")


async def wanted(idling: Idling, *, pending: int = 0) -> bool:
    return bool(await idling.wanted(lambda: asyncio.sleep(0, pending)))


async def test_started_node_asks_for_a_block_until_it_took_part_in_one(idling: Idling) -> None:
    await idling.on_block(block(1), took_part=False)
    assert not await wanted(idling)  # CometBFT continues by itself after a block
    idling.on_sleep(HEAD, clock_offset=0)
    assert await wanted(idling)
    await idling.on_block(block(2), took_part=True)
    idling.on_sleep(HEAD, clock_offset=0)
    assert not await wanted(idling)


async def test_transaction_or_the_period_ends_the_sleep(idling: Idling, monkeypatch: pytest.MonkeyPatch) -> None:
    await idling.on_block(block(1), took_part=True)
    waiting = asyncio.ensure_future(idling.wait(asyncio.Event().wait))
    await asyncio.sleep(0)
    idling.on_sleep(HEAD, clock_offset=0)
    await waiting
    assert await wanted(idling, pending=1)
    monotonic = time.monotonic
    monkeypatch.setattr(time, "monotonic", lambda: monotonic() + 60)
    await idling.wait(asyncio.Event().wait)
    assert await wanted(idling)


@pytest.mark.parametrize(("voted", "period"), [(300, 300), (1, None), (0, 60), (10**9, 60)])
async def test_vote_replaces_the_spec(idling: Idling, contract: Contract, voted: int, period: int | None) -> None:
    await idling.on_block(block(1), took_part=True)
    await idling.on_block(block(2), took_part=True)
    contract.value = voted
    await idling.on_block(block(3, has_vote=True), took_part=True)
    assert (idling.period, contract.reads) == (period, 2)
    assert idling.may_sleep(HEAD, 2) == (period is not None)


async def test_time_is_in_a_file_only_while_the_chain_sleeps(idling: Idling, tmp_path: Path) -> None:
    idling.on_sleep(HEAD, clock_offset=-2.5)
    assert json.loads((tmp_path / IDLE).read_bytes()) == {"block_time": 1000, "clock_offset": -2.5}
    await idling.on_block(block(2), took_part=True)
    assert not (tmp_path / IDLE).exists()
