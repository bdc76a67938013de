"""Fake nodes for migrations: a GoQuorum with its transaction manager, and `bft` nodes that import contracts.

They answer on real sockets from threads, as a migration runs several event loops one after the other.
"""

from __future__ import annotations

import base64
import contextlib
import json
import socketserver
import threading
from asyncio import sleep
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import unquote

from eth_hash.auto import keccak

from quorumkit.errors import RpcError
from quorumkit.migration.importer import Importer
from quorumkit.platforms.handle import Connections
from quorumkit.util.unix_sockets import short_socket_path
from support.states import BLOCK_HASH, Account, DebugApi, address, state_root

HEIGHT = 5


def accounts_of(export: Path) -> dict[str, Account]:
    """Reads the accounts of an export."""
    accounts = {}
    for row in map(json.loads, export.read_text().splitlines()[1:]):
        if "account" in row:
            code = bytes.fromhex(row.get("code", "0x")[2:])
            account = accounts[row["address"]] = Account(int(row["balance"], 16), int(row["nonce"], 16), code)
        else:
            account.storage[int(row["key"], 16)] = int(row["value"], 16)
    return accounts


def accounts_of_genesis(alloc: dict[str, Any]) -> dict[str, Account]:
    """Reads the accounts of a genesis, or of `export state --as alloc`."""
    return {
        "0x" + name.removeprefix("0x"): Account(
            int(fields.get("balance", "0"), 0),
            int(str(fields.get("nonce", 0)), 0),
            bytes.fromhex(fields.get("code", "0x")[2:]),
            {int(key, 16): int(value, 16) for key, value in fields.get("storage", {}).items() if int(value, 16)},
        )
        for name, fields in alloc.items()
    }


class FakeGoQuorum(DebugApi):
    """A GoQuorum node with a public and a private state after block 5. `forgotten` applies to both."""

    def __init__(self, public: dict[str, Account], private: dict[str, Account]) -> None:
        super().__init__(public)
        self.as_goquorum = True
        self.private = private
        self.deployments: dict[str, list[str] | None] = {}
        """Parties by contract, deployed in block 1; None if another node sent the deployment."""
        self.children: dict[str, tuple[str, list[str]]] = {}
        """This node's calls of factories in block 2: the factory and the parties, by the created child."""
        self.logs: dict[str, list[dict[str, Any]]] = {}
        """Logs by transaction, whose hash is the address of the contract that it created."""
        self.marked: set[str] = set()
        """Transactions that were sent with a privacy marker."""
        self.mandatory: dict[str, list[str]] = {}
        self.always: list[str] | None = []
        """The manager's `alwayssendto`; None for Tessera, which does not tell it."""
        self.timestamp = 1
        self.later_transactions = 0
        self.block_hash = BLOCK_HASH

    def eth_chainId(self) -> str:
        return hex(1337)

    def eth_getBlockByNumber(self, which: str, full: bool) -> dict[str, Any] | None:
        head = HEIGHT + bool(self.later_transactions)
        number = head if which == "latest" else int(which, 16)
        if number >= HEIGHT:
            block = super().eth_getBlockByNumber(hex(number), full)
            if number == HEIGHT:
                return block | {"hash": self.block_hash, "timestamp": hex(self.timestamp), "transactions": []}
            return block and block | {"transactions": ["0x1"] * self.later_transactions}
        private = [
            {"to": address(0x7A), "v": "0xa95", "hash": each} if each in self.marked else self._private(each)
            for each in {1: self.deployments, 2: self.children}.get(number, ())
        ]
        return {"number": which, "transactions": private or [{"to": None, "v": "0xa95", "hash": "0x", "input": "0x60"}]}

    def _private(self, transaction: str) -> dict[str, Any]:
        to = self.children[transaction][0] if transaction in self.children else None
        return {"to": to, "v": "0x25", "hash": transaction, "input": transaction}

    def eth_getTransactionByHash(self, transaction: str) -> dict[str, Any]:
        return {"hash": transaction}

    def eth_getPrivateTransactionByHash(self, marker: str) -> dict[str, Any]:
        return self._private(marker)

    def eth_getTransactionReceipt(self, transaction: str) -> dict[str, Any]:
        return (
            {"contractAddress": None}
            if transaction in self.marked
            else self.eth_getPrivateTransactionReceipt(transaction)
        )

    def eth_getPrivateTransactionReceipt(self, transaction: str) -> dict[str, Any]:
        return {"contractAddress": transaction, "logs": self.logs.get(transaction, [])}

    def eth_getContractPrivacyMetadata(self, who: str) -> dict[str, Any]:
        if who not in self.mandatory:
            raise RpcError(f"{who}: no account extra data found")
        return {"privacyFlag": 2, "mandatoryFor": self.mandatory[who]}

    def eth_getQuorumPayload(self, payload: str) -> str:
        return "0x60"

    def eth_getCode(self, who: str, block: str) -> str:
        return f"0x{self.private[who].code.hex()}"

    def debug_traceTransaction(self, transaction: str, options: dict[str, Any]) -> dict[str, Any]:
        return {"type": "CALL", "calls": [{"type": "CREATE", "to": transaction}]}

    def debug_accountRange(self, block: Any, *params: Any) -> dict[str, Any]:
        assert block in (hex(HEIGHT), {"blockHash": BLOCK_HASH})
        answer = super().debug_accountRange({"blockHash": BLOCK_HASH}, *params[:-1], True)
        if not params[-1]:
            answer["accounts"] = {name: fields for name, fields in answer["accounts"].items() if "key" not in fields}
        return answer

    def debug_privateStateRoot(self, block: str) -> str:
        return state_root(self.private)

    def debug_dumpBlock(self, block: str, kind: str) -> dict[str, Any]:
        assert (block, kind) == (hex(HEIGHT), "private")
        return {"accounts": {each: self.debug_dumpAddress(each, block) for each in self.private}}

    def debug_dumpAddress(self, who: str, block: str) -> dict[str, Any]:
        account = self.private[who]
        known = who not in self.forgotten  # GoQuorum lists all unknown keys as 0
        return {
            "balance": str(account.balance),
            "nonce": account.nonce,
            "root": account.storage_root.hex(),
            "codeHash": keccak(account.code).hex(),
            "code": account.code.hex(),
            "storage": {f"0x{key * known:064x}": f"{value:02x}" for key, value in account.storage.items()},
        }

    def manager(self, path: str) -> tuple[int, str]:
        """Answers as the transaction manager. A payload's hash is the address of its contract."""
        if path == "/upcheck":
            return 200, "I'm up!"
        if path == "/parties":
            return (404, "") if self.always is None else (200, json.dumps({"always": self.always}))
        _, _, payload, question = path.split("/")
        contract = "0x" + base64.b64decode(unquote(payload)).hex()
        parties = self.children[contract][1] if contract in self.children else self.deployments[contract]
        return 200, json.dumps(parties is not None) if question == "isSender" else ",".join(parties)


