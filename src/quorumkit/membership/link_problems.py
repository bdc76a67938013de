"""Turns the link's reports into problems, which name members and their own addresses."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping

from quorumkit.errors import UsageError
from quorumkit.membership.link_access import missing_name
from quorumkit.membership.local_node import LocalNode
from quorumkit.membership.messages import Document
from quorumkit.model.problems import Problem
from quorumkit.model.rules import format_time
from quorumkit.node.link import LinkProcess
from quorumkit.util.reporting import one_line

GRACE = 5.0
"""Seconds for which a connection may fail, or a certificate may lack its key, as happens at restarts and renewals."""

_NOTICE = 14 * 86_400  # seconds before a certificate expires
_RULES = "if its node runs, compare both networks with docs/how-to/one-port.md"


class LinkProblems:
    """Keeps the problems of a node's link in its list, and logs each once."""

    def __init__(self, local: LocalNode) -> None:
        self._local = local
        self._since: dict[tuple[str, str | None], float] = {}

    def update(self, process: LinkProcess, peers: Mapping[int, Document], unusable: UsageError | None) -> None:
        """`unusable` is the reason why the files of `member.link` are not in use."""
        local, now = self._local, time.monotonic()
        passing = [*self._of_peers(process, peers)]
        if unusable:
            text = f"{unusable.message}; the previous files stay in use, but the next start would fail"
            passing.append(Problem("link_files", text, unusable.hint or ""))
        self._since = {(each.code, each.member): self._since.get((each.code, each.member), now) for each in passing}
        problems = [each for each in passing if now - self._since[each.code, each.member] >= GRACE]
        if process.failure:
            problems.append(Problem("link_failed", one_line(process.failure), "see the node's log"))
        if (expires := local.client.access.expires) and (left := expires - local.now() / 1000) < _NOTICE:
            text = f"the certificate of its link {'expires' if left > 0 else 'expired'} at {format_time(int(expires))}"
            problems.append(Problem("link_files", text, "replace its files, which needs no restart", warning=left > 0))
        elif local.settings.link_port and not local.client.access.names(local.settings.host):
            error = missing_name(local.settings.host)
            problems.append(Problem("link_files", error.message, error.hint or "", warning=True))
        for problem in problems:
            if problem not in local.roster.problems.all:
                local.log_throttled(problem.code, problem.text, problem.text)
        local.roster.problems.set("link", problems)

    def _of_peers(self, process: LinkProcess, peers: Mapping[int, Document]) -> Iterator[Problem]:
        for ordinal, document in peers.items():
            name = self._local.label(ordinal)
            if reason := process.report.reasons.get(name):
                text = f"its link cannot connect to {name} at {document.exchange} ({one_line(reason, max_length=500)})"
                yield Problem("link_down", text, _RULES, name)
            elif name not in process.report.connected:
                yield Problem("link_down", f"its link has no connection with {name}", _RULES, name)
