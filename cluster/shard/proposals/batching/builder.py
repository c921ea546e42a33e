"""Validates one operation, and builds its command.

The leader validates only what depends on code: the payload against its channel's schema. Checks that depend on state (the
document's existence, its gate, the session's sequence number) run at apply time, identically on all replicas. Two exceptions
keep garbage out of the log: the leader rejects messages to documents that never existed, and writes to the system document that
do not come from the cluster itself.
"""

from __future__ import annotations

from contextlib import suppress

from cluster.documents.canonical_json import SMALL_BYTES
from cluster.documents.execution.expanded_input import check_message, is_costly
from cluster.documents.runtime import (
    ADOPT_CHANNEL,
    Code,
    Pending,
    Program,
)
from cluster.documents.state.blob_store import files_of
from cluster.documents.state.values.blob import uploads_in
from cluster.documents.verdicts import Verdicts
from cluster.errors import (
    AskClosed,
    BalanceExhausted,
    InvalidName,
    InvalidRequest,
    KeyRetired,
    Overloaded,
    PermissionDenied,
    RejectedError,
    TooLarge,
    Unavailable,
    UnknownDocument,
)
from cluster.foundation.empty import NO_ENTRIES
from cluster.foundation.guests import guest_in
from cluster.foundation.session.claims import IDENTIFY_CHANNEL
from cluster.foundation.session.identity import IDENTITY_BYTES, is_gateway_session
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import MOOT_AUTHORITY, SYSTEM_KEY, SYSTEM_SPACE, DocumentId, Name, Principal, check_key, check_space
from cluster.shard.apply import imports
from cluster.shard.apply.drafts import check_handler
from cluster.shard.apply.kinds import ASKED, KINDS, Trait, copied_state, kinds_with
from cluster.shard.apply.run import key_retired
from cluster.shard.apply.runner import PRINCIPALS_KEPT_MAX
from cluster.shard.apply.upgrades import Upgrades
from cluster.shard.faults import suspension
from cluster.shard.files.references import UploadedFiles, Voters
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import (
    COMMAND_BYTES_MAX,
    NAMES_FILES,
    RULES,
    CommandKind,
    LogCommand,
)
from cluster.shard.model.failures import settle_reads
from cluster.shard.model.link_freshness import AccessChecks
from cluster.shard.model.metadata_cache import MetadataCache, space_deleted
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.damage import Damage
from cluster.shard.proposals.batching.creations import Creations
from cluster.shard.proposals.batching.dependencies import BatcherDependencies
from cluster.shard.proposals.batching.duplicates import find_duplicate, has_run
from cluster.shard.proposals.batching.payloads import PayloadChecks
from cluster.shard.proposals.batching.upgrade_jobs import UpgradeJobs
from cluster.shard.proposals.remote_policies.commands import (
    CommandWithVerdicts,
    try_creation,
    with_verdicts,
)
from cluster.shard.proposals.trial import run_trial
from cluster.shard.reads.create_on_use import creation, may_create
from cluster.shard.refusals import held_error
from cluster.shard.scheduling.clearances import Clearances

_FREE = kinds_with(Trait.FREE)
_CREATES = kinds_with(Trait.CREATES)
_READS_LINKS = frozenset((CommandKind.SEND, CommandKind.DELETE, CommandKind.DELIVER, CommandKind.ANSWER))
"""The requested kinds that run the gate, a policy or a handler of an existing document."""
_COPIES = frozenset((CommandKind.FORK, CommandKind.REPAIR))
"""The kinds that can carry a copied state. They support dry runs."""


class NothingToLog(RejectedError):
    """Ends a successful dry run, or a repetition of claims. Like a rejection, it is answered once leadership is confirmed."""


