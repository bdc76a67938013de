"""Plans, signs and accepts the recovery of a chain, as one node; and learns of recoveries that the node has missed."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.engines.bft.cometbft import CometRpc
from quorumkit.engines.bft.committed import COMMITTED_FILE, CommittedFile
from quorumkit.engines.bft.keys import KEYS, LAST_HEIGHT, SIGNED, VALIDATOR, sign_as_validator, signing_state
from quorumkit.engines.bft.light.light_client import ask_by_http, heights_of
from quorumkit.engines.bft.paths import RPC_SOCKET
from quorumkit.engines.bft.peers import keys_by_url, light_urls
from quorumkit.engines.bft.recovered_chain import (
    SIGNED_WITHOUT_RECORD,
    add_recoveries,
    check_follows,
    consensus_genesis_of,
    is_first_validator,
    pending_recovery,
    read_recoveries,
)
from quorumkit.engines.bft.recovery.signing_height import last_signed
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.engines.bft.validators import validator_contract
from quorumkit.errors import NodeError, QuorumkitError, RestartNeededError, UsageError
from quorumkit.ethereum.rpc import Rpc, expecting
from quorumkit.model.consensus import consensus_of
from quorumkit.model.recovery import MISSED_RECOVERY, Recovery, Seat
from quorumkit.model.stores import repair_command
from quorumkit.util.files import SECRET_MODE, write_atomic

if TYPE_CHECKING:
    from quorumkit.engines.process_spec import TaskContext
    from quorumkit.model.node_record import NodeRecord

_MARGIN = 10
"""Heights between the highest that a survivor has decided and the recovery block. A restored validator skips up to
three, and its signer refuses all heights that it has seen."""
_PRECOMMIT_FOR_BLOCK = "22480a20"  # the start of a block's id in a signed vote (types/canonical.go)
_NEW_NODE_POLL, _POLL = 3.0, 30.0  # seconds
_ANSWER_TIMEOUT = 3.0  # seconds
_AGAIN = "write a new plan with `recover plan`"


async def plan(
    rpc: Rpc, directory: Path, record: NodeRecord, without: Sequence[str], members: Mapping[str, str]
) -> Recovery:
    """Returns the plan to continue the node's chain without these validators, given by node or by account. `members`
    has the names of nodes by account, as the node's record lacks those that are not its peers.

    Raises:
        UsageError: one of them is no validator, or the chain needs no recovery.
        NodeError: one of them answers, or another node is ahead.
    """
    block = await rpc.call("eth_getBlockByNumber", "latest", False)
    seats = [
        Seat(node=seat.node or members.get(seat.account), account=seat.account, key=seat.key)
        for seat in await _seats(rpc, record, block["number"])
    ]
    if unknown := {*without} - {name for seat in seats for name in (seat.node, seat.account)}:
        raise UsageError(f"{min(unknown)} is not a validator", hint=f"the validators are {_listed(seats)}")
    lost = [seat for seat in seats if {seat.node, seat.account} & {*without}]
    survivors = [seat for seat in seats if seat not in lost]
    if not survivors:
        raise UsageError("a recovery needs at least one surviving validator", hint="restore one from a backup")
    if len(survivors) >= consensus_of(record.consensus.kind).quorum(len(seats)):
        raise UsageError(
            f"{_listed(survivors)} are enough to make blocks, so the chain needs no recovery",
            hint="start them, and then vote the lost validators out: quorumkit members expel NAME",
        )
    chain = consensus_genesis_of(directory)["chain_id"]
    others = await _check_silent(lost, chain, record)
    own = (await CometRpc(directory / RPC_SOCKET).status()).height
    if pending_recovery(directory) or own < max(others, default=0):
        raise NodeError(f"{record.name} lacks the newest blocks", hint="wait until it has them, or ask another node")
    rules = await _unpayable_rules(rpc, record, survivors, block["number"])
    return Recovery(
        format=2 if rules else 1,
        chain=chain,
        number=len(read_recoveries(directory)) + 1,
        block=int(block["number"], 16),
        block_hash=block["hash"],
        height=max(own, int(block["parentBeaconBlockRoot"], 16)) + _MARGIN,
        survivors=tuple(survivors),
        lost=tuple(lost),
        rules_contract=rules,
    )


async def _unpayable_rules(rpc: Rpc, record: NodeRecord, survivors: Sequence[Seat], block: str) -> str | None:
    """Returns the address of the rules contract if the chain lacks it, and no survivor has the ether to deploy it. With
    free gas, only a network's founder may ever have had ether."""
    address = rules_contract.address(record.chain_id).lower()
    if await rpc.call("eth_getCode", address, block) != "0x":
        return None
    balances = await asyncio.gather(*(rpc.call("eth_getBalance", seat.account, block) for seat in survivors))
    return address if all(int(balance, 16) < rules_contract.DEPLOYMENT_COST for balance in balances) else None


