"""Sends transactions during a test, and checks that all acknowledged ones end up in blocks."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle
from pathlib import Path

from eth_account import Account

from quorumkit.errors import RpcError
from support.networks import RunningNetwork


@contextlib.contextmanager
def sending(network: RunningNetwork, to: Path) -> Iterator[None]:
    """Sends transactions through all nodes during the block, and writes the acknowledged hashes to the file `to`."""
    over = threading.Event()

    def send() -> list[str]:
        acknowledged = []
        for number in cycle((1, 2, 3, 4)):
            if over.wait(0.02):
                break
            account = Account.create()
            transaction = {"chainId": 1337, "nonce": 0, "gas": 21000, "gasPrice": 0, "to": account.address, "value": 0}
            raw = "0x" + account.sign_transaction(transaction).raw_transaction.hex()
            with contextlib.suppress(RpcError):
                acknowledged.append(str(network.ask_http(number, "eth_sendRawTransaction", raw)))
        return acknowledged

    with ThreadPoolExecutor(1) as thread:
        sent = thread.submit(send)
        try:
            yield
        finally:
            over.set()
    assert len(sent.result()) > 20
    to.write_text("\n".join(sent.result()))
