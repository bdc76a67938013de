"""Block proposals: encoding, checks and timestamps.

A proposal's bytes come from a validator that may be malicious. So every payload has exactly one encoding, and fields
that no block of this network may have (blobs, withdrawals other than the grant) cannot be encoded at all.

    1 byte            version: 1, or 2 from the Amsterdam fork on; plus 128 if the block has the grant
    8 bytes           mark: when its proposer released it, in microseconds since 1970 (for the pace alone)
    fixed size        the fields of ExecutionPayloadV3 (execution-apis, src/engine/cancun.md) that have a fixed size, in
                      the order of `_FIXED`; numbers are unsigned and big-endian
    1 byte, bytes     extra data: length and content
    4 bytes, entries  execution requests (EIP-7685): their number, then each after its length (4 bytes)
    4 bytes, entries  transactions (EIP-2718): the same
    8 bytes           in version 2: the slot number (EIP-7843)
    4 bytes, bytes    in version 2: the block access list (EIP-7928): length and content
    20 bytes          with the grant (`grant.py`): its recipient

The block's hash covers everything except the mark. geth checks it.
"""

from __future__ import annotations

import math
import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from quorumkit.engines.bft.bridge.engine_api import (
    ACCESS_LIST,
    BEACON_ROOT,
    SLOT,
    Head,
    Payload,
    beacon_root,
    max_gas_for_free,
    prev_randao,
)
from quorumkit.engines.bft.bridge.grant import withdrawal

MAX_PROPOSAL_SIZE: Final = 12 * 1024 * 1024
"""Maximum size of an encoded payload, in bytes. A block has at most 8 MiB (EIP-7934), plus execution requests and
its access list."""

_OSAKA_VERSION, _AMSTERDAM_VERSION = 1, 2
_WITH_GRANT = 128
_ADDRESS_LENGTH = 20  # bytes
_MAX_MICROSECONDS = 1 << 53  # exact in a float; until the year 2255
_MAX_EXTRA_LENGTH = 32  # bytes (yellow paper, section 4.3.4)
_BLOB_TRANSACTION = "0x03"  # EIP-4844

_DATA = "data"
_NUMBER = "number"
_FIXED: Final[tuple[tuple[str, str, int], ...]] = (
    ("parentHash", _DATA, 32),
    ("feeRecipient", _DATA, 20),
    ("stateRoot", _DATA, 32),
    ("receiptsRoot", _DATA, 32),
    ("logsBloom", _DATA, 256),
    ("prevRandao", _DATA, 32),
    ("blockNumber", _NUMBER, 8),
    ("gasLimit", _NUMBER, 8),
    ("gasUsed", _NUMBER, 8),
    ("timestamp", _NUMBER, 8),
    ("baseFeePerGas", _NUMBER, 32),
    ("blockHash", _DATA, 32),
    (BEACON_ROOT, _DATA, 32),
)
_ABSENT: Final[Mapping[str, Any]] = {"blobGasUsed": "0x0", "excessBlobGas": "0x0"}
"""Fields that have this value in every block of the network, and so are not encoded."""

_HEAD = struct.Struct(">BQ")
_LENGTH = struct.Struct(">I")
_SLOT_AND_LENGTH = struct.Struct(">QI")


def encode_proposal(payload: Payload) -> bytes:
    """Encodes a payload.

    Raises:
        ValueError: the payload has unknown fields, or values that no block of this network may have.
    """
    fields = payload.fields
    for name, value in _ABSENT.items():
        if fields.get(name, value) != value:
            raise ValueError(f"{name} is {fields[name]}")
    recipient = _grant_recipient(payload)
    known = {name for name, _, _ in _FIXED} | _ABSENT.keys() | {"extraData", "transactions", "withdrawals"}
    if payload.is_amsterdam:
        known |= {SLOT, ACCESS_LIST}
    if unknown := fields.keys() - known:
        raise ValueError(f"{min(unknown)} cannot be part of a proposal")
    version = (_AMSTERDAM_VERSION if payload.is_amsterdam else _OSAKA_VERSION) + (_WITH_GRANT if recipient else 0)
    parts = [_HEAD.pack(version, round(payload.mark * 1e6))]
    for name, kind, size in _FIXED:
        if name not in fields:
            raise ValueError(f"{name} is missing")
        value = fields[name]
        part = _bytes(value) if kind is _DATA else int(value, 16).to_bytes(size, "big")
        if len(part) != size:
            raise ValueError(f"{name} has {len(part)} bytes")
        parts.append(part)
    extra = _bytes(fields["extraData"])
    if len(extra) > _MAX_EXTRA_LENGTH:
        raise ValueError(f"extraData has {len(extra)} bytes")
    parts.append(bytes([len(extra)]) + extra)
    for entries in (payload.requests, fields["transactions"]):
        parts.append(_LENGTH.pack(len(entries)))
        for entry in entries:
            content = _bytes(entry)
            parts += _LENGTH.pack(len(content)), content
    if payload.is_amsterdam:
        access_list = _bytes(fields.get(ACCESS_LIST, ""))
        parts += _SLOT_AND_LENGTH.pack(int(fields[SLOT], 16), len(access_list)), access_list
    return b"".join([*parts, recipient])


