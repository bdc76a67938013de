"""Each value of the chart, and each field of a spec for pods, takes effect or is refused. No pods run, and without a
cluster a caution in the render stands for the refusal.

tests/unit/model/test_every_field.py checks the spec on the other platforms.
"""

from __future__ import annotations

import copy
import json
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from typing import Any

import pyrage
import pytest
from jsonschema import Draft7Validator

from quorumkit.errors import SpecError
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import set_fields
from quorumkit.platforms.kubernetes.chart import chart_values
from support import settings
from support.cluster import CHART
from support.rendered_chart import by_name, defaults, run, spec_in
from support.settings import ACCOUNT, ENGINES, JWT, changed_specs, given_to_nodes, new_spec

SCHEMA = Draft7Validator(json.loads((CHART / "values.schema.json").read_bytes()))
DEFAULTS = defaults()

BALANCER = {"rpc.type": "LoadBalancer"}
INGRESS = {"ingress.enabled": True, "ingress.host": "rpc.example"}
SWITCHES: dict[str, dict[str, Any]] = {
    "updateStrategy.partition": {"updateStrategy.type": "RollingUpdate"},
    "network.genesis.freeGas": {"network.genesis.freeGas": True},
    "keys.seal": {},
    "keys.": {"keys.seal": "command:true"},
    "backup.": {"backup.to": "s3://one", "backup.recipients": [settings.SAMPLES["keys.offline"]]},
    "restore.": {"restore.from": "s3://one", "restore.existingSecret": "one"},
    "member.invitation.key": {"replicaCount": 1, "member.host": "a.example", "member.invitation.existingSecret": "a"},
    "member.link.": {"replicaCount": 1, "member.host": "a.example", "member.name": "a"},
    "consortium.": {"validators": 2, "network.name": "bank", "consortium.hosts": ["a.example", "b.example"]},
    "serviceAccount.annotations": {"serviceAccount.create": True},
    "rpc.jwt.": {"rpc.apiKeys": True, "rpc.jwt.issuer": JWT["issuer"], "rpc.jwt.jwksUrl": JWT["jwks_url"]},
    "rpc.ws.enabled": {},
    "rpc.ws.": {"rpc.ws.enabled": True, "rpc.ws.port": 8546, **BALANCER},
    "ingress.perNode.enabled": INGRESS,
    "ingress.perNode.": {**INGRESS, "ingress.perNode.enabled": True},
    "ingress.enabled": {},
    "ingress.": INGRESS,
    **{
        prefix: {} if prefix.endswith("enabled") else {f"{part}.enabled": True}
        for part in ("serviceMonitor", "prometheusRule", "dashboard", "dashboardPod")
        for prefix in (f"{part}.enabled", f"{part}.")
    },
}
"""Values that switch a part on, by the first prefix that a value's path has. As usual with Helm, the other values of a
part may stay set while it is off."""

WITHOUT_OWN_EFFECT = {
    "enabled": "for a parent chart",
    "defaultsVersion": "for `--reuse-values`",
    "force.scaleDown": "for upgrades; see test_network.py",
    "force.image": "for upgrades",
    "rpc.dangerousModules": "only a consent",
}

SAMPLES: dict[str, Any] = {
    "image.digest": "sha256:" + "a" * 64,
    "network.id": "a" * 16,
    "network.engine.version": "1.13.14",
    "network.engine.state": "pruned",
    "network.genesis.fork": "amsterdam",
    "network.genesis.alloc": {ACCOUNT: "5"},
    "network.genesis.predeploys": ["multicall3"],
    "spec": {"rpc": {"max_logs": 7}},
    "validators": 1,
    "keys.seal": "vault://vault.example/transit/key",
    "keys.validator": "vault://vault.example/transit/{node}",
    "keys.offline": settings.SAMPLES["keys.offline"],
    "keys.ca": "-----BEGIN CERTIFICATE-----",
    "backup.ca": "-----BEGIN CERTIFICATE-----",
    "backup.to": "s3://other",
    "backup.recipients": [str(pyrage.x25519.Identity.generate().to_public())],
    "backup.schedule": "0 3 * * *",
    "restore.from": "s3://other",
    "member.link.proxy": "http://proxy.example:3128",
    "persistence.consensusLabel": False,
    "hostAliases": [{"ip": "10.0.0.1", "hostnames": ["other"]}],
    "podDisruptionBudget.minAvailable": 1,
    "podDisruptionBudget.maxUnavailable": 1,
    "ingress.perNode.enabled": True,
    "ingress.perNode.annotations": {"mynet-0": {"a": "b"}},
    "consortium.service.annotationsByPod": {"mynet-0": {"a": "b"}},
    "rpc.jwt.ca": "-----BEGIN CERTIFICATE-----",
}
"""Other values where none of `GUESSES` suits."""

GUESSES: list[Any] = [
    *(True, False, 30001, 10**7, 64, 5, "other", "7", "/other", "20Gi", "10s", "10.0.0.1", "https://other.example"),
    *({"other": "1"}, {"matchLabels": {"other": "1"}}, {"limits": {"memory": "2Gi"}}, {"periodSeconds": 7}),
    *([each] for each in ("other", "/other", "--other", "eth", "10.0.0.0/8", "https://other.example", "ReadWriteMany")),
    *([each] for each in ({"name": "other"}, {"name": "other", "port": 1}, {"host": "other"}, {"secretName": "a"})),
    *([each] for each in ({"name": "other", "mountPath": "/other"}, {"containerPort": 1})),
]


