"""Facts about a client (`EngineProfile`): versions, ports, flags, genesis; and the list of engines.

An engine is a client that implements a node. Each package in `PACKAGES` has the modules `engine` (facts and node
files), `driver` (watches the running client) and `install` (provides the client's binary); their interfaces are in
`engines.base`. A package that brings a new consensus kind also has the module `consensus`. No code outside an engine's
package depends on a single engine.

The modules are imported on first use: `engine` is quick to import and does no I/O with other programs, unlike `driver`
and `install`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    from quorumkit.model.node_keys import ExtraKeys, PublicIdentity


PACKAGES: dict[str, tuple[str, ...]] = {
    "geth": ("quorumkit.engines.bft", "quorumkit.engines.clique"),
    "goquorum": ("quorumkit.engines.goquorum",),
}
"""Packages by engine kind; the default kind and each kind's default package come first. Each package is for other
consensus kinds, and has the modules `engine`, `driver` and `install`."""


def kinds() -> tuple[str, ...]:
    """The engine kinds, the default first."""
    return tuple(PACKAGES)


def engine_profiles(kind: str) -> tuple[EngineProfile, ...]:
    """The profiles of an engine kind, one for each of its packages, the default first."""
    return tuple(engine_module(package, "engine").ENGINE for package in PACKAGES[kind])


def all_engine_profiles() -> tuple[EngineProfile, ...]:
    """The profiles of all engines, the default first."""
    return tuple(profile for kind in kinds() for profile in engine_profiles(kind))


def consensus_kinds() -> tuple[str, ...]:
    """The consensus kinds that at least one engine supports, the default first."""
    return tuple(dict.fromkeys(kind for profile in all_engine_profiles() for kind in profile.consensus))


def engine_profile(kind: str, consensus: str | None = None) -> EngineProfile:
    """The profile of an engine kind with a consensus kind. Without a consensus kind, or with one that the engine does
    not support, returns the default profile; the spec has checked the combination."""
    profile: EngineProfile = engine_module(engine_package(kind, consensus), "engine").ENGINE
    return profile


def named_ports() -> Mapping[str, NamedPort]:
    """The named ports of all engines, by name. Ports for peers and for JSON-RPC are not included."""
    return _ports_of(all_engine_profiles())


@cache
def _ports_of(profiles: tuple[EngineProfile, ...]) -> Mapping[str, NamedPort]:
    return {
        name: port for profile in profiles for kind in profile.consensus for name, port in profile.ports(kind).items()
    }


def engine_package(kind: str, consensus: str | None) -> str:
    packages = PACKAGES[kind]
    if consensus is None or len(packages) == 1:
        return packages[0]
    return next(
        (package for package in packages if consensus in engine_module(package, "engine").ENGINE.consensus), packages[0]
    )


def consensus_package(consensus: str) -> str:
    """The first package that supports a consensus kind. Its module `consensus` has the kind's rules."""
    packages = (package for packages in PACKAGES.values() for package in packages)
    return next(package for package in packages if consensus in engine_module(package, "engine").ENGINE.consensus)


def engine_module(package: str, name: str) -> Any:
    return import_module(f"{package}.{name}")


# Types that each engine implements or returns.


@dataclass(frozen=True)
class BuiltInContract:
    """A contract that an engine adds to every genesis."""

    about: str
    """Name of the contract in messages."""
    code: str
    """Runtime code in lower-case 0x-hex."""


@dataclass(frozen=True)
class NamedPort:
    """A port that every node has, on the same host as its peer-to-peer port."""

    number: int
    """The port of a node with its own address: in a container or a pod."""
    block: range
    """The range from which nodes that share an address get their ports."""
    about: str
    """Purpose of the port, as in the help of the option `--NAME-port`."""
    enode_field: str | None = None
    """Name of the port's field in an enode URL, if the other nodes learn the port from there."""


@dataclass(frozen=True)
class PrivateTransactions:
    """A client's support for private transactions."""

    managers: tuple[str, ...]
    """The kinds of transaction managers that can run next to the client."""
    states: tuple[str, ...]
    """The values of `engine.state` with which private transactions work."""
    takes_late_payloads: bool = False
    """Whether the client still runs private transactions whose payloads arrive after their blocks."""
    always_for: bool = False
    """Whether the client can add parties to every private contract."""
    party_changes: bool = False
    """Whether the client lists its private contracts, and lets their parties add, remove and replace parties."""
    rpc_server: bool = False
    """Whether Quorumkit's JSON-RPC server runs the private transactions. It has private URLs, and the settings
    `auto_approve` and `callback_hosts`."""


