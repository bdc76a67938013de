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
from quorumkit.engines.bft.committed import COMMITTED_FILE
from quorumkit.engines.bft.paths import CAUGHT_UP, GETH_IPC, REPAIRED_AT
from quorumkit.engines.bft.storage import note_repair
from quorumkit.engines.node_files import record_of
from quorumkit.engines.process_spec import ProcessSpec, client_of
from quorumkit.errors import SpecError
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


def command_lines(consensus: str, **fields: Any) -> dict[str, str]:
    """Returns the command lines of a node's processes, by name."""
    network = planned(spec_of(1, consensus={"kind": consensus}, **fields))
    record = record_of(network, network.node(1))
    parts = engine_of(record).processes(Binary(Path("geth"), "", "", helpers=COMETBFT), record)
    return {part.name: " ".join(part.argv) for part in parts if isinstance(part, ProcessSpec)}


@pytest.mark.parametrize(("consensus", "flag"), [("bft", "--history.transactions 0"), ("clique", "--txlookuplimit 0")])
def test_geth_gets_the_engine_settings_and_indexes_all_transactions(consensus: str, flag: str) -> None:
    line = command_lines(consensus, engine={"state": "pruned", "cache": 300, "verbosity": 4})["geth"]
    assert "--cache 300 --verbosity 4" in line
    assert flag in line


def test_rpc_server_gets_the_providers_claims_with_the_nodes_names() -> None:
    jwt = {"issuer": "i", "jwks_url": "https://id.example", "scope_claims": ["roles", "access.{node}.roles"]}
    jwt |= {"scope_prefix": "{network}/", "audience_claim": "client_id", "ca": "ca.crt"}
    line = command_lines("bft", rpc={"api_keys": True, "jwt": jwt, "path_prefixes": ["/rpc/"], "max_logs": 7})["rpc"]
    assert {
        *("--jwt-scope-claim=roles", "--jwt-scope-claim=access.node1.roles", "--jwt-scope-prefix=bank/"),
        *("--jwt-audience=bank/node1", "--jwt-audience-claim=client_id", "--jwks-ca=ca.crt"),
        *("--path-prefix=/rpc", "--max-logs=7"),
    } <= set(line.split())


def test_record_without_new_settings_has_only_the_fields_of_earlier_releases() -> None:
    network = planned(spec_of(1, rpc={"api_keys": True, "jwt": {"issuer": "i", "jwks_url": "https://id.example"}}))
    written = record_of(network, network.node(1)).model_dump()
    assert set(written["access"]["jwt"]) == {"issuer", "jwks_url", "audience"}
    assert "server" not in written


@pytest.mark.parametrize("path", ["rpc", "/", "/a b", "/a?b", "/a/../b", "/private/a", "/graphql"])
def test_path_prefix_is_a_plain_path_of_its_own(path: str) -> None:
    with pytest.raises(SpecError, match=r"rpc\.path_prefixes"):
        spec_of(1, rpc={"path_prefixes": [path]})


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


async def test_repaired_node_answers_only_when_it_has_its_block_again(tmp_path: Path) -> None:
    remembered = tmp_path / COMMITTED_FILE
    for folder in (remembered.parent, (tmp_path / CAUGHT_UP).parent):
        folder.mkdir(parents=True)
    for height in (5, 2):  # the second repair comes before the node has caught up
        remembered.write_text(json.dumps({"height": height, "hash": header(height)["hash"]}))
        note_repair(tmp_path)
    geth, context, head = FakeGeth(tmp_path / GETH_IPC), TaskContext(tmp_path), 4
    geth.instead["eth_getHeaderByNumber"] = lambda _: header(head)
    await geth.start()
    task = asyncio.create_task(recovery.serve(context))
    try:
        await until(lambda: context.messages)
        assert not (tmp_path / CAUGHT_UP).exists()
        head = 5
        await until((tmp_path / CAUGHT_UP).exists)
        assert not (tmp_path / REPAIRED_AT).exists()
    finally:
        task.cancel()
        await geth.stop()


async def test_new_node_answers_at_once(tmp_path: Path) -> None:
    task = asyncio.create_task(recovery.serve(TaskContext(tmp_path)))
    await until((tmp_path / CAUGHT_UP).exists)
    task.cancel()
