"""The steps of CometBFT and geth in a change of a node's keys; see `node.rotation.EngineRotation`."""

from __future__ import annotations

import contextlib
from pathlib import Path

from quorumkit.engines.bft.accounts.own_transactions import account_key, send_as_node
from quorumkit.engines.bft.accounts.signer import marker_key
from quorumkit.engines.bft.cometbft import CometRpc
from quorumkit.engines.bft.governance.rules_client import succeeded
from quorumkit.engines.bft.keys import KEYS, NODE_KEY, PEER, VALIDATOR, VALIDATOR_KEY, stored_proof, validator_address
from quorumkit.engines.bft.paths import RPC_SOCKET
from quorumkit.engines.bft.validators.validator_contract import MAX_VALIDATORS
from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import FUNDING_GAS, AccountKey
from quorumkit.ethereum.rpc import Rpc, expecting
from quorumkit.model.device_key import device_keys
from quorumkit.model.node_keys import NewKeys, PublicIdentity, key_message
from quorumkit.model.node_record import NodeRecord
from quorumkit.model.rotation import KeyKind

_CHANGED = {
    "validator": (VALIDATOR, VALIDATOR_KEY),
    "account": (VALIDATOR, VALIDATOR_KEY),  # the contract gives a key to only one account
    "node": (PEER, NODE_KEY),
}


class BftRotation:
    """Changes CometBFT's keys. The record of the last vote stays, so that no height is signed with both keys."""

    def files(self, key: KeyKind) -> list[Path]:
        return [_CHANGED[key][1]] if key in _CHANGED else []

    def make(self, key: KeyKind, device: str | None = None) -> NewKeys:
        if key not in _CHANGED:
            return NewKeys({}, {})
        (name, path), made = _CHANGED[key], (KEYS.in_device(device) if device else KEYS).make()
        return NewKeys({path: made.files[path]}, {name: made.public[name]})

    def store_proofs(self, directory: Path, new: PublicIdentity) -> None:
        for device in device_keys(directory):
            if device.public.hex() == new.further_keys[VALIDATOR]:
                stored_proof(directory, device, key_message(new.enode_key))

    async def is_due(self, directory: Path, old: PublicIdentity, new: PublicIdentity) -> bool:
        """Asks CometBFT and not the contract, as the old key must sign two more heights after the vote."""
        answer = await CometRpc(directory / RPC_SOCKET).call("validators", per_page=str(MAX_VALIDATORS))
        with expecting("CometBFT: validators"):
            signers = {each["address"] for each in answer["validators"]}
        before, after = (validator_address(each.further_keys[VALIDATOR]) in signers for each in (old, new))
        return after and not before

    async def move_ether(self, rpc: Rpc, directory: Path, record: NodeRecord, to: str, percent: int) -> int:
        """The last move also empties the marker account, which changes with the node's."""
        key = await account_key(directory, record)
        moved = await self._move(rpc, directory, record, key, to, percent)
        if percent == 100:
            with contextlib.suppress(RpcError):  # it has no role
                moved += await self._move(rpc, directory, record, marker_key(key), to, percent)
        return moved

    async def _move(self, rpc: Rpc, directory: Path, record: NodeRecord, key: AccountKey, to: str, percent: int) -> int:
        own = key.account
        call = {"from": own, "to": to, "gas": hex(FUNDING_GAS), "data": "0x"}
        with expecting("geth"):
            balance = int(await rpc.call("eth_getBalance", own, "latest"), 16)
            if not balance:
                return 0
            fee_cap = int((await rpc.call("eth_fillTransaction", call))["tx"]["maxFeePerGas"], 16)
        value = (balance - 2 * fee_cap * FUNDING_GAS) * percent // 100  # the price may rise before it is signed
        if value <= 0:
            return 0
        await succeeded(
            rpc, directory, record, await send_as_node(rpc, directory, record, call | {"value": hex(value)}, key=key)
        )
        return value


ROTATION = BftRotation()
