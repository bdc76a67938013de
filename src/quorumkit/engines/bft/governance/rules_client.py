"""Reads the rules contract through a node's geth, and calls it with the node's account."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from quorumkit.engines.bft.accounts.own_transactions import raise_if_dropped, send_as_node, send_signed
from quorumkit.engines.bft.bridge.engine_api import SLOT, fork_times, max_gas_for_free
from quorumkit.engines.bft.bridge.grant import GRANT_REQUEST
from quorumkit.engines.bft.cometbft import CometRpc
from quorumkit.engines.bft.fork_time import NEVER, has_amsterdam
from quorumkit.engines.bft.governance.reading import (
    chain_rules,
    seats_at,
)
from quorumkit.engines.bft.keys import VALIDATOR
from quorumkit.engines.bft.light.light_client import Height, peer_heights
from quorumkit.engines.bft.paths import RPC_SOCKET
from quorumkit.engines.bft.peers import LIGHT_PORT, endpoint_of
from quorumkit.engines.bft.recovered_chain import lost_validators
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.engines.bft.rules.rules_contract import (
    DEPLOYMENT_COST,
    DEPLOYMENT_GAS,
    DEPLOYMENT_PRICE,
    ROLES,
    call,
)
from quorumkit.engines.bft.validators import validator_contract
from quorumkit.errors import NodeError, RpcError, WaitTimeoutError
from quorumkit.ethereum.accounts import TRANSFER_GAS
from quorumkit.ethereum.rpc import Rpc, found_at_head
from quorumkit.model.network import node_name
from quorumkit.model.node_record import NodeRecord
from quorumkit.model.rules import (
    AMSTERDAM,
    EMPTY_BLOCK_PERIOD,
    RULES,
    ForkSupport,
    RulesState,
    expelled_ordinal,
    format_time,
)

FEATURES = tuple(rule.feature for rule in RULES if rule.feature and rule.feature != AMSTERDAM)
"""The rules that this release enforces with any client."""

_BLOCK_TIMEOUT = 50.0  # seconds for a transaction to get into a block
_VOTE_GAS, _GAS_PER_VALIDATOR, _GAS_PER_ACCOUNT = 1_500_000, 50_000, 400_000
"""Gas for a call. It is not estimated, because other votes decide whether a vote also makes the change."""
_PAYMENT_GAS = 20 * TRANSFER_GAS  # under Amsterdam, a new account costs ten times a transfer
_MAX_GAS = 2**24  # before Amsterdam (EIP-7825)
_REFUSALS = {
    "NotAValidator": "this node is no validator, so it has no vote",
    "NotAnAdmin": "this node's account is no admin",
    "LastAdmin": "the network would have no admin",
    "TooManyVotes": "this validator has 16 open votes; they expire after 7 days",
}


async def read_rules(rpc: Rpc, directory: Path, record: NodeRecord) -> RulesState:
    """Returns the rules at geth's latest block, and what this node supports."""
    state, fork_time = await chain_rules(rpc, record.chain_id), (await fork_times(rpc)).get(AMSTERDAM)
    return replace(
        state,
        account=record.identity.account.lower(),
        features=[*FEATURES, *([AMSTERDAM] if has_amsterdam(record.engine.version) else [])],
        period=record.consensus.period,
        client_fork_time=None if fork_time == NEVER else fork_time,
        blocks_on_demand=record.consensus.blocks_on_demand,
        configured_empty_block_period=record.consensus.empty_block_period,
        lost=lost_validators(directory),
    )


async def fork_support(rpc: Rpc, directory: Path, record: NodeRecord) -> list[ForkSupport]:
    """See `RulesKeeper.fork_support`. Asks the peers at their port for joining nodes, so it covers the nodes of other
    operators too."""
    accounts = {key: account for account, key in (await seats_at(rpc)).items()}
    own = accounts.get(record.identity.further_keys[VALIDATOR])
    height = await own_height(directory)  # first, so that a peer cannot seem behind only because it answered earlier
    answers = await peer_heights(directory, record)
    return [
        ForkSupport(record.name, own, has_amsterdam(record.engine.version)),
        *(
            ForkSupport(
                peer.name,
                accounts.get(peer.further_keys.get(VALIDATOR, "")),
                answer.has_amsterdam,
                max(0, height - answer.latest),
            )
            for peer in record.peers
            if (answer := answers.get(f"http://{endpoint_of(peer, LIGHT_PORT)}"))
        ),
    ]


