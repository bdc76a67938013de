"""Creates a network: spec, keys, genesis, files.

If a run is killed at any point, the next run finishes the work.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

from quorumkit.engines.base import engine_of, installer_of
from quorumkit.engines.node_files import check_state_scheme, keeping, render_genesis, render_node
from quorumkit.engines.transaction_managers import manager_of
from quorumkit.errors import CorruptFileError, GenesisMismatchError, QuorumkitError, SpecError, UsageError
from quorumkit.ethereum.contracts import USUAL, predeploys
from quorumkit.model.directory import (
    NetworkDirectory,
    ensure_network_id,
    ensure_spec,
    genesis_validators_json,
    locked,
    read_genesis_validators,
    recorded_validators,
    with_last_runtime,
)
from quorumkit.model.drift import check_drift, differences
from quorumkit.model.engine import EngineProfile
from quorumkit.model.network import Network, NodeEndpoints, node_name, plan
from quorumkit.model.node_keys import (
    ExtraKeys,
    PublicIdentity,
    add_tm_key,
    check_identity,
    generate_secrets,
    load_identity,
    write_secrets,
)
from quorumkit.model.node_record import RECORD_NAME, read_record
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import parse_alloc, parse_spec, with_fields
from quorumkit.model.spec_sections import AccountSpec
from quorumkit.model.values import load_json
from quorumkit.operations.bootstrap import write_start_files
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.files import (
    private_directory,
    read_json,
    remove_leftovers,
    staged_directory,
    sync_trees,
    write_atomic,
    write_if_changed,
)
from quorumkit.util.reporting import Progress, one_line
from quorumkit.util.text import MAX_DATA_SIZE, read_text

Addressing = Callable[[list[NodeEndpoints | None]], list[NodeEndpoints]]
"""Function of a platform that assigns endpoints to all nodes, given the existing endpoints."""


def check_runtime(network: OpenNetwork) -> None:
    """Refuses another `runtime` while the nodes run: two platforms would run nodes with the same keys.

    Raises:
        UsageError: the network still runs with the runtime that the spec had before.
    """
    directory, spec = network.directory, network.spec
    before = with_last_runtime(directory, spec)
    if before.runtime == spec.runtime:
        return
    runs = False
    with suppress(QuorumkitError, OSError):  # a platform that cannot be asked, such as when Docker is not available
        runs = asyncio.run(OpenNetwork(directory, before).is_running())
    if runs:
        raise UsageError(
            f"runtime: {spec.name} still runs with runtime {before.runtime}",
            hint=f"stop it first: quorumkit down{directory.as_argument}",
        )


def write_spec(directory: NetworkDirectory, spec: NetworkSpec) -> None:
    """Writes the spec of a new network. For an existing chain, checks that the spec still matches its genesis.

    Raises:
        GenesisMismatchError: the spec does not match.
    """
    with locked(directory):
        ensure_spec(directory, spec)
        _check_spec(directory, spec)


def write_network(network: OpenNetwork, progress: Progress, *, replaced: str | None = None) -> None:
    """Writes the missing files of a network whose keys are created by one command. Raises the errors of `generate`."""
    platform = network.platform
    network.plan = generate(
        network.directory,
        network.spec,
        platform.endpoints,
        progress,
        replaced=replaced,
        first_format=platform.needs_first_format(),
    )
    platform.write_files(network.plan)


def write_before_start(network: OpenNetwork, progress: Progress) -> None:
    """Writes all files that can be written before the nodes start.

    Raises:
        UsageError: there are none.
        QuorumkitError: existing files are damaged, or the spec no longer matches them.
    """
    check_runtime(network)
    if network.spec.identities == "generated":
        write_network(network, progress)
        return
    if network.spec.runtime == "process":
        raise UsageError(
            "with exchanged identities there is nothing to prepare: each node generates its own keys",
            hint=f"quorumkit up --exchange {network.directory.path}",
        )
    write_start_files(network)


def generate(
    directory: NetworkDirectory,
    spec: NetworkSpec,
    addressing: Addressing,
    progress: Progress,
    *,
    replaced: str | None = None,
    first_format: bool = False,
) -> Network:
    """Writes the missing files of a network: spec, keys, genesis, and each node's files.

    Checks existing keys, and never changes them. Writes generated files again if they differ. The node `replaced` may
    get new keys even though the genesis names its old ones. `first_format`: see `record_bytes`.

    Raises:
        CorruptFileError: a key or the genesis on disk is damaged.
        GenesisMismatchError: the spec no longer matches the genesis that the chain was started from.
        PortError: see the platform's addressing.
        NodeError: see `record_bytes`.
    """
    with locked(directory):
        remove_leftovers(directory.path)
        ensure_spec(directory, spec)
        _check_spec(directory, spec)
        ensure_network_id(directory.path)
        identities = _identities(directory, spec, progress, replaced)
        # Include removed nodes, so that the others keep their ports and addresses.
        places = range(1, spec.nodes.total + 1)
        endpoints = addressing([_endpoints_on_disk(directory.node(node_name(place))) for place in places])
        genesis_validators = (
            read_genesis_validators(directory.genesis_validators, spec.nodes) if _has_chain(directory, spec) else None
        )
        network = plan(
            spec,
            identities,
            [endpoints[ordinal - 1] for ordinal in spec.nodes.ordinals],
            genesis_validators=genesis_validators,
        )
        files = {node.name: render_node(network, node, first_format=first_format) for node in network.nodes}
        _write_genesis(directory, network)
        write_if_changed(directory.genesis_validators, genesis_validators_json(network.genesis_validators))
        for node in network.nodes:
            remove_leftovers(directory.node(node.name))
            for name, content in files[node.name].items():
                path = directory.node(node.name) / name
                write_if_changed(path, content, keep=keeping(network, name, path))
    return network


def _check_spec(directory: NetworkDirectory, spec: NetworkSpec) -> None:
    """Checks that the spec still matches the genesis of an existing chain. Call it before writing any file."""
    if directory.genesis.exists() and _has_chain(directory, spec):
        check_state_scheme(engine_of(spec), spec.engine.state, directory.nodes.glob("node*"))
        genesis_validators = read_genesis_validators(directory.genesis_validators, spec.nodes)
        validators = recorded_validators(directory) if genesis_validators is None else len(genesis_validators)
        check_drift(spec, _read_genesis(directory.genesis), validators=validators)


def _has_chain(directory: NetworkDirectory, spec: NetworkSpec) -> bool:
    """Whether any node has a chain, or had one that can be restored, so that the genesis must not change."""
    from quorumkit.node.prepare import GENESIS_MARKER

    nodes = directory.nodes.glob("node*")
    return any(engine_of(spec).has_chain(node) or (node / GENESIS_MARKER).exists() for node in nodes)


def _read_genesis(path: Path) -> Any:
    return read_json(
        path,
        what="genesis",
        hint="remove it: the next `quorumkit up` creates it again from the spec and the keys",
    )


def _identities(
    directory: NetworkDirectory, spec: NetworkSpec, progress: Progress, replaced: str | None
) -> list[PublicIdentity]:
    """Returns every node's identity, by ordinal. Creates keys for new nodes."""
    private_directory(directory.nodes)
    remove_leftovers(directory.nodes)
    ordinals = spec.nodes.ordinals
    missing = [ordinal for ordinal in ordinals if not directory.node(node_name(ordinal)).exists()]
    if missing and directory.genesis.exists():
        # New keys cannot replace the lost keys of a validator that the genesis names. A validator that was just added
        # to the spec is nobody's peer yet, and changes the genesis.
        known = _peers_of(directory, [node_name(ordinal) for ordinal in ordinals if ordinal not in missing])
        lost = [node_name(o) for o in missing if o <= spec.nodes.validators and node_name(o) in known - {replaced}]
        if lost:
            raise CorruptFileError(
                f"{directory.nodes}: {', '.join(lost)} {'is' if len(lost) == 1 else 'are'} gone, "
                "and the genesis names the validator's account",
                hint=f"restore the directory from a backup, or replace the node: quorumkit node replace {lost[0]}"
                f"{directory.as_option}",
            )
    made = _make_nodes(directory, missing, spec, progress)
    return [made.get(ordinal) or _identity_on_disk(directory.node(node_name(ordinal)), spec) for ordinal in ordinals]


