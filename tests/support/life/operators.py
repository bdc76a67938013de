"""The members' operators. They run the manual's commands, and then do what the messages tell them."""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from support.commands import COMMAND
from support.networks import RunningNetwork, quorumkit
from support.releases import release_environment

INCOMPLETE = 3
_REPEAT = re.compile(r"repeat the command|try again|run (the|this) command again")
_REQUEST = re.compile(r"ask (\w+)[^`\n]* to run `(?:quorumkit )?([^`]+)`")  # earlier releases have the prefix
_PATIENCE = 90.0  # seconds


@dataclass
class Operator:
    """One organisation, with its own directory and address."""

    name: str
    folder: Path
    host: str
    release: str | None = None
    """The commit of the earlier release that it runs."""

    @property
    def network(self):
        return RunningNetwork(self.folder / "ledger")

    @property
    def node(self):
        (directory,) = self.network.path.glob("nodes/node*")
        return directory

    @property
    def status(self):
        (status,) = RunningNetwork(self.node).reported().values()
        return status

    def ask(self, method, *params):
        return self.network.ask_http(int(self.node.name.removeprefix("node")), method, *params)

    def attempt(self, command):
        """Runs a command, whatever its exit code, and writes it to the transcript."""
        began = time.monotonic()
        result = quorumkit(*shlex.split(command), env=self._environment)
        if "--json" not in command or result.code:  # the checks ask often, and an invitation is a secret
            self.note(f"{command}  # exit {result.code}, {time.monotonic() - began:.1f} s\n{result.err}{result.out}")
        return result

    def run(self, command):
        """Runs a command that must do this operator's part. Repeats it only if its error says so."""
        deadline = time.monotonic() + _PATIENCE
        while (result := self.attempt(command)).code not in (0, INCOMPLETE):
            failure = f"{self.name}$ quorumkit {command}\n{result.err}{result.out}"
            assert _REPEAT.search(result.err) and time.monotonic() < deadline, failure
            time.sleep(1)
        return result

    def interrupt(self, command, seconds):
        """Kills a command after that time, unless it has ended."""
        self.note(f"{command}  # killed after {seconds:.1f} s\n")
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
        with contextlib.suppress(subprocess.TimeoutExpired):
            words = [*COMMAND, *shlex.split(command)]
            subprocess.run(words, env=os.environ | self._environment, timeout=seconds, check=False, **streams)

    def note(self, text):
        with (self.folder.parent / "commands.log").open("a") as log:
            log.write(f"{time.strftime('%T')} {self.name}$ quorumkit {text}")

    @property
    def _environment(self):
        own = {"QUORUMKIT_NETWORK": str(self.network.path), "QUORUMKIT_PASSPHRASE": "these keys guard nothing"}
        return own | release_environment(self.release)


def together(work, operators):
    """Lets all operators do the same at once, and returns the results."""
    with ThreadPoolExecutor(len(operators)) as threads:
        return [*threads.map(work, operators)]


def pass_on_request(result, operators):
    """Has another operator run a command, if a message asks for that."""
    if request := _REQUEST.search(result.err + result.out):
        next(each for each in operators if each.name == request[1]).run(request[2])


def answer_votes(operators, random):
    """Lets the operators approve what `quorumkit votes` offers them, in random order, until nothing is open.

    The time counts from the last new approval, as a replacement among five members takes a dozen in a row.
    """
    deadline, approved = time.monotonic() + 2 * _PATIENCE, set()
    while True:
        left = []
        for operator in random.sample(operators, len(operators)):
            listed = operator.attempt("votes --json")
            if listed.code:  # its node restarts, for instance with a new key
                left.append((operator.name, listed.err + listed.out))
                continue
            left += [(operator.name, each["id"]) for each in listed.json["decisions"]]
            if waiting := [each["id"] for each in listed.json["decisions"] if each["waits_for"]]:
                if (operator.name, chosen := random.choice(waiting)) not in approved:
                    approved.add((operator.name, chosen))
                    deadline = time.monotonic() + 2 * _PATIENCE
                pass_on_request(operator.run(f"votes approve {chosen}"), operators)
        if not left:
            return
        assert time.monotonic() < deadline, f"decisions stay open: {left}"
        time.sleep(0.5)