async def own_height(directory: Path) -> int:
    """Returns the height of the node's consensus."""
    return (await CometRpc(directory / RPC_SOCKET).status()).height


async def change_rules(rpc: Rpc, directory: Path, record: NodeRecord, action: str, arguments: Sequence[Any]) -> int:
    """See `RulesKeeper.change_rules`."""
    if record.public:
        raise NodeError(f"{record.name}: the node's JSON-RPC is public, so its account is locked")
    if action == "deploy":
        return await deploy(rpc, directory, record, *arguments)
    if action == "touch":
        data, accounts = call("adminCount"), 0
    elif action == "vote":
        if arguments[0] == AMSTERDAM and arguments[1]:
            await _check_fork_order(rpc, arguments[1])
        if arguments[0] == EMPTY_BLOCK_PERIOD and arguments[1] > record.consensus.period:
            # An earlier release would report a stalled chain.
            await _check_releases(directory, record, lambda peer: peer.can_idle, "the period for empty blocks")
        data, accounts = call("vote", rules_contract.encode_name(arguments[0]), arguments[1]), 1
    elif action == "voteToEnable":
        data, accounts = call(action, *arguments), sum(map(len, arguments))
    else:
        data, accounts = call(action, arguments[0], sum(ROLES[name] for name in arguments[1])), len(arguments[0])
    header = await rpc.call("eth_getHeaderByNumber", "latest")
    validators = await rpc.call(
        "eth_call", {"to": validator_contract.ADDRESS, "data": validator_contract.threshold_call()}, "latest"
    )
    gas = _VOTE_GAS + 2 * _GAS_PER_VALIDATOR * int(validators, 16) + _GAS_PER_ACCOUNT * accounts
    limit = int(header["gasLimit"], 16)
    gas = min(gas, max_gas_for_free(limit) if record.free_gas else limit)
    request = {
        "from": record.identity.account,
        "to": rules_contract.address(record.chain_id),
        "data": data,
        "gas": hex(gas if SLOT in header else min(gas, _MAX_GAS)),
    }
    try:
        await rpc.call("eth_call", request, "latest")
    except RpcError as error:
        if name := error.data and rules_contract.error_name(error.data):
            raise NodeError(f"{record.name}: {_REFUSALS.get(name, f'the rules contract refused: {name}')}") from None
        raise
    return await succeeded(rpc, directory, record, await send_as_node(rpc, directory, record, request))


async def _check_fork_order(rpc: Rpc, time: int) -> None:
    """Refuses a time that all nodes would ignore."""
    for fork, earlier in (await fork_times(rpc)).items():
        if fork != AMSTERDAM and earlier > time:
            raise NodeError(f"amsterdam cannot begin before {fork}, which the genesis sets to {format_time(earlier)}")


async def _check_releases(
    directory: Path, record: NodeRecord, has_feature: Callable[[Height], bool], feature: str, *, ignored: str = ""
) -> None:
    """Refuses a step while a peer runs an earlier release without the feature. `ignored` is the name of a peer."""
    earlier = {url for url, answer in (await peer_heights(directory, record)).items() if not has_feature(answer)}
    peers = [peer for peer in record.peers if peer.name != ignored]
    if names := [peer.name for peer in peers if f"http://{endpoint_of(peer, LIGHT_PORT)}" in earlier]:
        raise NodeError(
            f"{', '.join(record.aliases.get(name, name) for name in names)}: the release lacks {feature}",
            hint="run this release on all nodes (quorumkit up --restart), and repeat the command",
        )


async def _unpaid(rpc: Rpc, chain_id: int) -> int:
    """Returns the wei that the sender of the deployment lacks; 0 once it has deployed the contract."""
    deployment = rules_contract.deployment(chain_id)
    balance = int(await rpc.call("eth_getBalance", deployment.sender, "latest"), 16)
    is_deployed = await rpc.call("eth_getCode", deployment.address, "latest") != "0x"
    return 0 if is_deployed else max(0, DEPLOYMENT_COST - balance)


