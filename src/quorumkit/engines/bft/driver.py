"""Controls a running node: its account, gas price and validator votes."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from quorumkit.engines.base import (
    ClientEvents,
    ClientMonitor,
    Driver,
    NetworkContract,
    Validator,
    ValidatorSet,
    Vote,
)
from quorumkit.engines.bft.accounts.own_transactions import send_as_node, send_signed
from quorumkit.engines.bft.bridge.engine_api import BEACON_ROOT, SLOT, Geth, Payload, beacon_root
from quorumkit.engines.bft.bridge.permissions import read_roles
from quorumkit.engines.bft.catch_up import has_write_buffer
from quorumkit.engines.bft.cometbft import CometRpc, PeerDialer, Progress
from quorumkit.engines.bft.cometbft_files import GETH_IPC, RPC_SOCKET, VALIDATOR, peer_names_of, validator_address
from quorumkit.engines.bft.governance.expulsions import Expulsions
from quorumkit.engines.bft.governance.marker_accounts import MarkerAccounts
from quorumkit.engines.bft.governance.network_contracts import network_contracts
from quorumkit.engines.bft.governance.open_votes import publish_open_votes
from quorumkit.engines.bft.governance.parties import PartyWatch
from quorumkit.engines.bft.governance.rules_client import chain_rules, change_rules, fork_support, read_rules
from quorumkit.engines.bft.light.light_client import FLAG_COMMIT
from quorumkit.engines.bft.light.peer_chains import compare_chains, follow_other_chains
from quorumkit.engines.bft.recovery import recovery_plans
from quorumkit.engines.bft.recovery.halts import resume_voting, voting_pause
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.engines.bft.rules.rules_contract import DEPLOY, SEND
from quorumkit.engines.bft.validators.validator_contract import (
    ADDRESS,
    NO_KEY,
    UPDATE_TOPIC,
    read_number,
    read_validators,
    read_votes,
    refusal_reason,
    threshold_call,
    validators_call,
    vote_call,
    votes_call,
    withdraw_call,
)
from quorumkit.engines.geth_common.engine import GethEngine
from quorumkit.engines.geth_common.heads import follow_heads
from quorumkit.engines.geth_common.peers import Connections, GethPeers, PeerUpdater, follow_peers
from quorumkit.engines.geth_common.state import GethState
from quorumkit.engines.geth_common.stuck_transactions import publish_stuck_transactions
from quorumkit.errors import NodeError, RpcError
from quorumkit.ethereum.accounts import TRANSFER_GAS, AccountKey, Transaction, sign
from quorumkit.ethereum.rpc import Client, IpcRpc, Rpc, expecting, quantity
from quorumkit.model.node_status import (
    CATCHING_UP,
    COMPARISON_PROBLEM,
    NOT_COMPARED,
    OTHER_PARTIES,
    PRIVATE_SYNCING,
    STOPPED_CONTRACTS,
)
from quorumkit.model.rules import ForkSupport, RulesState

if TYPE_CHECKING:
    from quorumkit.engines.base import StateReader
    from quorumkit.engines.bft.validators.validator_contract import Validator as Seat
    from quorumkit.model.node_record import NodeRecord


class BftDriver:
    """Communicates with geth; see `Driver`. CometBFT makes the blocks, so there is no sealing to control."""

    async def connect(self, directory: Path, record: NodeRecord) -> IpcRpc:
        return await IpcRpc.connect(directory / GETH_IPC, where=record.name)

    def monitor(self, directory: Path, record: NodeRecord, report: ClientEvents) -> ClientMonitor:
        return BftMonitor(directory, record, report)

    async def validators(self, rpc: Rpc, directory: Path, record: NodeRecord, *, blocks: int = 0) -> ValidatorSet:
        return await validators_of(rpc, directory, blocks=blocks)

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
        await propose(rpc, directory, record, candidate, keys, admits=admits)

    async def rules(self, rpc: Rpc, directory: Path, record: NodeRecord) -> RulesState:
        return await read_rules(rpc, directory, record)

    async def chain_rules(self, client: Client, chain_id: int) -> RulesState:
        return await chain_rules(client, chain_id)

    def contracts(self, chain_id: int) -> list[NetworkContract]:
        return network_contracts(chain_id)

    async def fork_support(self, rpc: Rpc, directory: Path, record: NodeRecord) -> list[ForkSupport]:
        return await fork_support(rpc, directory, record)

    async def change_rules(
        self, rpc: Rpc, directory: Path, record: NodeRecord, action: str, arguments: Sequence[Any]
    ) -> int:
        return await change_rules(rpc, directory, record, action, arguments)

    async def resume_voting(self, directory: Path, record: NodeRecord, *, force: bool, dry_run: bool) -> int | None:
        return await resume_voting(directory, record, force=force, dry_run=dry_run)

    compare_chains = staticmethod(compare_chains)
    plan_recovery = staticmethod(recovery_plans.plan)
    sign_recovery = staticmethod(recovery_plans.sign)
    accept_recovery = staticmethod(recovery_plans.accept)

    def state(self, rpc: Rpc, record: NodeRecord, genesis: Path) -> StateReader:
        return BftState(rpc, record, genesis)


DRIVER: Driver = BftDriver()


# Monitors a node with geth and CometBFT: follows its heads, peers and part in consensus, updates the peers of both
# programs, and publishes their metrics.


_ACCOUNT_POLL = 1.0
_POOL_POLL = 5.0  # seconds
_SEATS_PAUSE = 0.2  # seconds
_PRIVATE_POLL = 2.0  # seconds
_RECOVERY_POLL = 0.25  # seconds
_OPENING = "opening its private state"

GETH, COMETBFT = "geth", "cometbft"


class BftMonitor:
    """Monitors the processes of one node. See `ClientMonitor`."""

    def __init__(self, directory: Path, record: NodeRecord, report: ClientEvents) -> None:
        self._directory = directory
        self._record = record
        self._report = report
        self._peers = _Peers(report)
        comet = CometRpc(directory / RPC_SOCKET)
        connections = Connections(report)
        self._see_connected = connections.of(GETH, lambda: {peer.enode.key: peer.name for peer in self._record.peers})
        self._peering = PeerUpdater(GethPeers(), record, report.log)
        self._dialing = PeerDialer(
            comet,
            record,
            on_peers=partial(self._peers.see, COMETBFT),
            log=report.log,
            on_connected=self._see_voting_peers,
        )
        self._publish_voting_peers = connections.of(COMETBFT, lambda: peer_names_of(self._record))
        self._progress = Progress(
            comet, record, report, partial(voting_pause, directory), partial(has_write_buffer, directory)
        )
        self._expulsions = Expulsions(directory, record, report, comet)
        self._json_rpc = directory / record.engine_profile.ipc
        self._heads = _Heads(report, self._progress)
        self._has_run = False

    def update_record(self, record: NodeRecord) -> None:
        self._record = record
        self._peering.update_record(record)
        self._dialing.update_record(record)
        self._progress.update_record(record)
        self._expulsions.update_record(record)

    def _see_voting_peers(self, ids: Collection[str]) -> None:
        self._publish_voting_peers(ids)
        self._report.on_voting_peers({name for each, name in peer_names_of(self._record).items() if each in ids})

    async def run(self, rpc: Rpc) -> None:
        ipc = cast("IpcRpc", rpc)
        may_have_peers = asyncio.Event()
        may_have_peers.set()
        vote_out = partial(propose, ipc, self._directory, self._record, keys={}, admits=False)
        tasks = [
            asyncio.create_task(work)
            for work in (
                follow_heads(ipc, self._heads),
                follow_peers(ipc, partial(self._peers.see, GETH), self._see_connected),
                self._peering.maintain(ipc, may_have_peers),
                self._dialing.maintain(),
                self._progress.follow(ipc, Geth(ipc).fetched),
                self._publish_pool_size(ipc),
                self._follow_seats(ipc),
                publish_open_votes(ipc, self._directory, self._record, self._report),
                follow_other_chains(self._directory, lambda: self._record, self._report),
                self._expulsions.follow(ipc, vote_out),
                publish_stuck_transactions(self._directory, self._record, self._report),
            )
        ]
        if self._record.free_gas:
            tasks.append(asyncio.create_task(keep_gas_price_zero(ipc, self._directory, self._record)))
        if self._record.tm is not None:
            if not self._has_run:
                self._report.publish(PRIVATE_SYNCING, _OPENING)
            tasks.append(asyncio.create_task(publish_private_state(self._json_rpc, self._report)))
            markers = MarkerAccounts(self._directory, lambda: self._record, self._report)
            tasks.append(asyncio.create_task(markers.follow(ipc)))
            tasks.append(asyncio.create_task(PartyWatch(self._record).follow(self._json_rpc, self._report)))
        self._has_run = True
        account_task = asyncio.create_task(self._wait_for_account(ipc))
        try:
            # A task ends if an answer took too long. All tasks are then restarted together.
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in (*tasks, account_task):
                task.cancel()
            results = await asyncio.gather(*tasks, account_task, return_exceptions=True)
        for result in results:
            if isinstance(result, Exception):
                raise result

    async def _wait_for_account(self, rpc: IpcRpc) -> None:
        """Reports the account as open once geth lists it, as geth then can use the signer. Waits for CometBFT first:
        before it works, a node is not in sync even if it receives blocks, as these are old."""
        await self._progress.is_known.wait()
        if self._record.public:  # public nodes have no open account
            self._report.on_account_unlocked()
            return
        own = self._record.identity.account.lower()
        while rpc.is_open:
            accounts = await rpc.call("eth_accounts")
            with expecting("geth: eth_accounts"):
                if own in {account.lower() for account in accounts}:
                    self._report.on_account_unlocked()
                    return
            await asyncio.sleep(_ACCOUNT_POLL)

    async def _follow_seats(self, rpc: IpcRpc) -> None:
        """Reads the validators after each new block, but at most every `_SEATS_PAUSE` seconds."""
        while rpc.is_open:
            head = self._report.head
            with contextlib.suppress(RpcError), expecting("the contract of validators"):  # geth still fetches the state
                seats = read_validators(await _read(rpc, validators_call()))
                if head == self._report.head:  # else it is not known at which block they were read
                    self._report.on_seats({seat.account.lower(): seat.key.hex() for seat in seats})
            if head == self._report.head:
                await self._report.wait_for_head(_POOL_POLL)
            await asyncio.sleep(_SEATS_PAUSE)

    async def _publish_pool_size(self, rpc: IpcRpc) -> None:
        while rpc.is_open:
            status = await rpc.call("txpool_status")
            with expecting("geth: txpool_status"):
                counts = {name: int(status[name], 16) for name in ("pending", "queued")}
            self._report.publish("pooled_transactions", counts)
            await asyncio.sleep(_POOL_POLL)


async def publish_private_state(socket: Path, report: ClientEvents) -> None:
    """Publishes the block up to which the node has run private transactions, and the private contracts that are stopped
    because a party has another state. `socket` is that of the JSON-RPC server, which may still be starting."""
    while True:
        with contextlib.suppress(RpcError):
            rpc = await IpcRpc.connect(socket, where="the JSON-RPC server")
            try:
                while True:
                    status = await rpc.call("quorumkit_privateStatus")
                    with expecting("quorumkit_privateStatus"):
                        report.publish("private_block", int(status["block"]))
                        report.publish("private_contracts", int(status["contracts"]))
                        stopped = {each["contract"]: each for each in status["stopped"] or ()}
                        report.publish(STOPPED_CONTRACTS, {name: each["block"] for name, each in stopped.items()})
                        report.publish(OTHER_PARTIES, {name: each["party"] for name, each in stopped.items()})
                        report.publish("private_problem", status.get("problem") or None)
                        is_current = _publish_recovery(status, report) and not status.get("syncing")
                        report.publish(PRIVATE_SYNCING, _private_progress(status))
                    with contextlib.suppress(TimeoutError):
                        async with asyncio.timeout(_PRIVATE_POLL if is_current else _RECOVERY_POLL):
                            await rpc.closed()
            except RpcError:
                if not rpc.is_open:  # the server has ended, and the next one syncs first
                    report.publish(PRIVATE_SYNCING, _OPENING)
            finally:
                await rpc.close()
        await asyncio.sleep(_RECOVERY_POLL)


def _private_progress(status: Mapping[str, Any]) -> str | None:
    """Describes what a node does until it knows all its private contracts. The health port shows this text to others,
    so it names no contract and no party."""
    if not status.get("syncing"):
        return None
    if status["block"] < status["head"]:
        return f"running private transactions: block {status['block']:,} of {status['head']:,}"
    return "fetching private transactions from the other members"


def _publish_recovery(status: Mapping[str, Any], report: ClientEvents) -> bool:
    """Publishes whether the node may lack private transactions. Returns whether it has them all."""
    behind, not_compared = status.get("behind") or (), status.get("notCompared") or ()
    report.publish(CATCHING_UP, len(behind))
    report.publish(NOT_COMPARED, len(not_compared))
    names = ", ".join(each.get("name") or each["party"] or "any member" for each in not_compared)
    lacking = ", ".join(each.get("name") or each["party"] for each in not_compared if each.get("mayLack"))
    effect = lacking and f"; contracts with {lacking} cannot be read, as this node may have missed their transactions"
    report.publish(COMPARISON_PROBLEM, f"{names} ({not_compared[0]['reason']}){effect}" if not_compared else None)
    return not behind and not not_compared


class _Peers:
    """Counts the peers of both programs. The node reports the smaller number."""

    def __init__(self, report: ClientEvents) -> None:
        self._report = report
        self._counts = {GETH: 0, COMETBFT: 0}

    def see(self, layer: str, count: int) -> None:
        self._counts[layer] = count
        self._report.publish("layer_peers", dict(self._counts))
        self._report.on_peers(min(self._counts.values()))


class _Heads:
    """Passes new heads on to the report, with the time between them."""

    def __init__(self, report: ClientEvents, progress: Progress) -> None:
        self._report = report
        self._progress = progress
        self._last: float | None = None

    def on_first_head(self, number: int, block_hash: str) -> None:
        self._report.on_first_head(number, block_hash)

    def on_head(self, number: int, block_hash: str) -> None:
        now = time.monotonic()
        if self._last is not None:
            self._report.publish("block_interval_seconds", round(now - self._last, 3))
        self._last = now
        self._report.on_head(number, block_hash)
        self._progress.head_came()


# Keeps geth's price suggestion at 0 if gas is free (see `engine`).


_PRICE_POLL = 15.0
"""Interval for checking the suggested price, in seconds."""
_MINED_TIMEOUT = 1.5  # seconds


async def keep_gas_price_zero(rpc: IpcRpc, directory: Path, record: NodeRecord) -> None:
    """Keeps geth from suggesting a price until the connection is closed. If geth suggests one, sends a free transaction
    from a new account, or with account permissions from the node's: once it is in a block, geth adjusts its suggestion.

    If all users pay for gas anyway, such a transaction is sent from time to time.
    """
    while rpc.is_open:
        tip = await rpc.call("eth_maxPriorityFeePerGas")
        with expecting("geth: eth_maxPriorityFeePerGas"):
            suggested = int(tip, 16)
        if suggested:
            await _send_free_transaction(rpc, directory, record)
        await asyncio.sleep(_MINED_TIMEOUT if suggested else _PRICE_POLL)


async def _send_free_transaction(rpc: IpcRpc, directory: Path, record: NodeRecord) -> None:
    # This fails if the pool is full, the miner's price is not set yet, or blocks have a base fee since a block was too
    # full.
    with contextlib.suppress(RpcError):
        own = record.identity.account.lower()
        roles = await read_roles(rpc, rules_contract.address(record.chain_id), [own], "latest")
        if roles is None:
            key = AccountKey.fresh()
            transfer = Transaction(record.chain_id, 0, TRANSFER_GAS, key.address, 0, b"", gas_price=0)
            await send_signed(directory, record, sign(transfer, key).raw)
        elif roles[own] & (SEND | DEPLOY) and not record.public and not await _has_pending(rpc, own):
            call = {"from": own, "to": own, "gas": hex(TRANSFER_GAS), "data": "0x"}
            await send_as_node(rpc, directory, record, call, free=True)


async def _has_pending(rpc: IpcRpc, account: str) -> bool:
    return any((await rpc.call("txpool_contentFrom", account)).values())


# Reads the state after a block, from a geth with `state.scheme=path` that may lack preimages.


_ZERO_ADDRESS = "0x" + "00" * 20
_ROWS_PER_REQUEST = 1024  # slots (internal/ethapi/api.go, maxGetStorageSlots)

_RING_BUFFERS = {
    "0x000f3df6d732807ef1319fb7b8bb8522d0beac02": 2 * 8191,  # EIP-4788
    "0x0000f90827f1c53a10cb7a02335b175320002935": 8191,  # EIP-2935
}
"""Contracts that every block changes, with their number of storage slots, which start at 0."""


class BftState(GethState):
    """Reads the state of a running geth. The client lacks preimages if it was killed before it wrote them, or if it got
    its state from a peer."""

    _rpc: IpcRpc

    async def next_block(self, block: Mapping[str, Any]) -> str | None:
        """Returns a block that starts with the state after `block`. At the head, builds and executes an empty block,
        which changes only the contracts that every block changes. That block never becomes part of the chain, like a
        proposal without votes."""
        geth = Geth(self._rpc)
        with expecting(f"{self._record.name}: eth_getBlockByNumber"):
            if (await geth.head()).hash != block["hash"]:
                return await super().next_block(block)
            root = beacon_root(0)
            attributes = {
                "timestamp": hex(int(block["timestamp"], 16) + 1),
                "prevRandao": block["hash"],
                "suggestedFeeRecipient": _ZERO_ADDRESS,
                "withdrawals": [],
                BEACON_ROOT: root,
                SLOT: "0x0",  # geth ignores it before Amsterdam
            }
        envelope = await geth.build_now(block["hash"], attributes, [])
        if envelope is None:
            return await super().next_block(block)
        fields = envelope["executionPayload"] | {BEACON_ROOT: root}
        payload = Payload(fields, tuple(envelope.get("executionRequests") or ()))
        verdict = await geth.execute(payload)
        return payload.hash if verdict.valid else await super().next_block(block)

    async def remembered_slots(self, block: str, account: str, address: str | None) -> dict[str, int]:
        """Returns the storage of one account. Adds slots with well-known keys."""
        found = await super().remembered_slots(block, account, address)
        keys = [f"0x{key:064x}" for key in range(_RING_BUFFERS.get(address or "", 0))]
        missing = [key for key in keys if key not in found]
        for first in range(0, len(missing), _ROWS_PER_REQUEST):
            some = missing[first : first + _ROWS_PER_REQUEST]
            answer = await self._rpc.call("eth_getStorageValues", {address: some}, {"blockHash": block})
            with expecting(f"{self._record.name}: eth_getStorageValues"):
                found |= {key: int(value, 16) for key, value in zip(some, answer[address], strict=True)}
        return {key: value for key, value in found.items() if value}


# Reads the validators of a running node and casts its votes: uses the validator contract through geth, and block
# signatures through CometBFT.


_GAS, _GAS_PER_VALIDATOR = 1_500_000, 50_000
"""Gas for a vote that also makes the change, and the contract's `GAS_EACH` per validator. The contract's own `GAS` is
too low for Amsterdam, where each of up to nine new storage slots costs 110,000."""


_CONCURRENCY = 16
"""Maximum number of concurrent requests to CometBFT; each has its own connection."""

_REFUSALS = {
    "NotAValidator": "the node is not a validator, so it has no vote",
    "KeyInUse": "another validator has that node's key",
    "TooFewValidators": "the last validator stays, and 4 or more cannot become fewer than 4: add another first",
    "TooManyValidators": "the maximum number of validators is reached",
    "TooManyVotes": "the node has 16 pending votes, which is the maximum",
}
"""Messages for the contract's errors."""


