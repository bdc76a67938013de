"""Damages the files of a real member, and follows what the product says until the member works again.

The rows come from the member's directory, so a new file gets its own. These things keep them cheap: each starts from a
copy of the stopped members, rows that should need no remedy run together, and a remedy that replaces a whole folder is
followed once for that folder.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import sqlite3
import subprocess
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import product
from pathlib import Path

import psutil
import pyrage

from quorumkit.engines.bft.committed import COMMITTED_FILE
from quorumkit.engines.bft.keys import SIGNED
from support import cells
from support.commands import COMMAND
from support.members import own_status, send
from support.networks import RunningNetwork, eventually, processes_of, quorumkit
from support.pasting import run_pasted

NODE = "nodes/node2"
HISTORY = "0x0000F90827F1C53a10cb7A02335B175320002935"  # each block changes one of its slots (EIP-2935)

ALIKE = {
    r"(blobpool)/.*": r"\1/*",
    r"(ancient/\w+)/.*(dat|idx|meta)$": r"\1/*\2",
    r"(marker\.[a-z-]+|UTC-).*": r"\1*",
    r"(evidence|state)\.db": "state.db",
    r"\d{6}": "*",
}
"""Turns the name of a file into its kind."""

TOGETHER = re.compile(
    r"\.state/(?!supervisor\.json)|LOCK|LOG|OPTIONS|\.bak|blobpool|geth/nodes|log-index|jwtsecret|addr|\.toml|role"
    r"|(idle|sizes|probes|accounts|config/genesis|tm/members)\.json|outbox|queue|sha256|caught-up"
    r"|(node\.json|genesis\.json|tm\.conf|tm\.pub|committed\.json|_state\.json|journal|/wal) \w+ running"
)
"""Kinds that should need no remedy. If they do, they run again in halves."""


@dataclass(frozen=True, order=True)
class Row:
    kind: str
    damage: str
    state: str

    def __str__(self):
        return f"{self.kind.removeprefix(NODE)} {self.damage} {self.state}"


def files_by_kind(directory):
    """Returns one file of each kind: the newest log or manifest, which is in use, and else the largest."""
    found = defaultdict(list)
    for path in filter(Path.is_file, directory.rglob("*")):
        kind = str(path.relative_to(directory))
        for pattern, replacement in ALIKE.items():
            kind = re.sub(pattern, replacement, kind)
        with contextlib.suppress(FileNotFoundError):
            found[kind].append((0 if kind.endswith((".log", "-*")) else path.stat().st_size, path))
    return {kind: max(paths)[1] for kind, paths in found.items()}


def rows_of(directory, state):
    files = files_by_kind(directory)
    return [
        Row(kind, damage, state)
        for kind, damage in product(files, ("missing", "empty", "damaged", "read-only"))
        if damage in ("missing", "read-only") or files[kind].stat().st_size
    ]


def in_runs(rows):
    runs = defaultdict(list)
    for row in sorted(rows, key=lambda row: (row.state, row)):
        runs[(row.damage, row.state) if row.damage == "read-only" or TOGETHER.search(str(row)) else row].append(row)
    return [*runs.values()]


def inflict(damage, path):
    if damage == "missing":
        path.unlink()
    elif damage == "empty":
        os.truncate(path, 0)
    elif damage == "read-only":
        path.chmod(path.stat().st_mode & 0o555)
    else:  # zeros in place of the second quarter
        quarter = len(path.read_bytes().rstrip(b"\0")) // 4
        with path.open("r+b") as file:
            file.seek(quarter)
            file.write(bytes(max(quarter, 2)))


class Bench:
    """Two validators, of which the insurer gets the damage. Each block proves that it signs."""

    def __init__(self, bank: RunningNetwork, insurer: RunningNetwork, folder: Path):
        self.bank, self.insurer, self.folder = bank, insurer, folder
        self.followed = set()
        self.obeys_modes = self.is_unharmed = False
        self.key = pyrage.x25519.Identity.generate()
        (folder / "identity").write_text(str(self.key))
        bank.on_node("validators add", "insurer", "--force")
        self.contracts = [send(insurer, parties, data=cells.CREATION)["contractAddress"] for parties in ([bank], [])]
        insurer.down()  # a start moves the databases' logs into tables, and final blocks into the freezer
        insurer.up()
        send(insurer, [bank], data=cells.CREATION)
        self.payloads = self.stored_payloads()
        assert self.back_up("good")
        self.rows = rows_of(insurer.path, "running")
        for member in (bank, insurer):
            member.down()
            shutil.copytree(member.path, self.copy_of(member), ignore=shutil.ignore_patterns("*.ipc", "*.sock"))
        self.rows += rows_of(insurer.path, "stopped")
        self.bank_runs = False

    def run(self, rows):
        """Yields the rows with their outcomes. A wrong outcome begins with FAILED."""
        try:
            outcome = self.try_together(rows)
        except Exception as error:
            outcome = f"FAILED: {error!r}"
            with contextlib.suppress(OSError):
                name = re.sub(r"\W+", "-", str(rows[0]))
                shutil.copy(self.insurer.path / NODE / ".state/logs/node2.log", self.folder / f"log{name}")
        if len(rows) == 1 or outcome == "no remedy needed":
            yield from ((row, outcome) for row in rows)
        else:
            yield from self.run(rows[: len(rows) // 2])
            yield from self.run(rows[len(rows) // 2 :])

    def try_together(self, rows):
        row = rows[0]
        self.obeys_modes = row.damage == "read-only"
        is_unharmed, self.is_unharmed = self.is_unharmed, False
        if not is_unharmed or row.state == "stopped" or self.obeys_modes:
            self.reset(start=row.state == "running")
        files = files_by_kind(self.insurer.path)
        present = [files[each.kind] for each in rows if each.kind in files]
        if not present:
            return "no such file at that moment"
        content, followed = content_of(present[0]), len(self.followed)
        for path in present:
            with contextlib.suppress(FileNotFoundError):
                inflict(row.damage, path)
        is_backed_up = self.back_up("newest")
        complaint = self.complaint() if row.state == "running" else self.up() or self.complaint()
        if complaint and len(rows) > 1:
            return complaint
        if complaint:
            outcome = self.cure(complaint, row)
            if row.state == "running" and followed == len(self.followed) and not is_backed_up:
                present[0].write_bytes(content)  # saves the next row a start, if that undoes the damage
                self.is_unharmed = not quorumkit("check", self.insurer.path, "--timeout", "1").code
        else:
            outcome = "no remedy needed"
            self.assert_works()
            if row.state == "running":
                self.insurer.down()
                complaint = self.resumed(self.up() or self.complaint())
                assert not complaint, f"it was green, but after a restart: {complaint}"
                self.assert_works()
        return outcome + (self.try_backup(row, outcome) if is_backed_up else "")

    def try_backup(self, row, outcome):
        """Only a running node reads the content of its databases. So the backup of a stopped one may need the repair
        that the node itself has needed."""
        may_need_repair = row.state == "stopped" and outcome.startswith("node repair")
        note, case = " [its backup counts, and needs that repair too]", ("backup", outcome.partition(",")[0])
        if may_need_repair and case in self.followed:
            return note
        if not (complaint := self.restore("newest")):
            self.assert_works()
            return ""
        assert may_need_repair and "node repair" in complaint, f"the backup counts, but restores: {complaint}"
        self.cure(complaint, row)
        self.followed.add(case)
        return note

    def cure(self, complaint, row):
        """Does what the complaint says, and returns that."""
        if repair := re.search(r"`(quorumkit (node repair [^`]+) -d [^`]+)`", complaint):
            remedy = repair[2]
        else:
            known = ("validators resume", "remove it", "backup", "quorumkit up")
            remedy = next((words for words in known if words in complaint), None)
            assert remedy, f"no remedy in: {complaint}"
        replaces_folder = repair and "payloads" not in remedy
        case = remedy if remedy == "backup" else (remedy, Path(row.kind).parent, row.state) if replaces_folder else row
        if case not in self.followed:
            failure = failure_of(run_pasted(repair[1])) if repair else self.follow(remedy, row)
            left = self.resumed(failure or self.complaint())
            assert not left, f"{complaint} => after `{remedy}`: {left}"
            self.assert_works(has_all_payloads="payloads" not in remedy)
            self.followed.add(case)
        return f"{remedy}, for: {complaint}"

    def follow(self, remedy, row):
        if remedy == "backup":
            return self.restore("good")
        if remedy == "remove it":
            (self.insurer.path / row.kind).unlink()
        if remedy in ("remove it", "quorumkit up"):
            return self.up()
        return failure_of(quorumkit(*remedy.split(), "--dir", self.insurer.path))

    def resumed(self, complaint):
        """One of two validators that has lost its last vote halts the chain, until its operator confirms."""
        if "validators resume" not in complaint:
            return complaint
        return self.follow("validators resume", None) or self.complaint()

    def complaint(self):
        """Returns what `check` says, unless it passes within the time in which a node heals itself."""
        for seconds in (1, 20):
            said = failure_of(quorumkit("check", self.insurer.path, "--timeout", str(seconds)))
            if not said or re.search("node repair|backup|resume", said):
                break
        return said

    def up(self):
        words = ["up", str(self.insurer.path), "--timeout", "45"]
        if not (self.obeys_modes and os.geteuid() == 0):
            return failure_of(quorumkit(*words))
        command = ["setpriv", "--bounding-set=-dac_override", "--inh-caps=-dac_override", *COMMAND, *words]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        return done.stderr if done.returncode else ""

    def back_up(self, name):
        (backup := self.folder / f"{name}.backup").unlink(missing_ok=True)
        return not quorumkit(
            "backup", self.insurer.path, "--output", backup, "--recipient", str(self.key.to_public())
        ).code

    def restore(self, name):
        kill(self.insurer.path)
        shutil.rmtree(self.insurer.path)
        done = quorumkit(
            "restore", self.folder / f"{name}.backup", self.insurer.path, "--identity", self.folder / "identity"
        )
        return self.resumed(failure_of(done) or self.up() or self.complaint())

    def assert_works(self, *, has_all_payloads=True):
        bank, insurer = self.bank, self.insurer
        head = int(send(insurer, [bank], data=cells.CREATION)["blockNumber"], 16) - 1
        assert all(insurer.ask(2, "eth_getCode", each, "latest") != "0x" for each in self.contracts), (
            "a contract is gone"
        )
        assert not has_all_payloads or self.stored_payloads() >= self.payloads, "payloads are gone"
        assert "refus" not in str(own_status(insurer)["problems"]), "the members refuse each other"
        eventually(lambda: bank.height() >= head, "the bank has the block")
        for block in map(hex, range(head)):
            for request in (
                ("debug_getRawBlock", block),
                ("debug_getRawReceipts", block),
                ("eth_getStorageAt", HISTORY, block, block),
            ):
                assert insurer.ask_old_state(2, *request) == bank.ask_old_state(1, *request), request

    def stored_payloads(self):
        store = f"file:{self.insurer.path / NODE}/tm/payloads.sqlite?mode=ro"
        with contextlib.closing(sqlite3.connect(store, uri=True)) as connection:
            return set(connection.execute("SELECT hash FROM payload"))

    def copy_of(self, member):
        return member.path.with_name("copy")

    def reset(self, *, start):
        """Puts the insurer's copy back; and the bank's too if the insurer has voted, so that it never votes twice."""
        kill(self.insurer.path)
        records = ((self.insurer, NODE / SIGNED), (self.bank, "nodes/node1" / COMMITTED_FILE))
        has_voted = any(content_of(each.path / name) != content_of(self.copy_of(each) / name) for each, name in records)
        with ThreadPoolExecutor(1) as thread:
            for member in [self.bank] * (has_voted or not self.bank_runs) + [self.insurer]:
                kill(member.path)
                shutil.rmtree(member.path, ignore_errors=True)
                shutil.copytree(self.copy_of(member), member.path)
                if member is self.bank:  # it cannot be complete alone, and keeps running
                    thread.submit(quorumkit, "up", member.path, "--timeout", "3")
            self.bank_runs = True
            complaint = self.up() if start else ""
            assert not complaint, f"before the damage: {complaint}"


def kill(directory):
    """Does not wait until init has collected the orphans, which takes seconds in a container."""

    def has_ended(process):
        with contextlib.suppress(psutil.NoSuchProcess):
            process.kill()
            return process.status() == psutil.STATUS_ZOMBIE and process.num_threads() <= 1
        return True

    while found := processes_of(directory):
        eventually(lambda: all([*map(has_ended, found)]), "the processes have ended")


def content_of(path):
    return path.read_bytes() if path.exists() else None


def failure_of(result):
    return " ".join(f"{result.out} {result.err[-1500:]} ({result.code})".split()) if result.code else ""
