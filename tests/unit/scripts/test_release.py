"""A release with inconsistent versions is refused, and the mismatch is named."""

from __future__ import annotations

import subprocess
import tomllib
from pathlib import Path
from typing import Any

import pytest
from packaging.version import Version

import release
from quorumkit import __version__
from quorumkit.engines.bft.install import GETH
from quorumkit.engines.go_cache import find_built, keep
from quorumkit.util.commit import COMMIT_NAME, find_commit
from release import ROOT, VERSION, disagreements
from support.required import require

CHANGELOG = """# Changelog

## [Unreleased]

## [1.2.0] - 2025-01-31

### Added

- Something.

## [1.1.0] - 2024-12-01

- Before.
"""


def found(**changed: Any) -> list[str]:
    agreed: dict[str, Any] = {
        "chart_version": "1.2.0",
        "app_version": "1.2.0-geth1.13.15",
        "clients_extra": ["quorumkit-clients==1.2.0"],
        "changelog": CHANGELOG,
        "tags": ["v1.2.0"],
        "client": "1.13.15",
    }
    return disagreements("1.2.0", **agreed | changed)


def test_consistent_release_passes_with_or_without_a_tag() -> None:
    assert found() == []
    assert found(tags=[]) == []
    assert found(tags=["nightly", "v1.2.0"]) == []


@pytest.mark.parametrize(
    ("changed", "word"),
    [
        ({"chart_version": "1.1.0"}, "version is 1.1.0, and should be 1.2.0"),
        ({"app_version": "1.1.0-geth1.13.15"}, "should be 1.2.0-geth1.13.15"),
        ({"app_version": "1.2.0-geth1.13.14"}, "should be 1.2.0-geth1.13.15"),
        ({"tags": ["v1.2"]}, "the tag v1.2 is not v1.2.0"),
        ({"clients_extra": ["quorumkit-clients==1.1.0"]}, "should require quorumkit-clients==1.2.0"),
        ({"changelog": CHANGELOG.replace("1.2.0", "1.3.0")}, "no section [1.2.0]"),
        ({"changelog": CHANGELOG.replace(" - 2025-01-31", "")}, "no date"),
        ({"changelog": CHANGELOG.replace("2025-01-31", "2025-02-31")}, "no date"),
        ({"changelog": CHANGELOG.replace("- Something.", "")}, "is empty"),
        ({"changelog": CHANGELOG.replace("[Unreleased]\n", "[Unreleased]\n\n- More.\n")}, "under Unreleased"),
    ],
)
def test_mismatch_is_named(changed: dict[str, Any], word: str) -> None:
    (line,) = found(**changed)
    assert word in line


def test_versions_of_this_checkout_agree() -> None:
    chart = dict(
        line.split(": ", 1) for line in (ROOT / "charts/quorumkit/Chart.yaml").read_text().splitlines() if ": " in line
    )
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    released = f"## [Unreleased]\n\n## [{VERSION}] - 2025-01-31\n\n- Something.\n"
    versions = {"chart_version": chart["version"], "app_version": chart["appVersion"]}
    found = disagreements(VERSION, changelog=released, tags=[], clients_extra=extras["clients"], **versions)
    assert [line for line in found if "is a development version" not in line] == []


def test_development_version_is_not_released() -> None:
    versions = {"chart_version": "1.3.0-dev0", "app_version": "1.3.0.dev0-geth1.13.15", "client": "1.13.15"}
    extra = ["quorumkit-clients==1.3.0.dev0"]
    (line,) = disagreements("1.3.0.dev0", changelog=CHANGELOG, tags=[], clients_extra=extra, **versions)
    assert line.startswith("1.3.0.dev0 is a development version")


def test_clients_of_a_release_do_not_come_from_the_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A release checks that the Go on PATH has the newest fixes, but an earlier Go may have filled the cache."""
    monkeypatch.setenv("QUORUMKIT_CACHE", str(tmp_path / "cache"))
    (earlier := tmp_path / "geth").write_text("built with an earlier Go")
    GETH.path.parent.mkdir(parents=True)
    keep(GETH.path, earlier, {"version": GETH.version, "sha256": "0"})
    seen = []
    monkeypatch.setattr(release, "build_clients", lambda _: seen.append(find_built(GETH, GETH.version)))
    release.compile_clients(tmp_path)
    assert seen == [None]
    assert find_built(GETH, GETH.version) is not None


def git(folder: Path, *words: str) -> str:
    require("git")
    identity = ["-c", "user.name=a", "-c", "user.email=a@example.org"]
    trust = ["-c", f"safe.directory={folder}"]  # the checkout may belong to another user
    done = subprocess.run(["git", *identity, *trust, *words], cwd=folder, check=True, capture_output=True, text=True)
    return done.stdout


def test_checkout_and_its_package_report_the_commit(tmp_path: Path) -> None:
    checkout, worktree = tmp_path / "checkout", tmp_path / "worktree"
    package = checkout / "src/quorumkit"
    package.mkdir(parents=True)
    assert find_commit(package) is None
    git(checkout, "init", "--initial-branch", "main")
    assert find_commit(package) is None
    git(checkout, "commit", "--allow-empty", "--message", "one")
    first = git(checkout, "rev-parse", "HEAD")[:9]
    assert find_commit(package) == first
    git(checkout, "pack-refs", "--all")
    assert find_commit(package) == first
    git(checkout, "worktree", "add", str(worktree))
    git(worktree, "commit", "--allow-empty", "--message", "two")
    second = git(worktree, "rev-parse", "HEAD")[:9]
    assert find_commit(worktree / "src/quorumkit") == second != first
    git(worktree, "checkout", "--detach")
    assert find_commit(worktree / "src/quorumkit") == second
    (package / COMMIT_NAME).write_text("0123456789abcdef\n")
    assert find_commit(package) == "012345678"


def test_development_builds_have_distinct_names() -> None:
    assert __version__.startswith(VERSION)
    if ".dev" in VERSION and (ROOT / ".git").exists():
        assert __version__ == f"{VERSION}+g{git(ROOT, 'rev-parse', 'HEAD')[:9]}"
    assert Version(__version__).public == VERSION
