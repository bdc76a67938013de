"""Reasons for refusing an authentic message of the exchange. Each has its own code for logs and answers."""

from __future__ import annotations

from typing import Literal

from quorumkit.util.sealed_http import Refusal

Code = Literal[
    "misdirected",
    "format",
    "signature",
    "chain_id",
    "spec",
    "ordinal_taken",
    "identity_changed",
    "shared_key",
    "replaced",
    "not_admitted",
    "not_invited",
    "invitation",
    "expelled",
]

REASONS: dict[Code, tuple[int, str]] = {
    "misdirected": (
        421,
        "check the peer list, the prefix and the first index: they must name the same nodes everywhere",
    ),
    "format": (422, "run the same version of Quorumkit on every node"),
    "signature": (422, "a document must be signed by the nodekey it names: restart that node"),
    "chain_id": (409, "start every node with the same chain id"),
    "spec": (409, "start every node with the same settings"),
    "ordinal_taken": (409, "give each node its own ordinal or name, and stop the extra node"),
    "identity_changed": (409, "if the node lost its disk, admit its new identity: quorumkit node replace NAME"),
    "shared_key": (409, "stop the copied node, empty its directory and start it again"),
    "replaced": (
        403,
        "another identity has permanently replaced it: stop it, or start it with new keys and admit these",
    ),
    "not_admitted": (
        403,
        "more than half of the current validators must sign it: `node replace NAME` on their nodes",
    ),
    "not_invited": (403, "a validator must invite it with `members invite NAME`; then use `join`"),
    "invitation": (403, "ask a validator for a new invitation, from `members invite NAME`"),
    "expelled": (403, "the validators' decision is final: stop that node"),
}
"""The HTTP status (RFC 9110) and the hint of each code."""

HAS_OLD_KEYS = "has keys that it has replaced since"
"""Words of a refusal, which the names of those keys follow. Earlier releases send and read no field for them."""


class MemberRefusal(Refusal):
    """A message was refused for its content."""

    def __init__(self, code: Code, message: str, **fields: object) -> None:
        self._describe(code, message, *REASONS[code])
        self.fields = fields
