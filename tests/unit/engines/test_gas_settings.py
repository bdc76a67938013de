"""Gas limit and gas price: the spec's fields and the client's flags."""

from __future__ import annotations

import tomllib
from pathlib import Path
from typing import Any

import pytest

from quorumkit.engines.base import Binary
from quorumkit.engines.clique.engine import MIN_TIP, SUGGESTED_TIP
from quorumkit.engines.node_files import record_of
from quorumkit.engines.process_spec import client_of
from quorumkit.errors import SpecError
from quorumkit.membership.shared_settings import shared_settings
from quorumkit.model.engine import engine_profile
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import parse_spec, spec_to_yaml
from support.samples import planned, spec_of

GOQUORUM = {"kind": "goquorum"}


def command_of(spec: NetworkSpec, **changes: Any) -> dict[str, str]:
    """Returns each flag with the word after it."""
    network = planned(spec)
    record = record_of(network, network.node(1)).model_copy(update=changes)
    words = client_of(spec.engine_profile.processes(Binary(Path("geth"), "", ""), record)).argv
    return dict(zip(words, [*words[1:], ""], strict=True))


def genesis_of(spec: NetworkSpec) -> dict[str, Any]:
    return planned(spec).genesis


def suggestions_of(spec: NetworkSpec) -> dict[str, int]:
    network = planned(spec)
    text = engine_profile("geth", "clique").node_files(network, network.node(1))["geth.toml"].decode()
    found: dict[str, int] = tomllib.loads(text)["Eth"]["GPO"]
    return found


def test_client_keeps_the_gas_limit_of_the_spec() -> None:
    assert command_of(spec_of(genesis={"gas_limit": 31_000_000}))["--miner.gaslimit"] == "31000000"
    words = command_of(spec_of(engine={"kind": "goquorum"}, genesis={"gas_limit": 31_000_000}))
    assert words["--miner.gaslimit"] == words["--miner.gastarget"] == "31000000"


@pytest.mark.parametrize("engine", ["geth", "goquorum"])
def test_old_record_without_a_gas_limit_runs_unchanged(engine: str) -> None:
    words = command_of(spec_of(engine={"kind": engine}), gas_limit=None)
    assert not {"--miner.gaslimit", "--miner.gastarget"} & set(words)


def test_free_gas_has_no_base_fee_and_no_minimum_price() -> None:
    spec = spec_of(genesis={"free_gas": True})
    genesis = genesis_of(spec)
    assert "baseFeePerGas" not in genesis
    assert "londonBlock" not in genesis["config"]
    assert genesis["config"]["berlinBlock"] == 0
    words = command_of(spec)
    assert words["--txpool.pricelimit"] == "0"
    assert "--txpool.nolocals" not in words  # pending transactions are kept on disk
    assert suggestions_of(spec)["Default"] == 0
    # Ignored prices do not influence the client's suggestion.
    assert suggestions_of(spec)["IgnorePrice"] == 2**63 - 1


def test_priced_gas_follows_london_also_for_rpc_senders() -> None:
    spec = spec_of()
    assert genesis_of(spec)["config"]["londonBlock"] == 0
    assert genesis_of(spec)["baseFeePerGas"] == "0x0"
    words = command_of(spec)
    assert words["--miner.gasprice"] == words["--txpool.pricelimit"] == str(MIN_TIP)
    assert "--txpool.nolocals" in words
    suggested = suggestions_of(spec)
    assert suggested["Default"] == suggested["MaxPrice"] == suggested["IgnorePrice"] == SUGGESTED_TIP > MIN_TIP


def test_terms_include_free_gas_and_old_terms_are_unchanged() -> None:
    assert "genesis.free_gas" not in shared_settings(spec_of())
    assert shared_settings(spec_of(genesis={"free_gas": True}))["genesis.free_gas"] is True
    assert shared_settings(spec_of(engine=GOQUORUM)) == shared_settings(
        spec_of(engine=GOQUORUM, genesis={"free_gas": True})
    )


def test_gas_is_always_free_with_goquorum() -> None:
    assert spec_of(engine=GOQUORUM).gas_is_free
    assert "free_gas" not in spec_to_yaml(spec_of(engine=GOQUORUM)).decode()
    with pytest.raises(SpecError, match=r"genesis\.free_gas: .* goquorum"):
        spec_of(engine=GOQUORUM, genesis={"free_gas": False})


@pytest.mark.parametrize(
    ("times", "complaint"),
    [
        ({"bpo2": 5, "bpo1": 10}, r"genesis.fork_times.bpo2: 5 is earlier than bpo1 \(10\)"),
        ({"bpo3": 5}, r"genesis.fork_times.bpo3: unknown fork"),
        ({"amsterdam": 5}, r"genesis.fork_times.amsterdam: unknown fork"),
    ],
)
def test_later_forks_come_in_their_order(times: dict[str, int], complaint: str) -> None:
    with pytest.raises(SpecError, match=complaint):
        parse_spec({"name": "bank", "genesis": {"fork_times": times}})
    parse_spec({"name": "bank", "genesis": {"fork_times": {"bpo2": 5}}})
    parse_spec({"name": "bank", "genesis": {"fork_times": {"bpo2": 5, "bpo1": 5}}})


def test_network_can_start_with_amsterdam() -> None:
    default, osaka, amsterdam = (
        parse_spec({"name": "bank", "genesis": genesis}) for genesis in ({}, {"fork": "osaka"}, {"fork": "amsterdam"})
    )
    assert genesis_of(default) == genesis_of(osaka)
    assert genesis_of(amsterdam)["config"] == genesis_of(default)["config"] | {"amsterdamTime": 0}
    assert "amsterdamTime" not in genesis_of(default)["config"]
    assert [b"fork:" in spec_to_yaml(spec) for spec in (default, amsterdam)] == [False, True]
    with pytest.raises(SpecError, match=r"genesis\.fork: not with clique"):
        spec_of(genesis={"fork": "amsterdam"})
    with pytest.raises(SpecError, match="these forks come before amsterdam"):
        parse_spec({"name": "bank", "genesis": {"fork": "amsterdam", "fork_times": {"bpo1": 5}}})
