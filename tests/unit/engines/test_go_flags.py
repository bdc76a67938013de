"""The settings that shorten a build."""

import re
from dataclasses import replace
from types import SimpleNamespace

import pytest

from quorumkit.engines import go_flags
from quorumkit.engines.geth_common.install import SERVER
from quorumkit.engines.go_program import source_of
from quorumkit.engines.go_toolchain import GoToolchain
from quorumkit.util.control_groups import process_limit

GIB = 2**30


def settings(folder):
    return go_flags.flags_for(replace(SERVER, profile=None), GoToolchain("go", "go1.27.3", {}, None), folder, c=True)


@pytest.mark.parametrize(
    ("available", "limit", "cores", "each"),
    [(64, None, 2, 1.5), (18, None, 8, 1), (64, 6, 2, 1), (64, 2, 2, None), (16, None, 64, None)],
)
def test_compilers_together_stay_within_the_memory(available, limit, cores, each, tmp_path, monkeypatch):
    monkeypatch.setattr("psutil.virtual_memory", lambda: SimpleNamespace(available=available * GIB))
    monkeypatch.setattr(go_flags, "process_limit", lambda: limit and limit * GIB)
    monkeypatch.setattr(go_flags, "processors", lambda: cores)
    _, environment = settings(tmp_path)
    expected = ("off", str(int(each * GIB))) if each else (None, None)
    assert (environment.get("GOGC"), environment.get("GOMEMLIMIT")) == expected


def test_lowest_limit_of_the_own_and_the_higher_control_groups_counts(tmp_path):
    (tmp_path / "slice/unit").mkdir(parents=True)
    (groups := tmp_path / "cgroup").write_text("3:cpu:/other\n0::/slice/unit\n")
    assert process_limit(groups, [tmp_path / "memory.max"]) is None
    for group, limit in ("", "3000"), ("slice", "2000"), ("slice/unit", "max"):
        (tmp_path / group / "memory.max").write_text(limit)
    assert process_limit(groups, [tmp_path / "memory.max"]) == 2000
    assert process_limit(tmp_path / "missing", [tmp_path / "memory.max"]) == 3000


def test_c_and_what_the_server_imports_stay_optimised(tmp_path):
    flags, environment = settings(tmp_path)
    assert [flag for flag in environment["CGO_CFLAGS"].split() if not flag.startswith("-D")] == ["-O2"]
    slow = [re.match(r"-gcflags=(.*)/\.\.\.=", flag)[1] for flag in flags if "-N" in flag.split()]
    source = b"".join(content for name, content in source_of(SERVER).items() if name.endswith(".go"))
    assert slow and not [each for each in slow if f'"{each}'.encode() in source]
