"""Sends requests to the node program on the node's own machine: `quorumkit node vote`, `status` and `call`."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from quorumkit.engines.base import ValidatorSet
from quorumkit.errors import UsageError
from quorumkit.ethereum.rpc import expecting
from quorumkit.model.node_record import read_record
from quorumkit.platforms.node_program import program_of

_ADDRESS = re.compile("0x[0-9a-fA-F]{40}")


@dataclass(frozen=True)
class Cast:
    """Result of casting a vote."""

    node: str
    """Node that was asked to vote."""
    candidate: str
    voted: bool
    """False if the change is already in effect."""
    needed: int
    """Number of votes that a change needs."""

    def to_json(self) -> dict[str, Any]:
        return asdict(self)


async def cast_vote(node: Path, address: str, keys: Mapping[str, str], *, admits: bool | None) -> Cast:
    """Votes as the node in this directory; `address`, `keys` and `admits` as in `Driver.propose`.

    Raises:
        UsageError: the address is invalid.
        CorruptFileError: the directory has no node record.
        NotRunningError: the node program does not run.
        RpcError: the node cannot vote, or the change is not allowed.
    """
    if not _ADDRESS.fullmatch(address):
        raise UsageError(
            f"{address}: not an address", hint="0x and 40 digits: see `quorumkit node status --json` there"
        )
    name, candidate = read_record(node).name, address.lower()
    chain = await validators_seen_by(node)
    voted = admits is None or (candidate in chain.addresses) != admits
    if voted:
        await ask_program(node, "node_propose", [name, candidate, dict(keys), admits])
    return Cast(name, candidate, voted, chain.needed)


async def validators_seen_by(node: Path) -> ValidatorSet:
    """Asks the node in this directory for the validators.

    Raises:
        CorruptFileError, NotRunningError, RpcError: see `cast_vote`.
    """
    name = read_record(node).name
    answer = await ask_program(node, "node_validators", [name])
    with expecting(f"{name}: node_validators"):
        return ValidatorSet.from_json(answer)


# Sends requests to the node program of a directory, on the node's machine: `quorumkit node status` and others.
#
# The program answers even before the network exists, and while the node is not ready.


async def ask_program(node: Path, method: str, params: Sequence[Any] = ()) -> Any:
    """Calls a method of a node program; see node/control.py for the methods.

    Raises:
        NotRunningError: the node program does not run.
        RpcError: the node program refuses, or does not answer.
    """
    return await program_of(node).call(method, *params)
