"""The validator contract: its calls, events and storage in the genesis.

Encodes calls and decodes responses as in JSON-RPC (contract ABI specification).
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from importlib.resources import files
from typing import Any

from quorumkit.ethereum.hashing import checksum_address, keccak256

# The contract in the genesis block that stores a network's validators and the rules for changing them.
#
# `Validators.sol` is the source, and compile.mjs creates `Validators.json` from it. All functions here are pure.


ADDRESS = "0x0000000000000000000000000000000000001000"
"""Address of the contract on every network: above the addresses of precompiles, in a range that other chains use for
system contracts too."""

POWER = 1
"""Voting power of each validator in the contract (`POWER` in the source) and its events."""

CONSENSUS_POWER = 10
"""Voting power in CometBFT of a validator with `POWER`. With a power of 1, a validator that is behind would not fetch
blocks in a network of four or five: to check whether the chain can continue without it, CometBFT divides the total
power by three as integers (blocksync/reactor.go, localNodeBlocksTheChain)."""

MAX_VALIDATORS = 100
"""Maximum number of validators (`MAX_VALIDATORS` in the source)."""

KEY_SIZE = 32
"""Size of an ed25519 public key, in bytes."""


@dataclass(frozen=True)
class Validator:
    """A current validator."""

    account: str
    """Account that votes in the contract: an address in 0x-hex."""
    key: bytes
    """Public ed25519 key that verifies the validator's consensus votes."""


@cache
def artifact() -> dict[str, Any]:
    """Returns the compiler's output: `abi`, `selectors`, `deployedBytecode`, `storage`, `members` and `metadata`."""
    contents: dict[str, Any] = json.loads(files(__package__).joinpath("Validators.json").read_bytes())
    return contents


_WORD = 32  # bytes
NO_KEY = bytes(KEY_SIZE)
"""Key in a vote that removes a validator."""


@dataclass(frozen=True)
class Vote:
    """A valid vote."""

    voter: str
    account: str
    key: bytes
    """New key of the account; `NO_KEY` removes the validator."""
    until: int
    """Block time at which the vote expires, in seconds."""


def vote_call(account: str, key: bytes) -> str:
    """Returns the data of a transaction that votes to set the key of `account` to `key`."""
    return _call("vote(address,bytes32)", int(account, 16).to_bytes(_WORD, "big"), key)


def withdraw_call(account: str) -> str:
    """Returns the data of a transaction that withdraws a vote."""
    return _call("withdraw(address)", int(account, 16).to_bytes(_WORD, "big"))


def validators_call() -> str:
    """Returns the data of the call that lists the validators."""
    return _call("validators()")


def votes_call() -> str:
    """Returns the data of the call that lists the valid votes."""
    return _call("votes()")


def threshold_call() -> str:
    """Returns the data of the call that returns the number of votes needed for a change."""
    return _call("threshold()")


def read_validators(answer: str) -> list[Validator]:
    """Decodes the response to `validators_call`.

    Raises:
        ValueError: it has another format.
    """
    return [Validator(_account(account), key) for account, key in _list(answer, 2)]


def read_votes(answer: str) -> list[Vote]:
    """Decodes the response to `votes_call`.

    Raises:
        ValueError: it has another format.
    """
    return [
        Vote(_account(voter), _account(account), key, int.from_bytes(until, "big"))
        for voter, account, key, until in _list(answer, 4)
    ]


def read_number(answer: str) -> int:
    """Decodes the response to `threshold_call`.

    Raises:
        ValueError: it has another format.
    """
    (number,) = _words(answer)
    return int.from_bytes(number, "big")


def refusal_reason(data: str) -> str | None:
    """Returns the name of the contract's error, such as `NotAValidator`, from the revert data of a failed call; None if
    it is no error of the contract."""
    for entry in artifact()["abi"]:
        if entry["type"] == "error":
            name = f"{entry['name']}({','.join(part['type'] for part in entry['inputs'])})"
            if data.removeprefix("0x").startswith(keccak256(name.encode())[:4].hex()):
                return str(entry["name"])
    return None


