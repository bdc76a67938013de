"""Controls a running GoQuorum: QBFT, IBFT and raft."""

from __future__ import annotations

import asyncio
import base64
from collections import Counter
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.engines.base import ConsensusStatus, Driver, MemberList, Validator, ValidatorSet, Vote
from quorumkit.engines.clique.driver import CliqueDriver, consensus_status_of, vote, with_own
from quorumkit.engines.clique.forks import ForkSearch
from quorumkit.engines.geth_common.state import GethState
from quorumkit.engines.goquorum.engine import PEERS_AT_RUN_TIME
from quorumkit.engines.goquorum.raft import RaftMembers, change_raft, raft_status, raft_voters
from quorumkit.ethereum.rpc import expecting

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

    def member_list(self, record: NodeRecord) -> MemberList | None:
        return RaftMembers() if record.consensus.kind == "raft" else None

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


DRIVER: Driver = GoQuorumDriver()


# The public state after a block. Private states belong to each party.


class GoQuorumState(GethState):
    """Reads the state of a running GoQuorum. It always stores preimages (cmd/utils/flags.go), and expects hashes in
    base64 (eth/api.go, AccountRange)."""

    def start(self, digest: str) -> str:
        return base64.b64encode(bytes.fromhex(digest[2:])).decode()


# Validators of QBFT and IBFT, which vote like Clique.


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
