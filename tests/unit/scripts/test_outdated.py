"""Newer patch releases are named, and stop a release."""

import pytest

import outdated
import release


def test_only_later_patches_of_the_same_line_count(monkeypatch):
    monkeypatch.setattr(outdated, "SHIPPED", [("geth", "geth", "1.17.9")])
    assert outdated.findings(lambda _: ["1.17.8", "1.17.9", "1.17.10-rc1", "1.18.0"]) == []
    assert outdated.findings(lambda _: ["1.17.9", "1.17.11", "1.17.10"]) == ["geth 1.17.9: 1.17.11 is out"]
    assert "not checked" in outdated.findings(lambda _: [])[0]


def test_release_stops_if_the_proxy_cannot_be_asked(monkeypatch):
    monkeypatch.setenv("GOPROXY", "off")
    monkeypatch.setattr("sys.argv", ["release.py"])
    with pytest.raises(SystemExit, match=r"(?s)CometBFT \S+ not checked.*ALLOW_OUTDATED=1"):
        release.main()
