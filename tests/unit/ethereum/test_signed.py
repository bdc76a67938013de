"""Decoding of signed transactions, compared with eth-account."""

from __future__ import annotations

import pytest
from eth_account import Account
from hypothesis import given
from hypothesis import strategies as st

from quorumkit.ethereum.signed import Addresses, addresses_in

SENDER, AUTHORITY = Account.from_key("0x" + "11" * 32), Account.from_key("0x" + "22" * 32)
TO = "0x" + "01" * 20
ACCESS = [{"address": TO, "storageKeys": ["0x" + "00" * 32]}]
FEES = {"maxFeePerGas": 0, "maxPriorityFeePerGas": 0}
KINDS = {
    "unprotected": {"gasPrice": 0},
    "legacy": {"gasPrice": 1, "chainId": 2**40},
    "access list": {"gasPrice": 1, "chainId": 7, "accessList": ACCESS},
    "dynamic fee": FEES | {"chainId": 7, "accessList": ACCESS},
}


def raw(**fields):
    return bytes(SENDER.sign_transaction({"nonce": 0, "gas": 21_000, **fields}).raw_transaction)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("to", [TO, None])
@pytest.mark.parametrize("size", [0, 1, 300])
def test_sender_and_recipient(kind, to, size):
    signed = raw(**KINDS[kind], data=b"\x05" * size, **({"to": to} if to else {}))
    assert addresses_in(signed) == Addresses(SENDER.address.lower(), to)


def test_authorities_of_a_set_code_transaction():
    authorization = AUTHORITY.sign_authorization({"chainId": 0, "address": TO, "nonce": 3})
    signed = raw(**FEES, chainId=7, to=TO, authorizationList=[authorization])
    assert addresses_in(signed) == Addresses(SENDER.address.lower(), TO, (AUTHORITY.address.lower(),))


@given(st.integers(0, 150), st.binary(max_size=4), st.integers(0, 4))
def test_damaged_transaction_raises_only_value_errors(position, inserted, removed):
    signed = raw(**KINDS["dynamic fee"], to=TO)
    try:
        found = addresses_in(signed[:position] + inserted + signed[position + removed :])
    except ValueError:
        return
    assert len(found.sender) == 42
