"""The estimate of how long a change of the gas limit takes."""

from __future__ import annotations

import pytest

from quorumkit.operations.rules import blocks_until


@pytest.mark.parametrize("target", [10**9, 10**9 + 1, 2 * 10**9, 5 * 10**8, 4 * 10**7])
def test_estimate_matches_the_steps_of_geth(target):
    limit, blocks = 10**9, 0
    while limit != target:
        step = limit // 1024 - 1  # core/block_validator.go, CalcGasLimit
        limit, blocks = min(limit + step, target) if limit < target else max(limit - step, target), blocks + 1
    assert blocks_until(10**9, target) == pytest.approx(blocks, abs=1)
