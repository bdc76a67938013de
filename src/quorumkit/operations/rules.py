"""Changes the rules of a running network by the validators' votes."""

from __future__ import annotations

import math

from quorumkit.errors import UsageError
from quorumkit.model.rules import GAS_LIMIT, GAS_LIMITS
from quorumkit.operations.rules_votes import Outcome, Voters
from quorumkit.util.reporting import Progress

_STEP = 1 / 1024
"""Share by which one block can change the gas limit (EIP-1559)."""


async def set_gas_limit(voters: Voters, limit: int, progress: Progress) -> Outcome:
    """Votes for the gas limit that blocks move towards.

    Raises:
        UsageError: the limit is out of range.
        NodeError: a node does not answer, or runs a release that would ignore the vote; or see `Voters.vote`.
    """
    if limit not in GAS_LIMITS:
        raise UsageError(
            f"--gas-limit: {limit:,} is not between {GAS_LIMITS[0]:,} and {GAS_LIMITS[-1]:,}",
            hint="a block must have room for the validators' votes",
        )
    progress("asking the nodes")
    await voters.require_feature(GAS_LIMIT)
    return await voters.set_parameter(GAS_LIMIT, limit, progress)


def blocks_until(limit: int, target: int) -> int:
    """Returns about how many blocks the gas limit needs to reach a target."""
    return math.ceil(math.log(target / limit) / math.log(1 + _STEP if target > limit else 1 - _STEP))
