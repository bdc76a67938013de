"""Status of a node, as the node program reports it and as commands and the dashboard show it."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field, fields, replace
from datetime import datetime
from typing import Any, Literal

from quorumkit.model.consensus import address_to_vote_for
from quorumkit.model.network import Network, Node, node_name, own_ordinals, role_of
from quorumkit.model.node_record import ClientBuild, NodeRecord
from quorumkit.model.problems import Problem
from quorumkit.model.spec import NetworkSpec
from quorumkit.util.amounts import duration_words, size_words

State = Literal[
    "stopped",
    "exchanging",
    "admitting",
    "starting",
    "waiting",
    "syncing",
    "running",
    "stalled",
    "restarting",
    "failed",
    "removed",
    "unknown",
]
"""stopped: stopped by request, or no node program runs it. exchanging: not agreed with the other nodes yet; `error`
names the missing nodes. admitting: waits until the running members add it. starting: the client is not up yet. waiting:
up, without peers. syncing: up, with peers, no new block yet. running: new blocks arrive. stalled: no block for too
long, or consensus reports that none is possible, see `error`. restarting: it exited and restarts in a moment. failed:
it cannot run, see `error`. removed: its client is up, but the other members removed it permanently. unknown: no status
could be read."""

CHECKPOINT_INTERVAL = 100
"""Blocks between two checkpoints (`NodeStatus.checkpoint`)."""

_DAY = 86_400  # seconds

KEYS_OUTDATED = "keys_outdated"
"""Code of the problem of a node whose keys the other members refuse."""

IDLE_PERIOD = "empty_block_period_seconds"
"""Figure of a node whose chain has a period for empty blocks, by the spec or by vote."""


@dataclass(frozen=True)
class DiskUsage:
    """Disk space of a node's directory."""

    used_bytes: int
    free_bytes: int
    growth_bytes_per_day: int | None
    """None during the node's first hour."""
    days_left: float | None
    """Days until the disk is full; None if no growth is known."""

    def __str__(self) -> str:
        growth = "" if self.growth_bytes_per_day is None else f", +{size_words(self.growth_bytes_per_day)} a day"
        left = "" if self.days_left is None else f", {duration_words(self.days_left * _DAY)} left"
        return size_words(self.used_bytes) + growth + left


