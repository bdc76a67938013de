"""Commands in the directory of a single node, whose program is a fake."""

from __future__ import annotations

import asyncio
import contextlib
import json
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import psutil
import pyrage
import pytest

from quorumkit.cli.main import run
from quorumkit.cli.programs import run_
from quorumkit.engines.bft.keys import LAST_HEIGHT
from quorumkit.engines.bft.recovery.signing_height import last_signed
from quorumkit.errors import CorruptFileError, NotRunningError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_directory import NodeDirectory
from quorumkit.model.node_record import ClientBuild, read_record
from quorumkit.model.spec_file import parse_spec
from quorumkit.operations.lifecycle.create import generate
from quorumkit.operations.network import load_network
from quorumkit.platforms import single_node
from quorumkit.platforms.launch import LAUNCH_NAME, read_launch, variable_options
from quorumkit.platforms.node_program import NodeProgram
from quorumkit.platforms.single_node import SingleNodePlatform
from quorumkit.util.reporting import silent
from support.fake_engine.install import FakeInstaller
from support.samples import bft_addresses

Capture = pytest.CaptureFixture[str]


class Program:
    """A node program that was started by hand in `home`, with some options in its environment."""

    def __init__(self, node: Path) -> None:
        self.state, self.home = node / ".state", node.parent
        self.runs = True
        self.environment = {"QUORUMKIT_SPEC": "ledger.yaml", "QUORUMKIT_ORDINAL": "9", "QUORUMKIT_FREE_GAS": "false"}
        self.environment |= {"QUORUMKIT_PASSPHRASE": "not an option"}
        self.arguments = ["--exchange", "--ordinal", "2", "--join-secret-file=secret", "--state", "elsewhere"]
        self.calls: list[str] = []

    def process(self) -> Any:
        line = ["python", "quorumkit", "node", "run", "insurer", *self.arguments]
        facts = {"environ": lambda: self.environment, "cmdline": lambda: line, "cwd": lambda: str(self.home)}
        return SimpleNamespace(pid=-1, **facts) if self.runs else None

    async def connect(self) -> Any:
        if not self.runs:
            raise NotRunningError("not running")
        return self

    async def close(self) -> None:
        pass

    async def call(self, method: str, *params: Any) -> None:
        self.calls.append(method)

    def starting_or_stopping(self) -> contextlib.nullcontext[None]:
        return contextlib.nullcontext()

    def spawn(self, arguments: Sequence[str]) -> None:
        self.runs, self.arguments, self.environment = True, [*arguments], {}

    async def end(self, report: Any) -> bool:
        ran, self.runs = self.runs, False
        return ran


def node_of(folder: Path, **fields: Any) -> Path:
    """Returns the directory of a network's second node, which is all that is left of the network."""
    spec = parse_spec({"name": "ledger", "nodes": {"validators": 4}, **fields})
    generate(NetworkDirectory(folder / "all"), spec, bft_addresses(spec), silent)
    node = (folder / "all/nodes/node2").rename(folder / "insurer")
    (folder / "all/genesis.json").rename(node / "genesis.json")
    shutil.rmtree(folder / "all")
    return node


@pytest.fixture
def node(tmp_path: Path) -> Path:
    (tmp_path / "ledger.yaml").write_text("name: ledger\n")
    (tmp_path / "secret").write_text("correct horse")
    (tmp_path / "secret").chmod(0o600)
    return node_of(tmp_path)


@pytest.fixture
def program(node: Path, monkeypatch: pytest.MonkeyPatch) -> Program:
    program = Program(node)
    monkeypatch.setattr(single_node, "program_of", lambda _: program)
    monkeypatch.setattr(single_node, "installer_of", lambda *_: FakeInstaller())
    monkeypatch.setattr(single_node, "installer_for", lambda *_: FakeInstaller())
    return program


def platform_of(node: Path) -> SingleNodePlatform:
    directory = NodeDirectory(node)
    return SingleNodePlatform(directory, directory.read_spec())


