"""`founders.json`: the validators of the first block.

It is written together with the genesis, so that the genesis and each node's files can be created again after a
validator was removed or replaced. It contains no secrets.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path

from pydantic import TypeAdapter, ValidationError

from quorumkit.errors import CorruptFileError
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.model.spec_sections import NodesSpec
from quorumkit.util.files import (
    read_json,
    to_json,
)

GENESIS_VALIDATORS_NAME = "founders.json"
_HINT = "restore it from a backup"


def genesis_validators_json(genesis_validators: Sequence[PublicIdentity]) -> bytes:
    """The content of founders.json; `genesis_validators` are by ordinal."""
    return to_json({"founders": TypeAdapter(list[PublicIdentity]).dump_python(list(genesis_validators), mode="json")})


def read_genesis_validators(path: Path, nodes: NodesSpec) -> list[PublicIdentity] | None:
    """Reads the validators of the first block. Returns None if the file does not exist, as in networks of earlier
    versions: then the current validators are those of the first block.

    Raises:
        CorruptFileError: the file is damaged, or it is missing although validators were removed.
    """
    try:
        value = read_json(path, what="list of genesis validators", hint=_HINT)
        return TypeAdapter(list[PublicIdentity]).validate_json(json.dumps(value["founders"]))
    except FileNotFoundError:
        if any(ordinal <= nodes.validators for ordinal in nodes.removed):
            raise CorruptFileError(
                f"{path}: the file is missing, but needed, as nodes.removed names validators of the first block",
                hint=_HINT,
            ) from None
        return None
    except (ValidationError, KeyError, TypeError):
        raise CorruptFileError(f"{path}: not a list of genesis validators", hint=_HINT) from None
