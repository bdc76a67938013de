"""Keys of additional clients in documents: bounded, required of all nodes, and unique."""

from __future__ import annotations

from pathlib import Path
from typing import Any, cast

import pytest
from nacl.public import Box, PrivateKey, PublicKey
from pydantic import ValidationError

from quorumkit.membership.agreement import Agreement
from quorumkit.membership.local_node import LocalNode
from quorumkit.membership.membership import AgreedGenesis, Membership
from quorumkit.membership.messages import VerifiedDocument, digest_of, sign
from quorumkit.membership.names import Names
from quorumkit.membership.settings import ExchangeSettings
from quorumkit.membership.shared_settings import shared_settings
from quorumkit.model.node_keys import generate_secrets, write_secrets
from quorumkit.model.spec_file import parse_spec
from quorumkit.model.tm_keys import PRIME, format_public_key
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


def test_document_without_extra_keys_is_unchanged() -> None:
    assert "further_keys" not in sign(document_of(1), nodekey(1)).text
    assert document_of(1).identity.further_keys == {}


def test_extra_keys_are_part_of_the_signed_identity() -> None:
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
def test_invalid_key_invalidates_the_document(keys: dict[str, str]) -> None:
    with pytest.raises(ValidationError):
        document_of(1, further_keys=keys)


def test_longest_document_can_be_signed() -> None:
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
def test_document_without_a_required_key_is_refused(keys: dict[str, str] | None) -> None:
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
def test_duplicate_keys_are_refused_before_the_lock(stolen: dict[str, Any]) -> None:
    """No client starts from a genesis that has a validator's key twice."""
    one, three = agreement(1), agreement(3)
    assert code_of(one, verified(2, "thief", **stolen)) == "shared_key"
    three.offer(verified(2, "thief", **stolen), source="x")
    assert code_of(three, verified(1)) == "shared_key"
    assert three.missing(three.ordinals) == [1]
    # The agreement continues once the right node answers at its name.
    assert code_of(three, verified(2)) == "ordinal_taken"
    three.resolve(2, verified(2))
    three.offer(verified(1), source="x")
    assert three.stage == "reports"


def test_key_thief_at_its_own_name_gains_nothing() -> None:
    one = agreement(1)
    one.offer(verified(2), source="x")
    thief = verified(2, "thief", further_keys={**keys_of(2), "bft": keys_of(1)["bft"]})
    assert code_of(one, thief) == "ordinal_taken"
    one.resolve(2, thief)
    assert one.received.documents[2] == verified(2)


PROVEN = {"key_proofs": dict.fromkeys(("bft", "validator"), "00" * 64)}
"""Checked where documents come in (`LocalNode.verified`)."""


def test_key_proof_beats_an_earlier_claim() -> None:
    three = agreement(3)
    stolen = {**keys_of(2), "validator": keys_of(1)["validator"]}
    three.offer(verified(2, "thief", further_keys=stolen), source="x")
    three.offer(verified(1, **PROVEN), source="x")
    assert three.missing(three.ordinals) == [2]
    assert code_of(three, verified(2, "thief", further_keys=stolen)) == "shared_key"
    three.offer(verified(2), source="x")
    assert three.stage == "reports"


def test_proven_key_cannot_take_another_nodes_account() -> None:
    three = agreement(3)
    three.offer(verified(2), source="x")
    assert code_of(three, verified(1, account=document_of(2).account, **PROVEN)) == "shared_key"


def test_late_node_with_key_proofs_keeps_its_keys() -> None:
    members = Membership(AgreedGenesis(genesis_of(), tuple(verified(n) for n in (1, 2, 3)), ()))
    members.offer(verified(4, "thief", further_keys=keys_of(5)), source="x")
    assert code_of(members, verified(5)) == "identity_changed"
    assert members.offer(verified(5, **PROVEN), source="x")
    assert sorted(members.current) == [1, 2, 3, 5]
    assert code_of(members, verified(6, further_keys=keys_of(1), **PROVEN)) == "identity_changed"


def test_own_document_proves_its_keys_and_wrong_proof_is_refused(tmp_path: Path) -> None:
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
            roster=cast("Any", None),
        )
        local.sign_document(secrets.identity)
        return local

    one, two = node("one"), node("two")
    assert two.verified(one.own.signed, "x") == one.own
    proofs, keys = one.own.document.key_proofs, one.own.document.further_keys
    stolen = two.own.document.model_copy(update={"further_keys": keys, "key_proofs": proofs})
    with pytest.raises(Refusal, match="node1 does not prove that it owns its key `bft`"):
        one.verified(sign(stolen, two.nodekey()), "x")
    key = PrivateKey(bytes(32)).public_key
    alias = pow(int.from_bytes(bytes(key), "little"), -1, PRIME).to_bytes(32, "little")  # adds the point of order 2
    assert Box(own := PrivateKey.generate(), key).shared_key() == Box(own, PublicKey(alias)).shared_key()

    def with_tm_key(key: bytes) -> Any:
        fields = {"tm_key": format_public_key(key), "tm_url": "http://node1:9001/"}
        return sign(one.own.document.model_copy(update=fields), one.nodekey())

    assert two.verified(with_tm_key(bytes(key)), "x")
    with pytest.raises(Refusal, match="belongs to no private key"):
        two.verified(with_tm_key(alias), "x")
    older = one.own.document.model_copy(update={"key_proofs": None})
    assert two.verified(sign(older, one.nodekey()), "x").document == older


def test_members_keys_cannot_be_taken_after_the_lock() -> None:
    members = Membership(AgreedGenesis(genesis_of(), tuple(verified(n) for n in (1, 2, 3)), ()))
    stolen = {**keys_of(4), "validator": keys_of(2)["validator"]}
    assert code_of(members, verified(4, further_keys=stolen)) == "identity_changed"
    assert members.has_keys_of_member(verified(4, further_keys=stolen).document)
    assert members.offer(verified(4), source="x")


def test_joining_node_accepts_the_existing_lock() -> None:
    """Some networks were locked before this check existed."""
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
