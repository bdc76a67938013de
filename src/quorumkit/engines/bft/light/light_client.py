"""Verifies signed CometBFT headers that peers serve.

No single member is trusted: a block is accepted only once it is verified, starting from a set of validators that the
node already knows.
"""

from __future__ import annotations

import asyncio
import base64
import calendar
import contextlib
import hashlib
import random
import re
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.engines.bft.cometbft import VALIDATORS_PER_PAGE, CometSession
from quorumkit.engines.bft.fork_time import NEVER
from quorumkit.engines.bft.keys import address_of
from quorumkit.engines.bft.peers import Powers, light_urls, named_members
from quorumkit.engines.bft.recovered_chain import consensus_genesis_of
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import result_of
from quorumkit.model.rules import AMSTERDAM, EMPTY_BLOCK_PERIOD

if TYPE_CHECKING:
    from quorumkit.model.node_record import NodeRecord


VERSIONS_METHOD = "versions"
"""The method by which a node tells what it runs (`versions/peer_versions.py`)."""

GRANT = "grant"
"""Name of the feature by which a node says that it can read a block with the grant (`bridge/grant.py`)."""

_TIMEOUT = 3.0  # seconds for one response of a member
_FETCH_BLOCK_TIMEOUT = 3.0  # seconds for all members to show a block; slower members are ignored
_MIN_FETCH_BLOCK_TIMEOUT = 10.0  # seconds, while too few members have shown a block
_OLD = 20.0  # seconds; if the last block is older, fetching single blocks is too slow to catch up
_MAX_STEPS = 64  # intermediate blocks, in case the validators have changed much


@dataclass(frozen=True)
class Height:
    """Range of blocks that a member's CometBFT has."""

    latest: int
    earliest: int
    skips_up_to: int = 0
    """Height up to which the member does not vote (`keys.skips_up_to`)."""
    has_amsterdam: bool = False
    """Whether the member's release and client can follow that fork."""
    fork_time: int = NEVER
    """Time of the fork that the member's geth runs with, if it was voted for."""
    can_idle: bool = False
    """Whether the member's release knows the period for empty blocks."""
    reads_grant: bool = False
    """Whether the member's release has the feature `GRANT`."""


@dataclass(frozen=True)
class PeerBlock:
    """A verified block, and the member that showed it."""

    url: str
    """URL of the member's light-client data."""
    block: LightBlock


Ask = Callable[[str, str, Mapping[str, Any]], Awaitable[Any]]
"""Calls a method of a member, and returns the result. Takes the URL, the method and its parameters. Raises RpcError."""


async def ask_by_http(url: str, method: str, params: Mapping[str, Any]) -> Any:
    """Calls a method over the network. See `Ask`.

    Raises:
        RpcError: there is no response, or an error.
    """
    import aiohttp

    async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=_TIMEOUT)) as session:
        answer = await CometSession(session, MAX_RESPONSE_SIZE, url=url, where=url).ask(method, **params)
    return result_of(answer, method, url)


async def latest_blocks(
    genesis: Mapping[str, Any], urls: Sequence[str], ask: Ask, *, named: Powers
) -> dict[str, LightBlock]:
    """Returns the newest verified block of each member that shows one, by URL. For `named` see `find_state_sync`."""
    heights = await heights_of(genesis["chain_id"], urls, ask)
    roots = [genesis_validators(genesis), named]

    async def one(url: str) -> PeerBlock | None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_MIN_FETCH_BLOCK_TIMEOUT):
                member = Member(url, genesis["chain_id"], ask)
                return await fetch_verified_block(member, roots, heights[url].earliest, heights[url].latest)
        return None

    shown = await asyncio.gather(*(one(url) for url, has in heights.items() if has.latest > 0))
    return {each.url: each.block for each in shown if each is not None}


def newer_blocks(
    directory: Path, record: NodeRecord, ask: Ask | None = None
) -> Callable[[], Coroutine[Any, Any, str | None]]:
    """Returns a function that returns the hash of geth's next new block at each call, or None if there is no new block
    now. For a node that fetches the state while the chain continues."""
    genesis = consensus_genesis_of(directory)
    blocks = NewBlocks(genesis, light_urls(record), ask or ask_by_http, named=named_members(record))

    async def newer() -> str | None:
        block = await blocks.next()
        return None if block is None else "0x" + block.app_hash.hex()

    return newer


