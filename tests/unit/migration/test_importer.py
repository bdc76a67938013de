"""Staging and proposing contracts on a fake node."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import Mock

import pytest

from quorumkit.errors import CorruptFileError, NodeError, RpcError, WaitTimeoutError
from quorumkit.migration import importer, old_node
from quorumkit.migration.contracts import contracts_in
from quorumkit.migration.export import export_private
from quorumkit.migration.importer import batches
from quorumkit.operations.privacy import private
from quorumkit.util.reporting import silent
from support.fake_migration import FakeGoQuorum, FakeImporter, importer_of
from support.states import Account, address

STATE = {address(size): Account(nonce=1, code=b"\0", storage=dict.fromkeys(range(size), 7)) for size in (1, 2, 3, 9)}


@pytest.fixture
async def contracts(serve, tmp_path):
    async with old_node.connect(serve(FakeGoQuorum({}, STATE)), "old") as node:
        await export_private(node, tmp_path / "state", None, silent, manager=None)
    return [replace(each, parties=("A", "B")) for _, each in sorted(contracts_in(tmp_path / "state").items())]


@pytest.fixture
def fake():
    return FakeImporter("A", [])


@pytest.fixture
def node(fake):
    return importer_of(fake)


async def test_large_contract_is_staged_in_parts(node, fake, contracts, monkeypatch):
    monkeypatch.setattr(importer, "_PART_SLOTS", 4)
    monkeypatch.setattr(importer, "_REQUEST_SIZE", 1)

    await node.stage(contracts[-1:])

    assert (fake.staged, fake.requests) == ({address(9): (["A", "B"], STATE[address(9)])}, 3)


async def test_another_storage_root_is_an_error(node, contracts):
    with pytest.raises(CorruptFileError, match=f"A: {address(1)} has the storage root"):
        await node.stage([replace(contracts[0], storage_root=contracts[1].storage_root)])


@pytest.mark.parametrize(
    ("limit", "value", "sizes"), [("MAX_SLOTS", 3, [2, 1, 1]), ("MAX_CONTRACTS", 3, [3, 1]), ("MAX_SLOTS", 15, [4])]
)
async def test_changes_have_a_limited_size(contracts, monkeypatch, limit, value, sizes):
    monkeypatch.setattr(importer, limit, value)

    assert [len(batch) for batch in batches(contracts)] == sizes


async def test_node_that_is_behind_is_asked_again_until_the_timeout(node, fake, monkeypatch):
    behind = RpcError("private transactions have run up to block 19 of 21: try again in a moment")
    fake.quorumkit_privateContracts = Mock(side_effect=[behind, behind, []])
    assert await node.present() == {}

    fake.quorumkit_privateContracts = Mock(side_effect=behind)
    monkeypatch.setattr(private, "TIMEOUT", 0.01)
    with pytest.raises(WaitTimeoutError, match="has not taken effect"):
        await node.present()


async def test_failed_transaction_is_reported_with_its_reason(node, fake, contracts):
    fake.eth_getTransactionReceipt = lambda _: {"status": "0x0", "reason": "a party is denied"}
    await node.stage(contracts)

    with pytest.raises(NodeError, match="failed: a party is denied"):
        await node.propose(contracts)


async def test_import_that_has_ended_is_not_taken_for_done(node, fake, contracts):
    await node.stage(contracts)
    change = await node.propose(contracts)
    fake.changes[0]["state"] = "declined"

    with pytest.raises(NodeError, match="a party declined it"):
        await node.approve(change, ("A", "B"))
