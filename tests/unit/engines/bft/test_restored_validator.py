"""A validator that is restored alone votes only above every height at which it may have voted."""

from __future__ import annotations

import json
import shutil
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from nacl.signing import SigningKey

from quorumkit.engines.base import CHAIN_LOST
from quorumkit.engines.bft.committed import COMMITTED_FILE
from quorumkit.engines.bft.joining.sync import find_blocks
from quorumkit.engines.bft.keys import LAST_HEIGHT, PEER, SIGNED, VALIDATOR, node_id, signing_state
from quorumkit.engines.bft.light.light_client import Ask, LightBlock, parse
from quorumkit.engines.bft.light.status_proof import status_message
from quorumkit.engines.bft.paths import GENESIS as GENESIS_FILE
from quorumkit.engines.bft.recovery import signing_height
from quorumkit.engines.bft.recovery.signing_height import (
    find_last_signed_height,
    last_height_signed,
    restart_when_height_is_known,
)
from quorumkit.engines.node_files import record_of
from quorumkit.errors import NodeError, RestartNeededError, RpcError
from quorumkit.model.network import Network, plan
from quorumkit.model.node_record import NodeRecord
from quorumkit.model.spec_file import parse_spec
from support.light_blocks import FIRST, GENESIS, recorded
from support.samples import endpoints_number, planned

pytestmark = pytest.mark.virtual_time

KEYS = list(FIRST)
LOST, OTHERS = KEYS[0], KEYS[1:]


def at(height: int, power: Mapping[bytes, int] = FIRST) -> LightBlock:
    return replace(parse(*recorded(1)), height=height, validators=power)


def test_last_height_is_taken_from_a_third_of_the_validators() -> None:
    assert last_height_signed({}, OTHERS) is None
    assert last_height_signed({OTHERS[0]: at(9)}, OTHERS) is None  # one of four
    assert last_height_signed({OTHERS[0]: at(9), OTHERS[1]: at(7)}, OTHERS) == 11


def test_non_validators_do_not_count() -> None:
    unknown, another = b"\1" * 32, b"\2" * 32
    assert last_height_signed({unknown: at(9), another: at(9)}, [*OTHERS, unknown, another]) is None


def test_two_thirds_of_known_validators_suffice_in_a_large_network() -> None:
    everyone = {bytes([number]) * 32: 1 for number in range(100)}
    known = list(everyone)[:12]
    assert last_height_signed({key: at(50, everyone) for key in known[:7]}, known) is None
    assert last_height_signed({key: at(50, everyone) for key in known[:8]}, known) == 52


@pytest.fixture
def record(tmp_path: Path) -> NodeRecord:
    """Returns the record of node 1, whose peers have the keys of the recorded chain."""
    spec = parse_spec({"name": "bank", "nodes": {"validators": 4}, "engine": {"state": "pruned"}})
    made = planned_with_keys(planned(spec))
    (tmp_path / GENESIS_FILE).parent.mkdir(parents=True)
    (tmp_path / GENESIS_FILE).write_text(json.dumps(GENESIS))
    (tmp_path / SIGNED).parent.mkdir(parents=True)
    (tmp_path / SIGNED).write_bytes(signing_state(LAST_HEIGHT))
    return record_of(made, made.nodes[0])


def peer_key(ordinal):
    return SigningKey(bytes([ordinal]) * 32)


def public_key(ordinal):
    return bytes(peer_key(ordinal).verify_key).hex()


def signed(ordinal, status, nonce):
    return status | {"signature": peer_key(ordinal).sign(status_message(status, nonce)).signature.hex()}


def planned_with_keys(network: Network) -> Network:
    identities = [
        replace(
            node.identity,
            further_keys={**node.identity.further_keys, VALIDATOR: key.hex(), PEER: public_key(node.ordinal)},
        )
        for node, key in zip(network.nodes, KEYS, strict=True)
    ]
    ports = [replace(endpoints_number(n), ports={"bft": 24000 + n, "light": 21000 + n}) for n in range(1, 5)]
    return plan(network.spec, identities, ports)


