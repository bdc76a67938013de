"""CometBFT's RPC: follows consensus rounds, and connects to peers.

CometBFT resolves a host name only once, when it first gets a peer's address (p2p/netaddress.go, `NewNetAddressString`),
and then always redials that IP address (p2p/switch.go, `reconnectToPeer`): after 20 attempts less and less often, up to
16 hours apart. It forgets a peer whose name cannot be resolved at that time (`AddPersistentPeers`). So this module
resolves the names of missing peers, and makes CometBFT dial their current addresses.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import json
import socket
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence, Set
from dataclasses import dataclass
from datetime import datetime
from enum import IntEnum
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, urlencode

import orjson

from quorumkit.engines.base import ClientEvents, ConsensusStatus
from quorumkit.engines.bft.catch_up import Fetching
from quorumkit.engines.bft.keys import PEER, node_id
from quorumkit.engines.bft.peers import names_of, peers_of
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import Rpc, bounded_body, expecting, parse_answer, result_of
from quorumkit.model.node_status import FETCHED
from quorumkit.util.addresses import Endpoint
from quorumkit.util.reporting import LogFunction
from quorumkit.util.tasks import Backoff, wait_for_event
from quorumkit.util.unix_sockets import CALL_TIMEOUT, MAX_RESPONSE_SIZE, short_socket_path, unix_http_get

if TYPE_CHECKING:
    import aiohttp

    from quorumkit.model.node_record import NodeRecord


MIN_PAUSE = 0.2
MAX_PAUSE = 5.0
"""Limits for the interval between two checks of the connected peers, in seconds. It is short until `FIRST_DIAL_AFTER`,
and then grows while peers are missing."""

REDIAL_DELAY = 15.0
"""Delay in seconds before a missing peer is dialled again at the same address. CometBFT logs an error for each failed
attempt, and itself dials every 5 to 8 s at first."""

FIRST_DIAL_AFTER = 4.0
"""Time for which a new peer must be missing before it is dialled as a persistent peer, in seconds. CometBFT itself does
so within the first 3 s."""

DIAL_REQUESTS = 10
"""Number of requests to dial a new peer. CometBFT waits for a random time of up to 3 s before each attempt
(p2p/switch.go, `randomSleep`), so with a single request, the last of ten pairs of nodes connected after 2 s. Several
requests have several random delays, and the shortest one counts. Once the peers are connected, the other attempts have
no effect."""

_LOOKUP_TIMEOUT = 3.0  # seconds


class PeerDialer:
    """Keeps CometBFT connected to its peers, for one run of the node's processes."""

    def __init__(
        self,
        comet: CometRpc,
        record: NodeRecord,
        *,
        on_peers: Callable[[int], None],
        log: LogFunction,
        on_connected: Callable[[Collection[str]], None] = lambda connected: None,
    ) -> None:
        """Creates a dialer. After each check, it calls `on_peers` with the number of connected peers, and
        `on_connected` with the ids of all connected nodes."""
        self._comet = comet
        self._record = record
        self._on_peers = on_peers
        self._on_connected = on_connected
        self._log = log
        self._changed = asyncio.Event()
        self._addresses: dict[str, Endpoint] = {}
        """Last known IP address of each peer, by id."""
        self._dialled: dict[str, tuple[Endpoint | None, float]] = {}
        """Address (if known) and time (`time.monotonic`) of the last attempt for each missing peer."""

    def update_record(self, record: NodeRecord) -> None:
        """Applies a changed record, after the node's files were written again."""
        before, self._record = peers_of(self._record), record
        for each, endpoint in peers_of(record).items():
            if before.get(each) != endpoint:
                self._dialled[each] = None, float("-inf")
        self._changed.set()

    def look_soon(self) -> None:
        """Checks the connections often for some seconds, as a peer has come or gone."""
        self._changed.set()

    async def maintain(self) -> None:
        """Connects to missing peers. Never returns."""
        backoff, began = Backoff(MIN_PAUSE, MAX_PAUSE), time.monotonic()
        while True:
            self._changed.clear()
            pause = MIN_PAUSE if time.monotonic() - began < FIRST_DIAL_AFTER else backoff.next()
            with contextlib.suppress(RpcError):  # CometBFT is starting or stopping
                if await self._check():
                    pause = MAX_PAUSE
            if await wait_for_event(self._changed, pause):
                backoff, began = Backoff(MIN_PAUSE, MAX_PAUSE), time.monotonic()

    async def _check(self) -> bool:
        """Checks the connections. Returns whether all peers are connected."""
        configured = peers_of(self._record)
        answer = await self._comet.call("net_info")
        with expecting("CometBFT: net_info"):
            connected = {str(peer["node_info"]["id"]) for peer in answer["peers"]}
        self._on_connected(connected)
        self._on_peers(len(connected & configured.keys()))
        self._dialled = {each: dialled for each, dialled in self._dialled.items() if each not in connected}
        missing = configured.keys() - connected
        if missing:
            await self._find(configured, missing)
        return not missing

    async def _find(self, configured: Mapping[str, Endpoint], missing: Set[str]) -> None:
        """Dials missing peers that are new, have another address, or were not dialled for some time. Always sends all
        peers to CometBFT, because it replaces its list of persistent peers."""
        known, self._addresses = self._addresses, await _resolve(configured, self._addresses)
        now = time.monotonic()
        found = None, now + FIRST_DIAL_AFTER - REDIAL_DELAY
        changed = []
        is_due = False
        for each in missing & self._addresses.keys():
            endpoint, (before, when) = self._addresses[each], self._dialled.setdefault(each, found)
            has_moved = before not in (None, endpoint)
            if has_moved or now - when >= REDIAL_DELAY:
                self._dialled[each] = endpoint, now
                is_due = True
                if has_moved or when == float("-inf"):
                    changed.append(str(endpoint))
        if is_due:
            peers = [f"{each}@{endpoint}" for each, endpoint in self._addresses.items()]
            await self._comet.call("dial_peers", peers=peers, persistent=True, unconditional=True)
        else:
            await self._dial_soon(missing - known.keys())
        if changed:
            self._log("INFO", f"updated peer addresses in CometBFT: {', '.join(changed)}")

    async def _dial_soon(self, found: Set[str]) -> None:
        """Makes CometBFT dial new peers without its random delay. Only one node of each pair does so: if both dialled
        at the same time, each might close the connection that the other keeps."""
        own = node_id(self._record.identity.further_keys[PEER])
        if peers := [f"{each}@{self._addresses[each]}" for each in found & self._addresses.keys() if own < each]:
            await self._comet.call("dial_peers", peers=peers * DIAL_REQUESTS)


