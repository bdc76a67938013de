"""Converts the spec to values of the Helm chart, and builds manifests of helper pods."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from pydantic.alias_generators import to_camel

from quorumkit.errors import SpecError
from quorumkit.ethereum.contracts import predeploys
from quorumkit.model.network import NodeEndpoints
from quorumkit.model.rpc_access import JwtSpec
from quorumkit.model.spec import NetworkSpec
from quorumkit.platforms.ports import NODE_CONTAINER, RPC_PORT, container_endpoints

CHART = (Path(__file__).parent.parent / "chart").resolve()
"""Directory of the Helm chart: in the installed package, or charts/quorumkit of a checkout."""

_MONITORING = ("serviceMonitor", "prometheusRule", "dashboard")
_NOT_PASSED_THROUGH: dict[str, Any] = {
    **dict.fromkeys(["format", "name", "runtime", "identities", "chain_id", "nodes", "keys", "backup"], True),
    **dict.fromkeys(["monitoring", "gateway", "dashboard", "ports", "compose", "kubernetes"], True),
    "consensus": {
        "kind",
        "period",
        "empty_blocks",
        "epoch",
        "request_timeout",
        "max_request_timeout",
        "raft_block_time",
    },
    "engine": {"kind", "version", "binary", "image", "cometbft", "state", "cache", "verbosity", "client_arguments"},
    "transaction_manager": {"kind"},
    "genesis": {
        "gas_limit",
        "free_gas",
        "base_fee",
        "gas_price",
        "fork",
        "node_balance",
        "alloc",
        "accounts",
        "predeploys",
    },
    "rpc": {
        **dict.fromkeys(["host_names", "path_prefixes", "dangerous_modules", "developer", "address"], True),
        **dict.fromkeys(["api_keys", "jwt", "tls"], True),
        "http": {"modules", "origins"},
        "ws": {"enabled", "modules", "origins"},
    },
}
"""Fields of the spec that have their own value in the chart, or do not concern pods. All other fields reach the pods
through the value `spec`, so a new field needs no change here or in the chart."""


def chart_values(spec: NetworkSpec, *, image: str, network_id: str) -> dict[str, Any]:
    """Returns the chart's values that differ from its defaults. `network_id` is the label of the network's resources.

    Observers are the pods after the first `validators`.

    Raises:
        SpecError: only one of the spec and its `kubernetes.values` switches TLS on, or the spec names a CA's file.
    """
    kubernetes, jwt = spec.kubernetes, spec.rpc.jwt
    values: dict[str, Any] = {
        "replicaCount": spec.nodes.total,
        "validators": spec.nodes.validators,
        "fullnameOverride": spec.name,
        "image": _image(image),
        "network": {
            "name": spec.name,
            "id": network_id,
            "chainId": spec.chain_id,
            "consensus": {
                "kind": spec.consensus.kind,
                "period": spec.consensus.period,
                "emptyBlocks": spec.consensus.empty_blocks,
                "epoch": spec.consensus.epoch,
                "requestTimeout": spec.consensus.request_timeout,
                "maxRequestTimeout": spec.consensus.max_request_timeout,
                "raftBlockTime": spec.consensus.raft_block_time,
            },
            "engine": {
                "kind": spec.engine.kind,
                "version": spec.engine.version,
                "state": spec.engine.state,
                "cache": spec.engine.cache,
                "verbosity": spec.engine.verbosity,
                "clientArguments": list(spec.engine.client_arguments),
            },
            "privateTransactions": spec.transaction_manager is not None,
            "transactionManager": spec.transaction_manager.kind if spec.transaction_manager else "none",
            "genesis": {
                "gasLimit": spec.genesis.gas_limit,
                "freeGas": spec.genesis.free_gas,
                "baseFee": str(spec.genesis.base_fee),
                "gasPrice": str(spec.genesis.gas_price),
                **({"fork": spec.genesis.fork} if spec.genesis.fork else {}),
                # Helm parses numbers as floating-point.
                "nodeBalance": str(spec.genesis.node_balance),
                "alloc": _alloc(spec),
                "predeploys": list(spec.genesis.predeploys),
            },
        },
        "spec": _without_empty(spec.model_dump(mode="json", exclude_defaults=True, exclude=_NOT_PASSED_THROUGH)),
        "rpc": {
            "http": {"modules": list(spec.rpc.http.modules), "origins": list(spec.rpc.http.origins or ())},
            "ws": {
                "enabled": bool(spec.rpc.ws.enabled),
                "modules": list(spec.rpc.ws.modules),
                "origins": list(spec.rpc.ws.origins or ()),
            },
            "hostNames": list(spec.rpc.host_names),
            "pathPrefixes": list(spec.rpc.path_prefixes),
            "dangerousModules": list(spec.rpc.dangerous_modules),
            "apiKeys": spec.rpc.api_keys,
            "jwt": _jwt(jwt) if jwt else {},
        },
        **({part: {"enabled": True} for part in _MONITORING} if spec.monitoring else {}),
        **({"keys": spec.keys.model_dump(exclude_none=True)} if spec.keys else {}),
        **({"backup": spec.backup.model_dump(mode="json")} if spec.backup else {}),
        **({"dashboardPod": {"enabled": True}} if spec.dashboard else {}),
        "persistence": {"size": kubernetes.storage, "storageClass": kubernetes.storage_class or ""},
        # The chart's hook would wait for minutes for a missing image. `up` changes no running pod, and `upgrade`
        # reverts the first pod that does not start.
        "force": {"image": True},
    }
    values = _merged(values, kubernetes.values)
    has_certificate = bool(((values["rpc"] or {}).get("tls") or {}).get("existingSecret"))
    if has_certificate != (spec.rpc.tls is not None):
        raise SpecError(
            "rpc.tls: with runtime kubernetes, the certificate comes from a Secret",
            hint="set both `rpc: {tls: true}` and `kubernetes: {values: {rpc: {tls: {existingSecret: NAME}}}}`",
        )
    return values


def _jwt(jwt: JwtSpec) -> dict[str, Any]:
    """Returns the values for the identity provider. Leaves out defaults, which an older image may not know."""
    if jwt.ca:
        raise SpecError(
            "rpc.jwt.ca: with runtime kubernetes, the pods do not have this file",
            hint="put its text into `kubernetes: {values: {rpc: {jwt: {ca: TEXT}}}}`",
        )
    return {to_camel(field): value for field, value in jwt.model_dump(mode="json").items()}


def _without_empty(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the fields without sections that have no fields left."""
    inner = {name: _without_empty(value) if isinstance(value, dict) else value for name, value in fields.items()}
    return {name: value for name, value in inner.items() if value != {}}


