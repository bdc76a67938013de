"""Founding, inviting and joining through the commands, with a real exchange and without clients."""

from __future__ import annotations

import asyncio
import hashlib
import json
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from ruamel.yaml import YAML

from quorumkit.cli import main, programs
from quorumkit.errors import NodeError, SpecError, UsageError
from quorumkit.membership import state_file
from quorumkit.membership.joining import invited_settings
from quorumkit.membership.store import ExchangeStore
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import node_names
from quorumkit.model.node_keys import NODEKEY
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec_file import changed_spec, spec_to_yaml
from quorumkit.operations.bootstrap import check_spec
from quorumkit.operations.lifecycle import join
from quorumkit.operations.lifecycle.requested_spec import requested_spec
from quorumkit.platforms import processes
from quorumkit.platforms.base import open_platform
from quorumkit.platforms.container_engine import ContainerEngine
from quorumkit.platforms.member_ports import member_ports
from quorumkit.platforms.nodes import OpenNetwork
from support.commands import Result
from support.exchange_nodes import ExchangeNodes, Participant
from support.invited_nodes import exchange_of, found, invite
from support.invited_nodes import join as joined
from support.ports import free_ports
from support.waiting import until

FOUNDER = {"member.name": "bank", "member.host": "127.0.0.11"}
STATE = b"the accounts of the old network"
MIGRATED = {"consensus": {"kind": "bft"}, "genesis": {"state_sha256": hashlib.sha256(STATE).hexdigest()}}


@dataclass
class Stage:
    """A founder whose exchange runs, and the commands of its operator and of a newcomer."""

    bank: Participant
    folder: Path
    run: Callable[..., Awaitable[Result]]

    @property
    def ledger(self) -> NetworkDirectory:
        return NetworkDirectory(self.folder / "ledger")

    async def join(self, *options: str | Path, name: str | None = "insurer") -> Result:
        """Joins with a new invitation for `name`, or else with the last one."""
        if name:
            (self.folder / "invitation").write_text((await invite(self.bank, name)).text)
        words = ("--invitation-file", self.folder / "invitation", "--host", "127.0.0.12", *options)
        return await self.run("join", self.ledger.path, *words)

    async def members(self, *words: str) -> Result:
        return await self.run("members", *words, "-d", self.folder / "bank")

    @property
    def states(self) -> list[str]:
        return [each["state"] for each in exchange_of(self.bank).inviter.list_all()]


@pytest.fixture
def founded_with() -> dict[str, Any]:
    """Further fields of the founder's spec."""
    return {}


@pytest.fixture
async def stage(
    founded_with: dict[str, Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> AsyncIterator[Stage]:
    (tmp_path / "bank/nodes").mkdir(parents=True)
    nodes, loop = ExchangeNodes(tmp_path / "bank/nodes", free_ports, 1), asyncio.get_running_loop()
    if founded_with:
        (tmp_path / "bank/genesis.state").write_bytes(STATE)
    bank = await found(nodes, **founded_with)
    (tmp_path / "bank/quorumkit.yaml").write_bytes(spec_to_yaml(bank.settings.spec))

    async def status(network: OpenNetwork) -> list[NodeStatus]:
        return [NodeStatus(name, state="running", block=5) for name in node_names(network.spec)]

    async def nothing(*_: Any, **__: Any) -> None:
        pass

    async def in_bank(method: str, *params: Any) -> Any:
        inviter = exchange_of(bank).inviter
        if method == "node_invite":
            return await inviter.invite(params[0], params[1], replaces=params[2])
        return inviter.revoke(*params) if params else inviter.list_all()

    async def call(_: OpenNetwork, name: str, method: str, node: str, *params: Any) -> Any:
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(in_bank(method, *params), loop))

    async def run(*words: str | Path) -> Result:
        code = await asyncio.to_thread(main.run, [*map(str, words)])
        return Result(code, *capsys.readouterr())

    monkeypatch.setattr(join, "start_network", lambda *_, **__: None)
    for name, method in {"status": status, "look": status, "until": nothing, "call": call}.items():
        monkeypatch.setattr(OpenNetwork, name, method)
    yield Stage(bank, tmp_path, run)
    await bank.die()


def test_founder_starts_alone_and_requires_invitations(tmp_path: Path) -> None:
    spec = requested_spec(NetworkDirectory(tmp_path / "ledger"), FOUNDER)
    assert (spec.nodes.total, spec.identities, spec.admission) == (1, "exchanged", "invitation")
    assert spec.consensus.empty_block_period == 60
    clique = requested_spec(NetworkDirectory(tmp_path / "ledger"), FOUNDER | {"consensus.kind": "clique"})
    assert clique.consensus.empty_block_period == 0


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ({"member.host": None}, "needed together"),
        ({"nodes.validators": 4}, "its own node alone"),
        ({"runtime": "kubernetes"}, "process or compose"),
        ({"member.name": "node2"}, "reserved"),
        ({"member.host": "0.0.0.0"}, "cannot connect"),
        ({"member.rpc_address": "10.0.0.1"}, "set rpc.api_keys"),
        ({"member.health_address": "10.0.0.1"}, "also set the port"),
        ({"runtime": "compose", "monitoring": True}, "not for a single member"),
    ],
)
def test_wrong_founder_is_refused(tmp_path: Path, fields: dict[str, Any], problem: str) -> None:
    with pytest.raises((UsageError, SpecError), match=problem):
        requested_spec(NetworkDirectory(tmp_path / "ledger"), FOUNDER | fields)


