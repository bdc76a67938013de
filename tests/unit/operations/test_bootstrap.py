"""Agreement on identities, on a fake platform: immediate, late or never."""

from __future__ import annotations

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from quorumkit.errors import GenesisMismatchError, NodeError, NotRunningError, UsageError, WaitTimeoutError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import node_name
from quorumkit.model.network_id import read_network_id
from quorumkit.model.node_record import RECORD_NAME
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import SCHEMA_NAME, spec_to_yaml
from quorumkit.operations.bootstrap import check_spec, record_nodes, start_exchange
from quorumkit.operations.lifecycle.create import write_before_start, write_network
from quorumkit.platforms.identities import has_node_records
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import silent
from support.fake_exchange_platform import ExchangingPlatform
from support.fake_platform import FakePlatform
from support.samples import identity_number, planned, spec_of

pytestmark = pytest.mark.virtual_time


class Case:
    """A network to be formed."""

    def __init__(self, path: Path, spec: NetworkSpec) -> None:
        self.directory = NetworkDirectory(path)
        self.spec = spec
        self.fake = ExchangingPlatform(planned(spec))
        self.fake.directory = self.directory
        self.messages: list[str] = []

    def progress(self, text: str, done: int | None = None, total: int | None = None) -> None:
        self.messages.append(text if done is None else f"{text} {done}/{total}")

    def agree(self, *ordinals: int, first: int = 0) -> None:
        """Makes these nodes report identities, numbered from `first` + 1."""
        network = planned(self.spec)
        for ordinal in ordinals or range(1, self.spec.nodes.total + 1):
            node = network.node(ordinal)
            identity = identity_number(first + ordinal)
            enode = str(node.enode).replace(node.identity.enode_key, identity.enode_key)
            self.fake.statuses[node.name] = NodeStatus(
                node.name, ordinal, node.role, state="starting", account=identity.account, enode=enode
            )

    def exchanging(self, error: str = "waits for node2") -> None:
        for ordinal in range(1, self.spec.nodes.total + 1):
            name = node_name(ordinal)
            self.fake.statuses[name] = NodeStatus(name, ordinal, "validator", state="exchanging", error=error)

    async def form_async(self, timeout: float = 10) -> list[str]:
        await start_exchange(self.fake.open(), self.progress, timeout)
        return [node.identity.account for node in self.fake.plan.nodes]

    def form(self, timeout: float = 10) -> list[str]:
        return asyncio.run(self.form_async(timeout))

    def form_until_timeout(self) -> None:
        """Lets each look at the nodes take 100 s on the loop's clock, so that the machine's speed does not matter."""
        on_look = self.fake.on_look

        def look_slowly(count: int) -> None:
            on_look(count)
            loop = asyncio.get_running_loop()
            loop.time = lambda clock=loop.time: clock() + 100

        self.fake.on_look = look_slowly
        self.form(timeout=500)


@pytest.fixture
def case(tmp_path: Path) -> Case:
    return Case(tmp_path / "bank", spec_of(3, identities="exchanged", runtime="compose"))


ACCOUNTS = [identity_number(number).account for number in (1, 2, 3)]


def test_agreed_identities_are_recorded(case: Case) -> None:
    case.fake.on_start = case.agree
    assert case.form() == ACCOUNTS
    assert case.fake.calls == ["check", "write files", "start"]
    assert [node.identity.account for node in case.directory.load().nodes] == ACCOUNTS
    assert case.directory.genesis.exists() and read_network_id(case.directory.path)
    assert not list(case.directory.nodes.rglob("*key*")), "no key leaves its node"


def test_late_agreement_is_awaited_with_progress(case: Case) -> None:
    def on_look(count: int) -> None:
        if count == 1:
            case.fake.statuses["node2"] = NodeStatus("node2", 2, state="starting", error="no image")
        if count == 2:
            case.exchanging()
        if count == 3:
            case.agree(1, 2)
        if count == 5:
            case.agree()

    case.fake.on_look = on_look
    assert case.form() == ACCOUNTS
    reported = [*dict.fromkeys(case.messages)]
    assert reported == [
        "starting fakes 0/3",
        "starting fakes: node2: no image 0/3",
        "exchanging identities 0/3",
        "starting fakes 1/3",
    ]


def test_timeout_says_what_each_node_waits_for(case: Case) -> None:
    case.fake.on_start = case.exchanging
    case.fake.on_look = lambda count: case.agree(1)
    with pytest.raises(WaitTimeoutError) as late:
        case.form_until_timeout()
    assert late.value.message == (
        "not agreed after 500 s: node2 is exchanging (waits for node2); node3 is exchanging (waits for node2)"
    )
    assert late.value.hint and "quorumkit logs NODE" in late.value.hint
    assert case.fake.runs and not has_node_records(case.directory), "the nodes keep trying"


def test_all_nodes_are_named_if_none_started(case: Case) -> None:
    with pytest.raises(WaitTimeoutError, match=r"node1 is stopped; .*node3 is stopped"):
        case.form_until_timeout()


