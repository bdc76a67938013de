"""Moves a restored network to another platform.

Nodes keep their identities. Nodes that exchange identities agree on the same genesis again, or use their record of
it. So nodes whose keys were created by one command can also move to a platform where nothing is shared.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from quorumkit.errors import UsageError
from quorumkit.membership.exchange import derive_genesis
from quorumkit.model.consensus import consensus_of
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network_id import NETWORK_ID_NAME, ensure_network_id
from quorumkit.model.node_keys import load_identity
from quorumkit.model.node_record import RECORD_NAME
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_writing import write_fields
from quorumkit.util.files import (
    sha256_of,
)


def relocate(directory: NetworkDirectory, nodes: Sequence[str], runtime: str | None) -> NetworkSpec:
    """Changes a restored directory for another platform, before it is used, and returns the new spec. `runtime` None
    keeps the platform.

    Raises:
        SpecError: the spec has fields that the platform does not support.
        UsageError: the nodes would not find each other there, or not agree on the same genesis.
    """
    before = spec = directory.read_spec()
    if runtime not in (None, before.runtime):
        if before.member and runtime == "kubernetes":
            raise UsageError(
                "--runtime kubernetes: a member's directory runs its node as a process or with Compose",
                hint="restore it with another --runtime",
            )
        if consensus_of(before.consensus.kind).has_fixed_addresses:
            raise UsageError(
                f"--runtime {runtime}: with {before.consensus.kind} the nodes cannot change their addresses",
                hint="restore it without --runtime",
            )
        fields: dict[str, Any] = {"runtime": runtime}
        if runtime == "kubernetes" or before.identities == "exchanged":
            fields["identities"] = "exchanged"
        spec = write_fields(directory, fields)
    if spec.identities != before.identities:
        _check_agree(directory, nodes, spec)
    on_volumes = spec.identities == "exchanged" and spec.runtime != "process" and not spec.member
    if on_volumes:
        # Use a new id, as volumes with the original network's id may still exist.
        (directory.path / NETWORK_ID_NAME).unlink(missing_ok=True)
        ensure_network_id(directory.path)
    if on_volumes or spec.runtime != before.runtime:
        for name in nodes:  # it has addresses of the old platform; `up` writes it again
            (directory.node(name) / RECORD_NAME).unlink(missing_ok=True)
    return spec


def _check_agree(directory: NetworkDirectory, nodes: Sequence[str], spec: NetworkSpec) -> None:
    identities = [load_identity(directory.node(name), spec.engine_profile.further_keys) for name in nodes]
    if derive_genesis(spec, identities).digest != sha256_of(directory.genesis):
        raise UsageError(
            f"--runtime {spec.runtime}: nodes of this network were replaced, so the remaining nodes cannot agree on "
            "its genesis",
            hint="restore it with another --runtime",
        )
