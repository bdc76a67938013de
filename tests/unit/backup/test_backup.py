"""Backup and restore: the network keeps making blocks, and no validator forgets what it has signed."""

from __future__ import annotations

import contextlib
import json
import shutil
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from quorumkit.backup.backup import BackupResult, back_up
from quorumkit.backup.contents import BackupSummary
from quorumkit.backup.file import About, DecryptionKeys, Lock, key_for_recipients, write_encrypted
from quorumkit.backup.restore import check_backup, restore_network, restore_nodes
from quorumkit.cli.main import run
from quorumkit.engines.bft.committed import COMMITTED_FILE, CommittedFile
from quorumkit.engines.bft.keys import LAST_HEIGHT, SIGNED
from quorumkit.errors import CorruptFileError, NodeError, NotANetworkError, QuorumkitError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import NodeEndpoints
from quorumkit.model.network_id import read_network_id
from quorumkit.model.spec_file import parse_spec
from quorumkit.operations.lifecycle.create import generate
from quorumkit.platforms.base import Command, Storage
from quorumkit.platforms.copies import copies_of
from quorumkit.platforms.storage import restored_nodes
from quorumkit.util.files import sha256_of
from quorumkit.util.reporting import silent
from quorumkit.util.tar import Writer
from support.backups import write_payloads
from support.fake_platform import FakePlatform
from support.samples import bft_addresses, fixed_addresses, spec_of

Capture = pytest.CaptureFixture[str]

CHAIN = "data/geth/chaindata"


def bft_network(path: Path, validators: int = 4, observers: int = 0, **fields: Any) -> NetworkDirectory:
    """Returns a network whose nodes have some blocks; later nodes have more."""
    directory = NetworkDirectory(path)
    spec = parse_spec({"name": path.name, "nodes": {"validators": validators, "observers": observers}, **fields})
    for number, node in enumerate(generate(directory, spec, bft_addresses(spec), silent).nodes, start=1):
        home = directory.node(node.name)
        (home / CHAIN / "ancient/state").mkdir(parents=True)
        (home / CHAIN / "ancient/state/history").write_text("states")
        (home / CHAIN / "CURRENT").write_text("one")
        (home / CHAIN / "ancient/blocks").write_text(f"blocks of {node.name}")
        CommittedFile(home / COMMITTED_FILE).commit(10 * number, "0x" + "0" * 64)
        (home / "cometbft/data/cs.wal").mkdir()
        (home / "cometbft/data/cs.wal/wal").write_text("votes")
        (home / SIGNED).write_text(json.dumps({"height": str(10 * number + 1), "round": 0, "step": 2}))
        (home / ".state").mkdir()
        (home / ".state/log").write_text("chatter")
    return directory


@pytest.fixture(scope="module")
def four(tmp_path_factory: pytest.TempPathFactory) -> NetworkDirectory:
    """A template network that tests copy, because generating keys is slow."""
    return bft_network(tmp_path_factory.mktemp("four") / "bank")


@pytest.fixture
def bank(four: NetworkDirectory, tmp_path: Path) -> NetworkDirectory:
    shutil.copytree(four.path, tmp_path / "bank")
    return NetworkDirectory(tmp_path / "bank")


@pytest.fixture(scope="module")
def keys(tmp_path_factory: pytest.TempPathFactory) -> tuple[Lock, DecryptionKeys]:
    """A public key and its private key."""
    import pyrage

    identity = pyrage.x25519.Identity.generate()
    path = tmp_path_factory.mktemp("keys") / "key"
    path.write_text(str(identity))
    return key_for_recipients([str(identity.to_public())]), DecryptionKeys(lambda: [""], [path])


@pytest.fixture
def backed_up(keys: tuple[Lock, DecryptionKeys]) -> Callable[..., BackupResult]:
    """Backs a network up into a file beside it."""

    def make(directory: NetworkDirectory, platform: FakePlatform | None = None, **options: Any) -> BackupResult:
        network = directory.load()
        platform = platform or FakePlatform(network)
        platform.directory = directory
        return back_up(platform.open(), directory.path.parent / "a.backup", keys[0], silent, **options)

    return make


@pytest.fixture
def earlier_image(monkeypatch):
    """Nodes in containers of an earlier release take no snapshots."""
    monkeypatch.setattr("quorumkit.backup.backup._snapshots", lambda *_: {})


