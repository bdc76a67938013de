"""Keeps a member from switching to a link while that would cut off another.

An earlier release accepts the document of a member with a link, but then cannot reach that member any more.
"""

from __future__ import annotations

import asyncio
import contextlib

from quorumkit.errors import NodeError, QuorumkitError
from quorumkit.membership.local_node import LocalNode
from quorumkit.membership.membership import Membership
from quorumkit.membership.timeouts import SYNC_ALL_TIMEOUT


async def check_switch(local: LocalNode, membership: Membership) -> None:
    """Asks all other members whether they can dial a link. One that is away counts as able only if some member has a
    link already, as all were asked then.

    Raises:
        NodeError: a member cannot, or may not.
    """
    able: dict[int, bool] = {}
    has_links = membership.has_links

    async def ask(ordinal: int) -> None:
        nonlocal has_links
        with contextlib.suppress(QuorumkitError, TimeoutError):
            async with asyncio.timeout(SYNC_ALL_TIMEOUT):
                answer = await local.pull(ordinal, "members", membership=membership.digest)
            able[ordinal] = answer.links
            for signed in answer.documents:  # this node may have been away, or come from a backup
                document = local.verified(signed, local.label(ordinal)).document
                has_links |= document.has_link
                others.add(document.ordinal)

    left_out = {local.ordinal, *membership.expelled, *local.store.read_denied()}
    others = membership.current.keys() - left_out
    await asyncio.gather(*map(ask, sorted(others)))
    if unable := [local.label(ordinal) for ordinal in sorted(able) if not able[ordinal]]:
        raise NodeError(
            f"a link would cut off {', '.join(unable)}, with an earlier release of Quorumkit or the exchange's own TLS",
            hint="have all members upgrade first, or remove member.link.port",
        )
    if not has_links and (silent := [local.label(ordinal) for ordinal in sorted(others - left_out - able.keys())]):
        raise NodeError(
            f"there is no answer from {', '.join(silent)}, and the first link needs all members to confirm that they "
            "can dial it",
            hint="try again when all members run; one that has left for good must be expelled first",
        )
