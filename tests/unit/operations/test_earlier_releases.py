"""Only a missing method shows that a node runs an earlier release. Other failures are not taken for an empty answer."""

from __future__ import annotations

from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from quorumkit.errors import METHOD_NOT_FOUND, QuorumkitError
from quorumkit.operations import senders
from quorumkit.operations.checks.check import private_blocked
from quorumkit.operations.governance.rules_votes import rules_if_any
from quorumkit.operations.privacy.private_contracts import Page, load_overview
from quorumkit.platforms.handle import Connections
from support.fake_platform import FakePlatform
from support.fake_rpc import FakeRpc, refusal
from support.samples import planned, spec_of


@pytest.fixture(params=[METHOD_NOT_FOUND, -32000, None])
def error(request):
    return refusal("it failed", request.param)


@pytest.fixture
def outcome(error):
    return nullcontext() if error.code == METHOD_NOT_FOUND else pytest.raises(QuorumkitError, match="it failed")


@pytest.fixture
def platform():
    return FakePlatform(planned(spec_of(1, consensus={"kind": "bft"})), running=True)


@pytest.fixture
def without_groups(platform, error):
    lists = {f"quorumkit_{name}": [] for name in ("privateMembers", "partyChanges", "privateContracts")}
    rpc = FakeRpc(**lists, quorumkit_privateGroups=error, eth_blockNumber="0x1")
    return Connections({"node1": rpc}, nodes=platform.open())


async def test_rules(platform, error, outcome):
    platform.answers["node_rules"] = Mock(side_effect=error)
    with outcome:
        assert await rules_if_any(platform.open()) is None
    platform.put({"node1": "stopped"})
    assert await rules_if_any(platform.open()) is None


async def test_roles_of_a_sender(error, outcome):
    with outcome:
        assert not await senders._enforces_roles(FakeRpc(quorumkit_accountRoles=error))


async def test_groups(without_groups, outcome):
    with outcome:
        assert (await load_overview(without_groups, page=Page(limit=1))).all_groups == ()


async def test_blocked_contracts(without_groups, error):
    expected = [] if error.code == METHOD_NOT_FOUND else ["not checked for blocked contracts: it failed"]
    assert [each.text for each in await private_blocked(without_groups)] == expected
