"""Generating a network directory: idempotent, and resumable after a kill."""

from __future__ import annotations

import json
import os
import shutil
import stat
import tempfile
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest

from quorumkit.errors import CorruptFileError, GenesisMismatchError, NodeError, NotANetworkError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.directory_lock import locked
from quorumkit.model.drift import differences
from quorumkit.model.network import Network
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import parse_spec, spec_to_yaml
from quorumkit.operations.lifecycle.create import Addressing, generate
from quorumkit.operations.lifecycle.requested_spec import check_request
from quorumkit.util.reporting import silent
from support.samples import bft_addresses, fixed_addresses, spec_of

KEYS = ("data/geth/nodekey", "password")


def make(
    directory: NetworkDirectory, spec: NetworkSpec | None = None, addressing: Addressing = fixed_addresses
) -> Network:
    if spec is None:
        spec = directory.read_spec() if directory.exists() else spec_of(2, 1)
    return generate(directory, spec, addressing, silent)


def contents(directory: NetworkDirectory) -> dict[str, bytes]:
    return {
        str(path.relative_to(directory.path)): path.read_bytes()
        for path in directory.path.rglob("*")
        if path.is_file() and directory.state not in path.parents
    }


def keys_in(directory: NetworkDirectory) -> dict[str, bytes]:
    """Returns the keys of the existing nodes, by path."""
    return {
        path: content
        for path, content in contents(directory).items()
        if path.startswith("nodes/node") and ("keystore" in path or path.endswith(KEYS))
    }


def leftovers(directory: NetworkDirectory) -> list[Path]:
    return [path for path in directory.path.rglob(".*") if path != directory.state]


def change_spec(directory: NetworkDirectory, old: str, new: str) -> None:
    text = directory.spec.read_text()
    assert old in text
    directory.spec.write_text(text.replace(old, new))


def start_chain(directory: NetworkDirectory, name: str = "node1") -> None:
    chain = directory.node(name) / "data/geth/chaindata"
    chain.mkdir()
    (chain / "CURRENT").write_text("MANIFEST-000001")


def test_directory_holds_spec_genesis_keys_and_records(generated: NetworkDirectory) -> None:
    names = set(contents(generated))
    assert {"quorumkit.yaml", "genesis.json"} <= names
    for number in range(1, 5):
        node = f"nodes/node{number}/"
        assert {node + "data/geth/nodekey", node + "password", node + "node.json", node + "geth.toml"} <= names
        assert len([name for name in names if name.startswith(node + "data/keystore/UTC--")]) == 1
    assert len(names) == 4 + 4 * 5


def test_secrets_are_private(generated: NetworkDirectory) -> None:
    for path in keys_in(generated):
        assert stat.S_IMODE((generated.path / path).stat().st_mode) == 0o600
        for parent in (generated.path / path).parents:
            if parent == generated.path:
                break
            assert stat.S_IMODE(parent.stat().st_mode) == 0o700, parent


def test_generated_network_is_loaded_unchanged(tmp_path: Path) -> None:
    directory = NetworkDirectory(tmp_path / "bank")
    network = make(directory)
    assert directory.load() == network
    assert json.loads(directory.genesis.read_bytes()) == network.genesis


def test_second_run_changes_nothing(generated: NetworkDirectory) -> None:
    before = contents(generated)
    inodes = {path: (generated.path / path).stat().st_ino for path in before}
    make(generated)
    assert contents(generated) == before
    assert {path: (generated.path / path).stat().st_ino for path in before} == inodes


def test_enabling_private_transactions_only_adds_keys(tmp_path: Path) -> None:
    directory = NetworkDirectory(tmp_path / "bank")
    fields = {"nodes": {"validators": 2}, "engine": {"state": "archive"}}
    spec = parse_spec({"name": "bank", **fields})
    make(directory, spec, bft_addresses(spec))
    start_chain(directory)
    before = contents(directory)
    directory.spec.write_text(f"{directory.spec.read_text()}transaction_manager: {{}}\n")
    (directory.node("node2") / "tm").mkdir()
    (directory.node("node2") / "tm/tm.key").touch()  # left by a killed run
    network = make(directory, addressing=bft_addresses(directory.read_spec()))
    new = {path.split("/", 2)[2] for path in contents(directory).keys() - before.keys()}
    assert new == {"tm/tm.key", "tm/tm.pub", "tm/tm.conf", "tm/members.json", "tm/unused"}
    changed = {path for path, content in before.items() if contents(directory)[path] != content}
    assert changed == {"quorumkit.yaml", "nodes/node1/node.json", "nodes/node2/node.json"}
    for node in network.nodes:
        assert (directory.node(node.name) / "tm/tm.pub").read_text() == node.identity.tm_key
        assert stat.S_IMODE((directory.node(node.name) / "tm/tm.key").stat().st_mode) == 0o600
    after = contents(directory)
    make(directory, addressing=bft_addresses(directory.read_spec()))
    assert contents(directory) == after


