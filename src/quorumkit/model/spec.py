"""The whole network spec (`NetworkSpec`), and the rules that involve several of its sections."""

from __future__ import annotations

import ipaddress
import itertools
import re
from collections.abc import Mapping
from itertools import pairwise
from typing import Annotated, Any, Literal

from pydantic import AfterValidator, Field, model_validator

from quorumkit.ethereum.contracts import predeploys
from quorumkit.model.backup_spec import BackupSpec, is_address
from quorumkit.model.consensus import ConsensusSpec, consensus_of
from quorumkit.model.engine import (
    EngineProfile,
    PrivateTransactions,
    all_engine_profiles,
    engine_profile,
    engine_profiles,
    kinds,
)
from quorumkit.model.link_spec import LinkSpec
from quorumkit.model.membership_spec import MemberSpec
from quorumkit.model.node_keys import ExtraKeys
from quorumkit.model.seal import NODE_PLACEHOLDER, KeysSpec
from quorumkit.model.spec_sections import (
    FIRST_HOST,
    ComposeSpec,
    EngineSpec,
    GenesisSpec,
    KubernetesSpec,
    NodesSpec,
    PortsSpec,
    RpcSpec,
    TransactionManagerSpec,
    access_problem,
    arguments_problem,
    rpc_problem,
)
from quorumkit.model.values import Part, minor_line, version_numbers
from quorumkit.util.addresses import LOOPBACK, Endpoint

SPEC_FORMAT = 1

MAX_CHAIN_ID = (2**64 - 37) // 2
"""The largest chain id whose EIP-155 `v` (2·id + 36) fits in 64 bits (EIP-2294)."""

OWN_CONTAINER = ("tessera",)
"""Transaction managers with their own image. With Compose each runs in its own container, next to its node's
container."""

_NETWORK_NAME = re.compile(r"[a-z0-9]([-a-z0-9]{0,38}[a-z0-9])?")


def _network_name(value: str) -> str:
    if not _NETWORK_NAME.fullmatch(value):
        raise ValueError(f"{value!r} must be 1 to 40 lower-case letters, digits or '-', with '-' only inside")
    return value


