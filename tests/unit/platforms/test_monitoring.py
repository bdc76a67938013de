"""Prometheus metrics and configuration, the alerts, and the Grafana dashboard."""

from __future__ import annotations

import ast
import json
import re
import shutil
import subprocess
import time
from pathlib import Path
from typing import Any

import pytest
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.parser import text_string_to_metric_families
from ruamel.yaml import YAML

from quorumkit.engines.bft.cometbft import MissedProposals, RoundState, Step
from quorumkit.engines.node_files import record_of
from quorumkit.errors import SpecError
from quorumkit.model.node_status import DiskUsage, NodeStatus
from quorumkit.node.metrics import NodeMetrics
from quorumkit.node.state import RunningState
from quorumkit.platforms.addons import SERVICES, prometheus_config, shared_file
from quorumkit.platforms.compose.render import render_compose, render_exchanged_compose
from quorumkit.util.certificates import expiry_of
from support.certificates import authority
from support.paths import ROOT
from support.required import require
from support.samples import planned, spec_of

RULES: dict[str, Any] = YAML(typ="safe", pure=True).load(shared_file("rules.yaml"))
ALERTS = [rule["alert"] for group in RULES["groups"] for rule in group["rules"]]

BFT_FIGURES = {
    "missed_turns_total": {"node2": 3},
    "rejected_proposals_total": 0,
    "pooled_transactions": {"pending": 4},
    "block_build_seconds": 0.01,
    "proposal_check_seconds": 0.02,
    "clock_ahead_seconds": 0.1,
    "waits_for": None,
    "consensus_step": "propose",
    "empty_block_period_seconds": 60,
    "private_block": 201,
    "rpc_certificate_expiry_timestamp_seconds": 2_000_000_000,
    "private_catching_up": 0,
    "private_not_compared": 0,
    "stopped_private_contracts": {"0xc0": 150},
}


async def running(tmp_path: Path) -> NodeStatus:
    """A node whose client has just seen its 200th block."""
    record = record_of(network := planned(spec_of(4)), network.node(1))
    status = NodeStatus("node1")
    status.describe(record)

    state = RunningState(status, lambda state, error: None)
    state.begin(record)
    for number in (199, 200, 201):
        state.on_head(number, f"0x{number:064x}".replace("0x00", "0xab"))
    state._restart_stall_timer(record)
    status.figures, status.disk = dict(BFT_FIGURES), DiskUsage(1000, 9000, 100, 90)
    status.last_backup = time.time()
    return status


def samples_of(status: NodeStatus, **more: Any) -> dict[str, tuple[float, dict[str, str]]]:
    """Returns the value and labels of each metric's last sample."""
    registry = CollectorRegistry()
    registry.register(NodeMetrics("bank", lambda: [status], **more))
    families = text_string_to_metric_families(generate_latest(registry).decode())
    return {sample.name: (sample.value, sample.labels) for family in families for sample in family.samples}


async def test_node_exports_the_metrics_that_alerts_need(tmp_path: Path) -> None:
    ca = authority(tmp_path / "ca") / "ca.pem"
    status = await running(tmp_path)
    metrics = samples_of(status, directories=lambda: {"node1": tmp_path}, certificate=ca)
    assert metrics["quorumkit_block_number"][0] == 201
    assert metrics["quorumkit_checkpoint_number"][0] == 200
    assert metrics["quorumkit_checkpoint_hash"][0] == 0xAB << 40
    assert metrics["quorumkit_block_period_seconds"][0] == 1
    assert metrics["quorumkit_quorum"][0] == 3
    assert abs(metrics["quorumkit_block_seen_timestamp_seconds"][0] - time.time()) < 60
    assert metrics["quorumkit_build_info"][1]["client"] == f"geth {spec_of(4).engine.version}"
    assert metrics["quorumkit_missed_turns_total"] == (
        3,
        {"network": "bank", "node": "node1", "role": "validator", "of": "node2"},
    )
    assert metrics["quorumkit_disk_size_bytes"][0] == shutil.disk_usage(tmp_path).total
    assert 86_000 < metrics["quorumkit_certificate_expiry_timestamp_seconds"][0] - time.time() < 2 * 86_400 + 60


