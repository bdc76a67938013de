"""The checks of `up` that concern key services: validators can sign, also after a restart or a boot."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path

from quorumkit.errors import KeyServiceError
from quorumkit.model.device_key import device_keys
from quorumkit.model.health import label_of, problems_of
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.problems import DEVICE_FAILS
from quorumkit.model.seal import read_seal, unwrap
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.credentials import is_started_by_systemd
from quorumkit.util.key_services.common import TIMEOUT


async def check_signing(network: OpenNetwork) -> None:
    """Checks the key services of a network that runs.

    Raises:
        KeyServiceError: a validator's device does not sign; or this command is a unit's, and its credentials fail.
    """
    spec, directories = network.spec, {name: network.directory.node(name) for name in network.own}
    if (spec.keys and spec.keys.validator) or any(map(device_keys, directories.values())):
        # The others may have made blocks before a node's first check has ended. An empty offer makes a node program
        # check all its nodes now.
        has_one_program = spec.runtime == "process" and spec.identities == "generated"
        names = [*directories][: 1 if has_one_program else None]
        await network.each(lambda name: network.call(name, "node_credentials", {}), names)
        _check_validators(await network.status())
    if is_started_by_systemd():
        # A node that ran before the unit has the variables of a shell, which hide what the unit lacks until a boot.
        outcome = "runs, but this unit could not use its keys after a boot"
        await _try_own_credentials(network, outcome, "the unit's variables are in its EnvironmentFile")


def _check_validators(statuses: Sequence[NodeStatus]) -> None:
    failures = [
        (label_of(status), problem)
        for status in statuses
        for problem in problems_of(status)
        if problem.code == DEVICE_FAILS and status.role == "validator"
    ]
    if failures:
        text = "; ".join(f"{name} runs, but {problem.text}" for name, problem in failures)
        raise KeyServiceError(text, hint=failures[0][1].remedy)


async def check_own_credentials(network: OpenNetwork) -> None:
    """Checks that a node program with this command's environment could use the keys, before the running one stops.

    Raises:
        KeyServiceError: a seal does not open, or a device does not sign.
    """
    hint = "run this command with the node's credentials. To stop it all the same, run `quorumkit down`"
    await _try_own_credentials(network, "was not restarted, as it could not use its keys afterwards", hint)


async def _try_own_credentials(network: OpenNetwork, outcome: str, hint: str) -> None:
    """Uses the key services of nodes that run as processes from this process."""

    def use_keys(directory: Path) -> None:
        if seal := read_seal(directory):
            unwrap(seal)
        for key in device_keys(directory):
            key.probe(TIMEOUT)

    for name in network.own if network.spec.runtime == "process" else ():
        try:
            await asyncio.to_thread(use_keys, network.directory.node(name))
        except KeyServiceError as error:
            advice = "; ".join(filter(None, [error.hint, hint]))
            raise KeyServiceError(f"{network.label(name)} {outcome}: {error.message}", hint=advice) from None
