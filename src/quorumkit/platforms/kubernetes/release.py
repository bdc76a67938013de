"""Installs, checks and removes a network's Helm release, its claims and helper pods."""

from __future__ import annotations

import contextlib
import json
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from quorumkit.errors import CorruptFileError, NodeError, RuntimeUnavailableError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import node_name, node_names
from quorumkit.model.network_id import KUBERNETES_LABEL, NETWORK_ID_NAME, ensure_network_id, read_network_id
from quorumkit.model.node_record import RECORD_NAME, read_record
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import SPEC_NAME
from quorumkit.model.values import load_yaml
from quorumkit.platforms.base import CHART_POLL, HELPER_PODS_TIMEOUT, PODS_STOP_TIMEOUT
from quorumkit.platforms.copies import check_no_copy_uses
from quorumkit.platforms.identities import has_node_records, matches_records, recorded_key
from quorumkit.platforms.image import image_tag
from quorumkit.platforms.kubernetes.chart import CHART, Manifest, chart_values, claim, helper_pod, pulled_image
from quorumkit.platforms.kubernetes.cluster import Cluster, Pods, node_image, run, unit_of
from quorumkit.platforms.storage import Inventory, find_lost_storage
from quorumkit.util.tasks import poll

_TIMEOUT = f"--timeout={PODS_STOP_TIMEOUT}s"


