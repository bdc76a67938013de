"""Members switch to links, and use their companies' certificates and proxies. The guide's test has the firewall."""

from __future__ import annotations

import json
import re
import shutil
import ssl

import psutil
import pytest

from quorumkit.errors import RpcError
from support import cells
from support.certificates import authority, certify
from support.company_networks import PASSWORD, tinyproxy
from support.key_services import needs_softhsm, softhsm_token, softhsm_validator_key
from support.members import edit_spec, link_of, own_status, running_members, send
from support.networks import RunningNetwork, destroy, eventually, quorumkit

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]

PORT = 8443


def host_of(member):
    return re.search(r"host: (\S+)", (member.path / "quorumkit.yaml").read_text())[1]


def ports_of(member):
    """Returns the ports on the member's own address, without that of JSON-RPC."""
    host, listening = host_of(member), (each for each in psutil.net_connections("tcp") if each.status == "LISTEN")
    return {each.laddr.port for each in listening if each.laddr.ip == host} - {
        int(own_status(member)["rpc_url"].rpartition(":")[2])
    }


def restart_with(member, **link):
    edit_spec(member, "member", link=link)
    return quorumkit("up", member.path, "--restart")


def switch(member, **link):
    result = restart_with(member, **link)
    assert result.code == 0, result.err


def problems(member):
    return {
        each["code"]: each["text"]
        for each in own_status(member)["problems"]
        if each["code"] not in ("disk", "switch_waits")
    }


def until_problem(member, code, words):
    eventually(lambda: words in problems(member).get(code, ""), f"{code}: {words}", pause=0.5)


def check_all_work(members):
    for each in members:
        eventually(lambda each=each: own_status(each)["peers"] == len(members) - 1, "all peers", pause=0.5)
    for each in members:
        send(each, [other for other in members if other is not each], data=cells.CREATION)
        eventually(lambda each=each: not problems(each), "no problems", pause=0.5)


def test_member_switches_after_all_have_upgraded_and_switches_back(tmp_path):
    with running_members(tmp_path, 2, earlier={"insurer"}) as members:
        bank, insurer = members
        before, pid = ports_of(bank), own_status(bank)["pid"]
        assert "would cut off insurer" in restart_with(bank, port=PORT).err
        assert own_status(bank)["pid"] == pid
        insurer.down()
        bank.down()  # as a pod does, the node starts with the new spec and without that check
        assert "no answer from insurer" in quorumkit("up", bank.path).err

        insurer.release = None
        insurer.up()
        assert ports_of(bank) == before
        bank.down()
        bank.up()
        assert ports_of(bank) == {PORT}
        check_all_work(members)

        bank.on_node("members deny", "insurer")
        until_problem(insurer, "link_down", f"bank at {host_of(bank)}:{PORT} (it has denied")
        assert own_status(insurer)["peers"] == 0
        with pytest.raises(RpcError, match=r"(?<!502 )this node's link cannot reach bank: it has denied") as failed:
            send(insurer, [bank], data=cells.CREATION)
        assert ":955" not in f"{failed.value} {problems(insurer)} {problems(bank)}"
        bank.on_node("members allow", "insurer")

        switch(insurer, port=PORT)
        host, pid = host_of(insurer), own_status(insurer)["pid"]
        edit_spec(insurer, "member", host="localhost")  # with a name it would listen on the bank's address too
        assert f"has port {PORT} on {host_of(bank)}" in " ".join(quorumkit("up", insurer.path, "--restart").err.split())
        assert own_status(insurer)["pid"] == pid
        edit_spec(insurer, "member", host=host)
        switch(insurer, port=0)

        switch(bank, port=0)
        assert ports_of(bank) == before
        check_all_work(members)


@pytest.mark.slow
def test_certificates_and_proxy_password_change_without_a_restart(tmp_path, request):
    ca, password = authority(tmp_path / "ca"), tmp_path / "password"

    def files_for(name, host):
        certify(ca, tmp_path, name, address=host, days=30)
        files = {"certificate": tmp_path / f"{name}.pem", "key": tmp_path / f"{name}.key", "authority": ca / "ca.pem"}
        return {field: str(path) for field, path in files.items()}

    def join(**link):
        (tmp_path / "own.yaml").write_text(json.dumps({"member": {"link": link}}))
        options = ("--invitation-file", "-", "--host", host, "--spec", tmp_path / "own.yaml")
        return quorumkit("join", insurer.path, *options, input=invitation)

    with running_members(tmp_path, 1) as (bank,), tinyproxy(tmp_path, host_of(bank), 3128, PORT):
        insurer, host = RunningNetwork(tmp_path / "insurer"), f"{host_of(bank)}2"
        request.addfinalizer(lambda: destroy(insurer.path))
        switch(bank, port=PORT, **files_for("bank", host_of(bank)))
        invitation = bank.on_node("members invite", "insurer").out
        proxy = {"proxy": f"http://ledger@{host_of(bank)}:3128", "proxy_password_file": str(password)}
        password.write_text(PASSWORD)
        assert "requires a valid certificate of its authority" in join(**proxy).err
        assert "subject alternative name" in join(**proxy, **files_for("insurer", None)).err
        joined = join(**proxy, **files_for("insurer", host))
        assert (joined.code, ports_of(insurer)) == (0, {PORT}), joined.err

        link = link_of(bank)
        shutil.copy(tmp_path / "insurer.key", tmp_path / "bank.key")
        until_problem(bank, "link_files", "is not the key of")
        files_for("bank", host_of(bank))
        renewed = (tmp_path / "bank.pem").read_text()
        eventually(lambda: ssl.get_server_certificate((host_of(bank), PORT)) == renewed, "the renewal", pause=0.5)
        assert link.is_running()

        quorumkit("check", bank.path, "--timeout", "1")  # its test of the port must leave no connection for the next
        files_for("bank", None)
        until_problem(bank, "link_files", "subject alternative name")
        eventually(lambda: "refuses the certificate" in quorumkit("check", bank.path, "--timeout", "1").out, "advice")
        files_for("bank", host_of(bank))

        password.write_text("another")
        link_of(insurer).suspend()  # it is restarted as hung, and then dials with that password
        until_problem(insurer, "link_down", "requires another user or password")
        password.write_text(PASSWORD)
        check_all_work([bank, insurer])


@needs_softhsm
def test_newcomer_with_a_token_joins_through_a_link_at_its_first_try(tmp_path, monkeypatch):
    """SoftHSM leaves an error in OpenSSL when a process loads it, which `join` does between its two requests."""
    for name, value in softhsm_token(tmp_path).items():
        monkeypatch.setenv(name, value)
    keys = {"validator": softhsm_validator_key()}
    with running_members(tmp_path, 2, keys=keys, before_last=lambda others: switch(others[0], port=PORT)) as members:
        assert [own_status(member)["peers"] for member in members] == [1, 1]