def test_founder_that_has_lost_its_node_does_not_found_another_network(tmp_path: Path) -> None:
    directory = NetworkDirectory(tmp_path)
    spec = requested_spec(directory, FOUNDER)
    check_spec(directory, spec)
    directory.genesis.write_text("{}")
    with pytest.raises(NodeError, match="files are missing"):
        check_spec(directory, spec)


def test_node_behind_a_name_listens_everywhere_but_keeps_json_rpc_on_loopback(tmp_path: Path) -> None:
    spec = requested_spec(NetworkDirectory(tmp_path), FOUNDER | {"member.host": "bank.example", "ports.p2p": 4000})
    own = member_ports(spec, tmp_path).endpoints
    assert (str(own.p2p), str(own.p2p_bind), own.rpc_bind.host) == ("bank.example:4000", "0.0.0.0:4000", "127.0.0.1")


async def test_invitations_are_issued_listed_and_revoked(stage: Stage) -> None:
    assert "no invitations" in (await stage.members("invitations")).out
    [text] = (await stage.members("invite", "insurer")).out.split()
    issued = (await stage.members("invite", "port", "--expires", "7d", "--json")).json
    listed = await stage.members("invitations")
    assert (listed.out.count("open"), issued["invitation"][:5], text[:5]) == (2, "qki1_", "qki1_")
    assert (await stage.members("revoke", issued["id"])).code == (await stage.members("revoke", "port")).code == 0
    assert [each["state"] for each in (await stage.members("invitations", "--json")).json["invitations"]] == [
        "open",
        "revoked",
    ]
    assert (await stage.members("revoke", "nobody")).code == (await stage.members("invite", "node3")).code == 2
    (stage.folder / "invitation").write_text(text)
    assert (await stage.join(name=None)).code == 0
    used = await stage.members("revoke", "insurer")
    assert (used.code, "for insurer: revoked" in used.out, "stays a member" in used.err) == (0, True, True)


def test_network_with_generated_keys_takes_no_invitations(generated: NetworkDirectory, capsys) -> None:
    assert main.run(["members", "invite", "insurer", "-d", str(generated.path)]) == 2
    assert "--member NAME" in capsys.readouterr().err


async def test_join_writes_a_members_directory_and_can_be_repeated(stage: Stage) -> None:
    (stage.folder / "own.yaml").write_text("engine: {cache: 64}\nchain_id: 4242\n")
    result = await stage.join("--api-keys", "--spec", stage.folder / "own.yaml")
    assert "joined as insurer (node2), in sync at block 5" in result.out, result.err
    spec, node = stage.ledger.read_spec(), stage.ledger.node("node2")
    assert (spec.name, spec.admission, spec.rpc.api_keys, spec.engine.cache) == ("bank", "invitation", True, 64)
    assert (stage.ledger.path / "join-secret").read_bytes() == stage.bank.settings.secret.read_bytes()
    key = (node / NODEKEY).read_bytes()
    assert (await stage.join("--json", name=None)).json["member"] == "insurer"
    assert "new keys need a new directory" in (await stage.join(name=None)).err

    node.rename(stage.ledger.node("joining"))  # as if the command was killed before its last step
    with pytest.raises(NodeError, match="files are missing"):
        check_spec(stage.ledger, spec)
    assert (await stage.join(name=None)).code == 0
    assert (node / NODEKEY).read_bytes() == key
    assert "another network or member" in (await stage.join(name="port")).err
    assert stage.states == ["used", "open"]


@pytest.mark.parametrize("own", ["chain_id: 5", "rpc: {colour: red}", "engine: fast", "- a", "runtime: kubernetes"])
async def test_wrong_settings_leave_the_invitation_unused_and_no_directory(stage: Stage, own: str) -> None:
    (stage.folder / "own.yaml").write_text(own)
    result = await stage.join("--spec", stage.folder / "own.yaml")
    assert (result.code, stage.states, stage.ledger.path.exists()) == (2, ["open"], False), result.err


@pytest.mark.parametrize("founded_with", [MIGRATED])
async def test_newcomer_checks_or_fetches_the_first_state(stage: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state_file, "PART_SIZE", 7)
    founders, other = stage.folder / "bank/genesis.state", stage.folder / "other.state"
    other.write_bytes(STATE.upper())
    assert ("differs from it" in (await stage.join("--alloc", other)).err, stage.states) == (True, ["open"])

    founders.unlink()
    assert "it does not have the file" in (await stage.join(name=None)).err
    other.rename(founders)
    assert "its file differs from the network's" in (await stage.join(name=None)).err
    assert not [*stage.ledger.path.glob("*genesis.state*")]

    founders.write_bytes(STATE)
    assert (await stage.join(name=None)).code == 0
    assert stage.ledger.genesis_state.read_bytes() == STATE