async def validators_of(rpc: Rpc, directory: Path, *, blocks: int) -> ValidatorSet:
    """Returns the validators and pending votes. See `Driver.validators`."""
    seats, votes, needed, head = await asyncio.gather(
        _read(rpc, validators_call()),
        _read(rpc, votes_call()),
        _read(rpc, threshold_call()),
        rpc.call("eth_blockNumber"),
    )
    with expecting("the contract of validators"):
        current, pending = read_validators(seats), read_votes(votes)
        threshold = read_number(needed)
    since, made, signed, checked = {}, Counter[str](), Counter[str](), 0
    if blocks:
        since = await _since(rpc, directory, current)
        made, signed, checked = await _who_signed(CometRpc(directory / RPC_SOCKET), blocks)
    keys = {seat.account.lower(): seat.key.hex() for seat in current}
    names = {account: validator_address(key) for account, key in keys.items()}
    return ValidatorSet(
        block=quantity(head, "eth_blockNumber", "geth"),
        validators=tuple(
            Validator(account, since.get(account), made[name], signed[name] if blocks else None, keys[account])
            for account, name in names.items()
        ),
        votes=tuple(
            Vote(vote.voter.lower(), vote.account.lower(), vote.key != NO_KEY, vote.key.hex()) for vote in pending
        ),
        needed=threshold,
        blocks=checked,
        key_name=VALIDATOR,
    )


