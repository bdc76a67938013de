"""Failures on real machines: each gets one clear message, and nothing is lost."""

from __future__ import annotations

import json
import os
import shutil
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from quorumkit.engines.base import Binary
from quorumkit.model.node_keys import generate_secrets
from support.clique import CLIQUE
from support.networks import TIMEOUT, RunningNetwork, destroy, eventually, processes_of, quorumkit
from support.ports import free_block

pytestmark = pytest.mark.network

NewNetwork = Callable[[str], RunningNetwork]


@pytest.fixture(scope="module")
def template(geth: Binary, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningNetwork]:
    """A stopped network of two nodes that has made blocks.

    Its ports are reserved for this process: another test's network could take default ports while a copy is stopped.
    """
    network = RunningNetwork(tmp_path_factory.mktemp("template") / "bank")
    try:
        network.run("init", *CLIQUE, "-n", "2")
        spec = network.path / "quorumkit.yaml"
        text = spec.read_text()
        spec.write_text(f"{text}ports:\n  rpc: {free_block(2).start}\n  p2p: {free_block(2).start}\n")
        network.up("--verify")
        network.down()
        spec.write_text(text)  # the nodes keep their ports, but may now move
        yield network
    finally:
        destroy(network.path)


@pytest.fixture
def network(template: RunningNetwork, new_network: NewNetwork) -> RunningNetwork:
    """A copy of the template, with its chain."""
    network = new_network("bank")
    shutil.copytree(template.path, network.path, ignore=shutil.ignore_patterns("*.ipc", "*.sock", "*.lock"))
    return network


def refused(network: RunningNetwork, *arguments: str | Path, code: int = 1) -> dict[str, Any]:
    """Returns the error of a refused `up`, after checking that it is printed as one line and a hint."""
    words = ["up", *arguments, network.path]
    people = quorumkit(*words)
    assert people.code == code, people.err
    messages = [line for line in people.err.splitlines() if line.startswith(("error: ", "  try: "))]
    assert messages[0].startswith("error: ")
    assert len(messages) <= 2
    machine = quorumkit(*words, "--json")
    assert machine.code == code
    assert not processes_of(network.path)
    error: dict[str, Any] = machine.json["error"]
    return error


def change(file: Path, old: str, new: str) -> None:
    text = file.read_text()
    assert old in text
    file.write_text(text.replace(old, new))


@contextmanager
def replaced_content(file: Path, content: bytes) -> Iterator[None]:
    """Replaces a file's content during the block."""
    old = file.read_bytes()
    file.write_bytes(content)
    yield
    file.write_bytes(old)


def test_corrupted_keys_are_reported_and_kept(network: RunningNetwork) -> None:
    (keystore,) = (network.node(2) / "data/keystore").iterdir()
    cases = [
        (network.node(2) / "data/geth/nodekey", b"nonsense", "not a nodekey"),
        (
            network.node(2) / "data/geth/nodekey",
            (network.node(1) / "data/geth/nodekey").read_bytes(),
            "does not match the enode",
        ),
        (keystore, b"{", "not a keystore"),
    ]
    for file, content, message in cases:
        with replaced_content(file, content):
            error = refused(network)
            assert error["kind"] == "CorruptFileError"
            assert message in error["message"]
            assert str(file) in error["message"]
            assert error["hint"]
            assert file.read_bytes() == content
    genesis = (network.path / "genesis.json").read_bytes()
    for file in (network.node(2) / "node.json", network.path / "genesis.json"):  # no keys, so `up` writes them again
        file.write_bytes(b"{")
    network.up()
    assert (network.path / "genesis.json").read_bytes() == genesis
    network.verify()


