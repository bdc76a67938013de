"""Decoding calls, events and errors, compared with eth-abi and with hostile data."""

from __future__ import annotations

from typing import Any

import pytest
from eth_abi.abi import encode
from eth_utils.abi import function_signature_to_4byte_selector
from eth_utils.address import to_checksum_address
from eth_utils.crypto import keccak
from hypothesis import given
from hypothesis import strategies as st

from quorumkit.ethereum.abi import Interfaces
from quorumkit.ethereum.contracts import contract_abis

OWNER = "0x" + "ab" * 20


def interface(name: str, *types: str, kind: str = "function", indexed: tuple[int, ...] = ()) -> list[dict[str, Any]]:
    inputs = [{"name": f"a{at}", "type": each, "indexed": at in indexed} for at, each in enumerate(types)]
    return [{"type": kind, "name": name, "inputs": inputs}]


def called(signature: str, types: list[str], values: list[Any]) -> str:
    return "0x" + (function_signature_to_4byte_selector(signature) + encode(types, values)).hex()


def shown(value: Any, kind: str) -> Any:
    """Returns the value as it is displayed."""
    if isinstance(value, list | tuple):
        return [shown(each, kind.rpartition("[")[0]) for each in value]
    if isinstance(value, bool):
        return str(value).lower()
    if kind == "address":
        return to_checksum_address(value)
    return "0x" + value.hex() if isinstance(value, bytes) else str(value)


OF_TYPE: dict[str, st.SearchStrategy[Any]] = {
    "uint256": st.integers(0, 2**256 - 1),
    "int64": st.integers(-(2**63), 2**63 - 1),
    "bool": st.booleans(),
    "address": st.binary(min_size=20, max_size=20).map(lambda each: "0x" + each.hex()),
    "bytes": st.binary(max_size=70),
    "bytes7": st.binary(min_size=7, max_size=7),
    "string": st.text("abc xyz".replace(" ", "äß"), max_size=70),
    "uint8[]": st.lists(st.integers(0, 255), max_size=5),
    "string[2]": st.lists(st.sampled_from(["", "ä", "x" * 40]), min_size=2, max_size=2),
    "int16[2][]": st.lists(st.lists(st.integers(-9, 9), min_size=2, max_size=2), max_size=3),
}


@given(st.data())
def test_values_encoded_by_eth_abi_are_decoded(data: st.DataObject) -> None:
    types = data.draw(st.lists(st.sampled_from(sorted(OF_TYPE)), max_size=5))
    values = [data.draw(OF_TYPE[each]) for each in types]
    decoded = Interfaces([interface("f", *types)]).call(called(f"f({','.join(types)})", types, values))
    assert decoded is not None
    assert decoded.signature == f"f({','.join(types)})"
    assert [value for _, _, value in decoded.arguments] == [
        shown(value, kind) for value, kind in zip(values, types, strict=True)
    ]


def test_tuples_are_decoded_with_field_names() -> None:
    parts = [{"name": "to", "type": "address"}, {"name": "notes", "type": "string[]"}]
    abi = [{"type": "function", "name": "pay", "inputs": [{"name": "all", "type": "tuple[]", "components": parts}]}]
    data = called("pay((address,string[])[])", ["(address,string[])[]"], [[(OWNER, ["a", "b"]), (OWNER, [])]])
    decoded = Interfaces([abi]).call(data)
    assert decoded is not None
    to = to_checksum_address(OWNER)
    assert decoded.to_json() == {
        "name": "pay",
        "signature": "pay((address,string[])[])",
        "arguments": [
            {
                "name": "all",
                "type": "(address,string[])[]",
                "value": [{"to": to, "notes": ["a", "b"]}, {"to": to, "notes": []}],
            }
        ],
    }


def test_token_events_are_distinguished_by_indexed_fields() -> None:
    """ERC-20's and ERC-721's Transfer have one signature."""
    topic = "0x" + keccak(text="Transfer(address,address,uint256)").hex()
    word = "0x" + "00" * 12 + "ab" * 20
    types = ("address", "address", "uint256")
    both = Interfaces([interface("Transfer", *types, kind="event", indexed=which) for which in [(0, 1), (0, 1, 2)]])
    for topics, data in (
        ([topic, word, word], hex(7)[2:].zfill(64)),
        ([topic, word, word, "0x" + "00" * 31 + "07"], ""),
    ):
        decoded = both.event(topics, "0x" + data)
        assert decoded is not None
        assert [value for _, _, value in decoded.arguments] == [to_checksum_address(OWNER)] * 2 + ["7"]
    assert both.event([topic], "0x") is None
    assert both.event([], "0x") is None


def test_long_indexed_values_are_shown_as_hashes() -> None:
    messages = interface("Said", "string", kind="event", indexed=(0,))
    topics = ["0x" + keccak(text="Said(string)").hex(), "0x" + "cd" * 32]
    decoded = Interfaces([messages]).event(topics, "0x")
    assert decoded is not None
    assert decoded.arguments == (("a0", "string", topics[1]),)


def test_standard_reverts_are_decoded_without_an_abi() -> None:
    decoded = Interfaces().error(called("Error(string)", ["string"], ["too little\x1b[31m\u202e"]))
    assert decoded is not None
    assert decoded.arguments == (("reason", "string", "too little?[31m?"),)  # no terminal control characters


def test_self_referencing_data_is_given_up() -> None:
    """Each level has 64 offsets to the same next level: 64 to the power of 8 values in 17 kB."""
    depth, width = 8, 64
    level = width.to_bytes(32, "big") + b"".join((width * 32).to_bytes(32, "big") for _ in range(width))
    data = function_signature_to_4byte_selector("f(uint8" + "[]" * depth + ")") + (32).to_bytes(32, "big")
    assert Interfaces([interface("f", "uint8" + "[]" * depth)]).call("0x" + (data + level * depth).hex()) is None


@given(st.binary(max_size=200), st.sampled_from(["uint8[]", "string", "bytes[3]", "int16[2][]", "address"]))
def test_arbitrary_data_does_not_crash_the_decoder(data: bytes, kind: str) -> None:
    selector = function_signature_to_4byte_selector(f"f({kind})")
    Interfaces([interface("f", kind)]).call("0x" + (selector + data).hex())


def test_unknown_call_is_not_decoded() -> None:
    known = Interfaces(contract_abis())
    assert known.call("0x") is None
    assert known.call("0xdeadbeef") is None


@pytest.mark.parametrize("kind", ["nonsense", "Shop.Kind", "uint8[", "mapping(address=>uint256)"])
def test_entry_with_an_unknown_type_is_skipped(kind: str) -> None:
    """A library's function names its enum."""
    known = Interfaces([[*interface("f", kind), {}, "text", {"type": "error"}, *interface("g", "uint8")]])  # type: ignore[list-item]
    call = known.call(called("g(uint8)", ["uint8"], [7]))
    assert call is not None
    assert str(call) == "g(a0: 7)"
