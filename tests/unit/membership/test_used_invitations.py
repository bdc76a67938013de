"""A used invitation gives out the join secret again only while it is valid."""

from __future__ import annotations

import pytest

from quorumkit.errors import NodeError
from support.invited_nodes import exchange_of, found, invite, redeemed, started, until_all_are_peers


@pytest.mark.parametrize("end", ["expired at", "was revoked"])
async def test_used_invitation_ends_and_its_node_can_get_another(exchange_nodes, end: str) -> None:
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        invitation = await invite(bank, "insurer", 30)
        port = (await redeemed(nodes, invitation)).settings.bind.port
        if end == "was revoked":
            exchange_of(bank).inviter.revoke("insurer")
        else:
            bank.clock_off = 31
        with pytest.raises(NodeError, match=f"the invitation for insurer {end}"):
            await redeemed(nodes, invitation)
        again = await redeemed(nodes, await invite(bank, "insurer", replaces=True), port=port)
        await until_all_are_peers(bank, await started(again))