class NewBlocks:
    """New blocks of the chain, shown by members and verified."""

    def __init__(self, genesis: Mapping[str, Any], urls: Sequence[str], ask: Ask, *, named: Powers) -> None:
        """See `latest_blocks` for the parameters."""
        self._genesis, self._urls, self._ask, self._named = genesis, urls, ask, named
        self._last: LightBlock | None = None

    async def next(self) -> LightBlock | None:
        """Returns the next block, or the newest one if the last one is old; None if no member shows a new block now."""
        last = self._last
        is_old = last is None or time.time() - last.time > _OLD
        found = await (self._newest() if last is None or is_old else self._after(last))
        if found is None or (last is not None and found.height <= last.height):
            return None
        self._last = found
        return found

    async def _newest(self) -> LightBlock | None:
        shown = await latest_blocks(self._genesis, self._urls, self._ask, named=self._named)
        return max(shown.values(), key=lambda block: block.height, default=None)

    async def _after(self, last: LightBlock) -> LightBlock | None:
        chain_id = self._genesis["chain_id"]
        for url in random.sample(self._urls, len(self._urls)):
            with contextlib.suppress(RpcError, InvalidLightBlock, UnknownValidators):
                block = await Member(url, chain_id, self._ask).block(last.height + 1)
                verify(block, last.validators, chain_id=chain_id, now=time.time())
                return block
        return None


async def peer_heights(directory: Path, record: NodeRecord) -> dict[str, Height]:
    """Returns `heights_of` for the peers of the node in that directory."""
    chain_id = consensus_genesis_of(directory)["chain_id"]
    return await heights_of(chain_id, light_urls(record), ask_by_http)


async def heights_of(chain_id: str, urls: Sequence[str], ask: Ask) -> dict[str, Height]:
    """Returns the block ranges of the members that answer and belong to the chain, by URL."""

    async def one(url: str) -> Height | None:
        try:
            async with asyncio.timeout(_TIMEOUT):
                status = await ask(url, "status", {})
            info = status["sync_info"]
            if status["node_info"]["network"] != chain_id:
                return None
            earliest = max(1, int(info["earliest_block_height"]))
            forks = dict(status.get("forks", {}))
            fork_time = min(int(forks.get(AMSTERDAM) or NEVER), NEVER)
            skips_up_to = int(status.get("skips_up_to", 0))
            latest, features = int(info["latest_block_height"]), status.get("features", ())
            can_idle, reads_grant = EMPTY_BLOCK_PERIOD in features, GRANT in features
            return Height(latest, earliest, skips_up_to, AMSTERDAM in forks, fork_time, can_idle, reads_grant)
        except (RpcError, TimeoutError, KeyError, TypeError, ValueError, OverflowError):
            return None

    answers = await asyncio.gather(*map(one, urls))
    return {url: height for url, height in zip(urls, answers, strict=True) if height is not None}


@dataclass(frozen=True)
class Member:
    """A member that can be asked for blocks of the chain."""

    url: str
    chain_id: str
    ask: Ask

    async def block(self, height: int) -> LightBlock:
        """Returns the signed block at that height. Its signatures are not verified yet.

        Raises:
            RpcError: the member does not answer, or no longer has the block.
            InvalidLightBlock: the response is not a signed block.
        """
        params = {"height": str(height)}
        commit, validators = await asyncio.gather(
            self.ask(self.url, "commit", params),
            self.ask(self.url, "validators", {**params, "page": "1", "per_page": str(VALIDATORS_PER_PAGE)}),
        )
        block = parse(commit, validators)
        if block.height != height:
            raise InvalidLightBlock("not the requested height")
        return block


async def first_blocks(requests: Sequence[Coroutine[Any, Any, PeerBlock | None]], minimum: int) -> list[PeerBlock]:
    """Returns the blocks that arrived in time, in the order of the requests. Waits longer if fewer than `minimum` have
    arrived."""
    if not requests:
        return []
    tasks = [asyncio.create_task(each) for each in requests]
    try:
        await asyncio.wait(tasks, timeout=_FETCH_BLOCK_TIMEOUT)
        while len(shown := _finished(tasks)) < minimum:
            left = [task for task in tasks if not task.done()]
            if (
                not left
                or not (
                    await asyncio.wait(left, timeout=_MIN_FETCH_BLOCK_TIMEOUT, return_when=asyncio.FIRST_COMPLETED)
                )[0]
            ):
                break
        return shown
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


