"""Lookup of blocks, transactions and addresses, with bounded responses."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from quorumkit.dashboard import blocks, lookup
from quorumkit.dashboard.abis import read_interfaces
from quorumkit.dashboard.lookup import NothingFoundError
from quorumkit.errors import UsageError
from quorumkit.ethereum.abi import Interfaces
from quorumkit.ethereum.contracts import storage_contract
from quorumkit.ethereum.hashing import keccak256
from quorumkit.model.directory import NetworkDirectory
from support.branching_chain import hash_of, refused
from support.dashboard import CONTRACT, SENDER, Fixture, receipt, shown, transaction
from support.waiting import until

STORED = "0x" + "%064x"


@pytest.fixture
def fixture(generated: NetworkDirectory, monkeypatch: pytest.MonkeyPatch) -> Fixture:
    fixture = Fixture(generated, monkeypatch)
    fixture.interfaces = read_interfaces([])
    fixture.chain.transactions[3] = [transaction(1, storage_contract().set_data(42))]
    fixture.chain.receipts[hash_of(1, "d")] = receipt(1)
    return fixture


async def test_search_term_is_classified_by_its_form(fixture: Fixture) -> None:
    async with fixture.watching() as watching:
        for text, kind, name in (
            (" node2 ", "node", "node2"),
            ("3", "block", "3"),
            ("#0", "block", "0"),
            ("0x3", "block", "3"),
            (hash_of(2), "block", hash_of(2)),
            (hash_of(1, "d"), "transaction", hash_of(1, "d")),
            (CONTRACT.upper().replace("X", "x"), "address", CONTRACT),
            (CONTRACT[2:], "address", CONTRACT),
        ):
            assert await watching.lookup.find(text) == {"kind": kind, "id": name}
        for text, message in (
            ("1,000", "no block 1,000 yet: the newest is 5"),
            (hash_of(1, "e"), "no block and no transaction"),
            ("<script>", "not a block number"),
        ):
            with pytest.raises(NothingFoundError, match=message):
                await watching.lookup.find(text)


async def test_transaction_is_shown_with_decoded_call_and_logs(fixture: Fixture) -> None:
    stored = "0x" + keccak256(b"Stored(address,uint256)").hex()
    log = {"address": CONTRACT, "topics": [stored, "0x" + "00" * 12 + SENDER[2:]], "data": STORED % 42}
    unknown = {"address": CONTRACT, "topics": [], "data": "0x" + "ff" * 100_000}
    fixture.chain.receipts[hash_of(1, "d")] = receipt(1, logs=[log, *[unknown] * 150])

    async with fixture.watching() as watching:
        found = await watching.lookup.transaction(hash_of(1, "d"))
        assert (found["ok"], found["block"], found["value"]) == (True, 3, str(10**18))
        assert found["call"]["signature"] == "set(uint256)"
        assert found["call"]["arguments"][0]["value"] == "42"
        assert found["logs"][0]["event"]["name"] == "Stored"
        assert (len(found["logs"]), found["log_count"]) == (100, 151)
        assert len(json.dumps(found)) < 1_000_000


@pytest.mark.parametrize(
    ("answer", "used", "why"),
    [
        (
            refused("execution reverted", 3, f"0xcf479181{5:064x}{7:064x}"),
            30_000,
            "execution reverted: InsufficientBalance(balance: 5, needed: 7)",
        ),
        (
            refused("execution reverted", 3, "0xdeadbeef"),
            30_000,
            "execution reverted: error 0xdeadbeef, which no ABI given here names",
        ),
        (
            refused("execution reverted: too little", 3, f"0x08c379a0{32:064x}{3:064x}{'616263':0<64}"),
            30_000,
            "execution reverted: too little",
        ),
        (refused("execution reverted: too\x1b little", 3), 30_000, "execution reverted: too? little"),
        ("0x", 50_000, "it ran out of gas"),
        ("0x", 30_000, "it does not fail when called alone: an earlier transaction in the block caused this"),
    ],
)
async def test_revert_reason_is_found(fixture: Fixture, answer: object, used: int, why: str) -> None:
    fixture.chain.receipts[hash_of(1, "d")] = receipt(1, status="0x0", gasUsed=hex(used))
    fixture.chain.answers["eth_call"] = answer
    amounts = [{"name": name, "type": "uint256"} for name in ("balance", "needed")]
    fixture.interfaces = Interfaces([[{"type": "error", "name": "InsufficientBalance", "inputs": amounts}]])

    async with fixture.watching() as watching:
        found = await watching.lookup.transaction(hash_of(1, "d"))
        assert (found["ok"], found["failure"]) == (False, why)


async def test_pending_transaction_has_no_outcome(fixture: Fixture) -> None:
    fixture.chain.transactions[3][0]["blockNumber"] = None
    del fixture.chain.receipts[hash_of(1, "d")]

    async with fixture.watching() as watching:
        found = await watching.lookup.transaction(hash_of(1, "d"))
        assert (found["ok"], found["block"]) == (None, None)
        assert "logs" not in found
        with pytest.raises(NothingFoundError):
            await watching.lookup.transaction(hash_of(9, "d"))


async def test_block_is_paginated(fixture: Fixture) -> None:
    fixture.chain.transactions[4] = [transaction(number, to=None) for number in range(250)]
    fixture.chain.answers["eth_getBlockReceipts"] = [receipt(number, status="0x0") for number in range(250)]

    async with fixture.watching() as watching:
        found = await watching.lookup.block("4", 200)
        assert (found["transactions"], found["first"], len(found["rows"])) == (250, 200, 50)
        assert found["rows"][0]["ok"] is False
        assert (await watching.lookup.block(hash_of(2)))["number"] == 2
        for name in ("99", "latest", "-1"):
            with pytest.raises(NothingFoundError):
                await watching.lookup.block(name)


async def test_newest_transactions_span_blocks_and_are_fetched_once(fixture: Fixture) -> None:
    fixture.chain.transactions[2] = [transaction(number) for number in range(10, 30)]
    for number in range(10, 30):
        fixture.chain.receipts[hash_of(number, "d")] = receipt(number, status="0x0")

    async with fixture.watching() as watching:
        first, second = await asyncio.gather(watching.lookup.newest(), watching.lookup.newest())
        assert first == second
        assert [(row["block"], row["hash"]) for row in first["rows"][:3]] == [
            (3, hash_of(1, "d")),
            (2, hash_of(29, "d")),
            (2, hash_of(28, "d")),
        ]
        assert [row["ok"] for row in first["rows"]] == [True, *[False] * 11]
        assert sum(each[0] == "eth_getTransactionReceipt" for each in fixture.chain.asked) == lookup.NEWEST


async def test_newest_transactions_outlive_their_cached_blocks(
    fixture: Fixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(blocks, "MAX_BLOCKS", 4)

    async with fixture.watching() as watching:

        async def listed() -> list[int]:
            return [row["block"] for row in (await watching.lookup.newest())["rows"]]

        assert await listed() == [3]
        for height, expected in ((25, [3]), (45, [44, 3])):
            fixture.chain.transactions[44] = [transaction(44)]
            fixture.chain.grow(20)
            fixture.platform.notify()
            await until(lambda height=height: watching.blocks.newest.number == height)
            assert await listed() == expected


async def test_address_is_shown_with_its_newest_transactions(fixture: Fixture, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lookup, "_MAX_BLOCKS", 1)
    fixture.chain.answers |= {"eth_getBalance": hex(7), "eth_getTransactionCount": "0x2", "eth_getCode": "0x6001"}
    fixture.chain.transactions[2] = [transaction(2)]

    async with fixture.watching() as watching:
        found = await watching.lookup.address(CONTRACT)
        assert (found["balance"], found["nonce"], found["code_size"]) == ("7", 2, 2)
        assert [row["method"] for row in found["rows"]] == ["set"]
        assert found["searched_from"] == 3  # no more than one block with transactions in it was searched
        with pytest.raises(NothingFoundError):
            await watching.lookup.address("0x12")


async def test_node_is_found_by_its_members_name(fixture: Fixture) -> None:
    fixture.platform.aliases = {"node2": "insurer", "node9": "auditor"}
    async with fixture.watching() as watching:
        assert await watching.lookup.find("Insurer") == {"kind": "node", "id": "node2"}
        assert await watching.lookup.find("auditor") == {"kind": "node", "id": "node9"}
        fixture.platform.put({"node2": "stopped"})
        await until(lambda: shown(watching)["wellbeing"]["title"] == "insurer is stopped")


async def test_transaction_in_one_nodes_pool_is_found_with_the_nonce_that_it_waits_for(fixture: Fixture) -> None:
    fixture.chain.answers["quorumkit_transactionStatus"] = {"state": "unknown"}
    fixture.own_chain("node2").answers |= {
        "eth_getTransactionByHash": transaction(7) | {"blockNumber": None},
        "quorumkit_transactionStatus": {"state": "waiting", "since": 1000, "waitsForNonce": "0x0"},
    }
    async with fixture.watching() as watching:
        assert (await watching.lookup.find(hash_of(7, "d")))["kind"] == "transaction"
        status = (await watching.lookup.transaction(hash_of(7, "d")))["status"]
        assert (status["state"], status["waits_for_nonce"], status["node"]) == ("waiting", 0, "node2")


async def test_dropped_transaction_has_the_reason_of_the_node_that_accepted_it(fixture: Fixture) -> None:
    fixture.chain.answers["quorumkit_transactionStatus"] = {"state": "pending"}
    dropped = {"state": "dropped", "since": 1000, "reason": "give its sender a role: quorumkit permissions grant 0xaa"}
    fixture.own_chain("node3").answers["quorumkit_transactionStatus"] = dropped
    async with fixture.watching() as watching:
        status = (await watching.lookup.transaction(hash_of(7, "d")))["status"]
        assert (status["state"], status["reason"]) == ("dropped", f"{dropped['reason']} -d {fixture.directory.path}")


ABI = [
    {"type": "function", "name": "sell", "inputs": [{"name": "kind", "type": "Shop.Kind"}]},
    {"type": "function", "name": "mint", "inputs": [{"name": "to", "type": "address"}]},
]
MINT = "0x6a627842" + "00" * 12 + SENDER[2:]


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("Token.json", ABI),
        ("Token.abi", ABI),
        ("Token.json", {"abi": ABI}),
        ("combined.json", {"contracts": {"Token.sol:Token": {"abi": json.dumps(ABI)}}, "version": "0.7.6"}),
        ("build-info.json", {"output": {"contracts": {"Token.sol": {"Old": {"abi": []}, "Token": {"abi": ABI}}}}}),
    ],
    ids=[
        "an ABI",
        "solc --abi",
        "an artifact",
        "solc --combined-json",
        "solc --standard-json",
    ],
)
def test_abis_are_read_in_common_tool_formats(tmp_path: Path, name: str, value: object) -> None:
    (tmp_path / "out/Token.sol").mkdir(parents=True)
    (tmp_path / "out/Token.sol" / name).write_text(json.dumps(value))
    (tmp_path / "out/cache.json").write_text("{}")
    (tmp_path / "out/broken.json").write_text("{")
    for named in (tmp_path / "out", tmp_path / "out/Token.sol" / name):
        found = read_interfaces([named]).call(MINT)
        assert found is not None
        assert found.name == "mint"


@pytest.mark.parametrize(
    ("name", "content", "message"),
    [
        ("a.json", "{", "not an ABI .*line 1"),
        ("a.json", "Grüße", "line 1 is not UTF-8 text"),
        ("a.json", '{"abi": [{"type": "function"}]}', "not an ABI"),
        ("a.json", '{"abi": "["}', "not an ABI"),
        ("a.json", "[" * 100_000, "not an ABI"),
        ("b.json", "[]", "a.json: there is no such file"),
        ("a.json/c.json", "{}", "no file below it holds an ABI"),
    ],
)
def test_invalid_abi_is_refused(tmp_path: Path, name: str, content: str, message: str) -> None:
    (tmp_path / name).parent.mkdir(exist_ok=True)
    (tmp_path / name).write_text(content, encoding="latin-1")
    with pytest.raises(UsageError, match=message):
        read_interfaces([tmp_path / "a.json"])