class Release:
    """Helm release of one network, installed or not."""

    def __init__(
        self,
        cluster: Cluster,
        directory: NetworkDirectory,
        spec: NetworkSpec,
        pods: Pods,
        ask_nodes: Callable[[], Awaitable[Mapping[str, NodeStatus]]],
    ) -> None:
        """`ask_nodes` returns the status of each running node."""
        self._ask_nodes = ask_nodes
        self._cluster = cluster
        self._directory = directory
        self._spec = spec
        self._pods = pods
        self._is_adopted = False

    async def is_there(self) -> bool:
        return await self._cluster.get("statefulset", self._spec.name) is not None

    async def check_own(self) -> ClusterResources:
        """Returns the network's resources in the cluster.

        Raises:
            RuntimeUnavailableError: resources with the network's name belong to another network.
        """
        found = await find_resources(self._cluster, self._spec.name)
        network_id = read_network_id(self._directory.path)
        check_release(found, network_id)
        if found.runs and found.network_id is None and not self._is_adopted:
            if not matches_records(self._directory, (await self._ask_nodes()).values()):
                raise unlabelled_error(found, network_id)
            self._is_adopted = True
        return found

    async def check(self) -> Inventory:
        """Checks the release and its claims. Raises the errors of `check_own` and `check_claims`."""
        found = await self.check_own()
        lost = self.check_claims(found)
        await self._label_claims(found)
        return Inventory(lost, running=found.runs, is_unproven=bool(found.unlabelled_claims))

    async def _label_claims(self, found: ClusterResources) -> None:
        """Adds the network's label to claims without a label, if their nodes run and are the network's."""
        is_known = (
            found.runs
            and found.unlabelled_claims
            and matches_records(self._directory, (await self._ask_nodes()).values())
        )
        if is_known:
            network_id = ensure_network_id(self._directory.path)
            label = f"{KUBERNETES_LABEL}={network_id}"
            await run(self._cluster.kubectl("label", "persistentvolumeclaims", *found.unlabelled_claims, label))

    def check_claims(self, found: ClusterResources) -> list[str]:
        """Checks the claims before pods start on them. Returns the nodes whose claims are gone.

        Raises:
            RuntimeUnavailableError: a claim is not known to belong to this network.
            NodeError: the claims of all known nodes are gone.
        """
        adopt = found.runs or has_node_records(self._directory)
        check_claims(found, read_network_id(self._directory.path), adopt=adopt)
        names = node_names(self._spec)
        persistence = self._spec.kubernetes.values.get("persistence")
        if isinstance(persistence, dict) and any(str(key).startswith("existing") for key in persistence):
            return []  # the user created the claims, with other names
        present = {name for name in names if f"data-{self._pods.of(name)}" in found.claims}
        return find_lost_storage(self._directory, names, present, what="claims")

    @property
    def image(self) -> str:
        """Image that the spec requests for the pods."""
        return self._spec.kubernetes.image or image_tag(
            self._spec.engine.kind, self._spec.engine.version, self._spec.engine.cometbft
        )

    async def install(self) -> None:
        create = ["--create-namespace"] if self._spec.kubernetes.namespace else []
        await self._with_chart("upgrade", "--install", *create, *await self._overwrite_flags())
        await self._replace_broken()

    async def stateful_set(self) -> Manifest:
        """Returns the StatefulSet that the chart renders for the spec, whether it is installed or not."""
        # --validate renders for the cluster's version; --is-upgrade works without a release too.
        arguments = ("template", "--validate", "--is-upgrade", "--show-only=templates/statefulset.yaml")
        manifest = load_yaml(await self._with_chart(*arguments))
        assert isinstance(manifest, dict)
        return manifest

    async def _with_chart(self, *arguments: str) -> str:
        values = json.dumps(
            chart_values(self._spec, image=self.image, network_id=ensure_network_id(self._directory.path))
        ).encode()
        return await run(self._cluster.helm(*arguments, self._spec.name, str(CHART), "--values=-"), stdin=values)

    async def have_next_pods_run(self, image: str) -> None:
        """Sets the image of pods that are created from now on; running pods keep theirs. The image is the spec's, or
        the previous one. For the previous image the whole release is rolled back, as an older image may not support
        what this chart requires."""
        found = await self._cluster.get("statefulset", self._spec.name)
        if node_image(found["spec"]["template"]) == image:
            return
        if image == pulled_image(self.image):
            await self.install()
        else:
            await run(self._cluster.helm("rollback", self._spec.name, *await self._overwrite_flags()))

    async def _overwrite_flags(self) -> Sequence[str]:
        """Returns flags that make Helm overwrite fields which were changed by hand, for example by `kubectl scale`.
        Helm 3 does so by default; Helm 4 would fail with a conflict."""
        version = await run(self._cluster.helm("version", "--template={{.Version}}"))
        return () if version.startswith("v3.") else ("--server-side=false",)

    async def _replace_broken(self) -> None:
        """Deletes pods that do not run and have outdated settings. A StatefulSet never replaces such pods with
        `OnDelete`, and not always with `RollingUpdate`, even if they would work with the new settings."""
        async for found in poll(lambda: self._cluster.get("statefulset", self._spec.name), every=CHART_POLL):
            if found is None:
                return
            status = found.get("status", {})
            if status.get("observedGeneration", 0) >= found["metadata"]["generation"]:
                break
        broken = [
            name
            for name, pod in (await self._pods.all()).items()
            if pod["metadata"]["labels"].get("controller-revision-hash") != status.get("updateRevision")
            and unit_of(pod).host is None
        ]
        if broken:
            await run(self._cluster.kubectl("delete", "pods", *broken, "--ignore-not-found"))

    async def stop(self) -> bool:
        """Uninstalls the release and keeps its claims. Returns whether there was a release."""
        found = await self.check_own()
        await self._label_claims(found)  # they can be verified only while the nodes run
        if found.chart is not None:
            await self.uninstall()
        return found.chart is not None

    async def uninstall(self) -> None:
        await run(self._cluster.helm("uninstall", self._spec.name, "--wait", _TIMEOUT))
        await run(self._cluster.kubectl("wait", "--for=delete", "pods", self._pods.selector, _TIMEOUT))

    async def remove_claims(self) -> None:
        """Deletes the claims with the network's label, and with them the keys and the chain."""
        found = await find_resources(self._cluster, self._spec.name)
        network_id = read_network_id(self._directory.path)
        claims = found.claims_of(network_id)
        if found.unlabelled_claims and has_node_records(self._directory):
            network_id = ensure_network_id(self._directory.path)
            conflict = unlabelled_error(found, network_id)
            try:
                if not await self._holds_known_node(found.unlabelled_claims):
                    raise conflict
            except NodeError as error:
                raise RuntimeUnavailableError(f"{conflict.message}: {error.message}", hint=conflict.hint) from None
            claims += found.unlabelled_claims
        if claims:
            check_no_copy_uses(self._directory, "claims", claims)
            await run(self._cluster.kubectl("delete", "persistentvolumeclaims", *claims, "--ignore-not-found"))

    async def _holds_known_node(self, claims: Sequence[str]) -> bool:
        """Returns whether a claim holds the node that the network directory has on record. Checks the first claim with
        a known node; no pod may use it.

        Raises:
            NodeError: the claim cannot be read.
            RuntimeUnavailableError: the cluster cannot be reached.
        """
        known = {
            index: key
            for index in (int(claim.rpartition("-")[2]) for claim in claims)
            if (key := recorded_key(self._directory, node_name(index + 1)))
        }
        if not known:
            return False
        index, key = min(known.items())
        async with helper_pods(self._cluster, await self.stateful_set(), [index]) as (pod,):
            text = await run(self._cluster.in_pod(pod, ["busybox", "cat", f"/node/{RECORD_NAME}"]))
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, RECORD_NAME).write_text(text, encoding="utf-8")
            try:
                return read_record(Path(folder)).identity.enode_key == key
            except CorruptFileError:
                return False

    async def why_no_pods(self) -> str:
        """Returns the error of a StatefulSet that cannot create pods, for example because of the namespace's policies;
        empty if it is unknown. Only the StatefulSet's events have it."""
        events = await self._cluster.get(
            "events", f"--field-selector=involvedObject.name={self._spec.name},reason=FailedCreate"
        )
        found = [str(event.get("message", "")) for event in (events or {}).get("items", [])]
        return " ".join(found[-1].split()) if found else ""