async def sign(rpc: Rpc, directory: Path, record: NodeRecord, recovery: Recovery) -> dict[str, Any]:
    """Signs a plan with the node's validator key. Returns the `signature`, and `may_lose_block` if the node's last vote
    could have let the lost validators decide one more block.

    Raises:
        UsageError, NodeError: the plan does not fit the node's chain, or a lost validator answers.
    """
    check_follows(directory, read_recoveries(directory), recovery)
    await _check_chain(rpc, record, recovery, is_head=True)
    await _check_silent(recovery.lost, recovery.chain, record)
    signature = await asyncio.to_thread(sign_as_validator, directory, recovery.message)
    voted = last_signed(directory)
    if voted is None or voted == LAST_HEIGHT:  # it was restored, and too few validators are left to tell it the height
        write_atomic(directory / SIGNED_WITHOUT_RECORD, recovery.digest.encode())
        return {"signature": signature, "may_lose_block": True}
    if voted > recovery.height:
        raise NodeError(f"{record.name} has voted since the plan was written", hint=_AGAIN)
    last = json.loads((directory / SIGNED).read_bytes())
    is_open = voted > (await CometRpc(directory / RPC_SOCKET).status()).height
    is_for_block = last.get("step") == 3 and _PRECOMMIT_FOR_BLOCK in last.get("signbytes", "").lower()
    return {"signature": signature, "may_lose_block": is_open and is_for_block}


def skip_old_heights(directory: Path) -> None:
    """Makes a validator that has applied a recovery vote only on the new chain. The old consensus may run once more, to
    send a killed geth its last blocks. Call it before CometBFT starts."""
    recovery, voted = next(reversed(read_recoveries(directory)), None), last_signed(directory)
    note = directory / SIGNED_WITHOUT_RECORD
    if recovery is None:
        return
    if voted is None or voted == LAST_HEIGHT:
        skips = note.exists() and note.read_text() == recovery.digest
    else:
        skips = 0 < voted < recovery.height and pending_recovery(directory) is not None
    if skips:
        write_atomic(directory / SIGNED, signing_state(recovery.height), mode=SECRET_MODE)
        note.unlink(missing_ok=True)


async def accept(rpc: Rpc | None, directory: Path, record: NodeRecord, recovery: Recovery) -> bool:
    """Stores a signed plan, which takes effect at the node's next start. Returns False if the node has it already.
    `rpc` is None if geth does not run. Earlier recoveries that the node has missed come from its peers: they cannot be
    forged, as each plan names the digest of the one before it.

    Raises:
        UsageError, NodeError: the plan lacks a signature or does not fit the node's chain, or a lost validator answers.
    """
    known = read_recoveries(directory)
    if recovery.message in [each.message for each in known]:
        return False
    shown = [each for each in await _peers_recoveries(record) if recovery.message in [one.message for one in each]]
    earlier = shown[0][len(known) : recovery.number - 1] if shown else []
    first, *_ = new = [*earlier, recovery]
    check_follows(directory, known, first)
    if _is_lost(record, new):
        raise UsageError(
            f"the recovery continues without {record.name}", hint="a member that returns joins as a new one"
        )
    if rpc is not None:
        await _check_chain(rpc, record, first, is_head=False, is_applied=bool(shown))
    # Once other nodes have recovered, a lost validator that returns must not keep the rest from following them.
    if not shown:
        await _check_silent(recovery.lost, recovery.chain, record)
    add_recoveries(directory, new)
    return True


