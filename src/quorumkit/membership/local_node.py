"""This node's own document and its access to other nodes."""

from __future__ import annotations

import asyncio
import contextlib
import time
import traceback
from collections.abc import Callable, Collection, Iterator, Sequence
from pathlib import Path
from typing import Protocol

from quorumkit.engines.transaction_managers import tm_url
from quorumkit.errors import CorruptFileError
from quorumkit.membership.agreement import Agreement
from quorumkit.membership.contacts import Contacts
from quorumkit.membership.http_api import ExchangeClient, RefusedError, UnreachableError
from quorumkit.membership.membership import Membership
from quorumkit.membership.messages import (
    AHEAD,
    CONNECT_BACK_TERM,
    LINKS_TERM,
    MAX_NODES,
    WELCOMES_TERM,
    Document,
    PullAnswer,
    PullRequest,
    Signed,
    Stage,
    VerifiedDocument,
    digest_of,
    fields_of_ports,
    sign,
    verify_document,
)
from quorumkit.membership.refusals import MemberRefusal
from quorumkit.membership.settings import ExchangeSettings
from quorumkit.membership.shared_settings import shared_settings
from quorumkit.membership.store import ExchangeStore
from quorumkit.membership.timeouts import LOG_REPEATED_INTERVAL
from quorumkit.model.key_files import read_key
from quorumkit.model.network import node_name
from quorumkit.model.node_keys import (
    NODEKEY,
    TM_KEY,
    ExtraKeys,
    PublicIdentity,
    add_tm_key,
    complete_secrets,
    key_message,
    load_identity,
)
from quorumkit.model.node_record import RECORD_NAME, read_record
from quorumkit.model.tm_keys import has_private_key, parse_public_key
from quorumkit.node.roster import LiveRoster
from quorumkit.util.addresses import Endpoint
from quorumkit.util.files import discard_if_damaged
from quorumkit.util.reporting import LogFunction, one_line
from quorumkit.util.sealed_http import Refusal

_MAX_LOGGED = 1000
"""Maximum number of log messages to remember, to avoid repeating them."""


