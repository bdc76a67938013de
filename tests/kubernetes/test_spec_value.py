"""The value `spec` passes fields to the nodes' spec."""

from __future__ import annotations

from typing import Any

import pytest

from quorumkit.model.spec_file import parse_spec
from quorumkit.model.values import load_yaml
from quorumkit.platforms.kubernetes.chart import chart_values
from support.rendered_chart import refused, rendered, spec_in


def test_network_directory_gives_pods_the_fields_without_a_value() -> None:
    fields = {
        "name": "mynet",
        "runtime": "kubernetes",
        "nodes": {"validators": 4},
        "transaction_manager": {"always_for": ["node4"]},
        "genesis": {"fork_times": {"bpo1": 1798761600}, "node_balance": 10**21 + 1},
        "engine": {"cache": 256},
    }
    spec = parse_spec(fields)
    assert spec_in(rendered(chart_values(spec, image="node:1", network_id="0123456789abcdef"))) == spec


def test_fields_unknown_to_the_chart_are_passed_unchanged() -> None:
    text = 'no: "\n# {{ x }}'
    spec = {"engine": {"later": text}, "consensus": {"n": 10**9}, "rpc": {"ws": {"later": False}}, "later": ["on"]}
    documents = rendered({"spec": spec, "rpc": {"ws": {"enabled": True}}})
    found = load_yaml(documents["ConfigMap", "mynet-spec"]["data"]["quorumkit.yaml"])
    assert (found["engine"]["later"], found["engine"]["cache"]) == (text, 128)
    assert (found["consensus"]["n"], found["later"]) == (10**9, ["on"])
    assert (found["rpc"]["ws"]["later"], found["rpc"]["ws"]["enabled"]) == (False, True)


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        ({"engine": {"cache": 256}}, "spec.engine.cache: set network.engine.cache instead"),
        ({"rpc": {"ws": {"enabled": False}}}, "spec.rpc.ws.enabled: set rpc.ws.enabled instead"),
        ({"runtime": "process"}, "spec.runtime: cannot be set"),
        ({"transaction_manager": {"always_for": ["node1"]}}, "set network.privateTransactions=true"),
        ({"engine": "geth"}, "/spec/engine"),
        ({"a: b": 1}, "a: b"),
    ],
)
def test_conflicting_or_malformed_fields_are_refused(spec: dict[str, Any], message: str) -> None:
    assert message in refused({"spec": spec})


def test_always_for_cannot_name_a_pod_that_joins_later() -> None:
    values = {"validators": 4, "network": {"privateTransactions": True}}
    assert "node5 is not one of" in refused(values | {"spec": {"transaction_manager": {"always_for": ["node5"]}}})
