"""The link's settings and files, and the exchange's requests to a link's port."""

from __future__ import annotations

import asyncio
import os
import ssl
from pathlib import Path

import pytest

from quorumkit.errors import SpecError, UsageError
from quorumkit.membership import proxy_login
from quorumkit.membership.http_api import CertificateError, ExchangeClient, HandshakeError, UnreachableError
from quorumkit.membership.invitations import Invitation, parse_invitation
from quorumkit.membership.joining import ask, redeem
from quorumkit.membership.link_access import read_access
from quorumkit.membership.messages import JoinRequest, LinkEndpoint
from quorumkit.membership.names import Resolver
from quorumkit.model.link_spec import LinkSpec
from quorumkit.model.spec_file import parse_spec
from support.certificates import authority, certify

INVITATION = Invitation(name="port", secret="s" * 20, host="127.0.0.1", port=1, issuer="a" * 128, genesis="b" * 64)


def spec_with(link, **more):
    return parse_spec({"name": "ledger", "member": {"host": "bank.example", "link": link}, **more})


@pytest.fixture
def files(tmp_path):
    certify(authority(tmp_path / "ca"), tmp_path, "own")
    (tmp_path / "password").write_text("hunter2")
    names = {"certificate": "own.pem", "key": "own.key", "authority": "ca/ca.pem", "proxy_password_file": "password"}
    return LinkSpec(proxy="CORP%5Cledger@proxy:3128", **{field: str(tmp_path / name) for field, name in names.items()})


def failure_at(serve, link_for=lambda port: LinkSpec(), tls=None):
    """Returns the reason why a request to a server fails."""

    async def run():
        async with await asyncio.start_server(serve, "127.0.0.1", 0, ssl=tls) as server:
            port = server.sockets[0].getsockname()[1]
            client = ExchangeClient(INVITATION.keys, Resolver(), access=read_access(link_for(port)))
            with pytest.raises(UnreachableError) as failed:
                await client.join(LinkEndpoint("127.0.0.1", port), JoinRequest())
            await client.close()
            return failed.value.message

    return asyncio.run(run())


@pytest.mark.parametrize(
    ("link", "words"),
    [
        ({"proxy": "http://ledger:hunter2@proxy:3128"}, "must not have a password"),
        ({"proxy": "ledger:hunter2/#@proxy:3128"}, "must not have a password"),
        ({"proxy": "socks5://proxy:1080"}, "must be http://HOST:PORT"),
        ({"proxy": "http://proxy"}, "must be http://HOST:PORT"),
        ({"proxy": "http://ledger@proxy:3128"}, "http://USER@HOST:PORT. are needed together"),
        ({"proxy": "http://a%3Ab@proxy:3128"}, "must not have a colon"),
        ({"certificate": "/etc/ledger/own.pem"}, "needed together"),
        ({"authority": "ca.pem"}, "absolute path"),
        ({"listen_port": 8443}, "needs `port`"),
        ({"port": 9552}, "uses port 9552 itself"),
    ],
)
def test_wrong_setting_is_refused(link, words):
    with pytest.raises(SpecError, match=words) as refused:
        spec_with(link)
    assert "hunter2" not in f"{refused.value.message} {refused.value.hint}"


def test_only_bft_has_links():
    with pytest.raises(SpecError, match="only with consensus bft"):
        spec_with({"port": 443}, consensus={"kind": "clique"})


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_files_read_the_same_however_they_were_saved(files, tmp_path, encoding):
    clean = read_access(files)
    for path in (tmp_path / name for name in ("own.pem", "own.key", "ca/ca.pem", "password")):
        path.write_text("".join(f"  {line}\r\n" for line in path.read_text().splitlines()), encoding=encoding)
    assert read_access(files, clean) is clean
    assert not any(secret in repr(clean) for secret in ("PRIVATE", clean.proxy_authorization))


@pytest.mark.parametrize("name", ["own.pem", "own.key", "ca/ca.pem", "password"])
def test_damaged_file_is_named(files, tmp_path, name):
    path = tmp_path / name
    for damage in (lambda: path.write_text(path.read_text()[:-40]), path.unlink):
        damage()
        with pytest.raises(UsageError, match=name):
            read_access(files)


def test_key_of_another_certificate_is_refused(files, tmp_path):
    with pytest.raises(UsageError, match="is not the key of"):
        read_access(files.model_copy(update={"key": str(tmp_path / "ca/ca.key")}))


@pytest.mark.parametrize(
    ("status", "words"),
    [("407", "requires another user"), ("403", "refuses"), ("503", "cannot reach it"), ("x", "no valid answer")],
)
def test_proxy_is_named_and_never_quoted(files, status, words):
    requests = []

    async def refuse(reader, writer):
        requests.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(f"HTTP/1.1 {status} hunter2\r\n\r\n".encode())
        writer.close()

    failure = failure_at(refuse, lambda port: files.model_copy(update={"proxy": f"http://a%5Cb@127.0.0.1:{port}"}))
    assert ("the proxy 127.0.0.1" in failure, words in failure, "hunter2" in failure) == (True, True, False), failure
    assert b"Proxy-Authorization: Basic YVxiOmh1bnRlcjI=" in requests[0]


