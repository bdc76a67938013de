"""The JSON-RPC server in front of geth: its Go tests, its command line, and when it opens."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from quorumkit.engines.base import Binary, engine_of
from quorumkit.engines.bft.bridge import recovery
from quorumkit.engines.bft.bridge.engine_api import BEACON_ROOT
from quorumkit.engines.bft.cometbft_files import CAUGHT_UP, COMMITTED_FILE, GETH_IPC
from quorumkit.engines.node_files import record_of
from quorumkit.engines.process_spec import ProcessSpec, client_of
from support.fake_geth import FakeGeth
from support.samples import planned, spec_of
from support.waiting import until

COMETBFT = {"cometbft": Binary(Path("cometbft"), "", "")}


@pytest.mark.parametrize("consensus", ["bft", "clique"])
def test_rpc_server_has_the_ports_and_geth_has_none(consensus: str) -> None:
    arguments = ["--rpc.gascap=5", "--rpc.batch-request-limit=7", "--graphql"]
    network = planned(spec_of(1, consensus={"kind": consensus}, engine={"client_arguments": arguments}))
    record = record_of(network, network.node(1))
    parts = engine_of(record).processes(Binary(Path("geth"), "", "", helpers=COMETBFT), record)
    client = client_of(parts)
    assert {"--http.addr=", "--ws.addr=", *arguments} <= set(client.argv)
    (server,) = (part for part in parts if isinstance(part, ProcessSpec) and part.name == "rpc")
    given = dict(zip(server.argv[1::2], server.argv[2::2], strict=False))
    assert given["--geth"] == client.argv[client.argv.index("--ipcpath") + 1] != given["--socket"] == "data/geth.ipc"
    assert "admin" in given["--modules"]
    assert "engine" not in given["--modules"]
    assert ("--open-once" in given) == ("--signer" in given) == (consensus == "bft")
    assert set(arguments[1:]) <= set(server.argv), "the server gets geth's settings"
    assert server.after == (), "it binds its port at once, before another program does"


class TaskContext:
    """The node program's context for the task that waits for the last committed block."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.is_ready = False
        self.messages: list[str] = []

    def log(self, level: str, text: str) -> None:
        self.messages.append(text)

    def ready(self) -> None:
        self.is_ready = True

    def __getattr__(self, name: str) -> Any:
        raise AssertionError(name)


async def test_killed_node_answers_only_when_it_has_the_last_committed_block(tmp_path: Path) -> None:
    mark, remembered = tmp_path / CAUGHT_UP, tmp_path / COMMITTED_FILE
    (remembered.parent / "blockstore.db").mkdir(parents=True)
    mark.parent.mkdir()
    mark.touch()  # left by the previous run

    remembered.write_text(json.dumps({"height": 5, "hash": header(5)["hash"]}))

    geth = FakeGeth(tmp_path / GETH_IPC)
    head = 2
    geth.instead["eth_getHeaderByNumber"] = lambda _: header(head)
    context = TaskContext(tmp_path)
    task = asyncio.create_task(recovery.serve(context))
    try:
        await until(lambda: context.is_ready)
        assert not mark.exists()
        remembered.write_text(json.dumps({"height": 1, "hash": header(1)["hash"]}))  # CometBFT replays old blocks
        await geth.start()
        await until(lambda: len(geth.calls) > 3)
        assert not mark.exists()
        head = 5
        await until(mark.exists)
        assert context.messages == ["geth restarted at block 2: JSON-RPC opens once geth has caught up"]
    finally:
        task.cancel()
        await geth.stop()


def header(height: int) -> dict[str, str]:
    """Returns the header of the block decided at that height."""
    return {"number": hex(height), "hash": f"0x{height:064x}", "timestamp": "0x1", BEACON_ROOT: f"0x{height:064x}"}


async def test_new_node_answers_at_once(tmp_path: Path) -> None:
    task = asyncio.create_task(recovery.serve(TaskContext(tmp_path)))
    await until((tmp_path / CAUGHT_UP).exists)
    task.cancel()
