"""The rules of a running network that can change by vote, as a node reports them."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from typing import Any

from quorumkit.ethereum.hashing import keccak256
from quorumkit.model.versions import VERSION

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

COMETBFT = "cometbft"
"""With a version after it (`switch_name`), the parameter with the time at which all nodes switch to that CometBFT."""
AT_ONCE = 1
"""Its value for a switch as soon as the vote has passed. Votes agree only if they have the same value."""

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


def switch_name(version: str) -> str:
    """Returns the parameter for a version of CometBFT. Earlier releases show only names of letters and digits."""
    return COMETBFT + version.replace(".", "x")


def switch_version(name: str) -> str | None:
    """Reverses `switch_name`; None for other parameters."""
    return name.removeprefix(COMETBFT).replace("x", ".") if re.fullmatch(_SWITCH, name) else None


_SWITCH = COMETBFT + VERSION.replace(r"\.", "x")


def enabling_value(admins: Sequence[str], accounts: Sequence[str]) -> int:
    """Returns the value of a vote to enforce roles with these lists: the hash of their ABI encoding."""
    first, second = ([len(each), *(int(account, 16) for account in each)] for each in (admins, accounts))
    words = [2 * 32, (2 + len(first)) * 32, *first, *second]
    return int.from_bytes(keccak256(b"".join(word.to_bytes(32) for word in words)))


Label = Callable[[str], str]
"""Returns the name to show for an account."""


@dataclass(frozen=True)
class Change:
    """The subject of a vote: a parameter, and the value that it is to get."""

    name: str
    value: int

    @property
    def rule(self) -> Rule:
        """The kind of vote. Parameters that this release does not know get a plain one."""
        known = (rule for rule in RULES if re.fullmatch(rule.pattern, self.name))
        dashed = re.sub("(?=[A-Z])", "-", self.name).lower()
        return next(known, Rule(self.name, f"{dashed}-", lambda change, _: f"set {change.name} to {change.value:,}"))


@dataclass(frozen=True)
class Rule:
    """A kind of vote in the rules contract."""

    pattern: str
    """The name of its parameter, as a regular expression."""
    id: str
    """The start of the id in `quorumkit votes`."""
    words: Callable[[Change, Label], str]
    """Returns the words that continue "a vote to"."""
    id_for_zero: str | None = None
    """The start of the id of a vote for the value 0, if that is another."""
    id_end: Callable[[Change], str] = lambda change: str(change.value)
    account: Callable[[Change], str] | None = None
    """Returns the account that the vote is about. The name of its member then ends the id."""
    values: range = range(2**256)
    """Nodes ignore other values."""
    feature: str | None = None
    """The entry of `RulesState.features` that a node needs to follow the rule."""
    final: bool = False
    """Whether the change cannot be undone."""
    is_void: Callable[[Change, RulesState], bool] = lambda change, state: False
    """Returns whether the vote would have no effect, although the parameter has another value."""


def _switch_in_words(change: Change, label: Label) -> str:
    switch = f"switch to CometBFT {switch_version(change.name)}"
    return {0: f"cancel the {switch}", AT_ONCE: f"{switch} now"}.get(
        change.value, f"{switch} by {format_time(change.value)}"
    )


def _admin(change: Change) -> str:
    return change.name.removeprefix(ADMIN)


def _expelled(change: Change) -> str:
    return f"0x{change.value:040x}"


ENABLE_PERMISSIONS, ADD_ADMIN, REMOVE_ADMIN = "enable-permissions-", "add-admin-", "remove-admin-"

RULES = (
    Rule(
        PERMISSIONS,
        ENABLE_PERMISSIONS,
        lambda change, _: f"{'enable' if change.value else 'disable'} permissions",
        id_for_zero="disable-permissions",
        id_end=lambda change: f"{change.value:064x}"[:12] if change.value else "",
        feature=PERMISSIONS,
    ),
    Rule(
        f"{ADMIN}.*",
        ADD_ADMIN,
        lambda change, label: f"{'add' if change.value else 'remove'} the admin {label(_admin(change))}",
        id_for_zero=REMOVE_ADMIN,
        account=_admin,
    ),
    Rule(
        GAS_LIMIT,
        "gas-limit-",
        lambda change, _: f"set the gas limit to {change.value:,}",
        values=GAS_LIMITS,
        feature=GAS_LIMIT,
    ),
    Rule(
        EMPTY_BLOCK_PERIOD,
        "empty-block-period-",
        lambda change, _: (
            f"make empty blocks every {change.value:,} s" if change.value > 1 else "make a block in every period"
        ),
        values=EMPTY_BLOCK_PERIODS,
        feature=EMPTY_BLOCK_PERIOD,
    ),
    Rule(
        f"{EXPELLED}[1-9][0-9]*",
        "expel-",
        lambda change, label: f"expel {label(_expelled(change))}" if change.value else f"set {change.name} to 0",
        account=_expelled,
        feature=EXPELLED,
        final=True,
        is_void=lambda change, state: not change.value or bool(state.value_of(change.name)),
    ),
    Rule(
        AMSTERDAM,
        "amsterdam-",
        lambda change, _: f"move to {AMSTERDAM} at {format_time(change.value)}",
        feature=AMSTERDAM,
        final=True,
        is_void=lambda change, state: state.fork == AMSTERDAM or change.value <= state.time,
    ),
    Rule(
        _SWITCH,
        "cometbft-",
        _switch_in_words,
        id_end=lambda change: f"{switch_version(change.name)}-{change.value}".removesuffix(f"-{AT_ONCE}"),
        feature=COMETBFT,
        final=True,
    ),
)
"""All kinds of votes. `quorumkit votes`, the node's count of open votes and the dashboard need only a row here."""


def describe_vote(name: str, value: int, label: Label = str) -> str:
    """Returns the words that continue "a vote to"."""
    change = Change(name, value)
    return change.rule.words(change, label)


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
    def switches(self) -> dict[str, int]:
        """The times of the past and planned switches of CometBFT, by version."""
        return {version: time for name, time in self.parameters.items() if time and (version := switch_version(name))}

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

    @property
    def open_changes(self) -> dict[Change, list[str]]:
        """The voters of each change that would have an effect. No command can vote on a name that is not printable."""
        voters: dict[Change, list[str]] = {}
        for vote in self.votes:
            change = Change(vote.name, vote.value)
            is_void = vote.name.startswith("0x") or change.rule.is_void(change, self)
            if not is_void and not self.is_in_effect(vote.name, vote.value):
                voters.setdefault(change, []).append(vote.voter)
        return voters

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
