"""Checks that a network keeps creating blocks after failures."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable

from quorumkit.errors import RpcError
from support.networks import TIMEOUT, RunningNetwork, eventually

STILL = 4.0
"""Seconds without a block that prove a halt: four periods."""

TIMEOUT_PER_BLOCK = 5.0
"""Seconds allowed for each block: the turn of an absent validator costs a timeout."""

Ask = Callable[[], None]


def _nothing() -> None:
    """Does nothing, for networks that make blocks without transactions."""


def height(network: RunningNetwork, number: int) -> int:
    """Returns a node's height, or -1 while its client is down."""
    with contextlib.suppress(RpcError):
        return network.height(number)
    return -1


def wait_for_blocks(network: RunningNetwork, *numbers: int, blocks: int = 3, ask: Ask = _nothing) -> None:
    """Waits until these nodes are that many blocks above their highest block.

    `ask` triggers a block if the network needs that.
    """
    until = max(height(network, number) for number in numbers) + blocks

    def have_come() -> bool:
        ask()
        return all(height(network, number) >= until for number in numbers)

    eventually(have_come, f"nodes {numbers} go on", timeout=TIMEOUT + TIMEOUT_PER_BLOCK * blocks)


def assert_halted(network: RunningNetwork, *numbers: int, ask: Ask = _nothing) -> None:
    """Checks that these nodes get no block beyond those already decided."""

    def none_comes() -> bool:
        before = [network.height(number) for number in numbers]
        ask()
        time.sleep(STILL)
        return [network.height(number) for number in numbers] == before

    eventually(none_comes, f"nodes {numbers} stand still")
