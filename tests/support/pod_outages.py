"""Validator pods and their clients that stop together and return."""

from __future__ import annotations

import json

from support.cluster import Release, eventually
from support.validator_outages import settled

PODS = ((3,), (0, 1, 2))
"""The pods, out of four, that are deleted together: up to f, and more."""

CLIENTS = ((1, 2), (0, 1, 2, 3))


def delete_pods(release: Release, *indexes: int) -> None:
    """Deletes the pods, which are recreated on their claims."""
    before = {name: pod["metadata"]["uid"] for name, pod in release.pods().items()}
    release.delete_pods(*indexes)
    release.whole(4)
    after = {name: pod["metadata"]["uid"] for name, pod in release.pods().items()}
    assert {name for name in after if after[name] != before[name]} == {f"{release.name}-{index}" for index in indexes}


def kill_clients(release: Release, *indexes: int) -> None:
    """Kills the clients, which restart in the same pods."""
    nodes = {index: release.node(index) for index in indexes}
    for index, node in nodes.items():
        assert node is not None
        release.kubectl("exec", f"{release.name}-{index}", "--", "sh", "-c", f"kill -9 {node['pid']}")

    def come_back(index: int) -> bool:
        before, now = nodes[index], release.node(index)
        return bool(before and now and now["restarts"] > before["restarts"])

    eventually(lambda: all(map(come_back, indexes)), f"the deaths of {indexes} are seen")
    release.whole(4)


def wait_for_blocks(release: Release) -> None:
    """Waits until each node is two blocks above the highest current block."""
    heads = [node["block"] for node in release.whole(4)]
    for index in range(4):
        release.grows_beyond(index, max(heads) + 1)


def hashes(release: Release, index: int, numbers: list[int]) -> list[str]:
    script = f"JSON.stringify({numbers}.map(function (number) {{ return eth.getBlock(number).hash }}))"
    return [str(each) for each in json.loads(json.loads(release.console(index, script)))]


def check_outages(release: Release, *, blocks_on_demand: bool = False) -> None:
    """Repeatedly stops validators in a release of four, then checks that it has all blocks and verifies it."""
    known = {}
    for end, rounds in ((delete_pods, PODS), (kill_clients, CLIENTS)):
        for indexes in rounds:
            number = settled(node["block"] for node in release.whole(4))
            [known[number]] = hashes(release, 0, [number])
            end(release, *indexes)
            if not blocks_on_demand:
                wait_for_blocks(release)
    for index in range(4):
        assert hashes(release, index, list(known)) == list(known.values())
    assert "verified" in release.test()
