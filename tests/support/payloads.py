"""Sends payloads of every form between transaction managers, and reads them back."""

from __future__ import annotations

import base64
import contextlib
import hashlib
import json
import shutil
from pathlib import Path

from support.transaction_managers import ManagerSite, Running
from support.waiting import until

TRANSACTION = bytes(range(32))
LABEL = bytes(32)


def b64(content: bytes) -> str:
    return base64.b64encode(content).decode()


def transaction(*parties, version=1) -> bytes:
    return json.dumps({"version": version, "parties": sorted(party.key for party in parties)}).encode()


def lose_store(place: ManagerSite) -> None:
    for file in place.directory.glob("payloads.sqlite*"):
        file.unlink()


def copy_store(source: Path, target: Path) -> None:
    target.mkdir(exist_ok=True)
    for file in source.glob("payloads.sqlite*"):
        shutil.copy(file, target)


@contextlib.asynccontextmanager
async def running(*members: ManagerSite):
    async with contextlib.AsyncExitStack() as stack:
        yield [await stack.enter_async_context(member.running()) for member in members]


async def post(manager: Running, path: str, document: dict):
    status, answer = await manager.call("POST", path, document)
    assert status == 200, answer
    return answer


async def members_at(manager: Running) -> dict[str, dict]:
    return {member["key"]: member for member in (await manager.call("GET", "/parties"))[1]["members"]}


async def compared(manager: Running, *others) -> None:
    async def is_done():
        members = await members_at(manager)
        return all(members[other.key]["comparison"] == "done" for other in others)

    await until(is_done)


async def received(manager: Running, names: list[str]) -> list:
    return (await post(manager, "/receivemany", {"keys": names}))["payloads"]


async def send_signed(sender: Running, key: str, *to, terms: bytes | None = None):
    document = {"hash": key, "to": [each.key for each in to], "transaction": b64(TRANSACTION)}
    return await sender.call("POST", "/sendsignedtx", document | {"terms": terms and b64(terms)})


async def send_every_form(sender: Running, *to) -> list[str]:
    """Sends each form of payload that names its parties; returns their names for /receivemany."""
    keys = [each.key for each in to]
    payloads = [b64(transaction(sender, *to, version=version)) for version in (1, 2)]
    names = (await post(sender, "/sendmany", {"payloads": payloads, "to": keys}))["keys"]
    for terms in (None, b"terms"):
        key = (await post(sender, "/storeraw", {"payload": b64(b"bare")}))["key"]
        assert (await send_signed(sender, key, *to, terms=terms))[0] == 200
        names.append(b64(base64.b64decode(key) + TRANSACTION))
    for state in (b"old", b"new"):
        await post(
            sender, "/sendlabelled", {"payload": b64(state), "from": sender.key, "to": keys, "label": b64(LABEL)}
        )
    return [*names, b64(hashlib.sha3_512(sender.key.encode() + LABEL).digest() + LABEL)]
