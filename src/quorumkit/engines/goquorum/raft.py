"""GoQuorum's raft: its list of members, and a node's status in it."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import time
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

from quorumkit.engines.base import ConsensusStatus, Validator, ValidatorSet
from quorumkit.engines.goquorum.engine import RAFT_LOG
from quorumkit.errors import NodeError, RpcError
from quorumkit.ethereum.client_errors import is_one_of
from quorumkit.ethereum.hashing import address_of
from quorumkit.ethereum.rpc import expecting, quantity
from quorumkit.model.consensus import consensus_of
from quorumkit.model.node_record import NodeRecord
from quorumkit.util.addresses import Endpoint, Enode
from quorumkit.util.reporting import one_line

if TYPE_CHECKING:
    from quorumkit.ethereum.rpc import Rpc


def _raft_id(members: list[dict[str, Any]], key: str) -> int | None:
    """Returns the raft id of the member with that enode key, from the response to `raft_cluster`."""
    return next((int(member["raftId"]) for member in members if member["nodeId"] == key), None)


def _member_at(members: list[dict[str, Any]], endpoint: Endpoint) -> dict[str, Any] | None:
    """Returns the member with that host and port."""
    requested = endpoint.host.lower(), endpoint.port
    return next((member for member in members if (member["hostname"].lower(), member["p2pPort"]) == requested), None)


# A node's status among GoQuorum's raft members, as its client reports it.


NO_MEMBER = 0
"""An invalid raft id; valid ids start at 1."""

MEMBERS_POLL_INTERVAL = 15.0
"""Interval for checking the list of members while the leader stays the same and there is no problem, in seconds."""

_JOINING_TIME = 1.0
"""Seconds in which a joining node stores the remaining members, once it knows the leader."""

_last: WeakKeyDictionary[Rpc, tuple[str, float, ConsensusStatus]] = WeakKeyDictionary()
"""Leader, expiry of the status (monotonic clock) and status, by connection."""

_NO_LEADER = "raft has no leader: the node is disconnected from the others, or too few nodes are running"

_RAFT_WITHOUT_LEADER = ("no leader",)  # raft/handler.go, errNoLeaderElected
_NOT_IN_CLUSTER = ("not part of raft cluster",)  # raft/api.go, checkIfNodeInCluster
"""GoQuorum's error messages. Their JSON-RPC code is that of most errors."""

_REMOVED = "the node was removed from the raft cluster (quorumkit members allow NODE)"


async def raft_status(rpc: Rpc, key: str, *, joining_time: float = _JOINING_TIME) -> ConsensusStatus:
    """Returns the raft status of the node with that enode key.

    Raises:
        RpcError: the client does not answer.
    """
    try:
        # Called first, and often. The list of members is requested less often, because GoQuorum takes its lock twice
        # for it (raft/handler.go, NodeInfo), and hangs permanently if a change comes in between, for example while a
        # joining node receives the members.
        leader = await rpc.call("raft_leader")
    except RpcError as error:
        if not is_one_of(error, _RAFT_WITHOUT_LEADER):
            raise
        if await _is_removed(rpc):
            return parse_raft_status([], key, removed=True)
        return ConsensusStatus(False, 0, trouble=_NO_LEADER)
    if (last := _last.get(rpc)) is not None and last[0] == leader and time.monotonic() < last[1]:
        return last[2]
    if last is None:  # the node may just be receiving the members, of which the leader can be the first
        await asyncio.sleep(joining_time)
    members = await rpc.call("raft_cluster")
    status = parse_raft_status(members, key, removed=not members and await _is_removed(rpc))
    _last[rpc] = leader, time.monotonic() + (MEMBERS_POLL_INTERVAL if status.trouble is None else 0), status
    return status


def parse_raft_status(members: Sequence[dict[str, Any]], key: str, *, removed: bool) -> ConsensusStatus:
    """Interprets the response to `raft_cluster`. `role` is empty for all members if no leader is known, and
    `nodeActive` says whether messages arrived in the last seconds (raft/api.go). Pure."""
    if removed:
        return ConsensusStatus(False, 0, members=1, trouble=_REMOVED, removed=True)
    own = next((member for member in members if member["nodeId"] == key), None)
    voters = [member for member in members if member["role"] in ("minter", "verifier")]
    status = ConsensusStatus(own in voters, len(voters), members=len(members) or None)
    if own is None:
        return _with_trouble(status, "the node is not in raft's list of members yet")
    if not voters:
        return _with_trouble(status, _NO_LEADER)
    active = sum(bool(member["nodeActive"]) for member in voters)
    if active < (quorum := consensus_of("raft").quorum(len(voters))):
        return _with_trouble(
            status, f"the node reaches {active} of raft's {len(voters)} voting members, and blocks need {quorum}"
        )
    return status


def _with_trouble(status: ConsensusStatus, trouble: str) -> ConsensusStatus:
    return ConsensusStatus(status.validates, status.validators, status.members, trouble)


async def _is_removed(rpc: Rpc) -> bool:
    """Returns whether the node was removed from the cluster. A member that is starting has an empty list too, so this
    checks the error of a request that has no effect."""
    try:
        await rpc.call("raft_promoteToPeer", NO_MEMBER)
    except RpcError as error:
        return is_one_of(error, _NOT_IN_CLUSTER)
    return False