def _grant_recipient(payload: Payload) -> bytes:
    """Returns the address that gets the payload's grant; empty if it has none."""
    if not payload.withdrawals:
        return b""
    address = payload.withdrawals[0].get("address", "0x")
    if len(_bytes(address)) != _ADDRESS_LENGTH or payload.withdrawals != [withdrawal(address)]:
        raise ValueError(f"withdrawals is {payload.withdrawals}")
    return _bytes(address)


def decode_proposal(data: bytes) -> Payload:
    """Decodes a payload. Accepts only the bytes that `encode_proposal` returns for that payload.

    Raises:
        ValueError: the data is not a payload.
    """
    if len(data) > MAX_PROPOSAL_SIZE:
        raise ValueError(f"{len(data)} bytes")
    reader = _Reader(data)
    first, microseconds = _HEAD.unpack(reader.read(_HEAD.size))
    has_grant, version = divmod(first, _WITH_GRANT)
    if version not in (_OSAKA_VERSION, _AMSTERDAM_VERSION):
        raise ValueError(f"version {first}")
    if microseconds > _MAX_MICROSECONDS:
        raise ValueError("the mark is out of range")
    fields: dict[str, Any] = {}
    for name, kind, size in _FIXED:
        content = reader.read(size)
        fields[name] = "0x" + content.hex() if kind is _DATA else hex(int.from_bytes(content, "big"))
    length = reader.read(1)[0]
    if length > _MAX_EXTRA_LENGTH:
        raise ValueError(f"{length} bytes of extra data")
    fields["extraData"] = "0x" + reader.read(length).hex()
    requests = reader.entries()
    fields["transactions"] = reader.entries()
    if version == _AMSTERDAM_VERSION:
        slot, length = _SLOT_AND_LENGTH.unpack(reader.read(_SLOT_AND_LENGTH.size))
        fields |= {SLOT: hex(slot), ACCESS_LIST: "0x" + reader.read(length).hex()}
    fields["withdrawals"] = [withdrawal("0x" + reader.read(_ADDRESS_LENGTH).hex())] if has_grant else []
    if reader.left:
        raise ValueError(f"{reader.left} bytes too many")
    return Payload(fields={**fields, **_ABSENT}, requests=tuple(requests), mark=microseconds / 1e6)


@dataclass(frozen=True)
class Times:
    """Range of allowed timestamps for a block, in seconds since 1970, inclusive."""

    earliest: int
    latest: int


def find_problem(  # noqa: PLR0911
    payload: Payload, *, head: Head, height: int, times: Times, free_gas: bool = False
) -> str | None:
    """Returns the problem with a proposed payload as the block after `head` at that consensus height; None if there is
    none that can be found without executing the block."""
    fields = payload.fields
    if payload.parent_hash != head.hash:
        return f"the parent is {payload.parent_hash}, not this node's head {head.hash}"
    if payload.number != head.number + 1:
        return f"the number is {payload.number} after {head.number}"
    if payload.beacon_root != beacon_root(height):
        return f"the beacon root is {payload.beacon_root} at height {height}"
    if payload.is_amsterdam and fields[SLOT] != hex(height):
        return f"the slot number is {int(fields[SLOT], 16)} at height {height}"
    if fields["prevRandao"] != prev_randao(payload.parent_hash, height):
        return "prevRandao does not match the parent and height"
    if payload.timestamp <= head.timestamp:
        return f"the time {payload.timestamp} is not after the parent's, {head.timestamp}"
    if payload.timestamp < times.earliest:
        return f"the time is {times.earliest - payload.timestamp} s too early"
    if payload.timestamp > times.latest:
        return f"the time is {payload.timestamp - times.latest} s too late"
    used, maximum = int(fields["gasUsed"], 16), max_gas_for_free(int(fields["gasLimit"], 16))
    if free_gas and used > maximum:
        return f"the block uses {used} gas: with more than {maximum}, the next block would have a base fee"
    if any(transaction.startswith(_BLOB_TRANSACTION) for transaction in fields["transactions"]):
        return "the block has a blob transaction"
    return None