def _peers_of(directory: NetworkDirectory, names: Iterable[str]) -> set[str]:
    """Returns the names of all peers in these nodes' records."""
    present = [directory.node(name) for name in names if (directory.node(name) / RECORD_NAME).exists()]
    return {peer.name for node in present for peer in read_record(node).peers}


def _make_nodes(
    directory: NetworkDirectory, ordinals: Sequence[int], spec: NetworkSpec, progress: Progress
) -> dict[int, PublicIdentity]:
    """Creates keys for new nodes. The nodes' directories appear once all keys are on disk."""
    made: dict[int, PublicIdentity] = {}
    total = len(spec.nodes.ordinals)
    make = partial(
        _make_node, transaction_manager=spec.transaction_manager is not None, further=spec.engine_profile.further_keys
    )
    with ExitStack() as staging:
        stages = {n: staging.enter_context(staged_directory(directory.node(node_name(n)))) for n in ordinals}
        with ThreadPoolExecutor(os.cpu_count() or 1) as pool:
            for ordinal, identity in zip(ordinals, pool.map(make, stages.values()), strict=True):
                made[ordinal] = identity
                progress("creating keys", total - len(ordinals) + len(made), total)
        sync_trees(stages.values())
    return made


def _make_node(stage: Path, *, transaction_manager: bool, further: ExtraKeys | None) -> PublicIdentity:
    secrets = generate_secrets(transaction_manager=transaction_manager, further=further)
    write_secrets(stage, secrets, staged=True)
    return secrets.identity


