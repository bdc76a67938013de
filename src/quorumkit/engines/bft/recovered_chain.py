"""Runs a node of a chain that has been recovered after the loss of too many validators.

A recovery adds one block that no consensus decided: it removes the lost validators from the validator contract. Each
node writes that block into geth's database itself, before geth starts (rpc/internal/filler). CometBFT then begins a new
chain of its own after it, with another id, so that no vote of the old chain counts.
"""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from quorumkit.engines.bft.committed import COMMITTED_FILE, CommittedFile
from quorumkit.engines.bft.keys import KEYS, NODE_KEY, SIGNED, VALIDATOR_KEY, named_validator
from quorumkit.engines.bft.paths import CONFIG, GENESIS
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.engines.bft.validators.validator_contract import ADDRESS, CONSENSUS_POWER, Validator, storage_without
from quorumkit.errors import CorruptFileError, UsageError
from quorumkit.model.recovery import Recovery, Seat
from quorumkit.util.files import private_directory, read_json, to_json, write_atomic, write_if_changed

RECOVERIES: Final = Path("recoveries.json")
"""The recoveries that the node's operator has applied, in order."""
IN_CHAIN: Final = Path("data/recovered")
"""File with the number of those whose blocks geth has. `quorumkit-rpc recover` writes it before each start."""
RECOVERED_HOME: Final = Path("cometbft/recovered")
"""CometBFT's directory after a recovery: a genesis of its own, and links to the other files."""
SIGNED_WITHOUT_RECORD: Final = SIGNED.with_name("signed-recovery")
"""File with the digest of a plan that the validator signed while it did not know its last vote. It cannot have voted on
the chain that this plan begins. No backup has the file."""

_MAX_CHAIN_ID = 50  # characters (CometBFT: types/genesis.go)
_WAL = SIGNED.with_name("cs.wal") / "wal"


def read_recoveries(directory: Path) -> list[Recovery]:
    """Raises CorruptFileError or NewerFormatError."""
    path = directory / RECOVERIES
    if not path.exists():
        return []
    stored = read_json(path, what="list of recoveries").get("recoveries")
    if not isinstance(stored, list):
        raise CorruptFileError(f"{path}: not a list of recoveries", hint="copy it from another node")
    return [Recovery.from_json(each, str(path)) for each in stored]


def add_recoveries(directory: Path, new: Sequence[Recovery]) -> None:
    """Stores the recoveries that follow the node's, after checking their order and signatures.

    Raises:
        UsageError: one of them does not follow, or lacks a valid signature.
    """
    known = read_recoveries(directory)
    for recovery in new:
        check_follows(directory, known, recovery)
        for seat in recovery.survivors:
            if not KEYS.is_proven(seat.key, recovery.message, recovery.signatures.get(seat.account, "")):
                raise UsageError(
                    f"the recovery lacks a valid signature of {seat}",
                    hint="each surviving validator runs `recover sign`, and nobody edits the file",
                )
        known.append(recovery)
    write_atomic(directory / RECOVERIES, to_json({"recoveries": [each.to_json() for each in known]}))


def check_follows(directory: Path, known: Sequence[Recovery], recovery: Recovery) -> None:
    """Raises UsageError unless the recovery is the next of this node's chain."""
    if recovery.number == 1 and recovery.chain != _first_genesis(directory)["chain_id"]:
        raise UsageError("the recovery is for another network")
    if recovery.number > len(known) + 1:
        raise UsageError(
            f"this is recovery {recovery.number}, and the node has {len(known)}", hint="apply the earlier ones first"
        )
    if recovery.number <= len(known) or recovery.chain != _genesis_after(directory, known)["chain_id"]:
        raise UsageError(
            "the node has another recovery than this one, or is of another network", hint=f"see its {RECOVERIES}"
        )


def in_chain(directory: Path) -> list[Recovery]:
    """Returns the recoveries whose blocks geth has."""
    try:
        return read_recoveries(directory)[: int((directory / IN_CHAIN).read_bytes())]
    except (FileNotFoundError, ValueError):
        return []


def pending_recovery(directory: Path) -> Recovery | None:
    """Returns the next recovery whose block geth lacks, as it did not have the block before it at its start."""
    return next(iter(read_recoveries(directory)[len(in_chain(directory)) :]), None)


