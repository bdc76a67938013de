"""The network directory: its paths, and the network in it."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from quorumkit.errors import CorruptFileError, NewerFormatError, NotANetworkError, NotRunningError, SpecError
from quorumkit.model.advice import quoted
from quorumkit.model.genesis_state import STATE_NAME
from quorumkit.model.genesis_validators import GENESIS_VALIDATORS_NAME, read_genesis_validators
from quorumkit.model.members import NO_ACCOUNT, MemberNetwork
from quorumkit.model.network import Network, Node, node_name, node_names, own_ordinals, plan, ports_in
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.model.node_record import RECORD_NAME, NodeRecord, PeerRecord, made_with, read_record
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import (
    SPEC_NAME,
    read_spec,
)
from quorumkit.util.addresses import HttpUrl
from quorumkit.util.files import (
    close_to_others,
)
from quorumkit.util.text import read_path_variable

DEFAULT_DIRECTORY = "mynet"

FIRST_MEMORY = "  mem_limit: 1g\n"
"""The line in `compose.yaml` for the default memory limit of Quorumkit 0.1.0."""


def default_directory() -> Path:
    """Returns the network that commands use if none is named. That is the first of: `$QUORUMKIT_NETWORK`, the current
    directory if it is a network, ./mynet if it exists, the nearest network above the current directory, the current
    directory if it is a node's, ./mynet."""
    if chosen := read_path_variable("QUORUMKIT_NETWORK"):
        return chosen
    if Path(SPEC_NAME).is_file():
        return Path()
    default = Path(DEFAULT_DIRECTORY)
    if default.exists():
        return default
    return _enclosing_network() or (Path() if Path(RECORD_NAME).is_file() else default)


def only_network_below() -> Path | None:
    """Returns the network in the current directory's folders, if there is exactly one. Like `_enclosing_network`, it
    ignores other users' specs."""
    found = []
    with contextlib.suppress(OSError):
        for folder in Path().iterdir():
            with contextlib.suppress(OSError):  # a file, or a folder without a spec
                found += [folder] if (folder / SPEC_NAME).lstat().st_uid == os.geteuid() else []
    return found[0] if len(found) == 1 else None


def _enclosing_network() -> Path | None:
    """Returns the nearest network above the current directory. Ignores other users' specs, such as one in /tmp, because
    a spec can name a program to run."""
    with contextlib.suppress(OSError):
        for parent in Path.cwd().parents:
            spec = parent / SPEC_NAME
            if spec.is_file() and spec.lstat().st_uid == os.geteuid():
                return parent
    return None


