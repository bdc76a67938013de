"""Interfaces of an engine: `Engine`, `Driver`, `ClientMonitor`, `Installer` and the optional `MemberList`."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import asdict, dataclass, field
from itertools import repeat
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol, runtime_checkable

from quorumkit.model.engine import EngineProfile, engine_module, engine_package

if TYPE_CHECKING:
    from quorumkit.engines.process_spec import PartSpec
    from quorumkit.ethereum.abi import Decoded
    from quorumkit.ethereum.rpc import Client, Rpc
    from quorumkit.model.network import Network, Node
    from quorumkit.model.node_record import NodeRecord
    from quorumkit.model.problems import Problem
    from quorumkit.model.recovery import Recovery
    from quorumkit.model.rules import ForkSupport, RulesState
    from quorumkit.model.spec import NetworkSpec
    from quorumkit.util.reporting import Finding, Progress
    from quorumkit.util.tar import Tree


CHAIN_LOST = Path("data/chain-lost")
"""Marks a node whose client lost its chain and had it created again from the genesis: an empty file in the node's
directory. The node makes no new blocks until it has its old blocks again, or knows a source for them; then the file is
removed."""


@dataclass(frozen=True)
class Binary:
    """A client binary that was found or built, and verified."""

    path: Path
    version: str
    sha256: str
    helpers: Mapping[str, Binary] = field(default_factory=dict, hash=False)
    """Helper programs that the engine runs next to the client, by name."""

    @property
    def cometbft(self) -> dict[str, Binary]:
        """The builds of CometBFT among the helper programs, by version."""
        return {each.version: each for name, each in self.helpers.items() if name.partition("-")[0] == "cometbft"}

    @property
    def cometbft_digests(self) -> dict[str, str]:
        return {version: each.sha256 for version, each in self.cometbft.items()}


@dataclass(frozen=True)
class BackupRules:
    """Rules for copying a node's files. Paths are relative to the node's directory."""

    shared: tuple[Path, ...] = ()
    """Paths of the chain if it is the same on every node, so that a backup needs only one copy of it. Empty if every
    node needs its own."""
    height_files: tuple[Path, ...] = ()
    """Files that `Engine.chain_height` reads to find the height of a shared chain."""
    excluded: tuple[Path, ...] = ()
    """Files to leave out: the client creates them again, and old copies would be wrong on a restored node."""
    all_stopped: bool = False
    """Whether copies of several nodes are consistent only if all nodes were stopped for the whole time of copying."""
    single_restore_problem: str | None = None
    """Reason why a single node cannot be restored while the other nodes have continued; None if it can."""


class Engine(EngineProfile, Protocol):
    """Creates the files and commands of a node with this engine. Pure, except for methods that read the node's files.

    Paths in commands are relative to the node's directory, which is the clients' working directory. So they are short
    enough for unix sockets, however long the path of the network directory is.
    """

    def node_files(self, network: Network, node: Node) -> dict[str, bytes]:
        """Returns the client's configuration files, by path below the node's directory. Pure, and without secrets."""
        ...

    def looks_up_host_names(self, consensus: str) -> bool:
        """Returns whether enodes may contain host names with that consensus kind, because the client resolves them
        again when they change. Otherwise the client gets IP addresses, and is told when one changes (`add_peer`)."""
        ...

    def has_chain(self, directory: Path) -> bool:
        """Returns whether the client has a chain in that node directory."""
        ...

    def chain_damage(self, directory: Path) -> str | None:
        """Returns the damage in the chain's files that would make the client overwrite them with a new chain; None if
        there is none."""
        ...

    def state_scheme(self, directory: Path) -> tuple[str, ...]:
        """Returns the values of `engine.state` with which the client can use the existing chain in a node's directory;
        empty if any value works."""
        ...

    def chain_reset_problem(self, directory: Path, record: NodeRecord, *, had_chain: bool) -> str | None:
        """Returns the reason why a node without a chain cannot start from the genesis and sync from its peers; None if
        it can. `had_chain` says whether the node is known to have had a chain."""
        ...

    def keeps_blocks(self, directory: Path) -> bool:
        """Returns whether another part of the node stores all blocks since the first, so that a client without a chain
        can be restored without peers."""
        ...

    def clear_unfinished(self, directory: Path) -> None:
        """Deletes incomplete files of a killed client that would prevent its next start. The client creates them again.

        Raises:
            OSError: a file cannot be read or deleted.
        """
        ...

    def setup_commands(self, binary: Path, record: NodeRecord, genesis: str) -> list[list[str]]:
        """Returns commands to run in order before the client's first start, and again whenever its chain is missing.
        The first command creates the chain's first block from the genesis file at the path `genesis`. All commands exit
        on their own."""
        ...

    def commands_before_start(self, binary: Binary, directory: Path) -> list[list[str]]:
        """Returns commands that change the node's chain before each start of its client."""
        ...

    def fill_command(self, binary: Binary, blocks: int) -> list[str]:
        """Returns the command that adds this many filler blocks after the `setup_commands`, and prints its progress.
        Only engines with `first_block` in their `genesis_fields` have one."""
        ...

    def processes(self, binary: Binary, record: NodeRecord) -> Sequence[PartSpec]:
        """Returns the processes and tasks of a running node, the client first, without its transaction manager."""
        ...

    def backup_rules(self, consensus: str) -> BackupRules:
        """Returns the rules for copying the files of a stopped node, for backups and for moving it."""
        ...

    def chain_height(self, directory: Path) -> int:
        """Returns the height of the shared chain in that node directory, as a number for comparison only. 0 if there is
        no chain."""
        ...

    def files_for_restored_node(self, directory: Path, *, alone: bool) -> Mapping[Path, bytes]:
        """Returns secret files to add to a restored node, which prevent it from signing the same height twice. The
        node's shared chain is in `directory`. `alone` means that the other nodes have continued; otherwise all nodes
        are restored."""
        ...

    def exit_reason(self, line: str) -> str | None:
        """Returns the reason for the client's exit, if a line of its log has it; also for the `setup_commands`."""
        ...

    def console_command(self, binary: Path, *, script: str | None, execute: str | None, folder: Path) -> list[str]:
        """Returns the command for the client's JavaScript console on the running node. The console loads `script`
        first. With `execute`, it prints the value of that expression and exits. `loadScript` looks in `folder`."""
        ...