class NetworkSpec(Part):
    """A whole network, as `quorumkit.yaml` describes it."""

    format: int = SPEC_FORMAT
    """The version of this format. Quorumkit refuses a version that is newer than it knows."""
    name: Annotated[str, AfterValidator(_network_name)]
    """1 to 40 lower-case letters, digits or `-`. By default the directory's name."""
    runtime: Literal["process", "compose", "kubernetes"] = "process"
    """The platform that runs the nodes."""
    identities: Literal["generated", "exchanged"] = "generated"
    """`generated`: one command creates all keys. `exchanged`: each node creates its own keys, and the nodes share only
    a join secret."""
    member: MemberSpec | None = None
    """Only for an organisation that runs one node of a shared network (docs/how-to/several-organisations.md). All
    members share `name`, `chain_id`, `nodes` (the nodes of the first block), `consensus`, `genesis`, `engine.kind`,
    and `kind` and `always_for` of `transaction_manager`; a new member gets these and `admission` from the validator
    that invited it. All other fields are each member's own, and `ports` are those of its one node."""
    admission: Literal["secret", "invitation"] = "secret"
    """Condition on which this node accepts a new node, with exchanged identities. `secret`: the join secret is
    enough. `invitation`: a validator must have invited it (`quorumkit members invite`); nodes that are members already
    stay. With generated identities nobody can join anyway. Networks that are founded with `--member` have
    `invitation`."""
    chain_id: int = Field(default=1337, ge=1, le=MAX_CHAIN_ID)
    """Part of every signature, so that a transaction is not valid on another chain (EIP-155). At most 2^53 - 1 in a new
    network, as JavaScript tools know no larger integer."""
    nodes: NodesSpec = NodesSpec()
    consensus: ConsensusSpec = ConsensusSpec()
    engine: EngineSpec = EngineSpec()
    transaction_manager: TransactionManagerSpec | None = None
    """Switches private transactions on: `true` or `{}` is enough; `false` switches them off. Default: on with goquorum,
    off with geth, which supports them with consensus kind bft. See docs/how-to/private-transactions.md."""
    genesis: GenesisSpec = GenesisSpec()
    rpc: RpcSpec = RpcSpec()
    keys: KeysSpec | None = None
    """Seals the nodes' private keys with a key service, so that none is ever on a disk in the clear."""
    backup: BackupSpec | None = None
    """Makes backups on a schedule, and keeps them in an object store or a directory."""
    monitoring: bool = False
    """Prometheus with alerts, and Grafana with a dashboard. With runtime compose they are containers next to the nodes;
    with kubernetes they are resources that the Prometheus Operator and Grafana's sidecar pick up. See
    docs/how-to/monitoring.md."""
    gateway: bool = False
    """One URL for all nodes, at `ports.gateway`: HAProxy forwards each client to a node that is ready, over HTTP and
    WebSocket. With runtime process, `haproxy` must be on PATH. See docs/how-to/serve-json-rpc.md."""
    dashboard: bool = False
    """A read-only `quorumkit dashboard` next to the nodes: a container at `ports.dashboard` of this machine with
    runtime compose, a pod with kubernetes. See docs/how-to/dashboard.md."""
    ports: PortsSpec = PortsSpec()
    compose: ComposeSpec = ComposeSpec()
    kubernetes: KubernetesSpec = KubernetesSpec()

    @model_validator(mode="before")
    @classmethod
    def _set_own_identities(cls, value: Any) -> Any:
        is_member = isinstance(value, dict) and value.get("member") is not None
        return {"identities": "exchanged", **value} if _on_kubernetes(value) or is_member else value

    @property
    def link(self) -> LinkSpec:
        """`member.link`, or its defaults."""
        return (self.member and self.member.link) or LinkSpec()

    @model_validator(mode="after")
    def _check_membership(self) -> NetworkSpec:
        if self.identities != "exchanged" and self.member:
            raise ValueError("member: only with `identities: exchanged`, where each node creates its own keys")
        if self.member is None:
            return self
        if self.member.link and self.consensus.kind != "bft":
            raise ValueError(f"member.link: only with consensus bft, not {self.consensus.kind}")
        address = self.member.rpc_address
        if address and not Endpoint(address, 1).is_loopback and not self.rpc.api_keys:
            raise ValueError(
                f"member.rpc_address: everybody who reaches {address} could use the node's account; set rpc.api_keys"
            )
        if self.member.health_address and not self.ports.health:
            raise ValueError("member.health_address: also set the port, as in `ports: {health: 9545}`")
        for field in ("monitoring", "gateway", "dashboard") if self.runtime == "compose" else ():
            if getattr(self, field):
                raise ValueError(
                    f"{field}: not for a single member; set ports.health for your own Prometheus, or run "
                    "`quorumkit dashboard`"
                )
        return self

    @model_validator(mode="after")
    def _check_kubernetes(self) -> NetworkSpec:
        if self.runtime == "kubernetes":
            if self.identities != "exchanged":
                raise ValueError(
                    "identities: must be `exchanged` with runtime kubernetes, as pods create their own keys"
                )
            if not self.name[0].isalpha():
                raise ValueError(f"name: {self.name} must begin with a letter, as Kubernetes requires of a Service")
        return self

    @model_validator(mode="before")
    @classmethod
    def _set_engine_defaults(cls, value: Any) -> Any:
        """Fills fields that the user left out with the defaults of the engine."""
        engine = value.get("engine", {}) if isinstance(value, dict) else None
        kind = engine.get("kind", kinds()[0]) if isinstance(engine, dict) else None
        if kind not in kinds():
            return value
        consensus = value.get("consensus", {})
        profile = engine_profile(kind, consensus.get("kind") if isinstance(consensus, dict) else None)
        value = dict(value)
        defaults: dict[str, dict[str, Any]] = {
            "consensus": {"kind": profile.consensus[0]},
            "engine": {"version": profile.default_version},
        }
        for part, fields in profile.spec_defaults.items():
            defaults[part] = defaults.get(part, {}) | dict(fields)
        for part, fields in defaults.items():
            if isinstance(value.get(part, {}), dict):
                value[part] = {**_applicable(fields, value.get(part, {})), **value.get(part, {})}
        return value

    @model_validator(mode="after")
    def _check_engine(self) -> NetworkSpec:
        problems = (
            engine_problem(self),
            rpc_problem(self.rpc, self.engine_profile),
            access_problem(self.rpc, self.engine_profile),
            sealing_problem(self) if self.keys and self.keys.seal else None,
            _device_problem(self),
            backup_problem(self),
            gateway_problem(self),
            dashboard_problem(self),
        )
        if wrong := next(filter(None, problems), None):
            raise ValueError(wrong)
        return self

    @model_validator(mode="after")
    def _check_monitoring(self) -> NetworkSpec:
        if self.monitoring and self.runtime == "process":
            raise ValueError(
                "monitoring: only with runtime compose or kubernetes; with runtime process set ports.health "
                "and let your own Prometheus scrape it"
            )
        return self

    @property
    def engine_profile(self) -> EngineProfile:
        """Facts about the client that the nodes run."""
        return engine_profile(self.engine.kind, self.consensus.kind)

    def further_keys_of(self, node: str) -> ExtraKeys | None:
        """Returns the client's extra keys, which `make` creates where this spec wants them for that node."""
        further, device = self.engine_profile.further_keys, self.keys and self.keys.device_of(node)
        return further.in_device(device) if further and device else further

    @property
    def is_for_this_machine_alone(self) -> bool:
        """Whether this is a developer's own network: one command creates all of it, and other machines cannot reach
        it."""
        return self.runtime == "process" and self.identities == "generated"

    @property
    def serves_developer(self) -> bool:
        """Whether `rpc.developer` is in effect."""
        return self.rpc.developer and self.is_for_this_machine_alone

    def is_public(self, ordinal: int) -> bool:
        """Whether the node's JSON-RPC is open to the public."""
        return self.rpc.public and ordinal > self.nodes.validators

    @property
    def public_parties(self) -> list[str]:
        """Names of the public nodes that are parties of every private contract."""
        names = self.transaction_manager.always_for if self.transaction_manager else ()
        own = {self.member.name: self.member.ordinal} if self.member else {}
        return [name for name in names if self.is_public(own.get(name) or _ordinal_in(name))]

    @property
    def health_bind(self) -> Endpoint | None:
        """The endpoint of `/readyz` and the node program's other pages; None if the spec has no port for them."""
        address = (self.member and self.member.health_address) or LOOPBACK
        return Endpoint(address, self.ports.health) if self.ports.health else None

    def rpc_address(self, ordinal: int) -> str:
        """The address on which the node's JSON-RPC listens on this machine."""
        return self.rpc.address if self.is_public(ordinal) else LOOPBACK

    def rpc_url(self, ordinal: int, port: int) -> str:
        """The URL of the node's JSON-RPC for programs on this machine."""
        return f"http://{Endpoint(self.rpc_address(ordinal), port).from_here}"

    def serves_websocket(self, ordinal: int) -> bool:
        """Whether the node's JSON-RPC also serves WebSocket."""
        return self.is_public(ordinal) or self.rpc.ws.is_served(developer=self.serves_developer)

    @property
    def gas_is_free(self) -> bool:
        """Whether transactions need no ether for gas."""
        return self.genesis.free_gas or self.engine_profile.gas_is_always_free

    @property
    def manager_apart(self) -> bool:
        """Whether each node's transaction manager has a container of its own."""
        manager = self.transaction_manager
        return self.runtime == "compose" and manager is not None and manager.kind in OWN_CONTAINER

    @property
    def containers(self) -> int:
        """Number of containers that the `compose` runtime creates for nodes and transaction managers."""
        return self.nodes.total * (2 if self.manager_apart else 1)

    @model_validator(mode="after")
    def _check_public_nodes(self) -> NetworkSpec:
        if self.rpc.public and not self.nodes.observers:
            raise ValueError("rpc.public: only observers can be public, and there are none; set nodes.observers")
        if self.rpc.public and self.runtime == "kubernetes":
            raise ValueError(
                "rpc.public: not with runtime kubernetes, where one Service leads to all nodes, including validators"
            )
        return self

    @model_validator(mode="after")
    def _check_transaction_manager(self) -> NetworkSpec:
        manager = self.transaction_manager
        if manager is None:
            return self
        if manager.kind == "builtin":
            if meaningless := sorted(
                manager.model_fields_set - {"kind", "always_for", "auto_approve", "callback_hosts", "copies"}
            ):
                raise ValueError(f"transaction_manager.{meaningless[0]}: only with kind tessera, not with builtin")
        elif self.runtime == "kubernetes":
            raise ValueError(f"transaction_manager.kind: the chart supports only builtin, not {manager.kind}")
        elif self.identities == "exchanged":
            raise ValueError(f"transaction_manager.kind: exchanged identities support only builtin, not {manager.kind}")
        if manager.binary is not None and self.manager_apart:
            raise ValueError(
                "transaction_manager.binary: not with runtime compose, which runs an image; "
                "set transaction_manager.image"
            )
        return self

    @model_validator(mode="after")
    def _check_removed_nodes(self) -> NetworkSpec:
        if self.nodes.removed and self.identities == "exchanged":
            raise ValueError("nodes.removed: not with exchanged identities, as these nodes remember each other")
        return self

    @model_validator(mode="after")
    def _check_period(self) -> NetworkSpec:
        on_demand = consensus_of(self.consensus.kind).blocks_on_demand(self.consensus)
        if self.consensus.period == 0 and (not on_demand or self.runtime == "kubernetes"):
            raise ValueError(
                "consensus.period: 0 needs kind bft, empty_blocks: false, and another runtime than kubernetes"
            )
        if self.consensus.empty_block_period and (self.consensus.kind != "bft" or on_demand):
            raise ValueError("consensus.empty_block_period: needs kind bft, and empty_blocks: true")
        if 0 < self.consensus.empty_block_period < self.consensus.period:
            raise ValueError(
                f"consensus.empty_block_period: {self.consensus.empty_block_period} is less than period, "
                f"{self.consensus.period}"
            )
        return self

    @model_validator(mode="after")
    def _check_round_timeouts(self) -> NetworkSpec:
        first, longest = self.consensus.request_timeout, self.consensus.max_request_timeout
        if longest < first and "max_request_timeout" in consensus_of(self.consensus.kind).spec_fields:
            raise ValueError(f"consensus.max_request_timeout: {longest} is less than request_timeout, {first}")
        return self

    @model_validator(mode="after")
    def _check_subnet(self) -> NetworkSpec:
        if self.compose.subnet is not None:
            total = self.containers
            room = ipaddress.IPv4Network(self.compose.subnet).num_addresses - 3  # network, gateway, broadcast
            if room < total:
                what = "containers" if self.manager_apart else "nodes"
                raise ValueError(f"compose.subnet: {self.compose.subnet} has room for {room} {what}, not for {total}")
            extras = {"monitoring": self.monitoring, "the gateway": self.gateway, "the dashboard": self.dashboard}
            if any(extras.values()) and room < total + FIRST_HOST:
                # Docker gives the lowest free addresses to containers without a fixed one.
                what = next(name for name, enabled in extras.items() if enabled)
                raise ValueError(
                    f"compose.subnet: {self.compose.subnet} has no room for {what} in addition to the nodes"
                )
        return self

    @model_validator(mode="after")
    def _check_ports(self) -> NetworkSpec:
        endpoints = {"gateway": gateway_endpoint(self), "dashboard": dashboard_endpoint(self)}
        single = {"health": self.ports.health} | {
            field: endpoint.port for field, endpoint in endpoints.items() if endpoint
        }
        each = [field for field in PortsSpec.model_fields if field not in ("health", *endpoints)]
        total = 1 if self.member else self.nodes.total
        for field in each:
            base = getattr(self.ports, field)
            if base is not None and base + total - 1 > 65535:
                raise ValueError(f"ports.{field}: {total} ports starting at {base} exceed 65535")
        blocks = {
            field: range(base, base + total) for field in each if (base := getattr(self.ports, field)) is not None
        } | {field: range(port, port + 1) for field, port in single.items() if port is not None}
        for (first, block), (other, other_block) in itertools.combinations(blocks.items(), 2):
            if block.start < other_block.stop and other_block.start < block.stop:
                raise ValueError(
                    f"ports.{other}: {_in_words(other_block)} overlaps {_in_words(block)} of ports.{first}"
                )
        return self


