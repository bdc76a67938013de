"""Members whose host names have only IPv6 addresses."""

from __future__ import annotations

import contextlib
from functools import partial

import pytest

from quorumkit.platforms.ports import can_listen
from support.host_names import own_ports, resolve_test_names
from support.members import own_status, send
from support.networks import RunningNetwork, destroy, eventually, quorumkit
from support.private_client import STORAGE

pytestmark = [
    pytest.mark.network,
    pytest.mark.usefixtures("bft"),
    pytest.mark.skipif(not can_listen("::1", 0), reason="this machine has no IPv6"),
]

FOUNDER = """\
name: bank
nodes: {validators: 1}
member: {name: bank, host: bank.test}
admission: invitation
transaction_manager: {}
"""


def test_member_joins_and_private_transactions_arrive(tmp_path, monkeypatch):
    resolve_test_names("::1", tmp_path, monkeypatch)
    bank, insurer = RunningNetwork(tmp_path / "bank"), RunningNetwork(tmp_path / "insurer")
    with contextlib.ExitStack() as stack:
        for member in (bank, insurer):
            stack.callback(destroy, member.path)
        bank.path.mkdir()
        (bank.path / "quorumkit.yaml").write_text(FOUNDER + own_ports())
        bank.up()
        (tmp_path / "own.yaml").write_text(own_ports())
        invitation = bank.on_node("members invite", "insurer").out
        options = ["--invitation-file", "-", "--host", "insurer.test", "--spec", tmp_path / "own.yaml"]
        joined = quorumkit("join", insurer.path, *options, input=invitation)
        assert joined.code == 0, joined.err

        for sender, party in ((bank, insurer), (insurer, bank)):
            contract = send(sender, [party], data=STORAGE.deploy_data(7))["contractAddress"]
            read = partial(party.ask, own_status(party)["ordinal"], "eth_getStorageAt", contract, "0x0", "latest")
            eventually(lambda read=read: int(read(), 16) == 7, "the private contract on its party")