def read_proposal(txs: Sequence[bytes], *, may_be_none: bool) -> Payload | None:
    """Returns the payload of a proposed or decided block; None if it has none, and `may_be_none` allows that.

    Raises:
        ValueError: the block is invalid.
    """
    if not txs and may_be_none:
        return None
    if len(txs) != 1:
        raise ValueError(f"{len(txs)} payloads instead of one")
    return decode_proposal(txs[0])


class _Reader:
    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0

    @property
    def left(self) -> int:
        return len(self._data) - self._at

    def read(self, size: int) -> bytes:
        if size > self.left:
            raise ValueError("the data ends too early")
        content = self._data[self._at : self._at + size]
        self._at += size
        return content

    def entries(self) -> list[str]:
        (count,) = _LENGTH.unpack(self.read(_LENGTH.size))
        if count * _LENGTH.size > self.left:
            raise ValueError("the data ends too early")
        entries = []
        for _ in range(count):
            (length,) = _LENGTH.unpack(self.read(_LENGTH.size))
            entries.append("0x" + self.read(length).hex())
        return entries


def _bytes(value: str) -> bytes:
    if not value.startswith("0x"):
        raise ValueError(f"{value[:20]!r} is not hexadecimal")
    return bytes.fromhex(value[2:])


# Release times and timestamps of blocks. Pure: the caller provides the time.
#
# There are three clocks. The wall clocks of validators may be wrong by 30 s or more. The machine's steady clock only
# measures intervals. *Network time* is agreed on by consensus: each block's consensus time is the median of the times
# at which the validators signed the previous block (CometBFT's BFT time), so no third of the validators can shift it.
# When a node learns a consensus time, it knows the difference to its own clocks, and from then on gets network time
# from its steady clock. Block timestamps are checked with network time, never with wall clocks. If even this fails,
# there is always one timestamp that all nodes accept, so that wrong clocks can never stop the chain.


AHEAD: Final = 10.0
"""Maximum time that a block's timestamp may be ahead of network time, in seconds. A busy node learns network time some
seconds late."""
BEHIND: Final = 60.0
"""Maximum time that a timestamp may be behind network time, in seconds, unless the parent requires more."""
UNSURE: Final = 50.0
"""Additional tolerance in both directions for a node that has just started and knows only its wall clock, in
seconds."""
PATIENT: Final = 3
"""Number of proposals at one height after which the always accepted timestamp is valid, however old it is. It is not
valid from the first proposal, as a single malicious validator could then make the next block's timestamp old."""
FAR_AHEAD: Final = 60.0
"""Maximum time that a height's consensus time may be ahead of all clocks that the node knows, in seconds."""
_MAX_PROPOSALS_BEFORE_FAR_TIME: Final = 10
"""Number of proposals at one height after which a consensus time is accepted that is further ahead."""
_PROPOSED_AFTER: Final = 2 * PATIENT
"""Number of proposals after which a node itself proposes that timestamp. Busy nodes miss some proposals, and would
still reject it."""

_START = 0.05  # minimum seconds between the start of a build and the release
# seconds that geth needs per transaction (measured: 0.1 to 0.15 ms for transfers, on a busy machine)
_PER_TRANSACTION = 0.0002
_MAX_LEAD = 0.5  # fraction of a period
_MAX_OVERTIME = 0.2
"""Seconds beyond a period for which a proposer may wait: half of what `cometbft_config.propose_timeout` allows."""


@dataclass(frozen=True)
class Instant:
    """A point in time on two clocks, in seconds: the wall clock (since 1970), and the machine's steady clock."""

    wall: float
    steady: float


@dataclass
class NetworkClock:
    """Network time, as one node knows it."""

    _network: float | None = None
    _steady: float = 0.0

    def learn(self, block_time: float, signed: Instant | None) -> None:
        """Updates network time with a height's consensus time. That is the time when the validators signed the previous
        block, at which this node committed it. `signed` is that moment; None if this node did not take part."""
        if signed is not None:
            self._network, self._steady = block_time, signed.steady

    @property
    def is_sure(self) -> bool:
        """Whether network time is known, and not only the wall clock."""
        return self._network is not None

    def at(self, moment: Instant) -> float:
        """Returns the network time at that moment."""
        return moment.wall if self._network is None else self._network + moment.steady - self._steady