def _is_lost(record: NodeRecord, recoveries: Sequence[Recovery]) -> bool:
    return record.identity.account.lower() in [seat.account for each in recoveries for seat in each.lost]


async def _seats(rpc: Rpc, record: NodeRecord, block: str) -> list[Seat]:
    keys = {peer.name: peer.further_keys for peer in record.peers} | {record.name: record.identity.further_keys}
    names = {each.get(VALIDATOR): name for name, each in keys.items()}
    call = {"to": validator_contract.ADDRESS, "data": validator_contract.validators_call()}
    with expecting("the validator contract"):
        validators = validator_contract.read_validators(await rpc.call("eth_call", call, block))
    return [
        Seat(node=names.get(each.key.hex()), account=each.account.lower(), key=each.key.hex()) for each in validators
    ]


async def _check_chain(
    rpc: Rpc, record: NodeRecord, recovery: Recovery, *, is_head: bool, is_applied: bool = False
) -> None:
    """Checks that the node has no block that the plan leaves out, and that the plan has the validators of its block.
    Without `is_head`, the node may be behind. `is_applied` says that other nodes follow the plan already."""
    head = await rpc.call("eth_getBlockByNumber", "latest", False)
    number = int(head["number"], 16)
    if number < recovery.block and not is_head:
        return
    if number < recovery.block:
        raise NodeError(f"{record.name} is at block {number}, not {recovery.block}", hint="wait until it has caught up")
    if number > recovery.block and is_applied:
        after = await rpc.call("eth_getBlockByNumber", hex(recovery.block + 1), False)
        if (after["parentHash"], int(after["parentBeaconBlockRoot"], 16)) == (recovery.block_hash, recovery.height):
            return  # the node has the copy of a recovered chain
    if head["hash"] != recovery.block_hash:
        start_again = repair_command(record.name, "chain", "consensus", "last-vote")
        raise NodeError(
            f"{record.name} has block {number}, which the plan leaves out", hint=start_again if is_applied else _AGAIN
        )
    seats, planned = await _seats(rpc, record, head["number"]), (*recovery.survivors, *recovery.lost)
    if sorted((seat.account, seat.key) for seat in seats) != sorted((seat.account, seat.key) for seat in planned):
        raise UsageError(f"the plan does not have this chain's validators, {_listed(seats)}", hint=_AGAIN)
    if recovery.rules_contract not in (None, rules_contract.address(record.chain_id).lower()):
        raise UsageError("the plan has a wrong address for the rules contract", hint=_AGAIN)
    # A lost validator's name decides which member is refused.
    names, known = {seat.account: seat.node for seat in seats}, {record.name, *(peer.name for peer in record.peers)}
    for seat in planned:
        if names[seat.account] != seat.node and seat.node in known:
            raise UsageError(f"the plan calls {seat.account} {seat.node}, which has other keys", hint=_AGAIN)


async def _check_silent(lost: Sequence[Seat], chain: str, record: NodeRecord) -> list[int]:
    """Checks that no lost validator answers. Returns the heights of the other nodes that do."""
    keys, heights = keys_by_url(record, VALIDATOR), await heights_of(chain, light_urls(record), ask_by_http)
    answering = {record.identity.further_keys[VALIDATOR], *(keys.get(url) for url in heights)}
    if alive := [seat for seat in lost if seat.key in answering]:
        raise NodeError(
            f"{_listed(alive)} answers, so it is not lost",
            hint="a recovery is only for validators that are gone for good; see `quorumkit status`",
        )
    return [each.latest for each in heights.values()]


def _listed(seats: Sequence[Seat]) -> str:
    return ", ".join(map(str, seats))


