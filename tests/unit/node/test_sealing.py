"""Sealed keys in a node's directory, and the commands for a stopped network."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pyrage
import pytest

from quorumkit.cli.main import run
from quorumkit.engines.bft.keys import KEYS, VALIDATOR_KEY
from quorumkit.engines.process_spec import KeyFile
from quorumkit.errors import CorruptFileError, KeyServiceError, NewerFormatError, NodeError
from quorumkit.model import key_files, seal
from quorumkit.model.node_keys import (
    KEYSTORE,
    NODEKEY,
    TM_KEY,
    complete_secrets,
    generate_secrets,
    load_account_key,
    load_account_keys,
    load_identity,
    write_own_keys,
    write_secrets,
)
from quorumkit.model.seal import SEAL_NAME, KeysSpec
from quorumkit.node import sealing
from quorumkit.node.sealing import handed_over, seal_node, unseal_node, wait_for_seal
from support.key_services import files_with, program_service, secrets_of

Capture = pytest.CaptureFixture[str]


@pytest.fixture(autouse=True)
def unwrapped(monkeypatch: pytest.MonkeyPatch) -> dict[str, bytes]:
    """The data keys in memory. A test clears them to play a new process."""
    monkeypatch.setattr(seal, "_data_keys", found := {})
    monkeypatch.setattr(seal, "_given", {})
    return found


@pytest.fixture
def wanted(tmp_path: Path) -> KeysSpec:
    return KeysSpec(seal=program_service(tmp_path / "service"))


@pytest.fixture
def node(tmp_path: Path) -> Path:
    write_secrets(tmp_path / "node", generate_secrets(transaction_manager=True, further=KEYS))
    return tmp_path / "node"


def contents(node: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in node.rglob("*") if path.is_file()}


def test_sealed_node_has_no_key_in_the_clear_and_unseals_to_the_same_files(
    node: Path, wanted: KeysSpec, unwrapped: dict[str, bytes], tmp_path: Path
) -> None:
    identity, secrets, before = load_identity(node, KEYS), secrets_of(node), contents(node)
    proofs, created = KEYS.prove(node, b"message"), (node / NODEKEY).stat().st_mtime_ns
    assert len(files_with(node, secrets)) == 6
    (node / NODEKEY).with_name(".nodekey.killed.partial").write_bytes(before[node / NODEKEY])

    seal_node(node, wanted)

    assert files_with(node, secrets + secrets_of(node)) == []
    assert (node / NODEKEY).stat().st_mtime_ns == created
    unwrapped.clear()
    (tmp_path / "service.away").touch()
    assert load_identity(node, KEYS) == identity, "commands identify a node without its service"
    with pytest.raises(KeyServiceError, match="unwrap failed: away"):
        load_account_key(node, identity.account)
    (tmp_path / "service.away").unlink()
    assert KEYS.prove(node, b"message") == proofs
    unseal_node(node)
    assert before.items() <= contents(node).items()
    assert not (node / SEAL_NAME).exists()


@pytest.mark.parametrize("action", ["seal", "unseal"])
def test_interruption_at_any_write_loses_no_key(
    node: Path, wanted: KeysSpec, unwrapped: dict[str, bytes], action: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    identity, secrets = load_identity(node, KEYS), secrets_of(node)
    if action == "unseal":
        seal_node(node, wanted)

    def killed(directory: Path) -> None:
        raise KeyboardInterrupt

    for module in (seal, sealing):
        monkeypatch.setattr(module, "sync_directory", killed)  # follows each write
    for interruptions in range(20):
        unwrapped.clear()
        try:
            seal_node(node, wanted) if action == "seal" else unseal_node(node)
            break
        except KeyboardInterrupt:
            assert (load_identity(node, KEYS), set(secrets) <= set(secrets_of(node))) == (identity, True), interruptions
    assert interruptions >= 8
    assert (files_with(node, secrets) == []) == (action == "seal")


def test_keys_of_a_new_node_are_never_written_in_the_clear(tmp_path: Path, wanted: KeysSpec) -> None:
    node, accounts = tmp_path / "node", [os.urandom(32), os.urandom(32)]
    seal_node(node, wanted)
    write_own_keys(node, accounts, None)
    foreign = json.dumps(generate_secrets().keystore)
    (node / KEYSTORE / "0--foreign").write_text(foreign)

    identity = complete_secrets(node, transaction_manager=True, further=KEYS)
    seal_node(node, wanted)

    assert (load_account_key(node, identity.account), load_account_keys(node)) == (accounts[0], accounts)
    assert files_with(node, secrets_of(node)) == [f"{KEYSTORE}/0--foreign"]
    assert (node / KEYSTORE / "0--foreign").read_text() == foreign


def test_damage_is_reported(node: Path, wanted: KeysSpec) -> None:
    seal_node(node, wanted)
    envelope = json.loads((node / NODEKEY).read_bytes())
    (node / NODEKEY).write_text(json.dumps(envelope | {"public": "00" * 64}))
    with pytest.raises(CorruptFileError, match="the sealed key is damaged"):
        key_files.read_key(node / NODEKEY)
    for content, error in (("{}", CorruptFileError), ('{"format": 2}', NewerFormatError)):
        (node / SEAL_NAME).write_text(content)
        with pytest.raises(error, match=SEAL_NAME):
            key_files.read_key(node / TM_KEY)
    (node / SEAL_NAME).unlink()
    with pytest.raises(CorruptFileError, match="is missing or another one"):
        key_files.read_key(node / TM_KEY)
    with pytest.raises(CorruptFileError, match="is missing"):
        seal_node(node, wanted)
    assert not (node / SEAL_NAME).exists(), "a new seal would stand in the way of the lost one"


def test_nothing_is_sealed_on_a_machine_that_could_not_start_the_node(
    node: Path, wanted: KeysSpec, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = contents(node)
    monkeypatch.setattr("ctypes.CDLL", lambda *_, **__: object())
    with pytest.raises(NodeError, match=r"the keys stay as they are.*no memfd_create"):
        seal_node(node, wanted)
    assert contents(node) == before


def test_child_gets_only_its_own_keys_and_no_credentials(
    node: Path, wanted: KeysSpec, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(os, "memfd_create", raising=False)  # as in conda-forge's Python
    keys = [KeyFile("tm/*.key"), KeyFile(str(NODEKEY), flag="--nodekey"), KeyFile(str(VALIDATOR_KEY), variable="KEY")]
    credentials = ("VAULT_TOKEN", "AWS_SECRET_ACCESS_KEY", "AZURE_CLIENT_SECRET", "GOOGLE_SERVICE_ACCOUNT_KEY")
    usual = {"PATH": os.environ["PATH"], "GOGC": "50"}
    inherited, before = usual | dict.fromkeys(credentials, "secret"), contents(node)
    with handed_over(node, keys) as plain:
        assert (plain.arguments, plain.descriptors, plain.environment(inherited)) == ([], [], usual)
    seal_node(node, wanted)
    (tmp_path / "service.away").touch()
    script = (
        "import os, sys, pathlib; from quorumkit.model.key_files import read_key;"
        "assert 'VAULT_TOKEN' not in os.environ;"
        "paths = ['tm/tm.key', sys.argv[1].partition('=')[2], os.environ['KEY'], 'password'];"
        "[sys.stdout.buffer.write(read_key(pathlib.Path(path))) for path in paths]"
    )
    with handed_over(node, keys) as given:
        command, environment = [sys.executable, "-c", script, *given.arguments], given.environment(inherited)
        done = subprocess.run(
            command, cwd=node, env=environment, pass_fds=given.descriptors, capture_output=True, check=False
        )
    assert done.stdout == b"".join(before[node / path] for path in (TM_KEY, NODEKEY, VALIDATOR_KEY))
    assert b"unwrap failed: away" in done.stderr


async def test_starting_node_waits_for_its_service_and_says_why(node: Path, wanted: KeysSpec, tmp_path: Path) -> None:
    (away := tmp_path / "service.away").touch()
    reports: list[str] = []

    async def stop(seconds: float) -> bool:
        return False

    async def come_back(seconds: float) -> None:
        await asyncio.to_thread(away.unlink)

    assert not await wait_for_seal(node, wanted, reports.append, stop)
    assert await wait_for_seal(node, wanted, reports.append, come_back)
    assert reports == 2 * [f"waiting for its key service: {tmp_path / 'service'} wrap failed: away"]
    assert key_files.is_sealed(node / NODEKEY)


def keys(capsys: Capture, *words: str, code: int = 0) -> Any:
    capsys.readouterr()
    assert run(["keys", *words]) == code, capsys.readouterr().err
    return capsys.readouterr()


def test_commands_seal_move_and_unseal_a_stopped_network(
    tmp_path: Path, wanted: KeysSpec, unwrapped: dict[str, bytes], capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert run(["init", str(tmp_path / "bank"), "-n", "2", "--private"]) == 0
    monkeypatch.chdir(tmp_path / "bank")
    offline, other = pyrage.x25519.Identity.generate(), program_service(tmp_path / "other")
    Path("offline.key").write_text(f"\ufeff# created today\r\n{offline}\r\n")
    Path("wrong.key").write_text(str(pyrage.x25519.Identity.generate()))
    Path("nodes/node1/data/private").mkdir()
    assert "sealed" not in keys(capsys, "list").out

    said = keys(capsys, "seal", "--with", wanted.seal, "--node", "node1").err
    assert "add an age key with --offline" in said
    assert "node1 encrypts data/private only at its next start" in said
    assert "without an offline key" in keys(capsys, "unseal", "--identity", "offline.key", code=1).err
    keys(capsys, "seal", "--with", wanted.seal, "--offline", str(offline.to_public()), "--json")
    listed = json.loads(keys(capsys, "list", "--json").out)["nodes"]
    assert {(key["key"], key["sealed"]) for node in listed.values() for key in node["keys"]} == {
        (name, True) for name in ("validator", "peer", "node", "account", "password", "tm", "payloads", "state")
    }

    unwrapped.clear()
    (tmp_path / "service.away").touch()
    assert run(["init"]) == 0, "the files are rendered without the service"
    assert "unwrap failed: away" in keys(capsys, "seal", "--with", other, code=1).err
    assert "the private half of age1" in keys(capsys, "unseal", "--identity", "wrong.key", code=1).err
    keys(capsys, "seal", "--with", other, "--identity", "offline.key")
    assert f"node2: sealed with {other}; offline key: {offline.to_public()}" in keys(capsys, "list").out
    unwrapped.clear()
    assert "node1, node2 are in the clear" in keys(capsys, "unseal").out


def test_spec_seals_new_nodes_and_cannot_be_contradicted(
    tmp_path: Path, wanted: KeysSpec, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "bank").mkdir()
    monkeypatch.chdir(tmp_path / "bank")
    Path("quorumkit.yaml").write_text(f"name: bank\nnodes: {{validators: 1}}\nkeys: {{seal: '{wanted.seal}'}}\n")
    assert run(["init"]) == 0
    assert files_with(Path(), secrets_of(Path("nodes/node1"))) == []
    for words in (["unseal"], ["seal", "--with", "command:cat"]):
        assert "other settings in `keys`" in keys(capsys, *words, code=1).err


def test_wrong_options_and_other_engines_are_refused(tmp_path: Path, capsys: Capture) -> None:
    assert run(["init", str(tmp_path), "-n", "1", "--consensus", "clique"]) == 0
    seal_with = ("seal", "-d", str(tmp_path), "--with")
    assert "only bft can seal them" in keys(capsys, *seal_with, "command:cat", code=2).err
    assert "--with: a key service is" in keys(capsys, *seal_with, "kms://key", code=2).err
    assert "--offline: not a public key" in keys(capsys, *seal_with, "command:cat", "--offline", "x", code=2).err
