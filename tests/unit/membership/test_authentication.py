"""Authentication with the join secret: outsiders and replays are refused, each with its own reason."""

from __future__ import annotations

import os
from pathlib import Path
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorumkit.errors import UsageError
from quorumkit.util import sealed_http
from quorumkit.util.sealed_http import (
    CLOCK_TOLERANCE,
    JoinKeys,
    Nonces,
    Refusal,
    RequestToken,
    check_ticket,
    open_answer,
    open_request,
    read_join_secret,
    seal_answer,
    seal_request,
)

KEYS = JoinKeys.derive(b"correct horse battery staple")
OTHER = JoinKeys.derive(b"correct horse battery stapler")
PATH = "/v1/pull"


def judge(
    header: str, *, keys: JoinKeys = KEYS, now: float = 1000.0, nonces: Nonces | None = None, path: str = PATH
) -> RequestToken:
    return check_ticket(keys, "POST", path, header, now=now, nonces=nonces or Nonces(), source="10.0.0.9")


def test_a_secret_gives_the_same_keys_as_in_earlier_releases() -> None:
    assert KEYS.key_id == "1057a84824dfca70"
    assert KEYS.request_mac.hex() == "a7693285401d5702ebde1d82a8855582bd26cd4f396d6f4de7eab4ea8d5741be"
    assert KEYS.answer_box.hex() == "b83411dfdf60cd94ebe4d9f61af32eaa2313585cf9dfe526f7c9a770bfb8815b"


@given(st.binary(max_size=5000))
def test_request_and_response_round_trip(content: bytes) -> None:
    header, body, nonce = seal_request(KEYS, "POST", PATH, content, now=1000.0)
    ticket = judge(header)
    assert open_request(KEYS, "POST", PATH, ticket, body, source="x") == content
    proof, sealed = seal_answer(KEYS, 200, ticket.nonce, content[::-1])
    assert open_answer(KEYS, 200, nonce, proof, sealed, source="x") == content[::-1]


def test_outsider_can_read_nothing() -> None:
    header, body, nonce = seal_request(KEYS, "POST", PATH, b"account 0x1234", now=1000.0)
    _, answer = seal_answer(KEYS, 200, nonce, b"account 0x1234")
    for seen in (header.encode(), body, answer):
        assert b"account" not in seen
        assert b"battery" not in seen


def refused(header: str, **more: object) -> str:
    with pytest.raises(Refusal) as refusal:
        judge(header, **more)  # type: ignore[arg-type]
    assert "10.0.0.9" in refusal.value.message
    assert refusal.value.hint
    return refusal.value.code


def test_each_invalid_request_has_its_own_reason() -> None:
    header, _, _ = seal_request(KEYS, "POST", PATH, b"x", now=1000.0)
    assert refused("") == "rubbish"
    assert refused("Bearer 123") == "rubbish"
    assert refused(header, keys=OTHER) == "wrong_secret"
    assert refused(header, path="/v1/other") == "tampered"
    assert refused(header.replace("time=1000000", "time=1000001")) == "tampered"
    assert refused(header, now=1000.0 + CLOCK_TOLERANCE + 1) == "clock"
    assert refused(header, now=1000.0 - CLOCK_TOLERANCE - 1) == "clock"


def test_replayed_request_is_refused_while_fresh() -> None:
    nonces = Nonces()
    header, _, _ = seal_request(KEYS, "POST", PATH, b"x", now=1000.0 + CLOCK_TOLERANCE)  # made by a clock that is ahead
    judge(header, now=1000.0, nonces=nonces)
    for later in (0.0, CLOCK_TOLERANCE, 2 * CLOCK_TOLERANCE - 0.001):
        assert refused(header, now=1000.0 + later, nonces=nonces) == "replay"
    assert refused(header, now=1000.0 + 2 * CLOCK_TOLERANCE + 1, nonces=nonces) == "clock"


def test_expired_nonces_are_forgotten() -> None:
    nonces = Nonces()
    for second in range(0, 1000, 10):
        nonces.add(f"{second:032x}", float(second), "x")
    assert len(nonces._seen) <= 2 * CLOCK_TOLERANCE / 10 + 1