class LocalNode:
    """The node that this exchange runs for: its document, its state, and its requests to other nodes."""

    own: VerifiedDocument
    """This node's document."""
    agreement: Agreement
    """This node's view of the other nodes until the lock."""

    def __init__(
        self,
        settings: ExchangeSettings,
        directory: Path,
        client: ExchangeClient,
        *,
        log: LogFunction,
        set_waiting: Callable[[str], None],
        reporter: ErrorReports,
        clock: Callable[[], float],
        roster: LiveRoster,
    ) -> None:
        self.client_run: Callable[[], object] = lambda: None
        """Returns a value that is different for each start of the node's parts; None unless all of them listen."""
        self.restart_client: Callable[[str], None] = lambda reason: None
        self.way_to: Callable[[int], Endpoint | None] = lambda ordinal: None
        """See `Link.way_to`."""
        self.roster = roster
        self.contacts = Contacts(roster, self.label, directory)
        self.settings = settings
        self.store = ExchangeStore(directory)
        self.client = client
        self.log = log
        self.set_waiting = set_waiting
        """Sets the text in the node's status that says what the node waits for."""
        self.reporter = reporter
        self.terms = shared_settings(settings.spec)
        self.membership: Membership | None = None
        """The current members; None before the lock."""
        self.change = asyncio.Event()
        """Set at the next change of this node's state, and then replaced. To miss no change, get this event before you
        check the state."""
        self.heard: dict[int, asyncio.Event] = {}
        self.problems: dict[int, str] = {}
        """Short description of the current problem with each other node, by ordinal."""
        self.refusal: str | None = None
        """Message of the last refusal by another node."""
        self.generation: int | None = None
        """See `Document.generation`."""
        self.directory = directory
        self._clock = clock
        self._identity: PublicIdentity | None = None
        self._logged: dict[tuple[str, str], tuple[float, int]] = {}
        self._seen: dict[tuple[str, str], VerifiedDocument] = {}
        """Documents with verified signatures, by text and signature."""

    @property
    def ordinal(self) -> int:
        return self.settings.ordinal

    @property
    def name(self) -> str:
        return node_name(self.ordinal)

    def label(self, ordinal: int) -> str:
        """Returns the name by which users know a member."""
        return (self.membership and self.membership.welcomes.names.get(ordinal)) or node_name(ordinal)

    def now(self) -> int:
        """Milliseconds since 1970."""
        return int(self._clock() * 1000)

    @property
    def latest(self) -> int:
        """The latest plausible revision at this time."""
        return self.now() + AHEAD

    def notify(self) -> None:
        """Wakes all tasks that wait for a change, and creates the event for the next change."""
        self.change.set()
        self.change = asyncio.Event()

    async def pull(
        self,
        ordinal: int,
        stage: Stage,
        want: Sequence[int] = (),
        *,
        wait: float = 0.0,
        membership: str = "",
        take_in: bool = False,
        connect_back: Collection[int] = (),
        at: Endpoint | None = None,
    ) -> PullAnswer:
        """Sends a request to another node, at its known address or `at`, and returns its answer. `connect_back` are
        ports of this node that the other node should try.

        Raises:
            UnreachableError, RefusedError, Refusal: see `ExchangeClient.pull`.
        """
        self.keep_date()
        genesis, members = self.agreement.genesis, self.membership
        welcomes = {WELCOMES_TERM: members.welcomes.digest, LINKS_TERM: "1"} if members and stage == "members" else {}
        ports = {CONNECT_BACK_TERM: ",".join(map(str, connect_back))} if connect_back else {}
        request = PullRequest(
            sender=self.own.signed,
            to=ordinal,
            terms={**self.terms, **welcomes, **ports},
            stage=stage,
            want=list(want),
            genesis=genesis.digest if genesis else None,
            wait=wait,
            membership=membership,
            take_in=take_in,
        )
        endpoint = at or self.endpoint(ordinal)
        if endpoint is None:
            raise UnreachableError("it is not in the peer list")
        # The other requests ask who answers at an address, which need not be the node that the link knows.
        if stage == "members" and at is None and (way := self.way_to(ordinal)):
            with contextlib.suppress(UnreachableError):
                return await self.client.pull(endpoint, request, through=way)
        try:
            return await self.client.pull(endpoint, request)
        except RefusedError as error:
            welcome = members.welcomes.signed_of(self.ordinal) if members else None
            if error.code != "not_invited" or welcome is None:
                raise
            return await self.client.pull(endpoint, request.model_copy(update={"welcome": welcome}))

    def endpoint(self, ordinal: int) -> Endpoint | None:
        """Returns the endpoint of another node's exchange: from the peer list or prefix, or else from its document. An
        invited node is in no list."""
        members = self.membership
        listed = None if members and members.is_invited(ordinal) else self.settings.names.endpoint(ordinal)
        known = members.current.get(ordinal) if members else None
        return known.document.exchange if known and (listed is None or known.document.has_link) else listed

    def sign_document(self, identity: PublicIdentity) -> None:
        """Signs the node's document."""
        self._identity, self.generation = identity, None
        self.own = self._document(self.now())

    def sign_with_new_date(self, past: int) -> None:
        """Signs the node's document again, with a later revision than `past` unless `past` is implausibly late. So an
        old document, signed while this node's clock was ahead, does not override the current address."""
        self.own = self._document(max(self.now(), past + 1) if past < self.latest else self.now())

    def keep_date(self) -> None:
        """Signs the node's document again if the clock was set back, because other nodes refuse dates in the future."""
        if self.own.document.revision > self.latest:
            self.sign_with_new_date(0)
            if self.membership is None:
                self.agreement.sign_again(self.own)
            else:
                self.membership.offer(self.own, source=self.name, latest=self.latest)

    def sign_next_generation(self, known: Document) -> None:
        """Signs the document with which this node replaces keys of its `known` document, under the same nodekey. The
        generation is the time, as a node from an old backup does not know which numbers it has used since."""
        self.generation = max((known.generation or 0) + 1, self.now())
        self.sign_with_new_date(known.revision)

    def _document(self, revision: int) -> VerifiedDocument:
        """Leaves out the proofs of further keys if the members agreed on this node's document without them, so that
        nodes with an older version, which do not know proofs, still accept the document."""
        assert self._identity is not None
        known = self.membership.current.get(self.ordinal) if self.membership else None
        proofs = known is None or known.document.key_proofs is not None
        return signed_document(
            self.settings, self.directory, self._identity, revision=revision, proofs=proofs, generation=self.generation
        )

    def nodekey(self) -> bytes:
        """Reads the nodekey from the disk for each signature, so that it does not stay in memory."""
        return _nodekey(self.directory)

    def verified(self, signed: Signed, source: str) -> VerifiedDocument:
        """Verifies a document and returns it. Known documents are not verified again.

        Raises:
            Refusal: format or signature.
        """
        key = (signed.text, signed.signature)
        if key not in self._seen:
            if len(self._seen) > 2 * MAX_NODES:
                self._seen.clear()
            verified = verify_document(signed, source=source)
            self._check_keys(verified.document, source)
            self._seen[key] = verified
        return self._seen[key]

    def _check_keys(self, document: Document, source: str) -> None:
        if document.tm_key and not has_private_key(parse_public_key(document.tm_key)):
            name = node_name(document.ordinal)
            raise MemberRefusal("format", f"{source}: {name} has a TM public key that belongs to no private key")
        further, keys, proofs = (
            self.settings.spec.engine_profile.further_keys,
            document.further_keys,
            document.key_proofs,
        )
        if further is None or keys is None or proofs is None:
            return
        message = key_message(document.enode_key)
        for name, key in keys.items():
            if not further.is_proven(key, message, proofs.get(name, "")):
                raise MemberRefusal(
                    "signature",
                    f"{source}: {node_name(document.ordinal)} does not prove that it owns its key `{name}`",
                )

    @contextlib.contextmanager
    def refusals_logged(self, source: str) -> Iterator[None]:
        try:
            yield
        except Refusal as refusal:
            self.log_refusal(refusal, source)
            if refusal.code == "ordinal_taken":  # unlike the others, no later message ends it
                self.contacts.saw_other_member(refusal)

    def note_refused(self, ordinal: int, error: RefusedError) -> None:
        """Records the refusal by another node and its reason, which the user must know."""
        name = node_name(ordinal)
        self.problems[ordinal] = f"refuses this node: {error.code}"
        unproven = "" if error.authentic else " (without proof of the join secret)"
        hint = f" ({error.hint})" if error.hint else ""
        self.refusal = f"{name} refuses this node{unproven}: {error.message}{hint}"
        if error.code == "expelled" and error.authentic:  # the chain cannot tell a node that was away any more
            self.reporter.note("membership", f"{name} says that the validators have expelled this node")
        self.log_throttled(f"refused by {error.code}", name, self.refusal)

    def log_refusal(self, refusal: Refusal, source: str) -> None:
        self.log_throttled(refusal.code, source, f"refused [{refusal.code}] {refusal.message} ({refusal.hint})")

    def log_throttled(self, what: str, source: str, text: str) -> None:
        """Writes to the node's log. The same message about the same source is written at most once a minute, with the
        number of repetitions."""
        now = time.monotonic()
        when, count = self._logged.get((what, source), (-1e9, 0))
        if now - when < LOG_REPEATED_INTERVAL:
            self._logged[what, source] = when, count + 1
            return
        if len(self._logged) > _MAX_LOGGED:
            self._logged.clear()
        self._logged[what, source] = now, 0
        self.log("WARN", text + (f" [repeated {count} times since]" if count else ""))