@pytest.mark.parametrize(
    "fields",
    [
        {"rpc": {"api_keys": True, "tls": True}, "transaction_manager": {}, "chain_id": 7},
        {"consensus": {"empty_blocks": False, "period": 0}, "genesis": {"gas_price": 5}},
        {"consensus": {"kind": "clique", "period": 3}},
        {"engine": {"kind": "goquorum"}, "consensus": {"kind": "qbft"}},
    ],
)
def test_record_stands_in_for_the_spec(tmp_path: Path, fields: dict[str, Any]) -> None:
    def facts(spec: Any) -> tuple[object, ...]:
        private, consensus = spec.transaction_manager is not None, spec.consensus
        access = (spec.rpc.api_keys, spec.rpc.tls)
        return (
            spec.chain_id,
            spec.engine_profile,
            consensus.period,
            consensus.empty_blocks,
            spec.gas_is_free,
            private,
            access,
        )

    nodes = load_network(NodeDirectory(node_of(tmp_path, **fields)))
    assert facts(nodes.spec) == facts(parse_spec({"name": "ledger", **fields}))
    assert [(member.name, member.own) for member in nodes.members] == [(f"node{n}", n == 2) for n in (1, 2, 3, 4)]
    assert (nodes.own, nodes.controls_all) == (["node2"], False)


