"""Runs the bridge of one node, which connects CometBFT and geth."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Set
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.engines.bft.bridge.abci_server import Server
from quorumkit.engines.bft.bridge.application import Application, BlockSettings, instant
from quorumkit.engines.bft.bridge.engine_api import NewStartError
from quorumkit.engines.bft.bridge.execution import Execution
from quorumkit.engines.bft.bridge.fork_schedule import ForkSchedule, PeerTimes, no_peer_times
from quorumkit.engines.bft.bridge.grant import Grant
from quorumkit.engines.bft.bridge.idling import Idling
from quorumkit.engines.bft.bridge.mempool import Mempool, Relay, RelaySettings, WakeUp, first_transaction
from quorumkit.engines.bft.bridge.metrics import BridgeMetrics
from quorumkit.engines.bft.bridge.patience import configured_timeout
from quorumkit.engines.bft.bridge.permissions import Permissions
from quorumkit.engines.bft.bridge.pool_content import follow_senders
from quorumkit.engines.bft.bridge.proposal import decode_proposal
from quorumkit.engines.bft.bridge.recovery import CometBlockStore, discard_unexecuted_blocks, fetch_before_recovery
from quorumkit.engines.bft.bridge.signatures import Signatures
from quorumkit.engines.bft.bridge.state_sync import (
    NO_STATE_SYNC,
    STATE_NEEDED,
    STATE_SYNC_BEGUN,
    Newer,
    Snapshots,
    no_newer,
    uses_state_sync,
)
from quorumkit.engines.bft.bridge.waiting import WaitingTransactions
from quorumkit.engines.bft.bridge.watchdog import watch_steps
from quorumkit.engines.bft.cometbft import CometRpc
from quorumkit.engines.bft.committed import COMMITTED_FILE, read_committed
from quorumkit.engines.bft.fork_time import has_amsterdam
from quorumkit.engines.bft.keys import VALIDATOR_KEY, has_signed
from quorumkit.engines.bft.paths import ABCI_SOCKET, GETH_IPC, RPC_SOCKET
from quorumkit.engines.bft.recovered_chain import pending_recovery, recovery_to_fetch, start_height
from quorumkit.engines.geth_common.engine import GethEngine
from quorumkit.errors import QuorumkitError
from quorumkit.model.device_key import device_key
from quorumkit.model.recovery import Recovery
from quorumkit.util.reporting import LogFunction
from quorumkit.util.tasks import background_tasks, run_until_first_exit, until

if TYPE_CHECKING:
    from quorumkit.engines.process_spec import TaskContext


_LONG_REPLAY = 200
"""Number of blocks to replay from which the status shows the replay. A killed geth loses fewer blocks, and CometBFT
replays fewer within seconds."""
_STATE_SYNC_TIMEOUT = 90.0
"""Time limit in seconds. CometBFT searches for snapshots for 5 s, and allows up to 30 s to verify each one."""


@dataclass(frozen=True)
class BridgeSettings:
    """Settings of a node's bridge."""

    directory: Path
    """The node's directory, which contains all sockets."""
    period: float
    """Time between blocks in seconds, at least 1; 0 if blocks are created on demand, as soon as possible."""
    empty_blocks: bool
    """Whether to create blocks without transactions."""
    fee_recipient: str
    """Recipient of the fees in blocks that this node proposes."""
    pruned: bool
    """Whether CometBFT drops old blocks."""
    members: Callable[[], Set[str]]
    """CometBFT ids of the nodes that may connect."""
    free_gas: bool = True
    """Whether geth accepts transactions that pay nothing."""
    chain_id: int = 1337
    """Determines the address of the rules contract."""
    newer: Newer = no_newer
    """Returns new blocks, for a node that fetches the state of a block from its peers."""
    has_amsterdam: bool = True
    """Whether geth can follow that fork."""
    peer_fork_times: PeerTimes = no_peer_times
    empty_block_period: int = 0
    """Seconds between blocks without transactions, unless the validators have voted for another time."""
    relay: RelaySettings = field(default_factory=RelaySettings)
    names: Callable[[], Mapping[str, str]] = dict
    """Names of the nodes, by validator address."""


