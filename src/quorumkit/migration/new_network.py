"""Creates the `bft` network that replaces an old network: its spec, keys and genesis."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from quorumkit.errors import GenesisMismatchError, NodeError
from quorumkit.ethereum.hashing import state_root
from quorumkit.ethereum.keystores import find_keystore
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_keys import (
    KEYSTORE,
    PASSWORD,
    TM_KEY,
    TM_PUBLIC_KEY,
    check_identity,
    generate_secrets,
    write_secrets,
)
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import parse_spec
from quorumkit.model.tm_keys import load_key_pair
from quorumkit.operations.requested_spec import name_from
from quorumkit.operations.state import StateHeader, name_of, read_rows
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.files import SECRET_MODE, private_directory, staged_directory, sync_trees, write_atomic


def read_alloc(state: Path) -> dict[str, dict[str, Any]]:
    """Returns all accounts of an export, empty ones included, in the format of `genesis.alloc`.

    Raises:
        NodeError: a preimage is missing.
    """
    alloc: dict[str, dict[str, Any]] = {}
    account: Mapping[str, Any] = {}
    for _, slot, fields in read_rows(state):
        account = account if slot else fields
        if ("key" if slot else "address") not in fields:
            raise NodeError(
                f"missing preimage: the old node does not know {'a storage key of ' if slot else ''}{name_of(account)}",
                hint="name another node with --node: one that has run since the first block, and was never killed",
            )
        if slot:
            alloc[account["address"]]["storage"][fields["key"]] = fields["value"]
        else:
            alloc[fields["address"]] = {
                "balance": int(fields["balance"], 16),
                "nonce": int(fields["nonce"], 16),
                "code": fields.get("code", "0x"),
                "storage": {},
            }
    return alloc


def new_spec(old: NetworkSpec, directory: NetworkDirectory, alloc: Mapping[str, Any]) -> NetworkSpec:
    """Returns the spec of the new network. No account gets ether that it did not have."""
    validators = sum(ordinal <= old.nodes.validators for ordinal in old.nodes.ordinals) or 1
    developers = old.genesis.accounts
    emptied = {address.lower(): 0 for address in developers.addresses} if developers else {}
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
            "transaction_manager": old.transaction_manager is not None,
            "rpc": {"developer": old.serves_developer},
            "genesis": {
                "node_balance": 0,
                "accounts": developers.model_dump() if developers else None,
                "alloc": {**emptied, **alloc},
            },
        },
        source="the new network",
    )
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
        _, keystore = find_keystore(source / KEYSTORE, node.identity.account, source / PASSWORD, hint="restore it")
        secrets = replace(
            generate_secrets(further=spec.engine_profile.further_keys),
            keystore=keystore,
            password=(source / PASSWORD).read_bytes().strip().decode(),
            tm_key=load_key_pair(source / TM_PUBLIC_KEY, source / TM_KEY) if node.identity.tm_key else None,
        )
        with staged_directory(target) as stage:
            write_secrets(stage, secrets, staged=True)
            sync_trees([stage])
    if old.directory.mnemonic.exists():
        write_atomic(directory.mnemonic, old.directory.mnemonic.read_bytes(), mode=SECRET_MODE)


def check_genesis(directory: NetworkDirectory, addresses: Collection[str], header: StateHeader) -> None:
    """Checks that these accounts of the new genesis have the state root of the old block.

    Raises:
        GenesisMismatchError: they have another root.
    """
    alloc = json.loads(directory.genesis.read_bytes())["alloc"]
    moved = {name: account for name, account in alloc.items() if f"0x{name.lower().removeprefix('0x')}" in addresses}
    if (root := f"0x{state_root(moved).hex()}") != header.state_root:
        raise GenesisMismatchError(
            f"{directory.genesis}: the old accounts have the state root {root}, and block {header.block} has "
            f"{header.state_root}",
            hint=f"start again: quorumkit destroy{directory.as_argument}",
        )