@dataclass(frozen=True)
class GenesisContent:
    """Content of the first block, independent of the client that reads it."""

    chain_id: int
    gas_limit: int
    free_gas: bool
    """Whether transactions never need to pay for gas."""
    base_fee: int
    """Wei per gas in the first block (EIP-1559)."""
    fork_times: Mapping[str, int]
    """Activation times of forks in seconds since 1970, by the fork's name; without the forks that are active from the
    start."""
    balances: Mapping[str, int]
    """Balances in wei, by lower-case account."""
    contracts: Mapping[str, Mapping[str, Any]]
    """`nonce`, `code` and `storage` of accounts that have more than a balance, by lower-case account, in the format of
    geth's genesis."""
    validators: tuple[PublicIdentity, ...]
    """The validators, by ordinal."""
    consensus_fields: Mapping[str, Any]
    """Fields that the consensus kind decides (`Consensus.genesis_fields`)."""
    fork: str | None = None
    """The newest fork that is active from the start; None for the engine's default."""


class EngineProfile(Protocol):
    """Facts about a client that the spec, the network plan and the node records depend on, and the client's genesis
    format. All methods are pure."""

    kind: str
    default_version: str
    first_version: str | None
    """The first client version that supports these consensus kinds; None if all do."""
    last_version: str | None
    """The last client version that supports them; None if newer ones do."""
    consensus: tuple[str, ...]
    """The supported consensus kinds, the default first."""
    gas_is_always_free: bool
    """Whether gas is free regardless of the spec."""
    further_keys: ExtraKeys | None
    """Keys that the client needs in addition to the nodekey, the account and the transaction manager's key."""
    max_validators: int | None
    """Maximum number of validators; None if only the spec limits them."""
    genesis_fields: tuple[str, ...]
    """Fields of the spec's `genesis` that only some engines support, and this engine does."""
    timed_forks: tuple[str, ...]
    """Names of the forks whose activation time can be configured."""
    spec_defaults: Mapping[str, Mapping[str, Any]]
    """This engine's own defaults of spec fields, by section and field."""
    states: tuple[str, ...]
    """The supported values of `engine.state`."""
    can_lock_accounts: bool
    """Whether a node can run with its account locked, so that nobody can sign with it."""
    private_transactions: PrivateTransactions | None
    """The client's support for private transactions; None if it has none. They are on by default if `spec_defaults` has
    a transaction manager."""
    comes_in_image: bool
    """Whether the default client binary is taken from an image; otherwise it is built from source."""
    keeps_when_all_disks_are_full: bool
    """Whether transactions that the client accepts while the disks of all nodes are full are still mined once there is
    space."""
    api_modules: tuple[str, ...]
    """API modules of the client (geth's rpc.API namespaces); read-only modules first."""
    reserved_flags: str
    """Client flags that Quorumkit sets itself, or that would undo its settings: a regular expression, without the
    dashes."""
    spec_field_of_flag: Mapping[str, str]
    """The spec field to use in place of a reserved flag, by flag or by flag family (the part before the dot)."""
    package: str
    """Package URL (purl specification) without a version, for bills of materials."""
    program: str
    """File name of the client's program, which is on PATH in the node image."""
    chain: Path
    """Directory of the client's chain data."""
    ipc: Path
    """JSON-RPC unix socket for the node's owner: for the console and for programs that attach to the client."""
    client_ipc: Path
    """The client's own JSON-RPC unix socket, for the node program only. It may be the same as `ipc`."""
    console_failure: str
    """The line that the console prints if the code that `console_command` runs fails; its exit code is 0 even then."""

    def ports(self, consensus: str) -> Mapping[str, NamedPort]:
        """Ports that a node needs with that consensus kind in addition to its ports for peers and for JSON-RPC, by
        name. A name has the same meaning with all engines."""
        ...

    def evm_version(self, *, free_gas: bool) -> str | None:
        """The newest EVM version of the engine's chains, as compilers name it; None if the compilers' default works."""
        ...

    def genesis(self, content: GenesisContent) -> dict[str, Any]:
        """The genesis in this client's format."""
        ...

    def built_in_contracts(self) -> Mapping[str, BuiltInContract]:
        """The contracts that the client or its consensus adds to every genesis, by lower-case address."""
        ...