@given(st.data())
def test_any_changed_byte_is_refused(data: st.DataObject) -> None:
    header, body, nonce = seal_request(KEYS, "POST", PATH, b"the content", now=1000.0)
    position = data.draw(st.integers(0, len(body) - 1))
    changed = bytes([*body[:position], body[position] ^ data.draw(st.integers(1, 255)), *body[position + 1 :]])
    with pytest.raises(Refusal) as refusal:
        open_request(KEYS, "POST", PATH, judge(header), changed, source="x")
    assert refusal.value.code == "tampered"
    proof, answer = seal_answer(KEYS, 200, nonce, b"the content")
    at = data.draw(st.integers(0, len(answer) - 1))
    answer = bytes([*answer[:at], answer[at] ^ 1, *answer[at + 1 :]])
    with pytest.raises(Refusal):
        open_answer(KEYS, 200, nonce, proof, answer, source="x")


def test_response_is_bound_to_request_and_status() -> None:
    proof, answer = seal_answer(KEYS, 200, "a" * 32, b"yes")
    for status, nonce, header in ((409, "a" * 32, proof), (200, "b" * 32, proof), (200, "a" * 32, None)):
        with pytest.raises(Refusal):
            open_answer(KEYS, status, nonce, header, answer, source="x")


def test_request_is_not_accepted_as_a_response() -> None:
    """A request that is reflected to its sender must not pass as its response."""
    header, body, nonce = seal_request(KEYS, "POST", PATH, b"x", now=1000.0)
    with pytest.raises(Refusal):
        open_answer(KEYS, 200, nonce, header.rpartition("mac=")[2], body, source="x")


def test_secret_is_read_from_a_file_and_must_be_long(tmp_path: Path) -> None:
    file = tmp_path / "secret"
    with pytest.raises(UsageError, match="No such file"):
        read_join_secret(file)
    file.write_text("short\n")
    with pytest.raises(UsageError, match="shorter than 20"):
        read_join_secret(file)
    file.write_text("correct horse battery staple\n")
    assert read_join_secret(file) == KEYS


def test_keys_stay_out_of_repr() -> None:
    assert KEYS.request_mac.hex() not in repr(KEYS)
    assert repr(KEYS.request_box) not in repr(KEYS)


@pytest.mark.parametrize(
    ("mode", "refused"), [(0o600, False), (0o440, False), (0o444, True), (0o644, True), (0o602, True), (0o640, False)]
)
def test_world_readable_secret_is_refused(tmp_path: Path, mode: int, refused: bool) -> None:
    """The mode matters only if others can reach the file, so not in a private directory."""
    path = tmp_path / "join-secret"
    path.write_text("a join secret of some length")
    path.chmod(mode)
    read_join_secret(path)
    opened = []
    try:
        for folder in (tmp_path, *tmp_path.parents):
            if not folder.stat().st_mode & 0o001:
                opened.append((folder, folder.stat().st_mode))
                folder.chmod(folder.stat().st_mode | 0o001)
        if refused:
            with pytest.raises(UsageError, match="every user of this machine") as failure:
                read_join_secret(path)
            assert "chmod 600" in (failure.value.hint or "")
        else:
            read_join_secret(path)
    finally:
        for folder, before in opened:
            folder.chmod(before & 0o7777)


def test_mode_is_ignored_on_a_read_only_mount(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "join-secret"
    path.write_text("a join secret of some length")
    path.chmod(0o444)
    monkeypatch.setattr(sealed_http, "_reachable_by_all", lambda file: True)
    with pytest.raises(UsageError):
        read_join_secret(path)
    monkeypatch.setattr("quorumkit.util.sealed_http.os.statvfs", lambda file: SimpleNamespace(f_flag=os.ST_RDONLY))
    read_join_secret(path)


@pytest.mark.parametrize("header", ["\udcff", "\xff", "\u0663" * 64, "A" * 64, "0" * 63, "", "0" * 64 + "\n"])
def test_proof_of_arbitrary_characters_is_refused(header: str) -> None:
    with pytest.raises(Refusal) as refused:
        open_answer(KEYS, 200, "0" * 32, header, b"", source="x")
    assert refused.value.code == "tampered"
