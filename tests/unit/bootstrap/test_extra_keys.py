"""Keys of further clients in documents: bounded, alike on all nodes, and nobody's but one's."""

from __future__ import annotations

from pathlib import Path
from typing import Any, cast

import pytest
from pydantic import ValidationError

from quorumkit.bootstrap.agreement import Agreement
from quorumkit.bootstrap.local_node import LocalNode
from quorumkit.bootstrap.membership import AgreedGenesis, Membership
from quorumkit.bootstrap.messages import VerifiedDocument, digest_of, sign
from quorumkit.bootstrap.settings import ExchangeSettings, Names, shared_settings
from quorumkit.model.node_keys import generate_secrets, write_secrets
from quorumkit.model.spec_file import parse_spec
from quorumkit.util.addresses import Endpoint
from quorumkit.util.sealed_http import Refusal
from support.exchange_samples import CHAIN_ID, document_of, genesis_of, nodekey, proven_of, spec_of
from support.exchange_samples import derive as derived


def keys_of(name: int) -> dict[str, str]:
    return {"bft": f"{name:02x}" * 32, "validator": f"{name + 100:02x}" * 32}


def verified(ordinal: int, name: object = None, **more: Any) -> VerifiedDocument:
    return proven_of(ordinal, name, **{"further_keys": keys_of(ordinal), **more})


def agreement(ordinal: int = 1, **more: Any) -> Agreement:
    terms = shared_settings(spec_of(3))
    return Agreement(verified(ordinal), total=3, terms=terms, spec=digest_of(terms), derive=derived, **more)


def code_of(taker: Agreement | Membership, offered: VerifiedDocument) -> str:
    with pytest.raises(Refusal) as refused:
        taker.offer(offered, source="x")
    return refused.value.code


def test_a_document_without_them_is_what_it_was() -> None:
    assert "further_keys" not in sign(document_of(1), nodekey(1)).text
    assert document_of(1).identity.further_keys == {}


def test_they_are_part_of_the_identity_and_signed() -> None:
    document = verified(1).document
    assert document.identity.further_keys == keys_of(1)
    assert '"further_keys":{"bft":"0101' in sign(document, nodekey(1)).text
    assert not document.same_identity(verified(1, further_keys=keys_of(2)).document)
    assert hash(document.identity) == hash(verified(1, further_keys=keys_of(2)).document.identity)


@pytest.mark.parametrize(
    "keys",
    [
        {},
        {"bft": ""},
        {"bft": "0" * 65},
        {"bft": "00" * 65},
        {"bft": "AA" * 32},
        {"bft": "00" * 32 + "\n"},
        {"B": "00" * 32},
        {f"key{n}": "00" * 32 for n in range(5)},
    ],
)
def test_what_no_key_can_be_is_no_document(keys: dict[str, str]) -> None:
    with pytest.raises(ValidationError):
        document_of(1, further_keys=keys)


def test_the_longest_document_is_not_too_long_to_be_signed() -> None:
    keys = {f"{n}".rjust(20, "a")[:20].replace("0", "a"): "00" * 64 for n in range(4)}
    longest = document_of(
        1,
        host="h" * 253,
        further_keys=keys,
        key_proofs=dict.fromkeys(keys, "0" * 128),
        chain_id=CHAIN_ID,
        tm_key="B" * 42 + "A=",
        tm_url="http://" + "h" * 253 + ":9001/",
        further_ports={f"{'p' * 19}{'abcdefgh'[n]}": 65535 for n in range(8)},
    )
    assert len(sign(longest, nodekey(1)).text) <= 3000


@pytest.mark.parametrize(
    "keys", [None, {"bft": "02" * 32}, {**keys_of(2), "more": "03" * 32}, {**keys_of(2), "validator": "04" * 33}]
)
def test_who_does_not_have_what_all_have_is_refused(keys: dict[str, str] | None) -> None:
    members = Membership(AgreedGenesis(genesis_of(), tuple(verified(n) for n in (1, 2, 3)), ()))
    assert code_of(agreement(), verified(2, further_keys=keys)) == "spec"
    assert code_of(members, verified(4, further_keys=keys)) == "spec"


@pytest.mark.parametrize(
    "stolen",
    [
        {"further_keys": {**keys_of(2), "validator": keys_of(1)["validator"]}},
        {"further_keys": {**keys_of(2), "validator": keys_of(1)["bft"]}},
        {"account": document_of(1).account.upper().replace("X", "x")},
    ],
)
def test_before_the_lock_no_two_have_one_key(stolen: dict[str, Any]) -> None:
    """A genesis with one validator's key twice is one that no client starts from."""
    one, three = agreement(1), agreement(3)
    assert code_of(one, verified(2, "thief", **stolen)) == "shared_key"
    three.offer(verified(2, "thief", **stolen), source="x")
    assert code_of(three, verified(1)) == "shared_key"
    assert three.missing(three.ordinals) == [1]
    # Once the right node answers at its name, all goes on.
    assert code_of(three, verified(2)) == "ordinal_taken"
    three.resolve(2, verified(2))
    three.offer(verified(1), source="x")
    assert three.stage == "reports"


