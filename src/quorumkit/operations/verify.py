"""Proves that a contract written through one node is read on all."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from functools import partial
from typing import Any

from quorumkit.errors import QuorumkitError, RpcError, UsageError, WaitTimeoutError
from quorumkit.ethereum.contracts import storage_contract
from quorumkit.ethereum.rpc import Rpc, connect_patiently, connect_when_up, expecting, found_at_head
from quorumkit.ethereum.transaction_status import receipt_or_reason
from quorumkit.model.directory import not_running
from quorumkit.model.spec import NetworkSpec
from quorumkit.operations.senders import DEPLOY_GAS, Sender, choose_sender, first_free, own_account
from quorumkit.platforms.handle import connect_each
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.platforms.remote import HealthClient
from quorumkit.util.addresses import shown_urls
from quorumkit.util.reporting import Progress
from quorumkit.util.tasks import background_tasks

VALUE = 42
TIMEOUT = 60.0
_CONNECT_DELAY = 0.05  # seconds between two tries to reach a node that is starting


@dataclass
class Verification:
    """What was found; field names are those of `verify --json`."""

    ok: bool = False
    contract: str | None = None
    value: int = VALUE
    reads: dict[str, int | None] = field(default_factory=dict)
    """What each node answered, by name; None where it could not be asked."""
    block: int | None = None
    """The height at which all were read."""
    block_hash: str | None = None
    hashes_equal: bool = False
    seconds: float = 0.0
    errors: dict[str, str] = field(default_factory=dict)
    """Why a node could not be asked, by name."""
    private: PrivateVerification | None = None
    """Of a private contract, where the network has transaction managers."""

    def to_json(self) -> dict[str, Any]:
        value = asdict(self)
        if self.private is None:
            del value["private"]
        return value


Connect = Callable[[], Awaitable[Rpc]]


async def verify(
    nodes: Mapping[str, Connect],
    progress: Progress,
    *,
    timeout: float = TIMEOUT,
    tm_keys: Mapping[str, str] | None = None,
    always: Sequence[str] = (),
    look: str = "its log and its peers",
) -> Verification:
    """Deploys `storage` with the value 42 through the first of `nodes`, and reads it from all at the same block.

    It works beside whatever else the network is used for (see `accounts`). A node that cannot be asked makes the result
    not ok; so does one that answers another value, or has another block at that height. `look` is where a person sees
    why blocks stop.

    Raises:
        RpcError: the first node cannot be reached or refuses the transaction.
        WaitTimeoutError: the transaction did not get into a block in time.
    """
    began = time.monotonic()
    result = Verification(reads=dict.fromkeys(nodes))
    first = next(iter(nodes))
    async with connect_each(lambda name: nodes[name](), nodes) as found, contextlib.AsyncExitStack() as stack:
        connections, result.errors = found.answers, found.reasons
        if first not in connections:
            raise RpcError(f"{first}, which is to send the transaction: {result.errors[first]}")
        private: asyncio.Task[PrivateVerification] | None = None
        has_managers = bool(tm_keys) and len(nodes) > 1 and not result.errors
        progress("deploying the storage contract")
        async with _bounded(timeout, f"{first}: the transaction", hint=f"blocks may have stopped: see {look}"):
            with expecting(first):
                idle = await first_free(connections) if has_managers else None
                sender = await choose_sender(connections, first)
                deployed = await sender.send(to=None, data=storage_contract().deploy_data(VALUE), gas=DEPLOY_GAS)
                if tm_keys and idle:  # both contracts can be in the same block
                    work = verify_private(connections, tm_keys, VALUE, always, sender=idle)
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
            asked = [name for name in connections if name not in result.errors]
            seen = await asyncio.gather(*(_read_into(result, name, connections[name]) for name in asked))
            result.hashes_equal = set(seen) - {None} == {result.block_hash}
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


# Verifying a network of this machine's: `quorumkit verify DIR`.


async def verify_network(
    network: OpenNetwork, progress: Progress, timeout: float = TIMEOUT, *, starting: bool = False
) -> Verification:
    """See `verify`; private transactions too, where the network has transaction managers. `timeout` is in seconds. With
    `starting`, nodes that do not serve JSON-RPC yet are waited for.

    Raises:
        NotRunningError: the network does not run.
        RpcError, WaitTimeoutError: see `verify`.
    """
    if not await network.is_running():
        raise not_running(network.directory, network.spec.name)
    directory = network.directory
    nodes = {node.name: partial(network.connect, node) for node in network.plan.members}
    return await verify(
        {
            name: partial(connect_when_up, connect, timeout=timeout, every=_CONNECT_DELAY)
            for name, connect in nodes.items()
        }
        if starting
        else nodes,
        progress,
        timeout=timeout,
        tm_keys={node.name: node.identity.tm_key for node in network.plan.members if node.identity.tm_key},
        always=always_parties(network.spec),
        look=f"`quorumkit status{directory.as_argument}` and `quorumkit logs NODE{directory.as_option}`",
    )


# Verifying nodes that are known by URLs only, wherever they run: `quorumkit verify --rpc`.


async def verify_urls(
    urls: Sequence[str],
    health_urls: Sequence[str],
    progress: Progress,
    timeout: float = TIMEOUT,
    *,
    always_for: Sequence[str] = (),
) -> Verification:
    """See `verify`; the first of `urls` sends. With `health_urls`, those of the same nodes' health, private
    transactions too. Nodes that are not up yet are waited for; `timeout` is in seconds, for each step. `always_for`
    are the URLs of the nodes that are parties of every private contract.

    Raises:
        UsageError: see `check_urls`.
        RpcError, WaitTimeoutError: see `verify`.
    """
    check_urls(urls, health_urls)
    if not set(always_for) <= set(urls):
        raise UsageError("--always-for: not one of the URLs of --rpc", hint="repeat the node's URL exactly")
    progress("waiting for the nodes to answer")
    names = shown_urls(urls)
    by_url = await ask_tm_keys(dict(zip(urls, health_urls, strict=False)), timeout=timeout)
    keys = {names[url]: key for url, key in by_url.items()}
    nodes = {names[url]: partial(connect_patiently, url, timeout=timeout) for url in urls}
    return await verify(nodes, progress, timeout=timeout, tm_keys=keys, always=[names[url] for url in always_for])


def check_urls(urls: Sequence[str], health_urls: Sequence[str]) -> None:
    """Checks what a person gave as `--rpc` and `--health`. Pure.

    Raises:
        UsageError: these are no URLs, or not one of each for every node; no `health_urls` at all are none too few.
    """
    # One program may run all nodes of a machine.
    is_one_program = len(set(health_urls)) == 1 and len({url.rpartition(":")[0] for url in urls}) == 1
    for option, given, port in (
        ("--rpc", urls, 8545),
        ("--health", health_urls[:1] if is_one_program else health_urls, 9545),
    ):
        wrong = [url for url in given if not re.match(r"https?://[^/]", url)]
        if wrong or len(set(given)) != len(given):
            raise UsageError(
                f"{option}: {wrong[0]!r} is not a URL" if wrong else f"{option}: a URL was given twice",
                hint=f"for example {option} http://node1:{port} {option} http://node2:{port}",
            )
    if health_urls and len(health_urls) != len(urls):
        raise UsageError(
            f"--health: {len(health_urls)} URLs for {len(urls)} of --rpc",
            hint="give one for each, in the same order, or none",
        )


# A private contract is read by its parties, and by nobody else.


_OVERLOOKED_AFTER = 5
_MANAGERS_TIMEOUT = 30.0
"""Seconds that transaction managers have to learn of each other: Tessera asks its peers every 5 s."""
_RETRY_DELAY = 0.3  # seconds between two tries


@dataclass
class PrivateVerification:
    """What was found; field names are those of `verify --json`, under `private`."""

    ok: bool = False
    parties: list[str] = field(default_factory=list)
    reads: dict[str, int | None] = field(default_factory=dict)
    """What each node's contract answers; None where it has none, as every node but the parties should."""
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
    Without `sender`, the first node sends whose account has no pending transactions.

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
        "privateFor": [tm_keys[second]],
    }
    hash_ = await _send_private(rpc, transaction)
    looks = itertools.count(1)

    async def look(_: int) -> Any:
        receipt = await receipt_or_reason(rpc, hash_)
        if not receipt and next(looks) == _OVERLOOKED_AFTER:
            # GoQuorum's raft minter can overlook a transaction until another one comes: one that is in a block
            # already and still in the pool hides its account's later ones (raft/minter.go, commitTransactions).
            await rpc.call("eth_sendTransaction", {"from": account, "to": account, "gas": hex(DEPLOY_GAS)})
        return receipt

    receipt = await found_at_head(rpc, look)
    # What is on the chain is the payload's hash; only a party's manager gives what it stands for.
    payload_hash = (await rpc.call("eth_getTransactionByHash", hash_))["input"]
    block, contract = int(receipt["blockNumber"], 16), receipt["contractAddress"]
    reads = await asyncio.gather(*(_read_private(each, contract, block, payload_hash) for each in connections.values()))
    for name, (read, payload) in zip(connections, reads, strict=True):
        result.reads[name], result.payloads[name] = read, payload
    result.ok = all(
        (result.reads[name], result.payloads[name]) == ((value, True) if name in result.parties else (None, False))
        for name in connections
    )
    return result


