"""Signatures and double votes in decided blocks."""

from quorumkit.engines.bft.bridge.abci_pb2 import RequestFinalizeBlock
from quorumkit.engines.bft.bridge.signatures import Signatures, double_vote_problems
from quorumkit.engines.bft.keys import VALIDATOR
from quorumkit.engines.bft.peers import names_of
from quorumkit.engines.node_files import record_of
from support.samples import planned, spec_of


def test_proposal_counts_as_a_signature_and_a_double_vote_lasts_while_its_key_has_a_seat(tmp_path):
    network = planned(spec_of(4, consensus={"kind": "bft"}))
    record, figures = record_of(network, network.node(1)), {}
    validators = {name: {"address": bytes.fromhex(address)} for address, name in names_of(record).items()}
    flags = {"node1": 2, "node2": 1, "node3": 3, "node4": 1}  # for the block, absent, for no block
    block = RequestFinalizeBlock(
        decided_last_commit={"votes": [{"validator": validators[n], "block_id_flag": flags[n]} for n in flags]},
        proposer_address=validators["node4"]["address"],
        misbehavior=[{"validator": validators["node2"], "height": 7}],
    )
    (tmp_path / "data").mkdir()
    signatures = Signatures(tmp_path, lambda: names_of(record), figures.__setitem__, print)
    signatures.see(block)
    signatures.see(block)
    assert figures == {"unsigned_heights": {"node1": 0, "node2": 2, "node3": 2, "node4": 0}}

    [problem] = double_vote_problems(tmp_path, record, {"0x2": network.node(2).identity.further_keys[VALIDATOR]})
    assert problem.text == "the validator node2 has voted twice at consensus height 7"
    assert not double_vote_problems(tmp_path, record, {"0x2": "ab" * 32})