# Resources in the cluster with a network's name: release, pods and claims. Checks that they belong to the network.
#
# All resources have the network id as a label. Older resources without a label belong to the network if their nodes
# have the keys that the network directory has on record.


_CHART = "quorumkit-"
_ANY_STATE = ("--deployed", "--failed", "--pending", "--superseded", "--uninstalled", "--uninstalling")
"""Flags that list releases in every state: Helm 3 lists only some states by default, and Helm 4 has no `--all`."""
_RENAME_HINT = f"give this network another name or another kubernetes.namespace in {SPEC_NAME}"


@dataclass(frozen=True)
class ClusterResources:
    """Resources with one name in one namespace. A network id is None if the resource has no label."""

    name: str
    chart: str | None
    """Name and version of the Helm release's chart; None if there is no release."""
    runs: bool
    """Whether the StatefulSet exists."""
    network_id: str | None
    """Network id of the StatefulSet."""
    claims: Mapping[str, str | None]
    """Network id of each claim, by the claim's name."""

    @property
    def unlabelled_claims(self) -> list[str]:
        return sorted(claim for claim, network_id in self.claims.items() if network_id is None)

    def claims_of(self, network_id: str | None) -> list[str]:
        """Returns the claims with that network id."""
        return sorted(claim for claim, found in self.claims.items() if network_id is not None and found == network_id)


async def find_resources(cluster: Cluster, name: str) -> ClusterResources:
    """Finds the resources with that name.

    Raises:
        RuntimeUnavailableError: the cluster cannot be reached.
    """
    listing = cluster.helm("list", *_ANY_STATE, "--filter", f"^{name}$", "--output", "json")
    listed = json.loads(await run(listing) or "[]")
    found = await cluster.get("statefulset", name)
    # Selects by labels that do not depend on `nameOverride`.
    selector = f"--selector=app.kubernetes.io/instance={name},quorumkit.org/validators"
    claims = await cluster.get("persistentvolumeclaims", selector)
    return ClusterResources(
        name,
        chart=listed[0]["chart"] if listed else None,
        runs=found is not None,
        network_id=_network_id_of(found) if found else None,
        claims={claim["metadata"]["name"]: _network_id_of(claim) for claim in (claims or {}).get("items", [])},
    )


