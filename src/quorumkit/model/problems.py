"""The table of problems, which `status`, `check`, `doctor`, `up`, the dashboard, the metrics and the reference read.

A new problem needs a row here, and then `make docs`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, fields, replace
from typing import Any, Literal

Invariant = Literal["blocks", "heights", "validators", "peers", "clocks", "transactions", "private", "health"]
"""blocks: no height has two final blocks. heights: no final block has disappeared. validators: all nodes count the same
number. peers: all nodes are connected. clocks: the nodes' clocks agree. transactions: all acknowledged transactions are
in a block. private: all parties of a private contract have the same state, nobody else has it, and all of them are
members. health: no node has another problem."""

HELD_SECONDS = 10
"""Time for which a private group may wait for a payload without a problem."""

BLOCKS_BEHIND = 20
"""Blocks by which a node may be behind the others without a problem."""

DEVICE_FAILS = "device_fails"


@dataclass(frozen=True)
class Kind:
    """The facts that all problems with one code share."""

    meaning: str
    """The text in the reference, in Markdown."""
    warning: bool = False
    """Whether all still works. `check` shows a warning, but passes."""
    invariant: Invariant = "health"
    """The invariant under which `check` reports the problem."""
    hidden_by: tuple[str, ...] = ()
    """Codes of problems that name its cause. It is not shown while the node has one of them as an error."""
    follows: tuple[str, ...] = ()
    """Codes of problems with a connection that cause it. Commands print only the cause (`health.causes_in`); the
    metrics and the nodes' statuses have both, as alerts rely on their codes."""
    stops_blocks: bool = False
    """Whether the chain makes no blocks, as far as this node sees."""
    fails_up: bool = False
    """Whether `up` fails at once, as waiting cannot end the problem."""
    is_confidential: bool = False
    """Whether its text shows who deals with whom. The health port then has the meaning in its place."""
    spoils_backups: bool = False
    """Whether a copy of the node would have the problem too, so that it must displace no backup."""
    checklist: Literal["validators", "private", "keys", "TLS", "link", "backups", "disks"] | None = None
    """The item of `doctor`'s checklist that cannot be "ok" beside the problem."""


_NO_CONNECTION = ("link_down", "link_failed", "name_unresolved", "refused", "port_closed")