async def test_alerts_and_dashboard_use_only_existing_metrics(tmp_path: Path) -> None:
    ca = authority(tmp_path / "ca") / "ca.pem"
    there = set(samples_of(await running(tmp_path), directories=lambda: {"node1": tmp_path}, certificate=ca))
    there |= {"quorumkit_process_cpu_seconds_total"}
    for text in (shared_file("rules.yaml").decode(), shared_file("dashboard.json").decode()):
        expressions = re.sub(r"\w+\.md|\"(uid|tags|name)\": .*", "", text)
        assert set(re.findall(r"quorumkit_[a-z_]+", expressions)) <= there


def test_checkpoint_round_trips_through_json() -> None:
    status = NodeStatus("node1", checkpoint=(200, "0xab"))
    assert NodeStatus.from_json(json.loads(json.dumps(status.to_json()))) == status


async def test_undecided_round_counts_as_a_missed_turn() -> None:
    def at(height: int, number: int, proposer: str) -> RoundState:
        return RoundState(height, number, Step.PROPOSE, proposer, (), ())

    async def deciding_round(height: int) -> int:
        return {7: 1, 8: 2, 9: 1}[height]

    missed = MissedProposals()
    for state in (at(7, 0, "A"), at(7, 0, "A"), at(7, 1, "B"), at(8, 0, "C"), at(8, 2, "E"), at(9, 0, "A")):
        await missed.look(state, deciding_round)
    assert missed.by_proposer == {"A": 1, "C": 1}
    await missed.look(at(10, 0, "C"), deciding_round)  # the second round was over between two looks
    assert missed.by_proposer == {"A": 2, "C": 1}


def test_certificate_expiry(tmp_path: Path) -> None:
    ca = authority(tmp_path / "ca")
    assert 2 * 86_400 - 60 < expiry_of(ca / "ca.pem") - time.time() < 2 * 86_400 + 60
    for nonsense in ("", "no certificate", "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n"):
        (tmp_path / "it.pem").write_text(nonsense)
        with pytest.raises(ValueError):
            expiry_of(tmp_path / "it.pem")


def test_compose_runs_confined_prometheus_and_grafana() -> None:
    spec = spec_of(4, runtime="compose", monitoring=True)
    files = render_compose(planned(spec), image="quorumkit/node:1", user="1000:1000", subnet="172.28.0.0/24")
    project = YAML(typ="safe", pure=True).load(files["compose.yaml"])
    for name in SERVICES:
        service = project["services"][name]
        assert service["read_only"] is True and service["cap_drop"] == ["ALL"] and service["user"] == "1000:1000"
        assert all(port.startswith("127.0.0.1:") for port in service["ports"])
        mapped = [volume.split(":")[0].removeprefix("./") for volume in service["volumes"] if volume.endswith(":ro")]
        assert set(mapped) <= set(files)
    assert project["services"]["node1"]["environment"] == {"QUORUMKIT_HEALTH": "0.0.0.0:9545"}
    (job,) = json.loads(files["monitoring/prometheus.yml"])["scrape_configs"]
    assert job["static_configs"] == [{"targets": [f"node{n}:9545" for n in (1, 2, 3, 4)]}]
    without = render_compose(
        planned(spec_of(4, runtime="compose")), image="quorumkit/node:1", user="1000:1000", subnet="172.28.0.0/24"
    )
    assert set(without) == {"compose.yaml", ".env"}
    assert b"prometheus" not in without["compose.yaml"]


def test_third_party_images_are_pinned_by_digest() -> None:
    compose = spec_of(4).compose
    for image in (compose.gateway_image, compose.prometheus_image, compose.grafana_image):
        assert re.fullmatch(r"[a-z/]+:[^@]+@sha256:[0-9a-f]{64}", image)


def test_nodes_without_shared_data_are_scraped_too() -> None:
    spec = spec_of(2, runtime="compose", identities="exchanged", monitoring=True)
    endpoints = [node.endpoints for node in planned(spec).nodes]
    files = render_exchanged_compose(
        spec, ["node1", "node2"], endpoints, image="i:1", user="1:1", secret="join-secret", network_id="m"
    )
    assert {*SERVICES} < set(YAML(typ="safe", pure=True).load(files["compose.yaml"])["services"])


def test_processes_need_an_external_prometheus() -> None:
    with pytest.raises(SpecError, match=r"monitoring: only with runtime compose or kubernetes"):
        spec_of(4, monitoring=True)


