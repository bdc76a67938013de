"""The chart under `helm template` and Argo CD, where it cannot tell a new release from one that exists."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from support.cluster import CHART, command
from support.rendered_chart import FOUNDER, INVITED, cautions, rendered, run

OWN_SECRET = {"joinSecret": {"existingSecret": "own"}}
KEYS = {"rpc": {"apiKeys": True}}
MISTAKES = [
    ({"rpc": {"nodePort": 30545}}, "rpc.nodePort: has an effect only with"),
    (INVITED | {"network": {"chainId": 7}}, "an invited node gets this from the network"),
    (INVITED | {"founded": True}, "founded: has an effect only with"),
]


@pytest.mark.parametrize(
    "values",
    [
        INVITED | KEYS,
        FOUNDER | KEYS | OWN_SECRET,
        OWN_SECRET | {"rpc": {"apiKeys": True, "operatorKey": {"existingSecret": "own"}}},
    ],
)
def test_two_renders_are_equal(values: dict[str, Any]) -> None:
    first, second = run(values), run(values)
    assert (first.returncode, first.stdout) == (0, second.stdout)
    assert cautions(values) == ""


def test_secrets_that_change_with_each_render_are_named() -> None:
    found = cautions(FOUNDER | KEYS | {"dashboardPod": {"enabled": True}})
    assert "joinSecret.existingSecret: set it" in found
    assert "rpc.operatorKey.existingSecret: set it" in found


@pytest.mark.parametrize("values", [FOUNDER, INVITED])
def test_no_pod_deploys_a_contract_on_a_shared_ledger(values: dict[str, Any]) -> None:
    assert "Pod" not in {kind for kind, _ in rendered(values)}


@pytest.mark.parametrize(("values", "message"), MISTAKES)
def test_value_without_effect_is_named_and_renders(values: dict[str, Any], message: str) -> None:
    assert message in cautions(values)


def test_value_without_effect_is_refused_for_a_new_release(new_namespace: Callable[[], str]) -> None:
    install = ("helm", "install", "-n", new_namespace(), "mynet", CHART, "--dry-run=server", "--values=-")
    for values, message in MISTAKES:
        assert message in command(*install, input=json.dumps(values), code=1).stderr
    assert "name: mynet-verify\n" in command(*install, input=json.dumps(INVITED)).stdout
