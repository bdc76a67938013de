"""`doctor`: the container runtime, the cluster and the clients."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest
from click.testing import CliRunner

from quorumkit.cli.checks import doctor
from quorumkit.engines.base import Binary
from quorumkit.engines.goquorum.install import GoQuorumInstaller
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec_file import spec_to_yaml
from quorumkit.operations.checks.doctor import run_checks
from quorumkit.util.reporting import Finding
from support.container_engines import engine_script
from support.samples import spec_of


@pytest.fixture(autouse=True)
def kubeconfig(tmp_path, monkeypatch):
    path = tmp_path / "kubeconfig"
    path.write_text("current-context: test")
    monkeypatch.setenv("KUBECONFIG", f"{tmp_path / 'missing'}:{path}")
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    return path


def found() -> dict[str, Finding]:
    return {finding.subject: finding for finding in run_checks()}


DOCKER = (
    engine_script()
    + """case "$1 $2" in
"compose version") echo v2.29.1 ;;
"image inspect") %s ;;
esac"""
)
MISSING = 'echo "Error: No such image: $3" >&2; exit 1'


def test_everything_installed(programs: Callable[[str, str], None]) -> None:
    answer = [{"Id": "sha256:1", "Size": 140_000_000, "Config": {"Labels": {}}}]
    programs("docker", DOCKER % (f"echo '{json.dumps(answer)}'"))
    findings = found()
    assert findings["docker"].text == "Docker 27.1.0 answers"
    assert findings["compose"].text == "2.29.1, as `docker compose`"
    assert "140 MB" in findings["node image"].text
    assert [findings[name].verdict for name in ("docker", "compose", "node image")] == ["ok"] * 3


def test_every_client_program_is_listed(programs: Callable[[str, str], None]) -> None:
    programs("go", "echo go1.24.1")
    findings = found()
    for program, kind in ("geth 1.13.15", "clique"), ("geth 1.17.12", "bft"), ("CometBFT 0.40.0", "bft"):
        assert findings[program].text == f"not built yet; for consensus kind {kind}"
    # It is new enough for one build, but not for the other.
    assert findings["go"].verdict == "note" and "no Go 1.25 to 1.27" in findings["go"].text


def test_image_that_is_not_built_yet(programs: Callable[[str, str], None]) -> None:
    programs("docker", DOCKER % (MISSING))
    image = found()["node image"]
    assert image.verdict == "note" and "not built yet" in image.text
    assert "quorumkit image build" in str(image.advice)


def test_missing_docker_is_only_a_note(programs: Callable[[str, str], None]) -> None:
    findings = found()
    for name in ("docker", "compose"):
        assert findings[name].verdict == "note"
        assert "not on PATH" in findings[name].text and findings[name].advice
    assert "node image" not in findings


@pytest.mark.parametrize(
    ("stderr", "text", "advice"),
    [
        (
            "Cannot connect to the Docker daemon at unix:///x. Is the docker daemon running?",
            "is not running",
            "start it",
        ),
        (
            "permission denied while trying to connect to the Docker daemon at unix:///x",
            "no permission",
            "group",
        ),
    ],
)
def test_daemon_that_does_not_answer(stderr: str, text: str, advice: str, programs: Callable[[str, str], None]) -> None:
    programs("docker", f'if [ "$1" = compose ]; then echo v2.29.1; else echo "{stderr}" >&2; exit 1; fi')
    findings = found()
    assert findings["docker"].verdict == "note"
    assert text in findings["docker"].text and advice in str(findings["docker"].advice)
    assert findings["compose"].verdict == "ok"


@pytest.mark.parametrize(("version", "verdict"), [("1.29.2", "note"), ("1.28.0", "note"), ("v2.0.1", "ok")])
def test_version_of_the_standalone_compose(version: str, verdict: str, programs: Callable[[str, str], None]) -> None:
    programs("docker", "exit 1")
    programs("docker-compose", f"echo {version}")
    compose = found()["compose"]
    assert compose.verdict == verdict
    assert compose.text.startswith(version.removeprefix("v")) and "`docker-compose`" in compose.text


def test_command_prints_text_and_json(programs: Callable[[str, str], None]) -> None:
    programs("docker", DOCKER % (MISSING))
    result = CliRunner().invoke(doctor, [])
    assert "node image" in result.output and "quorumkit image build" in result.output
    answer = json.loads(CliRunner().invoke(doctor, ["--json"]).output)
    assert {"docker", "compose", "node image"} <= {finding["subject"] for finding in answer["findings"]}


KUBECTL = 'echo \'{"clientVersion": {}, "serverVersion": {"gitVersion": "%s"}}\''


@pytest.mark.parametrize(("version", "verdict"), [("v1.34.4", "ok"), ("v1.28.0-eks-1", "ok"), ("v1.27.9", "note")])
def test_cluster_is_reported(version: str, verdict: str, programs: Callable[[str, str], None]) -> None:
    programs("kubectl", KUBECTL % version)
    programs("helm", "echo v3.19.5")
    finding = found()["kubernetes"]
    assert finding.verdict == verdict
    assert finding.text.startswith(f"{version} answers, Helm v3.19.5")


def test_network_of_processes_asks_neither_docker_nor_a_cluster(programs, tmp_path: Path) -> None:
    for name in ("docker", "helm", "kubectl"):
        programs(name, f"echo > {tmp_path}/asked")
    subjects = {finding.subject for finding in run_checks(only_for=spec_of(1))}
    assert "python" in subjects and not subjects & {"docker", "kubernetes", "goquorum"}
    assert not (tmp_path / "asked").exists()


def test_pod_reports_the_client_of_its_image_and_its_own_memory(monkeypatch, tmp_path: Path) -> None:
    monkeypatch.setenv("QUORUMKIT_NODE_DIR", str(tmp_path))
    monkeypatch.setenv("QUORUMKIT_ENGINE_BINARY", str(tmp_path / "geth"))
    monkeypatch.setattr("quorumkit.util.control_groups.container_limit", lambda: 2**29)
    findings = found()
    assert findings.keys() >= {"client", "memory"} and not findings.keys() & {"go", "java", "disk", "docker"}
    assert (findings["client"].verdict, findings["memory"].text) == ("missing", "this container may use 0.5 GiB")
    assert str(tmp_path / "geth") in findings["client"].text


def test_missing_cluster_is_only_a_note(programs: Callable[[str, str], None]) -> None:
    assert "helm is not on PATH: no `kubernetes` runtime" in found()["kubernetes"].text
    programs("helm", "echo v3.19.5")
    assert "kubectl is not on PATH" in found()["kubernetes"].text
    refusal = "The connection to the server localhost:8080 was refused - did you specify the right host or port?"
    programs("kubectl", f'echo "{refusal}" >&2; exit 1')
    finding = found()["kubernetes"]
    assert finding.verdict == "note"
    assert "the cluster cannot be reached" in finding.text and "KUBECONFIG" in str(finding.advice)


def test_goquorum_binary_is_optional(
    programs: Callable[[str, str], None], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only GoQuorum networks need it."""
    monkeypatch.setenv("QUORUMKIT_CACHE", str(tmp_path / "cache"))
    without_docker = found()["goquorum"]
    programs("docker", DOCKER % (MISSING))
    absent = found()["goquorum"]
    for finding in (without_docker, absent):
        assert finding.verdict == "note" and "quorumengineering/quorum:24.4.1 is not in the local store" in finding.text
        assert "--engine-binary" in str(finding.advice) and "engine.image" in str(finding.advice)
    answer = [{"Id": "sha256:1", "Size": 140_000_000, "Config": {"Labels": {}}}]
    programs("docker", DOCKER % (f"echo '{json.dumps(answer)}'"))
    present = found()["goquorum"]
    assert present.verdict == "note" and "will be copied from quorumengineering/quorum:24.4.1" in present.text


