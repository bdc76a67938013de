"""Rolling upgrades: order, waiting, and recovery from a failed or killed command."""

from __future__ import annotations

import json
import os
import shutil
import signal
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import pytest
from filelock import FileLock

from quorumkit.cli.main import run
from quorumkit.errors import CorruptFileError, NodeError, SpecError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import Network
from quorumkit.model.node_record import ClientBuild, read_record
from quorumkit.model.node_status import State
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_writing import write_fields
from quorumkit.operations.lifecycle import upgrade
from quorumkit.operations.lifecycle.create import generate
from quorumkit.operations.lifecycle.upgrade import RequestedClient, UpgradeResult, upgrade_network
from quorumkit.util.reporting import silent
from support.fake_platform import FakePlatform
from support.samples import fixed_addresses, spec_of

pytestmark = [pytest.mark.costly, pytest.mark.virtual_time]

OLD, NEW = "1.13.14", "1.13.15"


class UpgradingPlatform(FakePlatform):
    """Each node runs the build that it was last given, and starts unless it is in `bad`."""

    def __init__(self, network: Network) -> None:
        super().__init__(network, running=True)
        self.bad: dict[tuple[str, str], State] = {}
        """The state of a node with a version that does not start."""
        self.before_renewal: Callable[[str], None] = lambda name: None

    def opened(self, directory: NetworkDirectory, spec: NetworkSpec, **programs: Any) -> FakePlatform:
        self.wanted = build_of(spec)
        return super().opened(directory, spec, **programs)

    def endpoints(self, present: Sequence[Any]) -> list[Any]:
        return fixed_addresses(present)

    async def restart(self, names: Sequence[str], build: ClientBuild | None = None) -> None:
        assert build is not None
        for name in names:
            self.before_renewal(name)
            self.becomes[name] = self.bad.get((name, build.version), "running")
            self.errors[name] = "no way"
        await super().restart(names, build)

    @property
    def renewed(self) -> list[tuple[str, str]]:
        """Returns the restarted nodes with their versions."""
        return [call[1:] for call in self.calls if call[0] == "upgrade"]

    @property
    def versions(self) -> dict[str, str]:
        return {name: build.version for name, build in self.run_by.items()}


def build_of(spec: NetworkSpec) -> ClientBuild:
    return ClientBuild(spec.engine.version, digest=spec.engine.version)