async def _resolve(configured: Mapping[str, Endpoint], before: Mapping[str, Endpoint]) -> dict[str, Endpoint]:
    """Returns IP addresses by peer id. Uses the previous address if a name cannot be resolved now."""
    hosts = {endpoint.host for endpoint in configured.values()}
    addresses = dict(zip(hosts, await asyncio.gather(*map(_address, hosts)), strict=True))
    addresses_by_id: dict[str, Endpoint] = {}
    for each, endpoint in configured.items():
        if (address := addresses[endpoint.host]) is not None:
            addresses_by_id[each] = Endpoint(address, endpoint.port)
        elif each in before:
            addresses_by_id[each] = before[each]
    return addresses_by_id


async def _address(host: str) -> str | None:
    with contextlib.suppress(ValueError):
        return str(ipaddress.ip_address(host))
    loop = asyncio.get_running_loop()
    with contextlib.suppress(OSError, UnicodeError, TimeoutError):
        async with asyncio.timeout(_LOOKUP_TIMEOUT):
            found = await loop.getaddrinfo(host, None, type=socket.SOCK_STREAM)
            return str(found[0][4][0]) if found else None
    return None


# Sends many requests to CometBFT's RPC socket over one connection. For single small requests, see `CometRpc`.


class CometSession:
    """A session with a CometBFT on this machine, created by `comet_session`. Concurrent requests are sent one after the
    other."""

    def __init__(
        self, session: aiohttp.ClientSession, maximum: int, *, url: str = "http://cometbft/", where: str = "CometBFT"
    ) -> None:
        """Creates a session. `maximum` is the size limit for a response, in bytes. `where` names the server in
        errors."""
        self._session = session
        self._maximum = maximum
        self._url = url
        self._where = where

    async def ask(self, method: str, **params: str) -> dict[str, Any]:
        """Returns the whole JSON-RPC response, because CometBFT describes errors in their `data`.

        Raises:
            RpcError: there is no valid response.
        """
        import aiohttp

        request = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
        try:
            async with self._session.post(self._url, data=orjson.dumps(request), allow_redirects=False) as response:
                answer = orjson.loads(await bounded_body(response, self._maximum))
            if not isinstance(answer, dict):
                raise ValueError("not a JSON-RPC answer")
        except (aiohttp.ClientError, OSError, TimeoutError, ValueError) as error:
            raise RpcError(f"{self._where}: {method}: {error or type(error).__name__}") from None
        return answer


