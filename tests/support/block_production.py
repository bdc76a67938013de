"""Checks that a network keeps creating blocks after failures."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable

from quorumkit.errors import RpcError
from support.networks import TIMEOUT, RunningNetwork, eventually

STILL = 4.0
"""Seconds without a block that show that none can come: four periods."""

PATIENCE_FOR_EACH = 5.0
"""Seconds for each block: while a validator is away, its turn costs the others a time-out."""

Ask = Callable[[], None]


def _nothing() -> None:
    """Where blocks come by themselves."""


def height(network: RunningNetwork, number: int) -> int:
    """-1 while its client is away."""
    with contextlib.suppress(RpcError):
        return network.height(number)
    return -1


def goes_on(network: RunningNetwork, *numbers: int, blocks: int = 3, ask: Ask = _nothing) -> None:
    """These nodes get so many further blocks than the highest of them has; `ask` asks for one, where it takes that."""
    until = max(height(network, number) for number in numbers) + blocks

    def have_come() -> bool:
        ask()
        return all(height(network, number) >= until for number in numbers)

    eventually(have_come, f"nodes {numbers} go on", timeout=TIMEOUT + PATIENCE_FOR_EACH * blocks)


def stands_still(network: RunningNetwork, *numbers: int, ask: Ask = _nothing) -> None:
    """They get none, once what was decided before has come."""

    def none_comes() -> bool:
        before = [network.height(number) for number in numbers]
        ask()
        time.sleep(STILL)
        return [network.height(number) for number in numbers] == before

    eventually(none_comes, f"nodes {numbers} stand still")