def changes(platform: FakePlatform) -> list[Any]:
    """Returns the calls of a platform, without those that only ask."""
    return [call for call in platform.calls if "node_validators" not in call and "node_probe" not in call]


def signed(directory: NetworkDirectory, name: str) -> int:
    return int(json.loads((directory.node(name) / SIGNED).read_text())["height"])


def test_restore_gives_every_node_its_keys_and_the_longest_chain(
    bank: NetworkDirectory, backed_up: Callable[..., BackupResult], keys: tuple[Lock, DecryptionKeys], tmp_path: Path
) -> None:
    assert copies_of(bank) == []  # from now on its directory is registered
    made = backed_up(bank)
    assert (made.backed_up.chain_of, made.stopped, made.stood_still) == ("node4", [], False)
    copy = NetworkDirectory(tmp_path / "else/where")
    restored = restore_network(made.path, keys[1], copy, silent)
    assert restored.copies == [bank.path]
    assert copy.load() == bank.load()
    for name in ("node1", "node4"):
        home = copy.node(name)
        assert (home / "password").read_bytes() == (bank.node(name) / "password").read_bytes()
        assert (home / CHAIN / "ancient/blocks").read_text() == "blocks of node4"
        assert signed(copy, name) == 40  # the last decided height, not the height of a later vote
        assert not (home / "cometbft/data/cs.wal").exists()
        assert not (home / ".state").exists()
    assert {oct(path.stat().st_mode & 0o777) for path in copy.nodes.rglob("*") if path.is_dir()} == {"0o700"}
    assert [path.name for path in tmp_path.rglob("*.partial")] == []
    # Every command accepts the restored network.
    generate(copy, copy.read_spec(), bft_addresses(copy.read_spec()), silent)


@pytest.mark.parametrize("by_earlier_release", [False, True])
def test_hidden_files_of_other_programs_do_not_spoil_a_backup(bank, backed_up, keys, tmp_path, by_earlier_release):
    for name in (".cache/quorumkit/holdings.json", ".ash_history", ".DS_Store"):
        (bank.node("node1") / name).parent.mkdir(parents=True, exist_ok=True)
        (bank.node("node1") / name).write_text("x")
    with pytest.MonkeyPatch.context() as earlier:
        if by_earlier_release:
            earlier.setattr("quorumkit.backup.contents.is_hidden", lambda path: path.parts[0] == ".state")
        made = backed_up(bank)
    copy = NetworkDirectory(tmp_path / "copy")
    restore_network(made.path, keys[1], copy, silent)
    assert (copy.node("node1") / "password").exists()
    assert [*copy.node("node1").glob(".*")] == []


def test_nodes_with_own_keys_each_get_the_genesis(
    bank: NetworkDirectory, backed_up: Callable[..., BackupResult], keys: tuple[Lock, DecryptionKeys], tmp_path: Path
) -> None:
    for number in range(1, 5):
        shutil.copy(bank.genesis, bank.node(f"node{number}") / "genesis.json")
    bank.genesis.unlink()
    made = backed_up(bank)
    shutil.rmtree(bank.node("node1"))
    restore_nodes(made.path, keys[1], bank, ["node1"], silent)
    restore_network(made.path, keys[1], NetworkDirectory(tmp_path / "copy"), silent)
    assert (tmp_path / "copy/nodes/node1/genesis.json").read_bytes() == (
        bank.node("node1") / "genesis.json"
    ).read_bytes()


@pytest.mark.costly
def test_container_takes_its_own_snapshot(tmp_path, backed_up, keys):
    bank = bft_network(tmp_path / "bank", 1)
    node, platform = bank.node("node1"), FakePlatform(bank.load(), running=True)
    (node / CHAIN / "000001.sst").write_bytes(table := bytes(range(256)) * 10_000)
    platform.storage = lambda names: contextlib.nullcontext({"node1": Storage(node)})
    inside = {"QUORUMKIT_NODE_DIR": str(node)}
    platform.command = lambda name, words, _: Command([sys.executable, *words[1:]], node, inside)
    made = backed_up(bank, platform, online=True)
    restore_network(made.path, keys[1], copy := NetworkDirectory(tmp_path / "copy"), silent, must_count=True)
    assert (copy.node("node1") / CHAIN / "000001.sst").read_bytes() == table
    made.path.unlink()
    (node / "password").unlink()
    with pytest.raises(NodeError, match="password is missing"):
        backed_up(bank, platform)