async def propose(
    rpc: Rpc, directory: Path, record: NodeRecord, candidate: str, keys: Mapping[str, str], *, admits: bool | None
) -> None:
    """Casts or withdraws a vote, with a transaction from the node's own account. See `Driver.propose`."""
    if record.public:
        raise NodeError(f"{record.name}: the node's JSON-RPC is public, so its account is locked and cannot vote")
    own = record.identity.account
    # Includes the pending block, to withdraw a vote that is not in a block yet.
    block = "pending" if admits is None else "latest"
    with expecting("the contract of validators"):
        current = read_validators(await _read(rpc, validators_call(), block))
        votes = read_votes(await _read(rpc, votes_call(), block))
    seats = {seat.account.lower(): seat.key for seat in current}
    if admits is None:
        if not any((vote.voter.lower(), vote.account.lower()) == (own.lower(), candidate.lower()) for vote in votes):
            return
        data = withdraw_call(candidate)
    else:
        if admits and VALIDATOR not in keys:
            raise NodeError(f"{candidate}: the validator key is unknown, and is needed to admit a validator")
        key = bytes.fromhex(keys[VALIDATOR]) if admits else NO_KEY
        if seats.get(candidate.lower(), NO_KEY) == key:
            return
        data = vote_call(candidate, key)
    call = {"from": own, "to": ADDRESS, "data": data, "gas": hex(_GAS + _GAS_PER_VALIDATOR * len(seats))}
    try:
        await rpc.call("eth_call", call, block)
    except RpcError as error:
        if reason := error.data and refusal_reason(error.data):
            raise NodeError(
                f"{record.name}: {_REFUSALS.get(reason, f'the contract rejected the vote: {reason}')}"
            ) from None
        raise
    await send_as_node(rpc, directory, record, call)