@pytest.mark.parametrize("path", ["nodes/node2/node.json", "nodes/node3/geth.toml", "genesis.json"])
def test_missing_rendered_files_are_rendered_again(path: str, generated: NetworkDirectory) -> None:
    before = contents(generated)
    (generated.path / path).unlink()
    make(generated)
    assert contents(generated) == before


def test_edited_client_file_is_rendered_again(generated: NetworkDirectory) -> None:
    before = contents(generated)
    (generated.node("node1") / "geth.toml").write_text("[Node]\n")
    make(generated)
    assert contents(generated) == before


def die_at(step: int) -> None:
    """Makes this process die, without any clean-up, at its n-th step that changes the disk."""
    lock = threading.Lock()
    left = [step]

    def dying(act: Callable[..., object]) -> Callable[..., object]:
        def wrapped(*args: object, **kwargs: object) -> object:
            with lock:
                left[0] -= 1
                if left[0] <= 0:
                    os._exit(9)
            return act(*args, **kwargs)

        return wrapped

    for owner, name in [
        (tempfile, "mkstemp"),
        (tempfile, "mkdtemp"),
        (os, "fchmod"),
        (Path, "replace"),
        (Path, "rename"),
        (Path, "mkdir"),
    ]:
        setattr(owner, name, dying(getattr(owner, name)))


def killed_at(step: int, directory: NetworkDirectory) -> bool:
    """Generates in a child process that dies at that step. Returns False if there were fewer steps."""
    child = os.fork()
    if child == 0:
        code = 1
        try:
            die_at(step)
            make(directory)
            code = 0
        finally:
            os._exit(code)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    assert code in (0, 9)
    return code == 9


@pytest.mark.costly
def test_run_killed_at_any_step_is_resumed_with_the_same_keys(tmp_path: Path) -> None:
    step, steps_with_keys = 1, 0
    while True:
        directory = NetworkDirectory(tmp_path / f"bank{step}")
        killed = killed_at(step, directory)
        before = keys_in(directory)
        steps_with_keys += bool(before)
        network = make(directory)
        assert {path: content for path, content in keys_in(directory).items() if path in before} == before
        assert directory.load() == network
        assert len(network.nodes) == 3
        assert leftovers(directory) == []
        if not killed:
            break
        step += 1
    assert step > 40  # every write was a step
    assert steps_with_keys > 10


def test_repeatedly_killed_runs_finish(tmp_path: Path) -> None:
    directory = NetworkDirectory(tmp_path / "bank")
    kept: dict[str, bytes] = {}
    # Later each time, because work in threads takes a varying number of steps.
    step = 4
    while killed_at(step, directory):
        now = keys_in(directory)
        assert kept.items() <= now.items()
        kept = now
        step += 4
    assert len(directory.load().nodes) == 3


def test_concurrent_runs_make_one_network(tmp_path: Path) -> None:
    directory = NetworkDirectory(tmp_path / "bank")
    with ThreadPoolExecutor(6) as pool:
        networks = list(pool.map(lambda _: make(directory, spec_of(3, 1)), range(6)))
    assert all(network == networks[0] for network in networks)
    assert directory.load() == networks[0]
    assert leftovers(directory) == []


