"""The encoding and validation of proposals."""

from __future__ import annotations

import dataclasses
import struct
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorumkit.engines.bft.bridge import proposal
from quorumkit.engines.bft.bridge.engine_api import BEACON_ROOT, Payload, beacon_root, prev_randao
from quorumkit.engines.bft.bridge.proposal import Times, decode_proposal, encode_proposal, find_problem, read_proposal
from support.bft_payloads import HEAD, HEIGHT, payload

TIMES = Times(earliest=1_000, latest=1_010)


def objection(**changes: Any) -> str | None:
    return find_problem(decode_proposal(encode_proposal(payload(**changes))), head=HEAD, height=HEIGHT, times=TIMES)


def test_payload_round_trips() -> None:
    assert decode_proposal(encode_proposal(payload())) == payload()


def test_amsterdam_payload_has_its_own_version_and_the_height_as_slot() -> None:
    fields = {"slotNumber": hex(HEIGHT), "blockAccessList": "0xc180"}
    data = encode_proposal(payload(**fields))
    assert (data[0], encode_proposal(payload())[0], decode_proposal(data)) == (2, 1, payload(**fields))
    assert objection(**fields) is None
    assert objection(**fields | {"slotNumber": "0x1"}) == "the slot number is 1 at height 9"
    for other in (data[:-1], data + b"\0", b"\1" + data[1:], b"\2" + encode_proposal(payload())[1:]):
        with pytest.raises(ValueError, match=r"too early|too many"):
            decode_proposal(other)
    for name, value in fields.items():
        with pytest.raises(ValueError, match=r"cannot be part|not hexadecimal"):
            encode_proposal(payload(**{name: value}))


def test_transactions_and_requests_stay_apart() -> None:
    one = dataclasses.replace(payload(transactions=[]), requests=("0x01",))
    other = dataclasses.replace(payload(transactions=["0x01"]), requests=())
    assert encode_proposal(one) != encode_proposal(other)
    assert (decode_proposal(encode_proposal(one)), decode_proposal(encode_proposal(other))) == (one, other)


@given(
    numbers=st.lists(st.integers(0, 2**64 - 1), min_size=3, max_size=3),
    base_fee=st.integers(0, 2**256 - 1),
    extra=st.binary(max_size=32),
    transactions=st.lists(st.binary(max_size=40), max_size=5),
    requests=st.lists(st.binary(max_size=40), max_size=3),
    microseconds=st.integers(0, 2**53),
)
def test_payload_encoding_is_canonical(
    numbers: list[int], base_fee: int, extra: bytes, transactions: list[bytes], requests: list[bytes], microseconds: int
) -> None:
    changes = {
        "gasLimit": hex(numbers[0]),
        "gasUsed": hex(numbers[1]),
        "timestamp": hex(numbers[2]),
        "baseFeePerGas": hex(base_fee),
        "extraData": "0x" + extra.hex(),
        "transactions": ["0x" + transaction.hex() for transaction in transactions],
    }
    sent = Payload(
        fields=payload(**changes).fields,
        requests=tuple("0x" + request.hex() for request in requests),
        mark=microseconds / 1e6,
    )
    assert decode_proposal(encode_proposal(sent)) == sent


@given(st.binary(max_size=700))
def test_garbage_is_refused_cleanly(data: bytes) -> None:
    with pytest.raises(ValueError, match=r"."):
        decode_proposal(data)


@given(at=st.integers(0, len(encode_proposal(payload())) - 1), value=st.integers(0, 255))
def test_decoded_payload_encodes_to_the_same_bytes(at: int, value: int) -> None:
    changed = bytearray(encode_proposal(payload()))
    changed[at] = value
    try:
        found = decode_proposal(bytes(changed))
    except ValueError:
        return
    assert encode_proposal(found) == changed


@given(st.integers(0, len(encode_proposal(payload())) - 1))
def test_truncated_payload_is_refused(length: int) -> None:
    with pytest.raises(ValueError, match=r"."):
        decode_proposal(encode_proposal(payload())[:length])


def test_trailing_bytes_are_refused() -> None:
    with pytest.raises(ValueError, match="1 bytes too many"):
        decode_proposal(encode_proposal(payload()) + b"\x00")


def test_oversized_payload_is_refused_before_parsing() -> None:
    with pytest.raises(ValueError, match="bytes"):
        decode_proposal(b"\x01" + b"\x00" * proposal.MAX_PROPOSAL_SIZE)


def test_impossible_entry_counts_are_refused_at_once() -> None:
    data = encode_proposal(dataclasses.replace(payload(transactions=[]), requests=()))
    with pytest.raises(ValueError, match="too early"):
        decode_proposal(data[:-4] + struct.pack(">I", 0xFFFFFFFF))


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"withdrawals": [{"index": "0x0"}]}, "withdrawals"),
        ({"blobGasUsed": "0x20000"}, "blobGasUsed"),
        ({"blockAccessList": "0x"}, "blockAccessList"),
        ({"extraData": "0x" + "00" * 33}, "extraData"),
        ({"stateRoot": "0x00"}, "stateRoot"),
        ({"stateRoot": "02" * 32}, "hexadecimal"),
    ],
)
def test_invalid_block_fields_cannot_be_encoded(changes: dict[str, Any], expected: str) -> None:
    with pytest.raises(ValueError, match=expected):
        encode_proposal(payload(**changes))


def test_valid_proposal_is_accepted() -> None:
    assert objection() is None


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"parentHash": "0x" + "bb" * 32}, "not this node's head"),
        ({"blockNumber": "0x8"}, "number is 8"),
        ({BEACON_ROOT: beacon_root(HEIGHT + 1)}, "beacon root"),
        ({"prevRandao": prev_randao(HEAD.hash, HEIGHT - 1)}, "prevRandao"),
        ({"timestamp": hex(1_000)}, "not after the parent"),
        ({"timestamp": hex(1_011)}, "1 s too late"),
        ({"timestamp": hex(2**64 - 1)}, "too late"),
        ({"transactions": ["0x02f8", "0x03f8"]}, "blob"),
    ],
)
def test_hostile_proposal_is_rejected(changes: dict[str, Any], expected: str) -> None:
    found = objection(**changes)
    assert found is not None
    assert expected in found


def test_too_early_timestamp_is_rejected() -> None:
    times = Times(earliest=1_005, latest=1_010)
    found = find_problem(payload(), head=HEAD, height=HEIGHT, times=times)
    assert found == "the time is 4 s too early"


def test_block_has_one_payload_or_none_where_allowed() -> None:
    data = encode_proposal(payload())
    assert read_proposal([data], may_be_none=False) == payload()
    assert read_proposal([], may_be_none=True) is None
    with pytest.raises(ValueError, match="0 payloads"):
        read_proposal([], may_be_none=False)
    with pytest.raises(ValueError, match="2 payloads"):
        read_proposal([data, data], may_be_none=True)


def test_free_gas_block_may_not_raise_the_base_fee() -> None:
    """A block that is more than half full gives the next block a base fee."""
    full = payload(gasUsed=hex(10**9 // 2 + 1))
    assert find_problem(full, head=HEAD, height=HEIGHT, times=TIMES) is None
    found = find_problem(full, head=HEAD, height=HEIGHT, times=TIMES, free_gas=True)
    assert found is not None
    assert "a base fee" in found
    half = payload(gasUsed=hex(10**9 // 2))
    assert find_problem(half, head=HEAD, height=HEIGHT, times=TIMES, free_gas=True) is None
