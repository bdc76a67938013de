"""Runs kubectl and Helm, and reads the status of pods.

Uses the commands, not a client library: Helm has no library for Python, and kubectl works with the user's own contexts,
log-in plug-ins and proxies, and forwards ports.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from quorumkit.errors import RuntimeUnavailableError
from quorumkit.model.network import node_name
from quorumkit.model.spec import NetworkSpec
from quorumkit.platforms.base import Unit
from quorumkit.platforms.kubernetes.chart import pod_name
from quorumkit.platforms.ports import NODE_CONTAINER
from quorumkit.util.commands import output_of

_UNREACHABLE = re.compile(
    r"connection refused|unable to connect to the server|cluster unreachable|no configuration has been provided"
    r"|the connection to the server|i/o timeout|no such host|invalid configuration|context .* does not exist",
    re.IGNORECASE,
)
_FORWARDING = re.compile(rb"Forwarding from 127\.0\.0\.1:(\d+) ")


@dataclass(frozen=True)
class Cluster:
    """A namespace of a cluster, selected by a kubeconfig context. None selects the default."""

    context: str | None
    namespace: str | None

    def kubectl(self, *arguments: str) -> list[str]:
        context = ["--context", self.context] if self.context else []
        namespace = ["--namespace", self.namespace] if self.namespace else []
        return ["kubectl", *context, *namespace, *arguments]

    def helm(self, *arguments: str) -> list[str]:
        context = ["--kube-context", self.context] if self.context else []
        namespace = ["--namespace", self.namespace] if self.namespace else []
        return ["helm", *context, *namespace, *arguments]

    def in_pod(self, pod: str, command: Sequence[str], *, terminal: bool = False) -> list[str]:
        """Returns the command that runs `command` in a pod, with our stdin."""
        options = ["--stdin", *(["--tty"] if terminal else [])]
        return self.kubectl("exec", *options, pod, f"--container={NODE_CONTAINER}", "--", *command)

    async def ensure_namespace(self) -> None:
        """Creates the configured namespace if it is missing."""
        if self.namespace and await self.get("namespace", self.namespace) is None:
            await run(self.kubectl("create", "namespace", self.namespace))

    async def get(self, *arguments: str) -> Any:
        """Returns the output of `kubectl get` as JSON; None if a single resource does not exist."""
        output = await run(self.kubectl("get", "--ignore-not-found", "--output=json", *arguments))
        return json.loads(output) if output.strip() else None


async def run(command: Sequence[str], *, stdin: bytes | None = None) -> str:
    """Runs kubectl or Helm and returns its standard output. Ctrl-C ends it.

    Raises:
        RuntimeUnavailableError: the command is missing, or failed; the message has its error output.
    """
    return await output_of(command, stdin=stdin, explain=refusal)


def refusal(command: Sequence[str], errors: str) -> RuntimeUnavailableError:
    """Converts the error output of a failed command to an error with one line and a hint."""
    lines = [line.strip() for line in errors.splitlines() if line.strip() and not line.startswith(("W1", "I1", "E1"))]
    text = lines[-1] if lines else "no reason given"
    if match := re.search(r"execution error at \([^)]*\): (?:.*error calling fail: )?(.*)", errors):
        # The chart's own validation failed.
        return RuntimeUnavailableError(match[1].strip(), hint="change quorumkit.yaml, or kubernetes.values in it")
    if "hooks failed" in errors and (match := re.search(r"^error: (.*)\n(?:  try: (.*))?", errors, re.MULTILINE)):
        return RuntimeUnavailableError(match[1], hint=match[2])  # Helm prints the output of the chart's hook
    if "values don't meet the specifications of the schema" in errors:
        wrong = "; ".join(line.removeprefix("- ") for line in lines if line.startswith("- "))
        return RuntimeUnavailableError(f"the chart's values: {wrong or text}", hint="change kubernetes.values")
    if _UNREACHABLE.search(errors):
        return RuntimeUnavailableError(
            f"the cluster cannot be reached: {text.removeprefix('Error: ')}",
            hint="see `kubectl cluster-info`; KUBECONFIG or kubernetes.context in quorumkit.yaml select another",
        )
    if "forbidden" in errors.lower():
        return RuntimeUnavailableError(
            f"the cluster does not allow it: {text.removeprefix('Error: ')}", hint="ask the cluster's administrator"
        )
    # Most likely, Helm was killed before it had finished.
    hint = (
        "if no other Helm command is running: `helm rollback NAME`, then try again"
        if "another operation" in errors
        else None
    )
    return RuntimeUnavailableError(f"{command[0]}: {text.removeprefix('Error: ').removeprefix('error: ')}", hint=hint)


# A network's pods.


class Pods:
    """Pods of one network in one cluster."""

    def __init__(self, cluster: Cluster, spec: NetworkSpec) -> None:
        self._cluster = cluster
        self._spec = spec
        self._ordinals = range(1, spec.nodes.total + 1)
        self.selector = f"--selector=app.kubernetes.io/instance={spec.name},app.kubernetes.io/component=node"

    def of(self, name: str) -> str:
        """Returns the pod of the node `name`."""
        return pod_name(self._spec, self.index(name) + 1)

    def index(self, name: str) -> int:
        """Returns the number in the pod's name."""
        return next(ordinal for ordinal in self._ordinals if node_name(ordinal) == name) - 1

    async def all(self) -> dict[str, dict[str, Any]]:
        """Returns all pods as the API describes them, by name."""
        listed = await self._cluster.get("pods", self.selector)
        return {pod["metadata"]["name"]: pod for pod in (listed or {}).get("items", [])}


