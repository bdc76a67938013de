"""Controls a running GoQuorum: QBFT, IBFT and raft."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import time
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

from quorumkit.engines.base import ConsensusStatus, Driver, Validator, ValidatorSet, Vote
from quorumkit.engines.clique.driver import CliqueDriver, consensus_status_of, vote, with_own
from quorumkit.engines.clique.forks import ForkSearch
from quorumkit.engines.geth_common.state import GethState
from quorumkit.engines.goquorum.engine import PEERS_AT_RUN_TIME
from quorumkit.errors import NodeError, RpcError
from quorumkit.ethereum.client_errors import is_one_of
from quorumkit.ethereum.hashing import address_of
from quorumkit.ethereum.rpc import expecting, quantity
from quorumkit.model.consensus import consensus_of
from quorumkit.util.addresses import Endpoint, Enode
from quorumkit.util.reporting import one_line

if TYPE_CHECKING:
    from quorumkit.engines.base import StateReader
    from quorumkit.ethereum.rpc import Rpc
    from quorumkit.model.node_record import NodeRecord


_FETCH_TIMEOUT = 12.0
"""Time limit in seconds. With fewer than min(5, MaxPeers) peers, the client looks for new blocks every 10 s
(eth/sync.go, nextSyncOp)."""


class GoQuorumDriver(CliqueDriver):
    """Communicates with GoQuorum. Inherits geth's admin API, and adds the consensus kinds."""

    dials_in_two_steps = False

    async def consensus_status(self, rpc: Rpc, record: NodeRecord) -> ConsensusStatus:
        kind = record.consensus.kind
        if kind == "raft":
            return await raft_status(rpc, record.identity.enode_key)
        if kind in PEERS_AT_RUN_TIME:
            status = consensus_status_of(record, await rpc.call("istanbul_getValidators"))
            # When a node that does not seal yet becomes a validator, it disconnects the peers that send it consensus
            # messages, for half a minute. If the quorum needs it, the chain stops for that time. So it starts to seal
            # while it is being voted on.
            return status if status.validates else replace(status, is_voted_on=await is_voted_on(rpc, record))
        return await super().consensus_status(rpc, record)

    async def is_synced(self, rpc: Rpc) -> bool:
        """Returns whether no peer has a higher total difficulty than the client. A peer's total difficulty is known
        from its connection, or from the newest block that it sent."""
        peers = [peer["protocols"].get("eth") for peer in await rpc.call("admin_peers")]
        return "handshake" not in peers and not await _any_heavier(rpc, peers)

    async def knows_blocks(self, rpc: Rpc) -> bool:
        peers = [peer["protocols"].get("eth") for peer in await rpc.call("admin_peers")]
        return await super().knows_blocks(rpc) or await _any_heavier(rpc, peers)

    def fork_search(self, rpc: Rpc, record: NodeRecord, directory: Path) -> ForkSearch | None:
        """Returns the search for Clique only. QBFT and IBFT agree on a block before it is created, and with raft only
        the leader creates blocks."""
        if record.consensus.kind != "clique":
            return None
        return ForkSearch(rpc, self, record, directory, fetch_timeout=_FETCH_TIMEOUT)

    async def seal(self, rpc: Rpc, record: NodeRecord) -> None:
        """Starts sealing. QBFT and IBFT sign with the nodekey, which needs no unlocking."""
        if record.consensus.kind in PEERS_AT_RUN_TIME:
            await rpc.call("miner_start")
        else:
            await super().seal(rpc, record)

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

    async def validators(self, rpc: Rpc, directory: Path, record: NodeRecord, *, blocks: int = 0) -> ValidatorSet:
        kind = record.consensus.kind
        if kind == "raft":
            return await raft_voters(rpc)
        if kind in PEERS_AT_RUN_TIME:
            return await istanbul_validators(rpc, record, blocks=blocks)
        return await super().validators(rpc, directory, record, blocks=blocks)

    async def propose(
        self,
        rpc: Rpc,
        directory: Path,
        record: NodeRecord,
        candidate: str,
        keys: Mapping[str, str],
        *,
        admits: bool | None,
    ) -> None:
        kind = record.consensus.kind
        if kind == "raft":
            await change_raft(rpc, candidate, admits=admits)
        elif kind in PEERS_AT_RUN_TIME:
            validators, own = await rpc.call("istanbul_getValidators"), record.identity.node_address
            await vote(rpc, record, own, candidate, admits=admits, validators=validators, namespace="istanbul")
        else:
            await super().propose(rpc, directory, record, candidate, keys, admits=admits)

    def state(self, rpc: Rpc, record: NodeRecord, genesis: Path) -> StateReader:
        return GoQuorumState(rpc, record, genesis)

    async def set_up(self, rpc: Rpc, record: NodeRecord) -> None:
        """Does nothing: gas is always free with `isQuorum`."""

    def seal_method(self, record: NodeRecord) -> str | None:
        return None if record.consensus.kind == "raft" else "miner_start"

    def seals_before_peers(self, record: NodeRecord) -> bool:
        return record.consensus.kind in PEERS_AT_RUN_TIME


