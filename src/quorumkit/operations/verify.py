"""Proves that a contract written through one node is read on all."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from functools import partial
from typing import Any

from quorumkit.errors import QuorumkitError, RpcError, WaitTimeoutError
from quorumkit.ethereum.contracts import storage_contract
from quorumkit.ethereum.rpc import Rpc, expecting, found_at_head
from quorumkit.ethereum.transaction_status import receipt_or_reason
from quorumkit.model.node_status import NodeStatus
from quorumkit.operations.other_chains import OtherChains, compare_with_others
from quorumkit.operations.senders import DEPLOY_GAS, Sender, choose_sender, first_free, own_account
from quorumkit.platforms.handle import Nodes, ask_each
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.platforms.remote import UrlNodes
from quorumkit.util.reporting import Progress
from quorumkit.util.tasks import background_tasks, retry

VALUE = 42
TIMEOUT = 60.0
_OTHERS_TIMEOUT = 10.0  # seconds for other operators' nodes to get a block


@dataclass
class Verification:
    """Result of the verification; field names are those of `verify --json`."""

    ok: bool = False
    contract: str | None = None
    value: int = VALUE
    reads: dict[str, int | None] = field(default_factory=dict)
    """Each node's answer, by name; None if the node could not be asked."""
    block: int | None = None
    """The height at which all were read."""
    block_hash: str | None = None
    hashes_equal: bool = False
    seconds: float = 0.0
    errors: dict[str, str] = field(default_factory=dict)
    """Reasons why nodes could not be asked, by name."""
    private: PrivateVerification | None = None
    """Of a private contract, where the network has transaction managers."""
    others: OtherChains | None = None
    """Whether other operators' nodes have the block too; None in a directory with all nodes."""

    def to_json(self) -> dict[str, Any]:
        return {name: value for name, value in asdict(self).items() if value or name not in ("private", "others")}


async def verify(
    nodes: Nodes,
    progress: Progress,
    *,
    timeout: float = TIMEOUT,
    starting: bool = False,
    look: str = "its log and its peers",
) -> Verification:
    """Deploys `storage` with the value 42 through the first of `nodes`, and reads it from all at the same block.

    It works beside whatever else the network is used for (see `accounts`). A node that cannot be asked makes the result
    not ok; so does one that answers another value, or has another block at that height. `timeout` is in seconds,
    for each step. With `starting`, nodes that do not serve JSON-RPC yet are waited for. `look` is where a person sees
    why blocks stop.

    Raises:
        RpcError: the first node cannot be reached or refuses the transaction.
        WaitTimeoutError: the transaction did not get into a block in time.
    """
    began = time.monotonic()
    result = Verification(reads=dict.fromkeys(nodes.own))
    first, tm_keys = nodes.own[0], nodes.tm_keys
    async with nodes.connections(wait=timeout if starting else None) as found, contextlib.AsyncExitStack() as stack:
        connections, result.errors = found.answers, found.reasons
        if first not in connections:
            raise RpcError(f"{first}, which is to send the transaction: {result.errors[first]}")
        private: asyncio.Task[PrivateVerification] | None = None
        has_managers = bool(tm_keys) and len(nodes.own) > 1 and not result.errors
        progress("deploying the storage contract")
        async with _bounded(timeout, f"{first}: the transaction", hint=f"blocks may have stopped: see {look}"):
            with expecting(first):
                idle = await first_free(connections) if has_managers else None
                sender = await choose_sender(connections, first)
                deployed = await sender.send(to=None, data=storage_contract().deploy_data(VALUE), gas=DEPLOY_GAS)
                if tm_keys and idle:  # both contracts can be in the same block
                    work = verify_private(connections, tm_keys, VALUE, nodes.always_for, sender=idle)
                    (private,) = await stack.enter_async_context(background_tasks(work))
                await _wait_for_receipt(connections[first], deployed, sender)
        progress("reading it from every node")
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                with expecting(first):
                    await _agree(connections, first, deployed, result)
        result.ok = not result.errors and result.hashes_equal and all(value == VALUE for value in result.reads.values())
        if result.ok and private:
            progress("creating a private contract")
            async with _bounded(timeout, f"{first}: the private transaction", hint=f"see {look}"):
                with expecting(first):
                    result.private = await private
            result.ok = result.private.ok
    result.seconds = round(time.monotonic() - began, 3)
    return result


@contextlib.asynccontextmanager
async def _bounded(seconds: float, what: str, *, hint: str) -> AsyncIterator[None]:
    """Raises:
    WaitTimeoutError: the block took longer.
    """
    try:
        async with asyncio.timeout(seconds):
            yield
    except TimeoutError:
        raise WaitTimeoutError(f"{what} did not get into a block within {seconds:g} s", hint=hint) from None