def test_backup_with_bft_stops_no_node(tmp_path, backed_up):
    bank = bft_network(tmp_path / "bank", 1, transaction_manager={})
    platform = FakePlatform(bank.load(), running=True)
    made = backed_up(bank, platform, online=True)
    assert (changes(platform), made.stopped, made.stood_still) == ([], [], False)


@pytest.mark.usefixtures("earlier_image")
def test_backup_stops_and_restarts_one_node(bank: NetworkDirectory, backed_up: Callable[..., BackupResult]) -> None:
    platform = FakePlatform(bank.load(), running=True)
    made = backed_up(bank, platform, online=True)
    assert changes(platform) == [("stop", "node4"), ("start", "node4")]
    assert (made.stopped, made.stood_still, made.warning) == (["node4"], False, None)


@pytest.mark.usefixtures("earlier_image")
def test_nodes_with_private_payloads_are_copied_in_turn(
    tmp_path: Path, backed_up: Callable[..., BackupResult], keys: tuple[Lock, DecryptionKeys]
) -> None:
    bank = bft_network(tmp_path / "bank", 4, transaction_manager={})
    for name in ("node1", "node4"):
        (bank.node(name) / "data/private").mkdir()
        (bank.node(name) / "data/private/state").write_text(f"state of {name}")
        write_payloads(bank.node(name), int(name[-1]))
    platform = FakePlatform(bank.load(), running=True)
    made = backed_up(bank, platform, online=True)
    assert made.stopped == ["node4", "node1", "node2", "node3"]
    assert changes(platform) == [(call, name) for name in made.stopped for call in ("stop", "start")]
    copy = NetworkDirectory(tmp_path / "copy")
    restore_network(made.path, keys[1], copy, silent)
    assert len({(each.node("node1") / "tm/payloads.sqlite").read_bytes() for each in (bank, copy)}) == 1
    assert (copy.node("node1") / "tm/recover").exists()
    assert (copy.node("node1") / "data/private/state").read_text() == "state of node1"
    assert (copy.node("node1") / "data/private/restored-at").read_text() == "0x" + "0" * 64 + "\n"
    assert not (copy.node("node2") / "data/private").exists()  # as in a backup of an earlier release


def test_single_nodes_start_from_the_public_part_of_a_long_chain(
    bank: NetworkDirectory, backed_up: Callable[..., BackupResult], keys: tuple[Lock, DecryptionKeys]
) -> None:
    CommittedFile(bank.node("node4") / COMMITTED_FILE).commit(5000, "0x" + "0" * 64)
    (bank.node("node4") / "data/genesis.sha256").write_text(sha256_of(bank.genesis))
    (bank.node("node4") / CHAIN / "marker.manifest.000001.MANIFEST-000001").touch()
    (bank.node("node4") / CHAIN / "marker.format-version.000001.016").touch()
    (bank.node("node4") / CHAIN / "MANIFEST-000001").write_bytes(bytes(6) + b"\x01")  # one empty record
    made = backed_up(bank, FakePlatform(bank.load()))
    shutil.rmtree(bank.node("node1"))
    restore_nodes(made.path, keys[1], bank, ["node1"], silent)
    assert (bank.node("node1") / CHAIN / "CURRENT").read_text() == "one"
    assert [each.name for each in (bank.node("node1") / "cometbft/data").iterdir()] == [SIGNED.name]


@pytest.mark.usefixtures("earlier_image")
def test_observer_is_stopped_rather_than_a_validator(tmp_path: Path, backed_up: Callable[..., BackupResult]) -> None:
    bank = bft_network(tmp_path / "bank", 2, 1)
    platform = FakePlatform(bank.load(), running=True)
    assert backed_up(bank, platform, online=True).stopped == ["node3"]


@pytest.mark.usefixtures("earlier_image")
def test_backup_reports_when_every_validator_is_needed(tmp_path: Path, backed_up: Callable[..., BackupResult]) -> None:
    bank = bft_network(tmp_path / "bank", 3)
    platform = FakePlatform(bank.load(), running=True)
    with pytest.raises(UsageError, match="node3 cannot be stopped for its copy, as blocks need every validator"):
        backed_up(bank, platform, online=True)
    assert changes(platform) == []
    assert backed_up(bank, platform).stood_still


