"""The dashboard with nodes that it knows by URL only, as in a container or pod."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import Mapping, Sequence
from typing import Any

import pytest

from quorumkit.cli.main import run
from quorumkit.dashboard.live import LiveNetwork
from quorumkit.dashboard.view import UrlView, local_view_at
from quorumkit.engines.base import Validator, ValidatorSet, Vote
from quorumkit.engines.node_files import record_of
from quorumkit.errors import RpcError, SpecError, UsageError
from quorumkit.ethereum.abi import Interfaces
from quorumkit.model.node_record import ClientBuild
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import dashboard_access
from quorumkit.model.values import load_yaml
from quorumkit.node.http_api import HealthServer
from quorumkit.platforms import remote
from quorumkit.platforms.compose.render import render_compose, render_exchanged_compose
from quorumkit.platforms.remote import UrlNodes, check_urls, merge_statuses, read_status
from quorumkit.util.tasks import background_tasks
from support.ports import free_ports
from support.samples import planned, spec_of
from support.waiting import until

pytestmark = pytest.mark.virtual_time

SPEC = spec_of(4, consensus={"kind": "clique"})
ACCOUNTS = [node.identity.account for node in planned(SPEC).nodes]


def status_of(number: int) -> NodeStatus:
    status = NodeStatus("", state="running", peers=3, figures={"validators": 4})
    status.describe(record_of(network := planned(SPEC), network.node(number)))
    return status


def program(status: NodeStatus) -> HealthServer:
    """A node program whose node has voted to remove node 4."""
    vote = Vote(status.account.lower(), ACCOUNTS[3].lower(), False)
    own = ValidatorSet(7, tuple(Validator(account.lower()) for account in ACCOUNTS), (vote,), 3)

    async def validators() -> Sequence[Mapping[str, Any]]:
        return [own.to_json()]

    return HealthServer(SPEC.name, lambda: [status], validators=validators)


async def test_network_is_discovered_from_the_node_programs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote, "PODS_POLL", 0.01)

    async with asyncio.timeout(30):
        ports = free_ports(4)
        nodes = UrlView(UrlNodes(*([f"http://127.0.0.1:{port}{path}" for port in ports] for path in ("/rpc", ""))))
        watching = LiveNetwork(nodes, Interfaces())

        def shown() -> dict[str, Any]:
            return dict(json.loads(watching.state()))

        following = asyncio.create_task(nodes.follow())
        await until(lambda: nodes.trouble is not None)
        assert f"127.0.0.1:{ports[0]}" in shown()["wellbeing"]["detail"]
        async with contextlib.AsyncExitStack() as stack:
            servers = [program(status_of(number)) for number in (1, 2, 3)]
            for server, port in zip(servers, ports, strict=False):
                await server.listen("127.0.0.1", port)
                stack.push_async_callback(server.close)
            await until(lambda: sum(status.ready for status in nodes.statuses) == 3)
            assert shown()["nodes"][0]["commands"][0] == "quorumkit logs -f node1 -d DIRECTORY"
            assert shown()["network"] == {
                "name": SPEC.name,
                "chain_id": SPEC.chain_id,
                "engine": f"geth {SPEC.engine.version}",
                "consensus": "clique",
                "period": 1,
            }
            # Node 4 never answered, but it is listed.
            assert (shown()["validators"], shown()["validators_up"], shown()["needed"]) == (4, 3, 3)
            [((candidate, admits), voters)] = (await nodes.validator_overview()).pending_votes.items()
            assert (candidate, admits, voters) == (ACCOUNTS[3], False, ["node1", "node2", "node3"])
            await servers[0].close()
            await until(lambda: nodes.statuses[0].state == "unknown")
            assert nodes.statuses[0].name == "node1"
            with pytest.raises(RpcError, match="node4: has not answered yet"):
                await nodes.nodes.client("node4")
        following.cancel()


def test_status_round_trips() -> None:
    status = status_of(1)
    status.checkpoint, status.build = (100, "0x01"), ClientBuild("1.17.11", digest="ab")
    status.faults = {"loss": {"percent": 30, "until": 1.5}}
    assert read_status(json.loads(json.dumps(status.to_json()))) == status


@pytest.mark.parametrize(
    "expected",
    [
        {"ordinal": "first"},
        {"block": {}},
        {"peers": [1]},
        {"account": 7},
        {"consensus": "x"},
        {"figures": []},
        {"figures": {"validators": "x"}},
        {"faults": {"loss": 1}},
        {"faults": {"loss": {"percent": "x"}}},
        {"faults": {"loss": {"until": 1e300}}},
    ],
)
def test_hostile_status_is_refused(expected: dict[str, Any]) -> None:
    """One hostile status used to crash or freeze the page for all nodes."""
    with pytest.raises(ValueError):
        read_status(status_of(1).to_json() | expected)


@pytest.mark.parametrize("identities", ["generated", "exchanged"])
def test_compose_runs_a_confined_dashboard_container(identities: str) -> None:
    spec = spec_of(2, runtime="compose", identities=identities, dashboard=True, ports={"dashboard": 9000})
    if identities == "generated":
        files = render_compose(planned(spec), image="i:1", user="1000:1000", subnet="172.28.0.0/24")
    else:
        endpoints = [node.endpoints for node in planned(spec).nodes]
        files = render_exchanged_compose(
            spec, ["node1", "node2"], endpoints, image="i:1", user="1000:1000", secret="join-secret", network_id="m"
        )
    project = load_yaml(files["compose.yaml"].decode())
    service = project["services"]["dashboard"]
    assert (service["image"], service["user"], service["ports"]) == ("i:1", "1000:1000", ["127.0.0.1:9000:4545"])
    assert (service["read_only"], service["cap_drop"]) == (True, ["ALL"])
    assert not {"volumes", "secrets", "environment"} & set(service)
    assert service["entrypoint"][-2:] == ["--rpc=http://node2:8545", "--health=http://node2:9545"]
    assert (
        project["services"]["node1"].get("environment", project["x-node"]["environment"])["QUORUMKIT_HEALTH"]
        == "0.0.0.0:9545"
    )


def test_user_is_shown_how_to_open_the_dashboard() -> None:
    assert dashboard_access(spec_of(4, runtime="compose")) is None
    assert dashboard_access(spec_of(4, runtime="compose", dashboard=True)) == "http://127.0.0.1:4545/"
    there = spec_of(4, runtime="kubernetes", dashboard=True, kubernetes={"namespace": "ledgers"})
    assert dashboard_access(there) == "kubectl --namespace=ledgers port-forward service/bank-dashboard 4545"


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"dashboard": True}, "dashboard: only with runtime compose or kubernetes"),
        ({"runtime": "compose", "ports": {"dashboard": 1}}, "ports.dashboard: only with runtime compose and"),
        ({"runtime": "kubernetes", "dashboard": True, "ports": {"dashboard": 1}}, "ports.dashboard: only with runtime"),
        ({"runtime": "compose", "dashboard": True, "ports": {"rpc": 4543}}, "ports.dashboard: port 4545 overlaps"),
    ],
)
def test_unsupported_runtime_refuses_the_dashboard(fields: dict[str, Any], expected: str) -> None:
    with pytest.raises(SpecError, match=expected):
        spec_of(4, **fields)


def test_silent_node_counts_as_validator_while_one_is_missing() -> None:
    known = NodeStatus("node1", 1, "validator", state="running", figures={"validators": 2})
    roles = [status.role for status in merge_statuses([("a", known, True), ("b", None, False), ("c", None, False)])]
    assert roles == ["validator", "validator", "observer"]


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        (["--rpc", "http://a:8545"], "--health: none is given"),
        (["--rpc", "a:8545", "--health", "http://a:9545"], "--rpc: 'a:8545' is not a URL"),
        (["--rpc", "http://a:1", "--health", "http://a:2", "--allow-actions"], "--allow-actions: not with --rpc"),
        (["--address", "0.0.0.0", "--allow-actions"], "--allow-actions: not with --address"),
    ],
)
def test_invalid_options_are_refused(options: list[str], expected: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["dashboard", *options]) == 2
    assert expected in capsys.readouterr().err


async def test_port_selects_one_of_a_programs_nodes(monkeypatch):
    monkeypatch.setattr(remote, "PODS_POLL", 0.01)
    statuses = [status_of(number) for number in (1, 2, 3, 4)]
    server = HealthServer(SPEC.name, lambda: statuses)
    health = f"http://127.0.0.1:{await server.listen('127.0.0.1', 0)}"
    nodes, wrong = UrlView(UrlNodes([statuses[2].rpc_url], [health])), UrlView(UrlNodes([health], [health]))
    watching = LiveNetwork(nodes, Interfaces())
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(server.close)
        await stack.enter_async_context(background_tasks(nodes.follow(), wrong.follow()))
        await until(lambda: nodes.statuses and wrong.trouble)
        assert "none of its 4 nodes has the JSON-RPC port" in wrong.trouble
        shown = json.loads(watching.state())
        assert [node["name"] for node in shown["nodes"]] == ["node3"]
        assert (shown["validators"], shown["validators_unseen"], shown["needed"]) == (4, 3, 3)
        assert shown["wellbeing"]["detail"] == "New blocks are being created. 1 of 4 validators is in view."

        statuses[2].state, statuses[2].figures = "stopped", {}
        await until(lambda: not nodes.statuses[0].ready)
        shown = json.loads(watching.state())
        assert (shown["wellbeing"]["title"], shown["validators"]) == ("No node in view is in sync", 4)


def test_only_nodes_of_one_host_may_share_a_health_url():
    check_urls(["http://a:1", "http://a:2"], ["http://a:9", "http://a:9"])
    with pytest.raises(UsageError, match="--health: a URL was given twice"):
        check_urls(["http://a:1", "http://b:1"], ["http://a:9", "http://a:9"])


def test_network_with_the_same_port_at_another_address_is_not_shown(generated) -> None:
    assert local_view_at(["http://localhost:10001"], generated) is not None
    record = generated.node("node1") / "node.json"
    record.write_text(record.read_text().replace("127.0.0.1:10001", "127.0.0.11:10001"))
    assert local_view_at(["http://localhost:10001"], generated) is None
    assert local_view_at(["http://localhost:10002"], generated) is not None