_LOST_KEY = "restore it from a backup, or empty the node's directory and replace the node: quorumkit node replace NODE"


def own_identity(
    directory: Path, *, locked: bool, transaction_manager: bool = False, further: ExtraKeys | None = None
) -> PublicIdentity:
    """Loads the node's identity from its directory. The first start generates the keys that are not there yet.

    The nodekey is written last. So if it is missing, no other node knows the identity yet.

    Raises:
        CorruptFileError: keys are damaged, or missing although the node is locked.
    """
    if (directory / NODEKEY).exists():
        discard_if_damaged(directory / RECORD_NAME)
        if transaction_manager and (directory / RECORD_NAME).exists() and read_record(directory).tm is None:
            add_tm_key(directory)  # private transactions were switched on since the last start
        identity = load_identity(directory, further)
        if transaction_manager and identity.tm_key is None:
            raise CorruptFileError(
                f"{directory / TM_KEY}: the transaction manager's key is missing",
                hint=_LOST_KEY,
            )
        return identity
    if locked:
        raise CorruptFileError(
            f"{directory / NODEKEY}: the nodekey is missing, but the node is a member of an existing network",
            hint=_LOST_KEY,
        )
    return complete_secrets(directory, transaction_manager=transaction_manager, further=further)


def signed_document(
    settings: ExchangeSettings,
    directory: Path,
    identity: PublicIdentity,
    *,
    revision: int,
    proofs: bool = True,
    generation: int | None = None,
) -> VerifiedDocument:
    """Signs the document of the node in this directory; with `proofs`, it proves that it owns its further keys."""
    further, link = settings.spec.engine_profile.further_keys, settings.link_port
    document = Document(
        ordinal=settings.ordinal,
        revision=revision,
        host=settings.host,
        p2p_port=link or settings.p2p_port,
        exchange_port=link or settings.bind.port,
        enode_key=identity.enode_key,
        account=identity.account,
        tm_key=identity.tm_key,
        further_keys=dict(identity.further_keys) or None,
        key_proofs=dict(further.prove(directory, key_message(identity.enode_key))) if further and proofs else None,
        tm_url=tm_url(Endpoint(settings.host, link or settings.tm_bind.port)) if settings.tm_bind else None,
        generation=generation,
        chain_id=settings.spec.chain_id,
        spec=digest_of(shared_settings(settings.spec)),
        **fields_of_ports({name: link or port for name, port in settings.ports.items()}),
    )
    return VerifiedDocument(document, sign(document, _nodekey(directory)))


