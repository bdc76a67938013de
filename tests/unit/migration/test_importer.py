"""Staging and proposing contracts on a fake node."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import Mock

import pytest

from quorumkit.errors import NodeError, RpcError, WaitTimeoutError
from quorumkit.migration import importer, old_node
from quorumkit.migration.contracts import contracts_in
from quorumkit.migration.export import export_private
from quorumkit.migration.importer import Importer, batches
from quorumkit.util.reporting import silent
from support.fake_migration import FakeGoQuorum, FakeImporter
from support.states import Account, address

STATE = {address(size): Account(nonce=1, code=b"\0", storage=dict.fromkeys(range(size), 7)) for size in (1, 2, 3, 9)}


@pytest.fixture
async def contracts(serve, tmp_path):
    async with old_node.connect(serve(FakeGoQuorum({}, STATE)), "old") as node:
        await export_private(node, tmp_path / "state", None, silent, manager=None)
    return [replace(each, parties=("A", "B")) for _, each in sorted(contracts_in(tmp_path / "state").items())]


@pytest.fixture
def node():
    return Importer("node1", "A", FakeImporter("A", []))


async def test_large_contract_is_staged_in_parts(node, contracts, monkeypatch):
    monkeypatch.setattr(importer, "_PART_SLOTS", 4)
    monkeypatch.setattr(importer, "_REQUEST_SIZE", 1)

    await node.stage(contracts[-1:])

    assert (node.rpc.staged, node.rpc.requests) == ({address(9): (["A", "B"], STATE[address(9)])}, 3)


async def test_another_storage_root_is_an_error(node, contracts):
    with pytest.raises(NodeError, match=f"node1: {address(1)} has the storage root"):
        await node.stage([replace(contracts[0], storage_root=contracts[1].storage_root)])


@pytest.mark.parametrize(
    ("limit", "value", "sizes"), [("MAX_SLOTS", 3, [2, 1, 1]), ("MAX_CONTRACTS", 3, [3, 1]), ("MAX_SLOTS", 15, [4])]
)
async def test_changes_have_a_limited_size(contracts, monkeypatch, limit, value, sizes):
    monkeypatch.setattr(importer, limit, value)

    assert [len(batch) for batch in batches(contracts)] == sizes


async def test_node_that_is_behind_is_asked_again_until_the_timeout(node, monkeypatch):
    behind = RpcError("private transactions have run up to block 19 of 21: try again in a moment")
    node.rpc.quorumkit_privateContracts = Mock(side_effect=[behind, behind, [], behind])

    assert await node.present() == {}
    monkeypatch.setattr(importer, "_TIMEOUT", 0)
    with pytest.raises(RpcError, match="try again"):
        await node.present()


async def test_failed_transaction_is_reported_with_its_reason(node, contracts):
    node.rpc.eth_getTransactionReceipt = lambda _: {"status": "0x0", "reason": "a party is denied"}
    await node.stage(contracts)

    with pytest.raises(NodeError, match="failed: a party is denied"):
        await node.propose(contracts)


async def test_import_that_does_not_finish_is_reported(node, contracts, monkeypatch):
    await node.stage(contracts)
    change = await node.propose(contracts)
    monkeypatch.setattr(importer, "_TIMEOUT", 0.01)

    with pytest.raises(WaitTimeoutError, match="still waiting for the import"):
        await node.wait_until_done(change)
    node.rpc.changes[0]["state"] = "rejected"
    with pytest.raises(NodeError, match="is rejected"):
        await node.wait_until_done(change)