class FakeImporter:
    """A `bft` node that imports contracts by the rules of rpc/internal/private/changes. Nodes share `changes`."""

    def __init__(self, key: str, changes: list[dict[str, Any]]) -> None:
        self.key = key
        self.changes = changes
        self.staged: dict[str, tuple[list[str], Account]] = {}
        self.requests = 0
        """Number of requests that staged something."""
        self.first_state: dict[str, Account] = {}
        self.members: dict[str, str] = {}
        """Names by key."""

    async def __aenter__(self) -> FakeImporter:
        return self

    async def __aexit__(self, *_: object) -> None:
        pass

    async def call(self, method: str, *params: Any, timeout: float = 10.0) -> Any:
        return getattr(self, method)(*json.loads(json.dumps(params)))

    @property
    def contracts(self) -> dict[str, Account]:
        return {who: account for change in self._own("done") for who, (_, account) in change["imports"].items()}

    def eth_blockNumber(self) -> str:
        return "0x1"

    def eth_getBlockByNumber(self, number: str, full: bool) -> dict[str, Any]:
        assert number == "0x0"
        return {"stateRoot": state_root(self.first_state)}

    def eth_getTransactionReceipt(self, transaction: str) -> dict[str, Any] | None:
        return {"status": "0x1"}

    def quorumkit_history(self) -> dict[str, Any]:
        return {"public": False}

    def quorumkit_privateContracts(self) -> list[dict[str, Any]]:
        return [{"address": who, "parties": each["add"]} for each in self._own("done") for who in each["contracts"]]

    def quorumkit_privateMembers(self) -> list[dict[str, Any]]:
        return [{"key": key, "name": name, "member": True} for key, name in self.members.items()]

    def quorumkit_partyChanges(self, selection=None) -> list[dict[str, Any]]:
        """An approved change is done after it was listed once."""
        listed = [{name: value for name, value in change.items() if name != "imports"} for change in self._own()]
        for change in self._own("approved"):
            change["state"] = "done"
        return listed

    def quorumkit_stageImport(self, parts: list[dict[str, Any]]) -> None:
        self.requests += bool(parts)
        for part in parts:
            if given := part.get("account"):
                account = Account(nonce=given["nonce"], code=bytes.fromhex(given["code"][2:]))
                self.staged[part["contract"]] = given["parties"], account
            storage = {int(key, 16): int(value, 16) for key, value in part["storage"].items()}
            self.staged[part["contract"]][1].storage.update(storage)

    def quorumkit_stagedStorageRoot(self, contract: str) -> str:
        return "0x" + self.staged[contract][1].storage_root.hex()

    def quorumkit_discardImport(self) -> None:
        self.staged = {}

    def quorumkit_proposePartyChange(self, request: dict[str, Any]) -> dict[str, Any]:
        imports = {contract: self.staged[contract] for contract in request["contracts"]}
        (parties,) = {tuple(parties) for parties, _ in imports.values()}
        assert request["import"] and self.key in parties and not imports.keys() & self.contracts.keys()
        for change in self._own("open"):
            if change["imports"] == imports:
                return {"address": change["address"], "transaction": None}
        change = {"address": address(len(self.changes) + 1), "contracts": [*imports], "imports": imports}
        change |= {"parties": [], "add": parties, "missing": parties, "proposer": self.key, "state": "open"}
        self.changes.append(change)
        return {"address": change["address"], "transaction": self._vote(change["address"], True)}

    def quorumkit_votePartyChange(self, proposal: str, approves: bool) -> str:
        return self._vote(proposal, approves)

    def _vote(self, proposal: str, approves: bool) -> str:
        (change,) = (each for each in self._own() if each["address"] == proposal)
        if not approves:
            change["state"] = "declined"
            return "0x1"
        if differing := [who for who, proposed in change["imports"].items() if self.staged.get(who) != proposed]:
            error = RpcError(f"this node has staged another state of {', '.join(differing)} than the proposer")
            error.code = -32000
            raise error
        change["missing"] = [key for key in change["missing"] if key != self.key]
        change["state"] = "open" if change["missing"] else "approved"
        return "0x1"

    def _own(self, state: str | None = None) -> list[dict[str, Any]]:
        return [each for each in self.changes if self.key in each["add"] and state in (None, each["state"])]


