"""The exchange's part of `quorumkit keys rotate`: a node changes keys, and keeps its ordinal and name.

The nodekey is the root of a node's identity. It signs a document of the next generation if other keys change, and a
`Rotation` if it is replaced itself. A stolen nodekey signs nothing: the validators then approve the new one, as for a
node that has lost its disk. The operator announces the new identity while the old keys are still in place, so a node
never publishes keys that have changed by accident.
"""

from __future__ import annotations

from quorumkit.errors import NodeError
from quorumkit.membership.local_node import LocalNode
from quorumkit.membership.maintain import MembershipUpdater
from quorumkit.membership.membership import Membership
from quorumkit.membership.messages import Rotation, sign
from quorumkit.membership.names import format_nodes
from quorumkit.membership.store import NewKeys
from quorumkit.model.node_keys import PublicIdentity


async def announce(local: LocalNode, updater: MembershipUpdater, identity: PublicIdentity, *, stolen: bool) -> None:
    """Stores the identity that the node's key files are about to have. Changes nothing else.

    Raises:
        NodeError: another member would refuse this node afterwards.
    """
    own, membership = local.own.document, updater.membership
    if identity == own.identity:  # the command is repeated after the files have changed
        return
    is_new_nodekey = identity.enode_key != own.enode_key
    if not (stolen and is_new_nodekey):
        earlier = [local.verified(each.sender, local.name) for each in await updater.sync_all() if not each.rotations]
        if earlier:
            raise NodeError(
                f"{format_nodes(sorted(each.document.ordinal for each in earlier))}: an earlier release of Quorumkit "
                f"would refuse {local.name} after a change of its keys",
                hint="have all members upgrade first",
            )
    rotation = None
    if is_new_nodekey and not stolen:
        if any(ordinal == local.ordinal for ordinal, _, _ in membership.admissions.open_replacements()):
            raise NodeError(f"validators have begun to replace {local.name}", hint="use --stolen, and let them approve")
        statement = Rotation(
            genesis=membership.lock.genesis,
            ordinal=local.ordinal,
            old=own.enode_key,
            enode_key=identity.enode_key,
            revision=local.now(),
            by=own.enode_key,
        )
        rotation = sign(statement, local.nodekey())
    local.store.write_new_keys(NewKeys(identity, rotation))


def take_new_keys(local: LocalNode, membership: Membership, new: NewKeys) -> None:
    """Makes the announced identity, which the node now has, its current one, unless the validators must approve it."""
    known = membership.current[local.ordinal].document
    if known.identity == new.identity:
        return
    with local.refusals_logged(local.name):  # the node then waits for the validators
        if known.enode_key == new.identity.enode_key:
            local.sign_next_generation(known)
        elif new.rotation is not None:
            membership.rotate(new.rotation, source=local.name)
        else:
            return
        membership.offer(local.own, source=local.name)
