"""`node repair` succeeds only if the node works afterwards."""

from unittest.mock import AsyncMock, Mock

import pytest

from quorumkit.errors import METHOD_NOT_FOUND, NodeError, RpcError, WaitTimeoutError
from quorumkit.model.problems import Problem
from quorumkit.operations.lifecycle import repair
from quorumkit.util.reporting import silent
from support.fake_platform import FakePlatform
from support.fake_rpc import refusal
from support.samples import planned, spec_of

pytestmark = pytest.mark.virtual_time


@pytest.fixture
def platform(in_tmp_path):
    platform = FakePlatform(planned(spec_of(3)), running=True)
    platform.answers = {"node_repair": Mock(return_value=["damaged/chain"]), "node_probe": Mock()}
    return platform


async def repair_chain(platform):
    return await repair.repair_node(platform.open(), "node2", ["chain"], silent)


async def test_problems_that_are_no_damage_do_not_fail_a_repair(platform):
    platform.put({"node1": "failed"})
    platform.problems["node2"] = [Problem("backup_failed", "its backup failed", "")]
    assert await repair_chain(platform) == ["damaged/chain"]
    assert platform.calls == [("node2", "node_repair", "node2", ["chain"]), ("node2", "node_probe", "node2")]


async def test_damage_that_the_next_probe_finds_fails_the_repair(platform):
    damage = Problem("store_damaged", "its payloads are damaged", "restore a backup")
    platform.answers["node_probe"] = lambda *_: platform.problems.update(node2=[damage])
    with pytest.raises(NodeError, match="needs more than this repair: its payloads are damaged") as failed:
        await repair_chain(platform)
    assert failed.value.hint == damage.remedy


async def test_node_that_fails_or_stays_behind_is_not_repaired(platform, monkeypatch):
    platform.put({"node2": "failed"})
    with pytest.raises(NodeError, match="needs more than this repair"):
        await repair_chain(platform)
    platform.put({"node2": "syncing"})
    monkeypatch.setattr(repair, "SYNC_TIMEOUT", 0.01)
    with pytest.raises(WaitTimeoutError, match="node2 is not in sync yet"):
        await repair_chain(platform)


@pytest.mark.parametrize(
    ("code", "kind", "words"), [(-32000, RpcError, "no peer"), (METHOD_NOT_FOUND, NodeError, "an earlier release")]
)
async def test_refusal_is_passed_on(platform, code, kind, words):
    platform.answers["node_repair"].side_effect = refusal("no peer has the chain", code)
    with pytest.raises(kind, match=words):
        await repair_chain(platform)


async def test_repair_names_a_group_that_it_has_paused(platform, monkeypatch):
    status, said = {"held": [{"text": "the group is paused"}], "incidents": None}, []
    monkeypatch.setattr(repair, "private_status", AsyncMock(return_value=status))
    await repair.repair_node(platform.open(), "node2", ["private-state"], silent, said.append)
    assert said == ["on node2, the group is paused; see `quorumkit status`"]
