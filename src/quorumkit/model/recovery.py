"""The record with which the surviving validators continue a chain that has lost too many: `recovery.json`."""

from __future__ import annotations

import hashlib
import json
from typing import Annotated, Any, Literal

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from quorumkit.errors import CorruptFileError, NewerFormatError

MISSED_RECOVERY = "missed_recovery"
"""Figure of a node whose peers have continued the chain by a recovery that it lacks: a text with advice."""

_FORMAT = 2
_Number = Annotated[int, Field(ge=0, lt=2**62)]


class Seat(BaseModel):
    """A validator."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    node: Annotated[str, Field(pattern=r"^node[1-9][0-9]{0,3}$")] | None
    """None if no member has this validator's keys any more."""
    account: Annotated[str, Field(pattern=r"^0x[0-9a-f]{40}$")]
    key: Annotated[str, Field(pattern=r"^[0-9a-f]{64}$")]

    @property
    def ordinal(self) -> int | None:
        return int(self.node.removeprefix("node")) if self.node else None

    def __str__(self) -> str:
        return self.node or self.account


class Recovery(BaseModel):
    """The block after which a chain continues, and the validators with which it does."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    format: Literal[1, 2] = 1
    """2 only with `rules_contract`, so that releases without that field can follow all other plans."""
    chain: Annotated[str, Field(max_length=100)]
    """The id of the consensus that has stopped. It is unique to the network, and changes with each recovery."""
    number: Annotated[int, Field(ge=1, lt=1000)]
    """1 for the network's first recovery."""
    block: _Number
    block_hash: Annotated[str, Field(pattern=r"^0x[0-9a-f]{64}$")]
    height: _Number
    """The consensus height of the recovery block: above all heights at which a survivor has voted."""
    survivors: Annotated[tuple[Seat, ...], Field(min_length=1, max_length=100)]
    lost: Annotated[tuple[Seat, ...], Field(min_length=1, max_length=100)]
    rules_contract: Annotated[str, Field(pattern=r"^0x[0-9a-f]{40}$")] | None = None
    """The address at which the recovery block adds the rules contract, as no survivor could pay for its deployment."""
    signatures: dict[str, Annotated[str, Field(pattern=r"^[0-9a-f]{128}$")]] = {}
    """Signatures of `message` by the survivors' validator keys, by account."""

    @property
    def message(self) -> bytes:
        """The bytes that the survivors sign. No vote of consensus begins like this."""
        fields = {name: value for name, value in self.to_json().items() if name != "signatures"}
        return b"quorumkit recovery\n" + json.dumps(fields, sort_keys=True, separators=(",", ":")).encode()

    @property
    def digest(self) -> str:
        """A name that tells this recovery from any other, of any chain."""
        return hashlib.sha256(self.message).hexdigest()

    @property
    def unsigned(self) -> list[Seat]:
        """The survivors whose signature is missing."""
        return [seat for seat in self.survivors if seat.account not in self.signatures]

    def with_signatures(self, signatures: dict[str, str]) -> Recovery:
        return self.model_copy(update={"signatures": self.signatures | signatures})

    def to_json(self) -> dict[str, Any]:
        return self.model_dump(mode="json", exclude=None if self.rules_contract else {"rules_contract"})

    @classmethod
    def from_json(cls, value: Any, source: str) -> Recovery:
        """Raises CorruptFileError or NewerFormatError, which name the `source`."""
        if isinstance(value, dict) and isinstance(value.get("format"), int) and value["format"] > _FORMAT:
            raise NewerFormatError(f"{source}: written by a newer version of Quorumkit", hint="use that version")
        try:
            return cls.model_validate(value)
        except ValidationError:
            raise CorruptFileError(f"{source}: not a plan of a recovery", hint="`recover plan` writes one") from None