@dataclass
class NodeStatus:
    """Current status of one node."""

    name: str
    ordinal: int = 0
    role: str = ""
    state: State = "stopped"
    block: int | None = None
    block_hash: str | None = None
    block_seen: float | None = None
    """Time at which the node received that block, in seconds since 1970 by the node's clock."""
    checkpoint: tuple[int, str] | None = None
    """Number and hash of the newest block whose number is a multiple of `CHECKPOINT_INTERVAL`. It allows a comparison
    of nodes that were not polled at the same moment."""
    peers: int | None = None
    expected_peers: int = 0
    rpc_url: str = ""
    api_keys: bool | None = None
    """Whether JSON-RPC requires an API key; None if no node program runs, or one of an earlier release."""
    enode: str = ""
    account: str = ""
    validator_address: str | None = None
    """The address by which validators vote the node in or out; None if the consensus kind has no such votes."""
    tm_key: str | None = None
    """Public key of the node's transaction manager in base64; None if it has none."""
    further_keys: dict[str, str] = field(default_factory=dict)
    """Public halves of the client's extra keys in hex, by name."""
    pid: int | None = None
    """The client's pid."""
    processes: dict[str, int] = field(default_factory=dict)
    """Pids of all the node's local processes, by name."""
    memory: dict[str, int] = field(default_factory=dict)
    """Memory of each process a few seconds ago (resident set), in bytes, by name."""
    disk: DiskUsage | None = None
    """Disk space a few minutes ago; None until the node has started."""
    client: str = ""
    """The client and its version, as in the spec: `geth 1.17.10`."""
    build: ClientBuild | None = None
    """The client build that runs; None if none runs."""
    version: str = ""
    """Version of Quorumkit that the node program runs; empty if it is stopped, or older than 0.3.0."""
    configured: float | None = None
    """Time at which the client's settings were read, in seconds since 1970; None if none runs, or if the node
    program is older than 0.3.0."""
    consensus: str = ""
    """The consensus kind."""
    network: str = ""
    """The network's name."""
    chain_id: int = 0
    period: int | None = None
    """Seconds between two blocks; None if blocks are created on demand."""
    quorum: int = 0
    """Number of validators that must be connected for blocks to be created."""
    restarts: int = 0
    error: str | None = None
    trouble: str | None = None
    """An unexpected error of the supervisor that did not stop the node. The node's log has the traceback."""
    faults: dict[str, Any] = field(default_factory=dict)
    """Injected faults, by kind (`faults.effects`): `until` is the end in seconds since 1970, for faults that end
    automatically; `processes` are the affected processes, if not all are; `percent` is a packet loss; further keys are
    as in `Fault`."""
    figures: dict[str, Any] = field(default_factory=dict)
    """Further figures that the client's driver and background tasks publish, by name: numbers in the unit that the name
    ends with, texts, and numbers by label."""
    aliases: dict[str, str] = field(default_factory=dict)
    """The names of all members that have one, by the name of their node: `{"node2": "insurer"}`."""
    opening: bool = False
    """Whether a part of the node, such as its JSON-RPC port, is not ready yet after a start. The client may be."""
    absent_validators: tuple[str, ...] | None = None
    """Addresses of the chain's validators, in lower case, that cannot vote as far as this node sees: they are not
    connected to it, or run without their validator key. None if the node does not know, or runs an earlier release."""
    expelled: list[int] = field(default_factory=list)
    """Ordinals of the members that the validators have shut out, from the node's roster."""
    problems: list[Problem] | None = None
    """All that is wrong. None if the node is stopped or runs an earlier release; `health.problems_of` covers those."""
    last_backup: float | None = None
    """Time of the last scheduled backup that has arrived, in seconds since 1970; None without one."""
    next_backup: float | None = None
    """Time at which the next one is due; None without a schedule."""

    def describe(self, record: NodeRecord) -> None:
        """Copies the facts that are in the node's record."""
        self.name, self.ordinal, self.role = record.name, record.ordinal, record.role
        self.expected_peers, self.aliases = len(record.peers), dict(record.aliases)
        self.rpc_url, self.enode, self.account = (
            record.endpoints.rpc_url,
            str(record.node.enode),
            record.identity.account,
        )
        self.validator_address = address_to_vote_for(record.consensus.kind, record.identity)
        self.api_keys = record.access is not None and record.access.api_keys
        self.tm_key = record.identity.tm_key
        self.further_keys = dict(record.identity.further_keys)
        self.network, self.chain_id = record.network, record.chain_id
        self.client = f"{record.engine.kind} {record.engine.version}"
        self.consensus, self.quorum = record.consensus.kind, record.consensus.quorum
        self.period = None if record.consensus.blocks_on_demand else record.consensus.period

    @property
    def idle_period(self) -> int | None:
        """Seconds between two blocks while there are no transactions; None if that is `period`, or is not known yet."""
        seconds = self.figures.get(IDLE_PERIOD)
        return seconds if isinstance(seconds, int) else None

    @property
    def started(self) -> bool:
        """Whether the client is up and answers."""
        return self.state in ("waiting", "syncing", "running", "stalled", "removed")

    @property
    def ready(self) -> bool:
        """Whether the node is in sync with its peers, so that commands can work with it."""
        return self.state == "running"

    @property
    def refusal(self) -> Problem | None:
        """The problem of a node whose keys the other members refuse; None if they accept them."""
        return next((each for each in self.problems or () if each.code == KEYS_OUTDATED), None)

    @property
    def can_serve(self) -> bool:
        """Whether applications should use the node. One with refused keys gets no private transactions, but can still
        be `ready`, which the commands that replace those keys need."""
        return self.ready and self.refusal is None

    @property
    def complete(self) -> bool:
        """Whether the node is ready and connected to every static peer."""
        return self.ready and (self.peers or 0) >= self.expected_peers

    def line(self, label: str | None = None) -> str:
        """The node's state, peers and errors in one line, which begins with `label` or with the node's name."""
        text = f"{label or self.name}: {self.state}, block {self.block if self.block is not None else '-'}, "
        text += f"{self.peers or 0} of {self.expected_peers} peers"
        return "; ".join(filter(None, [text, self.error, self.trouble, str(self.refusal or "")]))

    def to_json(self) -> dict[str, Any]:
        return asdict(self)

    @classmethod
    def from_json(cls, value: dict[str, Any]) -> NodeStatus:
        known = {each.name for each in fields(cls)}
        status = cls(**{name: item for name, item in value.items() if name in known})
        if status.checkpoint is not None:  # JSON has no tuples
            status.checkpoint = (status.checkpoint[0], status.checkpoint[1])
        if isinstance(status.disk, dict):
            status.disk = DiskUsage(*(status.disk[each.name] for each in fields(DiskUsage)))
        if isinstance(status.build, dict):
            status.build = ClientBuild.from_json(status.build)
        if status.absent_validators is not None:
            status.absent_validators = tuple(status.absent_validators)
        if "expelled" not in value and isinstance(status.figures, dict):  # earlier releases had it only as a figure
            status.expelled = status.figures.get("expelled") or []
        if status.problems is not None:
            status.problems = [*map(Problem.from_json, value["problems"])]
        return status


