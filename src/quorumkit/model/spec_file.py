"""Reads, validates and writes quorumkit.yaml."""

from __future__ import annotations

import copy
import io
import re
from collections.abc import Callable, Mapping, MutableMapping
from pathlib import Path
from typing import Any

from pydantic import ValidationError

from quorumkit.errors import NewerFormatError, SpecError
from quorumkit.model.consensus import ConsensusSpec
from quorumkit.model.large_alloc import PLACEHOLDER, cut_accounts, insert_accounts, is_large, load_spec_text
from quorumkit.model.spec import SPEC_FORMAT, NetworkSpec
from quorumkit.model.spec_input import expand, explain
from quorumkit.model.spec_sections import AccountSpec, EngineSpec, GenesisSpec
from quorumkit.model.values import parse_integer
from quorumkit.util.text import MAX_DATA_SIZE, UnreadableTextError, read_text

SPEC_NAME = "quorumkit.yaml"
SCHEMA_NAME = "quorumkit.schema.json"
"""The spec's JSON Schema; `make docs` writes it."""

MadeWith = Callable[[], Mapping[str, Any]]
"""Returns the settings that an existing network was created with, as spec fields by dotted path."""


def parse_spec(value: Any, *, source: str = SPEC_NAME, made_with: MadeWith | None = None) -> NetworkSpec:
    """Parses a spec from a plain mapping. An existing network keeps the defaults that it was created with
    (`made_with`), as new defaults apply only to new networks.

    Raises:
        NewerFormatError: `format` is newer than this version supports.
        SpecError: at least one field is wrong; the message names the path of each.
    """
    if not isinstance(value, dict):
        raise SpecError(f"{source}: must be a mapping of fields, such as `name: mynet`")
    written = parse_integer(value.get("format", SPEC_FORMAT))
    if isinstance(written, int) and not isinstance(written, bool) and written > SPEC_FORMAT:
        raise NewerFormatError(
            f"{source}: format {written} was written by a newer Quorumkit (this version supports format {SPEC_FORMAT})",
            hint="install the newer version: pip install --upgrade quorumkit",
        )
    if written != SPEC_FORMAT:
        raise SpecError(f"{source}: format: {written!r} is not a supported format ({SPEC_FORMAT})")
    value = expand(value)
    if made_with:
        value = copy.deepcopy(value)
        set_fields(value, _recorded_defaults(value, made_with))
    try:
        return NetworkSpec.model_validate(value)
    except ValidationError as error:
        raise SpecError(explain(error, source)) from None


def parse_alloc(value: Any, *, source: str) -> Mapping[str, AccountSpec]:
    """Parses a mapping of accounts, in the format of `genesis.alloc`.

    Raises:
        SpecError: an account is invalid.
    """
    try:
        return GenesisSpec.model_validate({"alloc": value}).alloc
    except ValidationError as error:
        raise SpecError(explain(error, source, below="genesis")) from None


def changed_spec(spec: NetworkSpec, fields: Mapping[str, Any], *, source: str = SPEC_NAME) -> NetworkSpec:
    """Returns a copy of the spec with these fields changed: see `set_fields`. Raises the errors of `parse_spec`."""
    value = spec.model_dump(exclude_unset=True)
    set_fields(value, fields)
    return parse_spec(value, source=source)


def set_fields(value: MutableMapping[str, Any], fields: Mapping[str, Any]) -> None:
    """Sets fields in a spec's mapping, by dotted path; None removes a field."""
    for path, new in fields.items():
        *parents, last = path.split(".")
        part = value
        for parent in parents:
            if part.get(parent) is None:
                if new is None:
                    break
                part[parent] = {}
            part = part[parent]
        else:
            if new is not None:
                part[last] = new
            elif last in part:
                del part[last]


def read_spec(path: Path, made_with: MadeWith | None = None) -> NetworkSpec:
    """Reads a spec from a YAML file (YAML 1.2, no repeated keys). `made_with`: see `parse_spec`."""
    return parse_spec(load_spec(path), source=str(path), made_with=made_with)


def empty_manager_problem(path: Path) -> str | None:
    """Returns a message if a valid spec file has `transaction_manager:` without a value. YAML reads that as null, which
    switches private transactions off, although the author probably wanted them."""
    from ruamel.yaml import YAML

    text = read_text(path, max_size=MAX_DATA_SIZE)
    if "transaction_manager" not in text:
        return None
    for key, value in YAML(typ="safe", pure=True).compose(cut_accounts(text)[0]).value:
        if key.value == "transaction_manager" and value.value == "":
            return (
                f"{path}: transaction_manager has no value, which leaves private transactions off: write "
                "`transaction_manager: true` to switch them on, or `transaction_manager: false`"
            )
    return None


_KINDS = ("engine.kind", "consensus.kind")
_MAY_CHANGE = (*_KINDS, "engine.version", "engine.state", "compose.memory")
"""Fields whose defaults may change in a later release, by dotted path."""


