"""Controls a running geth with Clique: its account, sealing and votes."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, cast

from quorumkit.engines.base import (
    ClientEvents,
    ClientMonitor,
    ConsensusStatus,
    Driver,
    Validator,
    ValidatorSet,
    Vote,
)
from quorumkit.engines.clique.consensus import sealer
from quorumkit.engines.clique.forks import ForkSearch, SealingClient
from quorumkit.engines.clique.sealing import Sealing
from quorumkit.engines.geth_common.heads import follow_heads, report_future_block
from quorumkit.engines.geth_common.peers import Connections, GethPeers, PeerUpdater, follow_peers
from quorumkit.engines.geth_common.state import GethState
from quorumkit.engines.geth_common.stuck_transactions import publish_stuck_transactions
from quorumkit.errors import EngineError, NodeError, RpcError
from quorumkit.ethereum.client_errors import WRONG_PASSWORD, is_one_of
from quorumkit.ethereum.rpc import IpcRpc, Rpc, expecting
from quorumkit.model.consensus import consensus_of
from quorumkit.model.node_keys import PASSWORD

if TYPE_CHECKING:
    from quorumkit.engines.base import StateReader
    from quorumkit.model.node_record import NodeRecord


_SHORT_DELAY = 0.005  # seconds

_FETCH_TIMEOUT = 3.0
"""Time limit in seconds. geth fetches blocks as soon as it has a peer (`CliqueEngine._sync_settings`)."""


class CliqueDriver(GethPeers):
    """Communicates with geth over its unix socket. See `Driver` and `SealingClient`."""

    async def connect(self, directory: Path, record: NodeRecord) -> IpcRpc:
        return await IpcRpc.connect(directory / record.engine_profile.client_ipc, where=record.name)

    def monitor(self, directory: Path, record: NodeRecord, report: ClientEvents) -> ClientMonitor:
        return CliqueMonitor(self, directory, record, report)

    async def accept_blocks(self, rpc: Rpc) -> None:
        """Starts sealing while the account is still locked. Before its first sync, a geth with a new chain drops all
        announced blocks until it starts to seal (eth/handler.go, enableSyncedFeatures). Two nodes that drop each
        other's first block and seal their own would wait for each other forever."""
        await rpc.call("miner_start")

    async def open_account(self, rpc: Rpc, account: str, password: str) -> None:
        try:
            await rpc.call("personal_unlockAccount", account, password, 0)
        except RpcError as error:
            if not is_one_of(error, WRONG_PASSWORD):
                raise
            raise EngineError(error.message, hint="restore the node's `password` file from a backup") from None

    async def consensus_status(self, rpc: Rpc, record: NodeRecord) -> ConsensusStatus:
        return consensus_status_of(record, await rpc.call("clique_getSigners"))

    async def is_synced(self, rpc: Rpc) -> bool:
        """Checks `eth_syncing`. geth does not report its peers' heads (eth/peer.go), but it starts to sync as soon as a
        peer with more blocks is connected. From then until all blocks are imported, `eth_syncing` shows a higher block.
        Indexing of existing blocks, which takes long for a new chain, does not count."""
        if await _any_handshake(rpc):
            return False
        syncing = await rpc.call("eth_syncing")
        return not syncing or int(syncing["currentBlock"], 16) >= int(syncing["highestBlock"], 16)

    async def knows_blocks(self, rpc: Rpc) -> bool:
        """Checks geth's own head: geth does not report its peers' heads, but it fetches their blocks within a
        moment."""
        return int(await rpc.call("eth_blockNumber"), 16) > 0

    def fork_search(self, rpc: Rpc, record: NodeRecord, directory: Path) -> ForkSearch | None:
        return ForkSearch(rpc, self, record, directory, fetch_timeout=_FETCH_TIMEOUT)

    async def seal(self, rpc: Rpc, record: NodeRecord) -> None:
        """Restarts sealing. After a failed attempt to sign, geth tries again only after another node's block, or after
        a restart of sealing. It ignores a start until the stop has taken effect (miner/miner.go), and it ignores an
        identical block (miner/worker.go, taskLoop), so the extra data is changed.

        Waits for handshakes first: a peer counts as connected a moment before it receives blocks, and would miss a
        block that is sealed in between.
        """
        while await _any_handshake(rpc):  # noqa: ASYNC110
            await asyncio.sleep(_SHORT_DELAY)
        await self.stop_sealing(rpc)
        await rpc.call("miner_setExtra", "quorumkit")
        await rpc.call("miner_start")

    async def stop_sealing(self, rpc: Rpc) -> None:
        await rpc.call("miner_stop")
        while await rpc.call("eth_mining"):  # noqa: ASYNC110
            await asyncio.sleep(_SHORT_DELAY)

    async def validators(self, rpc: Rpc, directory: Path, record: NodeRecord, *, blocks: int = 0) -> ValidatorSet:
        return await signers_of(rpc, record, blocks=blocks)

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
        signers = await rpc.call("clique_getSigners")
        await vote(rpc, record, record.identity.account, candidate, admits=admits, validators=signers)

    def state(self, rpc: Rpc, record: NodeRecord, genesis: Path) -> StateReader:
        return GethState(rpc, record, genesis)

    async def set_up(self, rpc: Rpc, record: NodeRecord) -> None:
        """With free gas, makes geth mine transactions that pay nothing. This is only possible at run time: geth rejects
        a price of 0 on the command line (eth/backend.go, "Sanitizing invalid miner gas price")."""
        if record.free_gas:
            await rpc.call("miner_setGasPrice", "0x0")

    def seal_method(self, record: NodeRecord) -> str | None:
        return "miner_start"


