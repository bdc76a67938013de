"""A geth and its JSON-RPC server without consensus, which can make many blocks quickly."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import subprocess
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from quorumkit.engines.base import Binary
from quorumkit.engines.bft.bridge.engine_api import NO_HASH, Geth, geth_rpc
from quorumkit.engines.geth_common.json_rpc import RPC_SERVER
from quorumkit.ethereum.accounts import AccountKey, Transaction, sign
from quorumkit.ethereum.rpc import IpcRpc
from support.bft_geth import CHAIN_ID, SYSTEM_CONTRACTS, RealGeth
from support.ports import free_ports

_BATCH = 100
_NO_INDEX = "--history.logs.disable"
_HISTORY_CONTRACTS = [address for address in SYSTEM_CONTRACTS if address.lower().endswith(("beac02", "002935"))]
"""The contracts of EIP-4788 and EIP-2935, which record each block."""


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
    head: int

    async def add_empty_blocks(self, count: int) -> None:
        await _add_blocks(self.geth, range(self.head + 1, self.head + count + 1), 0)
        self.head += count


async def _add_blocks(geth: IpcRpc, numbers: range, log_every: int) -> None:
    """Adds final blocks. Each block whose number is a multiple of `log_every` has a log with that number."""
    for first in range(0, len(numbers), _BATCH):
        calls = [
            (_attributes(number), [_logging_transaction(number)] if log_every and number % log_every == 0 else [], None)
            for number in numbers[first : first + _BATCH]
        ]
        newest = (await geth.call_each("testing_commitBlockV1", calls))[-1]
        assert isinstance(newest, str), newest
        assert await Geth(geth).moves_to(newest)


def _attributes(number: int) -> dict[str, object]:
    return {
        "timestamp": hex(number),
        "prevRandao": NO_HASH,
        "suggestedFeeRecipient": "0x" + "00" * 20,
        "withdrawals": [],
        "parentBeaconBlockRoot": topic(number),
    }


@contextlib.asynccontextmanager
async def long_chain(
    binary: Binary,
    directory: Path,
    blocks: int,
    *,
    log_every: int,
    geth_index: bool = False,
    block_history: bool = True,
) -> AsyncIterator[LongChain]:
    """Creates a chain, and then runs both programs on it, with the server's log index or with geth's own. Without
    `block_history`, the system contracts record nothing, so an empty block leaves the state as it is."""
    alloc = None if block_history else {each: {"balance": "0x1", "code": "0x00"} for each in _HISTORY_CONTRACTS}
    geth = RealGeth(binary.path, directory, flags=["--verbosity", "2", "--crypto.kzg.lazy"], alloc=alloc)
    (directory / "server.toml").write_text(f'[Node]\nHTTPHost = "127.0.0.1"\nHTTPPort = {free_ports(1)[0]}\n')
    command = [binary.helpers[RPC_SERVER].path, "--config", "server.toml", "--geth", geth.ipc.name]
    command += ["--socket", "server.ipc", "--modules", "eth", *([] if geth_index else ["--log-index", "log-index"])]
    async with contextlib.AsyncExitStack() as running:
        running.callback(geth.kill)
        geth.start(_NO_INDEX, "--cache.gc", "50", "--gogc", "400")  # does not sync the disk for each block
        await geth.answering()
        async with await geth_rpc(geth.ipc) as rpc:
            await _add_blocks(rpc, range(1, blocks + 1), log_every)
        await asyncio.to_thread(geth.kill, signal.SIGTERM)
        geth.start(*([] if geth_index else [_NO_INDEX]))
        server = running.enter_context(
            await asyncio.to_thread(subprocess.Popen, command, cwd=directory, stdout=subprocess.DEVNULL)
        )
        running.callback(server.terminate)
        await geth.answering(socket=directory / "server.ipc")  # the server listens once geth does
        assert geth._process is not None
        yield LongChain(
            await running.enter_async_context(await geth_rpc(geth.ipc)),
            await running.enter_async_context(await geth_rpc(directory / "server.ipc")),
            [geth._process.pid, server.pid],
            blocks,
        )