class ClientMonitor(Protocol):
    """Monitors the processes of one node, from their start until they end."""

    async def run(self, rpc: Rpc) -> None:
        """Monitors the client for as long as the connection is open. `Driver.connect` made the connection. If the
        connection ends while the processes run, the caller connects again and calls this method again.

        Raises:
            RpcError: the client is slow, or gone.
        """
        ...

    def update_record(self, record: NodeRecord) -> None:
        """Applies a changed record to the running client, after the node's files were written again."""
        ...


class MemberList(Protocol):
    """A list of all nodes that the clients keep themselves, as with raft. A running member must admit a new node to the
    list before the node's client can start. Optional: other consensus kinds get their peers from the node's files."""

    def needs_admission(self, record: NodeRecord) -> bool:
        """Returns whether a node must be admitted before its first start: the list begins with the other nodes."""
        ...

    async def admit(self, rpc: Rpc, enode: str, replaced: Collection[str] | None = None) -> str:
        """Makes a running member add the node with that enode URL, unless the node is a member already. Returns the
        admission, which the node needs at every start. Can be repeated safely.

        If the node takes the endpoint of another member, that member must be one of `replaced` (enode keys). None
        allows any member.

        Raises:
            NodeError: this member cannot add the node, or not now; or another member has its endpoint.
            RpcError: the member's client does not answer.
        """
        ...

    def client_arguments(self, admission: str) -> tuple[str, ...]:
        """Returns the additional arguments for the client of an admitted node."""
        ...

    def forget(self, directory: Path) -> None:
        """Deletes a stopped client's copy of the list after the members removed the node. Keeps the chain.

        Raises:
            OSError: the files cannot be deleted.
        """
        ...


@runtime_checkable
class MemberListKeeper(Protocol):
    """A driver whose client keeps a `MemberList` with some consensus kinds."""

    def member_list(self, record: NodeRecord) -> MemberList | None:
        """Returns the list of members that the node's consensus keeps; None if it keeps none."""
        ...


