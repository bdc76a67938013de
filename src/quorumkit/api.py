"""Python API: starts networks from scripts, notebooks and tests. See docs/how-to/test-your-application.md.

Every call blocks. The work runs in a thread of its own, so that calls also work where an event loop runs already.
"""

from __future__ import annotations

import asyncio
import os
import secrets
import subprocess
import tempfile
import threading
import warnings
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any, Literal, Self, TypeVar

from quorumkit.errors import QuorumkitError, UsageError, WaitTimeoutError
from quorumkit.ethereum.mnemonics import WELL_KNOWN, checked_mnemonic
from quorumkit.model.advice import add_directory
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_status import NodeStatus, State
from quorumkit.node.owner import write_owner
from quorumkit.operations.applications.connect import connection_to, private_path
from quorumkit.operations.applications.developer_accounts import (
    AccountOptions,
    add_developer_accounts,
    developer_accounts,
)
from quorumkit.operations.governance.validators import load_seats
from quorumkit.operations.lifecycle.down import destroy_network
from quorumkit.operations.lifecycle.nodes import change_nodes
from quorumkit.operations.lifecycle.requested_spec import requested_spec
from quorumkit.operations.lifecycle.up import start_network as start_nodes
from quorumkit.operations.network import load_network
from quorumkit.operations.privacy.private import PartyChange, add_party, remove_party
from quorumkit.operations.waiting import SYNC_TIMEOUT
from quorumkit.platforms.nodes import OpenNetwork, open_nodes
from quorumkit.util.files import PRIVATE_DIRECTORY_MODE, remove_tree
from quorumkit.util.reporting import silent

_T = TypeVar("_T")
_VALIDATORS = 4
"""The fewest of which one may fail."""


@dataclass(frozen=True)
class Account:
    """Account that has ether."""

    address: str
    """With the capital letters of its checksum."""
    key: str = field(repr=False)
    """Private key: 0x and 64 digits."""


class Node:
    """Node of a network."""

    name: str
    """Such as `node1`."""
    role: Literal["validator", "observer"]

    def __init__(self, network: Network, status: NodeStatus) -> None:
        self.name = status.name
        self.role = "validator" if status.role == "validator" else "observer"
        self._network = network

    def __repr__(self) -> str:
        return f"<{self.role} {self.name} at {self.rpc_url}>"

    @property
    def rpc_url(self) -> str:
        """URL of JSON-RPC over HTTP."""
        return self._network._status_of(self.name).rpc_url

    @property
    def ws_url(self) -> str | None:
        """URL of JSON-RPC over WebSocket; None if the node serves none."""
        status = self._network._status_of(self.name)
        return connection_to(self._network._spec, status.rpc_url, ordinal=status.ordinal).ws_url

    @property
    def account(self) -> str:
        """Address of the account that the node signs with (`eth_sendTransaction`), with the capital letters of its
        checksum."""
        return self._network._status_of(self.name).account

    @property
    def tm_key(self) -> str | None:
        """Public key of the node's transaction manager, for `privateFor`; None without private transactions."""
        return self._network._status_of(self.name).tm_key

    @property
    def state(self) -> State:
        """State of the node now, as `quorumkit status` shows it: `running`, `stopped` and others."""
        self._network._look()
        return self._network._status_of(self.name).state

    def private_url(self, parties: Iterable[Node | str] | Node | str) -> str:
        """Returns the URL of JSON-RPC where every transaction is private to this node and `parties`, which are nodes or
        their names. The URL has a chain id of its own.

        Raises:
            UsageError: the network has no private URLs.
        """
        names = [_name_of(party) for party in ([parties] if isinstance(parties, Node | str) else parties)]
        return self.rpc_url.rstrip("/") + private_path(self._network._spec, names or [self.name])

    def logs(self, lines: int = 100) -> str:
        """Returns the last lines of the node's log.

        Raises:
            NotRunningError: the node has never run.
        """
        command = _in_thread(
            self._network.path, partial(self._network._open.logs, [self.name], follow=False, lines=lines)
        )
        return subprocess.run(
            command.arguments,
            cwd=command.directory,
            env=os.environ | command.environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            encoding="utf-8",
            errors="replace",
            check=False,
        ).stdout

    def stop(self) -> None:
        """Stops the node and waits until its processes have ended.

        Raises:
            NotRunningError: the network does not run.
        """
        self._network._change("stop", self.name)

    def start(self) -> None:
        """Starts the node and waits until it follows the chain, or, if too few validators run for new blocks, until it
        answers.

        Raises:
            NotRunningError: the network does not run.
            WaitTimeoutError: the node does not get there within three minutes.
        """
        self._network._change("start", self.name)