def _nodekey(directory: Path) -> bytes:
    return bytes.fromhex(read_key(directory / NODEKEY).decode("ascii").strip())


# Unexpected errors in handling one peer: they are logged with their traceback, and the node program continues.
#
# Invalid data from a peer should always end in a refusal. If it causes another error, that must not stop the node
# program, because the other peers and the node's client depend on it.


class ErrorReports(Protocol):
    """Receives errors that do not stop the node."""

    def report(self, about: str, error: BaseException) -> None:
        """Reports an unexpected exception."""
        ...

    def note(self, about: str, text: str | None) -> None:
        """Records a problem with `about`; None means that the problem is solved."""
        ...


class LoggedErrors:
    """Writes errors to the log only, for measurements and tests, which have no node status."""

    def __init__(self, log: LogFunction) -> None:
        self._log = log

    def report(self, about: str, error: BaseException) -> None:
        self._log("ERROR", f"{about}: {one_line(f'{type(error).__name__}: {error}')}")
        for block in traceback.format_exception(error):
            for line in block.splitlines():
                self._log("ERROR", "  " + one_line(line))

    def note(self, about: str, text: str | None) -> None:
        pass


@contextlib.contextmanager
def report_errors(reporter: ErrorReports, about: str) -> Iterator[None]:
    """Catches and reports all exceptions in the block except cancellation. If the block succeeds, reports that the
    problem is solved."""
    try:
        yield
    except Exception as error:
        reporter.report(about, error)
    else:
        reporter.note(about, None)
