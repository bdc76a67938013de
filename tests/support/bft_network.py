"""Networks of real geth and CometBFT processes, with their bridges in the test's event loop.

There is no node program, so a test can stop, replace or corrupt each part.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import datetime
import hashlib
import json
import os
import shutil
import signal
import subprocess
from pathlib import Path
from typing import Any

import aiohttp
from nacl.signing import SigningKey

from quorumkit.engines.bft.bridge.application import Application
from quorumkit.engines.bft.bridge.service import BridgeSettings, run_bridge
from quorumkit.engines.bft.paths import ABCI_SOCKET, RPC_SOCKET
from quorumkit.engines.geth_common.engine import GethEngine
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.util.files import private_directory
from quorumkit.util.unix_sockets import short_socket_path
from support.bft_geth import RealGeth
from support.ports import free_ports

MAX_BLOCK_SIZE = 20 * 1024 * 1024


class BftNode:
    """One node: its directory, its keys and its running parts."""

    def __init__(self, network: BftNetwork, name: str) -> None:
        self.network, self.name = network, name
        self.directory = network.directory / name
        self.geth = RealGeth(
            network.geth, private_directory(self.directory / "data"), scheme=network.scheme, alloc=network.alloc
        )
        self.settings = BridgeSettings(
            directory=self.directory,
            period=network.period,
            empty_blocks=network.empty_blocks,
            fee_recipient="0x" + hashlib.sha256(name.encode()).hexdigest()[:40],
            pruned=network.pruned,
            members=lambda: frozenset(node.node_id for node in network.nodes),
        )
        self.application: type[Application] = Application
        """The ABCI application. Tests replace it to make the node misbehave."""
        self.figures: dict[str, Any] = {}
        """The metrics that its bridge published last."""
        self.messages: list[str] = []
        self.validator_key, self.peer_key = SigningKey.generate(), SigningKey.generate()
        (self.port,) = free_ports(1)
        self._cometbft: subprocess.Popen[bytes] | None = None
        self._server: subprocess.Popen[bytes] | None = None
        self._bridge: asyncio.Task[None] | None = None
        (self.directory / "cometbft" / "config").mkdir(parents=True)
        (self.directory / "cometbft" / "data").mkdir()

    @property
    def node_id(self) -> str:
        return hashlib.sha256(bytes(self.peer_key.verify_key)).hexdigest()[:40]

    @property
    def address(self) -> str:
        return hashlib.sha256(bytes(self.validator_key.verify_key)).hexdigest()[:40].upper()

    @property
    def peer_address(self) -> str:
        return f"{self.node_id}@127.0.0.1:{self.port}"

    # --- files

    def write_files(self, peers: list[BftNode]) -> None:
        config, data = self.directory / "cometbft" / "config", self.directory / "cometbft" / "data"
        (config / "genesis.json").write_text(json.dumps(self.network.consensus_genesis()))
        (config / "config.toml").write_text(self.network.config_of(self, peers))
        (config / "node_key.json").write_text(json.dumps({"priv_key": _private(self.peer_key)}))
        key = {"address": self.address, "pub_key": public(self.validator_key), "priv_key": _private(self.validator_key)}
        (config / "priv_validator_key.json").write_text(json.dumps(key))
        state = data / "priv_validator_state.json"
        if not state.exists():
            state.write_text(json.dumps({"height": "0", "round": 0, "step": 0}))
        self.geth.peers = [peer.geth for peer in peers]

    def wipe(self) -> None:
        """Empties the disk, except for the signing state."""
        shutil.rmtree(self.directory / "data" / "geth" / "chaindata")
        subprocess.run(
            [
                self.network.geth,
                "init",
                "--datadir",
                self.geth.directory,
                "--state.scheme",
                self.network.scheme,
                self.geth.directory / "genesis.json",
            ],
            check=True,
            capture_output=True,
        )
        for path in (self.directory / "cometbft" / "data").iterdir():
            if path.is_dir():
                shutil.rmtree(path)
            elif path.name != "priv_validator_state.json":
                path.unlink()

    # --- its parts

    async def start(self) -> None:
        self.geth.start()
        self._start_server()
        await self.geth.answering()
        await self.start_bridge()
        self.start_cometbft()

    async def start_bridge(self) -> None:
        ready = asyncio.Event()
        self._bridge = asyncio.create_task(self._serve(ready), name=f"bridge of {self.name}")
        waiting = asyncio.ensure_future(ready.wait())
        await asyncio.wait({self._bridge, waiting}, return_when=asyncio.FIRST_COMPLETED)
        waiting.cancel()
        if self._bridge.done():
            self._bridge.result()

    async def _serve(self, ready: asyncio.Event) -> None:
        def log(level: str, text: str) -> None:
            self.messages.append(f"{level} {text}")

        await run_bridge(
            self.settings, log=log, ready=ready.set, publish=self.figures.__setitem__, application=self.application
        )

    def _start_server(self) -> None:
        if self.network.server is None or self._server is not None:
            return
        (self.directory / GethEngine.ipc).unlink(missing_ok=True)
        (self.directory / "server.toml").write_text(f'[Node]\nHTTPHost = "127.0.0.1"\nHTTPPort = {free_ports(1)[0]}\n')
        options = ["--config", "server.toml", "--geth", GethEngine.client_ipc, "--socket", GethEngine.ipc]
        with (self.directory / "server.log").open("ab") as log:
            self._server = subprocess.Popen(
                [self.network.server, *options, "--modules", "eth"], cwd=self.directory, stdout=log, stderr=log
            )

    def start_cometbft(self) -> None:
        (self.directory / RPC_SOCKET).unlink(missing_ok=True)
        with (self.directory / "cometbft.log").open("ab") as log:
            self._cometbft = subprocess.Popen(
                [self.network.cometbft, "start", "--home", "cometbft"],
                cwd=self.directory,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env={"GOMAXPROCS": "2"} | os.environ,
            )

    def kill_cometbft(self, how: signal.Signals = signal.SIGKILL) -> None:
        if self._cometbft is not None:
            self._cometbft.send_signal(how)
            self._cometbft.wait(60)
            self._cometbft = None

    async def end_bridge(self) -> None:
        if self._bridge is not None:
            self._bridge.cancel()
            await asyncio.wait({self._bridge})
            self._bridge = None

    @property
    def is_whole(self) -> bool:
        """Whether all its parts run."""
        return (
            self.geth.runs
            and self._cometbft is not None
            and self._cometbft.poll() is None
            and self._bridge is not None
            and not self._bridge.done()
        )

    @property
    def failure(self) -> BaseException | None:
        """Returns the error that stopped the bridge, if any."""
        ended = self._bridge is not None and self._bridge.done() and not self._bridge.cancelled()
        return self._bridge.exception() if ended and self._bridge is not None else None

    async def bridge_failed(self) -> BaseException | None:
        """Waits until the bridge fails, and returns its error."""
        assert self._bridge is not None
        await asyncio.wait({self._bridge})
        return self._bridge.exception()

    async def kill(self, how: signal.Signals = signal.SIGKILL) -> None:
        """Kills all parts in reverse order."""
        self.kill_cometbft(how)
        await self.end_bridge()
        if self._server is not None:
            self._server.send_signal(how)
            self._server.wait(60)
            self._server = None
        self.geth.kill(how)

    # --- queries

    async def call(self, method: str, *params: Any) -> Any:
        """Calls geth."""
        async with await IpcRpc.connect(self.geth.ipc) as rpc:
            return await rpc.call(method, *params)

    async def send(self, raw: str) -> str:
        """Sends a transaction through the JSON-RPC server."""
        async with await IpcRpc.connect(self.directory / GethEngine.ipc) as rpc:
            return str(await rpc.call("eth_sendRawTransaction", raw))

    async def number(self) -> int:
        return int(await self.call("eth_blockNumber"), 16)

    async def block(self, number: int | str = "latest") -> Any:
        return await self.call("eth_getBlockByNumber", number if isinstance(number, str) else hex(number), False)

    async def consensus(self, method: str, **params: Any) -> Any:
        """Calls CometBFT."""
        with short_socket_path(self.directory / RPC_SOCKET) as name:
            async with (
                aiohttp.ClientSession(connector=aiohttp.UnixConnector(path=name)) as session,
                session.post(
                    "http://cometbft/", json={"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
                ) as response,
            ):
                answer = await response.json(content_type=None)
                assert "error" not in answer, answer
                return answer["result"]

    async def reached(self, number: int, timeout: float = 60) -> None:
        """Waits until geth's head is at that block."""
        async with (
            asyncio.timeout(timeout),
            await IpcRpc.connect(self.geth.ipc) as rpc,
            contextlib.aclosing(rpc.heads()) as heads,
        ):
            async for head in heads:
                if head >= number:
                    return