@dataclass(frozen=True)
class NetworkDirectory:
    """Paths of a network directory, and the network in it."""

    path: Path

    @property
    def spec(self) -> Path:
        return self.path / SPEC_NAME

    @property
    def genesis(self) -> Path:
        return self.path / "genesis.json"

    @property
    def genesis_state(self) -> Path:
        """Further accounts of the first block, if the spec has `genesis.state_sha256`."""
        return self.path / STATE_NAME

    @property
    def compose(self) -> Path:
        return self.path / "compose.yaml"

    @property
    def nodes(self) -> Path:
        return self.path / "nodes"

    @property
    def mnemonic(self) -> Path:
        """The secret from which the developer accounts are derived, if the network has any."""
        return self.path / "mnemonic"

    @property
    def state(self) -> Path:
        """Runtime state: sockets, locks, logs. It is not needed to rebuild the network."""
        return self.path / ".state"

    @property
    def logs(self) -> Path:
        return self.state / "logs"

    @property
    def last_backup(self) -> Path:
        """A file whose time is that of the last complete backup of all the directory's nodes. It has the backup's path
        if that is on a node's own disk, and is empty otherwise."""
        return self.state / "last-backup"

    @property
    def last_check(self) -> Path:
        """The blocks that `check` has seen. A restore deletes the file, as restored nodes lack the latest."""
        return self.state / "checked.json"

    @property
    def founding_mark(self) -> Path:
        """The file in which a member's node notes that it has founded the network. Its folder is the one part of
        `state` that the node's container gets."""
        return self.state / "founded" / "genesis"

    def node(self, name: str) -> Path:
        return self.nodes / name

    def former_nodes(self, spec: NetworkSpec) -> list[Path]:
        """Directories of nodes that are no longer in the spec. Their processes may still run."""
        current = set(node_names(spec))
        return sorted(node for node in self.nodes.glob("node[0-9]*") if node.is_dir() and node.name not in current)

    def close_to_others(self) -> list[Path]:
        """Removes other users' access to the network's secrets, which `git clone` and `unzip` make readable. Returns
        the paths that were open.

        Raises:
            OSError: other users still have access to a file or directory.
        """
        if not self.exists():
            return []
        private_paths = (self.nodes, self.removed, self.state, self.mnemonic, self.path / "join-secret")
        return [path for path in private_paths if close_to_others(path)]

    def exists(self) -> bool:
        return self.spec.is_file()

    def is_made(self) -> bool:
        """Whether a command created a network here. False if the user has only written a spec."""
        return any(path.exists() for path in (self.nodes, self.state, self.genesis, self.compose))

    def read_spec(self) -> NetworkSpec:
        """Raises:
        NotANetworkError: the directory has no spec.
        """
        self.check_spec_is_not_lost()
        if not self.exists():
            problem = "no such directory" if not self.path.exists() else f"no {SPEC_NAME} in it"
            create = f"quorumkit init {quoted(self.path)} -n 5"
            hint = f"name your network's directory with `-d DIR`, or create one with `{create}`"
            raise NotANetworkError(f"{self.path}: not a network ({problem})", hint=hint)
        return read_spec(self.spec, self.made_with)

    def check_spec_is_not_lost(self) -> None:
        """Keeps the operator of an existing network from the advice to create one."""
        if (self.exists() and self.spec.stat().st_size) or not self.genesis.exists() or not self.nodes.is_dir():
            return
        kind, state = (SpecError, "empty") if self.exists() else (NotANetworkError, "missing")
        raise kind(f"{self.spec}: {state}, although the network has nodes", hint="restore it from a backup")

    def made_with(self) -> dict[str, str]:
        """The settings that the network was created with and whose defaults later releases changed: see
        `parse_spec`."""
        made = next(filter(None, map(made_with, sorted(self.nodes.glob("node[0-9]*")))), {})
        with contextlib.suppress(OSError, UnicodeDecodeError):
            if FIRST_MEMORY in self.compose.read_text(encoding="utf-8"):
                made["compose.memory"] = "1g"
        return made

    def engine_override(self, spec: NetworkSpec) -> Path | None:
        """The client binary that the spec names; None if it names none."""
        return self.path.joinpath(Path(spec.engine.binary).expanduser()) if spec.engine.binary else None

    def manager_override(self, spec: NetworkSpec) -> Path | None:
        """The transaction manager's program that the spec names; None if it names none."""
        manager = spec.transaction_manager
        return self.path.joinpath(Path(manager.binary).expanduser()) if manager and manager.binary else None

    def is_network(self, spec: NetworkSpec) -> bool:
        """Whether the nodes' identities are known here. Nodes that create their own keys must first agree on a
        genesis. A denied node may be lost for good, so its record does not count."""
        first = min(own_ordinals(spec), key=lambda ordinal: (ordinal in spec.nodes.denied, ordinal))
        return spec.identities == "generated" or (self.node(node_name(first)) / RECORD_NAME).exists()

    def load(self) -> Network:
        """Loads the network from the spec and the nodes' records.

        Raises:
            CorruptFileError: a node's record is missing or wrong.
            NotRunningError: nodes that create their own keys have not agreed on a network yet.
        """
        spec = self.read_spec()
        if not self.is_network(spec):
            raise NotRunningError(
                f"{self.path}: its nodes have not agreed on a network yet",
                hint="start it: quorumkit up",
            )
        records = [read_record(self.node(name)) for name in node_names(spec)]
        for ordinal, record in zip(own_ordinals(spec), records, strict=True):
            if record.ordinal != ordinal:
                raise CorruptFileError(
                    f"{self.node(node_name(ordinal))}: contains the node file of node{record.ordinal}"
                )
        if spec.member:
            return MemberNetwork.of(spec, records[0], self.node(records[0].name))
        return self._planned(spec, [record.node for record in records])

    @property
    def genesis_validators(self) -> Path:
        """The file that names the validators of the first block."""
        return self.path / GENESIS_VALIDATORS_NAME

    @property
    def removed(self) -> Path:
        """Directories of removed and replaced nodes, with their keys and chain."""
        return self.path / "removed"

    def _planned(self, spec: NetworkSpec, nodes: Sequence[Node]) -> Network:
        genesis_validators = (
            read_genesis_validators(self.genesis_validators, spec.nodes) if spec.identities == "generated" else None
        )
        if genesis_validators is not None and len(genesis_validators) != spec.nodes.validators:
            if spec.nodes.removed:
                raise CorruptFileError(
                    f"nodes.validators: {spec.nodes.validators}, "
                    f"but the first block has {len(genesis_validators)} validators",
                    hint=f"undo the change in {self.spec}",
                )
            genesis_validators = None
        if genesis_validators is None and any(node.identity.account == NO_ACCOUNT for node in nodes):
            # The caller only reads (`load_available`), so the genesis need not be the real one.
            genesis_validators = [
                replace(node.identity, account=f"0x{node.ordinal:040x}")
                if node.identity.account == NO_ACCOUNT
                else node.identity
                for node in nodes[: spec.nodes.validators]
            ]
        return plan(
            spec,
            [node.identity for node in nodes],
            [node.endpoints for node in nodes],
            genesis_validators=genesis_validators,
        )

    def load_available(self) -> Network:
        """Like `load`, for commands that do not write. If a node's record is missing or unreadable, uses the data in
        its peers' records; the node's account is then known only if the node is one of the `genesis_validators`.

        Raises:
            CorruptFileError: no node has a readable record.
        """
        spec = self.read_spec()
        records: dict[int, NodeRecord] = {}
        for ordinal in own_ordinals(spec):
            with contextlib.suppress(CorruptFileError, NewerFormatError, OSError):
                record = read_record(self.node(node_name(ordinal)))
                if record.ordinal == ordinal:
                    records[ordinal] = record
        if len(records) in (0, len(own_ordinals(spec))):
            return self.load()
        peers = {peer.name: peer for record in records.values() for peer in record.peers}
        witness = next(iter(records.values())).node
        genesis_validators = {
            validator.enode_key: validator
            for validator in read_genesis_validators(self.genesis_validators, spec.nodes) or ()
        }
        return self._planned(
            spec,
            [
                records[ordinal].node
                if ordinal in records
                else _from_peer_record(ordinal, peers.get(node_name(ordinal)), witness, genesis_validators)
                for ordinal in spec.nodes.ordinals
            ],
        )