# Converts a pod's API resource to a unit with a one-line error. Pure.


FAILED_AFTER = 2
"""Number of restarts by the kubelet after which a container that restarts again counts as failed."""

_IMAGE_ERRORS = {"ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName", "ErrImagePull"}
_ERROR_LINE = re.compile(r"error: |Fatal: |[A-Z]\w*(Error|Exception): ")


def unit_of(pod: dict[str, Any]) -> Unit:
    """Returns the unit of a pod. The error of a failing pod is one line that helps to fix it."""
    if pod["metadata"].get("deletionTimestamp"):
        return Unit("restarting", "its pod is being deleted")
    status = pod.get("status", {})
    for container in status.get("initContainerStatuses", []):  # added by the user
        if _fails(container):
            unit = _container_unit(container, status)
            return replace(unit, error=f"{container['name']}: {unit.error}")
    if containers := status.get("containerStatuses"):
        node = next((each for each in containers if each.get("name") == NODE_CONTAINER), containers[0])
        return _container_unit(node, status)
    if status.get("phase") == "Failed":
        return Unit("failed", f"{status.get('reason', 'failed')}: {_one_line(status.get('message', ''))}")
    for condition in status.get("conditions", []):
        if condition["type"] == "PodScheduled" and condition["status"] == "False":
            return Unit("starting", f"unschedulable: {_one_line(condition.get('message', ''))}")
    return Unit("starting")


def _fails(container: dict[str, Any]) -> bool:
    waiting = container.get("state", {}).get("waiting", {}).get("reason", "")
    return waiting in _IMAGE_ERRORS or waiting.startswith(("Create", "CrashLoop"))


def _container_unit(container: dict[str, Any], status: dict[str, Any]) -> Unit:
    restarts = int(container.get("restartCount", 0))
    now = container.get("state", {})
    waiting = now.get("waiting", {})
    reason = waiting.get("reason", "")
    ended = now.get("terminated") or container.get("lastState", {}).get("terminated")
    if "running" in now:
        address = str(status.get("podIP", ""))
        found = Unit("starting", host=f"[{address}]" if ":" in address else address)
    elif reason in _IMAGE_ERRORS:
        found = Unit("failed", f"image {container['image']} not found: {_image_problem(waiting)}")
    elif reason.startswith("Create"):  # CreateContainerConfigError, CreateContainerError
        found = Unit("failed", f"{reason}: {_one_line(waiting.get('message', ''))}")
    elif ended and (reason == "CrashLoopBackOff" or "terminated" in now):
        found = Unit("failed" if restarts >= FAILED_AFTER else "restarting", f"crashed: {_exit_reason(ended)}")
    else:
        found = Unit("starting")
    return replace(found, restarts=restarts)


def _image_problem(waiting: dict[str, Any]) -> str:
    if waiting["reason"] == "ErrImageNeverPull":
        return "it is never pulled; load it into the cluster, or set kubernetes.image to an image in your registry"
    text = _one_line(waiting.get("message", waiting["reason"]))
    # The message repeats the reason: `Back-off pulling image "X": ErrImagePull: … failed to resolve …: not found`.
    return text.rpartition("failed to resolve reference ")[2] or text


def _exit_reason(ended: dict[str, Any]) -> str:
    lines = [line for line in ended.get("message", "").splitlines() if line.strip()]
    error_line = next((line for line in reversed(lines) if _ERROR_LINE.match(line)), lines[-1] if lines else None)
    if error_line:
        return str(error_line).removeprefix("error: ").strip()
    reason = ended.get("reason", "Error")
    return "out of memory" if reason == "OOMKilled" else f"{reason}, exit code {ended.get('exitCode')}"


def _one_line(text: str) -> str:
    return " ".join(text.split())


def node_image(pod: dict[str, Any]) -> str:
    """Returns the image of a pod's node program."""
    containers = {container["name"]: container for container in pod["spec"]["containers"]}
    return str(containers[NODE_CONTAINER]["image"])
