"""Invitations: the text that a newcomer gets, and the validator's own record of it. Pure."""

from __future__ import annotations

import base64
import re
from dataclasses import dataclass
from typing import Annotated, Any, Literal

from pydantic import Field

from quorumkit.bootstrap.messages import Digest, EnodeKey, Port
from quorumkit.errors import UsageError
from quorumkit.model.membership_spec import Host, MemberName
from quorumkit.model.rules import format_time
from quorumkit.model.values import StrictModel
from quorumkit.util.addresses import Endpoint
from quorumkit.util.sealed_http import SHORTEST_SECRET, JoinKeys

PREFIX = "qki1_"

_TEXT = re.compile(rf"{PREFIX}[-_0-9A-Za-z]+")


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

    @property
    def endpoint(self) -> Endpoint:
        return Endpoint(self.host, self.port)

    @property
    def keys(self) -> JoinKeys:
        return JoinKeys.derive(self.secret.encode())

    @property
    def text(self) -> str:
        content = self.model_dump_json(exclude_defaults=True).encode()
        return PREFIX + base64.urlsafe_b64encode(content).decode().rstrip("=")


def parse_invitation(text: str, source: object) -> Invitation:
    """Finds an invitation in a text. It may be surrounded by other text, as in the output of `--json`, or be broken
    into lines, as by a mail program.

    Raises:
        UsageError: the text has no complete invitation; the message does not repeat it.
    """
    for candidate in (*_TEXT.findall(text), *_TEXT.findall("".join(text.split()))):
        try:
            return Invitation.model_validate_json(base64.urlsafe_b64decode(candidate.removeprefix(PREFIX) + "=="))
        except ValueError:
            continue
    problem = "the invitation is incomplete or damaged" if PREFIX in text else "not an invitation"
    raise UsageError(
        f"{source}: {problem}",
        hint=f"it must contain the whole text that `quorumkit members invite` printed, which begins with {PREFIX}",
    )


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

    def to_json(self, now: float) -> dict[str, Any]:
        """Returns the facts for the operator, without the secret."""
        return {"id": self.id, "name": self.name, "state": self.state(now), "expires": format_time(self.expires)}
