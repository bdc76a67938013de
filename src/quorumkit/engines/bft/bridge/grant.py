"""The grant: ether from consensus for the deployment of the rules contract, if the node that needs it has none.

The deployment's price is part of the contract's address, so it must be paid even where gas is free. A block may
therefore credit that price to the deployment's sender, as a withdrawal (EIP-4895). Nobody has that sender's key. The
rule of consensus allows it only while the sender lacks the price and the contract is missing, and so at most once.

Earlier releases cannot read such a block. So a validator proposes it only on request (`rules_client.deploy`).
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from quorumkit.engines.bft.bridge.engine_api import Geth
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.ethereum.rpc import expecting

GRANT_REQUEST: Final = Path("data/grant-request")
"""Marker file that asks the node's bridge to put the grant into its next proposal."""

_GWEI = 10**9


def withdrawal(address: str) -> dict[str, str]:
    """Returns the only kind of withdrawal that a block may have, in the format of the Engine API."""
    amount = hex(rules_contract.DEPLOYMENT_COST // _GWEI)
    return {"index": "0x0", "validatorIndex": "0x0", "address": address.lower(), "amount": amount}


class Grant:
    """Applies the rule for the grant on one node."""

    def __init__(self, directory: Path, chain_id: int) -> None:
        self._request = directory / GRANT_REQUEST
        self._deployment = rules_contract.deployment(chain_id)

    def take_request(self) -> bool:
        """Returns whether the grant was requested since the last call. A request counts for one proposal, so that a
        validator does not lose all its turns if the others refuse the grant."""
        if is_requested := self._request.exists():
            self._request.unlink(missing_ok=True)
        return is_requested

    async def allowed_after(self, geth: Geth, parent: str) -> list[dict[str, str]]:
        """Returns the withdrawals that the block after the one with that hash may have."""
        sender, block = self._deployment.sender, {"blockHash": parent}
        if await geth.call("eth_getCode", self._deployment.address, block) != "0x":
            return []
        with expecting("geth: eth_getBalance"):
            balance = int(await geth.call("eth_getBalance", sender, block), 16)
        return [withdrawal(sender)] if balance < rules_contract.DEPLOYMENT_COST else []
