"""Nodes of the ledgers that tests/data/earlier/record_ledgers.py records, for that script and for their tests."""

from __future__ import annotations

import base64
import contextlib
import json
import os
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from quorumkit.errors import RpcError
from support import cells
from support.networks import TIMEOUT, RunningNetwork, eventually
from support.private_client import Client

KEY_SERVICE = "command:sh -c 'tr A-Za-z N-ZA-Mn-za-m'"
"""Wraps by ROT13. It needs no file, so the sealed keys open on any machine."""


def portable_device():
    """Returns the address of a signing program that has its key in its command, and so runs on any machine."""
    key = base64.b64encode(bytes.fromhex("302e020100300506032b657004220420") + os.urandom(32)).decode()  # PKCS #8
    script = (
        f"d=$(mktemp -d); echo {key} | base64 -d >$d/key; "
        "if [ $0 = sign ]; then base64 -d >$d/text; "
        "openssl pkeyutl -sign -rawin -keyform DER -inkey $d/key -in $d/text; "
        "else openssl pkey -inform DER -in $d/key -pubout -outform DER; fi | base64; rm -r $d"
    )
    return f"command:sh -c '{script}'"


@dataclass
class Node:
    """One node, in a member's directory or in a directory with all nodes."""

    network: RunningNetwork
    number: int

    def __call__(self, method, *params):
        return self.network.ask(self.number, method, *params)

    @property
    def path(self):
        return self.network.node(self.number)

    @property
    def tm_key(self):
        return (self.path / "tm/tm.pub").read_text().strip()

    @property
    def status(self):
        return self.network.status()[self.path.name]

    def over_http(self, path=""):
        return Client(self.status["rpc_url"].partition("?")[0].rstrip("/") + path)

    def wait_for(self, method, *params):
        """Returns the first answer that is neither null nor a refusal, as of a node that is catching up."""

        def answer():
            with contextlib.suppress(RpcError):
                return self(method, *params)

        return eventually(answer, f"an answer of {self.path} to {method} {json.dumps(params)}", pause=0.2)

    def send(self, parties=None, **fields):
        """Sends a transaction from the node's account, and returns its hash. It is private if it has parties."""
        if parties:
            fields["privateFor"] = [each.tm_key for each in parties if each != self]
        return self("eth_sendTransaction", {"from": self("eth_accounts")[0], "gas": hex(5_000_000), **fields})

    def write(self, contract, parties, number):
        return self.send(parties, to=contract, data=cells.call("write", number))

    def receipt(self, sent):
        """Waits for a transaction, which must succeed."""
        receipt = self.wait_for("eth_getTransactionReceipt", sent)
        assert receipt["status"] == "0x1", receipt
        return receipt

    def value(self, contract):
        return int(self.wait_for("eth_getStorageAt", contract, "0x0", "latest"), 16)


def start_together(*networks):
    """Starts members at once, as `up` waits for blocks, which need the other validators."""
    with ThreadPoolExecutor(len(networks)) as threads:
        list(threads.map(lambda each: each.up("--timeout", str(int(2 * TIMEOUT))), networks))
