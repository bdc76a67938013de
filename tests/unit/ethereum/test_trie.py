"""Roots of tries, compared with another implementation's."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as some
from trie.hexary import HexaryTrie

from quorumkit.ethereum.hashing import EMPTY_ROOT, TrieRoot


@given(some.dictionaries(some.binary(min_size=3, max_size=3), some.binary(min_size=1, max_size=40), max_size=60))
def test_root_matches_the_reference_trie(values: dict[bytes, bytes]) -> None:
    other, root = HexaryTrie({}), TrieRoot()
    for key, value in sorted(values.items()):
        other[key] = value
        root.add(key, value)
    assert root.root() == other.root_hash


def test_empty_root_and_key_order() -> None:
    root = TrieRoot()
    root.add(b"\2" * 32, b"2")
    for late in (b"\2" * 32, b"\1" * 32):
        with pytest.raises(ValueError, match="is not greater"):
            root.add(late, b"1")
    assert TrieRoot().root() == EMPTY_ROOT == HexaryTrie({}).root_hash
