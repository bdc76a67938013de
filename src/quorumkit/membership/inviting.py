"""The validator's side of invitations: issues, lists, revokes and redeems them.

Only the validator that issued an invitation can redeem it, so a single use needs no agreement between nodes. Two
validators must not give out the same ordinal or name at once, though. So a validator first marks itself as `redeeming`,
then asks the others, and steps back if one of them is marked too: of two validators, at least one sees the other.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import random
import secrets
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any

from quorumkit.errors import CorruptFileError, NodeError
from quorumkit.membership.confirming import sign_welcome
from quorumkit.membership.invitations import Invitation, IssuedInvitation
from quorumkit.membership.local_node import LocalNode
from quorumkit.membership.maintain import MembershipUpdater
from quorumkit.membership.messages import JoinAnswer, JoinDetails, JoinRequest, VerifiedDocument, signature_of
from quorumkit.membership.refusals import MemberRefusal
from quorumkit.membership.shared_settings import shared_spec
from quorumkit.membership.store import lock_json, members_json
from quorumkit.model.membership_spec import checked_member_name
from quorumkit.model.network import node_name
from quorumkit.model.rules import format_time
from quorumkit.model.versions import Versions
from quorumkit.util.sealed_http import JoinKeys

MAX_OPEN = 100
"""Maximum number of open invitations of one validator. Void ones count too, because they can become usable again."""

_KEPT = 30 * 86_400
"""Seconds for which an invitation is still listed after it has expired."""
_ATTEMPTS = 4
"""The number of times a validator steps back. It then goes on, so that a faulty node cannot block every join."""
_STEP_BACK = 1.0
"""Longest pause before the next attempt, in seconds."""


class Inviter:
    """The invitations of one node; see `http_api.JoinHandler`."""

    def __init__(self, local: LocalNode, updater: MembershipUpdater, secret: bytes) -> None:
        """`secret` is the join secret that this node runs with."""
        self._secret = secret
        self._local = local
        self._updater = updater
        self._membership = updater.membership
        self._one_at_a_time = asyncio.Lock()
        self._by_key_id: dict[str, IssuedInvitation] | None = None

    # Requests of this node's operator.

    async def invite(
        self, name: str, seconds: float, *, replaces: bool = False, returns: bool = False
    ) -> dict[str, Any]:
        """Issues an invitation that is valid for that many seconds. Returns its facts, and its text as `invitation`.
        With `replaces` it is for a new node of the existing member `name`, and with `returns` for its present node.

        Raises:
            ValueError: the name is not valid.
            NodeError: this node is no validator, or the name is taken.
        """
        local, settings = self._local, self._local.settings
        await self._updater.read_validators()
        if problem := self._problem(checked_member_name(name), replaces=replaces, returns=returns):
            raise NodeError(problem)
        if sum(each.state(self._now) == "open" for each in self._issued.values()) >= MAX_OPEN:
            raise NodeError(f"{MAX_OPEN} invitations are open or void; revoke some: quorumkit members revoke NAME")
        issued = IssuedInvitation(
            name, secrets.token_urlsafe(24), round(self._now + seconds), replaces, returns=returns
        )
        self._store(issued)
        invitation = Invitation(
            name=name,
            secret=issued.secret,
            host=settings.host,
            port=local.own.document.exchange_port,
            issuer=local.own.document.enode_key,
            genesis=self._membership.lock.genesis,
            tls=settings.tls is not None,
            returns=returns,
            link=local.own.document.has_link if self._membership.has_links else None,
        )
        local.log("INFO", f"invited {name} until {format_time(issued.expires)} (invitation {issued.id})")
        return issued.to_json(self._now) | {"invitation": invitation.text, "address": str(invitation.endpoint)}

    def list_all(self) -> list[dict[str, Any]]:
        """Returns the facts of this node's invitations, the oldest first. One that is open but would be refused, for
        instance because its member has joined with another one, is `void`."""
        found = []
        for each in self._issued.values():
            is_void = each.state(self._now) == "open" and self._problem(
                each.name, replaces=each.replaces, returns=each.returns
            )
            found.append(each.to_json(self._now) | ({"state": "void"} if is_void else {}))
        return found

    def revoke(self, which: str) -> list[dict[str, Any]]:
        """Revokes the invitation with this id, or all for this name, and returns their facts."""
        matching = [key_id for key_id, each in self._issued.items() if which in (each.id, each.name)]
        self._store(*(replace(self._issued[each], revoked=True) for each in matching))
        return [self._issued[each].to_json(self._now) for each in matching if each in self._issued]

    # Requests of invited nodes.

    def keys_of(self, key_id: str | None) -> JoinKeys | None:
        try:
            issued = self._issued.get(key_id or "")
        except CorruptFileError as error:
            self._local.log_throttled("invitations", self._local.name, error.message)
            return None
        return issued.keys if issued else None

    def check_earlier_release(self) -> None:
        if (versions := self._local.roster.own_versions) and not Versions().has(versions.agreed):
            raise MemberRefusal(
                "format",
                f"the network runs CometBFT {versions.agreed}: install Quorumkit {versions.quorumkit} or later",
            )

    async def answer(self, key_id: str, request: JoinRequest, *, source: str) -> JoinAnswer:
        local, membership = self._local, self._membership
        parts: dict[str, Any] = {}
        if self._issued[key_id].returns:
            issued, ordinal = await self._welcome_back(key_id, request, source)
            parts = {"members": members_json(membership)}
        elif request.document is None:
            issued, ordinal = self._usable(key_id, request.enode_key)
        else:
            verified = local.verified(request.document, source)
            self._usable(key_id, verified.document.enode_key)  # a dead invitation must not make the others wait
            async with self._alone():
                issued, ordinal = self._usable(key_id, verified.document.enode_key)
                self._redeem(issued, ordinal, verified, source)
            parts = {
                "secret": base64.b64encode(self._secret).decode(),
                "lock": lock_json(membership.lock),
                "members": members_json(membership),
            }
        spec = shared_spec(local.settings.spec)
        details = JoinDetails(name=issued.name, ordinal=ordinal, spec=spec, replaces=issued.replaces, **parts)
        text = details.model_dump_json()
        return JoinAnswer(text=text, signature=signature_of(JoinAnswer, text, local.nodekey()))

    async def _welcome_back(self, key_id: str, request: JoinRequest, source: str) -> tuple[IssuedInvitation, int]:
        """Checks that a returning node has its member's node key, and takes its address.

        Raises:
            Refusal: invitation: the node cannot use it.
        """
        local, membership = self._local, self._membership
        verified = local.verified(request.document, source) if request.document else None
        key = verified.document.enode_key if verified else None
        issued, ordinal = self._usable(key_id, key)
        if verified is None or (verified.document.ordinal, key) != (ordinal, membership.holder(ordinal)):
            raise MemberRefusal(
                "invitation",
                f"the invitation is for the present node key of {issued.name}, which this node does not have; "
                "restore a later backup, or stop this node and join in a new directory, with new keys of all kinds and "
                f"an invitation from `members invite {issued.name} --replace`",
            )
        await self._updater.read_validators()
        with local.refusals_logged(source):  # its other keys may be outdated, which it learns once it is back
            if membership.offer(verified, source=source, latest=local.latest):
                self._updater.members_changed()
        self._store(replace(issued, used_by=key))
        return issued, ordinal

    def _usable(self, key_id: str, enode_key: str | None) -> tuple[IssuedInvitation, int]:
        """Returns an invitation and the ordinal that it gives. The node that has used it may use it again, as the
        answer may not have reached it.

        Raises:
            Refusal: invitation: the node cannot use it.
        """
        issued, membership = self._issued[key_id], self._membership
        is_retry = enode_key is not None and issued.used_by == enode_key
        if refusal := issued.refusal(enode_key, self._now):
            raise MemberRefusal("invitation", f"the invitation for {issued.name} {refusal}")
        ordinal = membership.welcomes.ordinal_of(issued.name)
        is_done = is_retry and ordinal is not None and membership.holder(ordinal) == enode_key
        if (not is_done or ordinal in membership.expelled) and (
            problem := self._problem(issued.name, replaces=issued.replaces, returns=issued.returns)
        ):
            raise MemberRefusal("invitation", f"the invitation for {issued.name} is void: {problem}")
        return issued, ordinal or membership.next_ordinal

    def _problem(self, name: str, *, replaces: bool, returns: bool) -> str | None:
        """Returns the reason why this node cannot invite a member with this name; None if it can."""
        local, membership = self._local, self._membership
        ordinal = membership.welcomes.ordinal_of(name)
        if not returns and not membership.is_validator(local.own.document.enode_key):
            return f"{membership.welcomes.names.get(local.ordinal, local.name)} is no validator; only validators invite"
        if ordinal in membership.expelled:
            return f"{name} was expelled, and its name is not given out again"
        if replaces or returns:
            return None if ordinal not in (None, local.ordinal) else f"no other member is called {name}"
        if ordinal is not None:
            return (
                f"{name} is a member already; if it has lost its present node key, invite it with --replace; "
                "if its node cannot find the network, with --returning"
            )
        if membership.next_ordinal > membership.max_ordinal:
            return f"the network has {membership.max_ordinal} nodes, and cannot have more"
        return None

    def _redeem(self, issued: IssuedInvitation, ordinal: int, verified: VerifiedDocument, source: str) -> None:
        """Binds the invitation to the node's key, and makes the node a member unless it replaces another.

        Raises:
            Refusal: ordinal_taken: another node has joined in the meantime; and see `Membership.offer`.
        """
        local, membership, key = self._local, self._membership, verified.document.enode_key
        if verified.document.ordinal != ordinal:
            raise MemberRefusal("ordinal_taken", f"{source}: {issued.name} must be {node_name(ordinal)} now")
        if issued.replaces:
            old, new = membership.current[ordinal].document, verified.document
            if old.exchange != new.exchange:
                port = "--link-port" if old.has_link else "ports.exchange" + " (and --link-port 0)" * new.has_link
                raise MemberRefusal(
                    "invitation",
                    f"the validators look for {issued.name}'s new node at {old.host}, port {old.exchange_port}: join "
                    f"with that host and {port}, and change them once the node is approved",
                )
        else:
            welcome = sign_welcome(local, membership, ordinal, key, issued.name)
            membership.add_invited(welcome, verified, source=source, latest=local.latest)
        self._store(replace(issued, used_by=key))
        self._updater.members_changed()
        local.log("INFO", f"{issued.name} has used invitation {issued.id}, as {node_name(ordinal)}")

    @contextlib.asynccontextmanager
    async def _alone(self) -> AsyncIterator[None]:
        """Runs the block with the latest members, while no other validator that answers redeems an invitation."""
        updater = self._updater
        async with self._one_at_a_time:
            try:
                for _ in range(_ATTEMPTS):
                    updater.redeeming = True
                    if not any(answer.redeeming for answer in await updater.sync_all()):
                        break
                    updater.redeeming = False
                    await asyncio.sleep(random.uniform(0, _STEP_BACK))  # noqa: S311
                else:
                    await updater.sync_all()
                yield
            finally:
                updater.redeeming = False

    @property
    def _now(self) -> float:
        return self._local.now() / 1000

    @property
    def _issued(self) -> dict[str, IssuedInvitation]:
        if self._by_key_id is None:
            self._by_key_id = {each.keys.key_id: each for each in self._local.store.read_invitations()}
        return self._by_key_id

    def _store(self, *changed: IssuedInvitation) -> None:
        """Adds or changes invitations, on the disk first, and forgets old ones."""
        kept = {key_id: each for key_id, each in self._issued.items() if self._now < each.expires + _KEPT}
        kept |= {each.keys.key_id: each for each in changed}
        self._local.store.write_invitations([*kept.values()])
        self._by_key_id = kept