async def _read(rpc: Rpc, data: str, block: str = "latest") -> str:
    return str(await rpc.call("eth_call", {"to": ADDRESS, "data": data}, block))


async def _since(rpc: Rpc, directory: Path, current: list[Seat]) -> dict[str, int]:
    """Returns the block of each validator's last change, by account. Empty if the client does not have the logs of all
    blocks."""
    updates = {"fromBlock": "0x0", "toBlock": "latest", "address": ADDRESS, "topics": [UPDATE_TOPIC]}
    since = {seat.account.lower(): 0 for seat in current}
    try:
        async with contextlib.AsyncExitStack() as connections:
            with contextlib.suppress(RpcError):  # the JSON-RPC server has the log index; geth would read all blocks
                server = await IpcRpc.connect(directory / GethEngine.ipc, where="the JSON-RPC server")
                rpc = await connections.enter_async_context(server)
            logs = await rpc.call("eth_getLogs", updates)
    except RpcError:
        return {}
    with expecting("geth: eth_getLogs"):
        for log in logs:
            account = "0x" + log["topics"][1][-40:].lower()
            if account in since and int(log["data"], 16):
                since[account] = int(log["blockNumber"], 16)
    return since


async def _who_signed(comet: CometRpc, blocks: int) -> tuple[Counter[str], Counter[str], int]:
    """Returns how many of the latest blocks each validator proposed, how many it signed, both by CometBFT address, and
    the number of blocks that were checked."""
    made, signed = Counter[str](), Counter[str]()
    limit = asyncio.Semaphore(_CONCURRENCY)

    async def commit(height: int) -> Any:
        async with limit:
            return await comet.call("commit", height=str(height))

    status, checked = await comet.status(), 0
    first = max(status.oldest, 1, status.height - blocks + 1)
    for answer in asyncio.as_completed([commit(height) for height in range(first, status.height + 1)]):
        # The oldest block may have been deleted meanwhile.
        with contextlib.suppress(RpcError), expecting("CometBFT: commit"):
            header = (await answer)["signed_header"]
            made[header["header"]["proposer_address"]] += 1
            signed.update(
                one["validator_address"]
                for one in header["commit"]["signatures"]
                if one["block_id_flag"] == FLAG_COMMIT
            )
            checked += 1
    return made, signed, checked