@pytest.mark.parametrize("way", ["DIR", "-d", "--through", "variable", "here"])
def test_each_way_of_naming_it_opens_the_node(
    way: str, node: Path, monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:
    monkeypatch.chdir(node if way == "here" else node.parent)
    monkeypatch.setenv("QUORUMKIT_NODE_DIR", {"variable": "insurer", "here": ""}.get(way, "another"))
    assert run(["status", *{"DIR": ["insurer"], "variable": [], "here": []}.get(way, [way, "insurer"])]) == 0
    assert capsys.readouterr().out.startswith("ledger: member node2, geth")


@pytest.mark.parametrize(
    ("command", "code", "reason"),
    [
        ("status -d bank --through insurer", 2, "two directories"),
        ("status --through bank", 2, "a whole network, not one node"),
        ("up --through nowhere", 1, "nowhere: no such directory"),
        ("init insurer", 2, "the directory of a single node"),
        ("up insurer", 1, "its options are not known"),
        ("up insurer --chain-id 5", 2, "already exists, with chain_id: 1337"),
        ("rehearse insurer", 2, "needs all nodes"),
        ("fault partition node2 -d insurer", 2, "needs all nodes"),
        ("migrate insurer new", 2, "needs all nodes"),
        ("backup bank/nodes/node1 --to file --passphrase-file secret", 2, "cannot start without the files"),
        ("logs -d insurer", 2, "writes its log to standard output"),
        ("logs node1 -d insurer", 2, "node1 cannot be reached from here"),
    ],
)
def test_refusal_names_its_reason(
    command: str,
    code: int,
    reason: str,
    node: Path,
    generated: object,
    monkeypatch: pytest.MonkeyPatch,
    capsys: Capture,
) -> None:
    monkeypatch.chdir(node.parent)
    assert run(command.split()) == code
    assert reason in capsys.readouterr().err


async def test_node_starts_again_with_the_options_it_was_started_with(node: Path, program: Program) -> None:
    platform = platform_of(node)
    assert await platform.stop(None, silent)
    assert await platform.start(None, silent)
    assert sorted(program.arguments) == [
        "--exchange",
        f"--join-secret-file={node.parent}/secret",
        f"--logs={node}/.state/logs",
        "--ordinal=2",
        f"--spec={node.parent}/ledger.yaml",
    ]
    assert not await platform.start(None, silent)
    (node / ".state/logs").mkdir(parents=True)
    (node / ".state/logs/insurer.log").touch()
    assert platform.logs(["node2"], follow=False, lines=1).arguments[-1] == f"{node}/.state/logs/insurer.log"


async def test_upgrade_restarts_the_program_with_the_new_client(node: Path, program: Program) -> None:
    await platform_of(node).restart(["node2"], ClientBuild("1.17.12", "/opt/geth"))
    assert "--engine-binary=/opt/geth" in program.arguments
    assert read_record(node).engine.version == "1.17.12"


async def test_program_of_systemd_is_left_running(node: Path, program: Program) -> None:
    program.environment["SYSTEMD_EXEC_PID"] = "-1"
    platform = platform_of(node)
    await platform.stop(None, silent)
    await platform.start(None, silent)
    assert (program.runs, program.calls) == (True, ["node_stop", "node_start"])
    with pytest.raises(UsageError, match="systemd runs this node"):
        platform.install(silent)


def test_unit_needs_the_noted_options(node: Path, program: Program, capsys: Capture) -> None:
    assert run(["systemd", str(node)]) == 0
    assert f"AssertPathExists={node / LAUNCH_NAME}\n" in capsys.readouterr().out
    assert "not an option" not in (node / LAUNCH_NAME).read_text()


def test_every_variable_of_node_run_is_noted() -> None:
    variables = {str(parameter.envvar) for parameter in run_.params if parameter.envvar}
    assert {"QUORUMKIT_" + option.upper().replace("-", "_") for option in variable_options()} == variables


def test_damaged_options_are_reported(node: Path) -> None:
    (node / LAUNCH_NAME).write_text("[]")
    with pytest.raises(CorruptFileError, match="not a list of options"):
        read_launch(node)


def test_backup_has_the_files_beside_the_node_and_does_not_let_it_vote(
    node: Path, program: Program, tmp_path: Path, capsys: Capture
) -> None:
    identity = pyrage.x25519.Identity.generate()
    (tmp_path / "key").write_text(str(identity))
    assert run(["down", str(node)]) == 0
    source, keys = node, read_record(node).identity
    for name in ("back", "again"):  # a restored node has these files in its own directory
        file, back = str(tmp_path / f"{name}.backup"), tmp_path / name
        assert run(["backup", str(source), "--to", file, "--recipient", str(identity.to_public())]) == 0
        restore = ["restore", file, str(back), "--identity", str(tmp_path / "key")]
        assert run([*restore, "--runtime", "compose"]) == 2
        assert run(restore) == 0
        launch = read_launch(back)
        assert launch is not None
        secret = launch.files(back)["join-secret-file"]
        assert (secret.parent.parent, secret.read_text(), secret.stat().st_mode & 0o77) == (back, "correct horse", 0)
        assert (read_record(back).identity, last_signed(back)) == (keys, LAST_HEIGHT)
        source = back


def test_backup_in_a_pod_has_the_files_that_its_environment_names(
    node: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:
    identity, file = pyrage.x25519.Identity.generate(), str(tmp_path / "pod.backup")
    (tmp_path / "key").write_text(str(identity))
    files = {"SPEC": "ledger.yaml", "JOIN_SECRET_FILE": "secret", "REMOTE_KEY_FILE": "not mounted", "NODE_DIR": node}
    for variable, name in files.items():
        monkeypatch.setenv(f"QUORUMKIT_{variable}", str(tmp_path / name))
    assert run(["backup", "--to", file, "--recipient", str(identity.to_public())]) == 0
    assert run(["restore", file, str(tmp_path / "back"), "--identity", str(tmp_path / "key")]) == 0
    assert {path.name for path in (tmp_path / "back/launch").iterdir()} == {"spec", "join-secret-file"}
    out, err = capsys.readouterr()
    assert ("its spec and join secret are in" in out, "keep a copy" in err) == (True, False)


def test_member_is_restored_whole_or_into_its_directory(node: Path, tmp_path: Path) -> None:
    identity, member = pyrage.x25519.Identity.generate(), NetworkDirectory(tmp_path / "member")
    (tmp_path / "key").write_text(str(identity))
    member.nodes.mkdir(0o700, parents=True)
    node.rename(member.node("node2"))
    own = {"name": "insurer", "ordinal": 2, "host": "127.0.0.12"}
    member.spec.write_text(json.dumps({"name": "ledger", "identities": "exchanged", "member": own}))
    (member.path / "join-secret").write_text("correct horse battery staple")
    file = str(tmp_path / "member.backup")
    assert run(["backup", str(member.path), "--to", file, "--recipient", str(identity.to_public())]) == 0
    shutil.rmtree(member.nodes)
    restore = ["restore", file, "--identity", str(tmp_path / "key")]
    assert run([*restore, str(member.path), "--node", "insurer"]) == 0
    assert run([*restore, str(tmp_path / "back"), "--runtime", "kubernetes"]) == 2
    assert run([*restore, str(tmp_path / "back")]) == 0
    assert last_signed(member.node("node2")) == last_signed(tmp_path / "back/nodes/node2") == LAST_HEIGHT


def test_program_ends_although_its_parent_does_not_collect_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    script = "import subprocess, sys; print(subprocess.Popen(['sleep', '60']).pid, flush=True); sys.stdin.read()"
    with subprocess.Popen([sys.executable, "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        assert parent.stdout is not None
        child, program = psutil.Process(int(parent.stdout.readline())), NodeProgram(tmp_path, [], network=tmp_path)
        monkeypatch.setattr(program, "process", lambda: child)
        assert asyncio.run(program.end(lambda nodes: None))
        assert child.status() == psutil.STATUS_ZOMBIE
