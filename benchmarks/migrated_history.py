"""The second table of migrate.py: the export of a history, and a query for old logs."""

from __future__ import annotations

import asyncio
import contextlib
import json
import socket
import subprocess
import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from pathlib import Path
from statistics import median
from typing import Any

import psutil

from measuring import QUORUMKIT, Table, process_megabytes, quorumkit, ratios, running_network, spread
from quorumkit.ethereum.contracts import token_contract
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.model.directory import NetworkDirectory
from quorumkit.util.unix_sockets import short_socket_path

TOKENS = 20
"""They get equal shares of the transfers. The last one is private."""
CONNECTIONS, BLOCKS, BATCH = 4, 25, 100  # as in the export
SOCKET = "nodes/node1/data/geth.ipc"


async def transfer(old: NetworkDirectory, tokens: list[str], numbers: range) -> None:
    """Sends a transfer for each number. Deploys the tokens first, if the list is empty."""
    async with await IpcRpc.connect(old.path / SOCKET) as rpc:
        (account,) = await rpc.call("eth_accounts")
        nonces = count(int(await rpc.call("eth_getTransactionCount", account, "latest"), 16))  # raft's pool lags

        async def send(number: int, **fields: Any) -> Any:
            fields["nonce"] = hex(next(nonces))
            fields |= {"privateFor": []} if (number + 1) % TOKENS == 0 else {}
            return await rpc.call("eth_sendTransaction", {"from": account, "gas": hex(10**6), **fields}, timeout=120)

        async def receipt(sent: str) -> Any:
            while not (found := await rpc.call("eth_getTransactionReceipt", sent)):  # noqa: ASYNC110
                await asyncio.sleep(0.02)
            return found

        while len(tokens) < TOKENS:
            sent = await send(len(tokens), data=token_contract([bytes.fromhex(account[2:])]))
            tokens.append((await receipt(sent))["contractAddress"])
        for number in numbers:
            data = f"0xa9059cbb{number % 499 + 1:064x}{number:064x}"
            sent = await send(number, to=tokens[number % TOKENS], data=data)
            if (number % 1000 == 0 or number == numbers[-1]) and (await receipt(sent))["status"] != "0x1":
                sys.exit("a transfer failed")


def exchange(network: Path, message: bytes) -> bytes:
    """Returns the answer of a network's first node, without parsing it."""
    with socket.socket(socket.AF_UNIX) as client, short_socket_path(network / SOCKET) as path:
        client.connect(path)
        client.sendall(message)
        with client.makefile("rb", buffering=2**18) as answers:
            return answers.readline()


def batches(method: str, params: Sequence[list[Any]], size: int = BATCH) -> list[bytes]:
    """Encodes a request for each list of parameters."""
    requests = [{"jsonrpc": "2.0", "id": 1, "method": method, "params": each} for each in params]
    return [json.dumps(requests[first : first + size]).encode() for first in range(0, len(requests), size)]


def requests_of_export(old: Path) -> tuple[int, list[bytes]]:
    """Returns the number of blocks, and the messages that an export sends."""
    blocks = int(json.loads(exchange(old, *batches("eth_blockNumber", [[]])))[0]["result"], 16) + 1
    messages = []
    for message in batches("eth_getBlockByNumber", [[hex(number), True] for number in range(blocks)], BLOCKS):
        sent = [each for block in json.loads(exchange(old, message)) for each in block["result"]["transactions"]]
        messages += [message, *batches("eth_getTransactionReceipt", [[each["hash"]] for each in sent])]
        messages += batches("eth_getQuorumPayload", [[each["input"]] for each in sent if each["v"] in ("0x25", "0x26")])
    return blocks, messages


def fetch_seconds(network: Path, messages: Sequence[bytes]) -> float:
    """Returns the time to get the answers, and drop them."""
    started = time.monotonic()
    with ThreadPoolExecutor(CONNECTIONS) as pool:
        sum(pool.map(lambda message: len(exchange(network, message)), messages))
    return time.monotonic() - started


def export(old: Path) -> tuple[float, int, int]:
    """Returns the seconds of a whole export, the peak memory of its two processes in MB, and the files' bytes."""
    files, peaks = [old.with_name("public.history"), old.with_name("ours.history")], dict[int, int]()
    words = ["--rpc", str(old / SOCKET), "--output", str(files[0]), "--private-output", str(files[1]), "--json"]
    started = time.monotonic()
    with psutil.Popen([*QUORUMKIT, "export", "history", *words], stdout=subprocess.DEVNULL) as command:
        while command.poll() is None:
            with contextlib.suppress(OSError, psutil.Error):  # a process has just ended
                for pid in peaks if len(peaks) > 1 else [each.pid for each in (command, *command.children())]:
                    peaks[pid] = process_megabytes(pid, "VmHWM") or peaks.get(pid, 0)
            time.sleep(0.05)
    if command.returncode:
        sys.exit("the export failed")
    seconds, size = time.monotonic() - started, sum(file.stat().st_size for file in files)
    for file in files:
        file.unlink()
    return seconds, sum(peaks.values()), size


def query_seconds(old: Path, token: str) -> tuple[float, float]:
    """Migrates the network, and returns the time for all logs of a token on the new node and on the old one."""
    new, query = old.with_name("new"), batches("eth_getLogs", [[{"fromBlock": "0x0", "address": token}]])
    try:
        quorumkit("migrate", old, new, "--json")
        if json.loads(exchange(new, *query))[0]["result"] != json.loads(exchange(old, *query))[0]["result"]:
            sys.exit("the logs differ")
        ours, theirs = zip(*((fetch_seconds(new, query), fetch_seconds(old, query)) for _ in range(5)), strict=True)
        return median(ours), median(theirs)
    finally:
        if NetworkDirectory(new).exists():
            quorumkit("destroy", new, "--yes")


def measure_histories(sizes: Sequence[int], rounds: int) -> None:
    """Prints a row for each number of transfers."""
    exporting = ("`export history`", "ratio to fetching", "peak MB", "bytes a transfer")
    table, tokens, sent = (
        Table("transfers", "blocks", *exporting, "one token's logs", "ratio to GoQuorum"),
        list[str](),
        0,
    )
    with running_network("raft", "genesis: {gas_limit: 700000000}", validators=1) as old:
        for size in sorted(sizes):
            asyncio.run(transfer(old, tokens, range(sent, size)))
            sent, (blocks, messages) = size, requests_of_export(old.path)
            measured = [(fetch_seconds(old.path, messages), *export(old.path)) for _ in range(rounds)]
            fetching, seconds, memory, disk = zip(*measured, strict=True)
            ours, theirs = query_seconds(old.path, tokens[0])
            cells = (spread(seconds, " s"), ratios(seconds, fetching), max(memory), disk[0] // size)
            table.row(f"{size:,}", f"{blocks:,}", *cells, spread([ours * 1000], " ms"), ratios([ours], [theirs]))
