"""Whom an approval of a change of parties trusts."""

from __future__ import annotations

import pytest

from quorumkit.operations.privacy.private_contracts import Party, Proposal
from quorumkit.operations.privacy.trust import approval_warnings

OWN, BANK, PORT = (Party(f"{name}=", name, "member") for name in ("own", "bank", "port"))
OLD_OWN, OLD_BANK = Party("old-own=", "own"), Party("old-bank=", "bank")


@pytest.mark.parametrize(
    ("before", "after", "starts"),
    [
        ([BANK], [BANK, OWN], ["only bank vouches"]),
        ([BANK, PORT], [BANK, PORT, OWN], ["bank, port vouch for"]),
        ([BANK, PORT], [BANK, OWN], ["only bank vouches"]),  # a party that leaves signs no handover
        ([BANK], [OWN], ["only bank vouches"]),
        ([BANK, OLD_OWN], [BANK, OWN], ["only bank vouches"]),
        ([OLD_BANK, OWN], [BANK, OWN], ["bank has the new TM key bank=,"]),
        ([OLD_BANK, PORT], [BANK, PORT, OWN], ["only port vouches", "bank has the new TM key"]),
        ([BANK, OWN], [BANK, OWN, PORT], []),
        ([BANK, OWN], [BANK], []),
        ([], [BANK, OWN], []),  # each party of an import has its own copy
    ],
)
def test_warnings_name_the_witnesses_and_the_new_keys(before, after, starts):
    warnings = approval_warnings(Proposal("0x1", ("0x2",), before, after, (OWN,), "open"), [OWN.key])
    assert [text[: len(start)] for text, start in zip(warnings, starts, strict=True)] == starts
    assert approval_warnings(Proposal("0x1", ("0x2",), before, after, (PORT,), "open"), [OWN.key]) == ()


def test_open_notice_is_to_be_confirmed_with_all_other_parties():
    notice = Proposal("0x1", ("0x2",), (BANK, OWN, PORT), (BANK,), (OWN,), "open", notice=True)
    [warning] = approval_warnings(notice, [OWN.key])
    assert warning.endswith("confirm the removal with bank, port")