OF_THE_NODE: Mapping[str, Kind] = {
    "not_ready": Kind("its [state](nodes.md#node-states) is not `running`", invariant="peers"),
    "error": Kind("an unexpected error of the node program; the log has the traceback"),
    "process_down": Kind(
        "its JSON-RPC server or transaction manager is restarting, keeps exiting, or has not answered for 15 s. The "
        "node [restarts it](nodes.md#restarts-and-logs) alone. Without the JSON-RPC server the node is `syncing`"
    ),
    "store_damaged": Kind(
        "a [probe](#health-checks) has found damage in a store; the remedy names the `quorumkit node repair`",
        spoils_backups=True,
        checklist="disks",
    ),
    "store_fails": Kind("its payload store or its directory cannot be written or read", checklist="disks"),
    "cannot_restart": Kind(
        "a file that its next start needs, such as a key, is missing or damaged",
        hidden_by=("store_damaged",),
        checklist="disks",
    ),
    "unproven": Kind("a probe has had no result for 5 minutes", hidden_by=("not_ready", "process_down")),
    "clock": Kind("its clock differs from the chain's time by 10 s or more", invariant="clocks"),
    "disk": Kind("its disk is full within 14 days", warning=True, checklist="disks"),
    "certificate": Kind(
        "the certificate of JSON-RPC has expired; a warning from 14 days before, or if a new one cannot be used",
        checklist="TLS",
    ),
    "private": Kind(
        "private transactions are behind or wait, or a private contract is stopped. `reason` says why requests are "
        "refused",
        invariant="private",
        follows=_NO_CONNECTION,
    ),
    "group_held": Kind(
        f"a private group has waited for a payload for {HELD_SECONDS} s",
        invariant="private",
        hidden_by=("keys_outdated",),
        is_confidential=True,
        checklist="private",
    ),
    "results_rewritten": Kind(
        "private results have changed after the node could serve them",
        invariant="private",
        is_confidential=True,
        checklist="private",
    ),
    "results_lost": Kind(
        "it was restored from before a change of its TM key, and lacks the private results since",
        invariant="private",
        is_confidential=True,
        checklist="private",
    ),
    "address_taken": Kind(
        "a new private contract has the address of another group's, so the parties' results may differ",
        invariant="private",
        is_confidential=True,
        checklist="private",
    ),
    "payload_lost": Kind(
        "it has lost the payload of a private transaction that it has run, and another party waits for it",
        invariant="private",
        is_confidential=True,
        checklist="private",
    ),
    "party_left_out": Kind(
        "another member has created a private contract without a party of `always_for`",
        invariant="private",
        is_confidential=True,
        checklist="private",
    ),
    "removal_disputed": Kind(
        "it has declined its removal from a private contract, and those who have removed it are still parties",
        invariant="private",
        is_confidential=True,
        checklist="private",
    ),
    "hand_over_fails": Kind(
        "a hand-over or another decision of a private group keeps failing",
        invariant="private",
        is_confidential=True,
        checklist="private",
    ),
    "not_final": Kind(
        "a party can still change a private group's results", warning=True, is_confidential=True, checklist="private"
    ),
    "payloads_lacking": Kind(
        "a party has missed private transactions of this node", warning=True, is_confidential=True
    ),
    "contracts_blocked": Kind(
        "a party of a private contract has left, is denied or has a new key. `check` names the contracts",
        invariant="private",
    ),
    "transactions_stuck": Kind(
        "[transactions wait](../how-to/stuck-transactions.md) much longer than a block takes",
        invariant="transactions",
        is_confidential=True,
    ),
    "key_service_fails": Kind(
        "the next start could not open the [sealed keys](../how-to/seal-keys.md), or its unit or container lacks the "
        "credentials with which the device signs now",
        checklist="keys",
    ),
    DEVICE_FAILS: Kind(
        "the [device with its validator key](../how-to/sign-in-an-hsm.md) is away, locked or needs over 2 s, so the "
        "node does not vote. `up` fails if the node is a validator",
        checklist="keys",
    ),
    "device_slow": Kind("that device needs over 0.3 s for a signature", warning=True, checklist="keys"),
    "key_not_in_device": Kind(
        "its validator key is on its disk despite `keys.validator`", warning=True, checklist="keys"
    ),
    "key_token_expires": Kind(
        "its token for the key service expires soon, or ends with the login of its creator",
        warning=True,
        checklist="keys",
    ),
    "backup_failed": Kind("its last [scheduled backup](../how-to/backup.md) failed", checklist="backups"),
    "backup_overdue": Kind("a scheduled backup has not arrived in time", checklist="backups"),
    "backups_apart": Kind("it is a restored copy, and keeps its backups apart", warning=True, checklist="backups"),
    "backups_not_deleted": Kind("it cannot delete its old backups", warning=True, checklist="backups"),
    "data_lost": Kind(
        "a founder has [founded its network before](../how-to/start-at-boot.md), and its directory is empty: restore "
        "its backup",
        fails_up=True,
    ),
    "founding_unknown": Kind("a founder cannot read the mark that says so, and waits"),
    "founding_unmarked": Kind("a founder has no such mark, and would found a second ledger", warning=True),
    "marker_account": Kind(
        "the node's account had to sign the marker of a user's private transaction, as its account for markers lacks "
        "ether or a role",
        warning=True,
    ),
    "injected_fault": Kind("`quorumkit fault` is in effect", warning=True),
}

OF_THE_CHAIN: Mapping[str, Kind] = {
    "validator_absent": Kind(
        "a seat cannot vote: its member is not connected, is denied or expelled, does not run the seat's key, "
        "or has signed nothing for three of its turns and 20 s",
        invariant="validators",
        follows=_NO_CONNECTION,
        checklist="validators",
    ),
    "no_quorum": Kind(
        "fewer validators can vote than blocks need", invariant="validators", stops_blocks=True, checklist="validators"
    ),
    "double_vote": Kind(
        "a block proves that a validator has voted twice. It lasts until that key has no seat",
        invariant="validators",
        checklist="validators",
    ),
    "member_absent": Kind("a peer without a seat is not connected", invariant="peers", follows=_NO_CONNECTION),
    "peers_missing": Kind(
        "its client lacks a peer, whose name is not known",
        invariant="peers",
        hidden_by=("validator_absent", "member_absent"),
    ),
    "still_connected": Kind(
        "an expelled member, or a node with a replaced key, has kept its connection and gets new blocks, until this "
        "node restarts by itself",
        warning=True,
    ),
    "slow_block": Kind("the next block is overdue; the text says what it waits for", warning=True),
    "missed_recovery": Kind(
        "the other members have applied a [recovery](../how-to/when-things-go-wrong.md) that this node lacks"
    ),
    "blocks_rejected": Kind(
        "its CometBFT rejects the others' blocks, and the text has its reason; a warning if blocks have come since",
        invariant="blocks",
    ),
    "wrong_version": Kind("it lacks the [version of CometBFT](../how-to/upgrade.md) that the network has switched to"),
    "member_outdated": Kind("another member lacks that version"),
    "switch_waits": Kind("a common switch of CometBFT is still to come; the text names who is not ready", warning=True),
    "fork": Kind(
        "another member has decided another block. A node in a network of named members compares every 30 s",
        invariant="blocks",
    ),
    "behind": Kind("most members are more than 20 blocks ahead", invariant="heights"),
    "decision_waits": Kind(
        "a vote on validators, rules, a replacement or parties has no answer from this member. `quorumkit votes` also"
        " lists the next steps of hand-overs",
        warning=True,
    ),
}