class Driver(Protocol):
    """Communicates with the processes of a running node."""

    async def connect(self, directory: Path, record: NodeRecord) -> Rpc:
        """Connects to the client in that node directory.

        Raises:
            RpcError: the client does not listen.
        """
        ...

    def monitor(self, directory: Path, record: NodeRecord, report: ClientEvents) -> ClientMonitor:
        """Returns a monitor for one run of the node's processes."""
        ...

    async def validators(self, rpc: Rpc, directory: Path, record: NodeRecord, *, blocks: int = 0) -> ValidatorSet:
        """Returns the validators at the client's head, and pending votes. With `blocks`, also counts who proposed and
        signed that many of the latest blocks, and finds since when each validator validates.

        Raises:
            RpcError: the client does not answer.
        """
        ...

    async def propose(
        self,
        rpc: Rpc,
        directory: Path,
        record: NodeRecord,
        candidate: str,
        keys: Mapping[str, str],
        *,
        admits: bool | None,
    ) -> None:
        """Casts this validator's vote to add (`admits=True`) or remove the validator with the address `candidate`.
        `keys` are the candidate's public keys (`PublicIdentity.further_keys`), needed only to add it. `admits=None`
        withdraws an earlier vote, if there is one. Returns once the client has accepted the vote. Can be repeated
        safely.

        Raises:
            NodeError: this node has no vote, or the change is not allowed; the message has the reason.
            RpcError: the client does not answer, or cannot vote now.
        """
        ...

    def state(self, rpc: Rpc, record: NodeRecord, genesis: Path) -> StateReader:
        """Returns a reader for the balances, code and storage of all accounts. `genesis` is the file from which the
        chain was created."""
        ...


@runtime_checkable
class ChainRecoverer(Protocol):
    """A driver whose chain can continue without validators that are lost. All methods raise UsageError or NodeError if
    the recovery does not fit the node's chain, or if a lost validator answers."""

    async def plan_recovery(
        self, rpc: Rpc, directory: Path, record: NodeRecord, without: Sequence[str], members: Mapping[str, str]
    ) -> Recovery:
        """Returns the plan to continue without these validators, given by node or by account."""
        ...

    async def sign_recovery(self, rpc: Rpc, directory: Path, record: NodeRecord, recovery: Recovery) -> dict[str, Any]:
        """Returns the node's `signature`, and `may_lose_block` if the lost validators may have decided one more."""
        ...

    async def accept_recovery(self, rpc: Rpc | None, directory: Path, record: NodeRecord, recovery: Recovery) -> bool:
        """Stores a signed plan for the node's next start. Returns False if the node has it already."""
        ...


@dataclass(frozen=True)
class ChainComparison:
    """A node's chain compared with its peers'. Heights are those of consensus. Silent peers are left out."""

    height: int
    """The node's own height."""
    same: dict[str, int] = field(default_factory=dict)
    """The height up to which a peer has the same chain, by name."""
    different: dict[str, int] = field(default_factory=dict)
    """A height at which a peer has another block, by name."""


@runtime_checkable
class ChainComparer(Protocol):
    """A driver whose nodes show their chains to their peers."""

    async def compare_chains(self, directory: Path, record: NodeRecord) -> ChainComparison:
        """Compares the node's chain with its peers'. Raises RpcError if the node's own client does not answer."""
        ...


@runtime_checkable
class VoteResumer(Protocol):
    """A driver whose validators can halt the chain rather than risk a second vote (`ConsensusStatus.halted`)."""

    async def resume_voting(self, directory: Path, record: NodeRecord, *, force: bool, dry_run: bool) -> int | None:
        """Allows the validator to vote after its next start. Returns the first height at which it votes; None if it
        does not halt the chain. `force` skips the checks, and `dry_run` changes nothing.

        Raises:
            NodeError: a validator does not answer, or a node is ahead.
        """
        ...


@dataclass(frozen=True)
class NetworkContract:
    """A contract with which the validators govern the network."""

    name: str
    address: str
    """In lower case."""
    abi: Sequence[Mapping[str, Any]]
    describe: Callable[[Decoded], str | None]
    """Returns the meaning of one of its calls or events in words; None for a call that only reads."""