def check_release(found: ClusterResources, network_id: str | None) -> None:
    """Checks that the release can belong to this network. If it has no label, the caller compares its nodes' keys.

    Raises:
        RuntimeUnavailableError: the release belongs to another network.
    """
    if found.chart is not None and not found.chart.startswith(_CHART):
        raise RuntimeUnavailableError(
            f"another release is named {found.name}, of the chart {found.chart}", hint=_RENAME_HINT
        )
    if found.network_id is not None and found.network_id != network_id:
        own = f"the id of this network is {network_id}" if network_id else "this network has no id yet"
        raise RuntimeUnavailableError(
            f"another network is named {found.name} here: its StatefulSet has the label "
            f"{KUBERNETES_LABEL}={found.network_id}, and {own}",
            hint=_RENAME_HINT,
        )


def check_claims(found: ClusterResources, network_id: str | None, *, adopt: bool) -> None:
    """Checks the claims before pods start on them. `adopt` accepts claims without a label; the caller checks their
    nodes once they run.

    Raises:
        RuntimeUnavailableError: a claim belongs to another network.
    """
    foreign = sorted(claim for claim, other in found.claims.items() if other is not None and other != network_id)
    if foreign:
        raise RuntimeUnavailableError(
            f"another network named {found.name} left {', '.join(foreign)}, with its keys and chain",
            hint=f"{_RENAME_HINT}; or, if {NETWORK_ID_NAME} was lost, write {found.claims[foreign[0]]} to it",
        )
    if found.unlabelled_claims and not adopt:
        raise unlabelled_error(found, network_id)


def unlabelled_error(found: ClusterResources, network_id: str | None) -> RuntimeUnavailableError:
    """Returns the error for resources that have no label and are not known to belong to this network."""
    if found.runs:
        what = f"a network named {found.name} exists already, and is"
        thing = f"statefulset {found.name}"
    else:
        verbs = "exist already, and are" if len(found.unlabelled_claims) > 1 else "exists already, and is"
        what = f"{', '.join(found.unlabelled_claims)} {verbs}"
        thing = f"pvc {' '.join(found.unlabelled_claims)}"
    return RuntimeUnavailableError(
        f"{what} not known to belong to this network",
        hint=f"if it does: kubectl label {thing} {KUBERNETES_LABEL}={network_id or 'ID'}; otherwise {_RENAME_HINT}",
    )


def _network_id_of(thing: object) -> str | None:
    assert isinstance(thing, dict)
    label = thing["metadata"].get("labels", {}).get(KUBERNETES_LABEL)
    return None if label is None else str(label)


# Reads and writes the claims of stopped pods, through helper pods.


async def make_claims(cluster: Cluster, stateful_set: Manifest, indexes: Sequence[int]) -> None:
    """Creates missing claims, as the StatefulSet would."""
    await _apply(cluster, [manifest for index in indexes if (manifest := claim(stateful_set, index))])


@contextlib.asynccontextmanager
async def helper_pods(cluster: Cluster, stateful_set: Manifest, indexes: Sequence[int]) -> AsyncIterator[list[str]]:
    """Starts helper pods that have these nodes' claims at /node, and returns their names. Deletes the pods after the
    block.

    Raises:
        NodeError: the pods did not start.
    """
    pods = [helper_pod(stateful_set, index) for index in indexes]
    names = [pod["metadata"]["name"] for pod in pods]
    try:
        await _apply(cluster, pods)
        ready = ["--for=condition=Ready", f"--timeout={HELPER_PODS_TIMEOUT}s"]
        try:
            await run(cluster.kubectl("wait", "pods", *names, *ready))
        except RuntimeUnavailableError as error:
            raise NodeError(
                f"the nodes' claims cannot be reached: {error.message}", hint=f"see `kubectl describe pod {names[0]}`"
            ) from None
        yield names
    finally:
        # Returns without waiting, so that Ctrl-C works at once; another helper pod of the same name may have to wait.
        await run(cluster.kubectl("delete", "pods", *names, "--ignore-not-found", "--wait=false"))


async def _apply(cluster: Cluster, things: Sequence[Any]) -> None:
    if things:
        content = json.dumps({"apiVersion": "v1", "kind": "List", "items": things}).encode()
        await run(cluster.kubectl("apply", "--filename=-"), stdin=content)
