"""The node's own votes go through its JSON-RPC server, and a command learns at once that one was dropped."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest
from eth_account import Account

from quorumkit.engines.bft.accounts import own_transactions
from quorumkit.engines.bft.accounts.own_transactions import raise_if_dropped, send_as_node, send_signed
from quorumkit.engines.node_files import record_of
from quorumkit.errors import NodeError, RpcError
from quorumkit.ethereum.accounts import AccountKey
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.ethereum.transaction_status import receipt_or_reason
from support.json_rpc_socket import json_rpc_socket
from support.samples import planned, spec_of

pytestmark = pytest.mark.virtual_time

KEY = AccountKey.fresh()
CALL = {"from": KEY.account, "to": KEY.account, "gas": "0x5208", "data": "0x"}


@pytest.fixture
def record(monkeypatch):
    monkeypatch.setattr(own_transactions, "load_account_key", lambda directory, account: KEY.secret)
    network = planned(spec_of(1, consensus={"kind": "bft"}))
    return record_of(network, network.node(1))


async def fill(method, call):
    return {"tx": {"maxPriorityFeePerGas": "0x0", "maxFeePerGas": "0x0"}}


async def test_vote_takes_another_nonce_but_no_other_refusal(tmp_path, record):
    sent, answers = [], [RpcError("nonce too low"), "0xabc", RpcError("may not send transactions")]

    def send(raw):
        sent.append(raw)
        if isinstance(answer := answers.pop(0), RpcError):
            raise answer
        return answer

    methods = {"eth_getTransactionCount": lambda *_: hex(len(sent)), "eth_sendRawTransaction": send}
    async with json_rpc_socket(tmp_path / record.engine_profile.ipc, **methods):
        assert await send_as_node(SimpleNamespace(call=fill), tmp_path, record, CALL) == "0xabc"
        with pytest.raises(RpcError, match="may not send"):
            await send_as_node(SimpleNamespace(call=fill), tmp_path, record, CALL)
    assert len(set(sent)) == 3
    assert Account.recover_transaction(sent[1]).lower() == KEY.account.lower()


async def test_signed_transaction_waits_for_a_server_that_starts(tmp_path, record):
    sent, sending = [], asyncio.create_task(send_signed(tmp_path, record, "0x01"))
    await asyncio.sleep(0.01)
    async with json_rpc_socket(tmp_path / record.engine_profile.ipc, eth_sendRawTransaction=sent.append):
        await sending
    assert sent == ["0x01"]


async def test_dropped_transaction_ends_the_wait(tmp_path, record):
    def status(transaction):
        if transaction == "old node":
            raise RpcError("the method does not exist")
        return {"state": transaction, "reason": "its role was revoked"}

    def receipt(transaction):
        if transaction == "starting":
            raise RpcError("transaction indexing is in progress")
        return {"status": "0x1"} if transaction == "included" else None

    await raise_if_dropped(tmp_path, record, "dropped")  # the server is away
    socket = tmp_path / record.engine_profile.ipc
    async with (
        json_rpc_socket(socket, quorumkit_transactionStatus=status, eth_getTransactionReceipt=receipt),
        await IpcRpc.connect(socket) as rpc,
    ):
        found = [await receipt_or_reason(rpc, each) for each in ("pending", "old node", "starting", "included")]
        assert found == [None, None, None, {"status": "0x1"}]
        with pytest.raises(RpcError, match="was dropped: its role was revoked"):
            await receipt_or_reason(rpc, "dropped")
        with pytest.raises(NodeError, match="was dropped: its role was revoked"):
            await raise_if_dropped(tmp_path, record, "dropped")
