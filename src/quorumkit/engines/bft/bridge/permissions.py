"""Enforces account permissions in consensus.

A transaction is judged by the roles in the state of the block's parent, so all nodes agree. A proposer leaves forbidden
transactions out, and validators refuse a block with one. A decided block is never checked. `rpc/internal/permissions`
has the same rule, to refuse transactions early.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from quorumkit.engines.bft.bridge.engine_api import Payload
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.engines.bft.rules.rules_contract import ADMIN, DEPLOY, SEND, VALIDATOR
from quorumkit.engines.bft.validators import validator_contract
from quorumkit.ethereum.hashing import keccak256_hex
from quorumkit.ethereum.rpc import expecting
from quorumkit.ethereum.signed import Addresses, addresses_in

FACTORIES = frozenset({"0x4e59b44847b379578588920ca78fbf26c0b4956c", "0x914d7fec6aac8cd542e72bca78b30650d45643d7"})
"""The predeployed contracts that deploy any code with CREATE2. This list is a rule of consensus."""

_ACCOUNTS_PER_CALL = 500
_MAX_CACHED = 50_000


class Caller(Protocol):
    """A connection to geth."""

    async def call(self, method: str, *params: Any) -> Any: ...


def missing_role(transaction: Addresses, roles: Mapping[str, int], rules: str) -> str | None:
    """Returns why a transaction is forbidden, or None. `rules` is the address of the rules contract. Pure."""
    own, to = roles[transaction.sender], transaction.to
    if to is None or to in FACTORIES or transaction.authorities is not None:
        if not own & DEPLOY:
            return f"{transaction.sender} lacks the role deploy"
        others = (account for account in transaction.authorities or () if not roles[account] & (SEND | DEPLOY))
        return next((f"{account} lacks the role send" for account in others), None)
    # Validators can always vote, and admins can always change roles.
    allowing = SEND | DEPLOY | {rules: VALIDATOR | ADMIN, validator_contract.ADDRESS: VALIDATOR}.get(to, 0)
    return None if own & allowing else f"{transaction.sender} lacks the role send"


async def read_roles(geth: Caller, rules: str, accounts: Collection[str], block: Any) -> dict[str, int] | None:
    """Returns the roles of accounts in the state after a block; None if roles are not enforced."""
    wanted = [*accounts] or [rules]
    roles: dict[str, int] = {}
    for start in range(0, len(wanted), _ACCOUNTS_PER_CALL):
        some = wanted[start : start + _ACCOUNTS_PER_CALL]
        result = await geth.call("eth_call", {"to": rules, "data": rules_contract.call("effectiveRoles", some)}, block)
        with expecting("the rules contract"):
            if not (found := rules_contract.read_bytes(result)):
                return None
            roles |= dict(zip(some, found, strict=True))
    return roles


def accounts_of(transactions: Iterable[Addresses]) -> set[str]:
    """Returns the accounts whose roles decide on these transactions."""
    return {account for each in transactions for account in (each.sender, *(each.authorities or ()))}


@dataclass
class _KnownRoles:
    """Roles in the state after `block`. They hold for later blocks too, until a block changes a contract."""

    block: str
    roles: dict[str, int] = field(default_factory=dict)
    is_enforced: bool | None = None


class Permissions:
    """Judges the transactions of one node's blocks."""

    def __init__(self, chain_id: int) -> None:
        self.rules = rules_contract.address(chain_id)
        self._blooms = [
            validator_contract.bloom_bits(self.rules),
            validator_contract.bloom_bits(validator_contract.ADDRESS),
        ]
        self._known = _KnownRoles("")
        self._addresses: dict[str, Addresses] = {}
        """Transactions in geth's pool by hash. geth has recovered their senders, which saves doing that again."""
        self.are_enforced = False
        """Whether roles were enforced when transactions were last judged."""

    def remember(self, transaction_hash: str, addresses: Addresses) -> None:
        """Notes the accounts of a transaction in geth's pool."""
        if len(self._addresses) >= _MAX_CACHED:
            self._addresses = dict([*self._addresses.items()][_MAX_CACHED // 2 :])
        self._addresses[transaction_hash] = addresses

    def committed(self, payload: Payload) -> None:
        """Keeps the known roles for the next block, unless this block has events of the two contracts."""
        bloom = int(payload.fields["logsBloom"], 16)
        if self._known.block == payload.parent_hash and not any(bloom & bits == bits for bits in self._blooms):
            self._known.block = payload.hash

    async def problems(self, geth: Caller, parent: str, transactions: Sequence[str]) -> list[str | None]:
        """Returns for each raw transaction why it is forbidden in a block after `parent`, or None.

        Raises:
            RpcError: geth lacks the parent's state.
        """
        if self._known.block != parent or len(self._known.roles) > _MAX_CACHED:
            self._known = _KnownRoles(parent)
        known, block = self._known, {"blockHash": parent}
        if transactions and known.is_enforced is None:
            known.is_enforced = self.are_enforced = await read_roles(geth, self.rules, (), block) is not None
        if not transactions or not known.is_enforced:
            return [None] * len(transactions)
        with expecting("a transaction"):
            raws = [bytes.fromhex(raw[2:]) for raw in transactions]
            decoded = [self._addresses.get(keccak256_hex(raw)) or addresses_in(raw) for raw in raws]
        if unknown := accounts_of(decoded) - known.roles.keys():
            known.roles |= await read_roles(geth, self.rules, unknown, block) or {}
        return [missing_role(transaction, known.roles, self.rules) for transaction in decoded]

    async def first_problem(self, geth: Caller, parent: str, transactions: Sequence[str]) -> str | None:
        """Returns why a block with these transactions is forbidden, or None."""
        return next(filter(None, await self.problems(geth, parent, transactions)), None)