@contextlib.asynccontextmanager
async def comet_session(
    socket: Path, *, timeout: float, maximum: int = MAX_RESPONSE_SIZE
) -> AsyncIterator[CometSession]:
    """Opens a session. `timeout` is the limit for each response in seconds, `maximum` its size limit in bytes. Connects
    at the first request."""
    import aiohttp

    with short_socket_path(socket) as name:
        # CometBFT closes a connection after 10 idle seconds, and a request that is sent just then fails.
        connector = aiohttp.UnixConnector(path=name, limit=1, keepalive_timeout=1.0)
        async with aiohttp.ClientSession(connector=connector, timeout=aiohttp.ClientTimeout(total=timeout)) as session:
            yield CometSession(session, maximum)


# Reports CometBFT's current height, and the node's part in it.


POLL_INTERVAL = 2.0
"""Interval for checking the current height, in seconds."""

FIRST_POLL_INTERVAL = 0.25
"""The same while CometBFT does not answer yet, or is not in sync."""

SLOW_AFTER = 3.0
"""Time beyond the block period after which the status says what a height is waiting for, in seconds."""

HEIGHT_TIMEOUT = 10.0
"""Time limit for a height that has begun, in seconds, in addition to five periods."""

OLD_AFTER = 45.0
"""Age from which a block counts as decided long ago, in seconds, in addition to five periods. Clocks may differ by half
a minute."""

GAIN_TIMEOUT = 4.0
"""Time in which a node that receives old blocks must catch up noticeably, in seconds, in addition to three periods."""


@dataclass(frozen=True)
class VotingPause:
    """The reason why a validator does not vote at the next height."""

    text: str
    halts: bool = False
    """Whether blocks cannot continue without the operator."""
    may_pass: bool = False
    """Whether it counts only once the height is overdue, as a peer may end it at any moment."""


FindPause = Callable[["NodeRecord", int], Awaitable[VotingPause | None]]
"""Returns the voting pause of a validator, given the height of its last block. Raises RpcError."""

Fetched = Callable[[], Awaitable[Mapping[str, int]]]
"""Returns how much geth has fetched from its peers (`Geth.fetched`). Raises RpcError."""