def test_nodes_with_separate_chains_are_stopped_in_turn(
    generated: NetworkDirectory,
    backed_up: Callable[..., BackupResult],
    keys: tuple[Lock, DecryptionKeys],
    tmp_path: Path,
) -> None:
    for node in generated.load().nodes:
        (generated.node(node.name) / CHAIN).mkdir()
        (generated.node(node.name) / CHAIN / "CURRENT").write_text(node.name)
    platform = FakePlatform(generated.load(), running=True)
    made = backed_up(generated, platform, names=["node2", "node4"])
    assert changes(platform) == [
        ("stop", "node2"),
        ("start", "node2"),
        ("stop", "node4"),
        ("start", "node4"),
    ]
    with pytest.raises(UsageError, match="has only node2, node4 of bank, not node1"):
        restore_network(made.path, keys[1], NetworkDirectory(tmp_path / "copy"), silent)
    assert not (tmp_path / "copy").exists()
    shutil.rmtree(generated.node("node2"))
    restore_nodes(made.path, keys[1], generated, ["node2"], silent)
    assert (generated.node("node2") / CHAIN / "CURRENT").read_text() == "node2"


def test_backup_aborts_if_a_node_does_not_restart(
    generated: NetworkDirectory, backed_up: Callable[..., BackupResult]
) -> None:
    platform = FakePlatform(generated.load(), running=True)
    platform.becomes["node1"] = "failed"
    platform.errors["node1"] = "no room"

    def hurry() -> None:
        raise TimeoutError

    platform.when_watched = hurry
    with pytest.raises(NodeError, match=r"node1 did not get back in sync .*: it is failed \(no room\)"):
        backed_up(generated, platform)
    assert changes(platform) == [("stop", "node1"), ("start", "node1")]
    assert [*generated.path.parent.glob("*.backup")] == []


@pytest.mark.usefixtures("earlier_image")
def test_complete_backup_is_kept_when_its_node_restarts_late(
    bank: NetworkDirectory, backed_up: Callable[..., BackupResult]
) -> None:
    platform = FakePlatform(bank.load(), running=True)
    platform.becomes["node4"] = "failed"

    def hurry() -> None:
        raise TimeoutError

    platform.when_watched = hurry
    made = backed_up(bank, platform)
    assert made.warning == "node4 did not get back in sync after it was stopped: it is failed"
    assert made.path.exists()


@pytest.mark.usefixtures("earlier_image")
def test_ctrl_c_starts_the_node_again_and_leaves_no_file(
    bank: NetworkDirectory, backed_up: Callable[..., BackupResult], monkeypatch: pytest.MonkeyPatch
) -> None:
    platform = FakePlatform(bank.load(), running=True)

    def pressed(self: Writer, name: str, descriptor: int) -> None:
        if platform.states["node4"] == "stopped":
            raise KeyboardInterrupt

    monkeypatch.setattr(Writer, "add_file", pressed)
    with pytest.raises(KeyboardInterrupt):
        backed_up(bank, platform)
    assert platform.states["node4"] == "running"
    assert sorted(path.name for path in bank.path.parent.iterdir()) == ["bank"]
    assert not (bank.state / "paused").exists()


def test_next_backup_starts_nodes_that_a_killed_backup_left_stopped(
    bank: NetworkDirectory, backed_up: Callable[..., BackupResult]
) -> None:
    platform = FakePlatform(bank.load(), running=True)
    platform.put({"node2": "stopped"})
    (bank.state / "paused").write_text("node2")
    backed_up(bank, platform)
    assert changes(platform)[0] == ("start", "node2")
    assert not (bank.state / "paused").exists()


@pytest.mark.usefixtures("earlier_image")
def test_starting_a_node_during_its_backup_invalidates_the_copy(
    bank: NetworkDirectory, backed_up: Callable[..., BackupResult], monkeypatch: pytest.MonkeyPatch
) -> None:
    platform = FakePlatform(bank.load(), running=True)
    add = Writer.add_file

    def started(self: Writer, name: str, descriptor: int) -> None:
        platform.put({"node4": "running"})
        add(self, name, descriptor)

    monkeypatch.setattr(Writer, "add_file", started)
    with pytest.raises(NodeError, match="node4 was started by another command while it was copied"):
        backed_up(bank, platform)
    assert not (bank.path.parent / "a.backup").exists()


