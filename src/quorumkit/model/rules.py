"""The rules of a running network that can change by vote, as a node reports them."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from typing import Any

from quorumkit.ethereum.hashing import keccak256

PERMISSIONS = "permissions"
"""The parameter that is 1 while consensus enforces the roles of accounts."""

ADMIN = "admin:"
"""The start of the name of a vote on an admin. The account follows; the value is 1 to add it, and 0 to remove it."""

OPEN_VOTES = "open_votes"
"""Figure of a node: the number of votes on validators and rules that have had no effect yet."""

EXPELLED = "expelled"
"""With a node's ordinal after it, the parameter that has the account of that member once it is expelled. Alone, the
figure in a node's status with the ordinals of the members that the node refuses for that reason."""

GAS_LIMIT = "gasLimit"
"""The parameter with the gas limit that blocks move towards."""
GAS_LIMITS = range(30_000_000, 2**63)
"""Its valid values. Nodes ignore others, as with less gas a block may have no room for the next vote."""

EMPTY_BLOCK_PERIOD = "emptyBlockPeriod"
"""The parameter with the seconds between blocks without transactions. It replaces `consensus.empty_block_period`."""
EMPTY_BLOCK_PERIODS = range(1, 3601)
"""Its valid values; nodes ignore others. With a value up to `consensus.period`, every period has a block."""

OSAKA = "osaka"
AMSTERDAM = "amsterdam"
"""The fork after Osaka, and the parameter with its time in seconds since 1970."""

RESTART_TURN = 8.0
"""Seconds that each validator has for its restart, once the time of a fork is decided."""

LAST_TIME = 253_402_300_799
"""The end of the year 9999, in seconds since 1970."""


def format_time(seconds: int) -> str:
    """Returns a time in ISO 8601, or as a number if it is too late for that."""
    return str(seconds) if seconds > LAST_TIME else f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%SZ}"


def empty_block_period(*, voted: int, configured: int, period: float) -> int | None:
    """Returns the seconds between empty blocks, given the parameter and the spec's values; None if every period has a
    block."""
    seconds = voted if voted in EMPTY_BLOCK_PERIODS else configured
    return seconds if seconds > period else None


def expelled_ordinal(name: str) -> int | None:
    """Returns the ordinal of the member that a parameter expels; None for other parameters."""
    match = re.fullmatch(rf"{EXPELLED}([1-9][0-9]*)", name)
    return int(match[1]) if match else None


def expelled_in(parameters: Mapping[str, int]) -> dict[int, str]:
    """Returns the accounts of the expelled members, by ordinal."""
    return {
        ordinal: f"0x{value:040x}"
        for name, value in parameters.items()
        if (ordinal := expelled_ordinal(name)) and 0 < value < 2**160
    }


def enabling_value(admins: Sequence[str], accounts: Sequence[str]) -> int:
    """Returns the value of a vote to enforce roles with these lists: the hash of their ABI encoding."""
    first, second = ([len(each), *(int(account, 16) for account in each)] for each in (admins, accounts))
    words = [2 * 32, (2 + len(first)) * 32, *first, *second]
    return int.from_bytes(keccak256(b"".join(word.to_bytes(32) for word in words)))


def describe_vote(name: str, value: int, label: Callable[[str], str] = str) -> str:
    """Returns the words that continue "a vote to". `label` returns the name to show for an account."""
    if name == PERMISSIONS:
        return "enable permissions" if value else "disable permissions"
    if name.startswith(ADMIN):
        return f"{'add' if value else 'remove'} the admin {label(name.removeprefix(ADMIN))}"
    if expelled_ordinal(name) and value:
        return f"expel {label(f'0x{value:040x}')}"
    if name == AMSTERDAM:
        return f"move to {AMSTERDAM} at {format_time(value)}"
    if name == EMPTY_BLOCK_PERIOD:
        return f"make empty blocks every {value:,} s" if value > 1 else "make a block in every period"
    return f"set {'the gas limit' if name == GAS_LIMIT else name} to {value:,}"


@dataclass(frozen=True)
class ForkSupport:
    """Whether a node's release and client can follow the next fork, and how far its chain is."""

    node: str
    validator: str | None
    """The node's account, if the node is a validator."""
    has_fork: bool
    behind: int | None = None
    """Number of blocks that the node lacks, compared with the node that reports it. Earlier releases omit it."""


