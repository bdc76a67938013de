"""Errors of geth and its forks that callers handle.

A client answers all of these with the same JSON-RPC code (-32000) and without data, so only the message tells them
apart. Each message is listed here with its place in go-ethereum.
"""

from __future__ import annotations

from collections.abc import Iterable

from quorumkit.errors import RpcError

NONCE_TAKEN = (
    "nonce too low",  # core/error.go, ErrNonceTooLow
    "already known",  # core/txpool/errors.go, ErrAlreadyKnown
    "replacement transaction underpriced",  # core/txpool/errors.go, ErrReplaceUnderpriced
)
"""Another transaction already uses the account's nonce. Retry with a new nonce."""

ONE_AT_A_TIME = (
    "in-flight transaction limit reached",  # core/txpool/errors.go, ErrInflightTxLimitReached
    "gapped-nonce tx from delegated",  # core/txpool/legacypool/legacypool.go, ErrOutOfOrderTxFromDelegated
)
"""Refusals of the second pending transaction of an account that is not on the chain yet (geth 1.15 and later)."""

NO_FUNDS = ("insufficient funds",)  # core/error.go, ErrInsufficientFunds

ACCOUNT_LOCKED = ("authentication needed",)  # accounts/errors.go, AuthNeededError
"""The client has not unlocked the account, or not yet."""

NOT_READY = (
    *ACCOUNT_LOCKED,
    "indexing is in progress",  # internal/ethapi/errors.go, TxIndexingError
)
"""The client has just started."""

WRONG_PASSWORD = ("could not decrypt key",)  # accounts/keystore/keystore.go, ErrDecrypt

IMPORT_STOPPED = ("failed to parse", "failed to insert")  # eth/api_admin.go, ImportChain

REORGING = ("beacon syncer reorging",)  # eth/downloader/skeleton.go
"""The client is switching to another head, and accepts the next one a moment later."""

LOST_BLOCKS = ("has lost the private results",)  # rpc/internal/private/ledger/lost_blocks.go
"""The node was restored from before a rotation of its TM key, and will never have the answer."""


def is_one_of(error: RpcError, messages: Iterable[str]) -> bool:
    """Returns whether a client answered with one of these messages."""
    return any(message in error.message for message in messages)