def _finished(tasks: Sequence[asyncio.Task[PeerBlock | None]]) -> list[PeerBlock]:
    return [each for task in tasks if task.done() and (each := task.result()) is not None]


async def fetch_verified_block(member: Member, roots: Sequence[Powers], earliest: int, height: int) -> PeerBlock | None:
    """Returns a member's block at that height, if it can be verified from one of the validator sets in `roots`."""
    for known in roots:
        with contextlib.suppress(RpcError, InvalidLightBlock, UnknownValidators, KeyError, TypeError):
            return PeerBlock(member.url, await _verified(member, known, earliest, height))
    return None


async def _verified(member: Member, known: Powers, earliest: int, height: int) -> LightBlock:
    """Returns the block at that height after verifying it. If too few of its signers are known, verifies blocks in
    between first, each of which adds known validators (light/client.go, verifySkipping)."""
    reached = earliest - 1
    pending = [await member.block(height)]
    for _ in range(_MAX_STEPS):
        block = pending[-1]
        try:
            verify(block, known, chain_id=member.chain_id, now=time.time())
        except UnknownValidators:
            between = (reached + block.height) // 2
            if between <= reached:
                raise
            pending.append(await member.block(between))
            continue
        known, reached = block.validators, block.height
        pending.pop()
        if not pending:
            return block
    raise UnknownValidators("the validators have changed too often")


# Verifies that a block belongs to the network: more than two thirds of its validators must have signed it, including
# more than a third of the validators that the node already knows. Pure.
#
# Sources: CometBFT's spec/core/data_structures.md and spec/core/encoding.md define what is hashed and signed, and
# spec/light-client/verification explains why this is sufficient. CometBFT's own implementation is in types/block.go,
# types/canonical.go, types/validation.go and light/verifier.go.


_KEY_TYPE = "tendermint/PubKeyEd25519"
_PRECOMMIT = 2
FLAG_COMMIT = 2
"""Value of `BlockIDFlagCommit`, for a signature of the decided block (types/block.go)."""
_BLOCK_PROTOCOL = 11
_HASH = 32
_MAX_VOTING_POWER = (1 << 63) // 8  # types.MaxTotalVotingPower
_MAX_VALIDATORS = 10_000  # types.MaxVotesCount
MAX_RESPONSE_SIZE = 8 * 2**20
"""Size limit for CometBFT's responses about one height, in bytes; enough for that many validators."""
_CLOCK_DRIFT = 10.0  # seconds (light/client.go, defaultMaxClockDrift)
_TIME = re.compile(r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d{1,9}))?Z")


class InvalidLightBlock(ValueError):
    """The block's data is inconsistent, or too few of its validators have signed it."""


class UnknownValidators(ValueError):
    """Too few signers of a block are known, so a block in between must be verified first."""


@dataclass(frozen=True)
class LightBlock:
    """A signed header and its validators, which `parse` has checked to belong together."""

    chain_id: str
    height: int
    time: float
    """Seconds since 1970."""
    hash: bytes
    """Hash of the header, computed by this module."""
    app_hash: bytes
    validators: Powers
    signatures: tuple[tuple[bytes, bytes, bytes], ...]
    """Key, message and signature of each vote for this block; not verified yet."""


@dataclass(frozen=True)
class Signed:
    """Voting power that signed a verified block."""

    signed: int
    of: int
    """Total power of the block's own validators."""
    known_signed: int
    known: int
    """Total power of the validators that were known before."""


def genesis_validators(genesis: Mapping[str, Any]) -> dict[bytes, int]:
    """Returns the first validator set, from CometBFT's genesis.json.

    Raises:
        ValueError, KeyError, TypeError: `genesis` has another format.
    """
    return _powers((entry["pub_key"], entry["power"]) for entry in genesis["validators"])


def parse(commit: Mapping[str, Any], validators: Mapping[str, Any]) -> LightBlock:
    """Parses the responses of CometBFT's RPC to `commit` and `validators` (all on one page) for one height.

    Raises:
        InvalidLightBlock: the responses are not a header, its commit and its validators.
    """
    try:
        return _parse(commit["signed_header"], validators)
    except InvalidLightBlock:
        raise
    except (KeyError, TypeError, ValueError, AttributeError, OverflowError) as error:
        raise InvalidLightBlock(f"no signed header: {type(error).__name__}: {error}") from None