@dataclass(frozen=True)
class RuleVote:
    """A validator's open vote."""

    voter: str
    name: str
    """The name of a parameter, or `admin:ADDRESS`."""
    value: int


@dataclass(frozen=True)
class RulesState:
    """The content of the rules contract at one block. Addresses are in lower case."""

    address: str
    deployed: bool
    block: int
    account: str
    """The account of the node that answers."""
    features: list[str]
    """The rules that this node's release and client support."""
    validators: list[str]
    parameters: dict[str, int]
    roles: dict[str, list[str]]
    """Names of roles, by account."""
    votes: list[RuleVote]
    fork: str
    """The fork whose rules contracts follow."""
    gas_limit: int
    """The gas limit of this block."""
    time: int = 0
    """The timestamp of this block. Earlier releases report neither this field nor the following ones."""
    period: float = 1.0
    """Seconds between blocks."""
    client_fork_time: int | None = None
    """The time of Amsterdam that this node's client runs with."""
    blocks_on_demand: bool = False
    configured_empty_block_period: int = 0
    """`consensus.empty_block_period` of this node's spec."""
    lost: dict[str, int | None] = field(default_factory=dict)
    """The ordinals of the validators that a recovery has removed, by account; None if no member has the account."""

    @property
    def empty_block_period(self) -> int | None:
        """Seconds between blocks without transactions; None if every period has a block, or none is empty."""
        voted, configured = self.parameters.get(EMPTY_BLOCK_PERIOD, 0), self.configured_empty_block_period
        seconds = empty_block_period(voted=voted, configured=configured, period=self.period)
        return None if self.blocks_on_demand else seconds

    @property
    def fork_time(self) -> int | None:
        """The time at which Amsterdam will begin; None if it has begun, or no future time was voted for."""
        time = self.parameters.get(AMSTERDAM, 0)
        return time if self.fork != AMSTERDAM and self.time < time else None

    @property
    def voted_gas_limit(self) -> int | None:
        """The gas limit that blocks move towards; None if no valid limit was voted for."""
        limit = self.parameters.get(GAS_LIMIT, 0)
        return limit if limit in GAS_LIMITS else None

    @property
    def needed(self) -> int:
        """Number of votes that a change needs."""
        return len(self.validators) // 2 + 1

    @property
    def has_permissions(self) -> bool:
        """Whether consensus enforces the roles."""
        return bool(self.parameters.get(PERMISSIONS))

    @property
    def admins(self) -> list[str]:
        return [account for account, roles in self.roles.items() if "admin" in roles]

    @property
    def expelled(self) -> dict[int, str]:
        """The accounts of the expelled members, by ordinal. Lost validators count as expelled."""
        return {ordinal: account for account, ordinal in self.lost.items() if ordinal} | expelled_in(self.parameters)

    def value_of(self, name: str) -> int:
        """Returns the present value of a parameter, or of the name of a vote on an admin."""
        if account := self.expelled.get(expelled_ordinal(name) or 0):
            return int(account, 16)
        return int(name.removeprefix(ADMIN) in self.admins) if name.startswith(ADMIN) else self.parameters.get(name, 0)

    def is_in_effect(self, name: str, value: int) -> bool:
        """Returns whether a vote would change nothing."""
        return self.value_of(name) == (min(value, 1) if name == PERMISSIONS else value)

    def heir_of(self, leaving: Collection[str], preferred: Sequence[str] = ()) -> str | None:
        """Returns the validator that must become an admin before these accounts lose their roles; None if another admin
        remains, or there is none. Without `preferred`, every node finds the same."""
        if not self.admins or {*self.admins} - {*leaving}:
            return None
        staying = {*self.validators} - {*leaving}
        return next((account for account in preferred if account in staying), min(staying, default=None))

    def to_json(self) -> dict[str, Any]:
        return asdict(self)

    @classmethod
    def from_json(cls, value: Any) -> RulesState:
        fields = {name: value[name] for name in cls.__dataclass_fields__ if name in value}
        return cls(**fields | {"votes": [RuleVote(**vote) for vote in value["votes"]]})