def _applicable(defaults: Mapping[str, Any], fields: Mapping[str, Any]) -> dict[str, Any]:
    """Drops the default `free_gas: true` if the user set a price for gas."""
    priced = any(fields.get(field) for field in ("base_fee", "gas_price"))
    return {field: value for field, value in defaults.items() if not (priced and field == "free_gas")}


def _in_words(block: range) -> str:
    return f"port {block[0]}" if len(block) == 1 else f"the block {block[0]}-{block[-1]}"


def _on_kubernetes(value: Any) -> bool:
    return isinstance(value, dict) and value.get("runtime") == "kubernetes"


# The dashboard that runs next to the nodes (`dashboard: true`).


DASHBOARD_PORT = 4545
"""Default of `ports.dashboard`, and the port on which the dashboard listens in its container or pod."""


def dashboard_endpoint(spec: NetworkSpec) -> Endpoint | None:
    """The dashboard's endpoint on this machine; None if the network has none, or if only a tunnel reaches it."""
    if not spec.dashboard or spec.runtime == "kubernetes":
        return None
    return Endpoint(LOOPBACK, spec.ports.dashboard or DASHBOARD_PORT)


def dashboard_access(spec: NetworkSpec) -> str | None:
    """The dashboard's URL, or the command that forwards it to this machine; None if the network has no dashboard."""
    if endpoint := dashboard_endpoint(spec):
        return f"http://{endpoint}/"
    if not spec.dashboard:
        return None
    where = {"--context": spec.kubernetes.context, "--namespace": spec.kubernetes.namespace}
    options = "".join(f" {option}={value}" for option, value in where.items() if value)
    return f"kubectl{options} port-forward service/{spec.name}-dashboard {DASHBOARD_PORT}"


