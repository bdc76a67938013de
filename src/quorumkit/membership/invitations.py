"""Invitations: the text that a newcomer gets, and the validator's own record of it. Pure."""

from __future__ import annotations

import base64
import re
from dataclasses import dataclass
from typing import Annotated, Any, Literal

from pydantic import Field

from quorumkit.errors import UsageError
from quorumkit.membership.messages import Digest, EnodeKey, LinkEndpoint, Port
from quorumkit.model.membership_spec import Host, MemberName
from quorumkit.model.rules import format_time
from quorumkit.model.values import StrictModel
from quorumkit.util.addresses import Endpoint
from quorumkit.util.sealed_http import SHORTEST_SECRET, JoinKeys

PREFIX = "qki1_"

_TEXT = re.compile(rf"{PREFIX}(?=(eyJ[-_0-9A-Za-z]{{0,2000}}))")
"""The start of an invitation, and enough of what follows. A JSON object in base64 begins with eyJ."""
_ADDED_BY_MAIL = re.compile(r"=20|[\s>|=\u00ad\u200b]")
"""Line breaks, the marks of quotes, and the spaces and soft breaks of quoted-printable and of HTML."""


class Invitation(StrictModel):
    """The content of an invitation's text. Whoever has it can join once, so it is a secret."""

    name: MemberName
    secret: Annotated[str, Field(min_length=SHORTEST_SECRET, max_length=100, repr=False)]
    host: Host
    port: Port
    """Address of the exchange of the validator that issued the invitation. Only that validator can redeem it."""
    issuer: EnodeKey
    genesis: Digest
    tls: bool = False
    """Whether the issuer's exchange requires a certificate."""
    returns: bool = False
    """Whether it is for a member that has its node, but cannot find the network; see `returning`."""
    link: bool | None = None
    """Whether the issuer has a link; None if no member has one. Earlier releases refuse this field, and so stay out of
    a network in which they could not reach everybody."""

    @property
    def endpoint(self) -> Endpoint:
        return (LinkEndpoint if self.link else Endpoint)(self.host, self.port)

    @property
    def keys(self) -> JoinKeys:
        return JoinKeys.derive(self.secret.encode())

    @property
    def text(self) -> str:
        content = self.model_dump_json(exclude_defaults=True).encode()
        return PREFIX + base64.urlsafe_b64encode(content).decode().rstrip("=")


def parse_invitation(text: str, source: object) -> Invitation:
    """Finds the invitation in a text. It may be surrounded by other text, as in the output of `--json`, or be wrapped
    and quoted by a mail program.

    Raises:
        UsageError: the text has no invitation, a damaged one, or several; the message does not repeat it.
    """
    hint = f"it must contain the whole text that `members invite` printed, which begins with {PREFIX}"
    try:
        found = {_decoded(each) for each in _TEXT.findall(_ADDED_BY_MAIL.sub("", text))}
    except ValueError:
        raise UsageError(f"{source}: the invitation is incomplete or damaged", hint=hint) from None
    if not found:
        raise UsageError(f"{source}: not an invitation", hint=hint)
    if len(found) > 1:
        names = ", ".join(sorted({each.name for each in found}))
        raise UsageError(
            f"{source}: it has {len(found)} invitations (for {names})", hint="keep only the one that you want to use"
        )
    return found.pop()


def _decoded(start: str) -> Invitation:
    """Decodes the invitation at the start of a text. Only the closing brace of its JSON shows where it ends.

    Raises:
        ValueError: it is damaged.
    """
    content, brace, _ = base64.urlsafe_b64decode(start + "A" * (-len(start) % 4)).partition(b"}")
    return Invitation.model_validate_json(content + brace)


State = Literal["open", "used", "revoked", "expired"]


@dataclass(frozen=True)
class IssuedInvitation:
    """An invitation, as the validator that issued it stores it."""

    name: str
    secret: str
    expires: int
    """In seconds since 1970."""
    replaces: bool = False
    """Whether it is for a new node of a member that has lost its node."""
    used_by: str | None = None
    """The enode key of the node that has redeemed it."""
    revoked: bool = False
    returns: bool = False
    """See `Invitation.returns`."""

    @property
    def keys(self) -> JoinKeys:
        return JoinKeys.derive(self.secret.encode())

    @property
    def id(self) -> str:
        """Identifies the invitation without revealing its secret. It begins with a digit, unlike a member's name."""
        return f"{int(self.keys.key_id, 16) % 10**8:08d}"

    def state(self, now: float) -> State:
        if self.used_by is not None:
            return "used"
        return "revoked" if self.revoked else "expired" if now >= self.expires else "open"

    def refusal(self, enode_key: str | None, now: float) -> str | None:
        """Returns the reason why the node with this key gets no answer; None if it gets one. The node that has used the
        invitation may ask again, but not for ever: the answer has the join secret."""
        if self.used_by not in (None, enode_key):
            return "was used already"
        if self.revoked:
            return "was revoked"
        return f"expired at {format_time(self.expires)}" if now >= self.expires else None

    def to_json(self, now: float) -> dict[str, Any]:
        """Returns the facts for the operator, without the secret."""
        facts = {"id": self.id, "name": self.name, "state": self.state(now), "expires": format_time(self.expires)}
        return facts | {"revoked": self.revoked}
