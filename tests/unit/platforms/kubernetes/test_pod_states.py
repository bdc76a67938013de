"""Pod states and errors, from recorded output of Kubernetes and Helm."""

from __future__ import annotations

from typing import Any

import pytest

from quorumkit.model.node_status import NodeStatus
from quorumkit.platforms.base import Unit
from quorumkit.platforms.kubernetes.cluster import FAILED_AFTER, refusal, unit_of


def pod(container: dict[str, Any] | None = None, **status: Any) -> dict[str, Any]:
    if container is not None:
        status["containerStatuses"] = [{"image": "quorumkit/node:1", "restartCount": 0, **container}]
    return {"metadata": {"name": "mynet-0"}, "status": status}


def waiting(reason: str, message: str = "", **more: Any) -> dict[str, Any]:
    return {"state": {"waiting": {"reason": reason, "message": message}}, **more}


def ended(message: str, reason: str = "Error", code: int = 1) -> dict[str, Any]:
    return {"terminated": {"reason": reason, "exitCode": code, "message": message}}


def test_running_container_can_be_queried() -> None:
    assert unit_of(pod({"state": {"running": {}}, "restartCount": 2})) == Unit("starting", host="", restarts=2)


def test_newly_created_pod() -> None:
    assert unit_of(pod()) == Unit("starting")
    assert unit_of(pod(waiting("ContainerCreating"))) == Unit("starting")


def test_terminating_pod() -> None:
    going = pod({"state": {"running": {}}})
    going["metadata"]["deletionTimestamp"] = "2026-11-24T20:00:00Z"
    state = unit_of(going)
    assert (state.state, state.host) == ("restarting", None)