def members(able: set[int], sign=signed) -> Ask:
    """Serves the recorded chain up to height 9, on the ports in `able`."""

    async def ask(url: str, method: str, params: Mapping[str, Any]) -> Any:
        if int(url.rpartition(":")[2]) not in able:
            raise RpcError("nobody")
        if method == "status":
            sync = {"latest_block_height": "9", "earliest_block_height": "1"}
            status = {"node_info": {"network": GENESIS["chain_id"]}, "sync_info": sync}
            return sign(int(url[-1]), status, params.get("nonce"))
        return recorded(int(params["height"]))[method == "validators"]

    return ask


async def learn(directory: Path, record: NodeRecord, able: set[int], timeout: float = 5.0) -> list[str]:
    ask = members(able)
    messages: list[str] = []
    await find_last_signed_height(directory, record, lambda level, text: messages.append(text), ask, timeout=timeout)
    return messages


@pytest.mark.parametrize("lost", [False, True])
async def test_proven_height_is_recorded(lost: bool, tmp_path: Path, record: NodeRecord) -> None:
    if lost:  # with all of CometBFT's data
        shutil.rmtree((tmp_path / SIGNED).parent)
    assert (await learn(tmp_path, record, {21002, 21003}))[-1] == "the node votes from height 12 on"
    assert json.loads((tmp_path / SIGNED).read_text()) == {"height": "11", "round": (1 << 31) - 1, "step": 3}
    assert oct((tmp_path / SIGNED).stat().st_mode & 0o777) == "0o600"
    assert await learn(tmp_path, record, set()) == []  # from now on it asks no peer


FORGED = {
    "unsigned": lambda ordinal, status, nonce: status,
    "replayed": lambda ordinal, status, nonce: signed(ordinal, status, "1"),
    "all by one member": lambda ordinal, status, nonce: signed(2, status, nonce),
    "changed": lambda ordinal, status, nonce: signed(ordinal, status | {"sync_info": {}}, nonce) | status,
}


@pytest.mark.parametrize("forgery", FORGED)
async def test_height_that_its_member_has_not_signed_does_not_count(tmp_path, record, forgery):
    assert not await find_last_signed_height(tmp_path, record, print, members({21002, 21003}, FORGED[forgery]))
    assert (tmp_path / SIGNED).read_bytes() == signing_state(LAST_HEIGHT)


@pytest.mark.parametrize(("heard", "counts"), [(10, True), (11, False), (0, False)])
async def test_earlier_release_counts_if_cometbft_has_heard_no_later_height(
    tmp_path, record, monkeypatch, heard, counts
):
    heights = {node_id(public_key(ordinal)): heard for ordinal in (2, 3)}
    monkeypatch.setattr(signing_height, "heights_heard", AsyncMock(return_value=heights))
    assert await find_last_signed_height(tmp_path, record, print, members({21002, 21003}, FORGED["unsigned"])) == counts


async def test_validator_waits_while_too_few_answer(tmp_path: Path, record: NodeRecord) -> None:
    with pytest.raises(NodeError, match="may vote only once enough other nodes"):
        await learn(tmp_path, record, {21004})
    assert (tmp_path / SIGNED).read_bytes() == signing_state(LAST_HEIGHT)


@pytest.mark.parametrize("content", ["", "{}", "[]", '{"height": "x"}'])
async def test_damaged_record_counts_as_lost(content: str, tmp_path: Path, record: NodeRecord) -> None:
    (tmp_path / SIGNED).write_text(content)
    assert (await learn(tmp_path, record, {21002, 21003}))[-1] == "the node votes from height 12 on"


async def test_node_with_blocks_starts_without_voting_and_restarts_once_others_answer(tmp_path, record):
    (tmp_path / SIGNED).unlink()
    (tmp_path / SIGNED).with_name("blockstore.db").mkdir()
    await learn(tmp_path, record, set())
    assert (tmp_path / SIGNED).read_bytes() == signing_state(LAST_HEIGHT)
    records = iter([record.model_copy(update={"peers": ()}), record])  # an early backup learns of its peers later
    with pytest.raises(RestartNeededError):
        await restart_when_height_is_known(tmp_path, records.__next__, print, members({21002, 21003}))
    assert (tmp_path / SIGNED).read_bytes() == signing_state(11)