def test_wrong_keystore_password_is_reported(network: RunningNetwork) -> None:
    with replaced_content(network.node(2) / "password", b"wrong\n"):
        result = quorumkit("up", network.path, "--json")
        assert result.code == 1
        error = result.json["error"]
        assert error["kind"] == "NodeError"
        assert "node2: " in error["message"]
        assert "could not decrypt key with given password" in error["message"]
        # Between two attempts the client is briefly up and has no error.
        status = eventually(
            lambda: (reported := network.status()["node2"])["error"] and reported,
            "the last attempt's error is in its status",
        )
        assert "could not decrypt key" in status["error"]
        assert status["state"] in ("failed", "starting")
        network.down()
    network.up()


def test_spec_that_gives_another_genesis_is_refused_with_its_field(network: RunningNetwork) -> None:
    spec, genesis = network.path / "quorumkit.yaml", (network.path / "genesis.json").read_bytes()
    for old, new, field in [
        ("period: 1", "period: 2", "consensus.period: 2 "),
        ("chain_id: 1337", "chain_id: 1338", "chain_id: 1338 "),
        ("validators: 2", "validators: 3", "nodes.validators: 3 "),
    ]:
        change(spec, old, new)
        error = refused(network)
        assert error["kind"] == "GenesisMismatchError"
        assert error["message"].startswith(field)
        assert not (network.path / "nodes/node3").exists()
        assert (network.path / "genesis.json").read_bytes() == genesis
        change(spec, new, old)
    height = network.up()[0]["block"]
    assert height > 1
    network.verify()


def test_node_refuses_an_edited_genesis(network: RunningNetwork) -> None:
    """The node program detects it without `up`, as in a container."""
    changed = json.loads((network.path / "genesis.json").read_text()) | {"gasLimit": "0x1"}
    (network.path / "genesis.json").write_text(json.dumps(changed))
    assert refused(network)["kind"] == "GenesisMismatchError"


def test_wrong_engine_binary_is_reported(network: RunningNetwork, tmp_path: Path, geth: Binary) -> None:
    program = tmp_path / "program"
    program.write_text("#!/bin/sh\necho 'Version: 1.13.15'\n")
    liar = tmp_path / "old-geth"
    liar.write_text("#!/bin/sh\nprintf 'Geth\\nVersion: 1.10.1-stable\\n'\n")
    broken = tmp_path / "broken"
    broken.write_text("#!/no/such/interpreter\n")
    for file in (program, liar, broken):
        file.chmod(0o755)
    plain = tmp_path / "plain"
    plain.write_text("not a program")
    cases = {
        tmp_path / "missing": "no such file",
        plain: "not executable",
        Path("/bin/true"): "not geth",
        program: "not geth",
        liar: "geth 1.10.1, but the spec requests 1.13.15",
        broken: "cannot be run",
        tmp_path: "no such file",
    }
    for binary, message in cases.items():
        result = quorumkit("up", "--json", "--engine-binary", binary, network.path)
        assert result.code == 1
        assert result.json["error"]["kind"] == "EngineError"
        assert f"{binary}: {message}" in result.json["error"]["message"]
        assert result.json["error"]["hint"]
    # The spec can name it too, relative to the network.
    shutil.copy(geth.path, network.path / "my-geth")
    with (network.path / "my-geth").open("ab") as another_build:
        another_build.write(b"\n")
    change(network.path / "quorumkit.yaml", "kind: geth", "kind: geth\n  binary: ./my-geth")
    network.up()
    assert programs(network) == {network.path / "my-geth"}

    # Upgrade to a program that only prints its version, which fails, and then to Quorumkit's own client.
    broken.write_text(f'#!/bin/sh\n[ "$*" = version ] && exec {geth.path} version\nexit 1\n')
    failed = quorumkit("upgrade", "--engine-binary", broken, network.path)
    assert failed.code == 1
    assert "node2 did not start with geth 1.13.15" in failed.err
    assert programs(network) == {network.path / "my-geth"}
    upgraded = network.run("upgrade", "--json").json
    assert [node["name"] for node in upgraded["nodes"]] == ["node2", "node1"]
    assert programs(network) == {geth.path}

    network.down()
    change(network.path / "quorumkit.yaml", "kind: geth", "kind: geth\n  binary: ./my-geth")
    (network.path / "my-geth").write_text("gone bad")
    assert refused(network)["kind"] == "EngineError"


