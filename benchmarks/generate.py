"""Measures the creation of a network directory, against the cost of its cryptography on all cores.

    .venv/bin/python benchmarks/generate.py [--rounds 20] [5 50 500]

The reference creates the same keys and keystores with the same libraries in a thread pool, and writes nothing.
"""

from __future__ import annotations

import hashlib
import os
import resource
import secrets
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from statistics import median

from Crypto.Cipher import AES
from Crypto.Hash import keccak

from measuring import Table, options, ratios, rounds_of, spread
from quorumkit.ethereum import secp256k1
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.spec_file import parse_spec
from quorumkit.operations.lifecycle.create import generate
from quorumkit.platforms.base import open_platform
from quorumkit.util.reporting import silent
from support.clique import on_clique

LARGE_NETWORK = 100  # nodes
MAX_LARGE_ROUNDS = 5


def bare(nodes: int) -> None:
    """Per node: two key pairs, their public halves, one password, one keystore encryption."""
    with ThreadPoolExecutor(os.cpu_count() or 1) as pool:
        list(pool.map(_bare_node, range(nodes)))


def _bare_node(_: int) -> None:
    nodekey, account = secp256k1.new_private_key(), secp256k1.new_private_key()
    secp256k1.public_key(nodekey)
    keccak.new(digest_bits=256, data=secp256k1.public_key(account)).digest()
    password = secrets.token_urlsafe(32).encode()
    derived = hashlib.scrypt(password, salt=os.urandom(32), n=4096, r=8, p=1, maxmem=2**26, dklen=32)
    cipher = AES.new(derived[:16], AES.MODE_CTR, nonce=b"", initial_value=os.urandom(16))
    keccak.new(digest_bits=256, data=derived[16:] + cipher.encrypt(account)).digest()


def ours(nodes: int, directory: NetworkDirectory) -> None:
    """What `quorumkit init` does once it is loaded."""
    spec = parse_spec(on_clique({"name": "bench", "nodes": {"validators": nodes}}))
    generate(directory, spec, open_platform(directory, spec).endpoints, silent)


def measure(work: Callable[[], None]) -> tuple[float, float]:
    """Returns the elapsed seconds and the processor seconds."""
    used = resource.getrusage(resource.RUSAGE_SELF)
    began = time.perf_counter()
    work()
    wall = time.perf_counter() - began
    now = resource.getrusage(resource.RUSAGE_SELF)
    return wall, now.ru_utime + now.ru_stime - used.ru_utime - used.ru_stime


def main() -> None:
    parser = options(__doc__, rounds=20)
    parser.add_argument("sizes", type=int, nargs="*", default=[5, 50, 500])
    parser.add_argument("--place", type=Path, help="where to write; the default is the temporary directory")
    arguments = parser.parse_args()
    sizes = [5] if arguments.quick else arguments.sizes
    table = Table("nodes", "rounds", "time", "ratio of time", "processor time", "ratio of processor time")
    with tempfile.TemporaryDirectory(dir=arguments.place) as folder:
        os.environ["QUORUMKIT_CACHE"] = folder  # the register of ports is kept there
        place = Path(folder)
        compare(1, 1, place)  # warms up late imports
        for nodes in sizes:
            rounds = min(rounds_of(arguments), MAX_LARGE_ROUNDS) if nodes > LARGE_NETWORK else rounds_of(arguments)
            measured = compare(nodes, rounds, place)
            bare_wall, bare_cpu, our_wall, our_cpu = (list(column) for column in zip(*measured, strict=True))
            table.row(
                nodes,
                rounds,
                spread(our_wall, " s"),
                ratios(our_wall, bare_wall),
                f"{median(our_cpu):.2f} s",
                f"{median(our_cpu) / median(bare_cpu):.2f}",
            )


def compare(nodes: int, rounds: int, place: Path) -> list[tuple[float, float, float, float]]:
    """Returns for each round the elapsed and processor seconds of the reference, then of Quorumkit."""
    measured = []
    for number in range(rounds):
        reference = measure(partial(bare, nodes))
        # A new directory each time, and none removed before the end: ext4 makes files slowly for some seconds after
        # many were removed.
        directory = NetworkDirectory(place / f"{nodes}-{number}")
        result = measure(partial(ours, nodes, directory))
        directory.spec.unlink()  # its ports are free again
        measured.append((*reference, *result))
    return measured


if __name__ == "__main__":
    main()
