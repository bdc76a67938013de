"""Finds out whether validators that may not vote yet halt the chain, and lets the operator end such a halt.

A validator that lost the file with its last vote skips the heights at which it may have voted (`signing_height`). If
such validators have a third of the votes, the others cannot decide these heights, and the chain halts for ever.

Voting at such a height again is safe if no node has decided it. A node can check that only for the members that answer,
and cannot know whether a second copy of itself runs. So it votes again only on the operator's command.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from quorumkit.engines.bft.bridge.engine_api import Geth
from quorumkit.engines.bft.cometbft import VALIDATORS_PER_PAGE, CometRpc, VotingPause, listed, validator_name
from quorumkit.engines.bft.keys import LAST_HEIGHT, SIGNED, VALIDATOR, signing_state, skips_up_to, validator_address
from quorumkit.engines.bft.light.light_client import Ask, Height, ask_by_http, heights_of
from quorumkit.engines.bft.light.status_proof import StatusProofs, heights_heard
from quorumkit.engines.bft.paths import GETH_IPC, RPC_SOCKET
from quorumkit.engines.bft.peers import keys_by_url, names_of
from quorumkit.engines.bft.recovered_chain import consensus_genesis_of, start_height
from quorumkit.engines.bft.recovery.lost_votes import has_lost_vote
from quorumkit.engines.bft.recovery.recovery_plans import lacks_recovery
from quorumkit.engines.bft.recovery.signing_height import last_signed
from quorumkit.errors import NodeError, RpcError
from quorumkit.ethereum.rpc import expecting
from quorumkit.model.roster import WAY_BACK
from quorumkit.model.stores import repair_command
from quorumkit.model.unknown_members import forget_unknown_members, unknown_members
from quorumkit.util.files import SECRET_MODE, write_atomic

if TYPE_CHECKING:
    from quorumkit.model.node_record import NodeRecord

RESUME_COMMAND = "quorumkit validators resume"

_RESUME_TIMEOUT = 30.0  # seconds for members to answer, and for this node to catch up
_RETRY_DELAY = 0.5  # seconds
_MAX_AHEAD = 5
"""Heights that a fast chain may decide between two readings."""


@dataclass(frozen=True)
class Survey:
    """The validators, and the heights of the members that answer. Members are identified by validator address."""

    own: str
    powers: Mapping[str, int]
    """Voting power of each validator."""
    heights: Mapping[str, Height]
    """Includes this node."""
    names: Mapping[str, str]
    unproven: frozenset[str] = frozenset()
    """The members in whose place somebody else may have answered."""

    @property
    def next_height(self) -> int:
        """The first height that no member has decided."""
        return max(each.latest for each in self.heights.values()) + 1

    @property
    def is_behind(self) -> bool:
        """Whether this node lacks more than the last decided height."""
        return self.heights[self.own].latest < self.next_height - 2

    @property
    def skipping(self) -> list[str]:
        """The validators that do not vote at the next height."""
        height = self.next_height
        return [each for each in self.powers if each in self.heights and self.heights[each].skips_up_to >= height]

    @property
    def is_halted(self) -> bool:
        """Whether the other validators have too few votes to decide the next height."""
        return 3 * sum(self.powers[each] for each in self.skipping) >= sum(self.powers.values())

    def named(self, addresses: list[str]) -> str:
        return listed(sorted(validator_name(each, self.names) for each in addresses))

    def halt_reason(self) -> str:
        who = "it" if len(self.skipping) == 1 else "they"
        caution = ", unless other validators were added since then" if len(self.powers) == 1 else ""
        return (
            f"blocks cannot continue: height {self.next_height} needs the vote of {self.named(self.skipping)}, and"
            f" {who} may have voted there before losing the file with the last vote or being restored."
            f" Start all validators, then run `{RESUME_COMMAND}`{caution}"
        )

    def risk(self) -> str | None:
        """Returns the reason why a second vote at the next height could split the chain; None if none is known."""
        if silent := [each for each in self.powers if each not in self.heights]:
            return f"no answer from {self.named(silent)}, which may have decided height {self.next_height}"
        if unproven := [each for each in self.powers if each in self.unproven]:
            return (
                f"the height of {self.named(unproven)} is neither signed, which an earlier release cannot do, nor"
                " confirmed by a connection of CometBFT's"
            )
        own = self.heights[self.own].latest
        if ahead := [each for each, height in self.heights.items() if height.latest > own]:
            return f"it is at height {own}, behind {self.named(ahead)}"
        return None


async def survey(directory: Path, record: NodeRecord, ask: Ask = ask_by_http) -> Survey:
    """Asks the node's CometBFT and its peers.

    Raises:
        RpcError: the node's CometBFT does not answer.
    """
    comet = CometRpc(directory / RPC_SOCKET)
    addresses = {url: validator_address(key) for url, key in keys_by_url(record, VALIDATOR).items()}
    chain_id = consensus_genesis_of(directory)["chain_id"]
    proofs = StatusProofs(record, ask, await heights_heard(directory))
    heights = {addresses[url]: each for url, each in (await heights_of(chain_id, [*addresses], proofs.ask)).items()}
    answer = await comet.call("validators", per_page=VALIDATORS_PER_PAGE)
    with expecting("CometBFT: validators"):
        powers = {str(each["address"]): int(each["voting_power"]) for each in answer["validators"]}
    status = await comet.status()
    own = validator_address(record.identity.further_keys[VALIDATOR])
    heights[own] = Height(status.height, status.oldest, skips_up_to(directory))
    return Survey(own, powers, heights, names_of(record), frozenset(addresses[url] for url in proofs.unproven))


async def voting_pause(directory: Path, record: NodeRecord, height: int) -> VotingPause | None:
    """Returns why a validator whose last block has that height does not vote; None if it votes, or if it is not needed
    for blocks that are created on demand. Asks other nodes only if the validator does not vote.

    Raises:
        RpcError: the node's CometBFT does not answer.
    """
    skipped = skips_up_to(directory)
    if skipped <= max(height, start_height(directory)):
        if await has_lost_vote(directory, record, max(height, start_height(directory)) + 1):
            return _without_its_vote(await survey(directory, record))
        forget_unknown_members(directory)  # only those count that appear while the node may not vote
        return await _record_ahead(directory, record, height)
    return await _while_skipping(directory, record, skipped)


async def _while_skipping(directory: Path, record: NodeRecord, skipped: int) -> VotingPause | None:
    found = await survey(directory, record)
    if found.is_behind:  # its validators are those of an old block, and say nothing about the next one
        return VotingPause("fetching blocks from other nodes")
    if found.own in found.skipping and found.is_halted:
        # After a recovery the others have a new consensus chain, so the survey lacks their heights.
        left_behind = VotingPause("it must not vote, as the other nodes have continued the chain by a recovery")
        return left_behind if await lacks_recovery(directory, record) else VotingPause(found.halt_reason(), halts=True)
    if skipped == LAST_HEIGHT:
        return VotingPause("it may vote only once enough other nodes have reported their height: start the other nodes")
    if record.consensus.blocks_on_demand:
        return None
    return VotingPause(f"it votes from height {skipped + 1} on, as it may have voted before")


def _without_its_vote(found: Survey) -> VotingPause | None:
    if found.risk():  # a member that is away or ahead may still bring the vote, or the block
        return None
    text = (
        f"blocks cannot continue: height {found.next_height} needs a vote that {found.named([found.own])} has given"
        f" and lost. Run `{RESUME_COMMAND}`"
    )
    return VotingPause(text, halts=True, may_pass=True)


async def _record_ahead(directory: Path, record: NodeRecord, height: int) -> VotingPause | None:
    """Finds a record of the last vote that the chain has not reached, as one kept from a longer chain. CometBFT signs
    nothing below it."""
    signed = last_signed(directory) or 0
    if signed <= max(height, start_height(directory)) + _MAX_AHEAD:
        return None
    found = await survey(directory, record)
    if found.risk() or found.next_height == 1 or signed <= found.next_height + _MAX_AHEAD:  # it may lack blocks
        return None
    remedy = repair_command(record.aliases.get(record.name, record.name), "last-vote")
    return VotingPause(
        f"it signs nothing, as {SIGNED} has a vote at height {signed}, which the chain has not reached. If that file"
        f" is from another chain, {remedy}"
    )


async def resume_voting(directory: Path, record: NodeRecord, *, force: bool, dry_run: bool) -> int | None:
    """Allows a validator that halts the chain to vote after its next start. See `VoteResumer`."""
    deadline = asyncio.get_running_loop().time() + _RESUME_TIMEOUT
    while True:
        try:
            found = await survey(directory, record)
            skips = found.own in found.skipping and found.is_halted
            if not skips and not await has_lost_vote(directory, record, found.next_height):
                return None
            if not force and (unknown := unknown_members(directory)):
                raise NodeError(
                    f"{record.name} must not vote again: {listed(unknown)}, which it does not know, has contacted it,"
                    f" so the chain may have continued without it; {WAY_BACK}"
                )
            risk = None if force else found.risk() or await _lost_decision(directory, found.next_height)
        except RpcError as error:  # the node restarts
            risk = error.message
        if risk is None:
            break
        if asyncio.get_running_loop().time() >= deadline:
            raise NodeError(f"{record.name} must not vote again: {risk}")
        await asyncio.sleep(_RETRY_DELAY)
    # The running CometBFT does not write the file, as it signs nothing.
    if not dry_run:
        write_atomic(directory / SIGNED, signing_state(found.next_height - 1), mode=SECRET_MODE)
    return found.next_height


async def _lost_decision(directory: Path, next_height: int) -> str | None:
    """Describes a block in geth that no member's CometBFT has any more; None if there is none."""
    geth = await Geth.connect(directory / GETH_IPC)
    try:
        head = await geth.head()
    finally:
        await geth.close()
    if head.height < next_height:
        return None
    return f"its geth has block {head.number}, which is decided but missing from every node's cometbft/data"
