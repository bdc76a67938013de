"""Makes geth's blocks follow the gas limit that the validators have voted for.

Each block can change the limit by 1/1024 (EIP-1559), and geth moves it towards a target. The target is each proposer's
own choice, and no rule of consensus.
"""

from __future__ import annotations

from quorumkit.engines.bft.bridge.engine_api import Geth, GethGoneError
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.errors import RpcError
from quorumkit.model.rules import GAS_LIMIT, GAS_LIMITS


async def follow_voted_gas_limit(geth: Geth, rules: str) -> int | None:
    """Sets geth's target to the limit in the rules contract at the address `rules`, and returns it. Without a valid
    limit there, geth keeps its target. Call it before each build, as geth forgets the target when it restarts.

    Raises:
        GethGoneError: geth did not answer.
    """
    data = rules_contract.call("parameter", rules_contract.encode_name(GAS_LIMIT))
    try:
        result = await geth.call("eth_call", {"to": rules, "data": data}, "latest")
    except GethGoneError:
        raise
    except RpcError:  # a block with the old target is better than no block
        return None
    limit = int.from_bytes(bytes.fromhex(result[2:]))  # the result is empty without the contract
    if limit not in GAS_LIMITS:
        return None
    await geth.call("miner_setGasLimit", hex(limit))
    return limit