def importer_of(node: FakeImporter) -> Importer:
    """Connects to a fake node, whose name is its key. Each wait for a block takes a moment."""
    nodes = SimpleNamespace(tm_keys={node.key: node.key}, label=str, option="", until=lambda *_, **__: sleep(0.005))
    return Importer(Connections({node.key: node}, nodes=nodes), node.key)


def _answer(node: object, line: bytes) -> bytes:
    request = json.loads(line)
    if method := getattr(node, request["method"], None):
        try:
            answer = {"result": method(*request["params"])}
        except RpcError as error:
            answer = {"error": {"code": -32000, "message": error.message}}
    else:
        answer = {"error": {"code": -32601, "message": "the method does not exist"}}
    return json.dumps({"jsonrpc": "2.0", "id": request["id"], **answer}, separators=(",", ":")).encode() + b"\n"


class _Lines(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        for line in self.rfile:
            self.wfile.write(_answer(self.server.node, line))


class _Http(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        status, text = self.server.node.manager(self.path)
        self._send(status, text.encode())

    def do_POST(self) -> None:
        self._send(200, _answer(self.server.node, self.rfile.read(int(self.headers["Content-Length"]))))

    def _send(self, status: int, body: bytes) -> None:
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@contextlib.contextmanager
def serving(node: object, socket: Path | None = None, *, manager: bool = False, tls: Any = None) -> Iterator[str]:
    """Serves a node's JSON-RPC, or its transaction manager, on a unix socket or over HTTP. Yields the path or URL."""
    if socket is None:
        server = ThreadingHTTPServer(("127.0.0.1", 0), _Http)
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
    else:
        socket.parent.mkdir(parents=True, exist_ok=True)
        with short_socket_path(socket) as name:
            server = socketserver.ThreadingUnixStreamServer(name, _Http if manager else _Lines)
    server.node, server.daemon_threads = node, True
    with server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield str(socket) if socket else f"http{'s' if tls else ''}://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
