"""Finds a validator that has given a vote, and has lost it with CometBFT's write-ahead log, as in a repair.

The record of its last vote forbids another one in that round. Usually a peer sends the vote back, or the others decide
without it. If they need it and none has it, the round never ends.
"""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import TYPE_CHECKING

from quorumkit.engines.bft.cometbft import VALIDATORS_PER_PAGE, CometRpc, Step, round_state
from quorumkit.engines.bft.keys import SIGNED, VALIDATOR, validator_address
from quorumkit.engines.bft.paths import RPC_SOCKET
from quorumkit.ethereum.rpc import expecting

if TYPE_CHECKING:
    from quorumkit.model.node_record import NodeRecord

_SIGNED_STEPS = {Step.PREVOTE: 2, Step.PRECOMMIT: 3}
"""The steps that wait for votes without a time limit, with their numbers in the record (privval/file.go)."""
_FRESH = 5.0
"""Seconds after a signature in which CometBFT is not asked, so that a working validator pays nothing."""


async def has_lost_vote(directory: Path, record: NodeRecord, height: int) -> bool:
    """Returns whether CometBFT waits at that height without its own vote, and may not sign it again.

    Raises:
        RpcError: the node's CometBFT does not answer.
    """
    try:
        signed = json.loads((directory / SIGNED).read_bytes())
        is_fresh = abs(time.time() - (directory / SIGNED).stat().st_mtime) < _FRESH
        if is_fresh or int(signed["height"]) != height or not signed["signature"]:
            return False
        last = int(signed["round"]), int(signed["step"])
    except (OSError, ValueError, KeyError, TypeError):
        return False
    comet = CometRpc(directory / RPC_SOCKET)
    state = round_state(await comet.call("consensus_state"))
    if state.height != height or state.step not in _SIGNED_STEPS or last < (state.round, _SIGNED_STEPS[state.step]):
        return False
    own = validator_address(record.identity.further_keys[VALIDATOR])
    votes = state.prevotes if state.step == Step.PREVOTE else state.precommits
    answer = await comet.call("validators", per_page=VALIDATORS_PER_PAGE)
    with expecting("CometBFT: validators"):
        return (own, False) in zip((each["address"] for each in answer["validators"]), votes, strict=False)
