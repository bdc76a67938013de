"""Timeouts and intervals of the exchange, in seconds."""

from __future__ import annotations

from quorumkit.util.tasks import Backoff

FIRST_HOLD_TIMES = (1.0, 2.0, 5.0)
HOLD_TIME = 10.0
"""Time that another node may delay its answer until it is complete. The first requests, for identities, use the shorter
`FIRST_HOLD_TIMES`, so that missing nodes are known soon."""

CONNECT_TIMEOUT = 5.0
"""Timeout for a connection to another node."""
ANSWER_TIMEOUT = 15.0
"""Timeout for the answer, in addition to the time that the other node may delay it."""

FIRST_BACKOFF = 0.05
MAX_BACKOFF = 3.0
"""Maximum pause between two attempts, before random spread. The pause doubles after each attempt."""

ASK_AGAIN_DELAY = 1.0
"""Pause before the next attempt to resolve a dispute, if no node answered at the disputed name."""

LOG_MISSING_INTERVAL = 15.0
"""Interval between log lines about missing nodes, if nothing has changed."""
LOG_REPEATED_INTERVAL = 60.0
"""Minimum interval between equal log messages about the same source."""

RESOLVE_INTERVAL = 3.0
"""Interval between lookups of the peers' names."""
FIRST_RESOLVE_INTERVAL = 1.0
"""Interval between lookups before the first start, while a node has no address yet."""
LATE_LOOKUP_TIMEOUT = 2.0
"""Timeout for looking up the names of nodes that joined later."""
ABSENT_AFTER = 20.0
"""Time after which an observer that joined later is no longer a peer if its name does not exist. A pod or container
that is being replaced has no name for a moment."""

SYNC_INTERVAL = 30.0
"""Interval between routine syncs of the members with another node. Changes are sent at once."""
SYNC_ALL_TIMEOUT = 6.0
"""Time that a node waits for the other nodes' members before it signs a replacement or a welcome."""
SYNC_PAUSE = 1.0
"""Minimum pause between two syncs with the same node, if that node reports different members."""

TROUBLED_INTERVAL = 3.0
"""Interval for syncs with the members with which there is a problem, in seconds."""
SHORT_SYNC_TIMEOUT = 2.0
"""Time that a node waits for the others' news before its client starts or votes a validator out, in seconds."""

CHAIN_TIMEOUT = 3.0
"""Timeout for reading the validators from the node's client."""


def new_backoff() -> Backoff:
    """Returns new pauses for repeated attempts."""
    return Backoff(FIRST_BACKOFF, MAX_BACKOFF, spread=True)