def test_a_thief_that_answers_at_its_own_name_takes_nothing() -> None:
    one = agreement(1)
    one.offer(verified(2), source="x")
    thief = verified(2, "thief", further_keys={**keys_of(2), "bft": keys_of(1)["bft"]})
    assert code_of(one, thief) == "ordinal_taken"
    one.resolve(2, thief)
    assert one.received.documents[2] == verified(2)


PROVEN = {"key_proofs": dict.fromkeys(("bft", "validator"), "00" * 64)}
"""Checked where documents come in (`LocalNode.verified`)."""


def test_who_proves_a_key_has_it_although_another_named_it_first() -> None:
    three = agreement(3)
    stolen = {**keys_of(2), "validator": keys_of(1)["validator"]}
    three.offer(verified(2, "thief", further_keys=stolen), source="x")
    three.offer(verified(1, **PROVEN), source="x")
    assert three.missing(three.ordinals) == [2]
    assert code_of(three, verified(2, "thief", further_keys=stolen)) == "shared_key"
    three.offer(verified(2), source="x")
    assert three.stage == "reports"


def test_a_proven_key_takes_nobodys_account() -> None:
    three = agreement(3)
    three.offer(verified(2), source="x")
    assert code_of(three, verified(1, account=document_of(2).account, **PROVEN)) == "shared_key"


def test_a_latecomer_that_proves_its_keys_has_them_too() -> None:
    members = Membership(AgreedGenesis(genesis_of(), tuple(verified(n) for n in (1, 2, 3)), ()))
    members.offer(verified(4, "thief", further_keys=keys_of(5)), source="x")
    assert code_of(members, verified(5)) == "identity_changed"
    assert members.offer(verified(5, **PROVEN), source="x")
    assert sorted(members.current) == [1, 2, 3, 5]
    assert code_of(members, verified(6, further_keys=keys_of(1), **PROVEN)) == "identity_changed"


def test_a_nodes_own_document_proves_its_keys_and_a_wrong_proof_is_refused(tmp_path: Path) -> None:
    spec = parse_spec({"name": "bank", "chain_id": CHAIN_ID, "nodes": {"validators": 3}})
    somewhere = Endpoint("127.0.0.1", 9546)
    settings = ExchangeSettings(
        spec=spec,
        ordinal=1,
        names=Names(1, ()),
        secret=tmp_path / "join-secret",
        host="node1",
        bind=somewhere,
        p2p_bind=somewhere,
        p2p_port=30303,
        rpc_bind=somewhere,
        rpc_url="",
        ports={"bft": 26656, "light": 26657},
    )

    def node(name: str) -> LocalNode:
        secrets = generate_secrets(further=spec.engine_profile.further_keys)
        write_secrets(tmp_path / name, secrets)
        local = LocalNode(
            settings,
            tmp_path / name,
            cast("Any", None),
            log=lambda *_: None,
            set_waiting=lambda _: None,
            reporter=cast("Any", None),
            clock=lambda: 1e9,
        )
        local.sign_document(secrets.identity)
        return local

    one, two = node("one"), node("two")
    assert two.verified(one.own.signed, "x") == one.own
    proofs, keys = one.own.document.key_proofs, one.own.document.further_keys
    stolen = two.own.document.model_copy(update={"further_keys": keys, "key_proofs": proofs})
    with pytest.raises(Refusal, match="node1 does not prove that it owns its key `bft`"):
        one.verified(sign(stolen, two.nodekey()), "x")
    older = one.own.document.model_copy(update={"key_proofs": None})
    assert two.verified(sign(older, one.nodekey()), "x").document == older


def test_after_the_lock_nobody_takes_anothers() -> None:
    members = Membership(AgreedGenesis(genesis_of(), tuple(verified(n) for n in (1, 2, 3)), ()))
    stolen = {**keys_of(4), "validator": keys_of(2)["validator"]}
    assert code_of(members, verified(4, further_keys=stolen)) == "identity_changed"
    assert members.has_keys_of_member(verified(4, further_keys=stolen).document)
    assert members.offer(verified(4), source="x")


def test_who_joins_takes_what_is_locked_as_it_is() -> None:
    """Networks were locked before this was looked at."""
    late = Agreement(
        verified(4),
        total=3,
        terms=shared_settings(spec_of(3)),
        spec=digest_of(shared_settings(spec_of(3))),
        derive=derived,
    )
    late.offer(verified(1), source="x")
    late.offer(verified(2, account=document_of(1).account), source="x")
    assert late.missing(late.ordinals) == [3]