class Progress:
    """Follows CometBFT from height to height, for one run of the node's processes."""

    def __init__(
        self,
        comet: CometRpc,
        record: NodeRecord,
        report: ClientEvents,
        find_pause: FindPause | None = None,
        restarts_soon: Callable[[], bool] = lambda: False,
    ) -> None:
        """While `restarts_soon` returns True, the node counts as behind."""
        self._restarts_soon = restarts_soon
        self._fetching = Fetching()
        self._find_pause = find_pause
        self._comet = comet
        self._record = record
        self._report = report
        self._names = names_of(record)
        self._height = Height()
        self._missed = MissedProposals()
        self._standing: ConsensusStatus | None = None
        self._is_behind = False
        self._geth: Rpc | None = None
        self._fetched: Fetched | None = None
        self._last_height: int | None = None
        self._measured: tuple[float, float] | None = None
        """Time (steady clock) of the last comparison of the newest block's age, and that age."""
        self._catches_up = True
        self._changes = asyncio.Event()
        self.is_known = asyncio.Event()
        """Set once CometBFT has reported the node's part in consensus. CometBFT does so only after geth has executed
        all of its blocks."""

    def update_record(self, record: NodeRecord) -> None:
        """Applies a changed record, after the node's files were written again."""
        self._record = record
        self._names = names_of(record)

    @property
    def is_behind(self) -> bool:
        """Whether the node fetches blocks that were decided long ago."""
        return self._is_behind

    def head_came(self) -> None:
        """Checks the status again after a new block, if a problem was reported."""
        if self._standing is not None and self._standing.trouble is not None and not self._is_behind:
            self._changes.set()

    async def follow(self, geth: Rpc | None = None, fetched: Fetched | None = None) -> None:
        """Reports the progress. Never returns."""
        self._geth, self._fetched = geth, fetched
        while True:
            self._changes.clear()
            with contextlib.suppress(RpcError):  # CometBFT is starting or stopping
                await self._check()
            pause = FIRST_POLL_INTERVAL if self._standing is None or self._is_behind else POLL_INTERVAL
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause):
                    await self._changes.wait()

    async def _check(self) -> None:
        status = await self._comet.status()
        state = round_state(await self._comet.call("consensus_state"))
        seconds = self._height.look(state, time.monotonic())
        await self._missed.look(state, self._deciding_round)
        self._is_behind = status.fetches or self._follows_old_blocks(status, seconds) or self._restarts_soon()
        waits_for = await self._waiting_reason(state, seconds) if not self._is_behind else None
        halted = False
        if self._is_behind:
            has = await self._fetched() if self._fetched else {}
            trouble: str | None = self._fetching.look(has, height=status.height, now=time.monotonic())
        elif pause := await self._pause(status, seconds):
            trouble, halted = pause.text, pause.halts
        else:
            trouble = waits_for if self._is_stalled(seconds) else None
        self._publish(state, seconds, waits_for)
        self._report.publish(FETCHED, self._fetching.done if self._is_behind else None)
        self._standing = ConsensusStatus(
            status.power > 0, len(state.prevotes), trouble=trouble, fetches=self._is_behind, halted=halted
        )
        self._report.on_consensus_status(self._standing)
        self.is_known.set()

    async def _pause(self, status: CometStatus, seconds: float) -> VotingPause | None:
        pause = await self._find_pause(self._record, status.height) if status.power and self._find_pause else None
        return None if pause and pause.may_pass and not self._is_overdue(seconds) else pause

    async def _deciding_round(self, height: int) -> int:
        with contextlib.suppress(RpcError), expecting("CometBFT: commit"):  # a node that joins lacks old heights
            return int((await self._comet.call("commit", height=str(height)))["signed_header"]["commit"]["round"])
        return 0

    def _follows_old_blocks(self, status: CometStatus, seconds: float) -> bool:
        """Returns whether the node receives blocks one by one that were decided long ago. CometBFT does not report
        this: if it stops fetching too early, its peers send it the missing heights one by one. A single old block does
        not count: its time is the time of the votes before it, which are old after a standstill. Blocks do not count as
        old either if their age does not shrink, as then this clock or the validators' clocks are wrong."""
        last, self._last_height = self._last_height, status.height
        if not self._is_catching_up(status.age):
            return False
        if status.age < OLD_AFTER + 5.0 * self._record.consensus.period or last is None:
            return False
        if self._is_behind:
            return seconds < self._record.consensus.period + SLOW_AFTER
        return status.height > last + 1

    def _is_catching_up(self, age: float) -> bool:
        now = time.monotonic()
        if self._measured is None:
            self._measured = now, age
        since, before = self._measured
        if now - since >= GAIN_TIMEOUT + 3.0 * self._record.consensus.period:
            self._catches_up = before - age > (now - since) / 2
            self._measured = now, age
        return self._catches_up

    async def _waiting_reason(self, state: RoundState, seconds: float) -> str | None:
        if seconds < self._record.consensus.period + SLOW_AFTER:
            return None
        if state.height == 1 and (blocks := await self._blocks_of_geth()):
            return (
                f"CometBFT's database is lost, and no running node has it, but geth still has {blocks} blocks: start a"
                " node that has cometbft/data, or restore a backup (quorumkit restore FILE DIR)"
            )
        answer = await self._comet.call("validators", per_page=VALIDATORS_PER_PAGE)
        with expecting("CometBFT: validators"):
            validators = [str(each["address"]) for each in answer["validators"]]
        return waiting_reason(state, validators, self._names)

    async def _blocks_of_geth(self) -> int:
        return int(await self._geth.call("eth_blockNumber"), 16) if self._geth else 0

    def _is_stalled(self, seconds: float) -> bool:
        """Returns whether the chain is stalled. If the chain can sleep, only CometBFT knows that a block is due."""
        return self._report.is_stalled or self._is_overdue(seconds)

    def _is_overdue(self, seconds: float) -> bool:
        return seconds > HEIGHT_TIMEOUT + 5.0 * self._record.consensus.period

    def _publish(self, state: RoundState, seconds: float, waits_for: str | None) -> None:
        publish = self._report.publish
        publish("consensus_height", state.height)
        publish("consensus_round", state.round)
        publish("consensus_step", state.step.words)
        publish("consensus_proposer", self._names.get(state.proposer, state.proposer))
        publish("height_seconds", round(seconds, 1))
        publish("waits_for", waits_for)
        missed = self._missed.by_proposer
        publish("missed_turns_total", {self._names.get(address, address): count for address, count in missed.items()})


