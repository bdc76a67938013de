"""The last checks of `up`: validators can sign, and a systemd unit could start them by itself."""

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
    if spec.runtime == "process" and is_started_by_systemd():
        for name, directory in directories.items():
            await asyncio.to_thread(_try_own_credentials, network.label(name), directory)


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


def _try_own_credentials(name: str, directory: Path) -> None:
    """Uses a node's key services from this process. A node that ran before the unit has the variables of a shell, so
    it would otherwise hide what the unit lacks until the next boot."""
    try:
        if seal := read_seal(directory):
            unwrap(seal)
        for key in device_keys(directory):
            key.probe(TIMEOUT)
    except KeyServiceError as error:
        advice = [error.hint, "the unit's variables are in its EnvironmentFile"]
        raise KeyServiceError(
            f"{name} runs, but this unit could not use its keys after a boot: {error.message}",
            hint="; ".join(filter(None, advice)),
        ) from None
