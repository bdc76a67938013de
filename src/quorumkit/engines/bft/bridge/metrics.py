"""Metrics of the bridge, which the node program publishes."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from quorumkit.model.node_status import IDLE_PERIOD


@dataclass
class BridgeMetrics:
    """Metrics of a bridge."""

    height: int = 0
    blocks: int = 0
    """Number of blocks committed since the bridge started."""
    built: float | None = None
    """Time that geth needed to build the last block, in seconds."""
    checked: float | None = None
    """Time that the last proposal check took, in seconds."""
    released: float = 0.0
    """Steady-clock time at which the last block was released. Not published."""
    clock_ahead: float | None = None
    """Difference between this machine's clock and the chain's time (the median of the validators' clocks), in
    seconds."""
    rejected: int = 0
    rejected_because: str | None = None
    empty_block_period: int | None = None

    def as_mapping(self) -> dict[str, Any]:
        """Returns the metrics with their published names."""
        return {
            "height": self.height,
            "blocks_total": self.blocks,
            "block_build_seconds": self.built,
            "proposal_check_seconds": self.checked,
            "clock_ahead_seconds": self.clock_ahead,
            "rejected_proposals_total": self.rejected,
            "rejected_because": self.rejected_because,
            IDLE_PERIOD: self.empty_block_period,
        }
