"""Has a node derive or fetch the content of damaged stores again: `quorumkit node repair`."""

from __future__ import annotations

from collections.abc import Sequence

from quorumkit.errors import NodeError, RpcError, WaitTimeoutError, is_unknown_method
from quorumkit.model.health import NOT_READY, problems_of
from quorumkit.model.node_status import HALTED, NodeStatus
from quorumkit.model.stores import StoreName
from quorumkit.operations.privacy.finality import private_status
from quorumkit.operations.privacy.private_members import Notify, ignore
from quorumkit.operations.waiting import SYNC_TIMEOUT
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import Progress


async def repair_node(
    network: OpenNetwork, name: str, stores: Sequence[StoreName], progress: Progress, notify: Notify = ignore
) -> list[str]:
    """Returns where the old files are kept, once the node is in sync and its probes find no damage. `notify` gets the
    pauses and incidents of its private groups, which a repair can bring to light.

    Raises:
        NotRunningError: the node program does not run.
        RpcError: the node refuses, and nothing has changed.
        NodeError, WaitTimeoutError: the node does not work after the repair.
    """
    label = network.label(name)
    await network.require_running()
    progress(f"{label}: setting {', '.join(stores)} aside")
    try:
        kept: list[str] = await network.call(name, "node_repair", name, list(stores))
    except RpcError as error:
        if is_unknown_method(error):
            raise NodeError(f"{label} runs an earlier release", hint="start it with this one first") from None
        raise

    def is_decided(statuses: Sequence[NodeStatus]) -> bool:
        own = _of(name, statuses)
        return own.ready or own.state == "failed" or bool(own.figures.get(HALTED))

    progress(f"waiting until {label} is in sync")
    if not await network.until(is_decided, timeout=SYNC_TIMEOUT, progress=progress):
        raise WaitTimeoutError(
            f"{label} is not in sync yet: {_of(name, await network.status()).line(label)}",
            hint="it goes on by itself, and another repair would start over; see `quorumkit status`",
        )
    await network.call(name, "node_probe", name)
    for problem in problems_of(_of(name, await network.status())):
        if not problem.warning and (problem.code == NOT_READY or problem.kind.spoils_backups):
            raise NodeError(f"{label} needs more than this repair: {problem.text}", hint=problem.remedy or None)
    try:
        status = await private_status(network, name)  # a pause is a problem only once it has lasted
    except RpcError as error:  # the repair itself is done
        notify(f"the private groups of {label} were not checked: {error.message}")
        return kept
    for each in (*(status.get("held") or ()), *(status.get("incidents") or ())):
        notify(f"on {label}, {each['text']}; see `quorumkit status`")
    return kept


def _of(name: str, statuses: Sequence[NodeStatus]) -> NodeStatus:
    return next(status for status in statuses if status.name == name)