def verify(block: LightBlock, known: Powers, *, chain_id: str, now: float) -> Signed:
    """Verifies a block from some known validators: those of the genesis, or of a block that was verified before.

    Raises:
        InvalidLightBlock: the block belongs to another chain, is from the future, or is not signed by more than two
            thirds of its validators.
        UnknownValidators: at most a third of the power of `known` signed the block.
    """
    if block.chain_id != chain_id:
        raise InvalidLightBlock("the block belongs to another chain")
    if block.time > now + _CLOCK_DRIFT:
        raise InvalidLightBlock(f"the block's time is {block.time - now:.0f} s ahead")
    signers = {key for key, message, signature in block.signatures if _is_signed(key, message, signature)}
    if len(signers) < len(block.signatures):
        raise InvalidLightBlock("a signature is invalid")
    of, of_known = sum(block.validators.values()), sum(known.values())
    signed = sum(block.validators[key] for key in signers)
    known_signed = sum(known.get(key, 0) for key in signers)
    if signed * 3 <= of * 2:
        raise InvalidLightBlock(
            f"signed by {signed} of {of} of the validators' power: more than two thirds are required"
        )
    if known_signed * 3 <= of_known:
        raise UnknownValidators(
            f"signed by {known_signed} of {of_known} of the known power: more than a third is required"
        )
    return Signed(signed, of, known_signed, of_known)


def _parse(signed: Mapping[str, Any], validators: Mapping[str, Any]) -> LightBlock:
    header, commit = signed["header"], signed["commit"]
    height = int(header["height"])
    if height < 1 or int(commit["height"]) != height or int(validators["block_height"]) != height:
        raise InvalidLightBlock("header, commit and validators have different heights")
    if int(header["version"]["block"]) != _BLOCK_PROTOCOL:
        raise InvalidLightBlock("unsupported block version")
    entries = validators["validators"]
    if len(entries) > _MAX_VALIDATORS or int(validators["total"]) != len(entries):
        raise InvalidLightBlock("the list of validators is incomplete")
    powers = _powers((entry["pub_key"], entry["voting_power"]) for entry in entries)
    if _validators_hash(powers) != bytes.fromhex(header["validators_hash"]):
        raise InvalidLightBlock("the validators do not match the header")
    digest = _header_hash(header)
    if bytes.fromhex(commit["block_id"]["hash"]) != digest:
        raise InvalidLightBlock("the commit belongs to another header")
    return LightBlock(
        chain_id=header["chain_id"],
        height=height,
        time=sum(part * unit for part, unit in zip(_moment(header["time"]), (1, 1e-9), strict=True)),
        hash=digest,
        app_hash=bytes.fromhex(header["app_hash"]),
        validators=powers,
        signatures=tuple(_signatures(header["chain_id"], commit, list(powers))),
    )


def _powers(entries: Iterable[tuple[Mapping[str, Any], Any]]) -> dict[bytes, int]:
    powers: dict[bytes, int] = {}
    for key, power in entries:
        if key["type"] != _KEY_TYPE:
            raise InvalidLightBlock("a key is not an ed25519 key")
        public = base64.b64decode(key["value"], validate=True)
        if len(public) != _HASH or public in powers or int(power) < 1:
            raise InvalidLightBlock("a validator has an invalid key, is listed twice, or has no power")
        powers[public] = int(power)
    if not powers or sum(powers.values()) > _MAX_VOTING_POWER:
        raise InvalidLightBlock("no validators, or too much power")
    return powers


def _signatures(
    chain_id: str, commit: Mapping[str, Any], keys: Sequence[bytes]
) -> Iterable[tuple[bytes, bytes, bytes]]:
    """Yields the votes for this block. The commit has one entry for each validator, in the order of the set."""
    entries = commit["signatures"]
    if len(entries) != len(keys):
        raise InvalidLightBlock("the numbers of signatures and validators differ")
    for key, entry in zip(keys, entries, strict=True):
        if entry["block_id_flag"] != FLAG_COMMIT:
            continue  # absent, or voted for no block
        if bytes.fromhex(entry["validator_address"]) != address_of(key):
            raise InvalidLightBlock("a signature is in another validator's entry")
        signature = base64.b64decode(entry["signature"], validate=True)
        yield key, _vote(chain_id, commit, _timestamp(entry["timestamp"])), signature


