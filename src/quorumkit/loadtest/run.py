"""Runs a load test from funding to the last block."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from quorumkit.errors import NodeError, RpcError, UsageError
from quorumkit.ethereum.accounts import FUNDING_GAS, TRANSFER_GAS, AccountKey, contract_address
from quorumkit.ethereum.contracts import storage_contract, token_contract
from quorumkit.ethereum.rpc import HttpRpc, Rpc, final_block
from quorumkit.ethereum.transaction_status import drop_reason
from quorumkit.loadtest.report import Generator, Names, Report, at, build_report
from quorumkit.loadtest.send import CALL_GAS, Blocks, Load, SenderDelay, Senders, Sending, SentTransaction
from quorumkit.model.directory import not_running
from quorumkit.model.network import Network
from quorumkit.operations.governance.permissions import temporary_roles
from quorumkit.operations.network import connect_as_user
from quorumkit.operations.senders import DEPLOY_GAS, find_payer, wait_for_balance
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import Progress
from quorumkit.util.tasks import background_tasks

_DEPLOY_GAS = 1_500_000
_HOLDER_GAS = 30_000
"""Additional gas for each account that gets tokens."""
_AMSTERDAM_FACTOR = 5
"""Factor on both amounts from the Amsterdam fork on, which raises the price of new code and storage."""
_FIRST_VALUE = 2**255
"""Value of a new `storage`. With 0 the first call would pay for a new slot, and need more gas than the others."""
_PRICE_MARGIN = 3
"""Factor on the gas price, as the base fee rises while blocks are full."""
_PREPARATION = 60.0  # seconds without progress


@dataclass(frozen=True)
class LoadTestResult:
    """Result of a load test."""

    report: Report
    transactions: Sequence[SentTransaction]
    """All sent transactions, with hashes and times."""


async def apply_load(
    network: OpenNetwork,
    load: Load,
    progress: Progress,
    stop: asyncio.Event | None = None,
) -> LoadTestResult:
    """Runs a load test. Returns when all transactions are in blocks, or the rest counts as lost. `stop` ends the
    sending early.

    New accounts send the transactions. If gas is not free, a node's account pays for it.

    Raises:
        NotRunningError: the network does not run.
        UsageError: there is no such node, or the network does not support private transactions.
        RpcError, NodeError: a node cannot be reached or belongs to another network, or no account can pay for gas.
    """
    if not await network.is_running():
        raise not_running(network.directory, network.spec.name)
    if load.kind == "private":
        _check_private(network.plan)
    stop = stop or asyncio.Event()
    chosen = [network.node(name) for name in load.to] or list(network.plan.nodes)
    async with contextlib.AsyncExitStack() as connections:
        progress("connecting")
        to = {}
        for node in dict.fromkeys(chosen):
            to[node.name] = await connections.enter_async_context(await connect_as_user(network, node))
        nodes = Nodes(to, [partial(network.connect, node) for node in dict.fromkeys([*chosen, *network.plan.nodes])])
        keys = [AccountKey.fresh() for _ in range(min(load.accounts, load.total))]
        await connections.enter_async_context(temporary_roles(network, [key.account for key in keys], progress))
        work = await _prepared(network, nodes, load, keys, progress, stop)
        async with await network.connect(chosen[0]) as rpc:
            nodes.finality = await final_block(rpc) is not None
        done = await run(
            nodes,
            work,
            progress,
            what=WHAT[load.kind],
            total=load.total,
            timeout=load.timeout,
            stop=stop,
        )
        lost = await why_lost(nodes, done.transactions)
    spec = network.spec
    names = Names(spec.name, f"{spec.engine.kind} {spec.engine.version}", spec.consensus.kind)
    report = build_report(
        names, load, done.transactions, lost, done.generator, finality=nodes.finality, interrupted=stop.is_set()
    )
    return LoadTestResult(report, done.transactions)


def _check_private(network: Network) -> None:
    if network.spec.transaction_manager is None:
        raise UsageError(
            f"--kind private: {network.spec.name} has no private transactions",
            hint="create a network with --private; here --kind storage does the same in public",
        )
    if len(network.nodes) < 2:
        raise UsageError("--kind private: private transactions need two nodes, and there is one")


WHAT = {
    "transfer": "transfers",
    "storage": "calls of `storage`",
    "erc20": "token transfers",
    "private": "private calls",
}
"""Description of the transactions, by kind."""


async def _prepared(
    network: OpenNetwork, nodes: Nodes, load: Load, keys: list[AccountKey], progress: Progress, stop: asyncio.Event
) -> Iterator[SentTransaction]:
    """Prepares accounts and contract, and returns the transactions of the load.

    From 1.15 on, geth's pool accepts only one transaction at a time from an account that is not on the chain yet. So
    each account first sends one transaction, or receives ether.
    """
    first = next(iter(nodes.to.values()))
    price = int(await first.call("eth_gasPrice"), 16) * _PRICE_MARGIN
    if network.spec.gas_is_free:
        price = 0
    parties = _parties(network.plan)
    senders = Senders(network.spec.chain_id, price, keys, parties=[parties[name] for name in nodes.to])
    deploy_gas = _DEPLOY_GAS + _HOLDER_GAS * len(keys)
    if "slotNumber" in await first.call("eth_getBlockByNumber", "latest", False):
        deploy_gas *= _AMSTERDAM_FACTOR
    if price:
        each = -(-load.total // len(keys)) * CALL_GAS[load.kind] + deploy_gas
        await _fund(network, [key.account for key in keys], each * price, progress)
    contract = bytes.fromhex(contract_address(keys[0].account, 0)[2:])
    introduced = await run(
        nodes,
        _introductions(senders, load, deploy_gas),
        progress,
        what="the first transaction of each account",
        total=len(keys),
        timeout=_PREPARATION,
        stop=stop,
    )
    if stop.is_set():
        return iter(())
    if lost := await why_lost(nodes, introduced.transactions):
        reason = ", ".join(f"{reason}: {count}" for reason, count in lost.items())
        raise NodeError(f"the sending accounts could not be prepared: {reason}")
    await reach(nodes, int(await first.call("eth_blockNumber"), 16), _PREPARATION)
    return senders.work(load, contract)


def _parties(network: Network) -> dict[str, str]:
    """Returns the public key of the next node's transaction manager, by node."""
    keys = [node.identity.tm_key or "" for node in network.nodes]
    return {node.name: keys[(place + 1) % len(keys)] for place, node in enumerate(network.nodes)}