class BftNetwork:
    """A network of `validators` voting nodes, followed by `observers`."""

    def __init__(
        self,
        directory: Path,
        *,
        geth: Path,
        cometbft: Path,
        server: Path | None = None,
        validators: int = 4,
        observers: int = 0,
        period: int = 1,
        empty_blocks: bool = True,
        scheme: str = "path",
        pruned: bool = True,
        alloc: dict[str, Any] | None = None,
    ) -> None:
        self.directory, self.geth, self.cometbft = directory, geth, cometbft
        self.period, self.empty_blocks, self.scheme, self.pruned = period, empty_blocks, scheme, pruned
        self.server = server
        """quorumkit-rpc, without which nodes neither store nor relay transactions."""
        self.alloc = alloc or {}
        self.config: dict[str, dict[str, Any]] = {}
        """Overrides for config.toml. Top-level settings are under ''."""
        self.nodes: list[BftNode] = []
        for index in range(validators + observers):
            self.nodes.append(BftNode(self, f"node{index + 1}"))
        self.validators = self.nodes[:validators]
        self._genesis_time = datetime.datetime.now(datetime.UTC)

    def consensus_genesis(self) -> dict[str, Any]:
        return {
            "genesis_time": self._genesis_time.isoformat().replace("+00:00", "Z"),
            "chain_id": "quorumkit-test",
            "initial_height": "1",
            "consensus_params": {
                "block": {"max_bytes": str(MAX_BLOCK_SIZE), "max_gas": "-1"},
                "evidence": {
                    "max_age_num_blocks": "10000",
                    "max_age_duration": "10000000000000",
                    "max_bytes": "1048576",
                },
                "validator": {"pub_key_types": ["ed25519"]},
                "version": {},
                "abci": {"vote_extensions_enable_height": "0"},
            },
            "validators": [
                {"address": node.address, "pub_key": public(node.validator_key), "power": "1", "name": node.name}
                for node in self.validators
            ],
            "app_hash": "",
        }

    def config_of(self, node: BftNode, peers: list[BftNode]) -> str:
        tables: dict[str, dict[str, Any]] = {
            "": {
                "proxy_app": f"unix://{ABCI_SOCKET}",
                "abci": "socket",
                "moniker": node.name,
                "filter_peers": True,
                "log_level": "error",
                "log_format": "plain",
            },
            "rpc": {"laddr": f"unix://{RPC_SOCKET}", "unsafe": True, "max_body_bytes": 2 * MAX_BLOCK_SIZE},
            "p2p": {
                "laddr": f"tcp://127.0.0.1:{node.port}",
                "pex": False,
                "addr_book_strict": False,
                "allow_duplicate_ip": True,
                "persistent_peers": ",".join(peer.peer_address for peer in peers),
                "persistent_peers_max_dial_period": "2s",
                "send_rate": 104857600,
                "recv_rate": 104857600,
                "max_packet_msg_payload_size": 65536,
            },
            "mempool": {"type": "flood", "broadcast": False},
            "consensus": {
                "timeout_propose": f"{self.period * 1000 + 1500}ms",
                "timeout_propose_delta": "250ms",
                "timeout_prevote": "300ms",
                "timeout_prevote_delta": "100ms",
                "timeout_precommit": "300ms",
                "timeout_precommit_delta": "100ms",
                "timeout_commit": "0s",
                "create_empty_blocks": self.empty_blocks,
                "peer_gossip_sleep_duration": "25ms",
            },
            "storage": {"discard_abci_responses": True},
            "tx_index": {"indexer": "null"},
        }
        for name, further in self.config.items():
            tables[name] = tables.get(name, {}) | further
        return "\n".join(
            (f"[{name}]\n" if name else "") + "".join(f"{key} = {json.dumps(value)}\n" for key, value in table.items())
            for name, table in tables.items()
        )

    def write_files(self) -> None:
        for node in self.nodes:
            node.write_files([peer for peer in self.nodes if peer is not node])

    async def start(self, *nodes: BftNode) -> None:
        """Starts the named nodes, or all, concurrently."""
        if not nodes:
            self.write_files()
        await asyncio.gather(*(node.start() for node in nodes or self.nodes))

    async def stop(self) -> None:
        """Stops all nodes."""
        await asyncio.gather(*(node.kill() for node in self.nodes))

    async def __aenter__(self) -> BftNetwork:
        try:
            await self.start()
        except BaseException:
            await self.stop()
            raise
        return self

    async def __aexit__(self, *exc: object) -> None:
        await self.stop()


def public(key: SigningKey) -> dict[str, str]:
    return {"type": "tendermint/PubKeyEd25519", "value": base64.b64encode(bytes(key.verify_key)).decode()}


def _private(key: SigningKey) -> dict[str, str]:
    value = base64.b64encode(bytes(key) + bytes(key.verify_key)).decode()
    return {"type": "tendermint/PrivKeyEd25519", "value": value}
