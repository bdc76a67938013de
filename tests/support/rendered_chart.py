"""Renders the chart without a cluster."""

from __future__ import annotations

import copy
import functools
import json
import re
import subprocess
from pathlib import Path
from typing import Any

from ruamel.yaml import YAML

from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import parse_spec
from quorumkit.model.values import load_yaml
from support.cluster import CHART

FOUNDER: dict[str, Any] = {"replicaCount": 1, "member": {"name": "bank", "host": "bank.example"}}
INVITED: dict[str, Any] = {
    "replicaCount": 1,
    "member": {"host": "insurer.example", "invitation": {"existingSecret": "invitation"}},
}


def defaults() -> dict[str, Any]:
    return dict(YAML(typ="safe", pure=True).load((CHART / "values.yaml").read_text(encoding="utf-8")))


def run(values: dict[str, Any], chart: Path = CHART, *more: str) -> subprocess.CompletedProcess[str]:
    words = ["helm", "template", "mynet", str(chart), "--kube-version", "1.34.0", "--values=-", *more]
    return subprocess.run(words, input=json.dumps(values), capture_output=True, text=True, check=False, timeout=120)


def rendered(values: dict[str, Any] | None = None, chart: Path = CHART, *more: str) -> dict[tuple[str, str], Any]:
    done = run(values or {}, chart, *more)
    assert done.returncode == 0, done.stderr
    return by_name(done.stdout)


@functools.cache
def _parse(document: str) -> Any:
    return YAML(typ="safe", pure=True).load(document)


def resources(text: str) -> dict[tuple[str, str], Any]:
    """Returns the documents by kind and name. Parsing takes as long as Helm, and most are the same in each render."""
    found = (copy.deepcopy(_parse(document)) for document in re.split(r"(?m)^---\n", text))
    return {(each["kind"], each["metadata"]["name"]): each for each in found if each}


def by_name(text: str) -> dict[tuple[str, str], Any]:
    result = resources(text)
    for secret in ("mynet-join", "mynet-operator"):
        result.get(("Secret", secret), {}).pop("data", None)  # another each time
    return result


def refused(values: dict[str, Any]) -> str:
    done = run(values)
    assert done.returncode != 0, "taken"
    return done.stderr


def cautions(values: dict[str, Any]) -> str:
    """Returns what a render says about values without effect."""
    metadata = rendered(values)["StatefulSet", "mynet"]["metadata"]
    return str(metadata.get("annotations", {}).get("quorumkit.org/caution", ""))


def spec_in(documents: dict[tuple[str, str], Any]) -> NetworkSpec:
    return parse_spec(load_yaml(documents["ConfigMap", "mynet-spec"]["data"]["quorumkit.yaml"]))