def check(tmp_path: Path, *arguments: str) -> None:
    require("promtool")  # in Debian's package prometheus
    done = subprocess.run(["promtool", *arguments], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_prometheus_accepts_the_configuration(tmp_path: Path) -> None:
    (tmp_path / "rules.yaml").write_bytes(shared_file("rules.yaml"))
    (tmp_path / "prometheus.yml").write_text(json.dumps(prometheus_config(["node1:9545"], "rules.yaml")))
    check(tmp_path, "check", "config", "prometheus.yml")


def series(name: str, values: str, **labels: str) -> dict[str, str]:
    named = ",".join(f'{key}="{value}"' for key, value in {"network": "bank", "instance": "a", **labels}.items())
    return {"series": f"{name}{{{named}}}", "values": values}


def node(name: str, values: str, number: int = 1, **labels: str) -> dict[str, str]:
    return series(f"quorumkit_{name}", values, node=f"node{number}", role="validator", **labels)


def problem(code: str, values: str = "1x70", severity: str = "error") -> dict[str, str]:
    return series("quorumkit_problem", values, node="node1", code=code, severity=severity)


AT = "1h"
"""The time at which alerts are evaluated. Samples are a minute apart."""
CASES: dict[str, tuple[list[dict[str, str]], list[dict[str, str]]]] = {
    # For each alert: series that fire it, and similar series that do not.
    "QuorumkitNoBlocks": (
        [
            series("quorumkit_clock_seconds", "0+60x70"),
            node("block_seen_timestamp_seconds", "0+60x50 3000x20"),
            node("block_period_seconds", "1x70"),
        ],
        [
            series("quorumkit_clock_seconds", "2+60x70"),
            node("block_seen_timestamp_seconds", "0+60x60 3600x10"),
            node("empty_block_period_seconds", "900x70"),
            node("block_period_seconds", "1x70"),
        ],
    ),
    "QuorumkitValidatorAbsent": ([problem("validator_absent")], [problem("validator_absent", "1x58 stale")]),
    "QuorumkitDecisionWaits": ([problem("decision_waits", severity="warning")], [problem("port_closed")]),
    "QuorumkitBackupMissing": ([problem("backup_overdue")], [problem("backup_failed", "_x55 1x15")]),
    "QuorumkitProblem": ([problem("port_closed")], [problem("not_ready"), problem("disk", severity="warning")]),
    "QuorumkitFork": (
        [
            node("checkpoint_hash", "7x70"),
            node("checkpoint_hash", "8x70", 2),
            node("checkpoint_number", "100x70"),
            node("checkpoint_number", "100x70", 2),
        ],
        [
            node("checkpoint_hash", "7x70"),
            node("checkpoint_hash", "8x70", 2),
            node("checkpoint_number", "100x70"),
            node("checkpoint_number", "200x70", 2),
        ],
    ),
    "QuorumkitTooFewPeers": (
        [node("peers", "1x70"), node("quorum", "3x70")],
        [node("peers", "2x70"), node("quorum", "3x70")],
    ),
    "QuorumkitValidatorMissesTurns": (
        [node("missed_turns_total", "0+1x70", of="node2")],
        [node("missed_turns_total", "5x70", of="node2")],
    ),
    "QuorumkitProposalRejected": (
        [node("rejected_proposals_total", "0x55 1x15")],
        [node("rejected_proposals_total", "1x70")],
    ),
    "QuorumkitNodeNotReady": ([node("node_ready", "0x70")], [node("node_ready", "1x56 0x14")]),
    "QuorumkitNodeGone": ([node("node_ready", "1x54 stale")], [node("node_ready", "1x70")]),
    "QuorumkitNodeBehind": (
        [node("block_number", "0+60x70"), node("block_number", "0+59x70", 2)],
        [node("block_number", "20+60x70"), node("block_number", "0+60x70", 2)],
    ),
    "QuorumkitPrivateContractStopped": (
        [node("stopped_private_contracts", "7x70", of="0xc0")],
        [node("stopped_private_contracts", "7x58 stale", of="0xc0")],
    ),
    "QuorumkitPrivateTransactionsBehind": (
        [node("block_number", "0+60x70"), node("private_block", "0+60x40 2400x30")],
        [node("block_number", "5+60x70"), node("private_block", "0+60x70")],
    ),
    "QuorumkitPrivateTransactionsIncomplete": (
        [node("private_catching_up", "0x70"), node("private_not_compared", "1x70")],
        [node("private_catching_up", "1x55 0x15"), node("private_not_compared", "0x70")],
    ),
    "QuorumkitClientRestarts": (
        [node("client_restarts_total", "0+1x70")],
        [node("client_restarts_total", "0x55 1x15")],
    ),
    "QuorumkitDiskFills": (
        [
            series("quorumkit_disk_free_bytes", "2000-0.2x70", node="node1"),
            series("quorumkit_disk_size_bytes", "10000x70", node="node1"),
            series("quorumkit_disk_days_left", "15x70", node="node1"),
        ],
        [
            series("quorumkit_disk_free_bytes", "9000-5x70", node="node1"),
            series("quorumkit_disk_days_left", "15x70", node="node1"),
            series("quorumkit_disk_size_bytes", "10000x70", node="node1"),
        ],
    ),
    "QuorumkitClockOff": (
        [series("quorumkit_clock_seconds", "9+60x70")],
        [series("quorumkit_clock_seconds", "1+60x70")],
    ),
    "QuorumkitCertificateEnds": (
        [series("quorumkit_certificate_expiry_timestamp_seconds", "1000000x70", node="node1")],
        [series("quorumkit_certificate_expiry_timestamp_seconds", "2000000x70", node="node1")],
    ),
}


PRIVATE_WAITS = [problem("private"), node("block_number", "9x70"), node("private_block", "8x70")]
OF_ONE_NODE = {
    # A member scrapes only its own node, which has compared itself with the others.
    "QuorumkitFork": ([problem("fork")], [node("checkpoint_hash", "7x70"), node("checkpoint_number", "100x70")]),
    "QuorumkitNodeBehind": ([problem("behind")], [node("block_number", "0+60x70")]),
    "QuorumkitTooFewPeers": ([problem("no_quorum")], [problem("validator_absent")]),
    "QuorumkitClockOff": (
        [problem("clock"), node("clock_ahead_seconds", "-20x70")],
        [node("clock_ahead_seconds", "7x70")],
    ),
    "QuorumkitNodeGone": (
        [node("node_ready", "1x10 stale"), series("up", "1x10 0x60")],
        [node("node_ready", "1x10 stale"), series("up", "1x10 stale")],
    ),
    "QuorumkitPrivateTransactionsBehind": (PRIVATE_WAITS, [*PRIVATE_WAITS, node("stopped_private_contracts", "7x70")]),
}


def test_each_alert_has_a_test_case() -> None:
    assert sorted(CASES) == sorted(ALERTS)


def test_each_alert_has_a_test_with_a_real_fault() -> None:
    """Those tests pass the alert's name to a method of `support.monitoring.Monitor`."""
    awaited = {
        argument.value
        for name in ("test_alerts.py", "test_problems.py")
        for call in ast.walk(ast.parse((ROOT / "tests/network" / name).read_text()))
        if isinstance(call, ast.Call) and getattr(call.func, "attr", None) in ("raises", "assert_shown")
        for argument in call.args
        if isinstance(argument, ast.Constant)
    }
    assert set(ALERTS) - awaited == set()


@pytest.mark.costly
def test_each_alert_fires_when_it_should_and_only_then(tmp_path: Path) -> None:
    """Each case loads only its own alert's rule, as evaluating all rules takes ten times as long."""
    files = []
    for alert, (ill, well) in (*CASES.items(), *OF_ONE_NODE.items()):
        groups = [
            group | {"rules": [rule]} for group in RULES["groups"] for rule in group["rules"] if rule["alert"] == alert
        ]
        (tmp_path / f"{alert}.yaml").write_text(json.dumps({"groups": groups}))
        tests = [
            {
                "interval": "1m",
                "input_series": given,
                "promql_expr_test": [
                    {
                        "expr": f'count(ALERTS{{alertname="{alert}",alertstate="firing"}}) or vector(0)',
                        "eval_time": AT,
                        "exp_samples": [{"labels": "{}", "value": fires}],
                    }
                ],
            }
            for fires, given in ((1, ill), (0, well))
        ]
        files.append(f"tests-{len(files)}.yaml")
        (tmp_path / files[-1]).write_text(json.dumps({"rule_files": [f"{alert}.yaml"], "tests": tests}))
    check(tmp_path, "test", "rules", *files)