def with_platform(directory: NetworkDirectory, monkeypatch: pytest.MonkeyPatch) -> UpgradingPlatform:
    """Returns the fake platform of that directory, which follows changes of its spec."""
    network = directory.load()
    platform = UpgradingPlatform(network)

    platform.run_by = dict.fromkeys(platform.states, build_of(network.spec))
    platform.replace_all(monkeypatch)
    monkeypatch.chdir(directory.path)
    return platform


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A template network, because generating keys is slow."""
    directory = NetworkDirectory(tmp_path_factory.mktemp("original") / "bank")
    generate(directory, spec_of(5, 1, engine={"version": OLD}), fixed_addresses, silent)
    return directory.path


@pytest.fixture
def bank(original: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[NetworkDirectory, UpgradingPlatform]:
    """Five validators and an observer with an outdated geth."""
    directory = NetworkDirectory(Path(shutil.copytree(original, tmp_path / "bank")))
    return directory, with_platform(directory, monkeypatch)


def upgraded(directory: NetworkDirectory, asked: RequestedClient | None = None, **options: Any) -> UpgradeResult:
    return upgrade_network(directory, asked or RequestedClient(), silent, **{"timeout": 5.0, **options})


def test_nodes_get_the_bundled_version_in_reverse_order(bank: tuple[NetworkDirectory, UpgradingPlatform]) -> None:
    directory, platform = bank
    foreseen = upgraded(directory, dry_run=True)
    assert (platform.renewed, directory.read_spec().engine.version) == ([], OLD)

    text = directory.spec.read_text()
    outcome = upgraded(directory)
    assert outcome == foreseen
    assert platform.renewed == [(f"node{number}", NEW) for number in (6, 5, 4, 3, 2, 1)]
    assert (outcome.client, outcome.nodes["node1"], outcome.stood_still) == (f"geth {NEW}", f"geth {OLD}", False)
    assert directory.spec.read_text() == text.replace(OLD, NEW)
    assert read_record(directory.node("node1")).engine.version == NEW

    platform.calls.clear()
    assert upgraded(directory).nodes == {}
    assert platform.renewed == []


def test_failure_of_the_first_node_changes_nothing(bank: tuple[NetworkDirectory, UpgradingPlatform]) -> None:
    directory, platform = bank
    platform.bad = {("node6", NEW): "failed"}
    with pytest.raises(NodeError) as failed:
        upgraded(directory)
    assert f"node6 did not start with geth {NEW} (no way)" in failed.value.message
    assert platform.renewed == [("node6", NEW), ("node6", OLD)]
    assert set(platform.versions.values()) == {OLD}
    assert directory.read_spec().engine.version == OLD
    assert not (directory.state / "upgrade.json").exists()


def test_later_failure_can_be_retried_or_rolled_back(bank: tuple[NetworkDirectory, UpgradingPlatform]) -> None:
    directory, platform = bank
    platform.bad = {("node4", NEW): "failed"}
    for _ in range(2):
        with pytest.raises(NodeError, match=r"node4 did not start .* node5, node6 run the new") as failed:
            upgraded(directory)
        assert platform.versions["node4"] == OLD
    assert failed.value.hint == f"to continue: quorumkit upgrade; to revert: quorumkit upgrade --engine-version {OLD}"

    assert [*upgraded(directory, RequestedClient(version=OLD)).nodes] == ["node6", "node5"]
    assert set(platform.versions.values()) == {OLD}
    assert directory.read_spec().engine.version == OLD
    platform.bad.clear()
    assert len(upgraded(directory).nodes) == 6


def test_node_that_fails_with_both_versions_is_reported(bank: tuple[NetworkDirectory, UpgradingPlatform]) -> None:
    directory, platform = bank
    platform.bad = {("node6", NEW): "failed", ("node6", OLD): "failed"}
    with pytest.raises(NodeError, match=r"node6 started neither with geth .* \(no way\) nor .* \(no way\)"):
        upgraded(directory)


@pytest.mark.parametrize("place", range(8))
def test_killed_upgrade_is_resumed(
    bank: tuple[NetworkDirectory, UpgradingPlatform], monkeypatch: pytest.MonkeyPatch, place: int
) -> None:
    directory, platform = bank
    steps = iter(range(100))

    class Killed(BaseException):
        pass

    def step(*arguments: Any, **options: Any) -> None:
        if next(steps) == place:
            raise Killed

    def restart(name: str) -> None:
        state = platform.states[name]
        platform.put({name: "stopped"})
        step()
        platform.put({name: state})

    def write(directory: NetworkDirectory, fields: Mapping[str, Any]) -> None:
        step()
        write_fields(directory, fields)

    with monkeypatch.context() as patched:
        patched.setattr(platform, "before_renewal", restart)
        patched.setattr(upgrade, "check_programs", step)
        patched.setattr(upgrade, "write_fields", write)
        with pytest.raises(Killed):
            upgraded(directory)
    outcome = upgraded(directory)
    assert outcome.resumed
    assert set(platform.states.values()) == {"running"}
    assert outcome.client == f"geth {NEW}"
    assert set(platform.versions.values()) == {NEW}
    assert directory.read_spec().engine.version == NEW
    assert not upgraded(directory).resumed


def test_ctrl_c_rolls_back_the_current_node(bank: tuple[NetworkDirectory, UpgradingPlatform]) -> None:
    directory, platform = bank
    platform.bad = {("node4", NEW): "starting"}
    platform.when_watched = lambda: (
        os.kill(os.getpid(), signal.SIGINT) if platform.renewed[-1:] == [("node4", NEW)] else None
    )
    with pytest.raises(KeyboardInterrupt):
        upgraded(directory)
    assert platform.renewed[-2:] == [("node4", NEW), ("node4", OLD)]
    platform.when_watched = lambda: None
    platform.bad.clear()
    assert [*upgraded(directory).nodes] == ["node4", "node3", "node2", "node1"]


def test_required_node_is_not_restarted(bank: tuple[NetworkDirectory, UpgradingPlatform]) -> None:
    directory, platform = bank
    platform.put({"node2": "syncing", "node3": "syncing"})
    with pytest.raises(NodeError, match="node5 cannot be restarted now: node2, node3 not in sync") as refused:
        upgraded(directory, timeout=0.05)
    assert platform.renewed == [("node6", NEW)]
    assert "quorumkit logs node2" in str(refused.value.hint)
    platform.put({"node2": "running", "node3": "stopped"})  # one may be away
    assert [*upgraded(directory).nodes] == ["node5", "node4", "node2", "node1"]
    assert read_record(directory.node("node3")).engine.version == NEW  # from its next start on


def test_small_network_pauses_and_stopped_network_upgrades_at_next_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    directory = NetworkDirectory(tmp_path / "bank")
    generate(directory, spec_of(1, engine={"version": OLD}), fixed_addresses, silent)
    platform = with_platform(directory, monkeypatch)
    assert run(["upgrade"]) == 0
    assert capsys.readouterr().out == f"bank: node1 now runs geth {NEW}; no blocks were made while it restarted\n"

    platform.put({"node1": "stopped"})
    platform.run_by["node1"] = build_of(spec_of(engine={"version": OLD}))
    assert run(["upgrade", "--json"]) == 0
    assert json.loads(capsys.readouterr().out) == {
        **{"network": "bank", "client": f"geth {NEW}", "nodes": [], "resumed": False, "running": False},
        **{"stood_still": False, "cometbft": None, "notes": []},
    }
    assert platform.renewed == [("node1", NEW)]


def test_command_prints_plan_and_result(
    bank: tuple[NetworkDirectory, UpgradingPlatform], capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["upgrade", "--dry-run"]) == 0
    assert capsys.readouterr().out.splitlines()[:2] == [
        f"bank: would upgrade to geth {NEW}, one node after the other:",
        f"  node6, now geth {OLD}",
    ]
    assert run(["upgrade"]) == 0
    assert capsys.readouterr().out == (
        f"bank: node6, node5, node4, node3, node2, node1 now run geth {NEW}; blocks continued\n"
    )
    for option in ([], ["--dry-run"]):
        assert run(["upgrade", *option]) == 0
        assert capsys.readouterr().out == f"bank: all nodes already run geth {NEW}\n"


def test_command_reports_a_resumed_upgrade(
    bank: tuple[NetworkDirectory, UpgradingPlatform], capsys: pytest.CaptureFixture[str]
) -> None:
    directory, _ = bank
    upgraded(directory)
    note = {"fields": {}, "node": "node1", "before": {"version": OLD}}
    (directory.state / "upgrade.json").write_text(json.dumps(note))  # killed before its last step
    assert run(["upgrade"]) == 0
    assert capsys.readouterr().out.endswith("; the interrupted upgrade is complete\n")


def test_command_reports_the_upgrade_of_a_stopped_network(
    bank: tuple[NetworkDirectory, UpgradingPlatform], capsys: pytest.CaptureFixture[str]
) -> None:
    directory, platform = bank
    upgraded(directory)
    platform.put(dict.fromkeys(platform.states, "stopped"))
    assert run(["upgrade"]) == 0
    assert run(["upgrade", "--dry-run"]) == 0
    assert [line.partition(":")[2] for line in capsys.readouterr().out.splitlines()] == [
        f" will run geth {NEW} from the next start",
        f" would run geth {NEW} from the next start",
    ]


def test_concurrent_upgrade_is_refused(
    bank: tuple[NetworkDirectory, UpgradingPlatform], capsys: pytest.CaptureFixture[str]
) -> None:
    directory, _ = bank
    with FileLock(directory.state / "upgrade.lock"):
        assert run(["upgrade"]) == 1
    assert "another upgrade is under way" in capsys.readouterr().err


def test_version_in_the_spec_is_the_target(bank: tuple[NetworkDirectory, UpgradingPlatform]) -> None:
    directory, platform = bank
    directory.spec.write_text(directory.spec.read_text().replace(OLD, "1.13.13"))
    with pytest.raises(
        UsageError, match=r"engine.version: geth 1.13.13 may not be able to read the database of 1.13.14"
    ):
        upgraded(directory)
    platform.run_by = dict.fromkeys(platform.states, ClientBuild("1.13.12", digest="1.13.12"))
    assert upgraded(directory).client == "geth 1.13.13"


def test_named_program_reports_its_own_version(
    bank: tuple[NetworkDirectory, UpgradingPlatform], tmp_path: Path
) -> None:
    directory, platform = bank
    program = tmp_path / "geth"
    program.write_text("#!/bin/sh\nprintf 'Geth\\nVersion: 1.13.15-stable\\n'\n")
    program.chmod(0o755)
    platform.run_by = {**platform.run_by, "node1": build_of(spec_of(engine={"version": NEW}))}
    assert [*upgraded(directory, RequestedClient(binary=program)).nodes] == [f"node{n}" for n in (6, 5, 4, 3, 2)]
    assert directory.read_spec().engine.binary == str(program)
    assert read_record(directory.node("node6")).engine.binary == str(program)
    program.write_text(program.read_text().replace("1.13.15", "1.17.10"))
    with pytest.raises(SpecError, match=r"1\.17\.10 cannot seal blocks"):
        upgraded(directory, RequestedClient(binary=program))


@pytest.mark.parametrize(
    ("fields", "asked", "expected"),
    [
        ({}, RequestedClient(image="node:2"), "--image: the nodes are processes"),
        (
            {"runtime": "kubernetes"},
            RequestedClient(binary=Path("geth")),
            "--engine-binary: the nodes run in containers",
        ),
        (
            {"runtime": "compose", "compose": {"image": "a:1"}},
            RequestedClient(binary=Path("geth")),
            "--engine-binary: the nodes run in containers",
        ),
    ],
)
def test_invalid_choice_is_refused(fields: dict[str, Any], asked: RequestedClient, expected: str) -> None:
    with pytest.raises(UsageError, match=expected):
        upgrade._fields(spec_of(**fields), asked)


def test_later_patch_release_stays_and_another_minor_line_is_refused() -> None:
    fields: dict[str, Any] = {"consensus": {"kind": "bft"}, "transaction_manager": {}}
    assert upgrade._fields(spec_of(**fields, engine={"version": "1.17.99"}), RequestedClient()) == {}
    with pytest.raises(SpecError, match=r"geth 1\.18\.0 is not a patch release of 1\.17"):
        spec_of(**fields, engine={"version": "1.18.0"})


def test_another_cometbft_alone_is_an_upgrade() -> None:
    runs = ClientBuild("1.17.11", digest="geth", cometbft_digests={"0.40.1": "shipped"})
    assert runs.is_same(ClientBuild.from_json(json.loads(json.dumps(asdict(runs)))))
    assert not runs.is_same(replace(runs, cometbft_digests={"0.40.1": "patched"}))
    assert upgrade._cometbft_option(runs, replace(runs, cometbft=("/opt/cometbft",))) == " --cometbft 0.40.1"
    asked, bft = RequestedClient(cometbft=("0.40.2",)), {"consensus": {"kind": "bft"}}
    assert upgrade._fields(spec_of(**bft, engine={"binary": "geth"}), asked) == {}
    assert [upgrade.is_ahead(spec_of(**bft, engine={"cometbft": each})) for each in ("0.40.0", "v0.40.99")] == [
        False,
        True,
    ]
    with pytest.raises(UsageError, match="of a given image"):
        upgrade._cometbft_field(spec_of(**bft, runtime="compose", compose={"image": "a:1"}), asked)


def test_upgrade_with_a_named_image() -> None:
    for fields, path in (
        ({"runtime": "compose"}, "compose.image"),
        ({"runtime": "kubernetes"}, "kubernetes.image"),
        ({"engine": {"kind": "goquorum"}}, "engine.image"),
    ):
        assert upgrade._fields(spec_of(**fields), RequestedClient(image="node:2"))[path] == "node:2"


def test_spec_gets_the_version_of_the_image(
    bank: tuple[NetworkDirectory, UpgradingPlatform], monkeypatch: pytest.MonkeyPatch
) -> None:
    directory, platform = bank
    monkeypatch.setattr(platform, "install", lambda progress: ClientBuild(NEW, digest="image"))
    assert upgraded(directory, RequestedClient(version=OLD)).client == f"geth {NEW}"
    assert directory.read_spec().engine.version == NEW


def test_rollback_to_a_named_program_is_explained(bank: tuple[NetworkDirectory, UpgradingPlatform]) -> None:
    directory, platform = bank
    platform.run_by = dict.fromkeys(platform.states, ClientBuild(OLD, "../../my geth", digest="mine"))
    platform.bad = {("node5", NEW): "failed"}
    with pytest.raises(NodeError, match="node6 runs the new") as failed:
        upgraded(directory)
    assert f"quorumkit upgrade --engine-binary '{directory.path / 'my geth'}'" in str(failed.value.hint)


def test_unreadable_upgrade_record_is_reported(bank: tuple[NetworkDirectory, UpgradingPlatform]) -> None:
    directory, _ = bank
    (directory.state / "upgrade.json").write_text("[]")
    with pytest.raises(CorruptFileError, match="not a note of an upgrade"):
        upgraded(directory)


def test_nodes_leave_a_deleted_file_even_for_the_same_build(bank: tuple[NetworkDirectory, UpgradingPlatform]) -> None:
    directory, platform = bank
    platform.run_by["node2"] = replace(platform.run_by["node2"], binary="/deleted/geth")
    assert [*upgraded(directory, RequestedClient(version=OLD)).nodes] == ["node2"]
