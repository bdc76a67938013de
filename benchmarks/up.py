"""Measures `quorumkit up --verify` of a generated directory, against a script that starts the same clients.

    .venv/bin/python benchmarks/up.py [--nodes 5] [--rounds 7]

Each round copies the directory for each contender, and measures until every node returns a contract at the same block.
The script runs `geth init` and starts the Clique clients for all nodes at once, and uses JSON-RPC directly.

    mine     the script; the clients seal from their start (`--mine`)
    connect  the script; the clients seal once all are connected, as with Quorumkit
    clique   the command with Clique
    bft      the command with the default engine, whose nodes have three processes each
"""

from __future__ import annotations

import json
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from measuring import Table, options, quorumkit, ratios, rounds_of, spread
from quorumkit.engines.base import engine_of, installer_of
from quorumkit.engines.geth_common.json_rpc import NO_PORTS
from quorumkit.engines.process_spec import client_of
from quorumkit.ethereum.accounts import contract_address
from quorumkit.ethereum.contracts import storage_contract
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import Network
from quorumkit.model.node_record import read_record
from quorumkit.util.reporting import silent
from support.clique import CLIQUE

TIMEOUT = 45.0  # seconds
TRIES = 5


class StandstillError(Exception):
    """Bare clients that seal from their start may make rival first blocks, and then wait for each other for ever."""


def ours(directory: Path) -> float:
    began = time.monotonic()
    try:
        quorumkit("up", directory, "--verify", "--json")
        return time.monotonic() - began
    finally:
        quorumkit("down", directory)


def bare(directory: Path, network: Network, *, mine: bool) -> float:
    profile = network.spec.engine_profile
    engine = engine_of(network.spec)
    installer = installer_of(profile.kind, network.spec.consensus.kind)
    binary = installer.install(network.spec.engine.version, progress=silent)
    records = {node.name: read_record(directory / "nodes" / node.name) for node in network.nodes}
    for name, record in records.items():
        # Nobody adds peers to these clients later, so they dial all from their start.
        config, peers = directory / "nodes" / name / "geth.toml", json.dumps([str(peer.enode) for peer in record.peers])
        config.write_text(re.sub(r"StaticNodes = \[[^]]*\]", f"StaticNodes = {peers}", config.read_text()))
    clients: list[subprocess.Popen[bytes]] = []
    began = time.monotonic()
    try:
        making = [
            subprocess.Popen(
                [binary.path, "init", "--datadir", "data", directory / "genesis.json"],
                cwd=directory / "nodes" / name,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )
            for name in records
        ]
        if any(process.wait() for process in making):
            sys.exit("geth init failed")
        for name, record in records.items():
            # The client serves JSON-RPC itself, as its configuration file says.
            command = [flag for flag in client_of(engine.processes(binary, record)).argv if flag not in NO_PORTS]
            # Ours opens the account over the socket; a script has the client do it at its start.
            command += ["--unlock", record.identity.account, "--password", "password", *(["--mine"] if mine else [])]
            with (directory / "nodes" / name / "log").open("wb") as log:
                clients.append(subprocess.Popen(command, cwd=directory / "nodes" / name, stdout=log, stderr=log))
        urls = [record.endpoints.rpc_url for record in records.values()]
        with ThreadPoolExecutor(len(urls)) as pool:
            if mine:
                list(pool.map(lambda url: _until(lambda: call(url, "eth_chainId")), urls))
            else:
                others = len(urls) - 1
                list(pool.map(lambda url: _until(lambda: int(call(url, "net_peerCount"), 16) == others), urls))
                sockets = [directory / "nodes" / name / engine.client_ipc for name in records]
                list(pool.map(lambda socket: call_ipc(socket, "miner_start"), sockets))
            verify(urls, pool)
        return time.monotonic() - began
    finally:
        for client in clients:
            client.send_signal(signal.SIGTERM)
        for client in clients:
            client.wait()