async def _wait_for_receipt(rpc: Rpc, transaction: str, sender: Sender) -> None:
    """Waits until a transaction is in a block."""

    async def look(_: int) -> Any:
        receipt = await receipt_or_reason(rpc, transaction)
        if receipt is None:
            await sender.send_again()
        return receipt

    receipt = await found_at_head(rpc, look)
    if int(receipt["status"], 16) != 1:
        raise RpcError(f"transaction {transaction} failed in its block")


async def _agree(connections: dict[str, Rpc], first: str, transaction: str, result: Verification) -> None:
    """Fills in the result; returns once all nodes have the same block where the transaction is.

    A chain's newest blocks can still be replaced: after a difference, receipt and hashes are asked again at the next
    head until they agree.
    """

    async def look(_: int) -> bool:
        receipt = await receipt_or_reason(connections[first], transaction)
        if receipt is not None:
            result.contract = receipt["contractAddress"]
            result.block, result.block_hash = int(receipt["blockNumber"], 16), receipt["blockHash"]
            asked = (name for name in connections if name not in result.errors)
            seen = await ask_each(lambda name: _read_into(result, name, connections[name]), asked)
            result.hashes_equal = set(seen.answers.values()) - {None} == {result.block_hash}
        return result.hashes_equal

    await found_at_head(connections[first], look)


async def _read_into(result: Verification, name: str, rpc: Rpc) -> str | None:
    """Notes what a node answers, as soon as it does, so that one that is late costs no other's answer; its block
    hash."""
    assert result.block is not None
    try:
        with expecting(name):
            block_hash, result.reads[name] = await _read(rpc, result.contract, result.block)
    except QuorumkitError as error:
        result.errors[name] = error.message
        return None
    return block_hash


async def _read(rpc: Rpc, contract: str | None, block: int) -> tuple[str, int]:
    """The node's block hash at that height and the contract's value in that very block (EIP-1898), once it is there."""

    async def look(number: int) -> Any:
        # A heavier chain that is shorter can take the block away again.
        return await rpc.call("eth_getBlockByNumber", hex(block), False) if number >= block else None

    found = await found_at_head(rpc, look)
    block_hash = str(found["hash"])
    call = {"to": contract, "data": storage_contract().get_data()}
    value = await rpc.call("eth_call", call, {"blockHash": block_hash})
    return block_hash, int(value, 16) if value != "0x" else 0


async def verify_network(
    network: OpenNetwork, progress: Progress, timeout: float = TIMEOUT, *, starting: bool = False
) -> Verification:
    """Verifies the nodes of a directory. Raises like `verify`, and `NotRunningError` if they do not run."""
    await network.require_running()
    look = "`quorumkit status` and `quorumkit logs NODE`"
    result = await verify(network, progress, timeout=timeout, starting=starting, look=look)
    if result.ok and not network.controls_all:
        await _verify_as_member(network, result, progress, timeout, look)
    return result


async def _verify_as_member(nodes: Nodes, result: Verification, progress: Progress, timeout: float, look: str) -> None:
    """Adds what one member can prove: that the others have decided the same block, and that its own node runs private
    contracts. The contract has no other party, as a test must leave nothing on other organisations' nodes."""
    began = time.monotonic()
    progress("comparing the block with the other members")
    others = result.others = await compare_with_others(nodes, wait=min(timeout, _OTHERS_TIMEOUT))
    if nodes.tm_keys and nodes.spec.is_public(nodes.plan.nodes[0].ordinal):
        others.not_checked.append("private contracts: the node's JSON-RPC is public, so its account is locked")
    elif nodes.tm_keys:
        progress("creating a private contract")
        async with nodes.connections() as clients, _bounded(timeout, "the private transaction", hint=f"see {look}"):
            with expecting(nodes.own[0]):
                result.private = await verify_private(clients.of_all(), nodes.tm_keys, VALUE)
        others.not_checked.append(
            "that other members get private contracts, and only as parties: that needs their nodes"
        )
    result.ok = not others.different and (result.private is None or result.private.ok)
    result.seconds = round(result.seconds + time.monotonic() - began, 3)