@runtime_checkable
class ChainCopier(Protocol):
    """An engine whose new nodes can start from a copy of another node's public chain."""

    def copyable_height(self, directory: Path) -> int:
        """Returns the height of the chain in a node's directory or in a copy; 0 if there is none to copy."""
        ...

    def copy_chain(self, source: Tree, target: Path, copied: Callable[[int], None], *, move: bool = False) -> None:
        """Copies the public chain, without keys and private data. The source's node may run, unless its files are to
        `move`. `copied` receives the size of each file.

        Raises:
            NodeError: the source changes too fast, or has a link that is not followed.
            OSError: a file cannot be read or written.
        """
        ...


@runtime_checkable
class RulesKeeper(Protocol):
    """A driver whose network has rules that change by vote: account permissions, and parameters."""

    async def rules(self, rpc: Rpc, directory: Path, record: NodeRecord) -> RulesState:
        """Returns the rules at the client's latest block."""
        ...

    async def chain_rules(self, client: Client, chain_id: int) -> RulesState:
        """Like `rules`, for any client of JSON-RPC. The fields that describe the answering node are empty."""
        ...

    def contracts(self, chain_id: int) -> list[NetworkContract]:
        """Returns the contracts that hold the validators and the rules."""
        ...

    async def fork_support(self, rpc: Rpc, directory: Path, record: NodeRecord) -> list[ForkSupport]:
        """Returns whether this node, and each of its peers that answers, can follow the next fork."""
        ...

    async def change_rules(
        self, rpc: Rpc, directory: Path, record: NodeRecord, action: str, arguments: Sequence[Any]
    ) -> int:
        """Sends a transaction with the node's account, and returns the number of its block. The actions are `deploy`,
        `vote` (name, value), `voteToEnable` (admins, accounts), `grant` and `revoke` (accounts, names of roles), and
        `touch`, which changes nothing and only causes a block.

        Raises:
            NodeError: the node may not do this, or the transaction failed.
        """
        ...


class Installer(Protocol):
    """Installs the client's binary: finds it, builds it, or copies it from an image."""

    build_room: int | None
    """Disk space that a build needs, in bytes; None if nothing is built."""

    def findings(self) -> list[Finding]:
        """Checks whether this machine can install the client. Returns one or more findings, each with advice. Changes
        nothing."""
        ...

    def find(
        self, version: str, *, override: Path | None = None, image: str | None = None, alone: bool = False
    ) -> Binary | None:
        """Returns the verified binary if it is installed: `override`, or else the binary that was built, or copied from
        that image. `alone` finds the client even if its helper programs are missing.

        Raises:
            EngineError: `override` is missing, not executable, or another program or version.
        """
        ...

    def version_of(self, binary: Path) -> str:
        """Returns the version of a client binary that the user selected.

        Raises:
            EngineError: the binary is missing, not executable, or another program.
        """
        ...

    def source_image(self, version: str, named: str | None) -> str | None:
        """Returns the image from which the binary is copied if the user selects no binary. `named` is the spec's image.
        None if the binary is built instead."""
        ...

    def install(
        self, version: str, *, override: Path | None = None, image: str | None = None, progress: Progress
    ) -> Binary:
        """Returns the same as `find`, but builds the binary or copies it from the image if it is missing.

        Raises:
            EngineError: the binary is not available on this machine; the hint says what is missing.
        """
        ...


# The list of engines. Each engine is a package with the modules `engine`, `driver` and `install`, and no code outside
# the package depends on a particular engine.
#
# The modules are imported when they are needed: `engine` imports quickly and does no I/O, `driver` and `install` import
# more.


def engine_of(network: NetworkSpec | NodeRecord) -> Engine:
    """Returns the engine of a network's nodes, which makes and runs them."""
    engine: Engine = engine_module(engine_package(network.engine.kind, network.consensus.kind), "engine").ENGINE
    return engine


