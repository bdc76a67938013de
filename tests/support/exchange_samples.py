"""Deterministic keys and signed documents for tests of the exchange."""

from __future__ import annotations

import functools
import hashlib
from collections.abc import Sequence

from quorumkit.ethereum import secp256k1
from quorumkit.membership.agreement import Agreement, Genesis
from quorumkit.membership.messages import Admission, Commitment, Document, Signed, VerifiedDocument, digest_of, sign
from quorumkit.membership.shared_settings import shared_settings
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import parse_spec
from support.clique import on_clique

CHAIN_ID = 4242


def spec_of(validators: int = 3, **more: object) -> NetworkSpec:
    return parse_spec(on_clique({"name": "bank", "chain_id": CHAIN_ID, "nodes": {"validators": validators}, **more}))


def nodekey(name: object) -> bytes:
    return hashlib.sha256(f"nodekey of {name}".encode()).digest()


@functools.cache
def enode_key(name: object) -> str:
    return secp256k1.public_key(nodekey(name)).hex()


def document_of(ordinal: int, name: object = None, *, spec: NetworkSpec | None = None, **more: object) -> Document:
    """Returns the document of the node with that ordinal. Each `name` is a different identity."""
    name = ordinal if name is None else name
    spec = spec or spec_of()
    fields = {
        "ordinal": ordinal,
        "revision": 1,
        "host": f"node{ordinal}",
        "p2p_port": 30303,
        "exchange_port": 9546,
        "enode_key": enode_key(name),
        "account": "0x" + hashlib.sha256(f"account of {name}".encode()).hexdigest()[:40],
        "chain_id": spec.chain_id,
        "spec": digest_of(shared_settings(spec)),
        **more,
    }
    return Document.model_validate(fields)


def proven_of(ordinal: int, name: object = None, **more: object) -> VerifiedDocument:
    document = document_of(ordinal, name, **more)  # type: ignore[arg-type]
    return VerifiedDocument(document, sign(document, nodekey(ordinal if name is None else name)))


def derive(identities: Sequence[PublicIdentity]) -> Genesis:
    accounts = hashlib.sha256("".join(identity.account for identity in identities).encode()).hexdigest()
    return Genesis(hashlib.sha256(accounts.encode()).hexdigest(), {"alloc": accounts[:16], "config.chainId": "00"})


def agreement_of(ordinal: int, *, total: int = 3, name: object = None, **more: object) -> Agreement:
    spec = spec_of(total)
    terms = shared_settings(spec)
    own = proven_of(ordinal, name, spec=spec)
    return Agreement(own, total=total, terms=terms, spec=digest_of(terms), derive=derive, **more)  # type: ignore[arg-type]


def commitment_of(ordinal: int, genesis: str, name: object = None) -> Commitment:
    return Commitment(ordinal=ordinal, enode_key=enode_key(ordinal if name is None else name), genesis=genesis)


@functools.cache
def genesis_of(total: int = 3) -> str:
    return derive([proven_of(ordinal, spec=spec_of(total)).document.identity for ordinal in range(1, total + 1)]).digest


def admission_of(
    ordinal: int,
    name: object,
    *,
    by: object,
    old: object = None,
    revision: int = 1,
    genesis: str | None = None,
    total: int = 3,
) -> Signed:
    """Returns one validator's signature for replacing `old` by `name` at that ordinal."""
    part = Admission(
        genesis=genesis or genesis_of(total),
        ordinal=ordinal,
        old=enode_key(ordinal if old is None else old),
        enode_key=enode_key(name),
        revision=revision,
        by=enode_key(by),
    )
    return sign(part, nodekey(by))