async def can_pay_deployment(rpc: Rpc, chain_id: int, account: str) -> bool:
    """Returns whether the account has the ether that the deployment of the contract still needs."""
    return int(await rpc.call("eth_getBalance", account, "latest"), 16) >= await _unpaid(rpc, chain_id)


async def deploy(rpc: Rpc, directory: Path, record: NodeRecord, parameter: str = "") -> int:
    """Deploys the contract if it is missing, and returns the number of a block that has it. The node's account pays, or
    else the grant (`bridge/grant.py`). `parameter` is the subject of the vote that needs the contract."""
    deployment, own = rules_contract.deployment(record.chain_id), record.identity.account
    header = await rpc.call("eth_getHeaderByNumber", "latest")
    if await rpc.call("eth_getCode", deployment.address, header["number"]) != "0x":
        return int(header["number"], 16)
    price = int(header["baseFeePerGas"], 16) + (record.gas_price or 0)
    if int(header["gasLimit"], 16) < DEPLOYMENT_GAS or price > DEPLOYMENT_PRICE:
        raise NodeError(
            f"the rules contract needs a block gas limit of {DEPLOYMENT_GAS:,} or more, and a gas price of at most "
            f"{DEPLOYMENT_PRICE // 10**9} gwei"
        )

    async def pay(wei: int) -> None:
        payment = {"from": own, "to": deployment.sender, "value": hex(wei), "gas": hex(_PAYMENT_GAS), "data": "0x"}
        await succeeded(rpc, directory, record, await send_as_node(rpc, directory, record, payment))

    unpaid, balance = await _unpaid(rpc, record.chain_id), int(await rpc.call("eth_getBalance", own, "latest"), 16)
    if balance < min(unpaid, price * _PAYMENT_GAS):
        raise NodeError(
            f"{record.name}: gas has a price in this network, and the node's account cannot pay for a vote",
            hint=f"send ether to {own}, and repeat the command",
        )
    if balance < unpaid:
        # A member must not be able to prevent its own expulsion by keeping an earlier release.
        leaving = node_name(ordinal) if (ordinal := expelled_ordinal(parameter)) else ""
        feature = "the grant, which pays for the rules contract if a validator has no ether"
        await _check_releases(directory, record, lambda peer: peer.reads_grant, feature, ignored=leaving)
        async with _time_limit(record):
            while await _unpaid(rpc, record.chain_id):
                (directory / GRANT_REQUEST).touch()
                await pay(0)  # keeps a sleeping chain going until it is this node's turn to propose
    elif unpaid:
        await pay(unpaid)

    async def deployed(number: int) -> int | None:
        if await rpc.call("eth_getCode", deployment.address, hex(number)) != "0x":
            return number
        with contextlib.suppress(RpcError):  # known already, or the pool has not seen the payment yet
            await send_signed(directory, record, deployment.raw)
        return None

    async with _time_limit(record):
        return await found_at_head(rpc, deployed)


async def succeeded(rpc: Rpc, directory: Path, record: NodeRecord, transaction: str) -> int:
    """Waits for a transaction, and returns the number of its block."""

    async def receipt(_: int) -> Any:
        await raise_if_dropped(directory, record, transaction)
        with contextlib.suppress(RpcError):  # geth is still indexing
            return await rpc.call("eth_getTransactionReceipt", transaction)

    async with _time_limit(record):
        found = await found_at_head(rpc, receipt)
    if found["status"] != "0x1":
        raise NodeError(f"{record.name}: the transaction {transaction} failed", hint="repeat the command")
    return int(found["blockNumber"], 16)


@contextlib.asynccontextmanager
async def _time_limit(record: NodeRecord) -> AsyncIterator[None]:
    try:
        async with asyncio.timeout(_BLOCK_TIMEOUT):
            yield
    except TimeoutError:
        raise WaitTimeoutError(
            f"{record.name}: the transaction is in no block after {_BLOCK_TIMEOUT:g} s",
            hint="see `quorumkit status`, and repeat the command",
        ) from None