async def test_late_answers_do_not_undo_that_the_operator_has_resumed_voting(tmp_path, record):
    answer = members({21002, 21003})

    async def resume_and_answer(*question):
        (tmp_path / SIGNED).write_bytes(signing_state(9))
        return await answer(*question)

    with pytest.raises(RestartNeededError):
        await restart_when_height_is_known(tmp_path, lambda: record, print, resume_and_answer)
    assert (tmp_path / SIGNED).read_bytes() == signing_state(9)


def lose_chain(directory: Path, *, height: int, base: int = 1) -> Path:
    """Leaves CometBFT's store from height `base` on, and removes geth's chain."""
    (directory / CHAIN_LOST).parent.mkdir(parents=True, exist_ok=True)
    (directory / CHAIN_LOST).touch()
    (directory / COMMITTED_FILE).write_text(json.dumps({"height": height, "hash": "0x" + "ab" * 32, "base": base}))
    store = (directory / COMMITTED_FILE).with_name("blockstore.db")
    store.mkdir(exist_ok=True)
    return store


async def find(directory: Path, record: NodeRecord, able: set[int], timeout: float = 5.0) -> str:
    messages: list[str] = []
    await find_blocks(directory, record, lambda level, text: messages.append(text), members(able), timeout=timeout)
    return " ".join(messages)


async def test_geth_is_refilled_from_a_complete_store(tmp_path: Path, record: NodeRecord) -> None:
    store = lose_chain(tmp_path, height=9)
    assert "from CometBFT's store" in await find(tmp_path, record, {21002, 21003, 21004})
    assert store.exists()
    assert not (tmp_path / CHAIN_LOST).exists()


async def test_long_chain_is_fetched_from_peers(
    tmp_path: Path, record: NodeRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorumkit.engines.bft.joining.sync.MIN_STATE_SYNC_BLOCKS", 8)
    store = lose_chain(tmp_path, height=9)
    assert "from CometBFT's store" in await find(tmp_path, record, {21002})  # state sync needs two peers
    assert store.exists()
    lose_chain(tmp_path, height=9)
    assert "joining the network again" in await find(tmp_path, record, {21002, 21003})
    assert not store.exists()


async def test_store_without_the_first_blocks_is_kept_until_another_node_shows_the_chain(
    tmp_path: Path, record: NodeRecord
) -> None:
    for height, able in ((9, set[int]()), (11, {21002, 21003})):  # no peer answers, or none has reached that height
        store = lose_chain(tmp_path, height=height, base=5)
        with pytest.raises(NodeError, match="only the blocks from height 5 on, and no other node"):
            await find(tmp_path, record, able)
        assert store.exists()
        assert (tmp_path / CHAIN_LOST).exists()
    lose_chain(tmp_path, height=10, base=5)
    assert "joining the network again" in await find(tmp_path, record, {21004})
    assert not store.exists()


async def test_nodes_that_lost_all_blocks_start_no_new_chain(tmp_path: Path, record: NodeRecord) -> None:
    lose_chain(tmp_path, height=9).rmdir()
    with pytest.raises(NodeError, match="CometBFT has no blocks, and no other node"):
        await find(tmp_path, record, set())
    assert (tmp_path / CHAIN_LOST).exists()
    await find(tmp_path, record, {21004})
    assert not (tmp_path / CHAIN_LOST).exists()
    lose_chain(tmp_path, height=0).rmdir()
    (tmp_path / SIGNED).write_bytes(signing_state(0))  # there was no chain yet
    await find(tmp_path, record, set())
    assert not (tmp_path / CHAIN_LOST).exists()


async def test_intact_node_asks_no_peer(tmp_path: Path, record: NodeRecord) -> None:
    store = lose_chain(tmp_path, height=9, base=5)
    (tmp_path / CHAIN_LOST).unlink()
    assert await find(tmp_path, record, set()) == ""
    assert store.exists()
