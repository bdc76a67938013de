"""Invitations as they arrive by mail, and what a newcomer with a wrong clock is told."""

from __future__ import annotations

import quopri

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorumkit.errors import NodeError, UsageError
from quorumkit.membership.invitations import Invitation, parse_invitation
from support.exchange_samples import enode_key
from support.invited_nodes import found, invite, redeemed


def invitation_for(name: str) -> Invitation:
    return Invitation(name=name, secret="s" * 32, host="::1", port=9546, issuer=enode_key(1), genesis="ab" * 32)


@given(
    name=st.sampled_from(["bank", "ports", "broker"]),  # base64 ends in three ways
    width=st.integers(3, 400),
    quote=st.sampled_from(["", "> ", ">> ", "> > ", "| ", "\t", "\u200b"]),
    newline=st.sampled_from(["\n", "\r\n", " \r\n"]),
    after=st.sampled_from(["", "Regards", "x", "Hi", "-- ", "Grüße", "Ours began with qki1_ too."]),
)
def test_wrapped_and_quoted_invitation_is_read(name: str, width: int, quote: str, newline: str, after: str) -> None:
    text = invitation_for(name).text
    lines = ["Here it is", *(text[start : start + width] for start in range(0, len(text), width)), after]
    mail = "".join(f"{quote}{line}{newline}" for line in lines)
    assert parse_invitation(mail, "mail") == invitation_for(name)
    assert (
        parse_invitation(quopri.encodestring(mail.encode()).decode() if quote.isascii() else mail, "mail").name == name
    )


def test_two_invitations_are_refused_unless_they_are_the_same() -> None:
    one, other = invitation_for("port").text, invitation_for("customs").text
    assert parse_invitation(f"{one}\n> {one}", "mail").name == "port"
    with pytest.raises(UsageError, match=r"^mail: it has 2 invitations \(for customs, port\)$"):
        parse_invitation(f"{one}\n{other}", "mail")
    with pytest.raises(UsageError, match="incomplete or damaged"):
        parse_invitation(f"{one[:-20]}\n{other}", "mail")


@pytest.mark.parametrize(("validator_off", "words"), [(-600, "ahead of"), (600, "behind")])
async def test_wrong_clock_is_told_from_the_newcomers_side(exchange_nodes, validator_off: int, words: str) -> None:
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        invitation = await invite(bank, "insurer", 3600)
        bank.clock_off = validator_off
        with pytest.raises(NodeError, match=rf"^this machine's clock is \d+ s {words} the clock of the validator at "):
            await redeemed(nodes, invitation)
        bank.clock_off = 0
        assert (await redeemed(nodes, invitation)).settings.ordinal == 2
