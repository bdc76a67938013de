"""Adding, removing and replacing nodes: files, votes, and recovery from a killed command."""

from __future__ import annotations

import asyncio
import json
import shutil
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from quorumkit.cli.main import run
from quorumkit.errors import CorruptFileError, NodeError, NotRunningError, SpecError, UsageError, WaitTimeoutError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import plan
from quorumkit.model.node_record import read_record
from quorumkit.model.spec_file import parse_spec, set_fields, spec_to_yaml
from quorumkit.model.spec_sections import NodesSpec
from quorumkit.model.spec_writing import write_nodes
from quorumkit.operations import waiting
from quorumkit.operations.lifecycle.create import generate
from quorumkit.operations.membership import members
from quorumkit.operations.membership.members import add_observers, remove_node, replace_lost, without
from quorumkit.operations.membership.peer_access import allow_again, set_peer_access
from quorumkit.util.reporting import Progress, silent
from support.fake_platform import FakePlatform
from support.samples import endpoints_number, fixed_addresses, identity_number, planned, spec_of
from support.voting_chain import Chain

pytestmark = [pytest.mark.costly, pytest.mark.virtual_time]


class DirectoryPlatform(FakePlatform):
    """A fake network that follows the nodes in its directory."""

    chain: Chain

    def endpoints(self, present: Sequence[Any]) -> list[Any]:
        return fixed_addresses(present)

    async def start(self, names: Sequence[str] | None, progress: Progress) -> bool:
        for node in self.plan.nodes:
            address = node.identity.account.lower()
            self.chain.addresses[address], self.chain.of[node.name] = node.name, address
        self.clients = dict.fromkeys(self.chain.of, next(iter(self.clients.values())))
        return await super().start(names, progress)