def _call(function: str, *words: bytes) -> str:
    if any(len(word) != _WORD for word in words):
        raise ValueError("a key is 32 bytes")
    return str(artifact()["selectors"][function]) + b"".join(words).hex()


def _list(answer: str, width: int) -> list[list[bytes]]:
    """Decodes a dynamic array of structs with `width` words."""
    words = _words(answer)
    if len(words) < 2 or int.from_bytes(words[0], "big") != _WORD:
        raise ValueError("not a list")
    body = words[2:]
    if len(body) != int.from_bytes(words[1], "big") * width:
        raise ValueError("a list with the wrong length")
    return [body[index : index + width] for index in range(0, len(body), width)]


def _words(answer: str) -> list[bytes]:
    data = bytes.fromhex(answer.removeprefix("0x"))
    if not data or len(data) % _WORD:
        raise ValueError(f"a response of {len(data)} bytes")
    return [data[index : index + _WORD] for index in range(0, len(data), _WORD)]


def _account(word: bytes) -> str:
    if any(word[:12]):
        raise ValueError("not an address")
    return checksum_address(word[12:].hex())


# The contract's event `ValidatorUpdate`, from which consensus gets its validators.


UPDATE_TOPIC = "0x71382d41d72fbd8eb5a9427f86e5d7f785f913062cd54b4e8dd8c9a050d0fb02"
"""Keccak-256 of `ValidatorUpdate(address,bytes32,uint64)`. A constant, as all commands import this module."""

_HEX_WORD = 66  # characters of a word in 0x-hex
_BLOOM_BYTES = 256


def may_have_updates(bloom: str) -> bool:
    """Returns whether a block with that `logsBloom` (Yellow Paper, 4.4.1) can have logs of the contract. If not, its
    logs need not be queried.

    Raises:
        ValueError: `bloom` is not a bloom filter.
    """
    bits = bytes.fromhex(bloom.removeprefix("0x"))
    if len(bits) != _BLOOM_BYTES:
        raise ValueError(f"a bloom filter of {len(bits)} bytes")
    number = int.from_bytes(bits, "big")
    return all(number >> bit & 1 for bit in _log_bits())


def updates_filter(block_hash: str) -> dict[str, Any]:
    """Returns the parameter of `eth_getLogs` that selects the updates in one block (EIP-234)."""
    return {"blockHash": block_hash, "address": ADDRESS, "topics": [UPDATE_TOPIC]}


def validator_updates(logs: Sequence[Mapping[str, Any]]) -> list[tuple[bytes, int]]:
    """Returns the keys whose voting power a block changes, with their new power; 0 removes a key. `logs` are the
    block's logs from JSON-RPC, in any order; logs of other contracts are ignored.

    The contract changes a key at most once per block. If there were two updates of a key, the last one would count, as
    CometBFT accepts only one.

    Raises:
        ValueError, KeyError, TypeError: a log of the contract has another format.
    """
    ours = [log for log in logs if int(log["address"], 16) == int(ADDRESS, 16) and log["topics"][:1] == [UPDATE_TOPIC]]
    found: dict[bytes, int] = {}
    for log in sorted(ours, key=lambda log: int(log["logIndex"], 16)):
        _, _, key = log["topics"]
        if len(key) != _HEX_WORD or len(log["data"]) != _HEX_WORD:
            raise ValueError("a ValidatorUpdate with the wrong format")
        found.pop(bytes.fromhex(key[2:]), None)
        found[bytes.fromhex(key[2:])] = int(log["data"], 16)
    return list(found.items())


def bloom_bits(address: str) -> int:
    """Returns the bits that any log of a contract sets in a block's `logsBloom`, as a number."""
    return sum({1 << bit for bit in _bits(bytes.fromhex(address[2:]))})


