"""Host names below .test for members, without DNS."""

from __future__ import annotations

import json
import os
from pathlib import Path

from support.ports import free_ports

_NAME_SERVER = """
import pathlib
import socket

usual = socket.getaddrinfo


def look_up(host, *rest, **more):
    if str(host).endswith(".test"):
        host = pathlib.Path(__file__).with_name("address").read_text()
        if not host:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
    return usual(host, *rest, **more)


socket.getaddrinfo = look_up
"""


def resolve_test_names(address: str, folder: Path, monkeypatch) -> Path:
    """Gives every name below .test that address, in new Python processes. The node program resolves names for geth and
    CometBFT. Returns the file with the address: while it is empty, the names do not exist."""
    (folder / "sitecustomize.py").write_text(_NAME_SERVER)
    (folder / "address").write_text(address)
    monkeypatch.setenv("PYTHONPATH", str(folder), prepend=os.pathsep)
    return folder / "address"


def own_ports() -> str:
    """Returns a spec's line with free ports: on all addresses, the usual ones would be in the way of other tests."""
    kinds = ("rpc", "p2p", "exchange", "bft", "light", "tm")
    return f"ports: {json.dumps(dict(zip(kinds, free_ports(len(kinds)), strict=True)))}\n"