def always_parties(spec: NetworkSpec) -> Sequence[str]:
    """Returns the names of the nodes that are parties of every private contract."""
    return spec.transaction_manager.always_for if spec.transaction_manager else ()


async def _send_private(sender: Rpc, transaction: Mapping[str, object]) -> str:
    """Sends it; again for a while, where the sender's manager does not know the party yet. What a manager refuses
    is stored neither with it nor on the chain."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + _MANAGERS_TIMEOUT
    while True:
        try:
            return str(await sender.call("eth_sendTransaction", transaction, timeout=30))
        except RpcError:
            if loop.time() >= deadline:
                raise
        await asyncio.sleep(_RETRY_DELAY)


async def ask_tm_keys(health_urls: Mapping[str, str], *, timeout: float) -> dict[str, str]:
    """The nodes' TM public keys as their node programs report them; none for nodes without a transaction manager.

    `health_urls` are where the programs serve their health. They and the result are by the nodes' JSON-RPC URLs.
    Programs that are only starting are waited for.

    Raises:
        RpcError: one did not answer in that time.
    """
    loop = asyncio.get_running_loop()
    deadline = loop.time() + timeout

    async def ask(rpc_url: str, url: str) -> str | None:
        while True:
            try:
                status = await programs.status_of(rpc_url, url)
                if status.started:
                    return status.tm_key
                reason = f"it is {status.state}"
            except RpcError as error:
                reason = error.message
            if loop.time() >= deadline:
                shown = shown_urls([url])[url]
                raise RpcError(f"{shown}: does not report its node's state: {reason.replace(url, shown)}")
            await asyncio.sleep(_RETRY_DELAY)

    async with HealthClient(timeout=5) as programs:
        keys = await asyncio.gather(*(ask(rpc_url, url) for rpc_url, url in health_urls.items()))
    return {name: key for name, key in zip(health_urls, keys, strict=True) if key}


async def _read_private(rpc: Rpc, contract: str, block: int, payload_hash: str) -> tuple[int | None, bool]:
    """What the contract answers at that block, once it is there; and whether the manager has the payload."""

    async def is_there(number: int) -> bool:
        return number >= block

    await found_at_head(rpc, is_there)
    call = {"to": contract, "data": storage_contract().get_data()}
    read = await rpc.call("eth_call", call, hex(block))
    payload = "0x"
    with contextlib.suppress(RpcError):  # some versions answer with an error where there is none
        payload = await rpc.call("eth_getQuorumPayload", payload_hash)
    return (None if read == "0x" else int(read, 16)), payload not in ("0x", "", None)