def consensus_status_of(record: NodeRecord, validators: list[str]) -> ConsensusStatus:
    """Returns the node's part in consensus, given the validators' addresses."""
    own = consensus_of(record.consensus.kind).validator_address(record.identity)
    return ConsensusStatus(own.lower() in {address.lower() for address in validators}, len(validators))


async def _any_handshake(rpc: Rpc) -> bool:
    """Returns whether a peer counts as connected that has not completed the handshake of the eth protocol."""
    return any(peer["protocols"].get("eth") == "handshake" for peer in await rpc.call("admin_peers"))


DRIVER: Driver = CliqueDriver()


# Monitors a running geth or fork: follows its heads and peers, updates its static peers, unlocks its account, and
# starts sealing at the right time.


_RETRY_DELAY = 1.0  # seconds


class CliqueMonitor:
    """Monitors a geth process. See `ClientMonitor`."""

    def __init__(self, client: SealingClient, directory: Path, record: NodeRecord, report: ClientEvents) -> None:
        self._client = client
        self._directory = directory
        self._record = record
        self._report = report
        self._peering = PeerUpdater(client, record, report.log)
        self._on_connected = Connections(report).of(
            record.engine.kind, lambda: {peer.enode.key: peer.name for peer in self._record.peers}
        )

    def update_record(self, record: NodeRecord) -> None:
        self._record = record
        self._peering.update_record(record)

    async def run(self, rpc: Rpc) -> None:
        ipc = cast("IpcRpc", rpc)
        sealing = Sealing(
            ipc, self._client, self._record, self._directory, self._report, open_account=self._open_account
        )
        tasks = [
            asyncio.create_task(follow_heads(ipc, self._report)),
            asyncio.create_task(follow_peers(ipc, self._report.on_peers, self._on_connected)),
            asyncio.create_task(report_future_block(ipc, self._report)),
            asyncio.create_task(sealing.run()),
            asyncio.create_task(self._peering.maintain(ipc, sealing.may_have_peers)),
        ]
        if (profile := self._record.engine_profile).ipc != profile.client_ipc:  # GoQuorum serves JSON-RPC itself
            tasks.append(asyncio.create_task(publish_stuck_transactions(self._directory, self._record, self._report)))
        try:
            # A task ends if an answer took too long. All tasks are then restarted together.
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()
            results = await asyncio.gather(*tasks, return_exceptions=True)
        for result in results:
            if isinstance(result, Exception):
                raise result

    async def _open_account(self, rpc: IpcRpc) -> None:
        """Unlocks the node's account. If the client refuses, it is stopped, and the reason is reported."""
        while rpc.is_open:
            try:
                password = (self._directory / PASSWORD).read_text(encoding="utf-8").strip()
                await self._client.open_account(rpc, self._record.identity.account, password)
            except RpcError:  # the client is slow, or gone
                await asyncio.sleep(_RETRY_DELAY)
            except (EngineError, OSError, ValueError) as error:
                self._report.refuse(str(error))
                return
            else:
                self._report.on_account_unlocked()
                return


# Signers of a Clique chain, and votes (EIP-225). geth adds a node's own votes to the blocks that it seals, until the
# votes are withdrawn.


async def signers_of(rpc: Rpc, record: NodeRecord, *, blocks: int) -> ValidatorSet:
    """Returns the signers and votes. See `Driver.validators`."""
    snapshot, proposals = await asyncio.gather(rpc.call("clique_getSnapshot"), rpc.call("clique_proposals"))
    with expecting("geth: clique_getSnapshot"):
        head, signers = int(snapshot["number"]), sorted(address.lower() for address in snapshot["signers"])
        cast = [
            Vote(each["signer"].lower(), each["address"].lower(), each["authorize"]) for each in snapshot["votes"] or []
        ]
        votes = with_own(cast, record.identity.account, proposals, signers)
    numbers = range(max(1, head - blocks + 1), head + 1) if blocks else range(0)
    # `clique_getSigner` does not exist in forks of geth 1.10.
    headers = await asyncio.gather(*(rpc.call("eth_getHeaderByNumber", hex(n)) for n in numbers))
    with expecting("geth: eth_getHeaderByNumber"):
        made = Counter(map(sealer, headers))
    return ValidatorSet(
        block=head,
        validators=tuple(Validator(address, proposed=made[address]) for address in signers),
        votes=votes,
        needed=len(signers) // 2 + 1,
        blocks=len(numbers),
    )


def with_own(cast: list[Vote], own: str, proposals: dict[str, bool], validators: list[str]) -> tuple[Vote, ...]:
    """Returns the votes in blocks, and the votes that the node will put into its next blocks. Ignores proposals that
    have already been fulfilled, or that come from a node which is no validator. Pure."""
    pending = [
        Vote(own.lower(), address.lower(), admits)
        for address, admits in proposals.items()
        if own.lower() in validators and admits != (address.lower() in validators)
    ]
    return tuple(dict.fromkeys([*cast, *pending]))


async def vote(
    rpc: Rpc,
    record: NodeRecord,
    own: str,
    candidate: str,
    *,
    admits: bool | None,
    validators: list[str],
    namespace: str = "clique",
) -> None:
    """Casts or withdraws a vote. See `Driver.propose`. `own` is the address with which the node votes, `namespace` is
    that of the JSON-RPC methods.

    Votes in blocks remain valid until the end of the epoch (EIP-225).
    """
    if admits is None:
        await rpc.call(f"{namespace}_discard", candidate)
        return
    if own.lower() not in {each.lower() for each in validators}:
        raise NodeError(f"{record.name} is not a validator, so it has no vote")
    await rpc.call(f"{namespace}_propose", candidate, admits)