def recovery_to_fetch(directory: Path) -> Recovery | None:
    """Returns the pending recovery if only geth's peers have the blocks before it, and not the node's own CometBFT."""
    pending, store = pending_recovery(directory), CommittedFile(directory / COMMITTED_FILE)
    can_replay = pending is not None and not store.is_empty and store.last and store.last.hash == pending.block_hash
    return None if can_replay else pending


def start_height(directory: Path) -> int:
    """Returns the height after which CometBFT's present chain begins."""
    return max((each.height for each in in_chain(directory)), default=0)


def lost_validators(directory: Path) -> dict[str, int | None]:
    """Returns the ordinals of the validators that the chain has continued without, by account."""
    return {seat.account: seat.ordinal for each in in_chain(directory) for seat in each.lost}


def recover_arguments(directory: Path) -> list[str]:
    """Returns the arguments of `quorumkit-rpc recover` after geth's directory; none if the node has no recovery."""

    def validators(seats: Sequence[Seat]) -> list[Validator]:
        return [Validator(seat.account, bytes.fromhex(seat.key)) for seat in seats]

    blocks = [
        {
            "number": each.block,
            "parent": each.block_hash,
            "height": each.height,
            "contract": ADDRESS,
            "storage": storage_without(validators(each.survivors), validators(each.lost), each.number),
            "code": {each.rules_contract: rules_contract.deployed_code()} if each.rules_contract else {},
        }
        for each in read_recoveries(directory)
    ]
    return [str(IN_CHAIN), *map(json.dumps, blocks)] if blocks else []


def consensus_genesis_of(directory: Path) -> dict[str, Any]:
    """Returns the genesis of CometBFT's present chain."""
    return _genesis_after(directory, in_chain(directory))


def is_first_validator(directory: Path, key: str) -> bool:
    """Returns whether the newest consensus that the node knows of begins with this validator key."""
    validators = _genesis_after(directory, read_recoveries(directory))["validators"]
    return named_validator(key)["address"] in [each["address"] for each in validators]


def reopen_first_height(directory: Path) -> None:
    """Cuts CometBFT's log before the mark that a height has ended. With empty databases, CometBFT then decides the
    first height again from the votes in its log. With the mark it would ignore them (consensus/replay.go), and wait for
    ever, as no validator signs a vote again.

    A record has a checksum, a length, and a `TimedWALMessage` (consensus/wal.go): the time, and then the message.
    """
    with contextlib.suppress(FileNotFoundError):
        log, at = (directory / _WAL).read_bytes(), 0
        while len(record := log[at + 8 : at + 8 + int.from_bytes(log[at + 4 : at + 8])]) > 2:
            message = record[2 + record[1] :]
            if message[2:3] == b"\x22" and 0 < message[1] - 2 == len(message) - 4:  # `EndHeight`, of a height above 0
                os.truncate(directory / _WAL, at)
                return
            at += 8 + len(record)


def _first_genesis(directory: Path) -> dict[str, Any]:
    genesis: dict[str, Any] = json.loads((directory / GENESIS).read_bytes())
    return genesis


def _genesis_after(directory: Path, recoveries: Sequence[Recovery]) -> dict[str, Any]:
    genesis = _first_genesis(directory)
    if not recoveries:
        return genesis
    last = recoveries[-1]
    return genesis | {
        "chain_id": f"quorumkit-recovery-{last.digest}"[:_MAX_CHAIN_ID],
        "initial_height": str(last.height + 1),
        "validators": [
            named_validator(seat.key) | {"power": str(CONSENSUS_POWER), "name": str(seat)} for seat in last.survivors
        ],
    }


def home_flags(directory: Path) -> list[str]:
    """Returns CometBFT's flags after a recovery, and writes the directory that they name. The node's usual files stay
    as they are rendered, so that `up` finds nothing to change."""
    if not in_chain(directory):
        return []
    home, usual = directory / RECOVERED_HOME, directory / RECOVERED_HOME.parent
    private_directory(private_directory(home) / "config")
    for path in (CONFIG, NODE_KEY, VALIDATOR_KEY, COMMITTED_FILE.parent):
        below = (directory / path).relative_to(usual)
        if not (home / below).is_symlink():
            (home / below).symlink_to(Path(*[".."] * len(below.parts), below))
    write_if_changed(home / "config" / GENESIS.name, to_json(consensus_genesis_of(directory)))
    return ["--home", str(RECOVERED_HOME)]
