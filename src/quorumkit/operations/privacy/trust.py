"""Says whom an operator trusts by approving a change of parties. SECURITY.md has the reasons."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from quorumkit.operations.privacy.private_contracts import Party, Proposal, listed


def approval_warnings(proposal: Proposal, own: Collection[str]) -> tuple[str, ...]:
    """Returns the warnings for the operator with the TM public keys `own`, unless its nodes have approved already."""
    if proposal.notice and proposal.state == "open":  # only the removed node lists it, perhaps under a former key
        others = listed([party for party in proposal.before if party not in proposal.missing])
        return (
            "your node cannot check that it was denied, and approving a false notice gives up the contracts; "
            f"confirm the removal with {others}",
        )
    if proposal.state != "open" or not any(party.key in own for party in proposal.missing):
        return ()
    return (*_offer_warnings(proposal, own), *new_key_warnings(proposal.before, proposal.after, own))


def _offer_warnings(proposal: Proposal, own: Collection[str]) -> tuple[str, ...]:
    """Names the parties that sign the state for a new party, as `Handover.Witnesses` in rpc/ chooses them."""
    staying = [party for party in proposal.before if party in proposal.after]
    witnesses = staying or [party for party in proposal.before if party.membership == "member"] or proposal.before
    joins = any(party.key in own for party in {*proposal.after} - {*proposal.before})
    if not witnesses or not joins or any(party.key in own for party in witnesses):
        return ()
    names = listed(witnesses)
    who, trusted = (f"only {names} vouches", names) if len(witnesses) == 1 else (f"{names} vouch", "one of them")
    return (
        f"{who} for the offered state, which your node cannot check; a false offer can also change the results of your "
        f"other groups, so approve only if you trust {trusted}",
    )


def new_key_warnings(before: Sequence[Party], after: Sequence[Party], own: Collection[str]) -> tuple[str, ...]:
    """Returns a warning for each party of another operator whose new key takes the place of its former one."""
    names = {party.name for party in before if party.name}
    renewed = (party for party in after if party not in before and party.name in names and party.key not in own)
    return tuple(new_key_warning(str(party), party.key) for party in renewed)


def new_key_warning(label: str, key: str) -> str:
    """Returns the warning for giving contracts to a member's new TM key."""
    return (
        f"{label} has the new TM key {key}, which will get the contracts; a thief of its node key could have announced "
        "it, so confirm the key with its operator, who sees it in `status`"
    )
