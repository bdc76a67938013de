"""A release of the chart on a real cluster, controlled through helm and kubectl."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support import evidence
from support.clique import CLIQUE
from support.paths import ROOT
from support.waiting import poll

CHART = ROOT / "charts/quorumkit"

TIMEOUT = 240.0
"""Timeout in seconds for every step, generous for busy machines."""

IMAGE = "quorumkit/node"
TAG, NEXT_TAG = "test", "test-next"
LOADER = "QUORUMKIT_TEST_IMAGE_LOADER"
"""The variable with the command that loads a local image into the cluster."""


def eventually(check: Callable[[], Any], what: str, *, timeout: float = TIMEOUT, pause: float = 0.5) -> Any:
    """Polls `check` and returns its first true result."""
    return poll(check, what, timeout=timeout, pause=pause)


def command(*words: str | Path, input: str | None = None, code: int | None = 0) -> subprocess.CompletedProcess[str]:
    evidence.before(words)
    done = subprocess.run(
        [*map(str, words)], capture_output=True, text=True, timeout=2 * TIMEOUT, check=False, input=input
    )
    assert code is None or done.returncode == code, f"{words}: {done.returncode}\n{done.stdout}\n{done.stderr}"
    return done


def template(*arguments: str | Path, code: int = 0, chart: Path = CHART) -> subprocess.CompletedProcess[str]:
    """Runs `helm template`, which needs no cluster."""
    return command("helm", "template", "mynet", chart, "--kube-version", "1.34.0", *arguments, code=code)


@dataclass
class Release:
    """A Helm release in its own namespace."""

    namespace: str
    name: str = "mynet"

    def kubectl(self, *arguments: str, code: int | None = 0, input: str | None = None) -> str:
        return command("kubectl", "--namespace", self.namespace, *arguments, code=code, input=input).stdout

    def get(self, *arguments: str) -> Any:
        return json.loads(self.kubectl("get", "--output=json", *arguments))

    def install(self, *arguments: str, code: int = 0) -> subprocess.CompletedProcess[str]:
        """Installs or upgrades the chart, with Clique unless the arguments name another consensus."""
        options = ["--namespace", self.namespace, "--set", f"image.repository={IMAGE},image.tag={TAG}"]
        options += ["--set", f"network.consensus.kind={CLIQUE[1]}"]
        return command("helm", "upgrade", "--install", self.name, CHART, *options, *arguments, code=code)

    def test(self) -> str:
        """Runs `helm test` as NOTES.txt describes, and returns its output."""
        return command("helm", "--namespace", self.namespace, "test", self.name, "--logs", "--timeout", "6m").stdout

    def uninstall(self) -> None:
        command("helm", "--namespace", self.namespace, "uninstall", self.name, "--wait")
        self.kubectl("delete", "pods", "--selector=app.kubernetes.io/component=test", "--ignore-not-found")
        self.kubectl("wait", "--for=delete", "pods", "--all", "--timeout=180s")

    def abandon(self) -> None:
        """Stops the pods after the tests.

        The namespace is deleted in the background, and its pods would slow down later tests.
        """
        command("helm", "--namespace", self.namespace, "uninstall", self.name, "--ignore-not-found")
        self.kubectl("delete", "pods", "--all", "--grace-period=1", "--ignore-not-found")

    def pods(self) -> dict[str, dict[str, Any]]:
        listed = self.get("pods", "--selector=app.kubernetes.io/component=node")["items"]
        return {pod["metadata"]["name"]: pod for pod in listed}

    def pod(self, index: int) -> dict[str, Any]:
        return dict(self.get("pod", f"{self.name}-{index}"))

    def last_words(self, index: int) -> str:
        """Returns the message of a container's last exit, or an empty string."""
        for container in self.pod(index)["status"].get("containerStatuses", []):
            for state in (container["state"], container["lastState"]):
                if "terminated" in state:
                    return str(state["terminated"].get("message", ""))
        return ""

    def delete_pods(self, *indexes: int) -> None:
        """Deletes the pods and waits until they are gone. Replacements with the same names may exist by then."""
        names = [f"{self.name}-{index}" for index in indexes]
        uids = {name: pod["metadata"]["uid"] for name, pod in self.pods().items() if name in names}
        self.kubectl("delete", "pods", "--wait=false", *names)
        # kubectl's own wait can miss a deletion if a pod with the same name appears at once.
        eventually(
            lambda: not uids.items() & {name: pod["metadata"]["uid"] for name, pod in self.pods().items()}.items(),
            f"{', '.join(names)} went",
        )

    def node(self, index: int) -> dict[str, Any] | None:
        """Returns a node's status from its node program."""
        answer = self.kubectl(
            "exec", f"{self.name}-{index}", "--", "wget", "-q", "-O", "-", "http://127.0.0.1:9545/status", code=None
        )
        return dict(json.loads(answer)[0]) if answer else None

    def console(self, index: int, script: str) -> str:
        return self.kubectl("exec", f"{self.name}-{index}", "--", "quorumkit", "console", "--exec", script).strip()

    def block_hash(self, index: int, number: int) -> str:
        return str(json.loads(self.console(index, f"eth.getBlock({number}).hash")))

    def whole(self, count: int) -> list[dict[str, Any]]:
        """Waits until that many pods are ready and each has exactly the other pods as peers. Returns their statuses."""

        def check() -> list[dict[str, Any]] | None:
            pods = self.pods()
            if len(pods) != count or not all(map(is_ready, pods.values())):
                return None
            nodes = [self.node(index) for index in range(count)]
            complete = [node for node in nodes if node and node["peers"] == node["expected_peers"] == count - 1]
            return complete if len(complete) == count else None

        return list(eventually(check, f"{count} pods in sync, each with {count - 1} peers"))

    def grows_beyond(self, index: int, block: int) -> int:
        """Waits for a newer block on a node and returns its number."""
        return int(
            eventually(
                lambda: (node["block"] or 0) > block and node["block"] if (node := self.node(index)) else None,
                f"a block after {block} on {self.name}-{index}",
            )
        )


def is_ready(pod: dict[str, Any]) -> bool:
    conditions = {each["type"]: each["status"] for each in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


def restarts(pod: dict[str, Any]) -> int:
    return sum(int(each["restartCount"]) for each in pod["status"]["containerStatuses"])