def driver_of(kind: str, consensus: str | None = None) -> Driver:
    """Returns the driver for nodes of that kind; `consensus` as for `engine_profile`."""
    driver: Driver = engine_module(engine_package(kind, consensus), "driver").DRIVER
    return driver


def installer_of(kind: str, consensus: str | None = None) -> Installer:
    """Returns the installer for the programs of that kind; `consensus` as for `engine_profile`."""
    installer: Installer = engine_module(engine_package(kind, consensus), "install").INSTALLER
    return installer


# Reports of a driver about a running client.


@dataclass(frozen=True)
class ConsensusStatus:
    """A node's part in consensus, as its client reports it at the head of its chain."""

    validates: bool
    """Whether the node is a validator, for any reason."""
    validators: int
    """Number of validators."""
    members: int | None = None
    """Number of members, if consensus has a `MemberList`."""
    trouble: str | None = None
    """Reason why the node cannot stay in sync although its client runs, if consensus knows it."""
    fetches: bool = False
    """Whether the node is fetching blocks from its peers, so that its head may not move for a while."""
    halted: bool = False
    """Whether blocks cannot continue until the operator acts; `trouble` has the reason and the remedy."""
    removed: bool = False
    """Whether the members permanently removed the node."""
    is_voted_on: bool = False
    """Whether there are votes to make the node a validator, so that it must be ready to take part at once."""


class ClientEvents(Protocol):
    """Receives the events of a running client from a driver, and gives the driver information about the node. The node
    program derives the node's state from these events."""

    @property
    def expected_peers(self) -> int:
        """Number of peers that the node should be connected to."""
        ...

    @property
    def head(self) -> str | None:
        """Hash of the newest known block."""
        ...

    @property
    def is_stalled(self) -> bool:
        """Whether there was no new block for too long."""
        ...

    def on_first_head(self, number: int, block_hash: str) -> None:
        """Reports the client's newest block at the first query."""
        ...

    def on_head(self, number: int, block_hash: str) -> None:
        """Reports a new head."""
        ...

    def on_peers(self, count: int) -> None:
        """Reports the client's current number of peers."""
        ...

    def on_account_unlocked(self) -> None:
        """Reports that the client can sign for its account, for clients whose account must be unlocked."""
        ...

    def on_consensus_status(self, status: ConsensusStatus) -> None:
        """Reports the node's current part in consensus."""
        ...

    def on_seats(self, seats: dict[str, str]) -> None:
        """Reports the chain's validators at `head`; see `ChainReading.seats`."""
        ...

    def on_expelled(self, ordinals: Collection[int]) -> None:
        """Reports all members that the node must refuse, as the validators have shut them out."""
        ...

    def on_voting_peers(self, names: Collection[str]) -> None:
        """Reports the nodes that the client exchanges consensus messages with."""
        ...

    def on_problems(self, source: str, problems: Iterable[Problem]) -> None:
        """Replaces the problems of one source. They end with the client."""
        ...

    def on_no_answer(self) -> None:
        """Reports that the client does not answer, although it may answer later."""
        ...

    def refuse(self, reason: str) -> None:
        """Reports that the client cannot do the node's work. The node program then stops the processes and shows the
        reason."""
        ...

    def log(self, level: str, text: str) -> None:
        """Writes a line to the node's log."""
        ...

    def publish(self, name: str, value: Any) -> None:
        """Sets a value for the node's status and metrics (`NodeStatus.figures`)."""
        ...

    def pause_stall_check(self) -> AbstractContextManager[None]:
        """Pauses the stall check while the driver makes the client look at other branches, as the head then moves
        without progress."""
        ...

    async def wait_for_peers(self, count: int) -> None:
        """Waits until the client is connected to that many peers."""
        ...

    async def wait_for_head(self, timeout: float) -> None:
        """Waits for the next head, for at most `timeout` seconds."""
        ...


# The state of all accounts after a block, which drivers return in parts. Pure.


@dataclass(frozen=True)
class StateStart:
    """A block whose state is going to be read."""

    block: int
    block_hash: str
    state_root: str
    position: str
    """Position for the first call of `read`. Only the driver interprets it."""

    def to_json(self) -> dict[str, Any]:
        return asdict(self)


