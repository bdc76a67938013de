"""Creates the `bft` network that replaces an old network: its spec, keys and genesis."""

from __future__ import annotations

import contextlib
import heapq
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from typing import Any

from quorumkit.errors import GenesisMismatchError, RpcError
from quorumkit.ethereum.hashing import TrieRoot, encode_account, keccak256_hex
from quorumkit.ethereum.rpc import Rpc, expecting
from quorumkit.model.advice import with_directory
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.genesis_state import accounts_in, rows_in
from quorumkit.model.node_keys import (
    TM_KEY,
    TM_PUBLIC_KEY,
    UNUSED_TM_KEY,
    check_identity,
    generate_secrets,
    load_keystore,
    write_secrets,
)
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import parse_spec
from quorumkit.model.tm_keys import load_key_pair
from quorumkit.operations.exports.alloc import check_built_in
from quorumkit.operations.exports.state import Exported, MissingPreimagesError, lacking_preimages, name_of, read_header
from quorumkit.operations.lifecycle.requested_spec import name_from
from quorumkit.operations.network import any_client
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.files import SECRET_MODE, private_directory, sha256_of, staged_directory, sync_trees, write_atomic

MAX_IN_SPEC = 10_000
"""Accounts and slots up to which the state is written to `genesis.alloc`. A larger state stays in a file."""

_DIGEST = itemgetter(0)

# From one run with a million filler blocks on two busy cores.
_FILLER_BYTES = 380
_FILLERS_PER_SECOND = 19_000


def filler_cost(first_block: int) -> tuple[int, int]:
    """Estimates the bytes and the seconds that a node needs for the filler blocks before that block."""
    return (first_block - 1) * _FILLER_BYTES, (first_block - 1) // _FILLERS_PER_SECOND


def check_preimages(state: Path, node: str) -> None:
    """Raises MissingPreimagesError if a checked export lacks an address or a storage key."""
    if lacking := lacking_preimages(rows_in(state)):
        raise MissingPreimagesError(
            f"missing preimage: {node} does not know the address or a storage key of {name_of(lacking[0])}",
            node,
            read_header(state),
            lacking,
            hint="name another node with --node: one that has run since the first block, and was never killed",
        )


def _read_alloc(state: Path) -> dict[str, dict[str, Any]]:
    """Returns all accounts of a checked export, empty ones included, in the format of `genesis.alloc`."""
    alloc: dict[str, dict[str, Any]] = {}
    storage: dict[str, str] = {}
    for row in rows_in(state):
        if "slot" in row:
            storage[row["key"]] = row["value"]
        else:
            storage = {}
            numbers = {name: int(row[name], 16) for name in ("balance", "nonce")}
            alloc[row["address"]] = {**numbers, "code": row.get("code", "0x"), "storage": storage}
    return alloc


def new_spec(
    old: NetworkSpec, directory: NetworkDirectory, public: Exported, first_block: int, always_for: Sequence[str]
) -> NetworkSpec:
    """Returns the spec of the new network. No account gets ether that it did not have.

    Raises:
        SpecError: the state has a contract at an address that the new client needs.
    """
    validators = sum(ordinal <= old.nodes.validators for ordinal in old.nodes.ordinals) or 1
    developers, state = old.genesis.accounts, Path(public.file)
    emptied = {address.lower() for address in developers.addresses} if developers else set()
    emptied.difference_update(account["address"] for account in accounts_in(state))
    is_small = public.accounts + public.slots <= MAX_IN_SPEC
    spec = parse_spec(
        {
            "name": name_from(directory.path),
            "chain_id": old.chain_id,
            "nodes": {
                "validators": validators,
                "observers": old.nodes.total - validators,
                "removed": old.nodes.removed,
            },
            "consensus": {"kind": "bft"},
            "transaction_manager": {"always_for": always_for} if old.transaction_manager else False,
            "rpc": {"developer": old.serves_developer},
            "genesis": {
                "node_balance": 0,
                "first_block": first_block,
                "previous_hash": public.block_hash if first_block == public.block + 1 > 1 else None,
                "accounts": developers.model_dump() if developers else None,
                "alloc": dict.fromkeys(sorted(emptied), 0) | (_read_alloc(state) if is_small else {}),
                "state_sha256": None if is_small else sha256_of(state),
            },
        },
        source="the new network",
    )
    check_built_in(state, spec.engine_profile)
    gas_limit = max(spec.genesis.gas_limit, old.genesis.gas_limit)
    return spec.model_copy(update={"genesis": spec.genesis.model_copy(update={"gas_limit": gas_limit})})