class Network:
    """Network in a directory, from `start_network` or `open_network`. Closes itself at the end of a `with` block."""

    path: Path
    """The network's directory, for commands such as `quorumkit logs`."""
    chain_id: int
    nodes: Sequence[Node]
    """All nodes: validators first, then observers."""
    accounts: Sequence[Account]
    """Accounts that have ether from the first block on."""

    def __init__(self, network: OpenNetwork, *, ours: bool, temporary: bool) -> None:
        self.path, self.chain_id = network.directory.path, network.spec.chain_id
        self.nodes, self.accounts = (), ()
        self._open, self._directory, self._spec = network, network.directory, network.spec
        self._ours, self._temporary = ours, temporary
        self._statuses: dict[str, NodeStatus] = {}
        self._stopped: set[str] = set()

    def __repr__(self) -> str:
        return f"<network of {len(self.nodes)} nodes in {self.path}>"

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def start(self, *, timeout: float | None = None) -> None:
        """Starts all nodes that do not run, and waits until they are connected and blocks come. `timeout` is in
        seconds.

        Raises:
            NodeError: a node cannot run.
            WaitTimeoutError: the network was not complete in time.
        """
        if self._ours:
            write_owner(self._directory.state, temporary=self.path if self._temporary else None)
        work = partial(start_nodes, self._open, silent, timeout=timeout, notify=warnings.warn)
        started = _in_thread(self.path, work, stop=self._stop)
        self._update(started.statuses)
        self._stopped.clear()

    def add_party(self, node: Node | str, *contracts: str) -> None:
        """Adds a node to the parties of the private contracts at these addresses, with the approval of all parties.
        Returns when the node has the contracts.

        Raises:
            QuorumkitError: the change is not possible, for example because a party does not run.
        """
        _require_approval(_run(self.path, add_party(self._open, _name_of(node), contracts, silent)))

    def remove_party(self, node: Node | str, *contracts: str) -> None:
        """Removes a node from the parties of the private contracts at these addresses. The node keeps their present
        state. Raises like `add_party`."""
        _require_approval(_run(self.path, remove_party(self._open, _name_of(node), contracts, silent)))

    def _restart_stopped(self) -> None:
        """Starts the nodes that this object stopped, if there are any."""
        if self._stopped:
            self.start()

    def stop(self) -> None:
        """Stops all nodes. Keys and chain stay, so that `start` goes on from there."""
        self._stopped.update(self._statuses)
        self._stop()

    def close(self) -> None:
        """Stops the network if it did not run before this process opened it, and removes a temporary directory. May be
        called twice."""
        if self._temporary and self.path.exists():
            _run(self.path, destroy_network(self._open, silent))
        elif self._ours and not self._temporary:
            self._stop()

    def _stop(self) -> None:
        _run(self.path, self._open.platform.stop(None, silent))

    def _change(self, change: Literal["stop", "start"], name: str) -> None:
        async def work() -> None:
            await change_nodes(change, self._open, [name])
            if change == "start" and not await self._wait_until_following(name):
                raise WaitTimeoutError(
                    f"{name}: not in sync with the others after {SYNC_TIMEOUT:g} s",
                    hint=f"see `quorumkit logs {name}`",
                )

        self._stopped.add(name)
        _run(self.path, work())
        if change == "start":
            self._stopped.discard(name)

    async def _wait_until_following(self, name: str) -> bool:
        """Waits until the node does all that it can: without a quorum there are no blocks to follow."""

        def has_started(statuses: Sequence[NodeStatus]) -> bool:
            return any(status.name == name and status.started for status in statuses)

        def follows(statuses: Sequence[NodeStatus]) -> bool:
            up = [status.name for status in statuses if status.started]
            is_ready = any(status.name == name and status.ready for status in statuses)
            return is_ready or not seats.starting(up).makes_blocks

        if not await self._open.until(has_started, timeout=SYNC_TIMEOUT):
            return False
        seats = await load_seats(self._open)
        return await self._open.until(follows, timeout=SYNC_TIMEOUT)

    def _look(self) -> None:
        self._update(_run(self.path, self._open.status()))

    def _update(self, statuses: Sequence[NodeStatus]) -> None:
        self._statuses = {status.name: status for status in statuses}
        if [node.name for node in self.nodes] != list(self._statuses):
            self.nodes = tuple(Node(self, status) for status in statuses)
            found = developer_accounts(self._directory)
            self.accounts = tuple(Account(account.address, account.private_key) for account in found)

    def _status_of(self, name: str) -> NodeStatus:
        return self._statuses[name]


