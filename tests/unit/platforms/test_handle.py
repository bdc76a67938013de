"""The handle `Nodes`: finding members, asking each node, and waiting."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorumkit.errors import RpcError, UsageError
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.tasks import until
from support.fake_platform import FakePlatform
from support.fake_rpc import FakeRpc
from support.samples import planned, spec_of

pytestmark = [pytest.mark.usefixtures("in_tmp_path"), pytest.mark.virtual_time]


@pytest.fixture
def nodes() -> OpenNetwork:
    return FakePlatform(planned(spec_of(3)), running=True).open()


@pytest.fixture
def member() -> OpenNetwork:
    """The operator of node1, in a network with an insurer."""
    return FakePlatform(replace(planned(spec_of(2)), aliases={"node2": "insurer"})).open("node1")


@pytest.mark.parametrize("text", ["insurer", "node2", "2", " Insurer\n"])
def test_member_is_found_by_alias_name_or_number(member: OpenNetwork, text: str) -> None:
    assert (member.member(text).name, member.label("node2")) == ("node2", "insurer")
    with pytest.raises(UsageError, match="insurer cannot be reached from here: this command controls only node1"):
        member.node(text)


def test_unknown_name_gets_the_list_of_members(nodes: OpenNetwork, member: OpenNetwork) -> None:
    for network, names in ((nodes, "node1 to node3"), (member, "node1, insurer")):
        with pytest.raises(UsageError, match="no node 'bank' in bank") as caught:
            network.member("bank")
        assert caught.value.hint == f"its nodes are {names}"


def test_named_nodes_count_once_and_none_means_all(nodes: OpenNetwork) -> None:
    assert nodes.chosen(["3", "node3", "1"]) == ["node3", "node1"]
    assert nodes.chosen([]) == ["node1", "node2", "node3"]


def test_command_for_all_nodes_says_why_a_member_cannot_run_it(nodes: OpenNetwork, member: OpenNetwork) -> None:
    nodes.require_all("rehearse", "it stops them")
    with pytest.raises(UsageError, match="`rehearse` needs all nodes of a network, as it stops them"):
        member.require_all("rehearse", "it stops them")


async def test_each_node_is_asked_and_failures_are_collected(nodes: OpenNetwork) -> None:
    nodes.platform.answers["node_resume_voting"] = lambda name, own, force, dry_run: int(own[-1]) if force else None
    nodes.platform.put({"node2": "stopped"})
    found = await nodes.each(lambda name: nodes.at(name).resume_voting(force=True, dry_run=False))
    assert (found.answers, found.reasons) == ({"node1": 1, "node3": 3}, {"node2": "node2: not running"})


async def test_unexpected_error_is_not_taken_for_a_nodes_failure(nodes: OpenNetwork) -> None:
    nodes.platform.answers["node_rules"] = lambda *_: 1 / 0
    with pytest.raises(ZeroDivisionError):
        await nodes.each(lambda name: nodes.at(name).rules())


async def test_malformed_validators_are_an_error_of_that_node(nodes: OpenNetwork) -> None:
    nodes.platform.answers["node_validators"] = lambda *_: {"block": 1}
    with pytest.raises(RpcError, match="node1"):
        await nodes.at("node1").validators()


async def test_connections_leave_out_nodes_that_cannot_be_reached(nodes: OpenNetwork) -> None:
    nodes.platform.clients = {"node3": FakeRpc, "node1": FakeRpc}
    async with nodes.connections() as found:
        assert ([*found.answers], [*found.failures]) == (["node1", "node3"], ["node2"])


async def test_waiting_ends_at_the_change_or_at_the_time_limit(nodes: OpenNetwork) -> None:
    nodes.platform.when_watched = lambda: nodes.platform.put({"node2": "stalled"})
    assert await nodes.until(lambda statuses: statuses[1].state == "stalled", timeout=60)
    nodes.platform.when_watched = lambda: None
    assert not await nodes.until(lambda statuses: False, timeout=0.01)


async def test_unexpected_error_in_following_a_node_ends_the_wait(nodes: OpenNetwork) -> None:
    nodes.platform.when_watched = lambda: 1 / 0
    with pytest.raises(ZeroDivisionError):
        await nodes.until(lambda statuses: False, timeout=60)


async def test_zero_is_a_result_that_ends_polling() -> None:
    results = iter([None, False, 0])

    async def look() -> int | None:
        return next(results)

    assert await until(look, every=0) == 0
    assert next(results, "all read") == "all read"