def _bits(item: bytes) -> list[int]:
    digest = keccak256(item)
    return [int.from_bytes(digest[index : index + 2], "big") & 2047 for index in (0, 2, 4)]


@cache
def _log_bits() -> list[int]:
    """Returns the bits that a log of `ValidatorUpdate` sets in a block's `logsBloom`."""
    return [*_bits(bytes.fromhex(ADDRESS[2:])), *_bits(bytes.fromhex(UPDATE_TOPIC[2:]))]


# The contract's account in the genesis block.
#
# The storage layout follows the Solidity documentation, "Layout of State Variables in Storage". The compiler has
# written each variable's slot and offset to `Validators.json`.


def genesis_account(first: Sequence[Validator]) -> dict[str, Any]:
    """Returns the contract's entry in `alloc`, with `first` as the validators. The contract has no balance, and a
    contract's initial nonce (EIP-161).

    Raises:
        ValueError: the contract's own rules do not allow these validators.
    """
    return {
        "balance": "0x0",
        "nonce": "0x1",
        "code": artifact()["deployedBytecode"],
        "storage": {_hex(slot): _hex(word) for slot, word in sorted(_storage(first).items())},
    }


def storage_without(survivors: Sequence[Validator], lost: Sequence[Validator], recovery: int) -> dict[str, str]:
    """Returns the storage words that leave the contract with the survivors alone, by slot. All earlier votes become
    void, as the count of changes jumps with the number of the recovery."""
    variables, entry = artifact()["storage"], artifact()["members"]["struct Validators.Entry"]
    words = dict.fromkeys(_storage([*survivors, *lost]), 0) | _storage(survivors)
    changes = recovery << 32
    words[variables["changes"]["slot"]] = changes  # `changedIn`, in the same word, is 0
    for validator in (*survivors, *lost):
        slot = _slot_of(int(validator.account, 16), variables["entries"]["slot"]) + entry["changed"]["slot"]
        words[slot] |= changes << (8 * entry["changed"]["offset"])
    return {_hex(slot): _hex(word) for slot, word in sorted(words.items())}


def _storage(first: Sequence[Validator]) -> dict[int, int]:
    """Returns the storage words that are not 0, by slot."""
    _check(first)
    variables = {name: position["slot"] for name, position in artifact()["storage"].items()}
    entry = artifact()["members"]["struct Validators.Entry"]
    words = {variables["accounts"]: len(first)}
    items = _number(keccak256(_word(variables["accounts"])))
    for index, validator in enumerate(first):
        account, key = int(validator.account, 16), _number(validator.key)
        words[items + index] = account
        base = _slot_of(account, variables["entries"])
        words[base + entry["key"]["slot"]] = key
        # `changed`, in the same word, is 0.
        words[base + entry["position"]["slot"]] = (index + 1) << (8 * entry["position"]["offset"])
        words[_slot_of(key, variables["owners"])] = account
    return words


def _check(first: Sequence[Validator]) -> None:
    accounts = [int(validator.account, 16) for validator in first]
    keys = [validator.key for validator in first]
    if not 1 <= len(first) <= MAX_VALIDATORS:
        raise ValueError(f"there must be 1 to {MAX_VALIDATORS} validators, not {len(first)}")
    if any(not 0 < account < 1 << 160 for account in accounts):
        raise ValueError("a validator's account is not an address")
    if any(len(key) != KEY_SIZE or not any(key) for key in keys):
        raise ValueError("a validator's key is not an ed25519 key")
    if len(set(accounts)) < len(accounts) or len(set(keys)) < len(keys):
        raise ValueError("two validators have the same account or key")


def _slot_of(key: int, mapping: int) -> int:
    return _number(keccak256(_word(key) + _word(mapping)))


def _word(number: int) -> bytes:
    return number.to_bytes(_WORD, "big")


def _number(data: bytes) -> int:
    return int.from_bytes(data, "big")


def _hex(number: int) -> str:
    return "0x" + _word(number).hex()