def verify(urls: list[str], pool: ThreadPoolExecutor) -> None:
    """Both transactions at once, then every node's value and hash at the block of the second."""
    contract = storage_contract()
    sender = call(urls[0], "eth_accounts")[0]
    address = contract_address(sender, 0)
    deploy = {"from": sender, "gas": hex(300_000), "nonce": "0x0", "data": contract.deploy_data(0)}
    _until(lambda: call(urls[0], "eth_sendTransaction", deploy))
    write = {"from": sender, "gas": hex(100_000), "nonce": "0x1", "to": address, "data": contract.set_data(42)}
    written = call(urls[0], "eth_sendTransaction", write)
    deadline = time.monotonic() + TIMEOUT
    while time.monotonic() < deadline:
        receipt = _until(lambda: call(urls[0], "eth_getTransactionReceipt", written))
        number = receipt["blockNumber"]
        blocks = list(pool.map(lambda url: _until(lambda: call(url, "eth_getBlockByNumber", number, False)), urls))  # noqa: B023
        at = {"blockHash": receipt["blockHash"]}
        if {block["hash"] for block in blocks} == {receipt["blockHash"]}:
            values = pool.map(lambda url: call(url, "eth_call", {"to": address, "data": contract.get_data()}, at), urls)  # noqa: B023
            if {int(value, 16) for value in values} == {42}:
                return
        time.sleep(0.02)  # the newest blocks were replaced
    raise StandstillError("the bare clients did not agree")


def _until(ask: Any) -> Any:
    """What `ask` answers, once it does."""
    deadline = time.monotonic() + TIMEOUT
    last: object = None
    while time.monotonic() < deadline:
        try:
            if last := ask():
                return last
        except OSError as error:
            last = error
        time.sleep(0.02)
    raise StandstillError(f"a bare client did not answer in {TIMEOUT:g} s; last: {last}")


def call(url: str, method: str, *params: Any) -> Any:
    body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}).encode()
    request = urllib.request.Request(url, body, {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=30) as response:
        answer = json.load(response)
    if any(soon in str(answer.get("error")) for soon in ("indexing is in progress", "authentication needed")):
        return None  # geth says so for a moment after its start
    if "error" in answer:
        sys.exit(f"{url}: {method}: {answer['error']}")
    return answer["result"]


def call_ipc(path: Path, method: str) -> None:
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(str(path))
        connection.sendall(json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": []}).encode())
        connection.recv(4096)


def main() -> None:
    parser = options(__doc__, rounds=7)
    parser.add_argument("--nodes", type=int, default=5)
    arguments = parser.parse_args()
    # Two bare clients often stall on rival first blocks, which a third one decides.
    nodes, rounds = 3 if arguments.quick else arguments.nodes, rounds_of(arguments)
    compared = [("clique", "mine"), ("clique", "connect"), ("bft", "clique")]
    titles = [f"`{one}` / `{other}`" for one, other in compared]
    table = Table("nodes", "rounds", "`mine`", "`connect`", "`clique`", "`bft`", *titles)
    with tempfile.TemporaryDirectory(prefix="qk") as folder:
        place = Path(folder)
        clique, bft = place / "clique", place / "bft"
        quorumkit("init", *CLIQUE, "-n", str(nodes), clique)
        quorumkit("init", "-n", str(nodes), bft)
        network = NetworkDirectory(clique).load()
        contenders: dict[str, tuple[Path, Callable[[Path], float]]] = {
            "mine": (clique, lambda directory: bare(directory, network, mine=True)),
            "connect": (clique, lambda directory: bare(directory, network, mine=False)),
            "clique": (clique, ours),
            "bft": (bft, ours),
        }
        seconds: dict[str, list[float]] = {name: [] for name in contenders}
        for number in range(rounds):
            for name, (template, contender) in contenders.items():
                seconds[name].append(_timed(contender, template, place / f"{name}{number}"))
            print("  ".join(f"{name} {values[-1]:.2f}" for name, values in seconds.items()), file=sys.stderr)
    against = [ratios(seconds[one], seconds[other]) for one, other in compared]
    table.row(nodes, rounds, *(spread(values, " s") for values in seconds.values()), *against)


def _timed(contender: Callable[[Path], float], template: Path, directory: Path) -> float:
    """Returns the seconds of one round on a copy. A round whose chain stalls is reported and repeated."""
    for _ in range(TRIES):
        shutil.copytree(template, directory, ignore=shutil.ignore_patterns(".state"))
        try:
            return contender(directory)
        except StandstillError as error:
            print(f"{directory.name}: {error}; once more", file=sys.stderr)
            shutil.rmtree(directory)
    sys.exit(f"{directory.name}: {TRIES} times without an end")


if __name__ == "__main__":
    main()