# Changes of the list. Any voting member can promote a learner or remove a member.


RAFT_CHANGE_TIMEOUT = 10.0
"""Time limit for changing raft's members, in seconds."""

RAFT_POLL_INTERVAL = 0.2
"""Interval in seconds. Raft applies a change at once if a majority of the members is running."""


_RAFT_FILES = (RAFT_LOG, Path("data/raft-snap"), Path("data/quorum-raft-state"))
"""All files of raft (raft/handler.go, NewProtocolManager). The chain is separate: a member that is added again fetches
missing blocks from the others."""


class RaftMembers:
    """Raft's list of members. See `MemberList`."""

    def needs_admission(self, record: NodeRecord) -> bool:
        return record.role == "observer"

    async def admit(self, rpc: Rpc, enode: str, replaced: Collection[str] | None = None) -> str:
        """Returns the node's raft id. Adds the node as a learner, which receives the log but has no vote.

        Only the leader may do this. A new raft id is the highest id that a member knows plus one (raft/handler.go,
        nextRaftId), so a member that is behind could give the same id to two nodes, or give a returning node its old
        id. The change is complete once the leader has applied it.

        If a member with another key has the same endpoint, it lost its storage and was replaced. Raft then permanently
        removes that member first, so that its vote no longer counts. With `replaced`, only the listed members can be
        removed: otherwise a new node could remove any member by claiming its host and port.
        """
        try:
            new_member = Enode.parse(enode)
        except ValueError as error:
            raise NodeError(f"{one_line(enode)}: {error}") from None
        try:
            async with asyncio.timeout(RAFT_CHANGE_TIMEOUT):
                while True:
                    if await rpc.call("raft_role") != "minter":
                        raise NodeError("the node is not the raft leader")
                    members = await rpc.call("raft_cluster")
                    if (raft_id := _raft_id(members, new_member.key)) is not None:
                        return str(raft_id)
                    if (previous := _member_at(members, new_member.endpoint)) is None:
                        await rpc.call("raft_addLearner", enode)
                    elif replaced is None or previous["nodeId"] in replaced:
                        await rpc.call("raft_removePeer", int(previous["raftId"]))
                    else:
                        raise NodeError("another raft member has the node's host and port, and was not replaced")
                    await asyncio.sleep(RAFT_POLL_INTERVAL)
        except TimeoutError:
            raise NodeError(f"raft did not add the node within {RAFT_CHANGE_TIMEOUT:g} s") from None

    def client_arguments(self, admission: str) -> tuple[str, ...]:
        return ("--raftjoinexisting", admission)

    def forget(self, directory: Path) -> None:
        for path in _RAFT_FILES:
            with contextlib.suppress(FileNotFoundError):
                shutil.rmtree(directory / path)


async def raft_voters(rpc: Rpc) -> ValidatorSet:
    """Returns raft's voting members. See `Driver.validators`. A single voting member can promote a learner. Blocks do
    not contain their creator."""
    members, head = await asyncio.gather(rpc.call("raft_cluster"), rpc.call("eth_blockNumber"))
    with expecting("GoQuorum: raft_cluster"):
        voters = [_address(member) for member in members if member["role"] in ("minter", "verifier")]
    return ValidatorSet(
        block=quantity(head, "eth_blockNumber", "GoQuorum"),
        validators=tuple(map(Validator, sorted(voters))),
        votes=(),
        needed=1,
    )


async def change_raft(rpc: Rpc, candidate: str, *, admits: bool | None) -> None:
    """Promotes or removes a raft member. See `Driver.propose`. Raft cannot change a voting member to a learner, so the
    member is removed, and can be added again."""
    if admits is None:
        return
    if not admits:
        await _remove(rpc, candidate)
        return
    found = _member(await rpc.call("raft_cluster"), candidate)
    if found is None:
        raise NodeError(f"{candidate} is not in raft's list of members")
    if found.role == "learner":
        await rpc.call("raft_promoteToPeer", found.raft_id)


async def _remove(rpc: Rpc, candidate: str) -> None:
    """Removes a member, and waits until this client's raft has applied the change."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(RAFT_CHANGE_TIMEOUT):
            while True:
                # The list is empty while there is no leader, for example after the leader was removed.
                if members := await rpc.call("raft_cluster"):
                    if (found := _member(members, candidate)) is None:
                        return
                    await rpc.call("raft_removePeer", found.raft_id)
                await asyncio.sleep(RAFT_POLL_INTERVAL)
    raise NodeError(f"raft did not remove the node within {RAFT_CHANGE_TIMEOUT:g} s")


@dataclass(frozen=True)
class _Member:
    raft_id: int
    role: str


def _member(members: Sequence[dict[str, Any]], address: str) -> _Member | None:
    """Returns the member with that address, from the response to `raft_cluster`."""
    with expecting("GoQuorum: raft_cluster"):
        found = (_Member(int(each["raftId"]), each["role"]) for each in members if _address(each) == address.lower())
        return next(found, None)


def _address(member: dict[str, Any]) -> str:
    """Returns the member's address in consensus (`PublicIdentity.node_address`)."""
    return f"0x{address_of(bytes.fromhex(member['nodeId'])).hex()}"
