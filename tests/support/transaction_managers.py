"""Transaction managers in the test's event loop, and the calls that a node's client makes."""

from __future__ import annotations

import base64
import contextlib
import json
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import aiohttp

from quorumkit.model.tm_keys import former_key_name, generate_key_pair, pair_of_private_key, write_key_files
from quorumkit.tm.adapter import render_tm_conf
from quorumkit.tm.config import read_config
from quorumkit.tm.enclave import Enclave
from quorumkit.tm.manager import TransactionManager
from quorumkit.tm.members import MEMBERS_FILE, keep_former, render_members
from quorumkit.tm.server import serving
from support.ports import free_ports


@dataclass
class ManagerSite:
    """The directory, key and URL of a transaction manager, running or not."""

    directory: Path
    key: str
    url: str

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[Running]:
        async with (
            serving(read_config(self.directory / "tm.conf")) as manager,
            aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(self.directory / "tm.ipc"))) as session,
        ):
            yield Running(self, manager, session)


@dataclass
class Running:
    place: ManagerSite
    manager: TransactionManager
    session: aiohttp.ClientSession

    @property
    def key(self) -> str:
        return self.place.key

    async def call(self, method: str, path: str, document: object = None) -> tuple[int, Any]:
        """The status and the JSON of the response, or its text if the call failed."""
        body = None if document is None else json.dumps(document).encode()
        headers = {"Content-Type": "application/json"}
        async with self.session.request(method, f"http://tm{path}", data=body, headers=headers) as response:
            text = await response.text()
            return response.status, json.loads(text) if response.status == 200 else text

    async def raw(self, method: str, path: str, body: Any = None, headers: Any = None) -> tuple[int, bytes]:
        """The status and the body of the response."""
        async with self.session.request(method, f"http://tm{path}", data=body, headers=headers) as response:
            return response.status, await response.read()

    async def send(self, payload: bytes, *to: Running | ManagerSite) -> str:
        """The payload hash in base64."""
        document = {"payload": base64.b64encode(payload).decode(), "to": [each.key for each in to]}
        status, answer = await self.call("POST", "/send", document)
        assert status == 200, answer
        return answer["key"]


def places(root: Path, count: int, always_send_to: Sequence[int] = ()) -> list[ManagerSite]:
    """Writes keys and tm.conf of a network; its members `always_send_to` get every payload."""
    made = []
    for number, port in enumerate(free_ports(count), start=1):
        directory = root / f"node{number}"
        directory.mkdir()
        pair = generate_key_pair()
        write_key_files(pair, directory)
        made.append(ManagerSite(directory, pair.public_base64, f"http://127.0.0.1:{port}/"))
    configure(made, [made[index] for index in always_send_to])
    return made


def configure(members: Sequence[ManagerSite], always_send_to: Sequence[ManagerSite] = (), **fields: Any) -> None:
    """Writes each member's tm.conf. `fields` are further arguments of `render_tm_conf`."""
    for place in members:
        others = [other for other in members if other is not place]
        content = render_tm_conf(
            url=place.url,
            port=int(place.url.rstrip("/").rpartition(":")[2]),
            interface="127.0.0.1",
            other_nodes=[other.url for other in others],
            other_keys=[other.key for other in others],
            always_send_to=[str(each.directory / "tm.pub") for each in always_send_to],
            **fields,
        )
        (place.directory / "tm.conf").write_bytes(content)


@contextlib.asynccontextmanager
async def network(root: Path, count: int, always_send_to: Sequence[int] = ()) -> AsyncIterator[list[Running]]:
    async with contextlib.AsyncExitStack() as stack:
        yield [await stack.enter_async_context(each.running()) for each in places(root, count, always_send_to)]


def write_names(members: Sequence[ManagerSite]) -> None:
    rendered = render_members([(each.directory.name, each.key, False) for each in members], [])
    for path in (each.directory / MEMBERS_FILE for each in members):
        path.write_bytes(keep_former(path.read_bytes(), rendered) if path.exists() else rendered)


def rotate(place: ManagerSite, members: Sequence[ManagerSite]) -> Enclave:
    """Gives a node a new key. Returns an enclave with the old key alone, as its thief has."""
    write_names(members)
    old = (place.directory / "tm.key").rename(place.directory / former_key_name(place.key))
    write_key_files(pair := generate_key_pair(), place.directory)
    place.key = pair.public_base64
    configure(members)
    write_names(members)
    return Enclave([pair_of_private_key(old)])
