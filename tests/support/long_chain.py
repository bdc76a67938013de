"""A geth and its JSON-RPC server without consensus, which can make many blocks quickly."""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from quorumkit.engines.base import Binary
from quorumkit.engines.bft.bridge.engine_api import NO_HASH, Geth, geth_rpc
from quorumkit.engines.geth_common.json_rpc import RPC_SERVER
from quorumkit.ethereum.accounts import AccountKey, Transaction, sign
from quorumkit.ethereum.rpc import IpcRpc
from support.bft_geth import CHAIN_ID, RealGeth
from support.ports import free_ports
from support.waiting import until

_BATCH = 100


def topic(number: int) -> str:
    return f"0x{number:064x}"


def _logging_transaction(number: int) -> str:
    """Returns a creation of a contract whose constructor logs `topic(number)`."""
    code = bytes.fromhex(f"7f{number:064x}5f5fa1")
    return sign(Transaction(CHAIN_ID, 0, 100_000, b"", 0, code, gas_price=0), AccountKey.fresh()).raw


@dataclass
class LongChain:
    geth: IpcRpc
    server: IpcRpc
    pids: Sequence[int]
    head: int = 0

    async def add_blocks(self, count: int, *, log_every: int = 0) -> None:
        """Adds final blocks. Each block whose number is a multiple of `log_every` has a log with that number."""
        last = self.head + count
        while self.head < last:
            numbers = range(self.head + 1, min(self.head + _BATCH, last) + 1)
            calls = [
                (
                    _attributes(number),
                    [_logging_transaction(number)] if log_every and number % log_every == 0 else [],
                    None,
                )
                for number in numbers
            ]
            newest = (await self.geth.call_each("testing_commitBlockV1", calls))[-1]
            assert isinstance(newest, str), newest
            assert await Geth(self.geth).moves_to(newest)
            self.head = numbers[-1]


def _attributes(number: int) -> dict[str, object]:
    return {
        "timestamp": hex(number),
        "prevRandao": NO_HASH,
        "suggestedFeeRecipient": "0x" + "00" * 20,
        "withdrawals": [],
        "parentBeaconBlockRoot": topic(number),
    }


@contextlib.asynccontextmanager
async def long_chain(binary: Binary, directory: Path, *, geth_index: bool = False) -> AsyncIterator[LongChain]:
    """Runs both programs, with the server's log index, or with geth's own."""
    flags = ["--verbosity", "2", "--crypto.kzg.lazy", *([] if geth_index else ["--history.logs.disable"])]
    geth = RealGeth(binary.path, directory, flags=flags)
    (directory / "server.toml").write_text(f'[Node]\nHTTPHost = "127.0.0.1"\nHTTPPort = {free_ports(1)[0]}\n')
    command = [binary.helpers[RPC_SERVER].path, "--config", "server.toml", "--geth", geth.ipc.name]
    command += ["--socket", "server.ipc", "--modules", "eth", *([] if geth_index else ["--log-index", "log-index"])]
    async with contextlib.AsyncExitStack() as running:
        geth.start()
        running.callback(geth.kill)
        server = running.enter_context(
            await asyncio.to_thread(subprocess.Popen, command, cwd=directory, stdout=subprocess.DEVNULL)
        )
        running.callback(server.terminate)
        await until((directory / "server.ipc").exists, "the JSON-RPC server listens")
        assert geth._process is not None
        yield LongChain(
            await running.enter_async_context(await geth_rpc(geth.ipc)),
            await running.enter_async_context(await geth_rpc(directory / "server.ipc")),
            [geth._process.pid, server.pid],
        )
