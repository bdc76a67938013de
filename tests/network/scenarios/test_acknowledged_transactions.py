"""Acknowledged transactions are mined, whichever process is killed in between."""

from __future__ import annotations

import contextlib
import json
from pathlib import Path

import pytest
from eth_account import Account

from quorumkit.errors import RpcError
from support.networks import RunningNetwork, destroy, eventually, processes_of

pytestmark = pytest.mark.network

ACCOUNTS = [Account.create() for _ in range(4)]
EACH = 12


def test_pending_transactions_are_mined_after_everything_is_killed(tmp_path: Path) -> None:
    network = RunningNetwork(tmp_path / "bank")
    network.path.mkdir()
    # Use accounts that the chain knows: unknown accounts may have only one transaction in the pool.
    genesis = {"alloc": {account.address: 1 for account in ACCOUNTS}}
    spec = {"name": "bank", "nodes": {"validators": 4}, "genesis": genesis}
    (network.path / "quorumkit.yaml").write_text(json.dumps(spec))
    try:
        network.up()
        chain_id = int(network.ask(1, "eth_chainId"), 16)

        def send(account: int, nonce: int, node: int) -> str:
            asked = {"chainId": chain_id, "nonce": nonce, "gas": 21000, "to": ACCOUNTS[0].address, "value": 0}
            kind = {"gasPrice": 0} if account % 2 else {"maxFeePerGas": 0, "maxPriorityFeePerGas": 0}
            raw = ACCOUNTS[account].sign_transaction(asked | kind).raw_transaction
            return str(network.ask_http(node, "eth_sendRawTransaction", "0x" + raw.hex()))

        # Two of four are down, so no block is made. Some accounts use another node for each transaction.
        network.on_node("node stop", "node3", "node4")
        sent = [
            send(account, nonce, 1 + (account + nonce * (account > 1)) % 2)
            for nonce in range(EACH)
            for account in range(len(ACCOUNTS))
        ]
        eventually(
            lambda: int(network.ask(1, "txpool_status")["pending"], 16) >= len(sent), "node 1 has all transactions"
        )
        for process in processes_of(network.path):
            process.kill()
        network.up()

        def missing() -> list[str]:
            with contextlib.suppress(RpcError):  # it is still indexing
                return [name for name in sent if network.ask(1, "eth_getTransactionReceipt", name) is None]
            return sent

        eventually(lambda: not missing(), "all of them are in blocks", pause=0.5)
    finally:
        destroy(network.path)