def test_unschedulable_pod() -> None:
    message = "0/1 nodes are available: 1 Insufficient cpu.\n no new claims to deallocate"
    state = unit_of(
        pod(conditions=[{"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message}])
    )
    # A cluster may grow, so that is no reason to give up.
    assert state == Unit(
        "starting", "unschedulable: 0/1 nodes are available: 1 Insufficient cpu. no new claims to deallocate"
    )


@pytest.mark.parametrize("reason", ["ErrImagePull", "ImagePullBackOff", "InvalidImageName"])
def test_missing_image(reason: str) -> None:
    message = (
        'Back-off pulling image "quorumkit/node:1": ErrImagePull: rpc error: code = NotFound desc = failed to pull and '
        'unpack image "docker.io/quorumkit/node:1": failed to resolve reference "docker.io/quorumkit/node:1": '
        "docker.io/quorumkit/node:1: not found"
    )
    state = unit_of(pod(waiting(reason, message)))
    assert state.state == "failed"
    assert state.error == (
        'image quorumkit/node:1 not found: "docker.io/quorumkit/node:1": docker.io/quorumkit/node:1: not found'
    )


def test_image_that_is_never_pulled_is_reported_with_the_way_out() -> None:
    state = unit_of(pod(waiting("ErrImageNeverPull", "not present with pull policy of Never")))
    assert state.state == "failed"
    assert "load it into the cluster" in str(state.error)


def test_missing_secret() -> None:
    state = unit_of(pod(waiting("CreateContainerConfigError", 'secret "join" not found')))
    assert state == Unit("failed", 'CreateContainerConfigError: secret "join" not found')


@pytest.mark.parametrize(("count", "verdict"), [(0, "restarting"), (FAILED_AFTER, "failed")])
def test_crash_shows_the_last_error(count: int, verdict: str) -> None:
    log = "INFO something\nerror: /etc/quorumkit/quorumkit.yaml: chain_id: Input should be positive\n  try: mend it\n"
    crash = waiting("CrashLoopBackOff", "back-off 10s", lastState=ended(log), restartCount=count)
    assert unit_of(pod(crash)) == Unit(
        verdict,  # type: ignore[arg-type]
        "crashed: /etc/quorumkit/quorumkit.yaml: chain_id: Input should be positive",
        restarts=count,
    )


def test_crash_without_a_message() -> None:
    assert unit_of(pod({"state": ended("", "OOMKilled", 137)})).error == "crashed: out of memory"
    assert unit_of(pod({"state": ended("", "Error", 3)})).error == "crashed: Error, exit code 3"


def test_evicted_pod() -> None:
    state = unit_of(pod(phase="Failed", reason="Evicted", message="The node was low on resource: memory."))
    assert state == Unit("failed", "Evicted: The node was low on resource: memory.")


@pytest.mark.parametrize(
    ("expected", "message", "hint"),
    [
        (
            "The connection to the server 10.0.0.1:6443 was refused - did you specify the right host or port?",
            "cluster cannot be reached",
            "KUBECONFIG",
        ),
        (
            'Error: Kubernetes cluster unreachable: Get "http://localhost:8080/version": dial tcp 127.0.0.1:8080: '
            "connect: connection refused",
            "cluster cannot be reached",
            "KUBECONFIG",
        ),
        ('error: context "prod" does not exist', 'context "prod" does not exist', "kubernetes.context"),
        (
            'Error from server (Forbidden): pods is forbidden: User "me" cannot list resource "pods"',
            'User "me" cannot list',
            "administrator",
        ),
        (
            "Error: UPGRADE FAILED: execution error at (quorumkit/templates/statefulset.yaml:1:4): x: error calling "
            "include: error calling fail: replicaCount: blocks need 3 of the 4 validators",
            "replicaCount: blocks need 3",
            "quorumkit.yaml",
        ),
        (
            "Error: execution error at (quorumkit/templates/statefulset.yaml:1:4): replicaCount: a network of 4 "
            "validators begins with all of them\n\nUse --debug flag to render out invalid YAML\n",
            "replicaCount: a network of 4",
            "quorumkit.yaml",
        ),
        (
            "Error: values don't meet the specifications of the schema(s) in the following chart(s):\nquorumkit:\n"
            "- at '/spread': value must be one of 'soft', 'hard', 'none'\n",
            "at '/spread'",
            "kubernetes.values",
        ),
        (
            "Error: UPGRADE FAILED: another operation (install/upgrade/rollback) is in progress\n",
            "another operation",
            "helm rollback",
        ),
        (
            "voting node6 out (0/3)\nerror: node4 is not removed: of 3 none may fail\n  try: keep more nodes\n"
            "Error: UPGRADE FAILED: pre-upgrade hooks failed: 1 error occurred:\n\t* pod bank-vote-out failed\n\n",
            "node4 is not removed",
            "keep more nodes",
        ),
    ],
)
def test_known_refusal_gets_a_hint(expected: str, message: str, hint: str) -> None:
    error = refusal(["helm"], expected)
    assert message in error.message
    assert hint in str(error.hint)
    assert "\n" not in error.message


def test_unknown_refusal_is_quoted() -> None:
    assert refusal(["kubectl"], "W1124 20:31:28 warning\nError: odd thing\n").message == "kubectl: odd thing"
    assert refusal(["kubectl"], "").message == "kubectl: no reason given"


@pytest.mark.parametrize(
    ("state", "started"),
    [
        ("exchanging", False),
        ("starting", False),
        ("restarting", False),
        ("failed", False),
        ("stopped", False),
        ("waiting", True),
        ("syncing", True),
        ("running", True),
        ("stalled", True),
    ],
)
def test_node_has_started_once_its_client_answers(state: Any, started: bool) -> None:
    assert NodeStatus("node1", state=state).started is started


def test_node_status_ignores_sidecars() -> None:
    beside = {"name": "audit", "image": "audit:1", "restartCount": 9, **waiting("CrashLoopBackOff")}
    node = {"name": "node", "image": "quorumkit/node:1", "restartCount": 1, "state": {"running": {}}}
    both = {"metadata": {"name": "mynet-0"}, "status": {"containerStatuses": [beside, node]}}
    assert unit_of(both) == Unit("starting", host="", restarts=1)


def test_blocking_init_container_is_named() -> None:
    first = {"name": "wait", "image": "no:such", "restartCount": 0, **waiting("ErrImagePull", "not found")}
    before = pod(waiting("PodInitializing"), initContainerStatuses=[first])
    assert (unit_of(before).state, unit_of(before).error) == ("failed", "wait: image no:such not found: not found")
    first |= waiting("PodInitializing")
    assert unit_of(before) == Unit("starting")