def programs(network: RunningNetwork) -> set[Path]:
    """Returns the programs that its clients run."""
    return {Path(client.exe()) for client in network.clients().values()}


@contextmanager
def taken(port: int = 0) -> Iterator[int]:
    with socket.socket() as server:
        server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        server.bind(("127.0.0.1", port or free_block(2).start))
        server.listen()
        yield server.getsockname()[1]


def test_requested_ports_in_use_are_reported(network: RunningNetwork) -> None:
    spec = network.path / "quorumkit.yaml"
    text = spec.read_text()
    for field in ("rpc", "p2p", "health"):
        with taken() as port:
            spec.write_text(f"{text}ports:\n  {field}: {port}\n")
            error = refused(network)
            assert error["kind"] == "PortError"
            assert f"ports.{field}: port {port} is taken" in error["message"]
    network.up()  # the last one is free now
    assert json.loads((network.path / ".state/supervisor.json").read_text())["health_port"] == port
    network.up()  # and its own ports do not count as taken


def test_previous_ports_in_use_are_replaced(network: RunningNetwork) -> None:
    before = network.status()
    port = int(before["node2"]["rpc_url"].rpartition(":")[2])
    with taken(port):
        network.up("--verify")
        after = network.status()
        assert after["node2"]["rpc_url"] != before["node2"]["rpc_url"]
        assert after["node2"]["state"] == "running"


def test_node_that_lost_its_chain_syncs_from_the_others(network: RunningNetwork) -> None:
    """The marker remains, and a client without a chain would start Ethereum's mainnet.

    The node was also killed while writing its Engine API secret.
    """
    network.up()
    network.on_node("node stop node2")
    shutil.rmtree(network.node(2) / "data/geth/chaindata")
    (network.node(2) / "data/geth/jwtsecret").write_bytes(b"")
    keys = network.keys()
    network.on_node("node start node2")
    network.up()
    network.verify()
    assert network.keys() == keys


def test_nodes_that_all_lost_their_chains_start_no_new_chain(network: RunningNetwork) -> None:
    for number in (1, 2):
        shutil.rmtree(network.node(number) / "data/geth/chaindata")
    late = quorumkit("up", network.path, "--timeout", "30")
    assert late.code == 1
    assert "the chain is lost, and no connected node has any blocks" in late.err
    assert {status["block"] for status in network.status().values()} == {0}


def test_node_whose_client_is_on_another_chain_is_refused(network: RunningNetwork, geth: Binary) -> None:
    network.up()
    network.on_node("node stop node2")
    chain = network.node(2) / "data/geth/chaindata"
    chain.rename(chain.with_name("kept"))
    alone = ["--datadir", "data", "--nodiscover", "--maxpeers", "0", "--port", "0", "--authrpc.port", "0"]
    subprocess.run(
        [geth.path, *alone, "--ipcdisable", "--exec", "0", "console"],
        cwd=network.node(2),
        check=True,
        capture_output=True,
        timeout=TIMEOUT,
    )
    assert "another chain" in network.on_node("node start node2", code=1).err
    status = eventually(
        lambda: next((node for node in network.status().values() if "another chain" in (node["error"] or "")), None),
        "the refusal",
    )
    assert status["name"] == "node2"
    assert "block 0 is 0xd4e56740f876aef8c010b86a40d5f56745a118d0906a34e69aec8c0db1cb8fa3" in status["error"]
    assert status["state"] in ("starting", "restarting", "failed")
    network.on_node("node stop node2")
    shutil.rmtree(chain)
    chain.with_name("kept").rename(chain)
    network.on_node("node start node2")
    network.up("--verify")