@pytest.fixture
def bank(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[NetworkDirectory, DirectoryPlatform]:
    """Four validators and two observers, which have made blocks."""
    directory = NetworkDirectory(tmp_path / "bank")
    network = generate(directory, spec_of(4, 2), fixed_addresses, silent)
    for node in network.nodes:
        (directory.node(node.name) / "data/geth/chaindata").mkdir(parents=True)
        (directory.node(node.name) / "data/geth/chaindata/CURRENT").write_text("MANIFEST-000001\n")
    platform = DirectoryPlatform(network, running=True)
    platform.chain = Chain(platform, 4)
    platform.answers["node_reload"] = lambda name, names: None
    platform.replace_all(monkeypatch)
    monkeypatch.chdir(directory.path)
    return directory, platform


def genesis_and_keys(directory: NetworkDirectory, *but: str) -> dict[str, bytes]:
    files = [
        directory.genesis,
        *directory.nodes.glob("node*/data/geth/nodekey"),
        *directory.nodes.glob("node*/password"),
    ]
    return {str(path): path.read_bytes() for path in files if not any(f"/{name}/" in str(path) for name in but)}


async def test_removed_middle_node_leaves_its_ordinal_empty(bank: tuple[NetworkDirectory, DirectoryPlatform]) -> None:
    directory, platform = bank
    platform.chain.validators.append(platform.chain.of["node5"])
    before, ports = genesis_and_keys(directory, "node2"), read_record(directory.node("node3")).endpoints
    left = await remove_node(directory, "2", silent)
    assert (left.node, left.voted_out, left.kept) == ("node2", True, str(directory.removed / "node2"))
    assert platform.chain.names == ["node1", "node3", "node4", "node5"]
    assert directory.read_spec().nodes == NodesSpec(validators=4, observers=2, removed=(2,))
    assert genesis_and_keys(directory) == before
    network = directory.load()
    assert [node.name for node in network.nodes] == [f"node{n}" for n in (1, 3, 4, 5, 6)]
    assert [node.role for node in network.nodes] == ["validator"] * 3 + ["observer"] * 2
    assert network.node(3).endpoints == ports
    assert [peer.name for peer in read_record(directory.node("node6")).peers] == ["node1", "node3", "node4", "node5"]
    assert (directory.removed / "node2/password").exists()

    again = await remove_node(directory, "node2", silent)
    assert again.kept == left.kept
    with pytest.raises(UsageError, match="no node 'node9' in bank"):
        await remove_node(directory, "node9", silent)


async def test_node_with_a_lost_disk_is_voted_out_and_removed(
    bank: tuple[NetworkDirectory, DirectoryPlatform],
) -> None:
    directory, platform = bank
    shutil.rmtree(directory.node("node3"))  # the genesis names it
    assert (await remove_node(directory, "node3", silent, force=True)).voted_out
    assert "node3" not in platform.chain.names
    shutil.rmtree(directory.node("node5"))  # its address is unknown, and it is not a validator
    assert not (await remove_node(directory, "node5", silent)).voted_out
    unknown = "0x" + "ab" * 20
    platform.chain.validators.append(unknown)
    shutil.rmtree(directory.node("node6"))  # the unknown validator may be this node
    with pytest.raises(UsageError, match="node6: its node file is lost"):
        await remove_node(directory, "node6", silent)


async def test_last_observers_ordinal_can_be_reused(bank: tuple[NetworkDirectory, DirectoryPlatform]) -> None:
    directory, _ = bank
    await remove_node(directory, "node5", silent)
    assert directory.read_spec().nodes == NodesSpec(validators=4, observers=2, removed=(5,))
    await remove_node(directory, "node6", silent)
    assert directory.read_spec().nodes == NodesSpec(validators=4, observers=0)
    assert add_observers(directory, 1) == ["node5"]
    assert add_observers(directory, 2) == ["node5", "node6"]  # the first was never created
    generate(directory, directory.read_spec(), fixed_addresses, silent)
    await remove_node(directory, "node5", silent)
    assert sorted(path.name for path in directory.removed.iterdir()) == ["node5", "node5.2", "node6"]


def test_dry_run_reports_and_changes_nothing(
    bank: tuple[NetworkDirectory, DirectoryPlatform], capsys: pytest.CaptureFixture[str]
) -> None:
    directory, platform = bank

    def output_of(*words: str, code: int = 0) -> str:
        assert run(["node", *words, "--dry-run"]) == code
        printed = capsys.readouterr()
        return (printed.err if code else printed.out).strip()

    before, spec = sorted(directory.path.rglob("*")), directory.spec.read_bytes()
    assert output_of("add", "--count", "2") == "node7, node8: would be added as observers"
    assert json.loads(output_of("add", "--json")) == {"added": ["node7"]}
    kept = Path("removed")
    assert output_of("remove", "node6") == f"node6: would be stopped, and kept in {kept / 'node6'}"
    assert "node3 is running" in output_of("replace", "node3", code=1)
    platform.put({"node3": "stopped", "node4": "stopped"})
    assert "a change needs 3 votes" in output_of("remove", "node2", "--force", code=1)
    platform.put({"node4": "running"})
    assert output_of("remove", "2", "--force") == f"node2: would be voted out, stopped, and kept in {kept / 'node2'}"
    assert json.loads(output_of("remove", "node6", "--json"))["node"] == "node6"
    assert output_of("replace", "node3") == (
        "node3: would get new keys, and replace its old identity as a validator; "
        f"its remaining files would be kept in {kept / 'node3'}"
    )
    assert json.loads(output_of("replace", "node3", "--json"))["voted_out"] is True
    assert (sorted(directory.path.rglob("*")), directory.spec.read_bytes()) == (before, spec)
    assert {call if isinstance(call, str) else call[1] for call in platform.calls} <= {"node_validators"}


@pytest.mark.parametrize("killed_in", ["_move_to_removed", "apply_nodes"])
async def test_killed_removal_is_resumed(
    bank: tuple[NetworkDirectory, DirectoryPlatform], monkeypatch: pytest.MonkeyPatch, killed_in: str
) -> None:
    directory, _ = bank
    with monkeypatch.context() as patched:
        patched.setattr(members, killed_in, killed)
        with pytest.raises(KeyboardInterrupt):
            await remove_node(directory, "node6", silent)
    left = await remove_node(directory, "node6", silent)
    assert left.kept == str(directory.removed / "node6")
    assert [node.name for node in directory.load().nodes] == [f"node{n}" for n in range(1, 6)]
    assert not directory.node("node6").exists()


def killed(*arguments: Any, **options: Any) -> None:
    raise KeyboardInterrupt


async def test_lost_validator_gets_new_keys_and_its_old_identity_is_voted_out(
    bank: tuple[NetworkDirectory, DirectoryPlatform],
) -> None:
    directory, platform = bank
    before, old = genesis_and_keys(directory, "node3"), platform.chain.of["node3"]
    with pytest.raises(NodeError, match="node3 is running, so it still has its keys"):
        await replace_lost(directory, "node3", silent)
    shutil.rmtree(directory.node("node3"))
    platform.put({"node3": "failed"})
    with pytest.raises(CorruptFileError) as lost:
        generate(directory, directory.read_spec(), fixed_addresses, silent)
    assert "quorumkit node replace node3" in str(lost.value.hint)

    left = await replace_lost(directory, "3", silent)
    assert (left.voted_out, left.kept) == (True, None)
    assert old not in platform.chain.validators
    assert platform.chain.of["node3"] == str(left.account).lower() != old
    assert sorted(platform.chain.names) == ["node1", "node2", "node3", "node4"]
    assert genesis_and_keys(directory, "node3") == before
    assert directory.load().node(3).role == "observer"  # according to the genesis

    await remove_node(directory, "node3", silent, force=True)
    assert genesis_and_keys(directory) == before


@pytest.mark.parametrize("killed_in", ["apply_nodes", "wait_until_synced", "pass_to_successor"])
async def test_killed_replacement_resumes_with_the_same_keys(
    bank: tuple[NetworkDirectory, DirectoryPlatform], monkeypatch: pytest.MonkeyPatch, killed_in: str
) -> None:
    directory, platform = bank
    old = platform.chain.of["node3"]
    platform.put({"node3": "stopped"})
    with monkeypatch.context() as patched:
        patched.setattr(members, killed_in, killed)
        with pytest.raises(KeyboardInterrupt):
            await replace_lost(directory, "node3", silent)
    made = read_record(directory.node("node3")).identity.account if directory.node("node3").exists() else None
    left = await replace_lost(directory, "node3", silent)
    assert made in (None, left.account)
    assert old not in platform.chain.validators
    assert len(list(directory.removed.iterdir())) == 1


async def test_observer_is_replaced_without_votes_and_absence_is_reported(
    bank: tuple[NetworkDirectory, DirectoryPlatform], monkeypatch: pytest.MonkeyPatch
) -> None:
    directory, platform = bank
    platform.put({"node6": "stopped"})
    left = await replace_lost(directory, "node6", silent)
    assert (left.voted_out, left.kept) == (False, str(directory.removed / "node6"))
    assert not [call for call in platform.calls if call[1:2] == ("node_propose",)]
    platform.put({"node6": "stopped"})
    platform.becomes["node6"] = "waiting"
    monkeypatch.setattr(waiting, "SYNC_TIMEOUT", 0.05)
    with pytest.raises(WaitTimeoutError, match=r"node6: not in sync after 0.05 s: node6: waiting"):
        await replace_lost(directory, "node6", silent)


async def test_impossible_change_is_refused_before_any_write(
    bank: tuple[NetworkDirectory, DirectoryPlatform], monkeypatch: pytest.MonkeyPatch
) -> None:
    directory, platform = bank
    with pytest.raises(UsageError, match="no node 'node9'"):
        await replace_lost(directory, "node9", silent)
    platform.put(dict.fromkeys(platform.states, "stopped"))
    for do in (remove_node, replace_lost):
        with pytest.raises(NotRunningError, match="bank: not running"):
            await do(directory, "node1", silent)
    monkeypatch.setattr(NetworkDirectory, "read_spec", lambda _: spec_of(4, 2, identities="exchanged"))
    for name in ("node2", "node5"):
        with pytest.raises(UsageError, match="only the last observer can be removed") as refused:
            await remove_node(directory, name, silent)
        assert f"quorumkit members deny {name}" in str(refused.value.hint)


def test_peers_exclude_removed_nodes() -> None:
    spec = spec_of(40).model_copy(update={"nodes": NodesSpec(validators=40, removed=(2, 3, 40))})
    genesis_validators = [identity_number(n) for n in range(1, 41)]
    there = spec.nodes.ordinals
    network = plan(
        spec,
        [genesis_validators[n - 1] for n in there],
        [endpoints_number(n) for n in there],
        genesis_validators=genesis_validators,
    )
    assert network.genesis == planned(spec_of(40)).genesis
    assert [peer.ordinal for peer in network.peers_of(network.node(1))][:2] == [4, 5]
    for node in network.nodes:
        assert all(node in network.peers_of(peer) for peer in network.peers_of(node))
    with pytest.raises(ValueError, match="37 of the 40 validators"):
        plan(spec, [genesis_validators[n - 1] for n in there], [endpoints_number(n) for n in there])
    assert without(NodesSpec(validators=2, observers=3, removed=(4,)), 5) == NodesSpec(validators=2, observers=1)


def test_absent_fields_are_omitted() -> None:
    value: dict[str, Any] = {"name": "bank", "nodes": {"validators": 4, "removed": [2]}}
    set_fields(value, {"engine.binary": None, "nodes.removed": None, "compose.image": "node:2", "nodes.observers": 1})
    assert value == {"name": "bank", "nodes": {"validators": 4, "observers": 1}, "compose": {"image": "node:2"}}


def test_spec_keeps_the_users_text(bank: tuple[NetworkDirectory, DirectoryPlatform]) -> None:
    directory, _ = bank
    text = directory.spec.read_text().replace("nodes:\n", "nodes:  # in three cities\n")
    directory.spec.write_text(text)
    write_nodes(directory, NodesSpec(validators=4, observers=3))
    assert directory.spec.read_text() == text.replace("observers: 2", "observers: 3")
    directory.spec.write_text("name: bank\nnodes: &n {validators: 4}\nconsensus: {kind: clique}\nrpc: {<<: *n}\n")
    before = directory.spec.read_text()
    with pytest.raises(SpecError):
        write_nodes(directory, NodesSpec(validators=4, observers=1))
    assert directory.spec.read_text() == before


@pytest.mark.parametrize(
    ("nodes", "problem"),
    [({"removed": [9]}, "node9 never existed"), ({"validators": 1, "removed": [1]}, "at least one node")],
)
def test_only_existing_nodes_can_be_removed(nodes: dict[str, Any], problem: str) -> None:
    from quorumkit.model.spec_file import parse_spec

    with pytest.raises(SpecError, match=problem):
        parse_spec({"name": "bank", "nodes": nodes})
    with pytest.raises(SpecError, match=r"nodes\.removed"):
        parse_spec({"name": "bank", "identities": "exchanged", "nodes": {"removed": [2]}})


async def test_founders_must_be_known_after_removals(bank: tuple[NetworkDirectory, DirectoryPlatform]) -> None:
    directory, _ = bank
    await remove_node(directory, "node4", silent, force=True)
    genesis_validators = directory.genesis_validators.read_bytes()
    for spoil in (directory.genesis_validators.unlink, lambda: directory.genesis_validators.write_text("{}")):
        spoil()
        with pytest.raises(CorruptFileError, match="founders"):
            directory.load()
        directory.genesis_validators.write_bytes(genesis_validators)
    text = directory.spec.read_text().replace("validators: 4", "validators: 5").replace("observers: 2", "observers: 1")
    directory.spec.write_text(text)
    with pytest.raises(CorruptFileError, match="the first block has 4"):
        directory.load()


def test_commands_print_the_result(
    bank: tuple[NetworkDirectory, DirectoryPlatform], capsys: pytest.CaptureFixture[str]
) -> None:
    _, platform = bank

    def printed(*words: str) -> str:
        assert run(["node", *words]) == 0
        return capsys.readouterr().out

    assert "node6: removed; kept in" in printed("remove", "node6")
    assert json.loads(printed("remove", "node5", "--json"))["voted_out"] is False
    platform.put({"node2": "stopped"})
    assert "node2: has new keys, and is in sync; it replaced its old identity as a validator" in printed(
        "replace", "node2"
    )
    platform.put({"node2": "stopped"})
    assert json.loads(printed("replace", "node2", "--json"))["node"] == "node2"


async def test_observer_is_denied_and_allowed_without_restarts(
    bank: tuple[NetworkDirectory, DirectoryPlatform],
) -> None:
    directory, platform = bank
    assert (await set_peer_access(directory, "5", silent, allowed=False, dry_run=True)).changed
    assert directory.read_spec().nodes.denied == ()
    platform.states["node5"] = "removed"  # as its node program then reports
    platform.becomes["node5"] = "removed"
    first, second = [await set_peer_access(directory, "5", silent, allowed=False) for _ in range(2)]
    assert (first.name, first.changed, second.changed) == ("node5", True, False)
    assert directory.read_spec().nodes.denied == (5,)
    assert platform.calls.count(("restart", "node5")) == 1
    assert (read_record(directory.node("node5")).peers, read_record(directory.node("node5")).denied) == ((), True)
    for name in ("node1", "node6"):
        assert "node5" not in {peer.name for peer in read_record(directory.node(name)).peers}
        # The denial survives a restart of that node.
        assert directory.load().node(5).identity.enode_key not in (directory.node(name) / "geth.toml").read_text()
    assert [node.name for node in directory.load().members] == ["node1", "node2", "node3", "node4", "node6"]

    platform.put({"node5": "running"})
    await set_peer_access(directory, "node5", silent, allowed=True)
    assert directory.read_spec().nodes == NodesSpec(validators=4, observers=2)
    assert len(read_record(directory.node("node5")).peers) == 5


def test_nodes_with_own_keys_are_updated_one_by_one(
    bank: tuple[NetworkDirectory, DirectoryPlatform], capsys: pytest.CaptureFixture[str]
) -> None:
    directory, platform = bank
    spec = directory.read_spec()
    directory.spec.write_bytes(spec_to_yaml(spec.model_copy(update={"identities": "exchanged"})))
    reports: list[tuple[str, str, bool]] = []

    def let_in(name: str, other: str, allowed: bool) -> None:
        reports.append((name, other, allowed))
        platform.plan = directory.load()

    platform.answers["node_let_in"] = let_in
    platform.states |= {"node3": "stopped", "node5": "removed"}
    assert run(["members", "deny", "node5"]) == 0
    output = capsys.readouterr()
    assert "node5: disconnected and denied" in output.out
    assert "node3 not reached; start it" in output.err
    assert reports == [(f"node{n}", "node5", False) for n in (1, 2, 4, 6, 5)]
    assert directory.read_spec().nodes.denied == (5,)

    platform.states["node3"] = "running"
    assert run(["members", "deny", "node5", "--json"]) == 0
    unchanged = {"name": "node5", "allowed": False, "changed": False, "unreached": [], "untold": [], "contracts": []}
    assert json.loads(capsys.readouterr().out) == unchanged
    assert ("node3", "node5", False) in reports
    assert platform.calls.count(("restart", "node5")) == 1
    del platform.answers["node_let_in"]  # as with an older image
    assert run(["members", "allow", "node5"]) == 1
    assert "no other node was reached: node1: the node runs an earlier Quorumkit" in capsys.readouterr().err


def test_last_observer_with_own_keys_can_leave_and_return(
    bank: tuple[NetworkDirectory, DirectoryPlatform],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    directory, platform = bank
    spec = directory.read_spec()
    directory.spec.write_bytes(spec_to_yaml(spec.model_copy(update={"identities": "exchanged"})))
    reports: list[tuple[str, str, bool]] = []
    platform.answers["node_let_in"] = lambda name, other, allowed: reports.append((name, other, allowed))
    platform.chain.validators.append(platform.chain.of["node6"])
    formed: list[int] = []

    async def form(network: Any, progress: Progress, timeout: float) -> None:
        formed.append(network.spec.nodes.total)

    monkeypatch.setattr(members, "start_exchange", form)
    assert run(["node", "remove", "node6", "--dry-run"]) == 0
    assert "node6: would be voted out" in capsys.readouterr().out
    assert not formed
    for _ in range(2):  # the second call finishes the killed command
        assert run(["node", "remove", "node6"]) == 0
        assert "node6: removed" in capsys.readouterr().out
    assert formed == [5, 5]
    assert platform.chain.names == ["node1", "node2", "node3", "node4"]
    others = [f"node{n}" for n in range(1, 6)]
    assert reports == [(name, "node6", False) for name in others], (
        "the removed node is not notified, because it may come back"
    )

    reports.clear()
    assert add_observers(directory, 1) == ["node6"]
    asyncio.run(allow_again(directory, ["node6"]))
    assert reports == [(name, "node6", True) for name in others]


def test_validator_cannot_be_denied(
    bank: tuple[NetworkDirectory, DirectoryPlatform], capsys: pytest.CaptureFixture[str]
) -> None:
    directory, _ = bank
    assert run(["members", "deny", "node2"]) == 2
    assert "node2 is a validator" in (refused := capsys.readouterr().err)
    assert "quorumkit validators remove node2" in refused
    assert directory.read_spec().nodes.denied == ()


def test_denial_is_recorded_although_the_node_stays_connected(
    bank: tuple[NetworkDirectory, DirectoryPlatform],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    directory, _ = bank
    monkeypatch.setattr(waiting, "SYNC_TIMEOUT", 0.01)
    with pytest.raises(WaitTimeoutError, match="node5: still connected"):
        asyncio.run(set_peer_access(directory, "node5", silent, allowed=False))
    assert run(["members", "list", "--json"]) == 0
    report = json.loads(capsys.readouterr().out)["members"]
    assert [one["name"] for one in report if not one["allowed"]] == ["node5"]
    assert run(["members", "list"]) == 0
    assert "node5  denied" in capsys.readouterr().out
    asyncio.run(remove_node(directory, "node5", silent))
    assert directory.read_spec().nodes == NodesSpec(validators=4, observers=2, removed=(5,))


def test_spec_refuses_impossible_denials() -> None:
    with pytest.raises(SpecError, match="denied: node5"):
        parse_spec({"name": "bank", "nodes": {"validators": 4, "denied": [5]}})
    with pytest.raises(SpecError, match="denied: at least one node"):
        parse_spec({"name": "bank", "nodes": {"validators": 1, "denied": [1]}})


def refused(capsys: pytest.CaptureFixture[str], bank: tuple[NetworkDirectory, DirectoryPlatform], command: str) -> str:
    """Returns the error of a command that must be the same with --dry-run, and must change nothing."""
    directory, platform = bank

    def files() -> dict[Path, bytes]:
        return {
            path: path.read_bytes() for path in directory.path.rglob("*") if path.is_file() and path.suffix != ".lock"
        }

    before, errors = files(), []
    platform.calls.clear()
    for more in (["--dry-run"], []):
        assert run([*command.split(), *more]) in (1, 2)
        errors.append(capsys.readouterr().err)
    assert errors[0] == errors[1]
    assert "--force" not in errors[0]
    assert files() == before
    assert {call if isinstance(call, str) else call[1] for call in platform.calls} <= {"node_validators"}
    return errors[0]


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        ("node replace node3", "node3 cannot be replaced: 2 of 4 validators are up, but blocks need 3"),
        ("node replace node6", "node6 cannot be replaced: 2 of 4 validators are up, but blocks need 3"),
        ("node remove node3 --force", "a change needs 3 votes, but only 2 of 4 validators can vote"),
        ("validators remove node3 --force", "a change needs 3 votes"),
        ("validators add node5", "a change needs 3 votes"),
        ("members allow node6", "node6 is not allowed: 2 of 4 validators are up"),
    ],
)
def test_commands_refuse_at_once_without_enough_validators(bank, capsys, command: str, reason: str) -> None:
    bank[1].put(dict.fromkeys(["node3", "node4", "node6"], "failed"))
    assert reason in refused(capsys, bank, command)


@pytest.mark.parametrize("identities", ["generated", "exchanged"])
def test_one_of_two_validators_is_not_replaced(bank, capsys, identities: str) -> None:
    directory, platform = bank
    directory.spec.write_bytes(spec_to_yaml(directory.read_spec().model_copy(update={"identities": identities})))
    del platform.chain.validators[2:]
    platform.put({"node2": "stopped"})
    look = platform.report

    async def without_its_keys() -> list[Any]:
        return [replace(each, account="") if each.name == "node2" else each for each in await look()]

    platform.report = without_its_keys
    error = refused(capsys, bank, "node replace node2")
    assert "1 of 2 validators are up, but blocks need 2" in error
    assert "quorumkit restore FILE --node node2" in error


@pytest.mark.parametrize("command", ["node add", "node remove node5", "node replace node6", "members deny node5"])
@pytest.mark.parametrize("damage", ["lost validator", "lost key", "edited genesis"])
def test_commands_refuse_at_once_if_the_files_cannot_be_updated(bank, capsys, command: str, damage: str) -> None:
    directory, platform = bank
    platform.put({"node6": "stopped"})
    if damage == "lost validator":
        shutil.rmtree(directory.node("node2"))
    elif damage == "lost key":
        (directory.node("node2") / "data/geth/nodekey").unlink()
    else:
        directory.spec.write_bytes(spec_to_yaml(directory.read_spec().model_copy(update={"chain_id": 777001})))
    assert ("chain_id" if damage == "edited genesis" else "node2") in refused(capsys, bank, command)


def test_replace_starts_a_stopped_validator_whose_vote_it_needs(bank) -> None:
    bank[1].put({"node3": "stopped", "node4": "stopped"})
    assert run(["node", "replace", "node3"]) == 0
    assert sorted(bank[1].chain.names) == ["node1", "node2", "node3", "node4"]


def test_a_denied_node_is_not_replaced(bank, capsys) -> None:
    directory, platform = bank
    write_nodes(directory, NodesSpec(validators=4, observers=2, denied=(5,)))
    platform.put({"node5": "removed"})
    assert "quorumkit members allow node5" in refused(capsys, bank, "node replace node5")


def test_of_two_lost_validators_one_is_removed_and_then_the_other_replaced(bank, capsys) -> None:
    directory, platform = bank
    platform.chain.validators += [platform.chain.of["node5"], platform.chain.of["node6"]]
    for name in ("node2", "node3"):
        shutil.rmtree(directory.node(name))
        platform.put({name: "failed"})
    assert "quorumkit node remove node3" in refused(capsys, bank, "node replace node2")
    assert run(["node", "remove", "node3"]) == 0
    assert run(["node", "replace", "node2"]) == 0
    assert sorted(platform.chain.names) == ["node1", "node2", "node4", "node5", "node6"]
    assert "node3" not in {peer.name for peer in read_record(directory.node("node1")).peers}


@pytest.mark.parametrize("command", ["up", "init", "node add", "node remove node5", "members deny node5"])
def test_lost_observer_of_a_running_network_gets_no_keys_unasked(bank, capsys, command: str) -> None:
    directory, platform = bank
    shutil.rmtree(directory.node("node6"))
    platform.put({"node6": "failed"})
    assert run(command.split()) == 1
    error = capsys.readouterr().err
    assert "node6 is gone, and its peers accept only its old keys" in error
    assert "quorumkit node replace node6" in error
    assert not directory.node("node6").exists()

    assert run(["node", "replace", "node6"]) == 0
    key = read_record(directory.node("node6")).identity.enode_key
    assert key in {peer.enode.key for peer in read_record(directory.node("node1")).peers}
    assert ("node1", "node_reload", ["node1"]) in platform.calls