async def test_invited_node_program_waits_for_the_first_state(tmp_path: Path) -> None:
    nodes = ExchangeNodes(tmp_path, free_ports, 1)
    founders = nodes.participants[0].directory / "genesis.state"
    founding = asyncio.create_task(found(nodes, **MIGRATED))
    await until(lambda: f"copy the network's file to {founders}" in nodes.participants[0].waits_for)
    founders.write_bytes(STATE[:5])
    await until(lambda: "does not have the digest" in nodes.participants[0].waits_for)
    founders.write_bytes(STATE)
    bank = await founding

    insurer = await joined(nodes, bank, "insurer")

    assert (insurer.directory / "genesis.state").read_bytes() == STATE
    await asyncio.gather(bank.die(), insurer.die())


async def test_absent_validator_is_named(stage: Stage) -> None:
    (stage.folder / "invitation").write_text((await invite(stage.bank, "insurer")).text)
    await stage.bank.die()
    assert f"does not answer at {stage.bank.settings.bind}" in (await stage.join(name=None)).err


async def test_new_node_of_a_member_waits_for_approval(stage: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
    started: list[list[str]] = []

    async def spawn(program: Any, arguments: list[str]) -> None:
        started.append(arguments)

    monkeypatch.setattr(processes, "spawn", spawn)
    monkeypatch.setattr(processes.ProcessPlatform, "install", lambda *_: None)
    monkeypatch.setattr(join, "installer_for", installer_for := Mock())
    await stage.join()
    exchange = member_ports(stage.ledger.read_spec(), stage.ledger.node("node2")).exchange
    shutil.rmtree(stage.ledger.node("node2") / "exchange")
    (stage.folder / "invitation").write_text((await invite(stage.bank, "insurer", replaces=True)).text)
    result = await stage.join(name=None)
    assert (result.code, "quorumkit node replace insurer" in result.out) == (3, True), result.err
    assert f"--exchange-bind {exchange}" in " ".join(started[0])
    installer_for.return_value.install.assert_called_once()  # no command will be there to build another CometBFT
    assert len([*stage.ledger.removed.iterdir()]) == 1, "the old keys are kept"


async def test_engine_that_cannot_run_a_member_leaves_the_invitation_unused(stage: Stage, monkeypatch) -> None:
    monkeypatch.setattr(join, "expected_engine", lambda: ContainerEngine(version="28.5.2", is_rootless=True))
    assert "needs this machine's network" in (await stage.join("--runtime", "compose")).err
    assert (stage.states, stage.ledger.path.exists()) == (["open"], False)


async def test_members_container_has_the_machines_network_and_its_own_project(stage: Stage) -> None:
    await stage.join("--runtime", "compose")
    spec = changed_spec(stage.ledger.read_spec(), {"ports.health": 9600})
    platform = open_platform(stage.ledger, spec)
    platform.write_files(None)
    service = YAML(typ="safe").load(stage.ledger.compose.read_text())["services"]["node2"]
    assert (service["network_mode"], service["volumes"]) == ("host", ["./nodes/node2:/node"])
    assert f"--p2p-bind {platform.endpoints([])[0].p2p_bind}" in " ".join(service["command"])
    assert service["healthcheck"]["test"][-1] == "http://127.0.0.1:9600/readyz"
    assert (stage.ledger.path / ".env").read_text() == "COMPOSE_PROJECT_NAME=bank-node2\n"


async def test_node_program_redeems_once_and_waits_for_the_validator(stage: Stage) -> None:
    file, node, lines = stage.folder / "invitation", stage.folder / "pod", list[str]()
    file.write_text((await invite(stage.bank, "insurer")).text)
    (stage.folder / "own.yaml").write_text(json.dumps({"name": "chart", "rpc": {"api_keys": True}}))
    words = [node, "--invitation-file", file, "--host", "pod.example", "--spec", stage.folder / "own.yaml"]
    options = programs.run_.make_context("run", [*map(str, words), "--peer-prefix", "pod-", "--ordinal", "1"]).params
    await stage.bank.die()
    loop = asyncio.get_running_loop()

    def log(line: str) -> None:
        lines.append(line)
        loop.call_soon_threadsafe(stage.bank.start if len(lines) == 1 else lambda: None)

    settings = await asyncio.to_thread(invited_settings, options, node, binary=None, log=log)
    assert "trying again" in lines[0]
    assert (settings.ordinal, settings.spec.name, settings.spec.rpc.api_keys) == (2, "bank", True)
    assert settings.secret == ExchangeStore(node).secret_path
    file.unlink()
    assert invited_settings(options, node, binary=None, log=log) == settings
    with pytest.raises(UsageError, match="in a network already"):
        invited_settings(options, stage.bank.directory, binary=None, log=log)
