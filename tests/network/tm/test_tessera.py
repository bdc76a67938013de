"""Our transaction manager and a real Tessera in one network. Needs a Tessera in QUORUMKIT_TESSERA: bin/tessera of its
distribution, or a .jar."""

from __future__ import annotations

import base64
import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

import pytest

from quorumkit.engines.transaction_managers import manager_of
from quorumkit.model.network import NodeEndpoints, plan
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.model.spec_file import parse_spec
from quorumkit.util.addresses import Endpoint
from support.tm_processes import Manager, Network, until

TESSERA = os.environ.get("QUORUMKIT_TESSERA")
pytestmark = [
    pytest.mark.network,
    pytest.mark.skipif(TESSERA is None, reason="QUORUMKIT_TESSERA names no Tessera"),
]
TIMEOUT = 60.0


class TesseraManager(Manager):
    """A Tessera with its files in tm/ below its directory, as beside a client."""

    @property
    def socket(self) -> Path:
        return self.directory / "tm/tm.ipc"

    def start(self, *arguments: str, wait: bool = True) -> None:
        tessera = manager_of("tessera")
        spec = tessera.process(tessera.find(override=Path(str(TESSERA))))
        with (self.directory / "tm.log").open("ab") as log:
            self.process = subprocess.Popen(
                spec.argv,
                cwd=self.directory,
                stdout=log,
                stderr=log,
                env=os.environ | dict(spec.environment),
            )
        until(self.is_up, what="Tessera to answer", seconds=TIMEOUT)

    def reads(self, key: str) -> bytes | None:
        # Older versions do not accept a plus sign in a path.
        answer = self.call("GET", f"/transaction/{quote(key, safe='')}")
        return base64.b64decode(answer.json["payload"]) if answer.status == 200 else None


@pytest.fixture
def ours_and_tessera(network: Network) -> Iterator[tuple[Manager, TesseraManager]]:
    ours, other = network.make(2)
    tessera = TesseraManager(other.directory, other.port, other.pair)
    network.managers = [ours, tessera]
    (tessera.directory / "tm").mkdir()
    for name in ("tm.key", "tm.pub"):
        (tessera.directory / name).rename(tessera.directory / "tm" / name)
    for path, content in _files(ours, tessera).items():
        (tessera.directory / path).write_bytes(content)
    tessera.start()
    ours.start()
    yield ours, tessera


def _files(ours: Manager, tessera: Manager) -> dict[str, bytes]:
    """Writes Tessera's usual files, but without key validation, which our manager does not support."""
    spec = parse_spec(
        {
            "name": "bank",
            "nodes": {"validators": 2},
            "engine": {"kind": "goquorum"},
            "transaction_manager": {"kind": "tessera"},
        }
    )
    endpoints = [
        NodeEndpoints(
            p2p=Endpoint("127.0.0.1", 1),
            p2p_bind=Endpoint("127.0.0.1", 1),
            rpc_bind=Endpoint("127.0.0.1", 1),
            rpc_url="",
            tm=Endpoint("127.0.0.1", one.port),
            tm_bind=Endpoint("127.0.0.1", one.port),
        )
        for one in (ours, tessera)
    ]
    identities = [PublicIdentity(f"{n:0128x}", f"0x{n:040x}", one.key) for n, one in enumerate((ours, tessera), 1)]
    network = plan(spec, identities, endpoints)
    files = manager_of("tessera").files(network, network.node(2))
    config = json.loads(files["tm/tessera.json"])
    config["features"]["enableRemoteKeyValidation"] = False
    return files | {"tm/tessera.json": json.dumps(config).encode()}


def sent_by(tessera: TesseraManager, payload: bytes, to: Manager) -> str:
    """Sends a payload once Tessera knows the party, and returns its hash. Tessera polls its peers every 5 s."""
    keys: list[str] = []

    def send() -> bool:
        answer = tessera.send(payload, to.key)
        if answer.status in (200, 201):
            keys.append(answer.json["key"])
        return bool(keys)

    until(send, what="Tessera to know its peer", seconds=TIMEOUT)
    return keys[0]


def test_payloads_go_both_ways(ours_and_tessera: tuple[Manager, TesseraManager]) -> None:
    ours, tessera = ours_and_tessera
    assert tessera.reads(ours.send(b"from ours", tessera.key).json["key"]) == b"from ours"
    assert ours.reads(sent_by(tessera, b"from Tessera", ours)) == b"from Tessera"


def test_builtin_manager_recovers_payloads_from_tessera(ours_and_tessera: tuple[Manager, TesseraManager]) -> None:
    ours, tessera = ours_and_tessera
    sent = sent_by(tessera, b"from Tessera", ours)
    ours.kill()
    for path in ours.directory.glob("payloads.sqlite*"):
        path.unlink()
    ours.start()
    until(lambda: ours.reads(sent) == b"from Tessera", what="the payload to come back", seconds=TIMEOUT)