# Client for CometBFT's RPC, over its unix socket.


VALIDATORS_PER_PAGE = 100
"""Maximum number of `validators` on a page."""


@dataclass(frozen=True)
class CometStatus:
    """Status of a CometBFT."""

    chain_id: str
    height: int
    """Height of its last block."""
    oldest: int
    """Lowest height that it still has."""
    age: float
    """Age of its last block by this machine's clock, in seconds. Clocks may differ by half a minute."""
    fetches: bool
    """Whether it is fetching blocks from its peers. It takes no part in consensus meanwhile."""
    power: int
    """Voting power of the node; 0 if it is no validator."""


class CometRpc:
    """Client for one running CometBFT. Opens a connection for each call."""

    def __init__(self, socket: Path, *, where: str = "CometBFT") -> None:
        """Creates a client. `where` names the server in errors."""
        self._socket = socket
        self._where = where

    async def call(self, method: str, *, timeout: float = CALL_TIMEOUT, **parameters: Any) -> Any:
        """Returns the result of a method. Parameters are sent as JSON in the query (rpc/jsonrpc/server,
        http_uri_handler).

        Raises:
            RpcError: CometBFT answered with an error, or did not answer.
        """
        query = urlencode({name: json.dumps(value) for name, value in parameters.items()}, quote_via=quote)
        _, body = await unix_http_get(self._socket, f"/{method}?{query}" if query else f"/{method}", timeout=timeout)
        try:
            answer = parse_answer(body)
        except ValueError:
            raise RpcError(f"{self._where}: {method}: not a JSON-RPC answer") from None
        return result_of(answer, method, self._where)

    async def status(self) -> CometStatus:
        """Returns the status.

        Raises:
            RpcError: CometBFT does not answer, for example while it starts.
        """
        status = await self.call("status")
        with expecting(f"{self._where}: status"):
            sync = status["sync_info"]
            return CometStatus(
                chain_id=str(status["node_info"]["network"]),
                height=int(sync["latest_block_height"]),
                oldest=int(sync["earliest_block_height"]),
                age=time.time() - datetime.fromisoformat(sync["latest_block_time"]).timestamp(),
                fetches=bool(sync["catching_up"]),
                power=int(status["validator_info"]["voting_power"]),
            )


# Describes the current height, and what it is waiting for. Pure.
#
# A height is one decision, usually made in one round: its proposer proposes a block, and all validators vote for it
# (prevote). If two thirds did, they vote a second time (precommit). If a round fails, the next round has another
# proposer.


_NO_VOTE = "nil-Vote"


class Step(IntEnum):
    """The steps of a round (internal/consensus, `RoundStepType`)."""

    NEW_HEIGHT = 1
    NEW_ROUND = 2
    PROPOSE = 3
    PREVOTE = 4
    PREVOTE_WAIT = 5
    PRECOMMIT = 6
    PRECOMMIT_WAIT = 7
    COMMIT = 8

    @property
    def words(self) -> str:
        return self.name.lower().replace("_", " ")