@dataclass
class Lag:
    """Time from the validators' decision of a height until this node's, by the node's wall clock.

    A fast clock and a node that is behind both have a large lag. The lag of a fast clock is constant; the lag of a node
    that catches up shrinks by about one period with each height.
    """

    period: float
    seconds: float = 0.0
    _gained: float = 0.0

    def measure(self, block_time: float, decided: Instant) -> None:
        """Takes a height's consensus time, and the moment when this node decided the height before."""
        before, self.seconds = self.seconds, decided.wall - block_time
        self._gained = before - self.seconds

    @property
    def is_constant(self) -> bool:
        return abs(self._gained) <= self.period / 2

    @property
    def catches_up(self) -> bool:
        """Whether the node goes through heights whose blocks are overdue, or decided long ago."""
        return self.seconds > 2 * self.period and self._gained > self.period / 2


def first_timestamp(parent: int, block_time: float) -> int:
    """Returns the timestamp that all nodes always accept. It follows from the parent's timestamp and the height's
    consensus time, which CometBFT has checked. Normally it is one period behind network time."""
    return max(parent + 1, math.floor(block_time))


def too_far_ahead(
    block_time: float, parent: int, clock: NetworkClock, now: Instant, *, seen: int, members: int
) -> float | None:
    """Returns by how many seconds a height's consensus time is too far ahead; None if it is acceptable.

    Consensus time is the median of the clocks of those validators whose votes for the last height the proposer has
    collected. If a third of all clocks are fast, it can be a fast one, although most clocks are right. As time on a
    chain never goes back, nodes reject such a proposal, and the next proposer may have collected other votes.

    A time that follows the chain's own time is accepted regardless of the wall clock, as fast clocks may have been
    corrected since. And once each of `members` has proposed, no other time is possible for this height.
    """
    ahead = block_time - max(now.wall, clock.at(now), parent)
    is_acceptable = ahead <= FAR_AHEAD or seen >= max(PATIENT, min(members, _MAX_PROPOSALS_BEFORE_FAR_TIME))
    return None if is_acceptable else ahead


def acceptable_timestamps(parent: int, block_time: float, clock: NetworkClock, now: Instant, *, seen: int) -> Times:
    """Returns the timestamps that are accepted from a proposer, after `seen` earlier proposals at this height."""
    first = first_timestamp(parent, block_time)
    network = clock.at(now)
    unsure = 0.0 if clock.is_sure else UNSURE
    latest = max(first, math.floor(network + AHEAD + unsure))
    earliest = first if seen >= PATIENT else max(first, math.floor(network - BEHIND - unsure))
    return Times(earliest, latest)


def chosen_timestamp(parent: int, block_time: float, clock: NetworkClock, release: Instant, *, seen: int) -> int:
    """Returns the timestamp to propose for a block that is released at `release`."""
    first = first_timestamp(parent, block_time)
    return first if seen >= _PROPOSED_AFTER else max(first, math.floor(clock.at(release)))


@dataclass(frozen=True)
class Released:
    """Release time of a block, and the time when it arrived at this node."""

    mark: float
    """Release time by the proposer's wall clock."""
    seen: Instant
    """Arrival time at this node."""


def released_at(block: Released, period: float) -> float:
    """Returns the release time of a block by this node's steady clock.

    Uses the block's mark if it is plausible. Then the block period is exact, because transmission times do not add up,
    and small differences between clocks cancel out as proposers take turns. If the mark is implausible (a wrong clock,
    or a malicious proposer), uses the arrival time.
    """
    tolerance = _tolerance(period)
    delay = block.seen.wall - block.mark
    return block.seen.steady - (delay if abs(delay) <= tolerance else 0.0)


def release_time(last: Released | None, *, parent: int, period: float, clock: NetworkClock, now: Instant) -> float:
    """Returns the release time of the next block by this node's steady clock.

    That is one period after the last release. If the block's timestamp would be ahead of network time, the release is
    delayed, so that block time does not run ahead of real time. It is never so late that the others stop waiting.
    """
    at = now.steady
    if last is not None:
        at = max(at, released_at(last, period) + period)
    ahead = parent + 1 - clock.at(Instant(now.wall + at - now.steady, at))
    delay = min(max(0.0, ahead), period / 2) if clock.is_sure else 0.0
    return min(at + delay, now.steady + period + _MAX_OVERTIME)


def release_mark(due: float, now: Instant, period: float) -> float:
    """Returns the mark for a block that is released now. If the release is slightly late, returns the time when it was
    due, so that the next block catches up."""
    late = now.steady - due
    return now.wall - late if 0 <= late <= period / 4 else now.wall


def build_lead(pending: int, period: float) -> float:
    """Returns how many seconds before its release a block is built: as late as possible, to include the newest
    transactions."""
    return min(_START + pending * _PER_TRANSACTION, (period or 1.0) * _MAX_LEAD)


def _tolerance(period: float) -> float:
    return period / 4 + 0.25
