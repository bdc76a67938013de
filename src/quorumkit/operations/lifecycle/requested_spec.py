"""Builds the spec from the options of `init` and `up`."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from quorumkit.engines.base import installer_of
from quorumkit.engines.transaction_managers import manager_of
from quorumkit.errors import SpecError, UsageError
from quorumkit.ethereum.contracts import USUAL, predeploys
from quorumkit.model.directory import (
    NetworkDirectory,
)
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import changed_spec, load_spec, parse_spec, with_fields
from quorumkit.model.spec_input import expand
from quorumkit.model.spec_writing import complete_draft
from quorumkit.operations.exports.alloc import without_own
from quorumkit.platforms.container_engine import expected_engine
from quorumkit.util.reporting import one_line

_EMPTY_BLOCK_PERIOD = 60
"""Seconds between empty blocks in a network that a member founds."""


def requested_spec(
    directory: NetworkDirectory,
    fields: Mapping[str, Any],
    *,
    binary: Path | None = None,
    tm_binary: Path | None = None,
) -> NetworkSpec:
    """Returns the spec of the existing network, or builds the spec of a new one. Writes nothing, unless the user has
    begun the spec of a new network: the options are then added to that file.

    `fields` are the values that the user requested, by dotted path; None if an option was not given. A new network
    keeps `binary` (a client) and `tm_binary` (a transaction manager) in its spec; an existing one uses them for this
    start only.

    Raises:
        UsageError: the options contradict the existing network, or its spec is wrong.
        EngineError: a given program cannot be used.
    """
    if not directory.exists():
        return _new_spec(directory, {}, fields, binary, tm_binary)
    try:
        return _existing_spec(directory, fields, tm_binary)
    except UsageError:
        is_draft = directory.spec.is_file() and not directory.is_made()
        if not (is_draft and isinstance(draft := load_spec(directory.spec), dict)):
            raise
    # The user has written only a part of the spec, such as its section `keys`, and the options have the rest.
    spec = _new_spec(directory, expand(draft), fields, binary, tm_binary)
    _check_options(directory, spec, _for_founder(fields))
    complete_draft(directory, spec)
    return spec


def _existing_spec(directory: NetworkDirectory, fields: Mapping[str, Any], tm_binary: Path | None) -> NetworkSpec:
    spec = directory.read_spec()
    _check_options(directory, spec, fields)
    if tm_binary:  # used for this start only, but checked like a value of the spec
        parse_spec(with_fields(spec.model_dump(exclude_unset=True), _manager(tm_binary)), source="the options given")
    return spec


def _check_options(directory: NetworkDirectory, spec: NetworkSpec, fields: Mapping[str, Any]) -> None:
    if fields.get("transaction_manager") is not None and spec.transaction_manager is None:
        raise UsageError(
            f"{directory.path} already exists, without private transactions",
            hint=f"to switch them on, add `transaction_manager: {{}}` to {directory.spec}",
        )
    check_request(spec, _without_present(spec, fields), directory)


def _manager(tm_binary: Path | None) -> dict[str, str | None]:
    return {"transaction_manager.binary": str(_absolute(tm_binary)) if tm_binary else None}


def _new_spec(
    directory: NetworkDirectory,
    draft: Mapping[str, Any],
    fields: Mapping[str, Any],
    binary: Path | None,
    tm_binary: Path | None,
) -> NetworkSpec:
    """Builds the spec of a new network. The fields that the user has written, the `draft`, win over all others."""

    def parsed(given: Mapping[str, Any]) -> NetworkSpec:
        value = _merged(with_fields({"name": name_from(directory.path)}, given), draft)
        return parse_spec(value, source=str(directory.spec) if directory.exists() else "the options given")

    fields = _for_founder(fields)
    if alloc := fields.get("genesis.alloc"):
        without = parsed({**fields, "genesis.alloc": None})
        fields = {**fields, "genesis.alloc": without_own(alloc, without.engine_profile)}
    taken = {account.lower() for account in fields.get("genesis.alloc") or ()}
    usual = {"genesis.predeploys": tuple(name for name in USUAL if predeploys()[name].address.lower() not in taken)}
    spec = parsed({**usual, **fields, **_manager(tm_binary)})
    if spec.runtime == "compose":
        spec = _for_container_engine(spec)
    if spec.member:  # a shared network lasts for years, and each empty block takes room
        with contextlib.suppress(SpecError):  # other consensus kinds have no such setting
            spec = changed_spec(spec, {"consensus.empty_block_period": _EMPTY_BLOCK_PERIOD})
    if draft:  # also over the additions above
        spec = parse_spec(_merged(spec.model_dump(exclude_unset=True), draft), source=str(directory.spec))
    elif spec.is_for_this_machine_alone:  # written to the spec, as networks without it stay without it
        spec = spec.model_copy(update={"rpc": spec.rpc.model_copy(update={"developer": True})})
    # Check programs before creating files, and store them for later commands.
    if spec.transaction_manager is not None and spec.transaction_manager.binary is not None:
        manager_of(spec.transaction_manager.kind).find(override=Path(spec.transaction_manager.binary))
    return with_binary(spec, binary)


def _merged(below: Mapping[str, Any], above: Mapping[str, Any]) -> dict[str, Any]:
    """Merges two mappings of a spec, section by section."""
    merged = {**below, **above}
    for name, value in above.items():
        if isinstance(value, Mapping) and isinstance(below.get(name), Mapping):
            merged[name] = _merged(below[name], value)
    return merged


def _for_container_engine(spec: NetworkSpec) -> NetworkSpec:
    """Gives the nodes volumes if their containers run in a virtual machine, whose shared folders have no sockets.

    Raises:
        RuntimeUnavailableError: the container engine cannot run the network.
    """
    engine = expected_engine()
    if engine.is_in_virtual_machine:
        with contextlib.suppress(SpecError):  # some networks need generated keys, and are refused below
            spec = changed_spec(spec, {"identities": "exchanged"})
    engine.check(spec)
    return spec


def _for_founder(fields: Mapping[str, Any]) -> Mapping[str, Any]:
    """Adds the settings of a network that one member founds, if the fields name a member.

    Raises:
        UsageError: the other fields do not fit that.
    """
    name, host = fields.get("member.name"), fields.get("member.host")
    if name is None and fields.get("member.link.port") is not None:
        raise UsageError("--link-port: only with --member", hint="a link connects the nodes of several organisations")
    if name is None and host is None:
        return fields
    if name is None or host is None:
        raise UsageError(
            "--member and --host are needed together",
            hint="give your organisation's name, and the address at which the other members will reach this machine",
        )
    if fields.get("nodes.validators") not in (None, 1) or fields.get("nodes.observers"):
        raise UsageError(
            "--member: a member founds the network with its own node alone",
            hint="use -n 1, and then bring in the others with `members invite`",
        )
    if fields.get("runtime") == "kubernetes":
        raise UsageError(
            "--member: only with runtime process or compose",
            hint="found the network on a server; a release of the chart can then join it with an invitation",
        )
    return {**fields, "nodes.validators": 1, "admission": "invitation"}


def with_binary(spec: NetworkSpec, binary: Path | None) -> NetworkSpec:
    """Checks a client binary, and returns the spec with it.

    Raises:
        EngineError: the program cannot be used.
    """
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
