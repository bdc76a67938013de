"""Marks that a node has founded its network. They are kept outside the node's directory, so that they outlast it."""

from __future__ import annotations

import asyncio
import json
import os
import ssl
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any, Protocol

import aiohttp

from quorumkit.errors import NodeError, UsageError
from quorumkit.util.addresses import Endpoint
from quorumkit.util.files import write_atomic

SERVICE_ACCOUNT = Path("/etc/quorumkit-cluster")
"""The folder in which the chart gives the node's container its token, namespace and the cluster's certificate."""

_KUBERNETES = "kubernetes:"
_TIMEOUT = aiohttp.ClientTimeout(total=10)
_ONE_INSTALL = timedelta(seconds=10)
"""Time that may lie between the StatefulSet and the ConfigMap of one install. Most tools create the ConfigMap first."""


class Mark(Protocol):
    """The place of a mark. Its methods raise `NodeError` if they cannot reach it."""

    @property
    def start_over(self) -> str:
        """The step by which the operator lets the node found a new network."""
        ...

    async def exists(self) -> bool: ...

    async def genesis(self) -> str:
        """Returns the digest of the founded network's genesis; empty if the mark does not have it."""
        ...

    async def write(self, genesis: str) -> None: ...


def mark_of(option: str, directory: Path) -> Mark:
    """Returns the mark that `--founded` names for the node in `directory`.

    Raises:
        UsageError: the option names no place outside the directory.
    """
    if option == "true":
        return StatedMark()
    if option.startswith(_KUBERNETES):
        return ClusterMark(option.removeprefix(_KUBERNETES))
    path = Path(option)
    if not path.is_absolute() or path.resolve().is_relative_to(directory.resolve()):
        raise UsageError(
            f"--founded: {option!r} is neither true nor an absolute path outside {directory}",
            hint="name a file that remains if the node's directory is lost",
        )
    return FileMark(path)


@dataclass(frozen=True)
class StatedMark:
    """The operator's own word."""

    start_over = "start it without `founded`"

    async def exists(self) -> bool:
        return True

    async def genesis(self) -> str:
        return ""

    async def write(self, genesis: str) -> None:
        """Writes nothing, as the operator keeps the setting."""


@dataclass(frozen=True)
class FileMark:
    """A file with the digest of the genesis."""

    path: Path

    @property
    def start_over(self) -> str:
        return f"delete {self.path} and restart it"

    async def exists(self) -> bool:
        try:
            # A missing folder is an error, as it may be on a disk that is not mounted.
            return self.path.name in await asyncio.to_thread(os.listdir, self.path.parent)
        except OSError as error:
            raise NodeError(f"{self.path.parent}: {error.strerror or error}") from None

    async def genesis(self) -> str:
        text = await asyncio.to_thread(self.path.read_text, "ascii", "replace") if await self.exists() else ""
        return text.strip()

    async def write(self, genesis: str) -> None:
        try:
            if not await self.exists():
                await asyncio.to_thread(write_atomic, self.path, f"{genesis}\n".encode())
        except OSError as error:
            raise NodeError(f"{self.path}: {error.strerror or error}") from None


@dataclass(frozen=True)
class ClusterMark:
    """The ConfigMap `NAME-founded` of the chart's StatefulSet `name`. The chart renders it without data, so that a tool
    which applies the chart again leaves the mark alone."""

    name: str
    start_over = "set the value `founded` to false and delete the pod"

    @property
    def _config_map(self) -> str:
        return f"api/v1/namespaces/{{}}/configmaps/{self.name}-founded"

    async def exists(self) -> bool:
        """A ConfigMap that is younger than the StatefulSet counts as a mark too. The release is then from a chart that
        kept no mark, or somebody has deleted the mark."""
        mark = await _ask_cluster("GET", self._config_map)
        if (mark.get("data") or {}).get("genesis"):
            return True
        pods = await _ask_cluster("GET", f"apis/apps/v1/namespaces/{{}}/statefulsets/{self.name}")
        return _created(mark) - _created(pods) > _ONE_INSTALL

    async def genesis(self) -> str:
        return str(((await _ask_cluster("GET", self._config_map)).get("data") or {}).get("genesis", ""))

    async def write(self, genesis: str) -> None:
        await _ask_cluster("PATCH", self._config_map, {"data": {"genesis": genesis}})


def _created(resource: dict[str, Any]) -> datetime:
    return datetime.fromisoformat(resource["metadata"]["creationTimestamp"])


async def _ask_cluster(method: str, path: str, patch: dict[str, Any] | None = None) -> dict[str, Any]:
    """Sends a request to the API of the pod's own cluster. `{}` in the path stands for the pod's namespace."""
    try:
        server = Endpoint(os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"]))
        namespace, token = ((SERVICE_ACCOUNT / name).read_text("utf-8").strip() for name in ("namespace", "token"))
        tls = ssl.create_default_context(cafile=SERVICE_ACCOUNT / "ca.crt")
        tls.verify_flags &= ~ssl.VERIFY_X509_STRICT  # Python 3.13 would refuse the authorities of older clusters
    except (KeyError, ValueError, OSError) as error:
        raise NodeError(f"this is no pod with the token of a service account ({error})") from None
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/merge-patch+json"}
    url, body = f"https://{server}/{path.format(namespace)}", json.dumps(patch) if patch else None
    try:
        async with (
            aiohttp.ClientSession(timeout=_TIMEOUT) as session,
            session.request(method, url, headers=headers, data=body, ssl=tls) as response,
        ):
            answer = dict(await response.json())
    except (aiohttp.ClientError, TimeoutError, ValueError) as error:
        raise NodeError(f"the cluster's API at {server} does not answer ({str(error) or 'timeout'})") from None
    if not response.ok:
        raise NodeError(f"the cluster's API refuses: {answer.get('message', response.status)}")
    return answer