def _alloc(spec: NetworkSpec) -> dict[str, Any]:
    """Returns the genesis accounts. Includes the developer accounts, as the chart cannot derive them from a
    mnemonic."""
    predeployed = {predeploys()[name].address for name in spec.genesis.predeploys}
    return {
        account: entry.model_dump() | {"balance": str(entry.balance)} if entry.is_contract else str(entry.balance)
        for account, entry in spec.genesis.accounts_beside_nodes.items()
        if account not in predeployed
    }


def pod_name(spec: NetworkSpec, ordinal: int) -> str:
    """Returns a node's pod. Pods count from 0, nodes from 1."""
    return f"{spec.name}-{ordinal - 1}"


def pod_endpoints(spec: NetworkSpec, ordinal: int, namespace: str) -> NodeEndpoints:
    """Returns a node's endpoints, by the pod's host name, as the addresses of pods change."""
    host = f"{pod_name(spec, ordinal)}.{spec.name}-peers.{namespace}.svc"
    return container_endpoints(spec, host, rpc_url=f"http://{host}:{RPC_PORT}", rpc_names=("localhost", host))


def pulled_image(image: str) -> str:
    """Returns the image name that the chart gives to pods."""
    parts = _image(image)
    return f"{parts['repository']}@{parts['digest']}" if parts["digest"] else f"{parts['repository']}:{parts['tag']}"