def _identity_on_disk(directory: Path, spec: NetworkSpec) -> PublicIdentity:
    """Returns the identity of an existing node. Adds a TM key if the spec got a transaction manager since."""
    further = spec.engine_profile.further_keys
    if (directory / RECORD_NAME).exists():
        identity = read_record(directory).identity
        check_identity(directory, identity, further)
        if identity.tm_key is not None or spec.transaction_manager is None:
            return identity
        add_tm_key(directory)
    return load_identity(directory, further)


def _endpoints_on_disk(directory: Path) -> NodeEndpoints | None:
    return read_record(directory).endpoints if (directory / RECORD_NAME).exists() else None


def _write_genesis(directory: NetworkDirectory, network: Network) -> None:
    content = render_genesis(network)
    if directory.genesis.exists():
        if directory.genesis.read_bytes() == content:
            return
        present = _read_genesis(directory.genesis)
        wanted = json.loads(content)
        if present != wanted and _has_chain(directory, network.spec):  # the same content in another layout is fine
            where = ", ".join(differences(present, wanted))
            raise GenesisMismatchError(
                f"{directory.genesis}: {directory.spec.name} or the keys no longer match the genesis that the chain "
                f"was started from; they differ in {where}",
                hint="undo the change, or create a new network: a chain cannot change its genesis",
            )
    write_atomic(directory.genesis, content)


# Builds the spec from the options of `init` and `up`.


def requested_spec(
    directory: NetworkDirectory,
    fields: Mapping[str, Any],
    *,
    binary: Path | None = None,
    tm_binary: Path | None = None,
) -> NetworkSpec:
    """Returns the spec of the existing network, or builds the spec of a new one. Writes nothing.

    `fields` are the values that the user requested, by dotted path; None if an option was not given. A new network
    keeps `binary` (a client) and `tm_binary` (a transaction manager) in its spec; an existing one uses them for this
    start only.

    Raises:
        UsageError: the options contradict the existing network, or its spec is wrong.
        EngineError: a given program cannot be used.
    """
    manager = {"transaction_manager.binary": str(_absolute(tm_binary)) if tm_binary else None}
    if directory.exists():
        spec = directory.read_spec()
        if fields.get("transaction_manager") is not None and spec.transaction_manager is None:
            raise UsageError(
                f"{directory.path} already exists, without private transactions",
                hint=f"to switch them on, add `transaction_manager: {{}}` to {directory.spec}",
            )
        check_request(spec, _without_present(spec, fields), directory)
        if tm_binary:  # used for this start only, but checked like a value of the spec
            parse_spec(with_fields(spec.model_dump(exclude_unset=True), manager), source="the options given")
        return spec
    name = {"name": name_from(directory.path)}
    if alloc := fields.get("genesis.alloc"):
        without = parse_spec(with_fields({**name}, {**fields, "genesis.alloc": None}), source="the options given")
        fields = {**fields, "genesis.alloc": without_own(alloc, without.engine_profile)}
    taken = {account.lower() for account in fields.get("genesis.alloc") or ()}
    usual = {"genesis.predeploys": tuple(name for name in USUAL if predeploys()[name].address.lower() not in taken)}
    spec = parse_spec(with_fields(name, {**usual, **fields, **manager}), source="the options given")
    if spec.is_for_this_machine_alone:  # written to the spec, as networks without it stay without it
        spec = spec.model_copy(update={"rpc": spec.rpc.model_copy(update={"developer": True})})
    # Check programs before creating files, and store them for later commands.
    if spec.transaction_manager is not None and spec.transaction_manager.binary is not None:
        manager_of(spec.transaction_manager.kind).find(override=Path(spec.transaction_manager.binary))
    if binary is None:
        return spec
    binary = _absolute(binary)
    installer_of(spec.engine.kind, spec.consensus.kind).find(spec.engine.version, override=binary)
    return spec.model_copy(update={"engine": spec.engine.model_copy(update={"binary": str(binary)})})


