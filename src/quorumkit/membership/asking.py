"""An invited node's request to the member that issued its invitation."""

from __future__ import annotations

import os

from quorumkit.errors import GenesisMismatchError, NodeError
from quorumkit.membership.http_api import ExchangeClient, RefusedError, UnreachableError
from quorumkit.membership.invitations import Invitation
from quorumkit.membership.messages import JoinAnswer, JoinDetails, JoinRequest, is_signed_by, parse

SAME_VERSION = "use the same version of Quorumkit as the validator that invited you"


class OrdinalTakenError(NodeError):
    """Another node got the ordinal between this node's two requests."""


async def ask(client: ExchangeClient, invitation: Invitation, request: JoinRequest) -> JoinDetails:
    """Sends a request, and checks that the issuer has signed the answer.

    Raises:
        UnreachableError: the issuer does not answer.
        NodeError: it refuses.
        GenesisMismatchError: another node answers.
    """
    source = str(invitation.endpoint)
    try:
        answer = await client.join(invitation.endpoint, request)
    except UnreachableError as error:
        hint = "its node must run, and this machine must reach that port; then try again"
        if invitation.link and not client.access.proxy and "HTTPS_PROXY" in map(str.upper, os.environ):
            hint += ". HTTPS_PROXY is not used: name a proxy as member.link.proxy, in a file for --spec"
        raise UnreachableError(
            f"the validator that invited {invitation.name} does not answer at {source}: {error.message}",
            hint=hint,
        ) from None
    except RefusedError as error:
        if error.code == "clock":
            # The validator's words are about this machine, which it calls "it".
            ahead = error.seconds_ahead
            skew = f"{abs(ahead)} s {'ahead of' if ahead > 0 else 'behind'}" if ahead else "far from"
            raise NodeError(
                f"this machine's clock is {skew} the clock of the validator at {source}",
                hint="compare `date -u` on both machines, set the wrong clock (NTP), and try again",
            ) from None
        kind = OrdinalTakenError if error.code == "ordinal_taken" else NodeError
        raise kind(f"{source}: {error.message}", hint=error.hint) from None
    if not is_signed_by(invitation.issuer, JoinAnswer, answer):
        raise GenesisMismatchError(
            f"{source}: another node answers there than the one that issued the invitation",
            hint="ask for a new invitation, and have it sent over a confidential channel",
        )
    return parse(JoinDetails, answer.text.encode(), source=source)
