"""Short forms in quorumkit.yaml, and the messages about wrong fields."""

import pytest

from quorumkit.errors import SpecError
from quorumkit.model.spec_file import parse_spec
from quorumkit.model.values import load_yaml, parse_duration


def parse(text):
    return parse_spec(load_yaml(f"name: bank\n{text}"))


@pytest.mark.parametrize(
    ("short", "full"),
    [
        ("transaction_manager: true", "transaction_manager: {}"),
        ("transaction_manager: false", ""),
        (
            "engine: {kind: goquorum}\ntransaction_manager: false",
            "engine: {kind: goquorum}\ntransaction_manager: null",
        ),
        ("transaction_manager: {always_for: node2}", "transaction_manager: {always_for: [node2]}"),
        ("nodes: {denied: 3}", "nodes: {denied: [3]}"),
        ("rpc: {http: {origins: '*', modules: eth}}", "rpc: {http: {origins: ['*'], modules: [eth]}}"),
        ("genesis:\nengine:\nrpc:\n  host_names:", ""),
        ("consensus: {period: 1m}", "consensus: {period: 60}"),
        ("consensus: {raft_block_time: 0.2s}", "consensus: {raft_block_time: 200}"),
    ],
)
def test_short_form_equals_full_form(short, full):
    assert parse(short) == parse(full)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("chainId: 5", "chainId: unknown field (did you mean chain_id?)"),
        ("transaction-manger: {}", "unknown field (did you mean transaction_manager?)"),
        ("private: true", "unknown field (did you mean transaction_manager?)"),
        ("validators: 4", "unknown field (did you mean nodes.validators?)"),
        ("genesis: {period: 4}", "unknown field (did you mean consensus.period?)"),
        ("nodes: {validator: 4}", "nodes.validator: unknown field (did you mean validators?)"),
        ("transaction_manager: {allways_for: [node1]}", "unknown field (did you mean always_for?)"),
        (f"genesis: {{alloc: {{'0x{'aa' * 20}': {{balanse: 1}}}}}}", "unknown field (did you mean balance?)"),
        ("nodes: {zzz: 1}", "unknown field (known here: validators, observers, removed, denied)"),
        ("zzz: 1", "unknown field (docs/reference/spec.md lists the fields)"),
        ("nodes: 4", "nodes: must be a section, such as `nodes: {validators: 4}`"),
        ("consensus: clique", "such as `consensus: {kind: clique}`"),
        ("transaction_manager: {always_for: 'node1, node2'}", "must be a list: write `always_for: [node1, node2]`"),
        ("transaction_manager: {always_for: 2}", "must be the name of a member or of a node, such as node4, not 2"),
        ("engine: {version: 1.17}", "must be three numbers, such as 1.17.11, not 1.17"),
        ("gateway: yes", "gateway: must be true or false, not 'yes'"),
        ("chain_id:", "chain_id: must be a whole number, but has no value"),
        ("nodes: {validators: 0}", "must be at least 1, not 0"),
        ("runtime: docker", "must be 'process', 'compose' or 'kubernetes', not 'docker'"),
    ],
)
def test_error_shows_what_to_write(text, message):
    with pytest.raises(SpecError) as caught:
        parse(text)
    assert caught.value.message.endswith(message)


@pytest.mark.parametrize(
    ("text", "seconds"), [("1s", 1), ("500ms", 0.5), ("1.5 min", 90), ("1m30s", 90), ("-2H", -7200), ("1d", 86_400)]
)
def test_duration_with_unit(text, seconds):
    assert parse_duration(text) == seconds


@pytest.mark.parametrize("text", ["30", "s", "1 week", "1m30", "1s-2s", "1e3", "0x1d", ""])
def test_other_text_is_no_duration(text):
    assert parse_duration(text) == text
