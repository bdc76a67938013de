"""Moves a node to the Amsterdam fork at the time that the validators have voted for.

The rule of consensus: a block follows Amsterdam if its parent does, or if the time in the rules contract, in the
parent's state, is after the parent's timestamp and not after the block's own. So a vote can move the fork until it has
happened, and a time that is over when its vote passes has no effect.

geth reads the time only when it starts. The nodes therefore restart, one after the other. A node that has not done so
when the first block of the fork comes, such as one that was away, restarts then.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import NoReturn

from quorumkit.engines.bft.bridge.engine_api import (
    SLOT,
    ExecutionError,
    Geth,
    GethGoneError,
    Head,
    NewStartError,
    Payload,
    fork_times,
)
from quorumkit.engines.bft.fork_time import FIRST_GETH, NEVER, write_fork_time
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.engines.bft.validators import validator_contract
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import expecting
from quorumkit.model.rules import AMSTERDAM, RESTART_TURN, format_time
from quorumkit.util.reporting import LogFunction

PeerTimes = Callable[[], Awaitable[Sequence[int]]]
"""Returns the time of the fork at each peer that answers."""

_MIN_DELAY = 1.0
"""Seconds before a planned restart at least. A replay of blocks may pass a vote that a later one has replaced."""
_PEER_POLL = 10.0  # seconds


async def no_peer_times() -> Sequence[int]:
    """`PeerTimes` for a node without peers."""
    return ()


def restart_delay(place: int, validators: int, seconds_left: float) -> float:
    """Returns the seconds until the restart of the validator at that place, counted from 0. Observers share the place
    after the last validator. Turns are shorter if the fork is near. Pure."""
    return max(_MIN_DELAY, (place + 1) * min(RESTART_TURN, seconds_left / (validators + 2)))


class ForkSchedule:
    """Compares the time of the fork on the chain with the time that one node's geth runs with."""

    def __init__(
        self,
        directory: Path,
        *,
        chain_id: int,
        account: str,
        log: LogFunction,
        is_supported: bool = True,
        peer_times: PeerTimes = no_peer_times,
    ) -> None:
        """`account` is the node's own. `is_supported` is whether its geth has the fork."""
        self._directory = directory
        self._rules = rules_contract.address(chain_id)
        self._rules_bloom = validator_contract.bloom_bits(self._rules)
        self._account = account.lower()
        self._log = log
        self._is_supported = is_supported
        self._peer_times = peer_times
        self._configured = NEVER
        """The time that geth runs with."""
        self._earliest = 0
        """The time of the last fork in the genesis. geth does not start with forks out of order."""
        self._voted: int | None = None
        """The time for the blocks after the committed one; None if it must be read again."""
        self._planned: tuple[int, float] | None = None
        """A voted time that geth lacks, and this node's turn to restart for it (`time.monotonic`)."""
        self._changed = asyncio.Event()

    async def start(self, geth: Geth) -> None:
        """Reads the time that geth has started with, and checks that it fits geth's blocks. geth itself does not, and
        would continue a chain of Amsterdam with blocks of Osaka.

        Raises:
            NewStartError: the time does not fit, as its file was lost or is from another backup than the chain.
            ExecutionError: the chain is on Amsterdam, and this geth lacks the fork.
            RpcError: geth does not report its forks.
        """
        times = await fork_times(geth)
        self._configured = times.pop(AMSTERDAM, NEVER)
        self._earliest = max(times.values(), default=0)
        head = await geth.head()
        if not await _is_amsterdam_block(geth, head.number):
            if head.timestamp >= self._configured:
                self._restart(NEVER)
            return
        self._require_support()
        if self._configured not in (possible := await _possible_times(geth, head)):
            voted = await self._voted_time(geth, head)  # a vote after the fork may have replaced it
            self._restart(voted if voted in possible else possible[-1])

    def committed(self, payload: Payload | None) -> None:
        """Notes a new committed block; None for one that geth has fetched with its state."""
        if payload is None or int(payload.fields["logsBloom"], 16) & self._rules_bloom == self._rules_bloom:
            self._voted = None

    def needs_reading(self, head: Head) -> bool:
        """Returns whether `read` has anything to do after that committed block."""
        return self._voted is None and head.timestamp < self._configured

    async def read(self, geth: Geth, head: Head) -> None:
        """Reads the time in the state after the committed block, and plans a restart if geth has another. Does nothing
        if geth lacks that state, as when it is far ahead of CometBFT.

        Raises:
            GethGoneError: geth did not answer.
        """
        try:
            with expecting("the rules contract"):
                voted = await self._voted_time(geth, head)
                if not max(head.timestamp + 1, self._earliest) <= voted < NEVER:
                    voted = NEVER
                # Without a vote geth keeps its time: it may have lost the block with the vote, and get it again.
                if voted in (NEVER, self._configured):
                    self._planned = None
                elif self._planned is None or self._planned[0] != voted:
                    seats = await _call(geth, head, validator_contract.ADDRESS, validator_contract.validators_call())
                    self._plan_restart(
                        voted, [seat.account.lower() for seat in validator_contract.read_validators(seats)]
                    )
        except GethGoneError:
            raise
        except RpcError:
            return
        self._voted = voted
        self._changed.set()

    def is_amsterdam(self, head: Head, timestamp: int) -> bool:
        """Returns whether a block with that timestamp after the committed block follows Amsterdam."""
        if self._voted is None or head.timestamp >= self._configured:
            return timestamp >= self._configured
        return timestamp >= self._voted

    def prepare_for(self, timestamp: int, *, is_amsterdam: bool) -> None:
        """Makes sure that geth applies the right rules to the next block.

        Raises:
            NewStartError: geth must start with the voted time first.
            ExecutionError: this geth lacks the fork.
        """
        geth_agrees = is_amsterdam == (timestamp >= self._configured)
        if not geth_agrees and self._voted is not None and is_amsterdam == (timestamp >= self._voted):
            self._restart(self._voted)

    async def restart_in_turn(self) -> NoReturn:
        """Waits for a vote, and for this node's turn. Raises like `prepare_for`."""
        while True:
            self._changed.clear()
            delay = None
            if self._planned is not None and (delay := self._planned[1] - time.monotonic()) <= 0:
                self._restart(self._planned[0])
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(delay):
                    await self._changed.wait()

    async def ask_peers(self, newest: Head) -> None:
        """Takes the time that most peers have, for a node that fetches blocks or a state through geth: its peers drop
        a geth that does not know their fork. `newest` is geth's newest block, whose rules must not change.

        Peers that lie can only delay the node: it fetches blocks by hashes that the validators signed, and then reads
        the time from the chain. Raises like `prepare_for`.
        """
        times = await self._peer_times()
        for reported, count in Counter(times).most_common(1):
            is_possible = newest.timestamp < min(reported, self._configured) and reported >= self._earliest
            if 2 * count > len(times) and reported not in (NEVER, self._configured) and is_possible:
                self._restart(reported)

    async def follow_peers(self, newest: Callable[[], Awaitable[Head]], until: asyncio.Event) -> NoReturn:
        """Repeats `ask_peers` until the event is set, as a vote may pass while geth fetches a state."""
        while True:
            await asyncio.sleep(_PEER_POLL)
            if until.is_set():
                await asyncio.Event().wait()
            await self.ask_peers(await newest())

    async def _voted_time(self, geth: Geth, head: Head) -> int:
        data = rules_contract.call("parameter", rules_contract.encode_name(AMSTERDAM))
        return int.from_bytes(bytes.fromhex((await _call(geth, head, self._rules, data))[2:]))  # 0 without the contract

    def _plan_restart(self, voted: int, validators: Sequence[str]) -> None:
        if not self._is_supported:
            self._log("ERROR", f"Amsterdam begins at {format_time(voted)}: upgrade to geth {FIRST_GETH} before then")
            return
        place = validators.index(self._account) if self._account in validators else len(validators)
        delay = restart_delay(place, len(validators), voted - time.time())
        self._log("INFO", f"Amsterdam begins at {format_time(voted)}: the node restarts for it in {delay:.0f} s")
        self._planned = voted, time.monotonic() + delay

    def _restart(self, fork_time: int) -> NoReturn:
        if fork_time != NEVER:
            self._require_support()
        write_fork_time(self._directory, fork_time)
        when = "is not scheduled any more" if fork_time == NEVER else f"begins at {format_time(fork_time)}"
        raise NewStartError(f"Amsterdam {when}, which geth learns only at a start")

    def _require_support(self) -> None:
        if not self._is_supported:
            raise ExecutionError(
                f"the network is on the Amsterdam fork, which needs geth {FIRST_GETH} or later",
                hint="quorumkit upgrade",
            )


async def _call(geth: Geth, block: Head, to: str, data: str) -> str:
    return str(await geth.call("eth_call", {"to": to, "data": data}, {"blockHash": block.hash}))


async def _is_amsterdam_block(geth: Geth, number: int) -> bool:
    with expecting("geth: eth_getHeaderByNumber"):
        return SLOT in await geth.call("eth_getHeaderByNumber", hex(number))


async def _possible_times(geth: Geth, head: Head) -> range:
    """Returns the times of the fork that fit a chain whose head follows Amsterdam."""
    last_osaka, first = -1, head.number
    while first - last_osaka > 1:
        middle = (last_osaka + first) // 2
        last_osaka, first = (last_osaka, middle) if await _is_amsterdam_block(geth, middle) else (middle, first)
    before, after = await geth.at(max(last_osaka, 0)), await geth.at(first)
    if before is None or after is None:
        raise RpcError("geth lacks blocks of its own chain")
    return range(before.timestamp + 1 if first else 0, after.timestamp + 1)