OF_MEMBERS: Mapping[str, Kind] = {
    "keys_outdated": Kind(
        "the node is from before a change of its own keys, and the others refuse it: [replace those keys "
        "again](../how-to/rotate-keys.md)",
        invariant="peers",
        fails_up=True,
    ),
    "second_copy": Kind(
        "the member has moved, and its node answers at the new address. This copy keeps its clients stopped until its"
        " next start",
        fails_up=True,
    ),
    "older_copy": Kind("on the working node: such a copy runs", warning=True),
    "port_closed": Kind(
        "another member cannot connect to a port. `join` and `check` have all ports tried; a member's node has those "
        "of the exchange and the transaction manager tried about every 30 s",
        invariant="peers",
        follows=("link_failed",),
    ),
    "link_down": Kind(
        "its [link](../how-to/one-port.md) has failed for 5 s to connect to a member; the text has the cause",
        warning=True,
        invariant="peers",
        hidden_by=("link_failed",),
        follows=("refused", "port_closed", "name_unresolved"),
        checklist="link",
    ),
    "link_failed": Kind(
        "its link is restarting, keeps exiting, or cannot open a local port", invariant="peers", checklist="link"
    ),
    "link_files": Kind(
        "a file of `member.link` is unusable, or the certificate has expired; a warning from 14 days before, and "
        "if the certificate does not name `member.host`",
        checklist="link",
    ),
    "link_refused": Kind(
        "it has not switched to its link, which would cut off a member", fails_up=True, checklist="link"
    ),
    "name_unresolved": Kind(
        "a member's host name has had no address for 20 s. The member stays a peer, at its last address",
        invariant="peers",
    ),
    "unknown_member": Kind(
        "the node refuses a node for which no validator that it knows vouches. If it was away for long, it needs [an "
        "invitation to return](../how-to/restore.md#return-after-a-long-absence)",
        warning=True,
    ),
    "rosters_differ": Kind(
        "another member knows another node under a newcomer's number or name, as after [two invitations on both sides"
        " of a cut](membership.md)"
    ),
    "refused": Kind("a member [refuses](exchange.md#messages-and-refusals) this node for another reason", warning=True),
    "refusing": Kind("this node refuses a member for another reason", warning=True),
    "invitation": Kind("the node cannot use the invitation to return that is in its invitation file", warning=True),
}

KINDS: Mapping[str, Kind] = {**OF_THE_NODE, **OF_THE_CHAIN, **OF_MEMBERS}

_UNKNOWN = Kind("a problem that only a later release knows")


@dataclass(frozen=True)
class Problem:
    """One thing that is wrong, as one node sees it."""

    code: str
    """A key of `KINDS`, such as `validator_absent`. Programs and alerts rely on it, so it never changes."""
    text: str
    """What is wrong, as a sentence that can follow the node's name."""
    remedy: str
    """What the operator can do; empty if the text says it."""
    member: str | None = None
    """The name of the other member that the problem concerns, if any."""
    warning: bool = False
    """Follows from the kind. Pass it only for a mild case of an error, such as a certificate that expires soon."""
    needs_sync: bool = False
    """Whether the remedy works only once the node is in sync."""
    reason: str | None = None
    """With the code `private`: the `error.data.reason` with which the node refuses some requests."""

    def __post_init__(self) -> None:
        if self.kind.warning:
            object.__setattr__(self, "warning", True)

    @property
    def kind(self) -> Kind:
        return KINDS.get(self.code, _UNKNOWN)

    def as_error(self) -> Problem:
        """Returns a copy that is no warning, whatever its kind."""
        error = replace(self)
        object.__setattr__(error, "warning", False)
        return error

    def __str__(self) -> str:
        return f"{self.text}: {self.remedy}" if self.remedy else self.text

    @classmethod
    def from_json(cls, value: Mapping[str, Any]) -> Problem:
        return cls(**{each.name: value[each.name] for each in fields(cls) if each.name in value})


class ProblemList:
    """Collects the problems that the parts of one node report."""

    def __init__(self, changed: Callable[[], None] = lambda: None) -> None:
        self._changed = changed
        self._by_source: dict[str, tuple[Problem, ...]] = {}

    def set(self, source: str, problems: Iterable[Problem]) -> None:
        """Replaces all problems of one source; none means that they are solved."""
        found = tuple(problems)
        if found != self._by_source.get(source, ()):
            self._by_source[source] = found
            self._changed()

    @property
    def all(self) -> list[Problem]:
        return [*dict.fromkeys(problem for found in self._by_source.values() for problem in found)]
