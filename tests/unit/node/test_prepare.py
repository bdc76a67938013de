"""The genesis block as clients compute it, and a node's handling of the chain on its disk."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path
from typing import Any, cast

import pytest

from quorumkit.engines.base import Binary
from quorumkit.engines.node_files import record_of, render_genesis
from quorumkit.errors import CorruptFileError, GenesisMismatchError, NodeError, RpcError
from quorumkit.ethereum.hashing import genesis_block_hash
from quorumkit.ethereum.rpc import Rpc
from quorumkit.model.engine import engine_profile
from quorumkit.model.genesis_state import GENESIS_MARKER
from quorumkit.model.node_record import NodeRecord
from quorumkit.node.log import ErrorReporter, StandardOutput
from quorumkit.node.prepare import Preparation, check_first_block, must_create_chain, read_genesis
from support.samples import planned, spec_of

CHAIN = Path("data/geth/chaindata")
FORKS = ["homestead", "eip150", "eip155", "eip158", "byzantium", "constantinople", "petersburg", "istanbul"]


def many_accounts() -> dict[str, Any]:
    alloc: dict[str, Any] = {
        f"{(n * 0x9E3779B97F4A7C15F39CC0605CEDC834) % (1 << 160):040x}": {"balance": hex(n**7 + 1)} for n in range(300)
    }
    words = {0: "00" * 31 + "07", 1: "ff" * 32, 2: "00" * 32}
    alloc["00" * 19 + "aa"] = {
        "balance": "1000",
        "nonce": "0x5",
        "code": "0x6001600101",
        "storage": {f"0x{slot:064x}": "0x" + word for slot, word in words.items()},
    }
    return {
        "config": {
            "chainId": 7,
            **{f"{fork}Block": 0 for fork in [*FORKS, "berlin", "london"]},
            "clique": {"period": 1, "epoch": 30000},
        },
        "timestamp": "0x5",
        "gasLimit": "0x1c9c380",
        "difficulty": "1",
        "extraData": "0x" + "00" * 32 + "11" * 20 + "00" * 65,
        "alloc": alloc,
    }


QBFT = {
    "config": {
        "chainId": 1337,
        **{f"{fork}Block": 0 for fork in FORKS},
        "isQuorum": True,
        "qbft": {"epochlength": 30000, "blockperiodseconds": 1, "policy": 0, "ceil2Nby3Block": 0},
    },
    "nonce": "0x0",
    "timestamp": "0x0",
    "gasLimit": "0x1c9c380",
    "coinbase": "0x" + "00" * 20,
    "difficulty": "0x1",
    "mixHash": "0x63746963616c2062797a616e74696e65206661756c7420746f6c6572616e6365",
    "extraData": "0xf84fa0" + "00" * 32 + "ea94521db398a9230286709075bca28e3bd2503dcbb8"
    "947c15ee10a3d93a2af59c1d087b1326cf9acf530cc080c0",
    "alloc": {
        "6e89e49a5f2459b4ce6c2145a5bcb7c4c49a12d6": {"balance": "0x3635c9adc5dea00000"},
        "ffe7bf226246c4b9dbb3d9a491af7bc46307d144": {"balance": "0x3635c9adc5dea00000"},
    },
}


@pytest.mark.parametrize(
    ("genesis", "client_hash"),
    [
        # geth 1.13.15: `geth init`, then eth.getBlock(0).hash
        (many_accounts(), "0x20bf247cd79ca05c04cc2036363443c77e7f09727f12a3ee56302e15947837b2"),
        # GoQuorum 24.4.1
        (QBFT, "0xdb8afd3441d5eabe905f6aabee1e1bfab18677660d5a3254bbc16448d7e7629d"),
    ],
)
def test_genesis_hash_matches_the_clients(genesis: dict[str, Any], client_hash: str) -> None:
    assert genesis_block_hash(genesis) == client_hash


@pytest.mark.parametrize("field", ["gasLimit", "timestamp", "difficulty", "extraData", "alloc", "baseFeePerGas"])
def test_every_field_changes_the_genesis_hash(field: str) -> None:
    changed: dict[str, Any] = many_accounts()
    changed[field] = {} if field == "alloc" else "0x77"
    assert genesis_block_hash(changed) != genesis_block_hash(many_accounts())


def test_unknown_header_format_gives_no_hash() -> None:
    genesis = many_accounts()
    genesis["config"]["shanghaiTime"] = 0
    assert genesis_block_hash(genesis) is None


@pytest.fixture
def node(tmp_path: Path) -> Path:
    (tmp_path / "data").mkdir()
    (tmp_path / "genesis.json").write_bytes(render_genesis(planned(spec_of(1))))
    return tmp_path


def record(consensus: str = "clique", *, nodes: int = 2) -> NodeRecord:
    network = planned(spec_of(nodes))
    made = record_of(network, network.node(1))
    return made.model_copy(update={"consensus": made.consensus.model_copy(update={"kind": consensus})})


def chain(node: Path, *files: str) -> None:
    folder = node / "data/geth/chaindata"
    folder.mkdir(parents=True, exist_ok=True)
    for name in files:
        (folder / name).write_text("x")


def mark(node: Path, digest: str | None = None) -> None:
    digest = digest or hashlib.sha256((node / "genesis.json").read_bytes()).hexdigest()
    (node / GENESIS_MARKER).write_text(digest + "\n")


def to_be_made(node: Path, engine: str = "geth", consensus: str = "clique") -> bool:
    made = record(consensus)
    made = made.model_copy(update={"engine": made.engine.model_copy(update={"kind": engine})})
    return must_create_chain(node, engine_profile(engine, consensus), made, read_genesis(node))


def test_existing_chain_is_left_alone(node: Path) -> None:
    chain(node, "CURRENT", "MANIFEST-000001")
    mark(node)
    assert not to_be_made(node)


@pytest.mark.parametrize("left", ["nothing", "an empty folder"])
def test_missing_chain_is_recreated_despite_the_marker(node: Path, left: str) -> None:
    if left == "an empty folder":
        chain(node)
    mark(node)
    assert to_be_made(node)
    assert to_be_made(node, "goquorum", "qbft")


def test_only_node_does_not_restart_its_chain(node: Path) -> None:
    alone = record(nodes=1)
    assert must_create_chain(node, alone.engine_profile, alone, read_genesis(node))
    mark(node)
    with pytest.raises(CorruptFileError, match="no other node has"):
        must_create_chain(node, alone.engine_profile, alone, read_genesis(node))


def test_only_node_rebuilds_its_chain_from_the_consensus_store(node: Path) -> None:
    alone = record("bft", nodes=1)
    mark(node)
    with pytest.raises(CorruptFileError, match="no other node has"):
        must_create_chain(node, alone.engine_profile, alone, read_genesis(node))
    store = node / "cometbft/data/blockstore.db"
    store.mkdir(parents=True)
    for base in (1, 5):
        decided = {"height": 9, "hash": "0x" + "ab" * 32, "base": base}
        store.with_name("committed.json").write_text(json.dumps(decided))
        if base == 1:
            assert must_create_chain(node, alone.engine_profile, alone, read_genesis(node))
        else:  # it has pruned the first blocks
            with pytest.raises(CorruptFileError, match="no other node has"):
                must_create_chain(node, alone.engine_profile, alone, read_genesis(node))


def test_unfinished_chain_is_created_again(node: Path) -> None:
    assert to_be_made(node)
    chain(node, "LOCK")
    assert to_be_made(node)
    chain(node, "CURRENT")
    assert to_be_made(node)


def test_chain_of_another_genesis_is_refused(node: Path) -> None:
    chain(node, "CURRENT")
    mark(node, "ab" * 32)
    with pytest.raises(GenesisMismatchError, match="chain of node1"):
        to_be_made(node)


def test_damaged_chain_is_not_overwritten(node: Path) -> None:
    chain(node, "000004.sst", "MANIFEST-000001")
    mark(node)
    with pytest.raises(CorruptFileError, match="CURRENT is missing"):
        to_be_made(node)


@pytest.mark.parametrize("left", ["the marker", "raft's log", "both"])
def test_raft_member_does_not_restart_its_chain(node: Path, left: str) -> None:
    assert to_be_made(node, "goquorum", "raft")
    if left != "raft's log":
        mark(node)
    if left != "the marker":
        (node / "data/raft-wal").mkdir()
    with pytest.raises(CorruptFileError, match="raft member"):
        to_be_made(node, "goquorum", "raft")


@pytest.mark.parametrize("content", ["", "{", "[]", "5", '{"alloc": 7}', '{"alloc": {"aa": {}}}'])
def test_invalid_genesis_is_reported(node: Path, content: str) -> None:
    (node / "genesis.json").write_text(content)
    with pytest.raises(CorruptFileError, match=r"genesis\.json: not a genesis"):
        read_genesis(node)


class Client:
    def __init__(self, block: Any) -> None:
        self._block = block

    async def call(self, method: str, *params: Any) -> Any:
        assert (method, params) == ("eth_getBlockByNumber", ("0x0", False))
        return self._block


async def test_client_on_the_right_chain_is_accepted(node: Path) -> None:
    genesis = read_genesis(node)
    await check_first_block(cast(Rpc, Client({"hash": genesis.block_hash})), genesis, "node1", CHAIN)


async def test_client_on_another_chain_is_refused(node: Path) -> None:
    mainnet = "0xd4e56740f876aef8c010b86a40d5f56745a118d0906a34e69aec8c0db1cb8fa3"
    with pytest.raises(GenesisMismatchError, match=f"another chain: block 0 is {mainnet}"):
        await check_first_block(cast(Rpc, Client({"hash": mainnet})), read_genesis(node), "node1", CHAIN)


async def test_client_without_block_0_needs_a_repair(node: Path) -> None:
    with pytest.raises(GenesisMismatchError, match="has lost block 0"):
        await check_first_block(cast(Rpc, Client(None)), read_genesis(node), "node1", CHAIN)


@pytest.mark.parametrize("block", [7, {}, [], "0x"])
async def test_client_that_answers_garbage_is_not_accepted(node: Path, block: Any) -> None:
    with pytest.raises(RpcError, match="node1: unexpected answer"):
        await check_first_block(cast(Rpc, Client(block)), read_genesis(node), "node1", CHAIN)


CLIENT = """#!/bin/sh
echo "$@" >> calls
case "$*" in *init*) mkdir -p data/geth/chaindata; touch data/geth/chaindata/CURRENT; test ! -e full;; esac
"""


class Prepared(Preparation):
    """Prepares its directory with a client that only records its calls."""

    def find_binary(self, override: Path | None) -> Binary:
        assert override is not None
        return Binary(override, "1", "")

    def check_identity(self) -> None:
        pass


async def calls(node: Path) -> int:
    """Prepares the node again, and returns how often the client has been called to create a chain."""
    (node / "client").write_text(CLIENT)
    (node / "client").chmod(0o755)
    preparation = Prepared(node, record(), log := StandardOutput(), ErrorReporter(log, lambda _: None))
    await preparation.run(override=node / "client", tm_override=None)
    return len((node / "calls").read_text().splitlines())


async def test_chain_is_created_only_when_missing_and_from_the_same_genesis(node: Path) -> None:
    assert [await calls(node), await calls(node)] == [1, 1]
    (node / "data/geth/chaindata/CURRENT").unlink()
    assert [await calls(node), await calls(node)] == [2, 2]
    genesis = json.loads((node / "genesis.json").read_bytes())
    (node / "genesis.json").write_text(json.dumps(genesis | {"timestamp": "0x7"}))
    with pytest.raises(GenesisMismatchError):
        await calls(node)
    assert len((node / "calls").read_text().splitlines()) == 2


async def test_interrupted_recreation_is_repeated(node: Path) -> None:
    """The marker of the first chain must not count for the second."""
    assert await calls(node) == 1
    (node / "data/geth/chaindata/CURRENT").unlink()
    (node / "full").touch()
    with pytest.raises(NodeError, match=r"rejected genesis\.json: exit code 1"):
        await calls(node)
    (node / "full").unlink()
    assert [await calls(node), await calls(node)] == [3, 3]