CERTIFICATE_EXPIRY = "rpc_certificate_expiry_timestamp_seconds"
"""Figure of a node with TLS: the time at which the certificate that its JSON-RPC serves expires."""
CERTIFICATE_PROBLEM = "rpc_certificate_problem"
"""Figure of the same node: the reason why it does not serve the certificate in its files."""

FETCHED = "fetched"
"""Figure of a node that catches up: amounts that grow only while it makes progress, by what they count."""


class SyncProgress:
    """Notices whether nodes that are behind still make progress, so that commands wait for as long as they do."""

    def __init__(self) -> None:
        self._furthest: dict[tuple[str, str], int] = {}
        self.text: str | None = None
        """The name and activity of a node that is catching up; None if no node says so."""

    def has_advanced(self, statuses: Iterable[NodeStatus]) -> bool:
        """Returns whether one of the nodes is further than at all earlier calls. A node that keeps crashing is not."""
        advanced, self.text = False, None
        for status in statuses:
            for what, amount in _work_done(status).items():
                if amount > self._furthest.get((status.name, what), -1):
                    self._furthest[status.name, what], advanced = amount, True
                if status.error and self.text is None:
                    self.text = f"{status.name}: {status.error}"
        return advanced


_COUNTED_STEP = re.compile(r"(.+): (\d{1,20}) of \d+")
"""Activity of a node that prepares its chain, such as `writing filler blocks: 5000 of 9000`."""


def _work_done(status: NodeStatus) -> dict[str, int]:
    """Returns the amounts that show a node's progress. New blocks count only while the node is behind the others."""
    done = dict(status.figures.get(FETCHED) or {})
    if status.block is None and (step := _COUNTED_STEP.fullmatch(status.error or "")):
        done[step[1]] = int(step[2])
    if status.state != "syncing":
        return done
    private = status.figures.get("private_block", status.block or 0)
    if (status.block or 0) - private > PRIVATE_BEHIND:
        done["private"] = private
    if status.block is not None and (status.error is None or status.error.startswith("fetching blocks")):
        done["head"] = status.block
    return done


REJOINING = "rejoining"
"""Figure: a text while the node may lack blocks that it missed while it was down or had no peers, otherwise None."""

HALTED = "halted_because"
"""Figure of a node that knows that blocks cannot continue until the operator acts: the reason and the remedy."""

STOPPED_CONTRACTS = "stopped_private_contracts"
"""Figure of a node with private transactions: the block at which a party's state differed, by contract."""
OTHER_PARTIES = "disagreeing_parties"
"""Figure of the same node: that party's TM public key, by contract."""
CATCHING_UP = "private_catching_up"
"""Figure of the same node: the number of members whose private transactions it is still fetching or running."""
PRIVATE_SYNCING = "private_syncing"
"""Figure of the same node: a text with its progress while it may not know all its private contracts, otherwise None."""
REFUSAL_REASON = "private_reason"
"""Figure of the same node: the reason for which it refuses some private requests, otherwise None."""
NOT_FINAL = "private_groups_not_final"
"""Figure of the same node: the number of its groups whose results a party can change. Earlier releases lack it."""
NOT_COMPARED = "private_not_compared"
"""Figure of the same node: the number of members that it could not compare payloads with since its start."""
COMPARISON_PROBLEM = "private_comparison_problem"
"""Figure of the same node: a text with the names of those members and a reason."""

STUCK_ACCOUNTS = "stuck_accounts"
"""Figure: the number of accounts, up to 20, with a transaction that has waited much longer than a block takes."""
STUCK_TRANSACTIONS = "stuck_transactions"
"""Figure of the same node: a text that names the first of these transactions."""

_SEE_STATUS = "`status` on the node has the details"
_ANOTHER_PARTY = "another party"
_ADDRESS_OR_KEY = re.compile(r"0x[0-9a-fA-F]{40,}|[A-Za-z0-9+/]{43}=")


PRIVATE_BEHIND = 20
"""Blocks by which private transactions may be behind the chain without a warning."""


def private_words(status: NodeStatus, names: Mapping[str, str]) -> list[str]:
    """Returns warnings about private transactions: stopped contracts, and a node that may lack transactions or does not
    run new ones. `names` are the nodes' names by TM public key."""
    parties: dict[str, str] = status.figures.get(OTHER_PARTIES) or {}
    found = [
        f"the private contract {contract} is stopped: its state at block {block} differs from that of "
        f"{names.get(party, party)}"
        for contract, block in (status.figures.get(STOPPED_CONTRACTS) or {}).items()
        for party in [parties.get(contract, _ANOTHER_PARTY)]
    ]
    if status.figures.get(CATCHING_UP):
        found.append("private contracts may be behind: comparing with the other parties and running what is missing")
    if (problem := status.figures.get(COMPARISON_PROBLEM)) and status.state != "removed":
        found.append(f"private contracts may be behind: could not compare with {problem}")
    if problem := status.figures.get("private_problem"):
        return [*found, f"private transactions wait: {problem}"]
    behind = (status.block or 0) - status.figures.get("private_block", status.block or 0)
    return [*found, f"private transactions are {behind} blocks behind"] if behind > PRIVATE_BEHIND else found