def dashboard_problem(spec: NetworkSpec) -> str | None:
    """The reason why the network cannot have the dashboard that its spec requests; None if it can."""
    if spec.ports.dashboard and not (spec.dashboard and spec.runtime == "compose"):
        return "ports.dashboard: only with runtime compose and `dashboard: true`"
    if spec.dashboard and spec.runtime == "process":
        return "dashboard: only with runtime compose or kubernetes; run `quorumkit dashboard` instead"
    return None


# Settings that the client does not support.


def engine_problem(spec: NetworkSpec) -> str | None:
    """The first setting that the network's client does not support, as an error message; None if it supports all."""
    engine, profile = spec.engine, spec.engine_profile
    kind, consensus = engine.kind, spec.consensus.kind
    if consensus not in profile.consensus:
        has = ", ".join(dict.fromkeys(each for other in engine_profiles(kind) for each in other.consensus))
        others = _and([other.kind for other in all_engine_profiles() if consensus in other.consensus])
        return f"consensus.kind: {kind} does not support {consensus} (it supports {has}); use engine.kind {others}"
    if problem := _version_problem(spec, profile) or arguments_problem(engine, profile):
        return problem
    if problem := _private_problem(spec, profile):
        return problem
    allows_free_gas = spec.genesis.free_gas or "free_gas" not in spec.genesis.model_fields_set
    if profile.gas_is_always_free and not allows_free_gas:
        return f"genesis.free_gas: gas is always free with {kind}; remove this field"
    if engine.image is not None and not profile.comes_in_image:
        return (
            f"engine.image: {kind} is built from source, not taken from an image; use engine.binary for your own build"
        )
    return _state_problem(spec, profile) or _genesis_problem(spec, profile) or _alloc_problem(spec, profile)


