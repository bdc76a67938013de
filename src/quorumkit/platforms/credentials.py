"""Passes a command's credentials for the key service to node programs that already run on this machine."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from pathlib import Path

from quorumkit.errors import KeyServiceError, NotRunningError, QuorumkitError, RpcError
from quorumkit.model.device_key import device_keys
from quorumkit.model.seal import own_credentials, read_seal
from quorumkit.model.spec import NetworkSpec
from quorumkit.platforms.node_program import NodeProgram
from quorumkit.util.commands import without_secrets
from quorumkit.util.credentials import UNIT_MARK, is_started_by_systemd, with_absolute_paths


async def pass_credentials(
    spec: NetworkSpec, nodes: Sequence[Path], programs: Sequence[NodeProgram], *, is_up: bool = False
) -> None:
    """Offers this command's credentials to the programs of nodes with a key service, which take them if needed.

    Raises:
        KeyServiceError: a token refuses the PIN, and the command `is_up`. Others, such as a backup, must start a node
            again in any case, and its program has the keys already.
    """

    async def offer(program: NodeProgram) -> None:
        with contextlib.suppress(NotRunningError, RpcError):  # RpcError: it is starting, or of an earlier release
            await program.call("node_credentials", shell_credentials())

    if key_services_of(spec, nodes):
        try:
            await try_pin(spec, nodes)
        except KeyServiceError:
            if is_up:
                raise
            return
        await asyncio.gather(*map(offer, programs))


def shell_credentials() -> dict[str, str]:
    """Returns this command's environment, for a node program in another working directory."""
    found = without_secrets(own_credentials())
    if not is_started_by_systemd():
        found.pop(UNIT_MARK, None)
    return with_absolute_paths(found)


async def try_pin(spec: NetworkSpec, nodes: Sequence[Path], new_service: str | None = None) -> None:
    """Logs in to the nodes' PKCS#11 tokens, so that a wrong PIN costs one attempt, and not one for each node.

    Raises:
        KeyServiceError: a token refuses the PIN.
    """
    from quorumkit.util.key_services.tokens import Token

    for address in {new_service} if new_service else key_services_of(spec, nodes):
        if address.startswith("pkcs11:"):
            with contextlib.suppress(ValueError):  # the node reports a damaged address
                await asyncio.to_thread(Token.at(address).log_in, own_credentials())


def key_services_of(spec: NetworkSpec, nodes: Sequence[Path]) -> set[str]:
    """Returns the addresses of the services that the spec names, or that the nodes in these directories use."""
    found = {*spec.keys.services} if spec.keys else set()
    for node in nodes:
        with contextlib.suppress(QuorumkitError, OSError):  # the node reports a seal that it cannot read
            if seal := read_seal(node):
                found.add(seal.service)
            found.update(key.address for key in device_keys(node))
    return found
