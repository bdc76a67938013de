"""Runs nodes on Kubernetes, with the Helm chart.

Installs the chart and reports the status of its pods. Kubernetes starts and restarts the pods, which agree on the
genesis among themselves. No key leaves a pod: the network directory has only the spec and the nodes' public records.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Mapping, Sequence
from dataclasses import replace
from functools import partial

from quorumkit.errors import CorruptFileError, NodeError
from quorumkit.model.directory import NetworkDirectory, not_running
from quorumkit.model.network import Network, NodeEndpoints, node_names
from quorumkit.model.node_record import ClientBuild
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.platforms.base import PODS_POLL, REPLACED_PODS_POLL, Command, PlatformTerms, Route, Storage, Unit
from quorumkit.platforms.handle import ask_each
from quorumkit.platforms.kubernetes.chart import claim, claim_name, pod_endpoints, pulled_image
from quorumkit.platforms.kubernetes.cluster import Cluster, Pods, node_image, run, unit_of
from quorumkit.platforms.kubernetes.release import Release, helper_pods, make_claims
from quorumkit.platforms.nodes import ask_through, call_program
from quorumkit.platforms.storage import Inventory, give_file
from quorumkit.util.reporting import Progress
from quorumkit.util.tasks import poll


class KubernetesPlatform:
    """Runs nodes in pods. See `Platform`."""

    def __init__(self, directory: NetworkDirectory, spec: NetworkSpec) -> None:
        self._directory = directory
        self._spec = spec
        self._names = node_names(spec)
        self._cluster = Cluster(spec.kubernetes.context, spec.kubernetes.namespace)
        self._pods = Pods(self._cluster, spec)
        self._release = Release(self._cluster, directory, spec, self._pods, self._ask_nodes)
        self._is_checked = False
        """Whether the release is known to belong to this network."""
        self.terms = PlatformTerms("pod", "`kubectl get pods`", PODS_POLL)

    # Prepare.

    def install(self, progress: Progress | None) -> ClientBuild:
        """Checks that kubectl and Helm can reach the cluster. The cluster itself pulls the image."""
        if progress:
            progress("connecting to the cluster")
            asyncio.run(run(self._cluster.kubectl("version", "--request-timeout=20s")))
            asyncio.run(run(self._cluster.helm("version", "--short")))
        image = pulled_image(self._release.image)
        return ClientBuild(self._spec.engine.version, image=image, digest=image)

    def endpoints(self, present: Sequence[NodeEndpoints | None]) -> list[NodeEndpoints]:
        """Returns the pods' host names."""
        view = ["config", "view", "--minify", "--output=jsonpath={..namespace}"]
        namespace = self._spec.kubernetes.namespace or asyncio.run(run(self._cluster.kubectl(*view))).strip()
        return [pod_endpoints(self._spec, ordinal, namespace or "default") for ordinal in self._spec.nodes.ordinals]

    def needs_first_format(self) -> bool:
        return False  # each node writes its own record

    def write_files(self, network: Network | None) -> None:
        """Does nothing: the chart has all files."""

    # Look.

    async def check(self) -> Inventory:
        return await self._release.check()

    async def units(self) -> dict[str, Unit]:
        if not self._is_checked:
            await self._release.check_own()
            self._is_checked = True
        pods = await self._pods.all()
        if not pods and await self._release.is_there():
            return dict.fromkeys(self._names, Unit("stopped", await self._release.why_no_pods() or None))
        images = {name: node_image(pod) for name, pod in pods.items()}
        return {
            name: replace(unit_of(pods[pod]), build=ClientBuild("", image=images[pod], digest=images[pod]))
            for name in self._names
            if (pod := self._pods.of(name)) in pods
        }

    async def _ask_nodes(self) -> Mapping[str, NodeStatus]:
        pods = await self._pods.all()
        hosts = {name: unit_of(pods[pod]).host for name in self._names if (pod := self._pods.of(name)) in pods}
        return await ask_through(self, {name: host for name, host in hosts.items() if host})

    # Run.

    async def start(self, names: Sequence[str] | None, progress: Progress) -> bool:
        """Starts nodes inside their pods, or installs the release."""
        if names is not None:
            (await ask_each(lambda name: call_program(self, name, "node_start", [name]), names)).of_all()
            return False
        ran = await self._release.is_there()
        if digest := self._spec.genesis.state_sha256:
            await self._give_state(digest, progress)
        progress("installing the chart")
        try:
            await self._release.install()
        except asyncio.CancelledError:  # Ctrl-C
            if not ran:
                progress("interrupted: stopping what was started")
                await self._release.uninstall()
            raise
        return not ran

    async def _give_state(self, digest: str, progress: Progress) -> None:
        """Copies `genesis.state` to each node's claim that lacks it, as it is too large for a ConfigMap."""
        state = self._directory.genesis_state
        if not state.is_file():
            raise CorruptFileError(f"{state} is missing", hint="copy it from a backup, or from a node's directory")
        progress(f"copying {state.name} to the nodes' claims")
        units = await self.units()
        running = [name for name in self._names if name in units and units[name].host]
        for names, create in ((running, False), ([name for name in self._names if name not in running], True)):
            async with self.storage(names, create=create) as storages:
                await asyncio.gather(
                    *(give_file(each.run, state, digest, name=name) for name, each in storages.items() if each.run)
                )

    async def stop(self, names: Sequence[str] | None, progress: Progress, *, delete_storage: bool = False) -> bool:
        """Stops single nodes inside their pods, which keep running, as the StatefulSet would restart them. A recreated
        pod starts its node."""
        if names is not None:
            (await ask_each(lambda name: call_program(self, name, "node_stop", [name]), names)).of_all()
            return True
        progress("stopping pods")
        ran = await self._release.stop()
        if delete_storage:
            progress("removing claims")
            await self._release.remove_claims()
        return ran

    async def restart(self, names: Sequence[str], build: ClientBuild | None = None) -> None:
        """Deletes the pods, and waits until their replacements run."""
        await self._release.check_own()
        if not await self._release.is_there():
            raise not_running(self._directory)
        if build:
            await self._release.have_next_pods_run(build.digest)
        pods = {name: self._pods.of(name) for name in names}
        before = {name: pod["metadata"]["uid"] for name, pod in (await self._pods.all()).items()}
        await run(self._cluster.kubectl("delete", "pods", *pods.values(), "--ignore-not-found"))
        async for present in poll(self._pods.all, every=REPLACED_PODS_POLL):
            now = {name: pod for name, pod in present.items() if pod["metadata"]["uid"] != before.get(name)}
            units = {name: unit_of(now[pod]) for name, pod in pods.items() if pod in now}
            for name, unit in units.items():
                if unit.state == "failed":
                    raise NodeError(f"{name}: {unit.error}", hint=f"see `quorumkit logs {name}`")
            if len(units) == len(names) and all(unit.host is not None for unit in units.values()):
                return

    # Reach.

    def command(
        self, name: str, arguments: Sequence[str], environment: Mapping[str, str], *, terminal: bool = False
    ) -> Command:
        variables = ["env", *(f"{key}={value}" for key, value in environment.items())] if environment else []
        command = self._cluster.in_pod(self._pods.of(name), [*variables, *arguments], terminal=terminal)
        return Command(command, self._directory.path.absolute())

    def logs(self, names: Sequence[str], *, follow: bool, lines: int) -> Command:
        options = [f"--tail={lines}", *(["--follow"] if follow else [])]
        if len(names) == 1:
            selected = [self._pods.of(names[0])]
        else:
            indexes = ",".join(str(self._pods.index(name)) for name in names)
            selected = [f"{self._pods.selector},apps.kubernetes.io/pod-index in ({indexes})"]
            options += ["--prefix", f"--max-log-requests={len(names)}", "--ignore-errors"]
        return Command(self._cluster.kubectl("logs", *selected, *options), self._directory.path.absolute())

    def route(self, name: str) -> Route:
        tunnel = self._cluster.kubectl("port-forward", "--address=127.0.0.1", f"pod/{self._pods.of(name)}")
        return Route(tunnel=tunnel)

    @contextlib.asynccontextmanager
    async def storage(self, names: Sequence[str], *, create: bool = False) -> AsyncGenerator[dict[str, Storage]]:
        """Reads through the nodes' pods, and through helper pods where the node's pod does not run."""
        found = await self._release.check_own()
        there = {} if create else await self._pods.all()
        pods = {
            name: pod
            for name in names
            if (pod := self._pods.of(name)) in there and unit_of(there[pod]).host is not None
        }
        async with contextlib.AsyncExitStack() as helpers:
            if others := [name for name in names if name not in pods]:
                indexes = [self._pods.index(name) for name in others]
                if create:
                    await self._cluster.ensure_namespace()
                stateful_set = await self._release.stateful_set()
                if create:
                    await make_claims(self._cluster, stateful_set, indexes)
                for name, index in zip(others, indexes, strict=True):
                    if (
                        not create
                        and claim(stateful_set, index)
                        and claim_name(stateful_set, index) not in found.claims
                    ):
                        raise NodeError(f"{name}: the node's claim is gone")
                started = await helpers.enter_async_context(helper_pods(self._cluster, stateful_set, indexes))
                pods |= zip(others, started, strict=True)
            yield {
                name: Storage(run=partial(self._cluster.in_pod, pods[name]), name="the node's claim") for name in names
            }