def sealing_problem(spec: NetworkSpec) -> str | None:
    """The reason why the network's nodes cannot have sealed keys; None if they can."""
    if spec.engine_profile.can_lock_accounts:
        return None
    return f"keys: only bft can seal them; with {spec.consensus.kind} the client reads the account's key from the disk"


def _device_problem(spec: NetworkSpec) -> str | None:
    if not (spec.keys and spec.keys.validator):
        return None
    if spec.engine_profile.further_keys is None:
        return f"keys.validator: only with bft; with {spec.consensus.kind} the client signs with a key from the disk"
    if not spec.member and len(spec.nodes.ordinals) > 1 and NODE_PLACEHOLDER not in spec.keys.validator:
        return f"keys.validator: each node needs a key of its own, so put {NODE_PLACEHOLDER} into the key's name"
    return None


def backup_problem(spec: NetworkSpec) -> str | None:
    """The reason why the network's nodes cannot make the scheduled backups that its spec requests; None if they can."""
    if spec.backup is None:
        return None
    if spec.consensus.kind != "bft":
        return (
            f"backup: only with bft, as a node with {spec.consensus.kind} must be stopped for its copy; "
            "run `backup` from a timer instead"
        )
    if spec.runtime == "compose" and not is_address(spec.backup.to):
        return "backup.to: a container cannot reach a directory of this machine; use an address such as s3://BUCKET"
    return None