@dataclass(frozen=True)
class StatePart:
    """Some accounts and storage slots, in order."""

    rows: tuple[Mapping[str, Any], ...]
    """Rows in the format of `state_file`."""
    position: str | None
    """Position of the next part; None after the last part."""

    def to_json(self) -> dict[str, Any]:
        return asdict(self)


class StateReader(Protocol):
    """Reads the state of a running node."""

    async def begin(self, number: int | None, accounts: Sequence[str] = ()) -> StateStart | None:
        """Returns the start position for a block, or for the client's newest block; None if the client does not have
        that block yet. `accounts` are addresses that the client may know only by their hashes.

        Raises:
            RpcError: the client does not answer.
        """
        ...

    async def read(self, position: str) -> StatePart:
        """Returns the accounts and slots from a position on: as many as can be read in about a second, or fit into a
        megabyte.

        Raises:
            RpcError: the client does not answer, or no longer has that state.
        """
        ...


# Validators and the votes that change them, in a form common to all consensus kinds. Pure.
#
# Validators are identified by the address that their consensus kind uses (`Consensus.validator_address`), in lower
# case.


@dataclass(frozen=True)
class Validator:
    """A current validator."""

    address: str
    since: int | None = None
    """Block in which it became a validator, 0 for the first block; None if finding it would take long."""
    proposed: int = 0
    """Number of the latest blocks (`ValidatorSet.blocks`) that it proposed."""
    signed: int | None = None
    """Number of the latest blocks that it signed; None if blocks have only their proposer's signature."""
    key: str | None = None
    """The key that signs its blocks, in hex, if it has one besides its address."""


@dataclass(frozen=True)
class Vote:
    """A vote that has not led to a change yet."""

    voter: str
    candidate: str
    admits: bool
    """Whether the vote is to add the candidate as a validator, or to remove it."""
    key: str | None = None
    """The key that the candidate is to have (`Validator.key`). For a validator, the vote is to change its key."""


@dataclass(frozen=True)
class ValidatorSet:
    """Validators and votes at the head of one node's client."""

    block: int
    validators: tuple[Validator, ...]
    votes: tuple[Vote, ...]
    """Votes in the chain, and votes that this node is going to cast."""
    needed: int
    """Number of votes that a change needs now."""
    blocks: int = 0
    """Number of latest blocks that were checked for proposers and signatures."""
    key_name: str | None = None
    """The name of `Validator.key` in `PublicIdentity.further_keys`."""

    @property
    def addresses(self) -> frozenset[str]:
        return frozenset(one.address for one in self.validators)

    def key_of(self, address: str) -> str | None:
        """Returns a validator's key; None if it has none, or is no validator."""
        return next((one.key for one in self.validators if one.address == address), None)

    def voters_for(self, candidate: str, *, admits: bool, key: str | None = None) -> frozenset[str]:
        """Returns the validators that have voted for this change; with `key`, not those that name another key."""
        return frozenset(
            vote.voter
            for vote in self.votes
            if (vote.candidate, vote.admits) == (candidate, admits) and (not key or vote.key in (None, key))
        )

    def to_json(self) -> dict[str, Any]:
        """Puts the keys into a field of their own, as earlier releases refuse unknown fields in the lists."""
        value = asdict(self)
        keys = {name: [each.pop("key") for each in value[name]] for name in ("validators", "votes")}
        return value | {"keys": {"name": name, **keys}} if (name := value.pop("key_name")) else value

    @classmethod
    def from_json(cls, value: Mapping[str, Any]) -> ValidatorSet:
        """Reads the output of `to_json`.

        Raises:
            KeyError, TypeError: `value` is something else.
        """
        keys = dict(value.get("keys") or {})

        def with_keys(name: str) -> Iterable[tuple[Any, Any]]:
            return zip(value[name], keys.get(name) or repeat(None), strict=False)

        return cls(
            block=int(value["block"]),
            validators=tuple(Validator(**each, key=key) for each, key in with_keys("validators")),
            votes=tuple(Vote(**each, key=key) for each, key in with_keys("votes")),
            needed=int(value["needed"]),
            blocks=int(value["blocks"]),
            key_name=keys.get("name"),
        )