@pytest.mark.parametrize(
    ("offer", "words"), [("Negotiate, Basic realm=x", "another user"), ("Negotiate, NTLM", "only Negotiate and NTLM")]
)
async def test_refused_password_is_tried_once_until_it_changes_or_the_pause_ends(files, monkeypatch, offer, words):
    logins = []

    async def refuse(reader, writer):
        logins.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(f"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 407 No\r\nProxy-Authenticate: {offer}\r\n\r\n".encode())
        writer.close()

    async def count_after_requests():
        client = ExchangeClient(INVITATION.keys, Resolver(), access=read_access(link))
        requests = (client.join(LinkEndpoint("127.0.0.1", 1), JoinRequest()) for _ in range(5))
        assert all(words in error.message for error in await asyncio.gather(*requests, return_exceptions=True))
        await client.close()
        return len(logins)

    monkeypatch.setattr(proxy_login, "_refusals", refusals := {})
    monkeypatch.setattr(proxy_login, "_LEAD", 60)
    async with await asyncio.start_server(refuse, "127.0.0.1", 0) as server:
        link = files.model_copy(update={"proxy": f"http://ledger@127.0.0.1:{server.sockets[0].getsockname()[1]}"})
        assert [await count_after_requests(), await count_after_requests()] == [1, 1]
        Path(link.proxy_password_file).write_text("changed")
        assert await count_after_requests() == 2
        refusals |= {key: (at - proxy_login.PAUSE, text) for key, (at, text) in refusals.items()}
        assert await count_after_requests() == 3


async def test_common_name_does_not_count_as_in_the_link(files, tmp_path):
    certify(tmp_path / "ca", tmp_path, "localhost", address=None)
    own = {"certificate": str(tmp_path / "localhost.pem"), "key": str(tmp_path / "localhost.key")}
    assert [read_access(files).names(host) for host in ("127.0.0.1", "127.0.0.2", "own")] == [True, False, False]
    assert not read_access(LinkSpec(**own)).names("localhost")

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*own.values())
    client = ExchangeClient(INVITATION.keys, Resolver(), access=read_access(LinkSpec(authority=files.authority)))
    async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0, ssl=tls) as server:
        with pytest.raises(CertificateError, match="not valid for 'localhost'"):
            await client.join(LinkEndpoint("localhost", server.sockets[0].getsockname()[1]), JoinRequest())
    await client.close()


async def test_port_that_closes_the_connection_fails_the_handshake_and_join_names_the_unused_variable(monkeypatch):
    client = ExchangeClient(INVITATION.keys, Resolver())
    async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0) as server:
        invitation = INVITATION.model_copy(update={"link": True, "port": server.sockets[0].getsockname()[1]})
        with pytest.raises(HandshakeError, match=r"handshake of TLS 1\.3 fails"):
            await client.join(invitation.endpoint, JoinRequest())
        monkeypatch.setenv("https_proxy", f"http://{invitation.endpoint}")
        with pytest.raises(UnreachableError) as failed:
            await ask(client, invitation, JoinRequest())
    await client.close()
    assert "member.link.proxy" in failed.value.hint


def test_failure_of_tls_after_the_handshake_is_no_error_of_the_system(files):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(files.certificate, files.key)
    tls.set_alpn_protocols(["quorumkit-exchange/1"])

    async def answer_with_a_damaged_record(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        os.write(writer.get_extra_info("socket").fileno(), b"\x17\x03\x03\x00\x20" + bytes(32))
        await reader.read()
        writer.close()

    failure = failure_at(answer_with_a_damaged_record, tls=tls)
    reasons = ("decryption failed or bad record mac", "record layer failure")  # newer OpenSSL has the second
    assert failure in [f"TLS fails after the handshake ({reason})" for reason in reasons]


def test_inspecting_proxy_is_named_by_its_issuer(files):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(files.certificate, files.key)
    failure = failure_at(lambda reader, writer: writer.close(), tls=tls)
    assert failure.endswith('an inspecting proxy or another server answers, with a certificate from "authority"')


@pytest.mark.parametrize("link", [None, False, True])
def test_invitation_says_whether_to_use_tls(link):
    read = parse_invitation(INVITATION.model_copy(update={"link": link}).text, "mail")
    assert (read.link, isinstance(read.endpoint, LinkEndpoint)) == (link, bool(link))


def test_newcomer_cannot_bring_the_first_link(tmp_path):
    with pytest.raises(UsageError, match="no member of this network has a link"):
        asyncio.run(redeem(INVITATION, tmp_path, pytest.fail, link=LinkSpec(port=443)))