def stuck_words(status: NodeStatus) -> list[str]:
    """Returns a warning if the node has accepted transactions that have waited much longer than a block takes."""
    text = status.figures.get(STUCK_TRANSACTIONS)
    return [f"transactions are stuck: {text}"] if text else []


def without_private_details(status: NodeStatus) -> NodeStatus:
    """Returns the status for the health port, which others can reach: stopped contracts have numbers in place of their
    addresses, and no party is named."""
    figures = dict(status.figures)
    if stopped := figures.get(STOPPED_CONTRACTS):
        figures[STOPPED_CONTRACTS] = {f"#{n}": block for n, block in enumerate(stopped.values(), start=1)}
        figures[OTHER_PARTIES] = dict.fromkeys(figures[STOPPED_CONTRACTS], _ANOTHER_PARTY)
    if problem := figures.get("private_problem"):
        figures["private_problem"] = _ADDRESS_OR_KEY.sub("(hidden)", problem)
    if figures.get(STUCK_TRANSACTIONS):  # the reason of a private one can name its parties
        figures[STUCK_TRANSACTIONS] = _SEE_STATUS
    problems = status.problems and [*dict.fromkeys(map(_for_others, status.problems))]
    return replace(status, figures=figures, problems=problems)


def _for_others(problem: Problem) -> Problem:
    if problem.kind.is_confidential:
        return replace(problem, text=problem.kind.meaning, remedy=_SEE_STATUS)
    return replace(problem, text=_ADDRESS_OR_KEY.sub("(hidden)", problem.text))


def lacks_private_details(status: NodeStatus) -> bool:
    """Whether `without_private_details` has hidden a stopped contract, or the text of a problem."""
    if any(problem.remedy == _SEE_STATUS for problem in status.problems or ()):
        return True
    if status.figures.get(STUCK_TRANSACTIONS) == _SEE_STATUS:
        return True
    parties = status.figures.get(OTHER_PARTIES)
    return isinstance(parties, dict) and _ANOTHER_PARTY in parties.values()


def names_by_key(statuses: Iterable[NodeStatus]) -> dict[str, str]:
    """The nodes' names by TM public key."""
    return {status.tm_key: status.name for status in statuses if status.tm_key}


def fault_words(faults: Mapping[str, Any]) -> str:
    """The injected faults of a node (`NodeStatus.faults`), in words."""
    words = {
        "kill": "killed and not restarted",
        "pause": "paused",
        "partition": "disconnected from other nodes",
        "loss": "packet loss",
        "clock": "wrong clock",
        "delay": "network delay",
        "disk-full": "disk full",
        "corrupt": "database corrupted",
    }
    shown = []
    for kind, about in faults.items():
        text = words.get(kind, kind)
        if about.get("apart"):
            text = f"disconnected from {', '.join(about['apart'])}"
        if about.get("processes"):
            text += f" ({', '.join(about['processes'])})"
        if about.get("percent"):
            text += f" of {about['percent']:g} %"
        if about.get("late"):
            text += f" of {about['late']} ms"
        if about.get("file"):
            text += f" in {about['file']}"
        if about.get("ahead"):
            text += f", {abs(about['ahead'])} s {'ahead' if about['ahead'] > 0 else 'behind'}"
        if about.get("until"):
            text += f" until {datetime.fromtimestamp(about['until']):%H:%M:%S}"
        shown.append(text)
    return "; ".join(shown)


# Restarts.


FAILED_AFTER = 3
"""Consecutive crashes after which a node that is still being restarted counts as failed."""


# Statuses of nodes that report none.


def stopped_status(network: Network, node: Node) -> NodeStatus:
    """The status of a node without a node program."""
    return NodeStatus(
        name=node.name,
        ordinal=node.ordinal,
        role=node.role,
        expected_peers=len(network.peers_of(node)),
        rpc_url=node.endpoints.rpc_url,
        enode=str(node.enode),
        account=node.identity.account,
        validator_address=address_to_vote_for(network.spec.consensus.kind, node.identity),
        tm_key=node.identity.tm_key,
        further_keys=dict(node.identity.further_keys),
        aliases=dict(network.aliases),
    )


def of_spec(spec: NetworkSpec) -> list[NodeStatus]:
    """The status of every node of the spec, by ordinal, as long as nothing else is known."""
    return [NodeStatus(node_name(ordinal), ordinal, role_of(ordinal, spec)) for ordinal in own_ordinals(spec)]