def check_keys(old: OpenNetwork) -> None:
    """Checks that the old directory has every node's keys. Raises CorruptFileError."""
    for node in old.plan.nodes:
        check_identity(old.directory.node(node.name), node.identity)


def copy_keys(old: OpenNetwork, directory: NetworkDirectory, spec: NetworkSpec) -> None:
    """Creates the missing node directories, with the old accounts and TM keys. Nodekeys are new, so that the two
    networks never take each other's nodes for peers."""
    private_directory(directory.nodes)
    for node in old.plan.nodes:
        source, target = old.directory.node(node.name), directory.node(node.name)
        if target.exists():
            continue
        keystore, password = load_keystore(source, node.identity.account)
        secrets = replace(
            generate_secrets(further=spec.further_keys_of(node.name)),
            keystore=keystore,
            password=password.decode(),
            tm_key=load_key_pair(source / TM_PUBLIC_KEY, source / TM_KEY) if node.identity.tm_key else None,
        )
        with staged_directory(target) as stage:
            write_secrets(stage, secrets, staged=True)
            (stage / UNUSED_TM_KEY).unlink(missing_ok=True)  # the key was not generated here
            sync_trees([stage])
    if old.directory.mnemonic.exists():
        write_atomic(directory.mnemonic, old.directory.mnemonic.read_bytes(), mode=SECRET_MODE)


async def check_first_block(network: OpenNetwork, state: Path) -> None:
    """Checks that the new block 0 has exactly the accounts of the checked export, and the other accounts of the new
    genesis, such as the validator contract.

    Raises:
        GenesisMismatchError: the block has another state root.
    """
    name, rpc = await any_client(network)
    async with rpc:
        block = await rpc.call("eth_getBlockByNumber", "0x0", False)
        if network.spec.genesis.first_block > 1 and await _has_history(rpc):
            return  # it shows the old block 0, and an earlier run has made this check
    with expecting(name):
        actual = block["stateRoot"]
    if actual != (expected := _expected_root(network, state)):
        raise GenesisMismatchError(
            f"{name}: block 0 has the state root {actual}, and the old accounts give {expected}",
            hint=with_directory("start again: quorumkit destroy", network.directory.path),
        )


async def _has_history(rpc: Rpc) -> bool:
    with contextlib.suppress(RpcError):  # an earlier release
        return bool((await rpc.call("quorumkit_history"))["public"])
    return False


def _expected_root(network: OpenNetwork, state: Path) -> str:
    """Computes the root from the storage roots in the export, so it reads no slots."""
    own = {keccak256_hex(bytes.fromhex(name)): account for name, account in network.plan.genesis["alloc"].items()}
    built_in = network.spec.engine_profile.built_in_contracts()

    def old_accounts() -> Iterator[tuple[str, Mapping[str, Any]]]:
        for row in accounts_in(state):
            digest = row["account"]
            yield digest, {**own[digest], "balance": row["balance"]} if row["address"] in built_in else row

    trie = TrieRoot()
    for digest, accounts in groupby(heapq.merge(old_accounts(), sorted(own.items()), key=_DIGEST), key=_DIGEST):
        trie.add(bytes.fromhex(digest[2:]), encode_account(next(accounts)[1]))  # the old account comes first
    return f"0x{trie.root().hex()}"