def test_raft_is_copied_as_a_whole_or_not_at_all(
    tmp_path: Path, backed_up: Callable[..., BackupResult], keys: tuple[Lock, DecryptionKeys]
) -> None:
    directory = NetworkDirectory(tmp_path / "bank")
    spec = parse_spec(
        {
            "name": "bank",
            "nodes": {"validators": 3},
            "engine": {"kind": "goquorum"},
            "consensus": {"kind": "raft"},
        }
    )

    def addresses(present: list[NodeEndpoints | None]) -> list[NodeEndpoints]:
        return [
            replace(address, ports={"raft": 27000}, tm=address.p2p, tm_bind=address.p2p)
            for address in fixed_addresses(present)
        ]

    generate(directory, spec, addresses, silent)
    with pytest.raises(UsageError, match="with raft the copies are consistent only if no node is running"):
        backed_up(directory, FakePlatform(directory.load(), running=True))
    made = backed_up(directory)
    shutil.rmtree(directory.node("node2"))
    with pytest.raises(UsageError, match="node2 cannot be restored alone: raft relies on what a member"):
        restore_nodes(made.path, keys[1], directory, ["node2"], silent)
    with pytest.raises(UsageError, match="with raft the nodes cannot change their addresses"):
        restore_network(made.path, keys[1], NetworkDirectory(tmp_path / "copy"), silent, runtime="compose")
    restored = restore_network(made.path, keys[1], NetworkDirectory(tmp_path / "copy"), silent)
    assert restored.nodes == ("node1", "node2", "node3")
    assert all((tmp_path / "copy/nodes" / name / "tm/recover").exists() for name in restored.nodes)


def test_lost_validator_is_restored_without_vote_or_old_chain(
    bank: NetworkDirectory, backed_up: Callable[..., BackupResult], keys: tuple[Lock, DecryptionKeys]
) -> None:
    made = backed_up(bank)
    password = (bank.node("node2") / "password").read_bytes()
    with pytest.raises(UsageError, match="node2 already exists, and is not overwritten"):
        restore_nodes(made.path, keys[1], bank, ["2"], silent)
    shutil.rmtree(bank.node("node2"))
    assert restore_nodes(made.path, keys[1], bank, ["2", "node2"], silent).nodes == ["node2"]
    assert (bank.node("node2") / "password").read_bytes() == password
    assert signed(bank, "node2") == LAST_HEIGHT
    assert not (bank.node("node2") / CHAIN).exists()
    assert [*bank.nodes.glob(".*")] == []


def test_too_many_validators_cannot_be_restored_one_by_one(
    bank: NetworkDirectory, backed_up: Callable[..., BackupResult], keys: tuple[Lock, DecryptionKeys]
) -> None:
    made = backed_up(bank)
    for name in ("node2", "node3"):
        shutil.rmtree(bank.node(name))
    with pytest.raises(UsageError, match="2 of 4 validators are left, but blocks need 3"):
        restore_nodes(made.path, keys[1], bank, ["node2"], silent)


def test_node_is_restored_only_into_its_own_network(
    bank: NetworkDirectory, backed_up: Callable[..., BackupResult], keys: tuple[Lock, DecryptionKeys], tmp_path: Path
) -> None:
    made = backed_up(bank, names=["node1", "node3"])
    other = bft_network(tmp_path / "other")
    for directory in (bank, other):
        shutil.rmtree(directory.node("node2"))
    with pytest.raises(UsageError, match="does not contain node2, only node1, node3"):
        restore_nodes(made.path, keys[1], bank, ["node2"], silent)
    with pytest.raises(UsageError, match=r"a backup of another network \(bank\)"):
        restore_nodes(made.path, keys[1], other, ["node2"], silent)
    with pytest.raises(UsageError, match="no node 'node9' in bank"):
        restore_nodes(made.path, keys[1], bank, ["node9"], silent)
    with pytest.raises(NotANetworkError):
        restore_nodes(made.path, keys[1], NetworkDirectory(tmp_path / "none"), ["node2"], silent)


def test_nothing_is_overwritten(
    bank: NetworkDirectory, backed_up: Callable[..., BackupResult], keys: tuple[Lock, DecryptionKeys]
) -> None:
    made = backed_up(bank)
    with pytest.raises(UsageError, match="already exists, and is not overwritten"):
        restore_network(made.path, keys[1], bank, silent)
    with pytest.raises(UsageError, match="already exists"):
        restore_network(made.path, keys[1], NetworkDirectory(made.path), silent)