def test_cached_goquorum_binary_is_listed(
    programs: Callable[[str, str], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(GoQuorumInstaller, "find", lambda self, version: Binary(Path("/geth"), version, "ab" * 32))
    kept = found()["goquorum"]
    assert kept.verdict == "ok" and "24.4.1 copied from" in kept.text and "abababab" in kept.text


def test_clock_far_from_network_time_is_reported(programs: Callable[[str, str], None]) -> None:
    statuses = [NodeStatus("node1", figures={"clock_ahead_seconds": -7200.0})]
    clock = next(finding for finding in run_checks(statuses) if finding.subject == "clock")
    assert clock.text.startswith("its clock is 2 hours behind the chain's time")
    assert clock.advice is not None
    assert "NTP" in clock.advice


@pytest.mark.parametrize("content", [None, "", 'current-context: ""', "{"])
def test_kubectl_does_not_run_without_a_configured_cluster(content, programs, kubeconfig, tmp_path, monkeypatch):
    for name in ("helm", "kubectl"):
        programs(name, f"echo > {tmp_path}/asked")
    if content is None:
        monkeypatch.delenv("KUBECONFIG")
        monkeypatch.setenv("HOME", str(tmp_path))
    else:
        kubeconfig.write_text(content)
    monkeypatch.chdir(tmp_path)
    assert CliRunner().invoke(doctor, []).output.count("no kubeconfig selects a cluster") == 1
    NetworkDirectory(tmp_path).spec.write_bytes(spec_to_yaml(spec_of(1, runtime="kubernetes")))
    assert CliRunner().invoke(doctor, []).output.count("no kubeconfig selects a cluster") == 2
    assert not (tmp_path / "asked").exists()
