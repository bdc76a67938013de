"""Finding a block's proposer from its header."""

from __future__ import annotations

from typing import Any

import pytest

from quorumkit.model.consensus import consensus_of

SEALED: dict[str, Any] = {
    "baseFeePerGas": "0x0",
    "difficulty": "0x2",
    "extraData": "0x71756f72756d6b69740000000000000000000000000000000000000000000000405fa278eda4eaf2ad19ac72d6f8119b044e3105a59bd5ca04d6c4d7213216c9618d0b38530f67c42a1809a6ad30b1b83c7db254a30ffc706f321f6ca9e8e5c400",  # noqa: E501
    "gasLimit": "0x1c9c380",
    "gasUsed": "0x0",
    "logsBloom": "0x" + "00" * 256,
    "miner": "0x0000000000000000000000000000000000000000",
    "mixHash": "0x0000000000000000000000000000000000000000000000000000000000000000",
    "nonce": "0x0000000000000000",
    "number": "0x1",
    "parentHash": "0x81d33ebb4bccfa7d9439812e5995afc6fb4d8602621656e2e9342ff6b2ef7e35",
    "receiptsRoot": "0x56e81f171bcc55a6ff8345e692c0f86e5b48e01b996cadc001622fb5e363b421",
    "sha3Uncles": "0x1dcc4de8dec75d7aab85b567b6ccd41ad312451b948a7413f0a142fd40d49347",
    "stateRoot": "0x507c83611bb8f79dea119b8b79285d66acc90767134c5c055628a6e6ac9ec03d",
    "timestamp": "0x6b23870e",
    "transactionsRoot": "0x56e81f171bcc55a6ff8345e692c0f86e5b48e01b996cadc001622fb5e363b421",
}
"""A block that go-ethereum 1.13.15 sealed."""

SIGNER = "0xd7cbe38c9d722e6347cd4e1c8100657fdb1a88b5"
"""What that client answered to `clique_getSigner`."""


def test_seal_identifies_the_signer() -> None:
    assert consensus_of("clique").proposer(SEALED) == SIGNER


@pytest.mark.parametrize(
    ("fields", "proposer"),
    [
        ({"extraData": "0x" + "00" * 97}, None),  # the first block's
        ({"extraData": "0x"}, None),
        ({"extraData": "0x" + "ff" * 97}, None),
    ],
)
def test_invalid_seal_has_no_signer(fields: dict[str, str], proposer: str | None) -> None:
    assert consensus_of("clique").proposer(SEALED | fields) is proposer


@pytest.mark.parametrize("kind", ["bft", "qbft", "ibft", "raft"])
def test_other_consensus_kinds_name_the_proposer_in_the_header(kind: str) -> None:
    assert consensus_of(kind).proposer({"miner": "0x" + "AB" * 20}) == "0x" + "ab" * 20
    assert consensus_of(kind).proposer({"miner": "0x" + "00" * 20}) is None
