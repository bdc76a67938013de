"""A member stops its validator only with regard to those of the other operators, which it sees in the blocks."""

from __future__ import annotations

import pytest

from quorumkit.backup.pauses import NodePauses
from quorumkit.engines.base import Validator, ValidatorSet
from quorumkit.errors import NodeError
from quorumkit.model.node_record import ClientBuild
from quorumkit.operations.governance.validators import load_seats
from quorumkit.operations.lifecycle.restart import Rolling
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import silent
from support.fake_platform import FakePlatform
from support.samples import identity_number, planned, spec_of

pytestmark = [pytest.mark.usefixtures("in_tmp_path"), pytest.mark.virtual_time]


def member_among(*signatures: int) -> OpenNetwork:
    """Returns a member's validator, beside others that signed so many of the latest blocks."""
    network = FakePlatform(planned(spec_of(1 + len(signatures), consensus={"kind": "bft"})), running=True)
    others = (Validator(f"0x{number + 2:040x}", signed=count) for number, count in enumerate(signatures))
    chain = ValidatorSet(9, (Validator(identity_number(1).account.lower(), signed=5), *others), (), 3, blocks=5)
    network.answers["node_validators"] = lambda *_: chain.to_json()
    return network.open("node1")


@pytest.mark.parametrize(("signatures", "stops"), [((5, 5, 4), False), ((5, 5, 0), True), ((5,), True)])
def test_backup_knows_whether_blocks_continue(signatures: tuple[int, ...], stops: bool) -> None:
    network = member_among(*signatures)
    pauses = NodePauses(network, silent)
    assert (pauses.makes_blocks(), pauses.makes_blocks(without="node1")) == (True, not stops)


async def test_stop_warns_only_if_another_validator_is_away() -> None:
    for signatures, warning in (((5, 5, 5), None), ((5, 5, 0), "Blocks stop: 2 of 4 validators would be up")):
        network = member_among(*signatures)
        found = (await load_seats(network)).stop_warning(["node1"])
        assert (found and found.partition(",")[0]) == warning
    network.platform.put({"node1": "stopped"})
    assert (await load_seats(network)).stop_warning(["node1"]) is None


async def test_upgrade_waits_for_the_other_operators_validators() -> None:
    async def upgrade(network: OpenNetwork) -> bool:
        rolling = Rolling(network, await network.builds(), ClientBuild("2.0.0", digest="new"), silent, timeout=0.2)
        await rolling.run(["node1"], begins=lambda name: None, settled=lambda: None)
        return rolling.stood_still

    assert (await upgrade(member_among(5, 5, 5)), await upgrade(member_among(5))) == (False, True)
    with pytest.raises(NodeError, match=r"node1 cannot be restarted now: \w+ not in sync"):
        await upgrade(network := member_among(5, 5, 0))
    assert network.platform.run_by["node1"].digest != "new"
