"""A member whose node is the only one that a real Prometheus scrapes, with the alerts as they are shipped."""

from __future__ import annotations

import contextlib
import json
import shutil
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from quorumkit.dashboard.health import summarize_health
from quorumkit.model.node_status import NodeStatus
from quorumkit.platforms.addons import prometheus_config, shared_file
from support.members import edit_spec, own_status
from support.networks import RunningNetwork, eventually, quorumkit
from support.ports import free_ports

needs_prometheus = pytest.mark.skipif(not shutil.which("prometheus"), reason="needs Prometheus (Debian: prometheus)")

_OUTLAST_FAULTS = {"QuorumkitValidatorMissesTurns", "QuorumkitProposalRejected", "QuorumkitClientRestarts"}
"""Alerts that count the events of the last 10 or 15 minutes."""


@dataclass
class Monitor:
    """The outputs of one member."""

    member: RunningNetwork
    metrics_url: str
    prometheus_url: str

    def metrics(self) -> str:
        return _get(self.metrics_url)

    def query(self, expression: str) -> list[dict]:
        url = f"{self.prometheus_url}/api/v1/query?query={urllib.parse.quote(expression)}"
        return json.loads(_get(url))["data"]["result"]

    def alerts(self) -> set[str]:
        """Returns the alerts whose conditions hold. They fire once these have lasted."""
        (group,) = json.loads(_get(f"{self.prometheus_url}/api/v1/rules"))["data"]["groups"]
        assert not [rule for rule in group["rules"] if rule["health"] == "err"]
        found = {rule["name"] for rule in group["rules"] if rule["alerts"]}
        if "QuorumkitDiskFills" in found and not self.query("quorumkit_disk_days_left"):
            found.remove("QuorumkitDiskFills")  # other programs fill this machine's disk
        return found

    @contextlib.contextmanager
    def raises(self, *alerts: str, timeout: float = 60) -> Iterator[None]:
        """Asserts that the alerts are absent before the block, and appear after it."""
        eventually(lambda: self.alerts().isdisjoint(alerts), f"none of {alerts}", timeout=30, pause=0.5)
        yield
        for alert in alerts:
            eventually(lambda alert=alert: alert in self.alerts(), alert, timeout=timeout, pause=0.5)

    def assert_shown(self, code: str, words: str, alert: str, *, fails: bool = True) -> None:
        """Asserts that all seven outputs show the problem, within a minute. `fails` is the verdict of `check`."""
        member = self.member
        eventually(lambda: code in codes_of(member), f"the problem {code}", timeout=60, pause=0.5)
        assert words in member.run("status").out
        # With the directory of a network of processes, `doctor` asks neither Docker nor a cluster.
        for command in (("check", "--timeout", "0"), ("doctor",)):
            done = quorumkit(*command, member.path)
            assert (done.code, words in done.out) == (int(fails), True), done.out + done.err
        done = quorumkit("up", member.path, "--timeout", "5")
        assert words in done.out + done.err, done.out + done.err
        health = summarize_health("bft", [NodeStatus.from_json(own_status(member))], unseen=1)
        assert health.level != "good" and any(words in reason.text for reason in health.reasons)
        assert f'code="{code}"' in self.metrics()
        eventually(lambda: alert in self.alerts(), alert, timeout=30, pause=0.5)

    def assert_healthy(self, *others: RunningNetwork) -> None:
        """Asserts that the problems of these members end, and the alerts too."""
        for member in (*others, self.member):
            eventually(lambda member=member: not codes_of(member), f"no problem on {member.path}", pause=0.5)
        checked = self.member.run("check", "--json").json
        assert not any("ports" in text for text in checked["others"]["not_checked"])
        eventually(lambda: self.alerts() <= _OUTLAST_FAULTS, "no alert", timeout=30, pause=0.5)


@contextlib.contextmanager
def monitored(member: RunningNetwork, folder: Path) -> Iterator[Monitor]:
    """Restarts the member with a port for metrics, and runs a Prometheus with its files in `folder`."""
    health, web = free_ports(2)
    monitor = Monitor(member, f"http://127.0.0.1:{health}/metrics", f"http://127.0.0.1:{web}")
    config = prometheus_config([f"127.0.0.1:{health}"], "rules.yaml")
    config["global"] = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    (folder / "rules.yaml").write_bytes(shared_file("rules.yaml"))
    (folder / "prometheus.yml").write_text(json.dumps(config))
    options = ["--config.file=prometheus.yml", "--storage.tsdb.path=samples", f"--web.listen-address=127.0.0.1:{web}"]

    def has_scraped() -> bool:
        with contextlib.suppress(OSError):  # Prometheus is starting
            return bool(monitor.query("quorumkit_node_ready == 1"))
        return False

    with (
        (folder / "prometheus.log").open("w") as log,
        subprocess.Popen(["prometheus", *options], cwd=folder, stderr=log) as server,
    ):
        try:
            member.down()
            edit_spec(member, "ports", health=health)
            member.up()
            eventually(has_scraped, "the first samples", pause=0.5)
            yield monitor
        finally:
            server.kill()


def codes_of(member: RunningNetwork) -> set[str]:
    return {problem["code"] for problem in own_status(member)["problems"] or ()}


def _get(url: str) -> str:
    with urllib.request.urlopen(url, timeout=10) as answer:
        return answer.read().decode()