def test_locked_directory_is_awaited_and_then_reported(
    generated: NetworkDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorumkit.model.directory_lock._LOCK_TIMEOUT", 0.05)
    with locked(generated), pytest.raises(NodeError, match="another command"):
        make(generated)


def test_foreign_directory_is_left_alone(tmp_path: Path) -> None:
    (tmp_path / "thesis.tex").write_text("x")
    with pytest.raises(NotANetworkError, match=r"not a network, and not empty \(thesis\.tex\)"):
        make(NetworkDirectory(tmp_path))
    assert [entry.name for entry in tmp_path.iterdir()] == ["thesis.tex"]


def test_file_in_place_of_the_directory_is_refused(tmp_path: Path) -> None:
    (tmp_path / "bank").write_text("x")
    with pytest.raises(NotANetworkError, match="not a directory"):
        make(NetworkDirectory(tmp_path / "bank"))


def test_empty_directory_is_used(tmp_path: Path) -> None:
    assert len(make(NetworkDirectory(tmp_path)).nodes) == 3


@pytest.mark.parametrize("key", ["data/geth/nodekey", "password"])
def test_lost_key_is_reported_and_not_regenerated(key: str, generated: NetworkDirectory) -> None:
    (generated.node("node2") / key).unlink()
    before = contents(generated)
    with pytest.raises(CorruptFileError, match=r"node2.* is missing"):
        make(generated)
    assert contents(generated) == before


def test_keys_of_another_node_are_reported(generated: NetworkDirectory) -> None:
    shutil.copy(generated.node("node1") / "data/geth/nodekey", generated.node("node2") / "data/geth/nodekey")
    with pytest.raises(CorruptFileError, match=r"node2.*nodekey"):
        make(generated)


def test_lost_validator_is_not_regenerated(generated: NetworkDirectory) -> None:
    shutil.rmtree(generated.node("node2"))
    before = contents(generated)
    with pytest.raises(CorruptFileError, match="node2 is gone"):
        make(generated)
    assert contents(generated) == before


def test_lost_observer_is_regenerated(generated: NetworkDirectory) -> None:
    genesis = generated.genesis.read_bytes()
    shutil.rmtree(generated.node("node4"))
    make(generated)
    assert generated.genesis.read_bytes() == genesis
    assert len(generated.load().nodes) == 4


def test_observers_can_be_added_to_a_chain(generated: NetworkDirectory) -> None:
    start_chain(generated)
    genesis, keys = generated.genesis.read_bytes(), keys_in(generated)
    change_spec(generated, "observers: 1", "observers: 3")
    network = make(generated)
    assert [node.role for node in network.nodes] == ["validator"] * 3 + ["observer"] * 3
    assert generated.genesis.read_bytes() == genesis
    assert keys.items() <= keys_in(generated).items()


CHANGES = [
    ("period: 1", "period: 7", "consensus.period: 7 .* config.clique.period"),
    ("epoch: 30000", "epoch: 100", "consensus.epoch: 100 .* config.clique.epoch"),
    ("chain_id: 1337", "chain_id: 7", "chain_id: 7 .* config.chainId"),
    ("gas_limit: 30000000", "gas_limit: 31000000", "genesis.gas_limit: 31000000 .* gasLimit"),
    ("node_balance: 1000", "node_balance: 2000", "genesis.node_balance: 2000.* alloc"),
    ("validators: 3", "validators: 2", "nodes.validators: 2 .* which has 3"),
]


@pytest.mark.parametrize(("old", "new", "field"), CHANGES)
def test_change_that_conflicts_with_the_chain_names_its_field(
    old: str, new: str, field: str, generated: NetworkDirectory
) -> None:
    start_chain(generated, "node3")
    change_spec(generated, old, new)
    before = contents(generated)
    with pytest.raises(GenesisMismatchError, match=f"^{field}") as caught:
        make(generated)
    assert contents(generated) == before
    assert ("set it to 3 again" if "validators" in old else "undo the change") in (caught.value.hint or "")


@pytest.mark.parametrize(("old", "new", "field"), CHANGES)
def test_before_there_is_a_chain_the_genesis_follows_the_spec(
    old: str, new: str, field: str, generated: NetworkDirectory
) -> None:
    before = generated.genesis.read_bytes()
    change_spec(generated, old, new)
    network = make(generated)
    assert json.loads(generated.genesis.read_bytes()) == network.genesis
    assert generated.genesis.read_bytes() != before


def test_added_validator_is_a_genesis_change_not_a_lost_node(generated: NetworkDirectory) -> None:
    change_spec(generated, "validators: 3", "validators: 5")
    network = make(generated)
    assert [node.role for node in network.nodes] == ["validator"] * 5 + ["observer"]


def test_genesis_is_kept_when_all_chains_are_lost(generated: NetworkDirectory) -> None:
    """The chains can be restored only with this genesis."""
    (generated.node("node3") / "data/genesis.sha256").write_text("ab" * 32)
    change_spec(generated, "gas_limit: 30000000", "gas_limit: 31000000")
    before = contents(generated)
    with pytest.raises(GenesisMismatchError, match=r"^genesis.gas_limit: 31000000"):
        make(generated)
    assert contents(generated) == before


def test_added_validator_is_refused_once_there_is_a_chain(generated: NetworkDirectory) -> None:
    start_chain(generated)
    change_spec(generated, "validators: 3", "validators: 5")
    before = contents(generated)
    with pytest.raises(GenesisMismatchError, match=r"^nodes\.validators: 5"):
        make(generated)
    assert contents(generated) == before, "no keys are made that the genesis does not name"


def test_corrupted_genesis_is_reported_and_kept(generated: NetworkDirectory) -> None:
    generated.genesis.write_text("{")
    with pytest.raises(CorruptFileError, match=r"genesis\.json: not a valid genesis") as caught:
        make(generated)
    assert "remove it" in (caught.value.hint or "")
    assert generated.genesis.read_text() == "{"


@pytest.mark.parametrize("content", ["", "[]", "{}", "nonsense"])
def test_corrupted_record_is_reported_with_a_working_hint(content: str, generated: NetworkDirectory) -> None:
    record = generated.node("node2") / "node.json"
    before = contents(generated)
    record.write_text(content)
    with pytest.raises(CorruptFileError, match=r"node2/node\.json") as caught:
        make(generated)
    assert "the next `quorumkit up` recreates it" in (caught.value.hint or "")
    record.unlink()
    make(generated)
    assert contents(generated) == before


def test_misplaced_record_is_reported(generated: NetworkDirectory) -> None:
    one, two = (generated.node(name) / "node.json" for name in ("node1", "node2"))
    two.write_bytes(one.read_bytes())
    with pytest.raises(CorruptFileError, match=r"node2: .* node file of node1"):
        generated.load()


def test_requested_settings_must_match_the_existing_network(generated: NetworkDirectory) -> None:
    spec = generated.read_spec()
    check_request(spec, {"nodes.validators": 3, "chain_id": None, "name": "bank"}, generated)
    with pytest.raises(UsageError, match=r"already exists, with nodes\.validators: 3, not 5"):
        check_request(spec, {"nodes.validators": 5}, generated)


def test_hand_written_spec_is_kept(tmp_path: Path) -> None:
    directory = NetworkDirectory(tmp_path)
    text = b"# mine\n" + spec_to_yaml(spec_of(1))
    directory.spec.write_bytes(text)
    assert len(make(directory).nodes) == 1
    assert directory.spec.read_bytes() == text


@pytest.mark.parametrize(
    ("one", "other", "found"),
    [
        ({}, {}, []),
        ({"a": 1}, {"a": 2}, ["a"]),
        ({"a": {"b": 1, "c": 1}}, {"a": {"b": 2, "c": 1}}, ["a.b"]),
        ({"a": 1}, {}, ["a"]),
        ({}, {"a": {"b": 1}}, ["a"]),
        ({"a": [1]}, {"a": [2]}, ["a"]),
    ],
)
def test_differences_are_named_by_their_paths(one: object, other: object, found: list[str]) -> None:
    assert differences(one, other) == found


def test_state_scheme_of_an_existing_chain_is_kept(tmp_path: Path) -> None:
    """geth can continue a chain only with its original state scheme."""
    spec = parse_spec({"name": "bank", "nodes": {"validators": 2}})
    directory = NetworkDirectory(tmp_path / "bank")

    def make(spec: NetworkSpec) -> Network:
        ports = {"bft": 26656, "light": 26657}
        ends = [replace(address, ports=ports) for address in fixed_addresses([None, None])]
        return generate(directory, spec, lambda *_: ends, silent)

    archive = spec.model_copy(update={"engine": spec.engine.model_copy(update={"state": "archive"})})
    make(spec)
    make(archive)  # nothing has run yet
    chain = directory.node("node2") / "data/geth/chaindata"
    (chain / "ancient/state").mkdir(parents=True)
    (chain / "marker.manifest.000001.MANIFEST-000001").touch()
    before = {path: path.read_bytes() for path in directory.path.rglob("*") if path.is_file()}
    with pytest.raises(GenesisMismatchError, match=r"the chain of node2 was created with pruned"):
        make(archive)
    assert before == {path: path.read_bytes() for path in directory.path.rglob("*") if path.is_file()}
    make(spec)
    (chain / "ancient/state").rmdir()
    (directory.node("node2") / "data/genesis.sha256").touch()
    with pytest.raises(GenesisMismatchError, match="created with archive"):
        make(spec)
