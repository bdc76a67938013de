"""Whatever a user sets in the spec takes effect or is refused. tests/kubernetes/test_every_value.py checks the same for
pods and for the chart's values."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from quorumkit.cli.main import run
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_warnings import cautions
from quorumkit.platforms.compose.render import render_compose
from support.settings import (
    ACCOUNT,
    ENGINES,
    FIELDS,
    JWT,
    SAMPLES,
    changed_specs,
    given_to_nodes,
    new_spec,
    planned_in_containers,
)

LINK = {"port": 443, "proxy": "user@proxy:3128", "proxy_password_file": "/a", "certificate": "/b", "key": "/c"}
SETTINGS: list[tuple[dict[str, Any], tuple[str, ...]]] = [
    ({}, ("",)),
    ({"runtime": "compose"}, ("compose", "kubernetes", "ports", "monitoring", "gateway", "dashboard")),
    ({"runtime": "compose", "monitoring": True, "gateway": True, "dashboard": True}, ("compose", "ports")),
    ({"runtime": "kubernetes"}, ("compose", "ports")),
    ({"identities": "exchanged"}, ("ports", "member", "admission")),
    ({"identities": "exchanged", "member": {}, "rpc.api_keys": True}, ("ports", "member")),
    ({"identities": "exchanged", "member": {"link": LINK}}, ("member.link.",)),
    ({"identities": "exchanged", "member": {}, "ports.health": 9545}, ("member.health_address",)),
    ({"keys.seal": "command:true"}, ("keys",)),
    ({"backup": SAMPLES["backup"]}, ("backup",)),
    ({"rpc.api_keys": True}, ("rpc.jwt",)),
    ({"rpc.api_keys": True, "rpc.jwt": JWT, "rpc.tls": {}, "rpc.ws.enabled": True, "rpc.public": True}, ("rpc",)),
    ({"rpc.ws.enabled": True}, ("rpc.ws",)),
    ({"genesis.accounts.addresses": [ACCOUNT]}, ("genesis.accounts",)),
    ({"transaction_manager": {}}, ("transaction_manager", "ports.tm")),
    ({"transaction_manager.kind": "tessera"}, ("transaction_manager",)),
    ({"transaction_manager.kind": "tessera", "runtime": "compose"}, ("transaction_manager",)),
]
"""Settings to start from, each with the prefixes of the fields that depend on them."""


def has_own_ports(spec: NetworkSpec) -> bool:
    return spec.runtime == "process"


READ_BY_COMMANDS: dict[str, Callable[[NetworkSpec], Any]] = {
    **dict.fromkeys(["runtime", "identities", "admission", "member", "engine.version", "engine.binary"], bool),
    **dict.fromkeys(
        ["member.name", "member.ordinal", "member.host", "member.rpc_address", "member.health_address"], bool
    ),
    **{path: bool for path in FIELDS if path.startswith("member.link")},
    "engine.cometbft": lambda spec: spec.consensus.kind == "bft",
    "engine.image": lambda spec: spec.engine_profile.comes_in_image,
    "transaction_manager.binary": has_own_ports,
    "compose.subnet": lambda spec: spec.runtime == "compose",
    "gateway": has_own_ports,
    "rpc.address": lambda spec: spec.rpc.public,
    "rpc.dangerous_modules": bool,  # only a consent
    "ports.rpc": lambda spec: spec.runtime != "kubernetes",
    "ports.p2p": has_own_ports,
    "ports.health": lambda spec: has_own_ports(spec) and (spec.identities == "generated" or spec.member),
    "ports.exchange": lambda spec: has_own_ports(spec) and spec.identities == "exchanged",
    "ports.tm": lambda spec: has_own_ports(spec) and spec.transaction_manager,
    "ports.raft": lambda spec: has_own_ports(spec) and spec.consensus.kind == "raft",
    "ports.bft": lambda spec: has_own_ports(spec) and spec.consensus.kind == "bft",
    "ports.light": lambda spec: has_own_ports(spec) and spec.consensus.kind == "bft",
    "genesis.free_gas": lambda spec: spec.engine_profile.gas_is_always_free and spec.genesis.free_gas,
}
"""Fields whose effect is in no rendered file, as commands use them to choose programs, ports and peers: each with the
networks for which they do. The tests of those commands check the effect."""


def effect_of(spec: NetworkSpec) -> Any:
    if spec.runtime != "compose":
        return given_to_nodes(spec)
    network = planned_in_containers(spec)
    return given_to_nodes(spec), render_compose(
        network, image=str(spec.compose.image), user="1:1", subnet="10.0.0.0/24"
    )


@pytest.mark.costly
def test_each_field_takes_effect_or_is_refused_on_each_engine() -> None:
    effective: set[str] = set()
    ignored: list[str] = []
    for kind, consensus in ENGINES:
        for settings, prefixes in SETTINGS:
            base = {"engine.kind": kind, "consensus.kind": consensus, **settings}
            if (before := new_spec(base)) is None:
                continue
            unchanged = effect_of(before)
            for path, spec in changed_specs(base, prefixes):
                if (path in READ_BY_COMMANDS and READ_BY_COMMANDS[path](spec)) or effect_of(spec) != unchanged:
                    effective.add(path)
                else:
                    ignored.append(f"{path} with {base}")
    assert ignored == [], "make these fields take effect, or refuse them in model/spec_warnings.py"
    untried = {path for path in FIELDS if path != "format" and not path.startswith("kubernetes.")} - effective
    assert untried == set(), "always refused: add a value to SAMPLES, or what the field needs to SETTINGS"


def test_ignored_field_is_refused_in_a_new_network_and_reported_in_an_existing_one(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    spec, ignored = tmp_path / "quorumkit.yaml", "compose: {memory: 4g}\n"
    message = "compose.memory: has an effect only with runtime compose"
    spec.write_text(f"name: bank\nnodes: {{validators: 1}}\n{ignored}")
    assert run(["init", str(tmp_path)]) == 2
    assert message in capsys.readouterr().err
    spec.write_text("name: bank\nnodes: {validators: 1}\n")
    assert run(["init", str(tmp_path)]) == 0
    spec.write_text(spec.read_text() + ignored)
    assert run(["init", str(tmp_path)]) == 0
    assert message in capsys.readouterr().err


@pytest.mark.parametrize(
    ("argument", "api_keys", "warns"),
    [
        ("--graphql", True, True),
        ("--graphql=true", True, True),
        ("--graphql=0", True, False),
        ("--graphql", False, False),
    ],
)
def test_graphql_warns_of_the_port_without_api_keys(argument: str, api_keys: bool, warns: bool) -> None:
    spec = new_spec({"engine.client_arguments": [argument], "rpc.api_keys": api_keys})
    assert spec is not None
    assert ("without an API key" in " ".join(cautions(spec))) == warns