def _recorded_defaults(value: Mapping[str, Any], made_with: MadeWith) -> dict[str, Any]:
    """The values that the fields missing in a spec had when the network was created. Empty if the spec now names
    another kind, as that kind has its own defaults."""
    written = {path: _field(value, path) for path in _MAY_CHANGE}
    made = made_with() if None in written.values() else {}
    if any(written[kind] not in (None, made.get(kind)) for kind in _KINDS):
        return {}
    return {path: made[path] for path in _MAY_CHANGE if written[path] is None and path in made}


def _field(value: Any, path: str) -> Any:
    for part in path.split("."):
        value = value.get(part) if isinstance(value, Mapping) else None
    return value


def load_spec(path: Path) -> Any:
    """Reads a spec file's YAML without validating it."""
    from ruamel.yaml.error import YAMLError

    text = ""
    try:
        return load_spec_text(text := read_text(path, max_size=MAX_DATA_SIZE))
    except YAMLError as error:
        mark = getattr(error, "problem_mark", None)
        where = f" line {mark.line + 1}, column {mark.column + 1}:" if mark else ""
        problem = str(getattr(error, "problem", None) or error).splitlines()[0]
        star = 'put a value that begins with * or @ in quotes: "*/30 * * * *"' if re.search(r": +[*@]", text) else None
        raise SpecError(f"{path}:{where} not valid YAML: {problem}", hint=_invisible_space(text) or star) from None
    except UnreadableTextError as error:
        raise SpecError(error.message, hint=error.hint) from None


def _invisible_space(text: str) -> str | None:
    """A hint if the text has a no-break space, which is invisible and breaks YAML. They get into files from web pages
    and chats."""
    before, space, _ = text.partition("\u00a0")
    line = before.count("\n") + 1
    return f"line {line} has a no-break space (U+00A0): replace it with a plain space" if space else None


def spec_to_yaml(spec: NetworkSpec) -> bytes:
    """The spec as a readable quorumkit.yaml.

    Fields that affect the chain (sizes, consensus, client version) are always written, even with their default value,
    so that a later version with other defaults still produces the same network. Other fields are written only if they
    differ from their default.
    """
    from ruamel.yaml import YAML

    values: dict[str, Any] = {
        "format": spec.format,
        "name": spec.name,
        "runtime": spec.runtime,
        "chain_id": spec.chain_id,
        "nodes": spec.nodes.model_dump(
            mode="json", exclude={name for name in ("removed", "denied") if not getattr(spec.nodes, name)}
        ),
        "consensus": spec.consensus.model_dump(exclude=_unused_defaults(spec.consensus)),
        "engine": spec.engine.model_dump(mode="json", exclude_none=True, exclude=_empty(spec.engine)),
        "genesis": spec.genesis.model_dump(mode="json"),
    }
    if spec.transaction_manager is not None:
        manager = spec.transaction_manager
        included = {"kind"} if manager.kind == "builtin" else {"kind", "version", "binary", "image"}
        included |= {field for field in ("always_for", "auto_approve", "callback_hosts") if getattr(manager, field)}
        included |= {"copies"} & manager.model_fields_set
        values["transaction_manager"] = manager.model_dump(mode="json", include=included, exclude_none=True)
    values |= {
        field: value
        for field, value in spec.model_dump(mode="json", exclude_defaults=True, exclude_none=True).items()
        if field not in values
    }
    if spec.engine_profile.gas_is_always_free and not spec.genesis.free_gas:
        del values["genesis"]["free_gas"]
    for field in ("accounts", "alloc", "base_fee", "gas_price", "fork", "fork_times", "state_sha256", "predeploys"):
        if not values["genesis"][field]:
            del values["genesis"][field]
    if spec.genesis.previous_hash is None:
        del values["genesis"]["previous_hash"]
    if spec.genesis.first_block == 1:
        del values["genesis"]["first_block"]
    if is_large(alloc := values["genesis"].get("alloc", {})):
        values["genesis"]["alloc"] = PLACEHOLDER
    yaml = YAML()
    yaml.indent(mapping=2, sequence=4, offset=2)
    text = io.StringIO()
    # A relative path instead of a URL: the file is the schema of the version that wrote it, and needs no internet
    # access.
    text.write(f"# yaml-language-server: $schema=.state/{SCHEMA_NAME}\n")
    text.write("# A Quorumkit network. Every field: docs/reference/spec.md\n")
    yaml.dump(values, text)
    return insert_accounts(text.getvalue(), alloc).encode()


def _empty(engine: EngineSpec) -> set[str]:
    return set() if engine.client_arguments else {"client_arguments"}


def _unused_defaults(consensus: ConsensusSpec) -> set[str]:
    """Fields that do not apply to the consensus kind and still have their default value."""
    defaults = ConsensusSpec()
    fields = set(ConsensusSpec.model_fields) - set(consensus.own_fields)
    return {field for field in fields if getattr(consensus, field) == getattr(defaults, field)}


def with_fields(value: dict[str, Any], fields: Mapping[str, Any]) -> dict[str, Any]:
    """Sets values in a spec's mapping, by dotted path, and returns the mapping. Values of None are skipped."""
    set_fields(value, {path: new for path, new in fields.items() if new is not None})
    return value