@dataclass(frozen=True)
class RoundState:
    """State of the current round, as one node sees it."""

    height: int
    round: int
    step: Step
    proposer: str
    """Address of the round's proposer."""
    prevotes: tuple[bool, ...]
    """Whether each validator has voted, in the order of the validator set."""
    precommits: tuple[bool, ...]

    @property
    def is_idle(self) -> bool:
        """Whether the height has not begun, because CometBFT waits for the next block to be due, or for
        transactions."""
        return self.round == 0 and self.step <= Step.NEW_ROUND


def round_state(answer: Any) -> RoundState:
    """Parses the response to `consensus_state`.

    Raises:
        RpcError: the response has another format.
    """
    with expecting("CometBFT: consensus_state"):
        state = answer["round_state"]
        height, number, step = map(int, state["height/round/step"].split("/"))
        votes = next((each for each in state["height_vote_set"] if each["round"] == number), None)
        return RoundState(
            height=height,
            round=number,
            step=Step(step),
            proposer=str(state["proposer"]["address"]),
            prevotes=_who_voted(votes["prevotes"] if votes else []),
            precommits=_who_voted(votes["precommits"] if votes else []),
        )


def _who_voted(votes: Sequence[str]) -> tuple[bool, ...]:
    return tuple(vote != _NO_VOTE for vote in votes)


def waiting_reason(state: RoundState, validators: Sequence[str], names: Mapping[str, str]) -> str | None:
    """Returns the reason why the height is not decided yet; None if it has not begun. `validators` are the addresses of
    the validator set, in order. `names` are node names by address."""
    if state.is_idle:
        return None
    where = f"consensus height {state.height}, round {state.round}"
    if state.step == Step.COMMIT:
        return f"{where}: decided, but the block has not arrived or is not executed yet"
    if state.step <= Step.PROPOSE:
        return f"{where}: {validator_name(state.proposer, names)} has to propose a block"
    votes, which = (state.prevotes, "first") if state.step <= Step.PREVOTE_WAIT else (state.precommits, "second")
    missing = [address for address, voted in zip(validators, votes, strict=False) if not voted]
    if not missing:
        return f"{where}: the validators do not agree on a block"
    count = f"{sum(votes)} of {len(votes)} validators have given their {which} vote"
    return f"{where}: {count}, not {listed([validator_name(address, names) for address in missing])}"


def validator_name(address: str, names: Mapping[str, str]) -> str:
    """Returns the name of the validator's node, or else the start of its address."""
    return names.get(address, f"validator {address[:12]}")


_MAX_NAMED = 8


def listed(names: Sequence[str]) -> str:
    """Lists the first names, and counts the others."""
    further = len(names) - _MAX_NAMED
    return ", ".join(names[:_MAX_NAMED]) + (f" and {further} more" if further > 0 else "")


class Height:
    """Measures how long the current height takes, in seconds, with any clock. Does not count the time of waiting for
    transactions."""

    def __init__(self) -> None:
        self._height = 0
        self._since = 0.0

    def look(self, state: RoundState, now: float) -> float:
        """Returns the seconds since the height was first seen to have begun."""
        if state.height != self._height or state.is_idle:
            self._height, self._since = state.height, now
        return now - self._since


class MissedProposals:
    """Counts how often each validator failed to propose a block that was decided, as far as this node noticed."""

    def __init__(self) -> None:
        self.by_proposer: dict[str, int] = {}
        """Counts by address, since the node's processes started."""
        self._last: RoundState | None = None

    async def look(self, state: RoundState, deciding_round: Callable[[int], Awaitable[int]]) -> None:
        """Updates the counts. If several rounds failed since the last call, only the first one counts. The round after
        a failed one is usually over between two calls, so a decided height is asked for its round."""
        last, self._last = self._last, state
        if last is not None and last.round < (
            state.round if state.height == last.height else await deciding_round(last.height)
        ):
            self.by_proposer[last.proposer] = self.by_proposer.get(last.proposer, 0) + 1
