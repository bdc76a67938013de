"""Compiled contracts that ship with Quorumkit, and predeploys.

`Storage` and `MarkedStorage` are used to verify networks, `Token` for load tests. compile.mjs compiles them from the
sources in `solidity`.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from importlib.resources import files
from typing import Any

_WORD = 32  # bytes; the ABI's unit

MARK_SLOT, MARK = "0x1", "0x" + b"quorumkit verify".ljust(_WORD, b"\0").hex()
"""Storage slot and value by which a `MarkedStorage` contract is recognised."""


@dataclass(frozen=True)
class StorageContract:
    """Bytecode and selectors of the `Storage` contract. All values are 0x-hex, as in JSON-RPC."""

    bytecode: str
    set_selector: str
    get_selector: str

    def deploy_data(self, initial: int) -> str:
        """Creation code with the constructor's argument (contract ABI specification, "Argument Encoding")."""
        return self.bytecode + _word(initial)

    def set_data(self, value: int) -> str:
        """Data of the call `set(value)`."""
        return self.set_selector + _word(value)

    def get_data(self) -> str:
        """Data of the call `get()`."""
        return self.get_selector


def _word(value: int) -> str:
    return value.to_bytes(_WORD, "big").hex()


@cache
def storage_contract(*, marked: bool = False) -> StorageContract:
    """Loads the compiled `Storage` contract, or `MarkedStorage`, which has the same functions."""
    name = "MarkedStorage.json" if marked else "Storage.json"
    artifact = json.loads(files(__package__).joinpath("solidity", name).read_bytes())
    selectors = artifact["selectors"]
    return StorageContract(artifact["bytecode"], selectors["set(uint256)"], selectors["get()"])


def contract_abis() -> list[list[dict[str, Any]]]:
    """The ABIs of `Storage` and `Token` (contract ABI specification, "JSON")."""
    return [
        json.loads(files(__package__).joinpath("solidity", name).read_bytes())["abi"]
        for name in ("Storage.json", "Token.json")
    ]


def token_contract(holders: Sequence[bytes]) -> str:
    """Creation code, in 0x-hex, of an ERC-20 token that gives a large balance to these addresses of 20 bytes."""
    bytecode: str = json.loads(files(__package__).joinpath("solidity", "Token.json").read_bytes())["bytecode"]
    # A dynamic array: offset, length, items ("Use of Dynamic Types").
    return (
        bytecode + _word(_WORD) + _word(len(holders)) + "".join(holder.rjust(_WORD, b"\0").hex() for holder in holders)
    )


def console_script(node_directory: str) -> str:
    """JavaScript for a client's console that defines `storage` (ABI, code, deploy, at), and extends `loadScript`."""

    def read(name: str) -> str:
        return files(__package__).joinpath("solidity", name).read_text(encoding="utf-8")

    loading = read("load_script.js").replace("/*NODE_DIRECTORY*/", json.dumps(node_directory))
    return loading + read("storage.js").replace("/*ARTIFACT*/", read("Storage.json").strip())


# Predeploys: well-known contracts that tools expect at the same address on every chain. They are part of the genesis.
#
# Most of them cannot be deployed later. Their addresses result from transactions without a chain id, which clients now
# refuse (geth's `--rpc.allow-unprotected-txs`), or from keys of other people. `predeploys.json` has the code that these
# transactions create; tests/unit/ethereum/test_predeploys.py verifies it.
#
# - `multicall3`: many calls in one (https://www.multicall3.com, MIT).
# - `deterministic_deployment_proxy`: creates a contract at an address that follows from its code and a salt (CREATE2).
#   Foundry and hardhat-deploy use it (Arachnid/deterministic-deployment-proxy).
# - `safe_singleton_factory`: the same code, where Safe deploys through it (safe-global/safe-singleton-factory, MIT).
# - `erc1820_registry`: which interfaces an account implements, for ERC-777 tokens (ERC-1820, CC0).


NAMES = ("multicall3", "deterministic_deployment_proxy", "safe_singleton_factory", "erc1820_registry")

USUAL = ("multicall3", "deterministic_deployment_proxy")
"""The predeploys of new networks: viem and wagmi read through multicall3, Foundry and hardhat-deploy deploy through the
proxy."""


@dataclass(frozen=True)
class Predeploy:
    """A contract of the first block."""

    address: str
    """The address with its EIP-55 checksum."""
    code: str
    """Runtime code in 0x-hex."""


@cache
def predeploys() -> Mapping[str, Predeploy]:
    """All predeploys, by name."""
    found = json.loads(files(__package__).joinpath("solidity", "predeploys.json").read_text(encoding="ascii"))
    return {name: Predeploy(**found[name]) for name in NAMES}
