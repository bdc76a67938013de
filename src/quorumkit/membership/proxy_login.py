"""Keeps the exchange's requests from locking the account of a proxy's user; see rpc/internal/link/proxy.go."""

from __future__ import annotations

import asyncio
import contextlib
import math
import re
import time
from collections.abc import AsyncIterator, Iterable

from quorumkit.membership.link_access import LinkAccess
from quorumkit.util.tasks import wait_for_event

PAUSE = 1800.0
"""Seconds for which a refused password is not tried again."""
_LEAD = 1.0
"""Seconds that requests wait at most for the one that goes ahead, whose member may be away."""
_INTERVAL = 5.0
"""Seconds after which another request goes ahead."""

_KNOWN_SCHEME = re.compile(r"(?:^|,)\s*(Basic|Bearer|Digest|Kerberos|Negotiate|NTLM)\b", re.IGNORECASE)

_refusals: dict[tuple[object, str], tuple[float, str]] = {}
"""The time and the words of a refusal, by proxy and password. All clients of a process use the same account."""


class ProxyLogin:
    """The logins of one client."""

    def __init__(self) -> None:
        self._began, self._answered = -math.inf, asyncio.Event()

    @contextlib.asynccontextmanager
    async def turn(self, access: LinkAccess) -> AsyncIterator[str | None]:
        """Lets one request go ahead of the others. Yields the proxy's refusal if the request must not be sent."""
        with contextlib.ExitStack() as stack:
            if _recent_refusal(access):
                pass  # it goes ahead of nobody, as it is not sent
            elif (passed := time.monotonic() - self._began) > _INTERVAL:
                self._began, self._answered = time.monotonic(), asyncio.Event()
                stack.callback(self._answered.set)
            elif passed < _LEAD:
                await wait_for_event(self._answered, _LEAD - passed)
            yield _recent_refusal(access)


def _recent_refusal(access: LinkAccess) -> str | None:
    at, words = _refusals.get((access.proxy, access.proxy_authorization), (-math.inf, None))
    return words if time.monotonic() - at < PAUSE else None


def note_refusal(access: LinkAccess, status: int, challenges: Iterable[str]) -> str:
    """Begins the pause, and returns the reason. `challenges` are the proxy's headers `Proxy-Authenticate`."""
    offered, demand = _KNOWN_SCHEME.findall(",".join(challenges)), "requires another user or password"
    if offered and "basic" not in map(str.lower, offered):
        demand = f"offers only {' and '.join(offered)}, and Quorumkit needs Basic authentication"
    words = f"the proxy {access.proxy} {demand} (status {status})"
    _refusals[access.proxy, access.proxy_authorization] = time.monotonic(), words
    return words