def test_processes_can_be_restored_as_containers(
    bank: NetworkDirectory, backed_up: Callable[..., BackupResult], keys: tuple[Lock, DecryptionKeys], tmp_path: Path
) -> None:
    made = backed_up(bank)
    copy = NetworkDirectory(tmp_path / "copy")
    assert restore_network(made.path, keys[1], copy, silent, runtime="compose").spec.runtime == "compose"
    assert copy.read_spec() == bank.read_spec().model_copy(update={"runtime": "compose"})
    given: list[Any] = []

    def addresses(present: list[NodeEndpoints | None]) -> list[NodeEndpoints]:
        given.extend(present)
        return bft_addresses(copy.read_spec())(present)

    network = generate(copy, copy.read_spec(), addresses, silent)
    assert given == [None] * 4  # processes had different ports; containers all use the same port
    assert [node.identity for node in network.nodes] == [node.identity for node in bank.load().nodes]


def test_network_can_be_restored_without_shared_data(
    bank: NetworkDirectory, backed_up: Callable[..., BackupResult], keys: tuple[Lock, DecryptionKeys], tmp_path: Path
) -> None:
    """The nodes keep their keys and agree on the same genesis; the volumes differ from the original's."""
    copies_of(bank)
    made, copy = backed_up(bank), NetworkDirectory(tmp_path / "copy")
    restored = restore_network(made.path, keys[1], copy, silent, runtime="kubernetes")
    assert (restored.spec.runtime, restored.spec.identities, restored.copies) == (
        "kubernetes",
        "exchanged",
        [bank.path],
    )
    assert read_network_id(copy.path) not in (None, read_network_id(bank.path))
    assert restored_nodes(copy) == ["node1", "node2", "node3", "node4"]
    assert not (copy.node("node1") / "node.json").exists()

    back = replace(made, path=tmp_path / "back.backup")
    for node in bank.load().nodes:  # the state of a node that was started there
        shutil.copy(bank.genesis, copy.node(node.name))
        shutil.copy(bank.node(node.name) / "node.json", copy.node(node.name))
    platform = FakePlatform(bank.load())
    platform.directory = copy
    back_up(platform.open(), back.path, keys[0], silent)
    home = NetworkDirectory(tmp_path / "home")
    spec = restore_network(back.path, keys[1], home, silent, runtime="process").spec
    assert (spec.runtime, spec.identities, read_network_id(home.path)) == (
        "process",
        "exchanged",
        read_network_id(copy.path),
    )


def test_nodes_that_cannot_agree_need_generated_identities(
    bank: NetworkDirectory, backed_up: Callable[..., BackupResult], keys: tuple[Lock, DecryptionKeys], tmp_path: Path
) -> None:
    """A node was replaced, and the genesis names its old identity."""
    bank.genesis.write_text(bank.genesis.read_text().replace("gasLimit", "gaslimit"))
    with pytest.raises(UsageError, match="--runtime kubernetes: nodes of this network were replaced"):
        restore_network(
            backed_up(bank).path, keys[1], NetworkDirectory(tmp_path / "copy"), silent, runtime="kubernetes"
        )
    assert not (tmp_path / "copy").exists()


@pytest.mark.parametrize(
    "name", ["nodes/node9/password", "nodes/node1/.state/x", "nodes/node1", "chain", "quorumkit.yaml/x", "crontab"]
)
def test_hostile_backup_cannot_write_outside_its_directory(
    name: str, keys: tuple[Lock, DecryptionKeys], tmp_path: Path
) -> None:
    """Anybody who knows the public key can make a backup file."""
    summary = BackupSummary(
        network="bank", mark=None, genesis="", nodes=("node1",), chain_of=None, made="now", version="1"
    )
    with write_encrypted(tmp_path / "a.backup", keys[0], About("bank", "now"), lambda: 1 << 20) as stream:
        writer = Writer(stream)
        writer.add("backup.json", summary.to_bytes())
        writer.add(name, b"x")
        writer.finish()
    with pytest.raises(CorruptFileError, match="which Quorumkit never writes"):
        restore_network(tmp_path / "a.backup", keys[1], NetworkDirectory(tmp_path / "copy"), silent)
    assert [path.name for path in tmp_path.iterdir()] == ["a.backup"]