def _image(image: str) -> dict[str, str]:
    name, _, digest = image.partition("@")
    repository, colon, tag = name.rpartition(":")
    if not colon or "/" in tag:  # no tag; the colon, if there is one, is before a registry's port
        repository, tag = name, "latest"
    return {"repository": repository, "tag": tag, "digest": digest}


def _merged(base: dict[str, Any], over: dict[str, Any]) -> dict[str, Any]:
    """Merges two maps as Helm does: `over` takes precedence, and nested maps are merged."""
    result = dict(base)
    for key, value in over.items():
        present = result.get(key)
        both = isinstance(present, dict) and isinstance(value, dict)
        result[key] = _merged(present, value) if both else value  # type: ignore[arg-type]
    return result


# Claims of a network's pods, and helper pods that mount one claim each, so that its files can be read and written while
# the node is stopped. Pure: both are derived from the chart's StatefulSet.


_COMPONENT = "app.kubernetes.io/component"
_NODES, _HELPERS = "node", "files"
_DATA = "data"
_MAX_LIFETIME = 6 * 3600
"""Seconds until the cluster ends a helper pod whose command was killed."""
_SCHEDULING_FIELDS = (
    "affinity",
    "dnsPolicy",
    "imagePullSecrets",
    "nodeSelector",
    "priorityClassName",
    "runtimeClassName",
    "schedulerName",
    "securityContext",
    "serviceAccountName",
    "tolerations",
    "topologySpreadConstraints",
)
"""Fields of a pod that determine the machine, user and permissions."""

Manifest = dict[str, Any]


def claim_name(stateful_set: Mapping[str, Any], index: int) -> str:
    """Returns the claim of the pod with that index: from the StatefulSet's template, or one that the user created."""
    if stateful_set["spec"].get("volumeClaimTemplates"):
        return f"{_DATA}-{stateful_set['metadata']['name']}-{index}"
    volumes = stateful_set["spec"]["template"]["spec"]["volumes"]
    return str(next(each["persistentVolumeClaim"]["claimName"] for each in volumes if each["name"] == _DATA))


def claim(stateful_set: Mapping[str, Any], index: int) -> Manifest | None:
    """Returns the claim as the StatefulSet would create it; None if the user created it."""
    templates = stateful_set["spec"].get("volumeClaimTemplates")
    if not templates:
        return None
    metadata = {**templates[0]["metadata"], "name": claim_name(stateful_set, index)}
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": templates[0]["spec"]}


def helper_pod(stateful_set: Mapping[str, Any], index: int) -> Manifest:
    """Returns a pod that sleeps, with the claim at /node. It has the node's scheduling rules, because the machine of
    the claim's first pod may determine where the volume is created."""
    template = _as_helper(stateful_set["spec"]["template"])
    spec, name = template["spec"], claim_name(stateful_set, index)
    node = next(container for container in spec["containers"] if container["name"] == NODE_CONTAINER)
    container = {
        key: node[key] for key in ("name", "image", "imagePullPolicy", "resources", "securityContext") if key in node
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": f"{stateful_set['metadata']['name']}-{_HELPERS}-{index}",
            "labels": template["metadata"]["labels"],
        },
        "spec": {
            **{key: spec[key] for key in _SCHEDULING_FIELDS if key in spec},
            "automountServiceAccountToken": False,
            "enableServiceLinks": False,
            "restartPolicy": "Never",
            "activeDeadlineSeconds": _MAX_LIFETIME,
            "terminationGracePeriodSeconds": 0,
            "containers": [
                container
                | {
                    "command": ["busybox", "sleep", str(_MAX_LIFETIME)],
                    "volumeMounts": [{"name": _DATA, "mountPath": "/node"}],
                }
            ],
            "volumes": [{"name": _DATA, "persistentVolumeClaim": {"claimName": name}}],
        },
    }


def _as_helper(value: Any) -> Any:
    """Returns the manifest with another component in labels and selectors, so that the nodes' services do not select
    it."""
    if isinstance(value, Mapping):
        changed = {key: _as_helper(each) for key, each in value.items()}
        return changed | {_COMPONENT: _HELPERS} if changed.get(_COMPONENT) == _NODES else changed
    return [_as_helper(each) for each in value] if isinstance(value, list) else value
