"""Writes `quorumkit.yaml`, and the schema that its first line names."""

from __future__ import annotations

import io
import json
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from quorumkit.errors import SpecError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.large_alloc import cut_accounts, insert_accounts, load_spec_text
from quorumkit.model.node_record import RECORD_NAME
from quorumkit.model.recipients import usable_keys
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_edits import note_edits
from quorumkit.model.spec_file import (
    SCHEMA_NAME,
    changed_spec,
    load_spec,
    parse_spec,
    read_spec,
    set_fields,
    spec_to_yaml,
)
from quorumkit.model.spec_input import expand
from quorumkit.model.spec_sections import NodesSpec
from quorumkit.util.files import (
    PARTIAL,
    write_atomic,
    write_if_changed,
)
from quorumkit.util.text import MAX_DATA_SIZE, read_text

_SCHEMA = Path(__file__).parent / SCHEMA_NAME


def ensure_spec(directory: NetworkDirectory, spec: NetworkSpec) -> None:
    """Writes the spec if there is none, and this version's schema for editors. The caller must hold the directory's
    lock."""
    _check_recipients(directory, spec)
    for leftover in directory.state.glob(
        f".{SCHEMA_NAME}.*{PARTIAL}"
    ):  # only the schema's: running programs also write here
        leftover.unlink(missing_ok=True)
    write_if_changed(directory.state / SCHEMA_NAME, _SCHEMA.read_bytes())
    if not directory.exists():
        write_atomic(directory.spec, spec_to_yaml(spec))
    elif read_spec(directory.spec).consensus.kind != (kind := directory.read_spec().consensus.kind):
        # The network was created when the default kind was another one. New nodes that read the file need the kind as
        # well.
        write_fields(directory, {"consensus.kind": kind})
    note_edits(directory.state, spec)


def _check_recipients(directory: NetworkDirectory, spec: NetworkSpec) -> None:
    """Refuses keys that would open nothing. A node that has them already must still start, and its backups fail."""
    given = {
        "backup.recipients": spec.backup.recipients if spec.backup else (),
        "keys.offline": (spec.keys.offline,) if spec.keys and spec.keys.offline else (),
    }
    for field, texts in given.items():
        try:
            usable_keys(texts)
        except ValueError as error:
            records = "".join(path.read_text("utf-8", "replace") for path in directory.nodes.glob(f"*/{RECORD_NAME}"))
            if not all(json.dumps(text) in records for text in texts):
                raise SpecError(f"{field}: {error}", hint="create a key pair with age-keygen") from None


def write_nodes(directory: NetworkDirectory, nodes: NodesSpec, *, dry_run: bool = False) -> NetworkSpec:
    """Writes the numbers and lists of nodes to the spec: see `write_fields`."""
    counts = {"nodes.validators": nodes.validators, "nodes.observers": nodes.observers}
    lists = {f"nodes.{name}": [*getattr(nodes, name)] or None for name in ("removed", "denied")}
    return write_fields(directory, {**counts, **lists}, dry_run=dry_run)


def write_fields(directory: NetworkDirectory, fields: Mapping[str, Any], *, dry_run: bool = False) -> NetworkSpec:
    """Changes fields of the spec, by dotted path, and keeps the rest of the file as the user wrote it. None removes a
    field. The caller must hold the directory's lock. `dry_run` only checks the change, and returns the changed spec.

    Raises:
        SpecError: the file's YAML cannot be edited automatically; the hint names the change to make.
    """
    return _edit(directory, fields, changed_spec(directory.read_spec(), fields), dry_run=dry_run)


def complete_draft(directory: NetworkDirectory, spec: NetworkSpec) -> None:
    """Adds the fields of a new network's spec to a file that has only some of them. Raises like `write_fields`."""

    def missing(whole: Mapping[str, Any], draft: Mapping[str, Any], above: str = "") -> Iterator[tuple[str, Any]]:
        for name, value in whole.items():
            if name not in draft:
                yield above + name, value
            elif isinstance(value, dict) and isinstance(draft[name], dict) and above + name != "genesis.alloc":
                yield from missing(value, draft[name], f"{above}{name}.")

    fields = dict(missing(spec.model_dump(mode="json", exclude_unset=True), expand(load_spec(directory.spec))))
    _edit(directory, fields, spec, dry_run=False)


def _edit(
    directory: NetworkDirectory, fields: Mapping[str, Any], expected: NetworkSpec, *, dry_run: bool
) -> NetworkSpec:
    from ruamel.yaml import YAML
    from ruamel.yaml.error import YAMLError

    yaml = YAML()
    yaml.preserve_quotes = True
    yaml.width = 4096
    yaml.indent(mapping=2, sequence=4, offset=2)
    text = io.StringIO()
    try:
        rest, alloc = cut_accounts(read_text(directory.spec, max_size=MAX_DATA_SIZE))
        value = yaml.load(rest)
        set_fields(value, fields)
        yaml.dump(value, text)
        content = insert_accounts(text.getvalue(), alloc or {})
        written = parse_spec(load_spec_text(content), made_with=directory.made_with)
    except (YAMLError, SpecError, AttributeError, TypeError):
        written = None
    if written != expected:
        changes = ", ".join(f"{path}: {value}" for path, value in fields.items() if value is not None)
        raise SpecError(
            f"{directory.spec}: its YAML cannot be edited automatically",
            hint=f"edit the file yourself and set {changes}",
        )
    if not dry_run:
        write_atomic(directory.spec, content.encode())
    return written