def test_backup_larger_than_the_disk_or_its_declared_size_is_refused(
    keys: tuple[Lock, DecryptionKeys], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    summary = BackupSummary(network="bank", mark=None, genesis="", nodes=(), chain_of=None, made="now", version="1")

    def refused(size: int, error: type[QuorumkitError], why: str) -> None:
        path = tmp_path / f"{size}.backup"
        with write_encrypted(path, keys[0], About("bank", "now"), lambda: size) as stream:
            writer = Writer(stream)
            writer.add("backup.json", summary.to_bytes())
            writer.add("genesis.json", bytes(1 << 20))
            writer.finish()
        with pytest.raises(error, match=why):
            restore_network(path, keys[1], NetworkDirectory(tmp_path / "copy"), silent)
        assert not (tmp_path / "copy").exists()

    refused(1000, CorruptFileError, "larger than declared")
    monkeypatch.setattr(shutil, "disk_usage", lambda path: shutil._ntuple_diskusage(0, 0, 1000))
    refused(1 << 21, QuorumkitError, "no space left on the disk for genesis.json")


@pytest.mark.usefixtures("cheap_passphrases")
def test_backup_verify_and_restore_print_their_results(
    bank: NetworkDirectory, monkeypatch: pytest.MonkeyPatch, capsys: Capture, tmp_path: Path
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("QUORUMKIT_PASSPHRASE", raising=False)
    (tmp_path / "store").mkdir()
    copies_of(bank)
    (tmp_path / "secret").write_text("correct horse\n")
    assert run(["backup", "bank", "--to", "store", "--passphrase-file", "secret", "--json"]) == 0
    made = json.loads(capsys.readouterr().out)
    assert (made["network"], made["chain_of"], made["stopped"]) == ("bank", "node4", [])
    monkeypatch.setenv("QUORUMKIT_PASSPHRASE", "correct horse")
    assert run(["backup", "verify", made["file"]]) == 0
    assert "complete; bank with node1, node2, node3, node4 as of" in capsys.readouterr().out
    assert run(["restore", made["file"], "copy"]) == 0
    output = capsys.readouterr()
    assert "bank: node1, node2, node3, node4 restored to copy, as of" in output.out
    assert f"start it: quorumkit up -d {Path.cwd()}/copy" in output.out
    assert "bank has the same network with the same keys" in output.err
    shutil.rmtree(tmp_path / "copy/nodes/node3")
    assert run(["restore", made["file"], "copy", "--node", "3", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["nodes"] == ["node3"]
    assert run(["restore", made["file"], "copy", "--node", "3", "--runtime", "compose"]) == 2


def test_backup_needs_either_a_passphrase_or_a_recipient(
    bank: NetworkDirectory, monkeypatch: pytest.MonkeyPatch, capsys: Capture, tmp_path: Path
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("QUORUMKIT_PASSPHRASE", raising=False)
    assert run(["backup", "bank", "--to", "x"]) == 2
    assert "needs a passphrase" in capsys.readouterr().err
    (tmp_path / "secret").write_text("correct horse\n")
    assert run(["backup", "bank", "--to", "x", "--recipient", "age1", "--passphrase-file", "secret"]) == 2
    monkeypatch.setenv("QUORUMKIT_PASSPHRASE", "")
    assert run(["backup", "bank", "--to", "x"]) == 2
    assert "the passphrase is empty" in capsys.readouterr().err


def test_check_reads_everything_and_writes_nothing(
    bank: NetworkDirectory, backed_up: Callable[..., BackupResult], keys: tuple[Lock, DecryptionKeys]
) -> None:
    made = backed_up(bank)
    before = sorted(bank.path.parent.rglob("*"))
    checked = check_backup(made.path, keys[1], silent)
    assert checked.content == made.content
    assert sorted(bank.path.parent.rglob("*")) == before


def test_clique_keeps_no_signing_state() -> None:
    profile = spec_of(3).engine_profile
    assert profile.chain_height(Path()) == 0
    assert profile.files_for_restored_node(Path(), alone=True) == {}


@pytest.mark.usefixtures("earlier_image")
def test_halted_network_is_copied_from_the_highest_node(
    bank: NetworkDirectory, backed_up: Callable[..., BackupResult]
) -> None:
    platform = FakePlatform(bank.load(), running=True)
    platform.put(dict.fromkeys(["node1", "node2", "node3", "node4"], "stalled"))
    made = backed_up(bank, platform, online=True)
    assert (made.stopped, made.stood_still, made.warning) == (["node4"], True, None)
