"""The commands for a history, with stand-ins for the Go program that give prepared lines."""

import json
import socketserver
import threading
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from quorumkit.migration import history
from quorumkit.model.directory import NetworkDirectory
from quorumkit.operations.checks.readiness import _history
from quorumkit.operations.lifecycle.create import generate
from quorumkit.platforms.base import Command
from quorumkit.platforms.nodes import open_nodes
from quorumkit.util.reporting import silent
from quorumkit.util.unix_sockets import short_socket_path
from support.fake_migration import FakeGoQuorum
from support.fake_platform import FakePlatform, open_with
from support.old_history import PRIVATE, PUBLIC
from support.samples import bft_addresses, spec_of
from support.states import BLOCK_HASH, Account, address, write_export

LAST = {"block": 5, "block_hash": BLOCK_HASH}


@pytest.fixture
def program(tmp_path, monkeypatch):
    """Returns a function that sets the lines that the program prints."""
    path, installer = tmp_path / "program", Mock()
    path.write_text('#!/bin/sh\nhead -c 1 >/dev/null; cat "$0.lines"\n')
    path.chmod(0o700)
    installer().install().helpers = {"quorumkit-rpc": SimpleNamespace(path=path)}
    monkeypatch.setattr(history, "installer_of", installer)
    return lambda *lines: path.with_suffix(".lines").write_text("".join(json.dumps(each) + "\n" for each in lines))


def test_export_succeeds_only_with_a_result(command, program, serve, tmp_path):
    words = ("export", "history", "--rpc", serve(None, tmp_path / "geth.ipc"), "--output", "a", "--private-output")
    counts = {"new_blocks": 6, "new_transactions": 4, "new_private_transactions": 2, "unproven_blocks": 1}
    program({"progress": ["reading", 1, 5]}, {"result": LAST | counts})
    done = command(*words, "b")
    assert ("your 2 private ones to b" in done.out, "no header proves" in done.err) == (True, True)
    assert command(*words, "./a").code == 2
    for line, reason in (({"error": "another chain"}, "another chain"), ({"progress": ["x", 1, 5]}, "interrupted")):
        program(line)
        assert reason in command(*words, "b", "--json").json["error"]["message"]


def test_parties_come_from_the_history_without_reading_its_blocks(command, program, serve):
    node = FakeGoQuorum({}, {address(9): Account(nonce=1, code=b"\0")})
    node.deployments, node.eth_getTransactionReceipt = {address(9): ["A" * 43 + "="]}, None
    own = ["0x1", {"to": None, "input": address(9)}, {"blockNumber": "0x1", "contractAddress": address(9)}]
    words = ("export", "state", "--private", "--rpc", serve(node), "--tm", serve(node), "--history", PRIVATE)
    program({"own": own}, {"result": LAST | {"block_hash": "0x1"}})
    assert "is of another chain" in command(*words).err
    program({"own": own}, {"result": LAST})
    assert "1 of 1 contracts have their parties" in command(*words).out


class Receiver(socketserver.StreamRequestHandler):
    def handle(self):
        offer, content = json.loads(self.rfile.readline()), self.rfile.read()
        self.server.received.append((offer["hash"], offer["trusted"], offer["forced"], content))
        result = LAST | {"private": content == PRIVATE.read_bytes(), "changed": True}
        self.wfile.write(json.dumps({"result": result}).encode() + b"\n")


@pytest.fixture
def moved(tmp_path, monkeypatch):
    """A network of two nodes that an earlier release has moved."""
    spec = spec_of(1, 1, consensus={"kind": "bft"}, genesis={"first_block": 6})
    directory = NetworkDirectory(tmp_path / "mynet")
    platform = FakePlatform(generate(directory, spec, bft_addresses(spec), silent), running=True)
    platform.command = lambda name, words, _: Command(words, directory.node(name))
    platform.answers["node_probe"] = AsyncMock()
    open_with(lambda directory, spec, **_: platform.opened(directory, spec), monkeypatch)
    return open_nodes(directory, spec)


def test_private_file_goes_to_one_node_after_the_public_one(command, moved):
    with short_socket_path(moved.directory.node("node1") / "data/history.ipc") as path:
        server = socketserver.UnixStreamServer(path, Receiver)
    with server:
        server.received = []
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        refused, unknown = command("history", "add", PUBLIC, PRIVATE), command("history", "add", "--node", "1", PUBLIC)
        write_export(Path("mynet/genesis.state"), {})
        done = command("history", "add", "--node", "1", "--trust", PRIVATE, PUBLIC)
        server.shutdown()
    assert "is for one node" in refused.err
    assert f"check that its hash was {BLOCK_HASH}" in unknown.err
    assert "node1 now has its private history up to block 5" in done.out
    assert server.received[1:] == [(BLOCK_HASH, True, True, file.read_bytes()) for file in (PUBLIC, PRIVATE)]
    assert "its JSON-RPC server does not run" in command("history", "add", "--node", "2", PUBLIC).err


def test_network_that_continues_no_chain_takes_no_history(command, generated):
    assert "does not continue" in command("history", "add", PUBLIC, "-d", generated.path).err


@pytest.mark.parametrize(
    ("differences", "words"),
    [({}, "are there"), ({"public": False}, "as empty"), ({"lacksPrivate": True}, "lacks its private transactions")],
)
async def test_doctor_names_what_a_node_lacks(moved, differences, words):
    has = {"firstBlock": "0x6", "public": True, "lacksPrivate": False, "refuses": False} | differences
    moved.client = AsyncMock()
    moved.client.return_value.__aenter__.return_value.call.return_value = has
    [finding] = await _history(moved, await moved.status())
    assert words in str(finding)
