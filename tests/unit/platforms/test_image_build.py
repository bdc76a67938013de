"""The call of `docker build`, with a script in place of Docker."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from quorumkit.errors import RuntimeUnavailableError
from quorumkit.platforms.image import _build
from quorumkit.util.reporting import silent
from support.container_engines import DOCKER, PODMAN

Programs = Callable[[str, str], None]

NO_IMAGES = '[ $1 = image ] && echo "No such image" >&2 && exit 1\n'


def test_build_reports_the_steps_of_both_builders(programs: Programs, tmp_path: Path) -> None:
    programs("docker", DOCKER + NO_IMAGES + "echo 'Step 3/9 : RUN make'; echo noise; echo '#7 [assemble 2/4] RUN make'")
    steps: list[tuple[object, ...]] = []
    _build(tmp_path, "bank:1", {}, {}, lambda _, *step: steps.append(step), again=False)
    assert steps == [(), (3, 9), (2, 4)]


def test_password_of_a_proxy_is_not_an_argument(
    programs: Programs, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    programs("docker", DOCKER + NO_IMAGES + f'echo "$*" >{tmp_path}/arguments')
    monkeypatch.setenv("HTTPS_PROXY", "http://user:secret@127.0.0.1")
    _build(tmp_path, "bank:1", {"BASE": "debian"}, {"inputs": "00"}, silent, again=True)
    arguments = (tmp_path / "arguments").read_text()
    for expected in ("--build-arg HTTPS_PROXY ", "--build-arg BASE=debian ", "--label inputs=00 ", "--no-cache "):
        assert expected in arguments
    assert "secret" not in arguments


def test_failed_build_and_missing_docker_are_reported(programs: Programs, tmp_path: Path) -> None:
    with pytest.raises(RuntimeUnavailableError, match="docker"):
        _build(tmp_path, "bank:1", {}, {}, silent, again=False)
    programs("docker", DOCKER + NO_IMAGES + "echo 'ERROR: the compiler crashed' >&2; exit 1")
    with pytest.raises(RuntimeUnavailableError, match="the compiler crashed"):
        _build(tmp_path, "bank:1", {}, {}, silent, again=False)


def test_podman_builds_without_buildx(programs: Programs, tmp_path: Path) -> None:
    programs("docker", PODMAN + NO_IMAGES + "[ $DOCKER_BUILDKIT = 0 ] && echo '[1/2] STEP 2/4: RUN make'")
    steps: list[tuple[object, ...]] = []
    _build(tmp_path, "bank:1", {}, {}, lambda _, *step: steps.append(step), again=False)
    assert steps == [(), (2, 4)]


def test_replaced_image_is_named_before_the_build_and_kept_while_in_use(programs: Programs, tmp_path: Path) -> None:
    script = f"""case "$*" in
    "image inspect"*) echo '[{{"Id": "sha256:aa", "Size": 1, "Config": {{}}}}]' ;;
    "image ls"*) echo quorumkit/replaced:aa quorumkit/replaced:bb mine:cc ;;
    ps*=aa) echo container ;;
    ps*) ;;
    *) echo $1 $2 $3 >>{tmp_path}/changes ;;
    esac"""
    programs("docker", DOCKER + script)
    _build(tmp_path, "bank:1", {}, {}, silent, again=False)
    assert (tmp_path / "changes").read_text().splitlines() == [
        "tag sha256:aa quorumkit/replaced:aa",
        "build --tag bank:1",
        "image rm quorumkit/replaced:bb",
    ]
