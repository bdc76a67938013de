"""The newcomer's side of invitations: gets the network's settings, creates the keys, and redeems the invitation."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from quorumkit.errors import GenesisMismatchError, KeyServiceError, NodeError, UsageError
from quorumkit.membership.asking import SAME_VERSION, OrdinalTakenError, ask
from quorumkit.membership.exchange import derive_genesis
from quorumkit.membership.http_api import ExchangeClient, UnreachableError
from quorumkit.membership.invitations import PREFIX, Invitation, parse_invitation
from quorumkit.membership.link_access import read_access
from quorumkit.membership.local_node import own_identity, signed_document
from quorumkit.membership.membership import Membership
from quorumkit.membership.messages import LATEST_REVISION, JoinRequest, VerifiedDocument
from quorumkit.membership.names import Resolver
from quorumkit.membership.options import settings_of, tls_of
from quorumkit.membership.settings import ExchangeSettings, TlsFiles
from quorumkit.membership.shared_settings import spec_before_joining
from quorumkit.membership.store import MALFORMED, ExchangeStore, Joined, add_members, lock_in
from quorumkit.membership.timeouts import new_backoff
from quorumkit.model.link_spec import LinkSpec
from quorumkit.model.network import node_name
from quorumkit.model.node_keys import NODEKEY, load_identity
from quorumkit.model.node_record import RECORD_NAME
from quorumkit.model.spec_file import load_spec
from quorumkit.node.sealing import seal_node
from quorumkit.util.files import private_directory
from quorumkit.util.text import read_stdin, read_text

_ATTEMPTS = 20
"""The number of tries for the next ordinal. Each other node that joins at the same moment can take one."""


async def redeem(
    invitation: Invitation,
    directory: Path,
    settings_for: Callable[[Joined], ExchangeSettings],
    *,
    tls: TlsFiles | None = None,
    hosts_file: Path | None = None,
    link: LinkSpec | None = None,
) -> Joined:
    """Makes the node in `directory` a member, and writes all that it needs for its start. `settings_for` combines the
    network's settings with the node's own; if it raises an error, the invitation stays unused. After an interruption,
    the next call continues.

    Raises:
        UnreachableError: the validator that issued the invitation does not answer.
        NodeError: the validator refuses the invitation.
        GenesisMismatchError: the answer is from another node or network than the invitation names.
    """
    if invitation.tls and tls is None:
        raise UsageError(
            f"the exchange at {invitation.endpoint} requires a certificate",
            hint="start the node with `node run --invitation-file`, and --tls-cert, --tls-key and --tls-ca",
        )
    if link and link.port and invitation.link is None:
        raise UsageError(
            "member.link.port: no member of this network has a link yet, and some may be unable to dial one",
            hint="ask for an invitation from a validator that has switched to a link; or join without, and switch then",
        )
    access = read_access(link) if link else None
    client = ExchangeClient(invitation.keys, Resolver(hosts_file), tls=tls.client() if tls else None, access=access)
    try:
        for _ in range(_ATTEMPTS - 1):
            with contextlib.suppress(OrdinalTakenError):
                return await _attempt(client, invitation, directory, settings_for)
        return await _attempt(client, invitation, directory, settings_for)
    finally:
        await client.close()


def invited_settings(
    options: Mapping[str, Any], directory: Path, *, binary: Path | None, log: Callable[[str], None]
) -> ExchangeSettings:
    """Returns the settings for `quorumkit node run --invitation-file`; see `settings_of`. The first start redeems the
    invitation, and waits for the validator that issued it. Later starts do not read the invitation.

    Raises:
        UsageError: an option is missing or wrong, or the node is a member already, without an invitation.
        QuorumkitError: see `redeem`.
    """

    def settings_for(joined: Joined) -> ExchangeSettings:
        secret = ExchangeStore(directory).secret_path
        return settings_of({**options, "join_secret_file": secret}, directory, binary=binary, joined=joined)

    joined, back_off, reported = ExchangeStore(directory).read_joined(), new_backoff(), ""
    if joined is None and (directory / RECORD_NAME).exists():
        raise UsageError(f"{directory}: this node is in a network already", hint="use an empty directory")
    while joined is None:
        invitation = read_invitation(options["invitation_file"])
        file, tls, hosts = options["spec"], tls_of(options), options["hosts_file"]
        link = spec_before_joining(load_spec(file), {}, source=str(file)).link if file else None
        try:
            joined = asyncio.run(redeem(invitation, directory, settings_for, tls=tls, hosts_file=hosts, link=link))
        except (UnreachableError, KeyServiceError) as error:
            if error.message != reported:
                log(f"{(reported := error.message)}; trying again")
            time.sleep(back_off.next())
    return settings_for(joined)


def read_invitation(path: Path) -> Invitation:
    """Reads an invitation from a file, or from standard input if the path is `-`.

    Raises:
        UsageError: the file cannot be read, or has no invitation.
    """
    if str(path) == "-":
        return parse_invitation(read_stdin(), "standard input")
    try:
        return parse_invitation(read_text(path), path)
    except OSError as error:
        # The user may have given the invitation itself, which must not get into logs.
        shown = "--invitation-file" if PREFIX in str(path) else path
        raise UsageError(
            f"{shown}: {error.strerror or error}", hint="save the invitation in a file, and give that file's path"
        ) from None


async def _attempt(
    client: ExchangeClient, invitation: Invitation, directory: Path, settings_for: Callable[[Joined], ExchangeSettings]
) -> Joined:
    # Work with keys runs in another thread. A token's library, such as SoftHSM, can leave an error in OpenSSL's queue
    # of the calling thread, and that thread's next read from an open TLS connection then fails with it.
    key = (await asyncio.to_thread(load_identity, directory)).enode_key if (directory / NODEKEY).exists() else None
    offer = await ask(client, invitation, JoinRequest(enode_key=key))
    joined = Joined(offer.name, offer.ordinal, offer.spec, offer.replaces, bool(invitation.link))
    settings = settings_for(joined)
    spec = settings.spec
    own = await asyncio.to_thread(_own_document, settings, directory)
    details = await ask(client, invitation, JoinRequest(document=own.signed))
    source = str(invitation.endpoint)
    try:
        membership = Membership(lock_in(details.lock or {}, source=source), validators=spec.nodes.validators)
        add_members(membership, details.members or {}, source=source, latest=LATEST_REVISION)
        genesis = derive_genesis(spec, [verified.document.identity for verified in membership.lock.documents])
    except MALFORMED as error:
        raise NodeError(f"{source}: its list of members cannot be read ({error})", hint=SAME_VERSION) from None
    if {genesis.digest, membership.lock.genesis} != {invitation.genesis}:
        raise GenesisMismatchError(
            f"{source}: its settings result in another genesis than the invitation names", hint=SAME_VERSION
        )
    store = ExchangeStore(directory)
    store.write_members(membership)
    store.write_lock(membership.lock)
    store.write_joined(joined, base64.b64decode(details.secret or ""))  # last, as it marks the work as done
    return joined


def _own_document(settings: ExchangeSettings, directory: Path) -> VerifiedDocument:
    """Creates the keys that the node lacks, and signs its document."""
    spec = settings.spec
    seal_node(directory, spec.keys)
    identity = own_identity(
        private_directory(directory),
        locked=False,
        transaction_manager=spec.transaction_manager is not None,
        further=spec.further_keys_of(node_name(settings.ordinal)),
    )
    return signed_document(settings, directory, identity, revision=int(time.time() * 1000))