class CommandBuilder:
    """Builds the commands of one shard's leader. It implements `Leader`, the interface that each command kind uses.

    now_ms: the shard's time at the last step.
    clearances: those of the current step.
    """

    __slots__ = (
        "_checks",
        "_principals",
        "_shared",
        "_voters",
        "cache",
        "clearances",
        "creations",
        "now_ms",
        "payloads",
        "upgrade_jobs",
        "upgrades",
    )

    def __init__(
        self,
        cache: DocumentCache,
        damage: Damage,
        checks: AccessChecks,
        shared: BatcherDependencies,
        voters: Voters | None,
        upgrades: Upgrades,
    ) -> None:
        self.cache = cache
        self._checks = checks
        self._shared = shared
        self._voters = voters
        self.upgrades = upgrades
        self.upgrade_jobs = UpgradeJobs(cache, damage, shared.programs, upgrades)
        self.creations = Creations()
        self.payloads = PayloadChecks(cache, shared)
        self._principals: dict[str, None] = NO_ENTRIES
        self.clearances: Clearances | None = None
        self.now_ms = 0

    def begin_step(self, now_ms: int, clearances: Clearances | None) -> None:
        self.now_ms = now_ms
        self.clearances = clearances
        self.payloads.begin_step(now_ms, clearances)

    def end_step(self) -> None:
        self.clearances = None
        self.payloads.end_step()

    def reset(self) -> None:
        """Clear all in-flight state when leadership ends."""
        self.creations.reset()
        self.payloads.reset()
        self.upgrade_jobs.reset()
        self.upgrades.reset()

    def build(self, operation: Operation) -> LogCommand:
        """Validate one operation and build its command. The upgrades or the creation before it are queued in `upgrades`."""
        self._check(operation)
        if operation.space in self._shared.metadata.deleted:
            raise space_deleted(operation.space)
        name = (operation.space, operation.key)
        kind = ASKED[operation.kind]
        self.check_unblocked(name, kind, operation)

        if self._shared.usage.leases and kind not in _FREE:
            self._check_balance(operation)
        if kind in _CREATES:
            self.cache.check_owned(*name)
            if kind == CommandKind.CREATE:
                self._check_not_erased(operation)

        asked = KINDS[kind].asked
        assert asked is not None, "clients can request this command kind"
        live = self.cache.find(operation.space, operation.key, self.clearances is not None) if kind in _READS_LINKS else None
        verdicts: Verdicts = NO_ENTRIES
        if live is not None and (suspension.is_impaired(live) or not self.has_plain_code(live)):
            verdicts = self._check_document(live, operation)
        elif kind == CommandKind.REPEAT and (repeated := self.find(operation)) is not None:
            self._check_served(repeated, operation)

        draft = asked[1](self, operation)
        if len(draft.payload) > COMMAND_BYTES_MAX:
            why = f"the command takes {len(draft.payload):,} bytes in the log, but the limit is {COMMAND_BYTES_MAX:,}"
            raise TooLarge(f"{why}: send less at once", limit="command_bytes_max")
        if live is not None and draft.code_hash != live.code_hash:
            self._check_after_upgrade(live, operation, draft.code_hash)
        if name in self.creations.code_hashes and kind in _READS_LINKS and (live is None or not live.alive):
            self._check_behind_creation(operation)

        command = LogCommand(
            kind,
            operation.space,
            operation.key,
            draft.channel,
            draft.payload,
            operation.principal,
            operation.session,
            operation.sequence,
            operation.acked_through,
            draft.code_hash,
        )

        self._check_files(command)
        if kind in _COPIES and operation.dry_run:
            raise NothingToLog
        if draft.channel == IDENTIFY_CHANNEL and live is not None and self._repeats_claims(live, command, operation.pin):
            raise NothingToLog

        if kind in _CREATES:
            command = self._begin_creation(command, operation)
        elif name in self.creations.code_hashes and kind == CommandKind.DELETE:
            self.creations.note_deletion(name)

        if verdicts:
            return with_verdicts(command, verdicts, self._shared.programs.get(command.code_hash).semantics)
        return command

    def _check(self, operation: Operation) -> None:
        """Validate the preconditions of apply.

        The gateway has already done so, but a forwarded operation comes from another node's gateway.
        """
        if operation.kind not in ASKED:
            raise InvalidRequest(f"operation kind {operation.kind} is not a command")
        self.check_sender(operation)
        if operation.channel == ADOPT_CHANNEL and self._shared.metadata.current.access.revoked_until_s(
            guest_in(operation.payload)
        ):
            raise PermissionDenied("an operator has revoked this guest")
        if operation.kind == Kind.CREATE:
            check_space(operation.space)
            check_key(operation.key)
            if operation.space == SYSTEM_SPACE and operation.key != SYSTEM_KEY:
                raise InvalidName(f"the space {SYSTEM_SPACE} can contain only the document {SYSTEM_KEY}")

    def check_sender(self, operation: Operation) -> None:
        """Validate an operation's principal, the length of its session, and the signs of its numbers."""
        if operation.sequence < 0 or operation.acked_through < 0:
            raise InvalidRequest("the sequence number must not be negative")
        if is_gateway_session(operation.session):
            if not RULES[self.metadata.log_version].has_gateway_sessions:
                raise Unavailable("the leader has not learned of the upgrade yet", log_version=self.metadata.log_version)
        elif operation.session and len(operation.session) != IDENTITY_BYTES:
            raise InvalidRequest(
                f"a session or idempotency key must be {IDENTITY_BYTES} bytes long, not {len(operation.session)}"
            )
        if operation.principal not in self._principals:
            Principal.parse(operation.principal)
            if not self._principals or len(self._principals) >= PRINCIPALS_KEPT_MAX:
                self._principals = {}
            self._principals[operation.principal] = None
        if operation.space == SYSTEM_SPACE and Principal.parse(operation.principal).authority != MOOT_AUTHORITY:
            # The gate also enforces this, but only at apply time. By then, deployed code has been compiled and therefore
            # executed.
            raise PermissionDenied("only the cluster itself can write to the system document")

    def has_plain_code(self, live: LiveDocument) -> bool:
        """Return whether a document's code serves, and consults no other document. It holds for all of a space's documents with
        that code, so their commands need none of the checks in `_check_document`, unless they are impaired.
        """
        instance = live.instance
        is_plain = instance is not None and instance.links is None and instance.remote_policies is None
        return is_plain and suspension.is_standing(live, self._shared.metadata)

    def check_unblocked(self, name: Name, kind: int, operation: Operation) -> None:
        """Raise Unavailable if a document is held, and Undecided if the sender's earlier operations on it are waiting."""
        if name in self.cache.unready.held:
            raise held_error()
        # Other operations may be waiting for a creation.
        if self._checks.remote_policies is not None and not (kind in _CREATES and name in self.creations.code_hashes):
            self._checks.remote_policies.check_order(operation)

    def _check_document(self, live: LiveDocument, operation: Operation) -> Verdicts:
        """Raise unless a document may serve an operation now, and return the verdicts for its command."""
        self._check_served(live, operation)
        self._checks.check_links(live, operation)
        if live.instance is None or live.instance.remote_policies is None:
            return NO_ENTRIES
        return self._checks.get_remote_policies().check(live.instance, operation)

    def _check_balance(self, operation: Operation) -> None:
        """Raise BalanceExhausted if an operation's space cannot pay for it."""
        try:
            self._shared.usage.check(operation.space)
        except BalanceExhausted:
            if find_duplicate(self.cache, operation) is None:
                raise  # a duplicate is free, and must still receive its original response

    def _begin_creation(self, command: LogCommand, operation: Operation) -> LogCommand:
        """Track a command that creates its document, and return it with the verdicts that it reads."""
        name = (operation.space, operation.key)
        code_hash = command.code_hash
        if command.kind == CommandKind.CREATE:
            command = self._with_trial_verdicts(command, operation)
        elif command.kind == CommandKind.IMPORT:
            self.creations.note_import(name)
        self.creations.add(name, code_hash)
        return command

    def _check_not_erased(self, operation: Operation) -> None:
        """Raise KeyRetired for the creation of an erased decider. A pin cannot prevent it, because the tombstone is purged."""
        document = DocumentId(operation.space, operation.key)
        if document.space not in self.metadata.retiring:
            return
        live = self.find(operation)
        if live is not None and live.alive:
            return
        has_tombstone = live is not None and live.epoch and live.erased_ms  # its purge may be in flight
        if has_tombstone or self.cache.purged.was_erased(document):
            raise key_retired(document)
        if self.cache.purged.is_full_of_copies(document.space):
            raise KeyRetired(
                f"{document} may be retired, because the space was copied with more erased keys than a shard can store: "
                "an operator can import the document"
            )

    def _check_served(self, live: LiveDocument, operation: Operation) -> None:
        """Raise Unavailable or DocumentSuspended if a document may not serve an operation, and have it checked."""
        channel = operation.channel if operation.kind != Kind.DELIVER else None
        shared = self._shared
        if (error := suspension.refusal(live, shared.metadata, shared.programs, operation.principal, channel)) is not None:
            self.cache.touch(live.id)
            self.upgrades.note_awaited(live.id)
            if not error.retryable and live.instance is not None and live.instance.remote_policies is not None:
                self._checks.get_remote_policies().check(live.instance, operation)  # the gate decides who may see the error
            raise error

    def _with_trial_verdicts(self, creation: LogCommand, operation: Operation) -> LogCommand:
        """Return a creation with the verdicts that it reads. Raises Undecided, Unavailable or Overloaded."""
        program = self._shared.programs.get(creation.code_hash)
        if not program.has_remote_policies:
            return creation
        task = self._checks.get_remote_policies()
        limits = self._shared.metadata.settings.limits.get(creation.space)
        with self._shared.scheduler.inline(creation.space):
            verdicts = try_creation(task, operation, creation, program, self.now_ms, limits)
        return with_verdicts(creation, verdicts, program.semantics)

    def _check_behind_creation(self, operation: Operation) -> None:
        """Raise Unavailable or Undecided if an operation may not follow its document's creation into the log."""
        name = (operation.space, operation.key)
        program = self.programs.get(self.creations.code_hashes[name])
        if self.metadata.suspends(program):
            raise suspension.upgrading_error()  # an import or a fork brings this code
        if name in self.creations.importing:
            raise suspension.importing_error()
        if program.has_remote_policies:  # the creation decides their keys
            raise self._checks.get_remote_policies().undecided(operation)

    def _repeats_claims(self, live: LiveDocument, command: LogCommand, pin: int) -> bool:
        """Return whether a user's claims would change nothing, not even the next sequence number of a session."""
        is_ordered = command.sequence and not is_gateway_session(command.session)
        if is_ordered or live.instance is None or live.frozen or live.code_hash != command.code_hash:
            return False
        known = live.instance.knows_claims(Principal.parse(command.principal), command.payload, self.now_ms)
        return known and pin in (0, live.epoch) and bool(self.admits_recipient(live, command.principal))

    def _check_after_upgrade(self, live: LiveDocument, operation: Operation, code_hash: bytes) -> None:
        """Check an operation for newer code, which may use links and remote policies that the document's own does not."""
        if not code_hash:
            return
        program = self._shared.programs.get(code_hash)
        if program.link_uses.access:
            self._checks.get_freshness().check(live, operation, program.link_uses)
        if live.alive and program.has_remote_policies:
            raise Unavailable("the document is being upgraded, which may change the policies it uses", retry_after_ms=20)

    def _check_files(self, command: LogCommand) -> None:
        """Validate the files that a command references. Propagates errors from `UploadedFiles`."""
        name = (command.space, command.key)
        if command.kind in NAMES_FILES and (named := uploads_in(command.payload)):
            self._files.check(name, named, self.now_ms)
        elif command.kind in _COPIES and (copied := files_of(copied_state(command.kind, command.payload))):
            self._files.copy(name, command.principal, copied, self.now_ms)
        elif command.kind == CommandKind.IMPORT and (named := imports.uploads_of(command.payload)):
            self._files.check(name, named, self.now_ms)

    @property
    def _files(self) -> UploadedFiles:
        assert self._voters is not None, "a replica has voters"
        return self._shared.uploaded_files(self._voters)

    @property
    def metadata(self) -> MetadataCache:
        """See `Leader`."""
        return self._shared.metadata

    @property
    def programs(self) -> ProgramCache:
        """See `Leader`."""
        return self._shared.programs

    def find(self, operation: Operation) -> LiveDocument | None:
        """See `Leader`."""
        return self.cache.find(operation.space, operation.key)

    def check_payload(self, operation: Operation, channel: str, code_hash: bytes) -> bytes:
        """See `Leader`."""
        return self.payloads.check(operation, channel, code_hash)

    def code_for(self, operation: Operation) -> bytes:
        """See `Leader`."""
        code_hash = self.upgrades.code_for(operation.space, operation.key)
        if self.metadata.suspends(self.programs.get(code_hash)):
            raise suspension.suspended_error(operation.space, operation.principal)
        return code_hash

    def creates_missing(self, space: str, key: str) -> bool:
        """Return whether using this key creates the document if it never existed. Raises UnknownSpace or CodeMissing."""
        return self._shared.programs.get(self._shared.metadata.code_for(space, key)).creates_missing

    def code_of(self, operation: Operation) -> bytes:
        """Return the hash of the document's code, or of the code that it will have once its in-flight creation is applied."""
        live = self.cache.find(operation.space, operation.key)
        if live is not None and live.alive:
            if live.code_revision == self._shared.programs.compilations.revision:
                return live.code_hash
            if live.instance is not None and live.instance.links is not None:
                self.cache.touch((operation.space, operation.key))  # it may have been loaded for a command that changes nothing
            self.upgrades.check_decided(live)
            return self.upgrade_jobs.upgrade(live, operation.principal, self.clearances)
        name = (operation.space, operation.key)
        never = live is None or not live.epoch
        if never and may_create(operation) and name not in self.creations.deleting and self.creates_missing(*name):
            self._create_on_use(operation)
        creating = self.creations.code_hashes.get(name)
        if creating is not None:
            return creating
        code_hash = self._shared.metadata.code_for(*name)
        if never:
            raise UnknownDocument(f"{operation.space}/{operation.key} was never created")
        return code_hash

    def _create_on_use(self, operation: Operation) -> None:
        """Queue the creation of a message's document, even if another sender's is in flight, which the gate may refuse.

        Raises UnknownDocument for a costly message, which waits for the creation like a read, because the gate may refuse it.
        So does a message to a class with remote policies, whose keys are not known yet.
        """
        check_handler(operation.channel)
        self._check_not_erased(operation)
        name = (operation.space, operation.key)
        code_hash = self.code_for(operation)
        program = self._shared.programs.get(code_hash)
        if is_costly(program, operation.channel, operation.payload):
            self._check_costly(operation, program)
            raise UnknownDocument(f"{operation.space}/{operation.key} was never created")
        if operation.principal in self.creations.creators.get(name, ()):
            return

        if self.clearances is not None:
            self.clearances.check_implied(name, operation.principal, CommandKind.CREATE)
        self.payloads.check(operation, operation.channel, code_hash)
        if program.has_remote_policies:
            raise UnknownDocument(f"{operation.space}/{operation.key} was never created")
        self.creations.add(name, code_hash)
        self.creations.note_creator(name, operation.principal)
        self.upgrades.queue(creation(*name, operation.principal, code_hash))

    def _check_costly(self, operation: Operation, program: Program) -> None:
        """Validate a costly message before it creates its document, unless the creation would fail.

        A trial replaces the gate, so that only an admitted sender causes the cost of decoding. Raises like `check_payload`.
        """
        if id(operation) not in self.payloads.validations.paused:
            limits = self.metadata.settings.limits.get(operation.space)
            self.payloads.count_decoded(operation.payload)
            check_message(program, operation.channel, operation.payload, limits)
            command = creation(operation.space, operation.key, operation.principal, program.code_hash)
            command = self._with_trial_verdicts(command, operation)
            verdicts = command.verdicts if isinstance(command, CommandWithVerdicts) else NO_ENTRIES
            with self._shared.scheduler.inline(operation.space):
                if run_trial(command, verdicts, program, self.now_ms, limits).code != Code.OK:
                    return
        self.payloads.check(operation, operation.channel, program.code_hash, may_pause=True)

    def admits_recipient(self, live: LiveDocument, principal: str) -> bool | None:
        """Return whether a document's gate admits a principal, such as an ask's recipient, or None if it cannot tell yet."""
        who = Principal.parse(principal)
        instance = live.instance
        assert instance is not None, "the document exists"
        is_outdated = suspension.awaits_upgrade(live, self.metadata, self.programs)
        if is_outdated and (self.upgrades.awaits_reports(live) or self.upgrades.is_next(live)):
            self.cache.touch(live.id)
            return None
        if instance.links is not None and instance.links.uses.gate:
            freshness = self._checks.get_freshness()
            if freshness.doubt(live, instance.links.uses.gate):
                freshness.asking.add(live.id)
                return None

        with suppress(Overloaded), self._shared.scheduler.inline(live.id.space):
            admitted = instance.admits(who)
            settle_reads(self._shared.on_failure, self._shared.usage, live, who, self.now_ms)
            return admitted
        return None

    def check_asked(self, operation: Operation, large_bytes: int = SMALL_BYTES) -> None:
        """See `Leader`."""
        if self.metadata.current.closed and self._has_gated_ask(operation):
            raise Unavailable("the document's gate may depend on alarms that are overdue since a restore", retry_after_ms=1_000)
        if len(operation.payload) < large_bytes:
            return
        if not self.is_asked(operation) and not has_run(self.cache, operation):
            raise AskClosed(f"this document has no open ask for {operation.principal}")
        self.payloads.count_decoded(operation.payload)

    def is_asked(self, operation: Operation) -> bool:
        pending = self._find_pending(operation)
        return pending is not None and operation.principal in pending.asked

    def _has_gated_ask(self, operation: Operation) -> bool:
        if (pending := self._find_pending(operation)) is None:
            return False
        return any(pending.is_gated(ask.id) for ask in pending.open_asks(Principal.parse(operation.principal)))

    def _find_pending(self, operation: Operation) -> Pending | None:
        live = self.cache.find(operation.space, operation.key)
        return None if live is None or live.instance is None else live.instance.pending