async def _any_heavier(rpc: Rpc, peers: list[Any]) -> bool:
    """Returns whether a peer's chain has a higher total difficulty than the client's own."""
    own = int((await rpc.call("eth_getBlockByNumber", "latest", False))["totalDifficulty"], 16)
    return any(int(peer["difficulty"]) > own for peer in peers if isinstance(peer, dict))


def _raft_id(members: list[dict[str, Any]], key: str) -> int | None:
    """Returns the raft id of the member with that enode key, from the response to `raft_cluster`."""
    return next((int(member["raftId"]) for member in members if member["nodeId"] == key), None)


def _member_at(members: list[dict[str, Any]], endpoint: Endpoint) -> dict[str, Any] | None:
    """Returns the member with that host and port."""
    requested = endpoint.host.lower(), endpoint.port
    return next((member for member in members if (member["hostname"].lower(), member["p2pPort"]) == requested), None)


DRIVER: Driver = GoQuorumDriver()


# A node's status among GoQuorum's raft members, as its client reports it.


NO_MEMBER = 0
"""An invalid raft id; valid ids start at 1."""

MEMBERS_POLL_INTERVAL = 15.0
"""Interval for checking the list of members while the leader stays the same and there is no problem, in seconds."""

_last: WeakKeyDictionary[Rpc, tuple[str, float, ConsensusStatus]] = WeakKeyDictionary()
"""Leader, expiry of the status (monotonic clock) and status, by connection."""

_NO_LEADER = "raft has no leader: the node is disconnected from the others, or too few nodes are running"

_RAFT_WITHOUT_LEADER = ("no leader",)  # raft/handler.go, errNoLeaderElected
_NOT_IN_CLUSTER = ("not part of raft cluster",)  # raft/api.go, checkIfNodeInCluster
"""GoQuorum's error messages. Their JSON-RPC code is that of most errors."""

_REMOVED = "the node was removed from the raft cluster (quorumkit members allow)"


async def raft_status(rpc: Rpc, key: str) -> ConsensusStatus:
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


# The public state after a block. Private states belong to each party.


class GoQuorumState(GethState):
    """Reads the state of a running GoQuorum. It always stores preimages (cmd/utils/flags.go), and expects hashes in
    base64 (eth/api.go, AccountRange)."""

    def start(self, digest: str) -> str:
        return base64.b64encode(bytes.fromhex(digest[2:])).decode()


# Validators of GoQuorum's consensus kinds. QBFT and IBFT vote like Clique; with raft, any voting member can promote a
# learner or remove a member.


RAFT_CHANGE_TIMEOUT = 10.0
"""Time limit for changing raft's members, in seconds."""

RAFT_POLL_INTERVAL = 0.2
"""Interval in seconds. Raft applies a change at once if a majority of the members is running."""


async def istanbul_validators(rpc: Rpc, record: NodeRecord, *, blocks: int) -> ValidatorSet:
    """Returns validators and votes. See `Driver.validators`. A block has the seals of the validators that committed it
    (istanbul/backend/api.go)."""
    snapshot, addresses, candidates = await asyncio.gather(
        rpc.call("istanbul_getSnapshot"), rpc.call("istanbul_getValidators"), rpc.call("istanbul_candidates")
    )
    with expecting("GoQuorum: istanbul_getSnapshot"):
        head, validators = int(snapshot["number"]), sorted(address.lower() for address in addresses)
        cast = [
            Vote(each["validator"].lower(), each["address"].lower(), each["authorize"])
            for each in snapshot["votes"] or []
        ]
        votes = with_own(cast, record.identity.node_address, candidates, validators)
    numbers = range(max(1, head - blocks + 1), head + 1) if blocks else range(0)
    made, signed = Counter[str](), Counter[str]()
    signers = await asyncio.gather(*(rpc.call("istanbul_getSignersFromBlock", hex(n)) for n in numbers))
    with expecting("GoQuorum: istanbul_getSignersFromBlock"):
        for each in signers:
            made[each["Author"].lower()] += 1
            signed.update(address.lower() for address in each["Committers"] or [])
    return ValidatorSet(
        block=head,
        validators=tuple(
            Validator(address, proposed=made[address], signed=signed[address] if blocks else None)
            for address in validators
        ),
        votes=votes,
        needed=len(validators) // 2 + 1,
        blocks=len(numbers),
    )


async def is_voted_on(rpc: Rpc, record: NodeRecord) -> bool:
    """Returns whether there are votes in blocks to make the node a validator."""
    snapshot = await rpc.call("istanbul_getSnapshot")
    with expecting("GoQuorum: istanbul_getSnapshot"):
        tally = snapshot["tally"].get(record.identity.node_address.lower())
        return bool(tally and tally["authorize"])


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
