"""The metrics of a node program, for Prometheus."""

from __future__ import annotations

import contextlib
import os
import shutil
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path

import psutil
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from quorumkit import __version__
from quorumkit.model.health import problems_of
from quorumkit.model.node_status import NodeStatus, without_private_details
from quorumkit.model.software import software_in
from quorumkit.util.certificates import expiry_of

Statuses = Callable[[], Iterable[NodeStatus]]
Directories = Callable[[], Mapping[str, Path]]


# Metrics for Prometheus.


_COUNTER = "_total"


class NodeMetrics(Collector):
    """The metrics of all nodes of a node program."""

    def __init__(
        self, network: str, statuses: Statuses, directories: Directories = dict, certificate: Path | None = None
    ) -> None:
        """`directories` returns the nodes' directories by name. `certificate` is the file with the certificate that the
        node shows its peers, if it has one."""
        self._network = network
        self._statuses = statuses
        self._directories = directories
        self._certificate = certificate

    def collect(self) -> Iterator[Metric]:
        yield from self._nodes()
        yield self._problems()
        yield from self._chain()
        yield from self._figures()
        yield self._members()
        yield from self._processes()
        yield from self._machine()
        yield from self._disk_usage()
        yield self._build()

    def _nodes(self) -> Iterator[Metric]:
        ready = self._gauge("quorumkit_node_ready", "1 when the node is in sync with its peers")
        up = self._gauge("quorumkit_client_up", "1 when the client's process runs")
        peers = self._gauge("quorumkit_peers", "Connected peers")
        expected = self._gauge("quorumkit_static_peers", "Peers that should be connected")
        restarts = CounterMetricFamily("quorumkit_client_restarts", "Restarts after a crash", labels=_NODE)
        for status in self._statuses():
            values = self._values(status)
            ready.add_metric(values, float(status.ready))
            up.add_metric(values, float(status.pid is not None))
            peers.add_metric(values, float(status.peers or 0))
            expected.add_metric(values, float(status.expected_peers))
            restarts.add_metric(values, float(status.restarts))
        yield from (ready, up, peers, expected, restarts)

    def _problems(self) -> Metric:
        labels = ["network", "node", "code", "member", "severity"]
        found = GaugeMetricFamily("quorumkit_problem", "1 for each problem that `status` shows", labels=labels)
        for status in self._statuses():
            kinds = {(each.code, each.member or "", each.warning) for each in problems_of(status)}
            for code, member, warning in sorted(kinds):
                found.add_metric([self._network, status.name, code, member, "warning" if warning else "error"], 1.0)
        return found

    def _chain(self) -> Iterator[Metric]:
        number = self._gauge("quorumkit_block_number", "Number of the newest block")
        seen = self._gauge(
            "quorumkit_block_seen_timestamp_seconds", "Time at which the newest block arrived, by the node's clock"
        )
        period = self._gauge(
            "quorumkit_block_period_seconds", "Seconds between two blocks; absent if blocks are created on demand"
        )
        quorum = self._gauge("quorumkit_quorum", "Validators that must be connected for blocks to be created")
        height = self._gauge("quorumkit_checkpoint_number", "Number of the newest block whose number ends in 00")
        digest = self._gauge(
            "quorumkit_checkpoint_hash", "First 48 bits of that block's hash; must be equal on all nodes"
        )
        for status in self._statuses():
            values = self._values(status)
            if status.block is not None:
                number.add_metric(values, float(status.block))
            if status.block_seen is not None:
                seen.add_metric(values, status.block_seen)
            if status.period is not None:
                period.add_metric(values, float(status.period))
            if status.quorum:
                quorum.add_metric(values, float(status.quorum))
            if status.checkpoint is not None:
                block, block_hash = status.checkpoint
                height.add_metric(values, float(block))
                digest.add_metric(values, float(int(block_hash.removeprefix("0x")[:12], 16)))
        yield from (number, seen, period, quorum, height, digest)

    def _figures(self) -> Iterator[Metric]:
        """Figures that engines publish, if they are numbers or numbers by label. Names that end in `_total` become
        counters."""
        families: dict[str, GaugeMetricFamily | CounterMetricFamily] = {}
        for status in self._statuses():
            for name, figure in without_private_details(status).figures.items():
                by_label = figure if isinstance(figure, dict) else {None: figure}
                for label, number in by_label.items():
                    if not isinstance(number, int | float):
                        continue
                    if name not in families:
                        kind = CounterMetricFamily if name.endswith(_COUNTER) else GaugeMetricFamily
                        text = name.removesuffix(_COUNTER).replace("_", " ").capitalize()
                        labels = _NODE if label is None else [*_NODE, "of"]
                        families[name] = kind(f"quorumkit_{name.removesuffix(_COUNTER)}", text, labels=labels)
                    of = [] if label is None else [label]
                    families[name].add_metric([*self._values(status), *of], float(number))
        yield from families.values()

    def _processes(self) -> Iterator[Metric]:
        """CPU time and memory of each of the nodes' processes and of the node program."""
        labels = ["network", "node", "process"]
        cpu = CounterMetricFamily("quorumkit_process_cpu_seconds", "CPU time used by the process", labels=labels)
        memory = GaugeMetricFamily("quorumkit_process_resident_bytes", "Resident memory of the process", labels=labels)
        running = [("", "node program", os.getpid())]
        for status in self._statuses():
            running += [(status.name, name, pid) for name, pid in status.processes.items()]
        for node, name, pid in running:
            with contextlib.suppress(psutil.Error):
                process = psutil.Process(pid)
                with process.oneshot():
                    times, resident = process.cpu_times(), process.memory_info().rss
                cpu.add_metric([self._network, node, name], times.user + times.system)
                memory.add_metric([self._network, node, name], float(resident))
        yield from (cpu, memory)

    def _machine(self) -> Iterator[Metric]:
        labels = ["network", "node"]
        free = GaugeMetricFamily(
            "quorumkit_disk_free_bytes", "Free space on the disk of the node's directory", labels=labels
        )
        size = GaugeMetricFamily("quorumkit_disk_size_bytes", "Size of that disk", labels=labels)
        for name, directory in self._directories().items():
            with contextlib.suppress(OSError):
                usage = shutil.disk_usage(directory)
                free.add_metric([self._network, name], float(usage.free))
                size.add_metric([self._network, name], float(usage.total))
        clock = GaugeMetricFamily(
            "quorumkit_clock_seconds", "The machine's clock, in seconds since 1970", labels=["network"]
        )
        clock.add_metric([self._network], time.time())
        yield from (free, size, clock)
        if self._certificate is not None:
            expiry = GaugeMetricFamily(
                "quorumkit_certificate_expiry_timestamp_seconds",
                "Time at which the node's certificate expires",
                labels=labels,
            )
            with contextlib.suppress(OSError, ValueError):
                timestamp = expiry_of(self._certificate)
                for name in self._directories():
                    expiry.add_metric([self._network, name], timestamp)
            yield expiry

    def _disk_usage(self) -> Iterator[Metric]:
        labels = ["network", "node"]
        used = GaugeMetricFamily("quorumkit_disk_used_bytes", "Size of the node's directory", labels=labels)
        left = GaugeMetricFamily(
            "quorumkit_disk_days_left", "Days until the node's growth fills the disk", labels=labels
        )
        backup = GaugeMetricFamily(
            "quorumkit_last_backup_timestamp_seconds", "Time of the last scheduled backup that arrived", labels=labels
        )
        for status in self._statuses():
            if status.last_backup is not None:
                backup.add_metric([self._network, status.name], status.last_backup)
            if status.disk is not None:
                used.add_metric([self._network, status.name], status.disk.used_bytes)
                if status.disk.days_left is not None:
                    left.add_metric([self._network, status.name], status.disk.days_left)
        yield from (used, left, backup)

    def _build(self) -> Metric:
        """Versions as labels of a gauge that is always 1, as is usual with Prometheus."""
        labels = ["network", "node", "version", "client", "consensus"]
        info = GaugeMetricFamily(
            "quorumkit_build_info", "Quorumkit version, client and consensus kind of the node", labels=labels
        )
        for status in self._statuses():
            info.add_metric([self._network, status.name, __version__, status.client, status.consensus], 1.0)
        return info

    def _members(self) -> Metric:
        labels = ["network", "member", "version", "client", "cometbft"]
        info = GaugeMetricFamily(
            "quorumkit_member_info", "Versions of Quorumkit and the clients of each member that answers", labels=labels
        )
        statuses = [*self._statuses()]
        aliases = {name: alias for status in statuses for name, alias in status.aliases.items()}
        for name, each in software_in(statuses).items():
            versions = [each.quorumkit or "", each.client or "", each.cometbft or ""]
            info.add_metric([self._network, aliases.get(name, name), *versions], 1.0)
        return info

    def _gauge(self, name: str, text: str) -> GaugeMetricFamily:
        return GaugeMetricFamily(name, text, labels=_NODE)

    def _values(self, status: NodeStatus) -> list[str]:
        return [self._network, status.name, status.role]


_NODE = ["network", "node", "role"]