async def run_bridge(
    settings: BridgeSettings,
    *,
    log: LogFunction,
    ready: Callable[[], None],
    publish: Callable[[str, Any], None] = lambda name, value: None,
    application: type[Application] = Application,
) -> None:
    """Serves CometBFT until it is cancelled, and calls `ready` once CometBFT may connect. Tests pass another
    `application` that misbehaves.

    Raises:
        QuorumkitError: the node cannot continue; its processes must be restarted.
    """
    directory = settings.directory
    if settings.period < 1 and (settings.period or settings.empty_blocks):
        raise QuorumkitError(
            f"consensus.period: {settings.period} s; must be at least 1, as block timestamps are whole seconds"
        )
    permissions = Permissions(settings.chain_id)
    forks = ForkSchedule(
        directory,
        chain_id=settings.chain_id,
        account=settings.fee_recipient,
        log=log,
        is_supported=settings.has_amsterdam,
        peer_times=settings.peer_fork_times,
    )
    execution = Execution(
        directory / GETH_IPC,
        store=CometBlockStore(directory / RPC_SOCKET, decode_proposal),
        remembered=directory / COMMITTED_FILE,
        log=log,
        free_gas=settings.free_gas,
        newer=settings.newer,
        period=settings.period,
        permissions=permissions,
        forks=forks,
        grant=Grant(directory, settings.chain_id),
        start_height=start_height(directory),
    )
    mempool = Mempool(directory / RPC_SOCKET)
    idling = Idling(
        directory, chain_id=settings.chain_id, period=settings.period, configured=settings.empty_block_period
    )
    relay = Relay(
        directory / GethEngine.ipc,
        put=mempool.put,
        transaction=partial(first_transaction, directory / GETH_IPC, execution.pending),
        now=lambda: instant().steady,
        settings=settings.relay,
    )
    waiting = WaitingTransactions(count=execution.pending, listed=execution.list_pending, now=lambda: instant().steady)
    due_transaction = partial(first_transaction, directory / GETH_IPC, waiting.due)
    wake_up = WakeUp(
        pending=partial(idling.wanted, waiting.due) if settings.empty_blocks else waiting.due,
        put=mempool.put,
        transaction=partial(idling.wait, due_transaction) if settings.empty_blocks else due_transaction,
    )

    def on_metrics(metrics: BridgeMetrics) -> None:
        wake_up.decided(metrics.height)
        relay.decided(
            metrics.height,
            released=metrics.released,
            is_full=execution.last_block_was_full,
            block_gas=execution.block_gas,
        )
        for name, value in metrics.as_mapping().items():
            publish(name, value)

    server: Server | None = None
    async with background_tasks(relay.run(), follow_senders(directory / GETH_IPC, permissions)):
        try:
            last = read_committed(directory / COMMITTED_FILE)
            head = await execution.start()
            if not uses_state_sync(directory) and await execution.lacks_state():
                (directory / STATE_NEEDED).touch()
                raise NewStartError("geth was interrupted while it fetched a state: restarting the node to fetch one")
            if uses_state_sync(directory):
                await discard_unexecuted_blocks(directory)
                await forks.ask_peers(await execution.newest())
            if last is not None and last.height > head.height + _LONG_REPLAY:
                # Shown until CometBFT answers, which is after the replay.
                publish(
                    "waits_for", f"geth is importing the blocks up to height {last.height} again, from CometBFT's store"
                )
            await idling.read_vote(head.hash)
            answers = application(
                execution,
                BlockSettings(
                    settings.period,
                    settings.empty_blocks,
                    settings.free_gas,
                    start_height(directory),
                    configured_timeout(directory),
                ),
                fee_recipient=settings.fee_recipient,
                pruned=settings.pruned,
                members=settings.members,
                log=log,
                on_metrics=on_metrics,
                on_commit=waiting.decided,
                on_decided=Signatures(directory, settings.names, publish, log).see,
                accept_entry=relay.accept,
                request_transactions=relay.request,
                has_signed=partial(has_signed, directory),
                signature_seconds=key.usual_seconds if (key := device_key(directory / VALIDATOR_KEY)) else lambda: 0.0,
                idling=idling,
            )
            if (block := await execution.provable()) is not None:
                answers.snapshots.note(block)
            server = Server(answers.handlers, log=log)
            await server.listen(directory / ABCI_SOCKET)
            ready()
            comet = CometRpc(directory / RPC_SOCKET)
            other_tasks = [wake_up.run(), watch_steps(comet, period=settings.period, is_working=answers.has_worked)]
            if uses_state_sync(directory):
                other_tasks.append(state_sync_begins(answers.snapshots, directory))
                other_tasks.append(forks.follow_peers(execution.newest, until=answers.snapshots.is_applied))
            if pending := pending_recovery(directory):
                other_tasks.append(restart_for_recovery(execution, pending))
            await run_until_first_exit(server.wait(), forks.restart_in_turn(), *other_tasks)
        finally:
            if server is not None:
                await server.close()
            await execution.close()


