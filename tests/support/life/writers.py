"""Applications that send all the time, and never wait for a receipt."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import AccountKey
from quorumkit.ethereum.rpc import HttpRpc
from support import counter
from support.life.checks import becomes
from support.private_client import Client

_INTERVAL = 0.08  # seconds; each block has several transactions of each writer


class Writer:
    """Adds 1 to a counter of its own with each transaction. It never sends one again for which it has got a hash."""

    def __init__(self, url, *, counts_nonces):
        self.client, self.hashes = Client(url), []
        self.contract = counter.deploy(self.client)
        self._counts_nonces, self._key, self._stopping = counts_nonces, AccountKey.fresh(), threading.Event()
        self._chain_id = int(self.client("eth_chainId"), 16)
        self._thread = ThreadPoolExecutor(1)

    def __repr__(self):
        return f"the writer at {self.client.url} that {'counts' if self._counts_nonces else 'asks for'} its nonces"

    def start(self):
        self._writing = self._thread.submit(asyncio.run, self._write())

    def stop(self):
        self._stopping.set()
        self._thread.shutdown()

    def check_progress(self):
        """Waits until the writer has got a further hash, and all its transactions so far have run."""
        count = len(self.hashes)

        def progress():
            if self._writing.done():
                self._writing.result()
            return min(counter.total(self.client, self.contract), count + 1)

        becomes(progress, count + 1, f"the transactions of {self} that have run")

    def check_receipts(self):
        self._writing.result()
        becomes(lambda: counter.total(self.client, self.contract), len(self.hashes), f"the counter of {self}")

        async def receipts():
            async with HttpRpc(self.client.url) as rpc:
                return [await rpc.call("eth_getTransactionReceipt", each) for each in self.hashes]

        totals = [each and int(each["logs"][0]["data"], 16) for each in asyncio.run(receipts())]
        assert totals == [*range(1, len(self.hashes) + 1)], self

    async def _write(self):
        nonce, signed, numbers = None, None, itertools.count()
        async with HttpRpc(self.client.url) as rpc:
            while not self._stopping.is_set():
                await asyncio.sleep(_INTERVAL)
                is_repeated = signed is not None
                with contextlib.suppress(RpcError):  # the node is down, or its group is blocked
                    if not is_repeated:
                        if nonce is None or not self._counts_nonces:
                            nonce = int(await rpc.call("eth_getTransactionCount", self._key.account, "pending"), 16)
                        note = next(numbers).to_bytes(4)
                        signed = counter.signed_add(self._key, self._chain_id, nonce, self.contract, note=note)
                    await self._send(rpc, signed, is_repeated)
                    self.hashes.append(signed.hash)
                    nonce, signed = nonce + 1, None

    async def _send(self, rpc, signed, is_repeated):
        """A node that was killed before its answer may have accepted the transaction, so the same one is repeated."""
        try:
            await rpc.call("eth_sendRawTransaction", signed.raw)
        except RpcError as error:
            assert "underpriced" not in error.message, (self, error.message)
            if "already known" not in error.message and "nonce too low" not in error.message:
                raise
            assert is_repeated, (self, error.message)
