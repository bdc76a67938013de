"""The check for wheels, and the message of an installation that fails."""

import sys

import pytest

import setup
from wheels import missing_wheels


def missing(tag, lock="--hash=sha256:abc", **more):
    wheels = [{"url": f"https://index.invalid/curve-1-{tag}.whl", "hashes": {"sha256": "abc"}}]
    return [*missing_wheels([{"name": "curve", "version": "1", "wheels": wheels, **more}], lock, [13, 14])]


def test_missing_wheels_are_named():
    nearly_all = "manylinux_2_17_x86_64.macosx_11_0_universal2"
    everywhere = f"{nearly_all}.manylinux2014_aarch64"
    assert missing("py3-none-any") == missing(f"cp39-abi3-{everywhere}") == []
    assert missing(f"cp39-abi3-{nearly_all}") == [
        f"curve 1 has no wheel for Python 3.{minor} on linux aarch64" for minor in (13, 14)
    ]
    assert ["Python 3.14" in line for line in missing(f"cp313-cp313-{everywhere}")] == [True] * 4
    assert missing(f"cp313-cp313-{everywhere}", marker="python_full_version < '3.14'") == []
    assert len(missing("py3-none-any", lock="--hash=sha256:other")) == 8


@pytest.mark.parametrize(
    ("output", "message"),
    [
        ("not created successfully because ensurepip is not\navailable.", "python3-venv"),
        (
            "  Using cached py_curve-21.0.0.tar.gz (128 kB)\nerror: subprocess-exited-with-error",
            "no wheel of py_curve .*\n.*rm -r .venv.*PYTHON=python3.14",
        ),
        ("ERROR: No matching distribution found for uv==1", "offers no uv==1 .*\n.*PYTHON="),
        ("WARNING: Retrying (Retry(total=0))\nERROR: No matching distribution found for uv==1", "cannot be reached"),
        ("  Downloading a-1.tar.gz\nOSError: [Errno 28] No space left on device", "disk is full"),
        ("anything else", "failed\n  try: .*rm -r .venv"),
    ],
)
def test_failed_installation_names_the_cause_and_the_way_out(output, message):
    with pytest.raises(SystemExit, match=message), setup._progress("installing") as show:
        setup._run([sys.executable, "-S", "-I", "-c", "import sys; sys.exit(sys.argv[1])", output], show)