def _private_problem(spec: NetworkSpec, profile: EngineProfile) -> str | None:
    manager, support, kind = spec.transaction_manager, profile.private_transactions, spec.engine.kind
    if manager is None:
        return None
    if support is None:
        able = [other for other in all_engine_profiles() if other.private_transactions]
        same = _and([each for other in able if other.kind == kind for each in other.consensus])
        others = _and([other.kind for other in able if other.kind != kind])
        with_this = f" with {spec.consensus.kind}; use consensus.kind {same}, or" if same else "; use"
        return f"transaction_manager: {kind} has no private transactions{with_this} engine.kind {others}"
    return _manager_problem(spec, manager, support)


def _ordinal_in(name: str) -> int:
    """Returns the ordinal in a node's name; 0 for a member's name."""
    number = name.removeprefix("node")
    return int(number) if number.isdecimal() else 0


def _manager_problem(spec: NetworkSpec, manager: TransactionManagerSpec, support: PrivateTransactions) -> str | None:
    kind, state = spec.engine.kind, spec.engine.state
    if manager.kind not in support.managers:
        return f"transaction_manager.kind: {kind} supports only {' and '.join(support.managers)}, not {manager.kind}"
    if manager.always_for and not support.always_for:
        return f"transaction_manager.always_for: not with {kind}; set alwayssendto in each node's tm.conf"
    own = [field for field in ("auto_approve", "callback_hosts") if getattr(manager, field)]
    own += {"copies"} & manager.model_fields_set
    if own and not support.rpc_server:
        return f"transaction_manager.{own[0]}: not with {kind}"
    # A removed node may stay in auto_approve, where it has no effect.
    known = {"always_for": spec.nodes.ordinals, "auto_approve": (*spec.nodes.ordinals, *spec.nodes.removed)}
    for field, ordinals in known.items():
        allowed = (*ordinals, 0) if spec.identities == "exchanged" else ordinals  # only invited members have names
        unknown = [name for name in getattr(manager, field) if _ordinal_in(name) not in allowed]
        if unknown and spec.member is None:  # a member's spec does not list the nodes that joined later
            return f"transaction_manager.{field}: there is no {unknown[0]}"
    if state in spec.engine_profile.states and state not in support.states:
        return (
            f"engine.state: private transactions read the public state of older blocks, which `{state}` does not keep; "
            f"use {' or '.join(support.states)}"
        )
    return None


def _version_problem(spec: NetworkSpec, profile: EngineProfile) -> str | None:
    kind, version, consensus = spec.engine.kind, spec.engine.version, spec.consensus.kind
    first, last = profile.first_version, profile.last_version
    if spec.engine.cometbft and consensus != "bft":
        return f"engine.cometbft: consensus kind {consensus} does not use CometBFT; remove this field"
    if last is not None and version_numbers(version) > version_numbers(last):
        return f"engine.version: {kind} {version} cannot seal blocks; {last} is the last version that can"
    if first is not None and version_numbers(version) < version_numbers(first):
        others = _and([each for other in engine_profiles(kind) if other is not profile for each in other.consensus])
        instead = f" (consensus.kind {others} runs older versions)" if others else ""
        return (
            f"engine.version: {kind} {version} cannot run {consensus}; {first} is the first version that can{instead}"
        )
    if first is not None and minor_line(version) != (line := minor_line(profile.default_version)):
        return (
            f"engine.version: {kind} {version} is not a patch release of {line}, and may have other flags, databases "
            f"and rules; use {line}.x, or a Quorumkit that was made for {minor_line(version)}"
        )
    return None


def _state_problem(spec: NetworkSpec, profile: EngineProfile) -> str | None:
    state = spec.engine.state
    if state in profile.states:
        return None
    return f"engine.state: {spec.consensus.kind} does not support `{state}`; use {' or '.join(profile.states)}"


