"""A raft member's status, derived from its client's responses."""

from __future__ import annotations

import time
from typing import Any

import pytest

from quorumkit.engines.base import ConsensusStatus
from quorumkit.engines.goquorum.raft import parse_raft_status, raft_status
from quorumkit.errors import RpcError

pytestmark = pytest.mark.virtual_time


def member(number: int, role: str = "verifier", *, active: bool = True) -> dict[str, Any]:
    return {"raftId": number, "nodeId": f"key{number}", "role": role, "nodeActive": active}


def test_voters_validate_and_learners_do_not() -> None:
    members = [member(1, "minter"), member(2), member(3), member(4, "learner")]
    assert parse_raft_status(members, "key2", removed=False) == ConsensusStatus(True, 3, members=4)
    assert parse_raft_status(members, "key4", removed=False) == ConsensusStatus(False, 3, members=4)


@pytest.mark.parametrize(
    ("members", "expected"),
    [
        ([member(1, ""), member(2, "", active=False), member(3, "", active=False)], "has no leader"),
        ([member(1, "minter"), member(2, active=False), member(3, active=False)], "reaches 1 of raft's 3"),
        ([member(1, "minter"), member(2), member(3, active=False), member(4, active=False)], "blocks need 3"),
        ([member(2, "minter"), member(3)], "not in raft's list"),
        ([], "not in raft's list"),
    ],
)
def test_reason_for_a_halted_member_is_reported(members: list[dict[str, Any]], expected: str) -> None:
    trouble = parse_raft_status(members, "key1", removed=False).trouble
    assert trouble is not None
    assert expected in trouble


def test_bare_majority_is_enough() -> None:
    members = [member(1, "minter"), member(2), member(3, active=False), member(4, "learner", active=False)]
    assert parse_raft_status(members, "key1", removed=False).trouble is None


class Removed:
    """A client that raft has removed or that is still starting: neither lists a member."""

    def __init__(self, refusal: str) -> None:
        self.refusal = refusal

    async def call(self, method: str, *params: Any, timeout: float = 10) -> Any:
        if method == "raft_leader":
            return ""
        if method == "raft_cluster":
            return []
        raise RpcError(self.refusal)


class Leaderless(Removed):
    """A client whose member list must not be requested."""

    async def call(self, method: str, *params: Any, timeout: float = 10) -> Any:
        if method == "raft_leader":
            raise RpcError("node1: raft_leader: no leader is currently elected")
        assert method == "raft_promoteToPeer"
        raise RpcError(self.refusal)


async def test_removed_member_is_distinguished_from_a_starting_member() -> None:
    gone = Removed("node1: raft_promoteToPeer: node not part of raft cluster. operations not allowed")
    assert (await raft_status(gone, "key1", joining_time=0)).removed  # type: ignore[arg-type]
    new = Removed("node1: raft_promoteToPeer: 0 is not a learner. only learner can be promoted to peer")
    assert not (await raft_status(new, "key1", joining_time=0)).removed  # type: ignore[arg-type]


async def test_leaderless_member_is_not_asked_for_members() -> None:
    new = Leaderless("node1: raft_promoteToPeer: 0 is not a learner. only learner can be promoted to peer")
    assert "has no leader" in str((await raft_status(new, "key1", joining_time=0)).trouble)  # type: ignore[arg-type]
    gone = Leaderless("node1: raft_promoteToPeer: node not part of raft cluster. operations not allowed")
    assert (await raft_status(gone, "key1", joining_time=0)).removed  # type: ignore[arg-type]


async def test_members_are_cached_while_the_leader_is_unchanged() -> None:
    class Client:
        leader, asked = "key1", 0

        async def call(self, method: str, *params: Any, timeout: float = 10) -> Any:
            if method == "raft_leader":
                return self.leader
            assert method == "raft_cluster"
            self.asked += 1
            return [member(1, "minter"), member(2, active=False), member(3, active=self.leader != "gone")]

    async def scene(client: Any) -> None:
        standing = await raft_status(client, "key1")
        assert standing.trouble is None
        assert await raft_status(client, "key1") == standing
        assert client.asked == 1
        client.leader = "key2"
        await raft_status(client, "key1")
        assert client.asked == 2
        client.leader = "gone"  # while there is a problem, the list is read each time
        for asked in (3, 4):
            assert (await raft_status(client, "key1")).trouble is not None
            assert client.asked == asked

    await scene(Client())


async def test_members_are_not_requested_while_a_joining_node_receives_them() -> None:
    """GoQuorum would hang for good."""
    asked_at = {}

    class Joining:
        async def call(self, method):
            asked_at[method] = time.monotonic()
            return "key1" if method == "raft_leader" else [member(1, "minter"), member(2, "learner")]

    assert (await raft_status(Joining(), "key2", joining_time=0.1)).trouble is None
    assert asked_at["raft_cluster"] - asked_at["raft_leader"] > 0.09
