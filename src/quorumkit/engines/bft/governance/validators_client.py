"""Reads the validators of a running node and casts its votes: uses the validator contract through geth, and block
signatures through CometBFT."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.engines.base import (
    Validator,
    ValidatorSet,
    Vote,
)
from quorumkit.engines.bft.accounts.own_transactions import send_as_node
from quorumkit.engines.bft.cometbft import CometRpc
from quorumkit.engines.bft.keys import VALIDATOR, validator_address
from quorumkit.engines.bft.light.light_client import FLAG_COMMIT
from quorumkit.engines.bft.paths import RPC_SOCKET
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
from quorumkit.errors import NodeError, RpcError
from quorumkit.ethereum.rpc import IpcRpc, Rpc, expecting, quantity

if TYPE_CHECKING:
    from quorumkit.engines.bft.validators.validator_contract import Validator as Seat
    from quorumkit.model.node_record import NodeRecord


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