def test_other_keystores_beside_a_nodes_own_do_not_matter(network: RunningNetwork) -> None:
    """One that sorts first, and the node's own under another name."""
    keystores = network.node(1) / "data/keystore"
    (own,) = keystores.iterdir()
    kept = own.rename(keystores / "sealer")
    other = generate_secrets()
    (keystores / "UTC--1970-01-01T00-00-00.000000000Z--other").write_text(json.dumps(other.keystore))
    network.up("--verify")
    try:
        account = network.status()["node1"]["account"]
        assert network.ask(1, "eth_accounts")[0] == other.identity.account.lower() != account.lower()
        deployed = network.on_node("console node1", "--exec", "storage.deploy(7).get()")
        assert "7" in deployed.out.splitlines()
        assert kept.exists()
    finally:
        network.down()


def test_permission_error_is_reported(network: RunningNetwork, tmp_path: Path) -> None:
    if os.geteuid() == 0:
        pytest.skip("root may write anywhere")
    locked = tmp_path / "locked"
    locked.mkdir(mode=0o500)
    result = quorumkit("init", *CLIQUE, locked / "bank")
    assert result.code == 1
    assert "Permission denied" in result.err


@contextmanager
def small_disk(path: Path, size: str) -> Iterator[None]:
    if os.geteuid() != 0:
        pytest.skip("only root may mount a small disk")
    path.mkdir()
    mounted = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", path], capture_output=True, text=True, check=False
    )
    if mounted.returncode != 0:
        pytest.skip(f"no small disk could be mounted: {mounted.stderr.strip()}")
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


def test_full_disk_is_reported_and_init_resumes(new_network: NewNetwork) -> None:
    network = new_network("full")
    with small_disk(network.path, "100k"):
        result = quorumkit("init", *CLIQUE, "-n", "5", network.path)
        assert result.code == 1
        assert "no space left on the disk" in result.err
        assert "free some space" in result.err
        keys = network.keys()
        subprocess.run(["mount", "-o", "remount,size=500m", network.path], check=True)
        network.up(*CLIQUE, "-n", "5", "--verify")
        assert keys.items() <= network.keys().items()
        network.down()


def test_disk_that_fills_under_a_client_is_reported(new_network: NewNetwork) -> None:
    network = new_network("full")
    with small_disk(network.path, "100m"):
        network.run("init", *CLIQUE, "-n", "1")
        filler = network.path / ".state/filler"
        with filler.open("wb") as file:
            while True:
                try:
                    file.write(bytes(2**16))
                    file.flush()
                except OSError:
                    break
        result = quorumkit("up", network.path, "--json")
        assert result.code == 1
        message = result.json["error"]["message"].lower()
        assert "no space left on device" in message or "no space left on the disk" in message
        network.down()
        filler.unlink()
        network.up("--verify")
        network.down()


def test_nearly_full_disk_is_reported_and_retried_once_freed(new_network: NewNetwork) -> None:
    """geth exits with code 0 then, and the node program keeps running."""
    network = new_network("nearly")
    with small_disk(network.path, "6m"):
        result = quorumkit("up", *CLIQUE, "-n", "1", network.path)
        assert result.code == 1
        assert "no space left on the disk" in result.err
        assert "no space left on the disk" in network.status()["node1"]["error"]
        subprocess.run(["mount", "-o", "remount,size=500m", network.path], check=True)
        network.up("--verify")
        network.down()


def test_missing_network_is_reported(tmp_path: Path) -> None:
    for command in ("status", "verify", "down", "status --watch"):
        result = quorumkit(*command.split(), tmp_path / "nothing")
        assert result.code == 2
        assert "not a network (no such directory)" in result.err
        assert "quorumkit init" in result.err
    (tmp_path / "else").mkdir()
    result = quorumkit("destroy", tmp_path / "else", "--yes")
    assert result.code == 2
    assert (tmp_path / "else").is_dir()


def test_destroy_needs_confirmation(network: RunningNetwork) -> None:
    result = quorumkit("destroy", network.path)
    assert result.code == 2
    assert "--yes" in result.err
    assert network.keys()