def test_hanging_poll_respects_the_timeout(case: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    async def hang() -> list[NodeStatus]:
        await asyncio.sleep(60)
        return []

    monkeypatch.setattr(case.fake, "report", hang)
    with pytest.raises(WaitTimeoutError, match="no fake answered"):
        case.form(timeout=0.05)


def test_failed_node_ends_the_wait_and_the_others_keep_running(case: Case) -> None:
    def fail() -> None:
        case.exchanging()
        case.fake.statuses["node3"].state = "failed"
        case.fake.statuses["node3"].error = "no room"

    case.fake.on_start = fail
    with pytest.raises(NodeError, match=r"^node3: no room$"):
        case.form()
    assert case.fake.runs and "stop" not in case.fake.calls


@pytest.mark.parametrize("moment", ["starting", "agreeing"])
@pytest.mark.parametrize("was_running", [False, True])
async def test_interrupt_stops_only_the_nodes_it_started(case: Case, moment: str, was_running: bool) -> None:
    case.fake.runs = was_running

    forming = asyncio.create_task(case.form_async())

    def interrupt(*_: object) -> None:
        forming.cancel()

    if moment == "starting":
        case.fake.on_start = interrupt
    else:
        case.fake.on_start = case.exchanging
        case.fake.on_look = interrupt
    with pytest.raises(asyncio.CancelledError):
        await forming
    assert ("stop" in case.fake.calls) is not was_running
    assert ("interrupted: stopping what was started" in case.messages) is not was_running
    assert case.fake.runs is was_running


async def test_early_interrupt_stops_nothing(case: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    forming = asyncio.create_task(case.form_async())
    find = case.fake.check

    async def found() -> object:
        forming.cancel()
        await asyncio.sleep(0)
        return await find()

    monkeypatch.setattr(case.fake, "check", found)
    with pytest.raises(asyncio.CancelledError):
        await forming
    assert case.fake.calls == [] and not case.directory.exists()


def test_lost_disk_is_reported_once_the_others_run(case: Case, monkeypatch) -> None:
    case.fake.lost = ["node2"]
    case.fake.on_start = case.agree
    with pytest.raises(NodeError, match="node2: lost its disk"):
        case.form()
    assert case.fake.runs and not has_node_records(case.directory)
    monkeypatch.setattr(OpenNetwork, "copy_restored", AsyncMock(return_value=["node2"]))
    assert case.form() == ACCOUNTS


def test_nodes_with_unknown_identities_are_stopped(case: Case) -> None:
    case.fake.on_start = case.agree
    case.form()
    asyncio.run(case.fake.stop(None, silent))
    case.fake.on_start = lambda: case.agree(first=10)
    with pytest.raises(NodeError, match="belong to another network"):
        case.form()
    assert case.fake.calls[-1] == "stop"
    assert [node.identity.account for node in case.directory.load().nodes] == ACCOUNTS
    case.fake.runs = True  # started by hand
    with pytest.raises(NodeError, match="belong to another network"):
        case.form()
    assert case.fake.runs


def test_spec_that_drifted_is_refused_before_anything_is_touched(case: Case, tmp_path: Path) -> None:
    case.fake.on_start = case.agree
    case.form()
    other = Case(case.directory.path, spec_of(3, identities="exchanged", runtime="compose", chain_id=4242))
    case.directory.spec.write_bytes(spec_to_yaml(other.spec))
    checks = (lambda: check_spec(other.directory, other.spec), lambda: write_before_start(other.fake.open(), silent))
    for attempt in (*checks, other.form):
        with pytest.raises(GenesisMismatchError, match="chain_id"):
            attempt()
    assert not {"write files", "start"}.intersection(other.fake.calls)


def test_init_writes_the_start_files_and_no_keys(case: Case) -> None:
    write_before_start(case.fake.open(), silent)
    assert case.directory.read_spec() == case.spec and read_network_id(case.directory.path)
    assert (case.directory.state / SCHEMA_NAME).exists(), "which the spec's first line names"
    assert case.fake.calls == ["write files"] and not has_node_records(case.directory)
    with pytest.raises(NotRunningError):
        case.directory.load()


def test_init_is_refused_if_there_is_nothing_to_prepare(case: Case) -> None:
    case = Case(case.directory.path, spec_of(3, identities="exchanged"))
    with pytest.raises(UsageError, match="nothing to prepare"):
        write_before_start(case.fake.open(), silent)
    assert not case.directory.path.exists()


def test_init_writes_the_spec_of_a_founder(case: Case) -> None:
    case = Case(case.directory.path, spec_of(1, identities="exchanged", member={"name": "bank", "host": "127.0.0.11"}))
    write_before_start(case.fake.open(), silent)
    assert case.directory.read_spec() == case.spec and not has_node_records(case.directory)


async def test_manually_started_nodes_are_recorded_once_all_report(case: Case) -> None:
    write_before_start(case.fake.open(), silent)
    case.exchanging()
    assert not await record_nodes(case.fake.open())
    case.agree()
    assert await record_nodes(case.fake.open())
    assert [node.identity.account for node in case.fake.plan.nodes] == ACCOUNTS
    assert (case.directory.node("node3") / RECORD_NAME).exists()


def test_records_written_by_local_nodes_are_used(case: Case) -> None:
    case.fake.on_start = case.agree
    case.form()
    process = Case(case.directory.path, spec_of(3, identities="exchanged"))
    record = case.directory.node("node1") / RECORD_NAME
    before = record.stat().st_mtime_ns
    process.fake.on_start = lambda: process.agree(first=10)
    assert process.form() == ACCOUNTS
    assert record.stat().st_mtime_ns == before


def test_generated_keys_exist_before_any_node_starts(tmp_path: Path) -> None:
    fake = FakePlatform(planned(spec_of(3)))
    fake.directory = NetworkDirectory(tmp_path / "bank")
    write_network(fake.open(), silent)
    accounts = [node.identity.account for node in fake.plan.nodes]
    assert len(set(accounts)) == 3 and fake.calls == ["write files"], "nothing is started"
    write_before_start(fake.open(), silent)
    assert [node.identity.account for node in fake.plan.nodes] == accounts
