"""Pods of the previous release get this release's image, and then switch to its CometBFT together."""

import itertools
import json

import pytest

from quorumkit.engines.bft.versions.switch import SETTLING
from support.cluster import IMAGE, Release, eventually, restarts
from support.networks import quorumkit
from support.releases import release_environment


@pytest.mark.slow
@pytest.mark.timeout(1500)
def test_pods_keep_their_cometbft_until_all_have_the_new_one(load_image, new_namespace):
    for tag, env in (("previous", release_environment()), ("present", {})):
        built = quorumkit("image", "build", "--tag", f"{IMAGE}:{tag}", env=env)
        assert built.code == 0, built.err
        load_image(f"{IMAGE}:{tag}")
    release = Release(new_namespace())

    def versions(index):
        figure = ((release.node(index) or {}).get("figures") or {}).get("versions") or ()
        return [each["cometbft"] for each in figure for _ in each["nodes"]]

    def run_together():
        block = max(node["block"] for node in release.whole(4))
        for index in range(4):
            release.grows_beyond(index, block + 30)
        return block

    try:
        values = "replicaCount=4,network.consensus.kind=bft,spec.consensus.empty_block_period=0"
        release.install("--set", f"{values},image.tag=previous")
        release.whole(4)
        release.install("--set", f"{values},image.tag=present")
        for index in range(4):
            release.delete_pods(index)
            first = run_together()
            assert versions(index) == ["0.40.0"] * 4
        eventually(lambda: versions(0) == ["0.40.1"] * 4, "the switch", pause=3, timeout=SETTLING + 90)
        run_together()
        assert not any(map(restarts, release.pods().values()))
        script = f"t = []; for (n = {first}; n <= eth.blockNumber; n++) t.push(eth.getBlock(n).timestamp); t"
        pause = max(b - a for a, b in itertools.pairwise(json.loads(release.console(0, script))))
        print(f"longest pause: {pause} s")
        assert pause < 15
    finally:
        release.abandon()