async def verify_urls(
    urls: Sequence[str],
    health_urls: Sequence[str],
    progress: Progress,
    timeout: float = TIMEOUT,
    *,
    always_for: Sequence[str] = (),
) -> Verification:
    """Verifies the nodes at URLs, and waits for those that are not up yet. Only with `health_urls` are their TM public
    keys known, which private transactions need. Raises like `UrlNodes` and `verify`."""
    nodes = UrlNodes(urls, health_urls, always_for)
    progress("waiting for the nodes to answer")
    if health_urls and not await nodes.until(lambda statuses: all(each.started for each in statuses), timeout=timeout):
        for name in nodes.own:
            status = nodes.reported.get(name, NodeStatus(name, state="unknown"))
            if (error := nodes.errors.get(name)) or not status.started:
                raise RpcError(f"{name}: its node program does not report it as started: {error or status.state}")
    return await verify(nodes, progress, timeout=timeout, starting=True)


# A private contract is read by its parties, and by nobody else.


_OVERLOOKED_AFTER = 5
_MANAGERS_TIMEOUT = 30.0
"""Seconds that transaction managers have to learn of each other: Tessera asks its peers every 5 s."""
_RETRY_DELAY = 0.3  # seconds between two tries


@dataclass
class PrivateVerification:
    """Result of the verification; field names are those of `verify --json`, under `private`."""

    ok: bool = False
    parties: list[str] = field(default_factory=list)
    reads: dict[str, int | None] = field(default_factory=dict)
    """The contract's answer on each node; None if the node lacks the contract, as all but the parties should."""
    payloads: dict[str, bool] = field(default_factory=dict)
    """Whether a node's transaction manager hands the payload out."""


async def verify_private(
    connections: Mapping[str, Rpc],
    tm_keys: Mapping[str, str],
    value: int,
    always: Sequence[str] = (),
    *,
    sender: str | None = None,
) -> PrivateVerification:
    """Creates a private `storage` that holds `value`, from the node `sender` for the next one, and reads it from all.
    A single node is the only party. Without `sender`, the first node sends whose account has no pending transactions.

    `tm_keys` are the nodes' TM public keys by name; both mappings are in the order of the nodes. `always` are
    nodes that are parties of every private contract.

    Raises:
        RpcError: the first node refuses the transaction, or a node cannot be asked.
    """
    names = list(connections)
    first = sender or await first_free(connections)
    second = names[(names.index(first) + 1) % len(names)]
    result = PrivateVerification(parties=list(dict.fromkeys([first, second, *always])))
    rpc = connections[first]
    account = await own_account(rpc)
    transaction = {
        "from": account,
        "gas": hex(DEPLOY_GAS),
        "data": storage_contract(marked=True).deploy_data(value),
        "privateFrom": tm_keys[first],
        "privateFor": [tm_keys[second]] if second != first else [],
    }
    # The sender's manager may not know the party yet. A refused transaction is stored neither there nor on the chain.
    send = partial(rpc.call, "eth_sendTransaction", transaction, timeout=30)
    hash_ = await retry(send, every=_RETRY_DELAY, timeout=_MANAGERS_TIMEOUT if second != first else 0)
    looks = itertools.count(1)

    async def look(_: int) -> Any:
        receipt = await receipt_or_reason(rpc, hash_)
        if not receipt and next(looks) == _OVERLOOKED_AFTER:
            # GoQuorum's raft minter can overlook a transaction until another one comes: one that is in a block
            # already and still in the pool hides its account's later ones (raft/minter.go, commitTransactions).
            await rpc.call("eth_sendTransaction", {"from": account, "to": account, "gas": hex(DEPLOY_GAS)})
        return receipt

    receipt = await found_at_head(rpc, look)
    # The chain has only the payload's hash; only a party's manager returns the payload.
    payload_hash = (await rpc.call("eth_getTransactionByHash", hash_))["input"]
    block, contract = int(receipt["blockNumber"], 16), receipt["contractAddress"]
    reads = await ask_each(lambda name: _read_private(connections[name], contract, block, payload_hash), connections)
    for name, (read, payload) in reads.of_all().items():
        result.reads[name], result.payloads[name] = read, payload
    result.ok = all(
        (result.reads[name], result.payloads[name]) == ((value, True) if name in result.parties else (None, False))
        for name in connections
    )
    return result


async def _read_private(rpc: Rpc, contract: str, block: int, payload_hash: str) -> tuple[int | None, bool]:
    """Waits for the block. Returns the contract's answer at it, and whether the manager has the payload."""

    async def is_there(number: int) -> bool:
        return number >= block

    await found_at_head(rpc, is_there)
    call = {"to": contract, "data": storage_contract().get_data()}
    read = await rpc.call("eth_call", call, hex(block))
    payload = "0x"
    try:
        payload = await rpc.call("eth_getQuorumPayload", payload_hash)
    except RpcError as error:
        if error.code is None:  # some versions answer with an error where there is none, but silence proves nothing
            raise
    return (None if read == "0x" else int(read, 16)), payload not in ("0x", "", None)