def _introductions(senders: Senders, load: Load, deploy_gas: int) -> Iterator[SentTransaction]:
    accounts = [key.address for key in senders.keys]
    storage = storage_contract().deploy_data(_FIRST_VALUE)
    for place, account in enumerate(accounts):
        if load.kind == "private":
            yield senders.private(place, b"", bytes.fromhex(storage[2:]), DEPLOY_GAS)
        elif place or load.kind == "transfer":
            yield senders.signed(place, account, b"", TRANSFER_GAS)
        else:
            code = storage if load.kind == "storage" else token_contract(accounts)
            yield senders.signed(place, b"", bytes.fromhex(code[2:]), deploy_gas)


async def _fund(network: OpenNetwork, accounts: Sequence[str], wei: int, progress: Progress) -> None:
    """Sends ether for gas from a node's account to each account.

    Raises:
        NodeError: no node's account has enough ether.
    """
    async with network.connections() as found:
        rpcs, total = found.answers, wei * len(accounts)
        payer = await find_payer(rpcs, total, idle=True) or await find_payer(rpcs, total)
        if payer is None:
            raise NodeError(
                "no node's account can pay the gas of so many transactions",
                hint="send fewer, or create networks with genesis.free_gas",
            )
        for place, account in enumerate(accounts):
            progress("funding accounts", place, len(accounts))
            await payer.send(to=account, data="0x", gas=FUNDING_GAS, value=wei)
        await wait_for_balance(next(iter(rpcs.values())), accounts[-1], wei)


# Sends transactions, and waits until they are in blocks or count as lost.


_PROGRESS_INTERVAL = 0.25  # seconds
_SHORT_DELAY = 0.05  # seconds
_AFTER_STOP = 5.0  # seconds without new inclusions after which to give up, once the user has stopped the test
_ASK_AFTER = 2.0  # seconds without new inclusions after which the nodes are asked whether more can come


@dataclass
class Nodes:
    """Nodes of a load test."""

    to: Mapping[str, HttpRpc]
    """Nodes to send to, by name."""
    seen_by: list[Callable[[], Awaitable[Rpc]]]
    """Functions that connect to nodes to read blocks; the first that works is used."""
    finality: bool = False
    """Whether the chain reports final blocks."""


@dataclass
class Run:
    """Sent transactions, and the load of the sender."""

    transactions: list[SentTransaction]
    """All sent transactions, in order."""
    generator: Generator


