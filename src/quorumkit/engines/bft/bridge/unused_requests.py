"""Answers the requests of CometBFT that the bridge does not use: geth distributes transactions itself, and votes have
no extensions."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from quorumkit.engines.bft.bridge.abci_pb2 import (
    RequestExtendVote,
    RequestInsertTx,
    RequestReapTxs,
    RequestVerifyVoteExtension,
    ResponseExtendVote,
    ResponseInsertTx,
    ResponseReapTxs,
    ResponseVerifyVoteExtension,
)
from quorumkit.engines.bft.bridge.abci_server import Handler

REFUSED: Final = 1
"""Response code for a rejection; any code except 0 works."""


async def extend_vote(_: RequestExtendVote) -> ResponseExtendVote:
    return ResponseExtendVote()


async def verify_vote_extension(request: RequestVerifyVoteExtension) -> ResponseVerifyVoteExtension:
    status = ResponseVerifyVoteExtension.Status
    return ResponseVerifyVoteExtension(status=status.REJECT if request.vote_extension else status.ACCEPT)


async def insert_tx(_: RequestInsertTx) -> ResponseInsertTx:
    return ResponseInsertTx(code=REFUSED)


async def reap_txs(_: RequestReapTxs) -> ResponseReapTxs:
    return ResponseReapTxs()


UNUSED_HANDLERS: Mapping[str, Handler] = {
    "extend_vote": extend_vote,
    "verify_vote_extension": verify_vote_extension,
    "insert_tx": insert_tx,
    "reap_txs": reap_txs,
}
"""Handlers by the name of their request (see `abci_server.Server`)."""
