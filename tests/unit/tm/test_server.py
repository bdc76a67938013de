"""Sockets, TLS and signals of a transaction manager."""

from __future__ import annotations

import asyncio
import shutil
import signal
import socket
import stat
from pathlib import Path

import aiohttp
import pytest

from quorumkit.errors import NodeError, PortError
from quorumkit.tm import peers, server
from quorumkit.tm.config import read_config
from quorumkit.tm.errors import TmConfigError
from quorumkit.tm.members import MEMBERS_FILE, render_members
from quorumkit.util.unix_sockets import bound_socket
from support.certificates import authority, certify
from support.ports import free_ports
from support.transaction_managers import ManagerSite, configure, places
from support.waiting import until

pytestmark = pytest.mark.virtual_time

TLS = {
    "tlsservercert": "tls.pem",
    "tlsserverkey": "tls.key",
    "tlsclientcert": "tls.pem",
    "tlsclientkey": "tls.key",
    "tlsca": "ca.pem",
}


@pytest.fixture
def site(tmp_path: Path) -> ManagerSite:
    return places(tmp_path, 1)[0]


async def start_and_stop(site: ManagerSite) -> None:
    async with site.running():
        pass


async def status_of(url: str, *, source: str = "127.0.0.1", **headers: str) -> int:
    connector = aiohttp.TCPConnector(local_addr=(source, 0))
    async with aiohttp.ClientSession(connector=connector) as session, session.get(url, headers=headers) as response:
        return response.status


async def test_socket_of_a_killed_manager_is_replaced_and_removed_at_the_end(site: ManagerSite) -> None:
    path = site.directory / "tm.ipc"
    bound_socket(path).close()
    async with site.running() as running:
        assert (await running.raw("GET", "/upcheck"))[0] == 200
        assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert not path.exists()


async def test_cancellation_during_the_shutdown_is_not_lost() -> None:
    async def slow_to_end() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            stopping.cancel()

    asking = asyncio.create_task(slow_to_end())
    stopping = asyncio.create_task(server._cancelled(asking))
    await asyncio.wait([asking, stopping])
    assert stopping.cancelled()


async def test_socket_in_use_is_left_alone(site: ManagerSite) -> None:
    with bound_socket(site.directory / "tm.ipc") as other:
        other.listen()
        with pytest.raises(NodeError, match="another transaction manager listens"):
            await start_and_stop(site)
    assert (site.directory / "tm.ipc").is_socket()


async def test_file_in_the_place_of_the_socket_is_left_alone(site: ManagerSite) -> None:
    (site.directory / "tm.ipc").write_text("notes")
    with pytest.raises(NodeError, match="exists and is not a socket"):
        await start_and_stop(site)
    assert (site.directory / "tm.ipc").read_text() == "notes"


async def test_socket_in_a_missing_folder_is_reported(site: ManagerSite) -> None:
    configure([site], socket="missing/tm.ipc")
    with pytest.raises(NodeError, match="cannot create a socket"):
        await start_and_stop(site)


async def test_port_in_use_is_reported(site: ManagerSite) -> None:
    port = read_config(site.directory / "tm.conf").port
    with socket.create_server(("127.0.0.1", port)), pytest.raises(PortError, match=f"port {port}") as refused:
        await start_and_stop(site)
    assert refused.value.hint == "another process uses this port"


async def test_private_api_is_on_the_private_port_only_and_not_for_other_host_names(site: ManagerSite) -> None:
    (port,) = free_ports(1)
    configure([site], private_port=port, socket=None)
    async with site.running():
        assert await status_of(f"http://127.0.0.1:{port}/keys") == 200
        assert await status_of(f"http://127.0.0.1:{port}/keys", Host="page.example") == 421
        assert await status_of(f"{site.url}keys") == 404


async def test_whitelist_admits_only_its_addresses(site: ManagerSite) -> None:
    configure([site], ip_whitelist=["127.0.0.2"])
    async with site.running():
        assert [await status_of(f"{site.url}upcheck", source=each) for each in ("127.0.0.2", "127.0.0.1")] == [200, 403]


async def test_payloads_go_only_to_peers_of_the_same_authority(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ours, theirs = authority(tmp_path / "ours"), authority(tmp_path / "theirs")
    sites = places(tmp_path, 3)
    for each, signer in zip(sites, (ours, ours, theirs), strict=True):
        each.url = each.url.replace("http:", "https:")
        certify(signer, each.directory, "tls")
        shutil.copy(ours / "ca.pem", each.directory / "ca.pem")
    configure(sites, tls=TLS)
    async with sites[0].running() as sender, sites[1].running() as party, sites[2].running() as stranger:
        key = await sender.send(b"payload", party)
        assert (await party.call("POST", "/receive", {"key": key}))[0] == 200
        monkeypatch.setattr(peers, "PUSH_DEADLINE", 0.2)
        for one, other in ((sender, stranger), (stranger, sender)):
            assert (await one.call("POST", "/send", {"payload": "AAAA", "to": [other.key]}))[0] == 503


async def test_certificate_with_another_key_is_reported(site: ManagerSite, tmp_path: Path) -> None:
    ca = authority(tmp_path / "ca")
    certify(ca, site.directory, "tls")
    shutil.copy(ca / "ca.pem", site.directory / "ca.pem")
    shutil.copy(ca / "ca.key", site.directory / "tls.key")
    site.url = site.url.replace("http:", "https:")
    configure([site], tls=TLS)
    with pytest.raises(TmConfigError, match=r"tlsservercert: .* are not a certificate and its key"):
        await start_and_stop(site)


async def test_damaged_files_keep_the_present_members(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    here, other = places(tmp_path, 2)
    (here.directory / MEMBERS_FILE).write_bytes(
        render_members([("node1", here.key, False), ("node2", other.key, False)], [])
    )
    async with here.running() as running:
        (here.directory / "tm.conf").write_text("port =")
        (here.directory / "damaged").write_text("{")
        (here.directory / "damaged").replace(here.directory / MEMBERS_FILE)
        _, answer = await running.call("GET", "/parties")
    assert [(each["name"], each["member"]) for each in answer["members"]] == [("node1", True), ("node2", True)]
    assert "keeping the current peers" in caplog.text
    assert "keeping the current node names" in caplog.text


async def test_sighup_reloads_the_peers_and_sigterm_stops(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    here, other = places(tmp_path, 2)
    configure([here])
    running = asyncio.create_task(server._run_until_signal(read_config(here.directory / "tm.conf")))
    await until((here.directory / "tm.ipc").exists)
    configure([here, other])
    signal.raise_signal(signal.SIGHUP)
    await until(lambda: "reloaded tm.conf: 1 other transaction managers" in caplog.text)
    signal.raise_signal(signal.SIGTERM)
    await running
    assert not (here.directory / "tm.ipc").exists()