def _from_peer_record(
    ordinal: int, peer: PeerRecord | None, witness: Node, genesis_validators: Mapping[str, PublicIdentity]
) -> Node:
    """Builds a node from a peer's record of it. Other settings come from the node `witness`: RPC ports are in ordinal
    order. A node that is nobody's peer, as it is denied, gets placeholders for its keys."""
    if peer is None:
        keys = dict.fromkeys(witness.identity.further_keys, f"{ordinal:064x}")
        peer, genesis_validators = PeerRecord(name=witness.name, enode=witness.enode, further_keys=keys), {}
    url, enode = HttpUrl.parse(witness.endpoints.rpc_url), peer.enode
    endpoints = replace(
        witness.endpoints,
        p2p=enode.endpoint,
        rpc_url=str(url.with_port(url.endpoint.port + ordinal - witness.ordinal)),
        ports=ports_in(enode),
    )
    identity = genesis_validators.get(enode.key) or PublicIdentity(
        enode.key, NO_ACCOUNT, further_keys=peer.further_keys
    )
    return Node(ordinal, witness.role, identity, endpoints)


def not_running(directory: NetworkDirectory, name: str | None = None) -> NotRunningError:
    """The error for a command that needs the network, or one of its nodes, to run. `name` is the name to show; by
    default the directory's path."""
    return NotRunningError(f"{name or directory.path}: not running", hint="start it: quorumkit up")


def recorded_validators(directory: NetworkDirectory) -> int | None:
    """Number of validators in the nodes' records; None if a record cannot be read."""
    nodes = [node for node in directory.nodes.glob("node*") if node.is_dir()]
    try:
        return sum(read_record(node).role == "validator" for node in nodes) or None
    except (CorruptFileError, NewerFormatError):
        return None