# Recoveries that other nodes have.


def shown_recoveries(directory: Path) -> list[dict[str, Any]] | None:
    """Returns the node's recoveries for other nodes; None if it is new, and cannot know of any."""
    known = read_recoveries(directory)
    return (
        None if not known and CommittedFile(directory / COMMITTED_FILE).is_empty else [each.to_json() for each in known]
    )


async def _peers_recoveries(record: NodeRecord) -> list[list[Recovery]]:
    """Returns the recoveries of each peer that has the chain and answers."""

    async def one(url: str) -> list[Recovery] | None:
        with contextlib.suppress(QuorumkitError, TimeoutError, TypeError):
            async with asyncio.timeout(_ANSWER_TIMEOUT):
                return [Recovery.from_json(each, url) for each in await ask_by_http(url, "recoveries", {})]
        return None

    return [shown for shown in await asyncio.gather(*map(one, light_urls(record))) if shown is not None]


async def lacks_recovery(directory: Path, record: NodeRecord) -> bool:
    """Returns whether another node has a recovery that this node lacks."""
    known = len(read_recoveries(directory))
    return any(len(shown) > known for shown in await _peers_recoveries(record))


async def look_for_recoveries(directory: Path, record: NodeRecord) -> str | None:
    """Returns advice if other nodes have a recovery that this node lacks. Only a node without blocks takes it from
    them, if most of them have it and the node is none of the first validators: otherwise one validator could declare
    all others lost.

    Raises:
        RestartNeededError: the node has taken it.
    """
    known, shown = len(read_recoveries(directory)), await _peers_recoveries(record)
    longer = [each for each in shown if len(each) > known]
    if not longer:
        return None
    messages, count = Counter(tuple(recovery.message for recovery in each) for each in longer).most_common(1)[0]
    missed = next(each for each in longer if tuple(recovery.message for recovery in each) == messages)[known:]
    if _is_lost(record, missed):
        return "other nodes have continued the chain without this one, and refuse it: join again as a new member"
    is_new = CommittedFile(directory / COMMITTED_FILE).is_empty
    if is_new and 2 * count > len(shown) and not is_first_validator(directory, record.identity.further_keys[VALIDATOR]):
        with contextlib.suppress(UsageError):
            add_recoveries(directory, missed)
            raise RestartNeededError(f"the other nodes have recovered the chain after block {missed[0].block}")
    return _advice(missed[-1])


def _advice(missed: Recovery) -> str:
    return (
        f"other nodes have recovered the chain after block {missed.block}: get recovery.json from their operators, "
        "and run `quorumkit recover apply FILE`"
    )


async def check_signed_recoveries(directory: Path, record: NodeRecord, height: int) -> None:
    """Keeps a survivor off the old chain, where lost validators that return could make blocks with it. Its files may be
    an older copy, but nobody can forge its own signature. A plan no longer counts if the old chain has passed it.

    Raises:
        NodeError: another node has applied a plan that this node has signed, and lacks.
    """
    known = len(read_recoveries(directory))
    for recovery in (each for shown in await _peers_recoveries(record) for each in shown[known:]):
        signature = recovery.signatures.get(record.identity.account.lower(), "")
        is_open = recovery.number > known and height <= recovery.height
        if is_open and KEYS.is_proven(record.identity.further_keys[VALIDATOR], recovery.message, signature):
            raise NodeError(_advice(recovery))


async def watch_for_recoveries(context: TaskContext, height: Callable[[], int]) -> None:
    """Asks the other nodes for recoveries at the start, and while this node gets no blocks. Raises like
    `check_signed_recoveries` and `look_for_recoveries`."""
    if height() and last_signed(context.directory):
        await check_signed_recoveries(context.directory, context.record(), height())
    while True:
        before = height()
        await asyncio.sleep(_POLL if before else _NEW_NODE_POLL)
        is_still = height() == before
        context.publish(
            MISSED_RECOVERY, await look_for_recoveries(context.directory, context.record()) if is_still else None
        )
