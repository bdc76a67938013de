"""Warnings about the certificate of JSON-RPC."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from quorumkit.dashboard.health import summarize_health
from quorumkit.engines.geth_common import certificate
from quorumkit.engines.geth_common.json_rpc import json_rpc_tasks
from quorumkit.engines.node_files import record_of
from quorumkit.model.health import expiry_problem, problems_of
from quorumkit.model.node_status import CERTIFICATE_EXPIRY, NodeStatus
from support.fake_geth import FakeGeth
from support.samples import planned, spec_of
from support.waiting import until

pytestmark = pytest.mark.virtual_time

DAY = 24 * 3600


def test_warning_begins_two_weeks_ahead() -> None:
    assert expiry_problem(20 * DAY, now=5 * DAY) is None
    assert "expires on 1970-01-21 00:00 UTC" in str(expiry_problem(20 * DAY, now=6 * DAY))
    assert "expired on 1970-01-21 00:00 UTC" in str(expiry_problem(20 * DAY, now=20 * DAY))


async def test_status_and_log_follow_the_served_certificate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(certificate, "POLL_INTERVAL", 0.01)
    network = planned(spec_of(1, rpc={"tls": True}))
    record, status, log = record_of(network, network.node(1)), NodeStatus("node1", state="running"), []
    context: Any = SimpleNamespace(
        directory=tmp_path,
        record=lambda: record,
        ready=lambda: None,
        publish=status.figures.__setitem__,
        log=lambda level, text: log.append(text),
    )
    (tmp_path / "data").mkdir()
    server = FakeGeth(tmp_path / record.engine_profile.ipc)
    served: dict[str, Any] = {"expires": int(time.time()) + 30 * DAY}
    server.instead["quorumkit_certificate"] = lambda: served
    [watch] = json_rpc_tasks(record)
    task = asyncio.create_task(watch.run(context))  # before the server, as while that restarts
    try:
        await server.start()
        await until(lambda: CERTIFICATE_EXPIRY in status.figures)
        assert (problems_of(status), log) == ([], [])

        served, asked = {"expires": int(time.time()) - DAY, "problem": "tls.crt is damaged"}, len(server.calls)
        await until(lambda: len(server.calls) > asked + 3)
        expired, damaged = map(str, problems_of(status))
        assert log == [expired]
        assert damaged == "tls.crt is damaged; the previous certificate stays in use"
        assert expired in [reason.text for reason in summarize_health("clique", [status]).reasons]
    finally:
        task.cancel()
        await server.stop()