async def restart_for_recovery(execution: Execution, recovery: Recovery) -> None:
    """Waits until CometBFT has sent a killed geth the blocks before a recovery again.

    Raises:
        NewStartError: always, so that the next start adds the recovery block.
    """
    await until(lambda: asyncio.sleep(0, execution.head.hash == recovery.block_hash))
    raise NewStartError(f"geth has block {recovery.block} again: restarting the node to add the recovery block")


async def state_sync_begins(snapshots: Snapshots, directory: Path, *, timeout: float = _STATE_SYNC_TIMEOUT) -> None:
    """Watches state sync, and never returns. CometBFT would search for a snapshot forever, and accept no single blocks
    meanwhile.

    Raises:
        NewStartError: CometBFT found no snapshot within `timeout` seconds. The next start does not use state sync, if
            possible.
    """
    begun = directory / STATE_SYNC_BEGUN
    try:
        async with asyncio.timeout(timeout):
            await snapshots.is_accepted.wait()
    except TimeoutError:
        if not begun.exists():
            (directory / NO_STATE_SYNC).touch()
        raise NewStartError(f"state sync found no snapshot within {timeout:.0f} s: restarting the node") from None
    begun.touch()
    await snapshots.is_applied.wait()
    begun.unlink(missing_ok=True)
    await asyncio.Event().wait()


# Starts the bridge as a task of the node program.


async def serve(context: TaskContext) -> None:
    """Runs the bridge of the node in `context` until it is cancelled.

    Raises:
        QuorumkitError: the node cannot continue; its processes must be restarted.
    """
    from quorumkit.engines.bft.light.light_client import newer_blocks, peer_heights
    from quorumkit.engines.bft.peers import names_of, peer_names_of

    record = context.record()
    if recovery := recovery_to_fetch(context.directory):
        context.publish(
            "waits_for", f"geth is fetching the blocks up to {recovery.block}, after which the chain was recovered"
        )
        await fetch_before_recovery(context.directory / GETH_IPC, recovery)

    async def peer_fork_times() -> list[int]:
        return [each.fork_time for each in (await peer_heights(context.directory, context.record())).values()]

    settings = BridgeSettings(
        directory=context.directory,
        period=record.consensus.period,
        empty_blocks=not record.consensus.blocks_on_demand,
        fee_recipient=record.identity.account,
        pruned=record.engine.state != "archive",
        members=lambda: peer_names_of(context.record()).keys(),
        names=lambda: names_of(context.record()),
        free_gas=record.free_gas,
        chain_id=record.chain_id,
        newer=newer_blocks(context.directory, record),
        has_amsterdam=has_amsterdam(record.engine.version),
        peer_fork_times=peer_fork_times,
        empty_block_period=record.consensus.empty_block_period,
    )
    await run_bridge(settings, log=context.log, ready=context.ready, publish=context.publish)