def _is_signed(key: bytes, message: bytes, signature: bytes) -> bool:
    from nacl.exceptions import BadSignatureError
    from nacl.signing import VerifyKey

    try:
        VerifyKey(key).verify(message, signature)
    except (BadSignatureError, ValueError):
        return False
    return True


def _header_hash(header: Mapping[str, Any]) -> bytes:
    """Returns the Merkle root of the header's fields (types/block.go, Header.Hash). An empty field is an empty leaf."""
    version = header["version"]
    hashes = (
        *("last_commit_hash", "data_hash", "validators_hash", "next_validators_hash", "consensus_hash"),
        *("app_hash", "last_results_hash", "evidence_hash", "proposer_address"),
    )
    return _root(
        [
            _number(1, int(version["block"])) + _number(2, int(version.get("app", 0))),
            _bytes(1, header["chain_id"].encode()),
            _number(1, int(header["height"])),
            _timestamp(header["time"]),
            _block_id(header["last_block_id"]),
            *(_bytes(1, bytes.fromhex(header[name])) for name in hashes),
        ]
    )


def _validators_hash(powers: Powers) -> bytes:
    """Returns the hash of a validator set, which CometBFT computes from `SimpleValidator`s in the set's order
    (types/validator_set.go, Hash)."""
    return _root([_message(1, _bytes(1, key)) + _number(2, power) for key, power in powers.items()])


def _vote(chain_id: str, commit: Mapping[str, Any], timestamp: bytes) -> bytes:
    """Returns the bytes that a validator signs (types/vote.go, VoteSignBytes): a `CanonicalVote` with its length in
    front."""
    vote = (
        _number(1, _PRECOMMIT)
        + _fixed(2, int(commit["height"]))
        + _fixed(3, int(commit["round"]))
        + _message(4, _block_id(commit["block_id"]))
        + _message(5, timestamp)
        + _bytes(6, chain_id.encode())
    )
    return _varint(len(vote)) + vote


def _block_id(block_id: Mapping[str, Any]) -> bytes:
    """Encodes a `BlockID`, which has the same form as `CanonicalBlockID`."""
    parts = block_id["parts"]
    return _bytes(1, bytes.fromhex(block_id["hash"])) + _message(
        2, _number(1, int(parts["total"])) + _bytes(2, bytes.fromhex(parts["hash"]))
    )


def _timestamp(text: str) -> bytes:
    seconds, nanoseconds = _moment(text)
    return _number(1, seconds) + _number(2, nanoseconds)


def _moment(text: str) -> tuple[int, int]:
    """Returns the seconds since 1970 and the remaining nanoseconds (RFC 3339, UTC)."""
    match = _TIME.fullmatch(text)
    if match is None:
        raise InvalidLightBlock("not a valid time")
    return calendar.timegm(time.strptime(match[1], "%Y-%m-%dT%H:%M:%S")), int((match[2] or "").ljust(9, "0"))


def _root(leaves: Sequence[bytes]) -> bytes:
    """Returns the Merkle root (RFC 6962, 2.1). The prefix distinguishes leaves from inner nodes."""
    if len(leaves) == 1:
        return hashlib.sha256(b"\0" + leaves[0]).digest()
    split = 1 << (len(leaves) - 1).bit_length() - 1
    return hashlib.sha256(b"\1" + _root(leaves[:split]) + _root(leaves[split:])).digest()


# Protocol Buffers, encoded as by gogoproto for signing and hashing: fields in order, without fields that are 0 or
# empty, but with all messages that cannot be null.


def _number(field: int, value: int) -> bytes:
    return _varint(field << 3) + _varint(value & (1 << 64) - 1) if value else b""


def _fixed(field: int, value: int) -> bytes:
    return _varint(field << 3 | 1) + value.to_bytes(8, "little", signed=True) if value else b""


def _bytes(field: int, value: bytes) -> bytes:
    return _message(field, value) if value else b""


def _message(field: int, value: bytes) -> bytes:
    return _varint(field << 3 | 2) + _varint(len(value)) + value


def _varint(value: int) -> bytes:
    out = bytearray()
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    out.append(value)
    return bytes(out)