def start_network(
    path: str | os.PathLike[str] | None = None,
    *,
    nodes: int | None = None,
    observers: int | None = None,
    engine: Literal["geth", "goquorum"] | None = None,
    consensus: Literal["bft", "clique", "qbft", "ibft", "raft"] | None = None,
    period: int | None = None,
    blocks_on_demand: bool = False,
    private: bool = False,
    chain_id: int | None = None,
    accounts: int | None = None,
    mnemonic: str | None = None,
    settings: Mapping[str, Any] | None = None,
    timeout: float | None = None,
) -> Network:
    """Starts a network, and makes it first if there is none. Returns when all nodes are connected and blocks come.

    Args:
        path: Directory of the network, which stays. Without it the network is temporary.
        nodes: Number of validators. Default: 4, of which one may fail.
        observers: Number of nodes that only follow. Default: 0.
        engine: `geth` or `goquorum`. Default: `geth`.
        consensus: `bft` or `clique` with geth; `qbft`, `ibft` or `raft` with goquorum. Default: the first of them.
        period: Seconds between blocks. Default: 1.
        blocks_on_demand: Make a block as soon as there is a transaction, and no empty blocks. Only with `bft`. Block
            times run ahead of the clock when there is more than one block a second, unless `period` is given.
        private: Support private transactions. `goquorum` always does. Not with `clique` on `geth`.
        chain_id: Default: 1337.
        accounts: Number of accounts that have ether. Default: 10.
        mnemonic: Words that the accounts' keys are derived from. Default: the words of anvil and Hardhat if the network
            is temporary, otherwise new ones.
        settings: Further fields of `quorumkit.yaml`, such as `{"genesis.gas_limit": 50_000_000}`.
        timeout: Seconds to wait for the nodes.

    Raises:
        UsageError: an argument is wrong, or the network at `path` is another one.
        EngineError: the client could not be found or built.
        NodeError: a node cannot run.
        WaitTimeoutError: the network was not complete in time.
    """
    fields = {
        "nodes.validators": nodes,
        "nodes.observers": observers,
        "engine.kind": engine,
        "consensus.kind": consensus,
        "consensus.period": period,
        "chain_id": chain_id,
        "transaction_manager": {} if private else None,
        **(settings or {}),
    }
    if blocks_on_demand:
        fields |= {"consensus.empty_blocks": False, "consensus.period": period or 0}
    temporary = path is None
    if path is None:
        path = Path(tempfile.gettempdir()) / f"quorumkit-{secrets.token_hex(6)}"
        fields |= {"runtime": "process", "identities": "generated"}
        mnemonic = mnemonic or (None if accounts == 0 else WELL_KNOWN)
    directory = NetworkDirectory(Path(path).expanduser())
    if nodes is None and not directory.exists():
        fields["nodes.validators"] = _VALIDATORS
    spec = requested_spec(directory, fields)
    if temporary:
        # Building the client may take minutes, and a directory would stay if this process were killed meanwhile.
        _in_thread(directory.path, partial(open_nodes(directory, spec).platform.install, silent))
    with _temporary(directory.path) if temporary else nullcontext():
        spec = add_developer_accounts(directory, spec, AccountOptions(accounts, None, _checked(mnemonic)))
        opened = open_nodes(directory, spec)
        network = Network(opened, ours=not _run(opened.directory.path, opened.is_running()), temporary=temporary)
        try:
            network.start(timeout=timeout)
        except BaseException:
            network.close()
            raise
    return network


def open_network(path: str | os.PathLike[str]) -> Network:
    """Opens the network in a directory, whether it runs or not.

    Raises:
        NotANetworkError: there is no network.
    """
    directory = NetworkDirectory(Path(path).expanduser())
    opened = _in_thread(directory.path, partial(load_network, directory))
    network = Network(opened, ours=not _run(opened.directory.path, opened.is_running()), temporary=False)
    network._look()
    return network


@contextmanager
def _temporary(path: Path) -> Iterator[None]:
    """Makes a directory. Removes it if the block fails, or if this process is killed before a node program runs that
    does so (node/owner.py)."""
    script = 'read -r line || { sleep 10; while [ -e "$1/.state/control.sock" ]; do sleep 1; done; rm -rf -- "$1"; }'
    guard = subprocess.Popen(
        ["sh", "-c", script, "sh", str(path)],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
    try:
        path.mkdir(mode=PRIVATE_DIRECTORY_MODE)
        yield
    except BaseException:
        remove_tree(path)
        raise
    finally:
        guard.communicate(b"\n")


def _require_approval(changes: Sequence[PartyChange]) -> None:
    for change in changes:
        if change.missing:
            raise QuorumkitError(
                f"the change of parties lacks the approval of {', '.join(map(str, change.missing))}",
                hint=f"their operators run `{change.approval.removeprefix('quorumkit ')}`",
            )


def _name_of(node: Node | str) -> str:
    return node if isinstance(node, str) else node.name


def _checked(mnemonic: str | None) -> str | None:
    try:
        return mnemonic and checked_mnemonic(mnemonic)
    except ValueError as error:
        raise UsageError(f"mnemonic: {error}") from None


def _run(path: Path, work: Coroutine[Any, Any, _T]) -> _T:
    return _in_thread(path, partial(asyncio.run, work))


def _in_thread(path: Path, work: Callable[[], _T], *, stop: Callable[[], None] | None = None) -> _T:
    """Returns what the work returns. `stop` makes it fail, and is called if the caller is interrupted, as by Ctrl-C.
    The commands in an error get the network's directory `path`."""
    future: Future[_T] = Future()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:
            if isinstance(error, QuorumkitError):
                add_directory(error, path)
            future.set_exception(error)

    thread = threading.Thread(target=run, name="quorumkit", daemon=True)
    thread.start()
    try:
        thread.join()
    except BaseException:
        while stop and thread.is_alive():
            stop()
            thread.join(1.0)  # the work may only now come to what `stop` stops
        raise
    return future.result()