def _genesis_problem(spec: NetworkSpec, profile: EngineProfile) -> str | None:
    genesis, maximum, validators = spec.genesis, profile.max_validators, spec.nodes.validators
    if maximum is not None and validators > maximum:
        kind = spec.consensus.kind
        return f"nodes.validators: {kind} supports at most {maximum}, not {validators}; make the other nodes observers"
    for field in ("base_fee", "gas_price", "fork", "fork_times", "state_sha256", "first_block", "previous_hash"):
        is_set = genesis.first_block > 1 if field == "first_block" else getattr(genesis, field)
        if is_set and field not in profile.genesis_fields:
            others = _and(
                [each for other in all_engine_profiles() if field in other.genesis_fields for each in other.consensus]
            )
            return f"genesis.{field}: not with {spec.consensus.kind}; only with consensus.kind {others}"
    if genesis.free_gas and (genesis.base_fee or genesis.gas_price):
        named = "base_fee" if genesis.base_fee else "gas_price"
        return f"genesis.{named}: free gas has no price; remove genesis.free_gas"
    return _fork_problem(spec, profile)


def _fork_problem(spec: NetworkSpec, profile: EngineProfile) -> str | None:
    genesis = spec.genesis
    if unknown := [fork for fork in genesis.fork_times if fork not in profile.timed_forks]:
        known = ", ".join(profile.timed_forks)
        return f"genesis.fork_times.{unknown[0]}: unknown fork; {spec.engine.kind} knows {known}"
    if genesis.fork == "amsterdam" and genesis.fork_times:
        return "genesis.fork_times: these forks come before amsterdam, which genesis.fork starts with; remove the field"
    times = [(fork, genesis.fork_times[fork]) for fork in profile.timed_forks if fork in genesis.fork_times]
    for (before, earlier), (fork, time) in pairwise(times):
        if time < earlier:
            return f"genesis.fork_times.{fork}: {time} is earlier than {before} ({earlier}); forks must begin in order"
    return None


def _alloc_problem(spec: NetworkSpec, profile: EngineProfile) -> str | None:
    """Finds an account of `genesis.alloc` whose address another setting or the client already uses. An account with
    only a balance conflicts only with a predeploy."""
    genesis = spec.genesis
    well_known = {predeploys()[name].address.lower(): f"{name} of genesis.predeploys" for name in genesis.predeploys}
    developers = genesis.accounts.addresses if genesis.accounts else ()
    for account, entry in genesis.alloc.items():
        what = well_known.get(account.lower())
        if entry.is_contract and what is None:
            contract = profile.built_in_contracts().get(account.lower())
            what = contract.about if contract else None
            if entry.code != "0x" and account.lower() in (address.lower() for address in developers):
                what = "one of genesis.accounts"
        if what is not None:
            return f"genesis.alloc.{account}: the address is already used by {what}"
    return None


def _and(names: list[str]) -> str:
    return " and ".join(dict.fromkeys(names))


# The gateway: one URL for a whole network (`gateway: true`).


GATEWAY_PORT = 8540
"""Default of `ports.gateway`. A gateway's URL must stay the same, so Quorumkit does not look for a free port."""


def gateway_endpoint(spec: NetworkSpec) -> Endpoint | None:
    """The endpoint on which the gateway listens on this machine; None if the network has no gateway."""
    if not spec.gateway:
        return None
    return Endpoint(spec.rpc.address if spec.rpc.public else LOOPBACK, spec.ports.gateway or GATEWAY_PORT)


def gateway_url(spec: NetworkSpec) -> str | None:
    """The URL at which this machine reaches the gateway."""
    endpoint = gateway_endpoint(spec)
    return f"http://{endpoint.from_here}" if endpoint else None


def gateway_problem(spec: NetworkSpec) -> str | None:
    """The reason why the network cannot have the gateway that its spec requests; None if it can."""
    if not spec.gateway:
        return "ports.gateway: only with `gateway: true`" if spec.ports.gateway else None
    if spec.runtime == "kubernetes":
        return f"gateway: on Kubernetes the Service {spec.name}-rpc already leads to all ready nodes; remove this field"
    if spec.runtime == "process" and spec.identities == "exchanged":
        return "gateway: not with runtime process and exchanged identities; runtime compose supports both"
    if spec.rpc.tls:
        return "gateway: not with rpc.tls, as the gateway has no certificate"
    if spec.transaction_manager is not None:
        return "gateway: not with a transaction manager, as private data is only on the nodes of its parties"
    return None
