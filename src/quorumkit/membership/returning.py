"""The way back for a node whose keys are valid, but which knows none of the present validators or their addresses.

It cannot check the present members against the validators that it knows. So its operator vouches for them, with an
invitation from a member. The node keeps its keys, its chain and its private contracts.
"""

from __future__ import annotations

from quorumkit.errors import NodeError
from quorumkit.membership.asking import SAME_VERSION, ask
from quorumkit.membership.http_api import ExchangeClient
from quorumkit.membership.invitations import Invitation
from quorumkit.membership.local_node import LocalNode
from quorumkit.membership.membership import Membership
from quorumkit.membership.messages import LATEST_REVISION, JoinRequest
from quorumkit.membership.names import Resolver
from quorumkit.membership.store import MALFORMED, add_members


async def fetch_members(local: LocalNode, known: Membership, invitation: Invitation) -> Membership:
    """Returns the members as the invitation's issuer knows them, with this node's own document.

    Raises:
        NodeError: the invitation is for another network or member, or the issuer refuses it.
        UnreachableError, GenesisMismatchError: see `asking.ask`.
    """
    settings, source = local.settings, str(invitation.endpoint)
    if invitation.genesis != known.lock.genesis:
        raise NodeError("the invitation is for another network", hint="ask a member of this network for one")
    tls = settings.tls.client() if settings.tls else None
    client = ExchangeClient(invitation.keys, Resolver(settings.hosts_file), tls=tls, access=local.client.access)
    try:
        details = await ask(client, invitation, JoinRequest(document=local.own.signed))
    finally:
        await client.close()
    membership = Membership(known.lock, validators=settings.spec.nodes.validators)
    try:
        add_members(membership, details.members or {}, source=source, latest=LATEST_REVISION)
    except MALFORMED as error:
        raise NodeError(f"{source}: its list of members cannot be read ({error})", hint=SAME_VERSION) from None
    membership.expelled |= known.expelled
    membership.current[local.ordinal] = local.own  # the issuer's may have later keys, which `keys rotate` replaces
    return membership
