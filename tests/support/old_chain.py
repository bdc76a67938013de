"""Makes a stopped `bft` network old within seconds: adds blocks to geth without consensus, and lets CometBFT continue
after them, as if it had dropped all earlier blocks. The validators must be those of the genesis."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from quorumkit.engines.base import Binary
from quorumkit.engines.bft.bridge.abci_pb2 import ResponseInfo, ResponseInitChain
from quorumkit.engines.bft.bridge.abci_server import Server
from quorumkit.engines.bft.bridge.engine_api import Geth, beacon_root, geth_rpc
from quorumkit.engines.bft.committed import COMMITTED_FILE, CommittedFile
from quorumkit.engines.bft.engine import COMETBFT
from quorumkit.engines.bft.joining.sync import TRUSTED_DISTANCE, forget_blocks, height_of, mark_offline
from quorumkit.engines.bft.paths import GENESIS
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.util.tasks import until
from support.networks import TIMEOUT, RunningNetwork, eventually, quorumkit

SPEC = """\
name: bank
nodes: {{validators: {validators}, observers: {observers}}}
consensus: {{period: 0, empty_blocks: false}}
transaction_manager: true
"""
"""A private network whose blocks come as fast as its transactions."""

_BATCH = 100
_FLAGS = (
    "--config old.toml --datadir data --ipcpath data/old.ipc --nat none --syncmode full --state.scheme path"
    " --gcmode archive --history.state 0 --history.transactions 0 --history.logs.disable --cache 512 --cache.preimages"
    " --cache.noprefetch --crypto.kzg.lazy --authrpc.addr 127.0.0.1 --authrpc.port 0 --miner.gaslimit 1000000000"
    " --gogc 400 --verbosity 2"
)


def grow_old(network: RunningNetwork, binary: Binary, blocks: int, *, present: Sequence[int], away: int) -> None:
    """Adds empty blocks to the chain of a running network with `SPEC`. The nodes `present` run again afterwards. The
    node `away` stays stopped, and has missed more blocks than the others keep."""
    network.down()
    first, *others = map(network.node, present)
    height, block = asyncio.run(_add_blocks(binary.path, first, blocks))
    for node in others:
        for folder in ("data/geth/chaindata", "data/geth/triedb"):
            shutil.rmtree(node / folder)
            shutil.copytree(first / folder, node / folder)
    asyncio.run(_continue_after(binary.helpers[COMETBFT].path, [first, *others], height, block))
    mark_offline(network.node(away))
    quorumkit("up", "--timeout", "1", network.path)  # would wait for the node that is away
    network.on_node("node stop", f"node{away}", "--yes")
    for number in present:  # a node without peers never counts as running
        eventually(partial(_has_run, network, number, blocks), f"node{number} has run the blocks", timeout=blocks)
    # Joining nodes start from a block at a distance from the newest. A transaction makes one height or two.
    account = network.reported()[first.name]["account"]
    while height_of(first) < height + TRUSTED_DISTANCE + 20:
        before = network.height(present[0])
        network.ask(present[0], "eth_sendTransaction", {"from": account, "to": account})
        eventually(lambda before=before: network.height(present[0]) > before, "the next block")


def _has_run(network: RunningNetwork, number: int, blocks: int) -> bool:
    figures = network.reported()[f"node{number}"]["figures"]
    return "validators" in figures and figures.get("private_block", 0) >= blocks


async def _add_blocks(geth: Path, node: Path, count: int) -> tuple[int, str]:
    """Returns the consensus height and the hash of the last block."""
    (node / "old.toml").write_text('[Node.P2P]\nListenAddr = ""\nNoDiscovery = true\nNoDial = true\nMaxPeers = 0\n')
    process = await asyncio.create_subprocess_exec(geth, *_FLAGS.split(), cwd=node, stderr=subprocess.DEVNULL)
    try:
        async with await asyncio.wait_for(until(lambda: _connected(node / "data/old.ipc")), 120) as rpc:
            head = await Geth(rpc).head()
            height = head.height + 100  # above all that was signed
            for start in range(1, count + 1, _BATCH):
                numbers = range(start, min(start + _BATCH, count + 1))
                calls = [(_attributes(head.timestamp + n, height + n), [], None) for n in numbers]
                last = (await rpc.call_each("testing_commitBlockV1", calls, timeout=TIMEOUT))[-1]
                assert isinstance(last, str), last
                assert await Geth(rpc).moves_to(last)
            return height + count, last
    finally:
        process.terminate()
        await process.wait()
        (node / "old.toml").unlink()


async def _connected(ipc: Path) -> IpcRpc | None:
    try:
        return await geth_rpc(ipc)
    except RpcError:
        return None


def _attributes(timestamp: int, height: int) -> dict[str, object]:
    return {
        "timestamp": hex(timestamp),
        "prevRandao": "0x" + os.urandom(32).hex(),
        "suggestedFeeRecipient": "0x" + "11" * 20,
        "withdrawals": [],
        "parentBeaconBlockRoot": beacon_root(height),
    }


async def _continue_after(cometbft: Path, nodes: Sequence[Path], height: int, block: str) -> None:
    """Gives CometBFT empty stores that begin after that height, as a Cosmos chain does at a restart from an export."""
    genesis = json.loads((nodes[0] / GENESIS).read_text())
    genesis |= {"initial_height": str(height + 1), "app_hash": block[2:].upper()}
    genesis["genesis_time"] = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    answers = {"info": ResponseInfo(app_version=1), "init_chain": ResponseInitChain(app_hash=bytes.fromhex(block[2:]))}
    server = Server({name: lambda _, each=each: asyncio.sleep(0, each) for name, each in answers.items()}, log=print)
    with tempfile.TemporaryDirectory() as folder:
        home = Path(folder)
        # The keys that `init` creates are no validator's.
        await asyncio.to_thread(subprocess.run, [cometbft, "init", "--home", home], check=True, capture_output=True)
        (home / "config/genesis.json").write_text(json.dumps(genesis))
        await server.listen(home / "abci.sock")
        flags = [f"--proxy_app=unix://{home}/abci.sock", f"--rpc.laddr=unix://{home}/rpc.sock"]
        flags += ["--p2p.laddr=tcp://127.0.0.1:0", "--p2p.pex=false"]
        process = await asyncio.create_subprocess_exec(
            cometbft, "start", "--home", home, *flags, stdout=subprocess.PIPE
        )
        assert process.stdout is not None
        try:
            async with asyncio.timeout(120):
                await process.stdout.readuntil(b"Completed ABCI Handshake")
        finally:
            process.kill()
            await process.wait()
            await server.close()
        for node in nodes:
            forget_blocks(node)
            for name in ("state.db", "blockstore.db"):
                shutil.copytree(home / "data" / name, node / COMMITTED_FILE.with_name(name))
            CommittedFile(node / COMMITTED_FILE).commit(height, block, base=height + 1)