def _without_present(spec: NetworkSpec, fields: Mapping[str, Any]) -> Mapping[str, Any]:
    """Removes `transaction_manager` from the fields if the network has one of any kind, and `genesis.alloc` if it
    already has these accounts, in any letter case."""
    if spec.transaction_manager:
        fields = {**fields, "transaction_manager": None}
    if not (alloc := fields.get("genesis.alloc")):
        return fields
    present = {address.lower(): account for address, account in spec.genesis.alloc.items()}
    return {**fields, "genesis.alloc": None} if without_own(alloc, spec.engine_profile) == present else fields


def check_request(spec: NetworkSpec, requested: Mapping[str, Any], directory: NetworkDirectory) -> None:
    """Checks requested values against an existing network; `requested` as in `requested_spec`.

    Raises:
        UsageError: a value differs.
    """
    for path, value in requested.items():
        present: Any = spec
        for part in path.split("."):
            present = getattr(present, part, None)
        if value is not None and value != present:
            raise UsageError(
                f"{directory.path} already exists, with {path}: {one_line(present)}, not {one_line(value)}",
                hint=f"leave the option out, edit {directory.spec}, or name another directory",
            )


def name_from(path: Path) -> str:
    """Derives a valid network name from a directory's name."""
    name = re.sub(r"[^a-z0-9]+", "-", path.absolute().resolve().name.lower()).strip("-")[:40].strip("-")
    return name or "quorum"


def _absolute(path: Path) -> Path:
    return path.expanduser().absolute()


# Reads the accounts that a new network begins with (`--alloc`) from the files of Quorumkit and of Ethereum clients.


_FIELDS = ("balance", "nonce", "code", "storage", "constructor")
"""Fields that clients read. The spec refuses `constructor`, code to run, which Nethermind's genesis may have."""


def alloc_in(path: Path) -> Mapping[str, AccountSpec]:
    """Reads accounts from a JSON file: a genesis with `alloc`, Besu's configuration with `genesis.alloc`, Nethermind's
    with `accounts`, or only the accounts.

    As in geth and Besu, field names and addresses may be in any letter case, and unknown fields of an account, such as
    `comment` and `privateKey`, are ignored.

    Raises:
        CorruptFileError: the file is not JSON.
        SpecError: the file has no accounts, or an account is invalid.
    """
    try:
        value = load_json(read_text(path, max_size=MAX_DATA_SIZE))
    except (ValueError, RecursionError) as error:
        raise CorruptFileError(f"{path}: not a valid list of accounts ({error})") from None
    accounts = _accounts(value)
    if not isinstance(accounts, Mapping):
        raise SpecError(f"{path}: no accounts found", hint="expected a genesis with `alloc`, or accounts by address")
    alloc = {_address(address): _account(fields) for address, fields in accounts.items()}
    if len(alloc) < len(accounts):
        raise SpecError(f"{path}: an account appears twice, in different spellings")
    return parse_alloc(alloc, source=str(path))


def without_own(alloc: Mapping[str, AccountSpec], profile: EngineProfile) -> dict[str, AccountSpec]:
    """Removes the contracts that the engine adds to every genesis, but keeps their balances. Keeps a contract with
    other code at such an address, so that the spec refuses it."""
    found: dict[str, AccountSpec] = {}
    contracts = profile.built_in_contracts()
    for address, account in alloc.items():
        own = contracts.get(address.lower())
        if own is None or account.code != own.code:
            found[address] = account
        elif account.balance:
            found[address] = AccountSpec(balance=account.balance)
    return found


def _accounts(value: Any) -> Any:
    """Returns the accounts of a document, or None."""
    if not isinstance(value, Mapping):
        return None
    fields = _by_lower_case(value)
    for name in ("alloc", "accounts"):
        if name in fields:
            return fields[name]
    if "genesis" in fields:
        return _accounts(fields["genesis"])
    return None if "config" in fields else value


def _address(text: str) -> str:
    digits = text.strip().lower().removeprefix("0x")
    return f"0x{digits}"


def _account(value: Any) -> Any:
    """Converts an account to the spec's form: only fields that clients read, with storage as hexadecimal words."""
    if not isinstance(value, Mapping):
        return value
    fields = _by_lower_case(value)
    account = {name: fields[name] for name in _FIELDS if fields.get(name) not in (None, "")}
    if isinstance(storage := account.get("storage"), Mapping):
        account["storage"] = {_word(slot): _word(word) for slot, word in storage.items()}
    return account


def _word(value: Any) -> Any:
    """Normalizes a storage word: clients read hexadecimal digits with or without 0x."""
    return f"0x{value.lower().removeprefix('0x') or '0'}" if isinstance(value, str) else value


def _by_lower_case(value: Mapping[str, Any]) -> dict[str, Any]:
    return {name.lower(): part for name, part in value.items()}