async def run(
    nodes: Nodes,
    transactions: Iterator[SentTransaction],
    progress: Progress,
    *,
    what: str,
    total: int,
    timeout: float,
    stop: asyncio.Event,
) -> Run:
    """Signs and sends transactions, and waits for their blocks. `what` describes them in progress messages. After
    `stop`, sends no more, and waits for those already sent. `timeout`: see `Load`."""
    sending = Sending(nodes.to, transactions)
    progress(f"signing {what}", 0, total)
    await sending.sign_ahead()
    blocks = Blocks(nodes.seen_by, sending.sent, sending.now, finality=nodes.finality)
    pace = SenderDelay()
    async with background_tasks(blocks.follow(), pace.measure(), _forward(stop, sending.stopping, blocks.changed)):
        await blocks.ready(timeout)
        async with background_tasks(_report_progress(sending, progress, what, total)):
            await sending.run(timeout)
            busy, pace.late = pace.late, []
            await _all_there(nodes, sending, blocks, timeout)
    late = at(sorted(busy), 0.95) if busy else 0.0
    return Run(list(sending.sent.values()), Generator(round(pace.cpu, 3), round(late, 4)))


async def _report_progress(sending: Sending, progress: Progress, what: str, total: int) -> None:
    while True:
        there = sum(one.included is not None for one in sending.sent.values())
        if sending.stopping.is_set():
            progress("stopped; waiting for sent transactions", there, len(sending.sent))
        else:
            progress(f"sending {what}: {there} in blocks", len(sending.sent), total)
        await asyncio.sleep(_PROGRESS_INTERVAL)


async def _all_there(nodes: Nodes, sending: Sending, blocks: Blocks, timeout: float) -> None:
    """Waits until all accepted transactions are in (final) blocks, the accounts of the others are blocked, or none has
    been included for `timeout` seconds."""
    missing, since = -1, sending.now()
    while True:
        blocks.changed.clear()
        accepted = (one for one in sending.sent.values() if one.accepted is not None)
        left = [one for one in accepted if (one.final if nodes.finality else one.included) is None]
        if len(left) != missing:
            missing, since = len(left), sending.now()
        waited = sending.now() - since
        bound = min(timeout, _AFTER_STOP) if sending.stopping.is_set() else timeout
        if not left or waited >= bound or (waited >= _ASK_AFTER and await _are_blocked(nodes, sending, left)):
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(min(bound - waited, _ASK_AFTER)):
                await blocks.changed.wait()


async def _are_blocked(nodes: Nodes, sending: Sending, left: Sequence[SentTransaction]) -> bool:
    """Returns whether each of these transactions, or an earlier one of its account, was refused or dropped."""
    firsts: dict[int, SentTransaction] = {}
    for one in sending.sent.values():
        if one.included is None and one.nonce <= firsts.get(one.account, one).nonce:
            firsts[one.account] = one
    if any(one.included is not None for one in left):
        return False
    for first in (firsts[account] for account in {one.account for one in left}):
        if first.accepted is not None and not await drop_reason(nodes.to[first.node], first.hash):
            return False
    return True


async def _forward(stop: asyncio.Event, *others: asyncio.Event) -> None:
    await stop.wait()
    for other in others:
        other.set()


async def why_lost(nodes: Nodes, transactions: list[SentTransaction]) -> dict[str, int]:
    """Counts the transactions that are not in a block, by reason. Asks the nodes that accepted them."""
    reasons: dict[str, int] = {}

    def count(reason: str, number: int = 1) -> None:
        reasons[reason] = reasons.get(reason, 0) + number

    missing: dict[int, list[SentTransaction]] = {}
    for one in transactions:
        if one.included is not None:
            continue
        if one.accepted is None:
            count(one.refused or "no answer before the load was stopped")
        else:
            missing.setdefault(one.account, []).append(one)
    firsts = [min(ones, key=lambda one: one.nonce) for ones in missing.values()]
    for first in firsts:
        behind = len(missing[first.account]) - 1
        try:
            known = await nodes.to[first.node].call("eth_getTransactionByHash", first.hash)
        except RpcError:
            count(f"accepted by {first.node}, which no longer answers")
        else:
            if reason := await drop_reason(nodes.to[first.node], first.hash):
                count(f"accepted by {first.node}, and dropped: {reason}")
            else:
                count(f"still waiting at {first.node}" if known else f"accepted by {first.node}, and dropped")
        if behind:
            count("blocked by an earlier transaction of the account", behind)
    return reasons


async def reach(nodes: Nodes, height: int, timeout: float) -> None:
    """Waits until every node to send to has reached a block.

    Raises:
        NodeError: a node does not reach it in time.
    """
    for name, rpc in nodes.to.items():
        try:
            async with asyncio.timeout(timeout):
                while int(await rpc.call("eth_blockNumber"), 16) < height:  # noqa: ASYNC110
                    await asyncio.sleep(_SHORT_DELAY)
        except TimeoutError:
            raise NodeError(f"{name} has not reached block {height}", hint="see `quorumkit status`") from None
