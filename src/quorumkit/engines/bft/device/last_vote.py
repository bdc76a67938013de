"""Keeps a validator whose key is in a device from voting twice, by the rules and with the file of CometBFT's own
signer (privval/file.go). So restores, repairs and recoveries treat both kinds of key alike."""

from __future__ import annotations

import base64
import json
from collections.abc import Awaitable, Callable
from pathlib import Path

from google.protobuf.message import DecodeError

from quorumkit.engines.bft.bridge.abci_server import framed
from quorumkit.engines.bft.bridge.privval_pb2 import CanonicalProposal, CanonicalVote, Proposal, Vote
from quorumkit.engines.bft.keys import SIGNED
from quorumkit.errors import CorruptFileError
from quorumkit.util.files import SECRET_MODE, remove_abandoned, sync_directory, to_json, write_atomic

_STEPS = {32: 1, 1: 2, 2: 3}
"""The step in a round of a proposal, a prevote and a precommit, by their types."""


class RefusedError(Exception):
    """The validator must not sign this."""


class LastVote:
    """The record of the last signature. Like CometBFT, it reads the file only when it starts."""

    def __init__(self, directory: Path) -> None:
        """Raises CorruptFileError, in the words by which `storage` knows this store."""
        self._path = directory / SIGNED
        try:
            stored = json.loads(self._path.read_bytes())
            self._place = int(stored["height"]), int(stored["round"]), int(stored["step"])
            self._signed = bytes.fromhex(stored.get("signbytes", ""))
            self._signature = base64.b64decode(stored["signature"], validate=True) if self._signed else b""
        except (OSError, ValueError, LookupError, TypeError) as error:
            raise CorruptFileError(f"error reading PrivValidator state from {SIGNED}: {error}") from None
        remove_abandoned(self._path)
        sync_directory(self._path.parent)  # the last run may have been killed before it did this

    @property
    def is_new(self) -> bool:
        """Whether this node has never signed."""
        return self._place[0] == 0

    async def sign(self, item: Vote | Proposal, chain_id: str, sign: Callable[[bytes], Awaitable[bytes]]) -> None:
        """Adds the signature to a vote or a proposal, after it is on the disk. One call must end before the next.

        Raises:
            RefusedError: the validator has signed something else for this step, or has signed a later one.
            OSError: the record cannot be written. This object must not be used again.
        """
        if item.type not in _STEPS:
            raise RefusedError(f"{item.type} is not a type of vote")
        place, canonical = (item.height, item.round, _STEPS[item.type]), _canonical(item, chain_id)
        if place < self._place:
            raise RefusedError("it has signed up to height {}, round {}, step {}".format(*self._place))
        if place == self._place:
            self._repeat(item, canonical)
            return
        message = framed(canonical)
        signature = await sign(message)
        record = {"height": str(place[0]), "round": place[1], "step": place[2]}
        record |= {"signature": base64.b64encode(signature).decode(), "signbytes": message.hex().upper()}
        # Not in a thread, which could outlive this task, and replace a later record.
        write_atomic(self._path, to_json(record), mode=SECRET_MODE)
        sync_directory(self._path.parent)
        self._place, self._signed, self._signature = place, message, signature
        item.signature = signature

    def _repeat(self, item: Vote | Proposal, canonical: CanonicalVote | CanonicalProposal) -> None:
        """Gives the recorded time and signature to an item that differs from the recorded one only in its time, as
        CometBFT asks again after a restart."""
        start = next((at + 1 for at, byte in enumerate(self._signed) if byte < 0x80), 0)  # after the length
        try:
            canonical.timestamp.CopyFrom(type(canonical).FromString(self._signed[start:]).timestamp)
        except DecodeError:
            raise RefusedError("its last vote, which was for this step, is damaged") from None
        if framed(canonical) != self._signed:
            raise RefusedError("it has signed something else for this step")
        item.timestamp.CopyFrom(canonical.timestamp)
        item.signature = self._signature


def _canonical(item: Vote | Proposal, chain_id: str) -> CanonicalVote | CanonicalProposal:
    """Returns the form that is signed (types/canonical.go)."""
    found = CanonicalVote() if isinstance(item, Vote) else CanonicalProposal(pol_round=item.pol_round)
    found.type, found.height, found.round, found.chain_id = item.type, item.height, item.round, chain_id
    found.timestamp.SetInParent()
    found.timestamp.MergeFrom(item.timestamp)
    if item.block_id.hash:
        found.block_id.CopyFrom(item.block_id)
    return found