def values_of(schema: dict[str, Any] = SCHEMA.schema, default: Any = DEFAULTS, prefix: str = "") -> Iterator[Any]:
    """Yields each value of values.yaml with its default and its schema."""
    for name, value in default.items():
        inner = schema["properties"][name]
        if isinstance(value, dict) and value and set(value) <= set(inner.get("properties", ())):
            yield from values_of(inner, value, f"{prefix}{name}.")
        else:
            yield prefix + name, value, inner


def other_value(path: str, present: Any, schema: dict[str, Any]) -> Any:
    candidates = [SAMPLES[path]] if path in SAMPLES else [*schema.get("enum", ()), *GUESSES]
    suitable = (each for each in candidates if SCHEMA.evolve(schema=schema).is_valid(each))
    found = next((each for each in suitable if each != present and each not in ("", None)), None)
    assert found is not None, f"add another value of {path} to SAMPLES"
    return found


def nested(*changes: dict[str, Any]) -> str:
    values: dict[str, Any] = {"replicaCount": 2}
    for fields in changes:
        set_fields(values, copy.deepcopy(fields))
    return json.dumps(values)


_RANDOM_OR_DERIVED = re.compile(r'(?m)^.*(: "[A-Za-z0-9+/]{58}=="|quorumkit.org/spec: .*)$')
_SPEC = re.compile(r"(?m)^  quorumkit.yaml: \|\n(    .*\n)+")


@cache
def effect_of(values: str) -> Any:
    """Returns the resources without the nodes' spec, and what the nodes make of that spec; or the refusal as a text."""
    done = run(json.loads(values))
    if done.returncode != 0:
        return done.stderr
    config = next(text for text in done.stdout.split("\n---\n") if _SPEC.search(text + "\n"))
    try:
        spec = spec_in({("ConfigMap", "mynet-spec"): by_name(config).popitem()[1]})
    except SpecError as error:  # the pods exit with this message
        return error.message
    return _RANDOM_OR_DERIVED.sub("", _SPEC.sub("", done.stdout)), given_to_nodes(spec), spec.admission


def without_effect(cases: list[tuple[str, str, str]]) -> list[str]:
    """Returns the names of the cases whose values after a change have the same effect as those before."""
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(effect_of, {values for _, before, after in cases for values in (before, after)}))
    assert [(name, effect_of(before)) for name, before, _ in cases if isinstance(effect_of(before), str)] == []
    return [name for name, before, after in cases if effect_of(before) == effect_of(after)]


@pytest.mark.parametrize(("kind", "consensus"), ENGINES)
def test_each_value_takes_effect_or_is_refused(kind: str, consensus: str) -> None:
    """Only the values of `network` are tried on every engine: the others do not depend on it."""
    engine = {"network.engine.kind": kind, "network.consensus.kind": consensus}
    cases = []
    for path, default, schema in values_of():
        if path not in WITHOUT_OWN_EFFECT and (path.startswith("network.") or (kind, consensus) == ENGINES[0]):
            base = engine | next((values for prefix, values in SWITCHES.items() if path.startswith(prefix)), {})
            change = {path: other_value(path, base.get(path, default), schema)}
            cases.append((path, nested(base), nested(base, change)))
    is_off = {"network.transactionManager"} if kind == "geth" else {"network.privateTransactions"}
    assert set(without_effect(cases)) == is_off, "only these two values state what is the case already"


def values_for(spec: NetworkSpec) -> str:
    return json.dumps(chart_values(spec, image=spec.kubernetes.image or "quorumkit/node:1", network_id="a" * 16))


def test_each_field_of_the_spec_reaches_the_pods_or_is_refused() -> None:
    """The way from the spec through the chart is the same for all engines, except for the consensus fields."""
    pods = {"runtime": "kubernetes", "nodes.validators": 1}
    bases: list[tuple[dict[str, Any], tuple[str, ...]]] = [
        ({"consensus.kind": "bft", "transaction_manager": {}, "rpc.api_keys": True, "rpc.jwt": JWT}, ("",)),
        ({"consensus.kind": "bft", "rpc.ws.enabled": True}, ("rpc.ws", "transaction_manager", "rpc.api_keys")),
        *(({"engine.kind": "goquorum", "consensus.kind": kind}, ("consensus.",)) for kind in ("qbft", "raft")),
    ]
    cases = []
    for base, prefixes in bases:
        before = new_spec(pods | base)
        assert before is not None
        for path, spec in changed_specs(pods | base, prefixes):
            try:
                cases.append((path, values_for(before), values_for(spec)))
            except SpecError:
                continue
    for_commands = {"runtime", "engine.binary", "engine.cometbft", "kubernetes.context", "kubernetes.namespace"}
    only_warn = {"rpc.developer", "rpc.dangerous_modules", "nodes.denied"}  # `members deny` writes the last
    assert set(without_effect(cases)) - for_commands - only_warn == set()
