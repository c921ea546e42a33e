"""Answers reads, listings and new watches from applied state.

A linearizable read waits for two things: the leader confirms, after the read arrived, that it still leads; and everything that
was committed by then is applied (Raft paper section 8, thesis 6.4). All reads that wait share one confirmation. With leases
most reads need none, because no other replica can lead yet (thesis 6.4.1).
"""

from __future__ import annotations

import base64
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field
from functools import lru_cache

import msgspec
from msgspec import Struct

from cluster.documents.http.get_requests import FILES_KEPT_MAX
from cluster.documents.runtime import HTTP_CHANNEL, PAGE_CHANNEL
from cluster.empty import NO_ENTRIES, NO_ITEMS
from cluster.errors import (
    ClusterError,
    DocumentDeleted,
    InvalidRequest,
    PermissionDenied,
    PositionRewound,
    StorageDamaged,
    StorageError,
    Unavailable,
    UnknownBlob,
    UnknownDocument,
    UnknownRoute,
)
from cluster.ids import Position, Principal, check_key
from cluster.payloads import Payload, Relayed, Stateless, Unredacted
from cluster.session.failures import failure_of
from cluster.session.operations import COMMAND_KINDS, TAKES_CROWDS, Consistency, Kind, Operation, Reply, code_name
from cluster.shard.apply.answers import of_stranger
from cluster.shard.apply.upgrades import Upgrades
from cluster.shard.messages.items import ITEM_CHANNELS
from cluster.shard.messages.ready import ReadyBuilder, StreamKey
from cluster.shard.model.causes import cause_of
from cluster.shard.model.document import LiveDocument, decode_record
from cluster.shard.model.entries import DOCUMENTS, FILES, SUBSCRIBER
from cluster.shard.model.epochs import epoch_after
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.model.program_cache import ProgramCache
from cluster.shard.model.read_observer import NO_OBSERVER, ReadObserver
from cluster.shard.model.recent_work import RecentWork
from cluster.shard.persistence.cache import DocumentCache, Shelved
from cluster.shard.proposals.uploaded_files import UploadedFiles, Voters
from cluster.shard.reads import items
from cluster.shard.reads.connections import Connections
from cluster.shard.reads.fanout import LARGE_BYTES, Fanout
from cluster.shard.reads.subscribers import Subscribers
from cluster.shard.reads.totals import Totals
from cluster.shard.reads.waiting_watches import Waiting, WaitingWatches
from cluster.shard.refusals import compared, failure_for_clients
from cluster.storage.records import RecordStore

LIST_PAGE_MAX = 1000
LIST_ROWS_MAX = 4096
"""Records that are read for one page. If many of them are of deleted documents, the page is short, and the next one
continues.
"""
LIST_BYTES_MAX = 4 * 1024 * 1024
"""The same for the bytes of these records, and one record more."""
READS_WAITING_MAX = 65_536
READS_AT_ONCE = 64
"""Reads that are answered before the time is looked at, unless one of them is of a large document or runs code."""


def _with_code(answer: bytes, code_hash: bytes) -> Relayed:
    """The answer to an HTTP request, which tells the page what code has made it."""
    return Relayed(b'{"code":"%b",%b' % (code_name(code_hash).encode(), answer[1:]))


_file_with_code = lru_cache(FILES_KEPT_MAX)(_with_code)


class Unanswered(Struct):
    """Reads, watches and queries of a batch that have to wait, by what they wait for.

    outdated: for an upgrade of their document, or until all documents are counted. shelved: for documents from the archive.
    missing: for the creation of their document; each with the reply for when it is not created.
    begun: for a later turn, because their view takes long to make.
    confirmed: whether this replica led when the reads had arrived, so that it knows whether a document is missing.
    met_large: whether a large document was read, or one whose reads run code. Then it is time to look at the clock.
    """

    outdated: list[Waiting] = []
    shelved: list[Waiting] = []
    missing: list[tuple[StreamKey, Operation, Reply]] = []
    begun: list[Waiting] = []
    confirmed: bool = False
    met_large: bool = False

    @property
    def waiting(self) -> list[Waiting]:
        """All of them."""
        return [*self.outdated, *self.shelved, *self.begun, *[(stream, operation) for stream, operation, _ in self.missing]]


@dataclass(frozen=True, slots=True)
class ReaderDependencies:
    """The node-wide collaborators of `Reader`.

    One instance serves all replicas of a node, so an idle shard pays for one reference.
    connection_grace_ms: see `Connections`. clock, watched_totals: see `Totals`.
    """

    metadata: MetadataCache
    programs: ProgramCache
    work: RecentWork
    uploaded_files: Callable[[Voters], UploadedFiles]
    connection_grace_ms: int
    clock: Callable[[], float]
    watched_totals: set[Totals] = field(default_factory=set)


class Reader:
    """Runs the reads of one shard. `RequestTracker` decides when each may run."""

    __slots__ = (
        "_cache",
        "_fanout",
        "_observer",
        "_records",
        "_shared",
        "_voters",
        "connections",
        "term",
        "upgrades",
        "waiting_watches",
    )

    def __init__(
        self,
        cache: DocumentCache,
        records: RecordStore,
        fanout: Fanout,
        shared: ReaderDependencies,
        observer: ReadObserver = NO_OBSERVER,
        voters: Voters | None = None,
    ) -> None:
        self._shared = shared
        self._voters = voters
        self._observer = observer
        self._cache = cache
        self._records = records
        self._fanout = fanout
        self.upgrades: Upgrades | None = None
        """The upgrades that documents wait for before they are read. `RequestTracker` sets it when it answers reads
        as a leader."""
        self.connections: Connections | None = None
        """Exists while some document wants to know its connections."""
        self.waiting_watches = WaitingWatches()
        self.term = 0
        """The term in which this replica leads and serves, else 0."""

    def run(self, stream: StreamKey, operation: Operation, turn: ReadyBuilder, now_ms: float, unanswered: Unanswered) -> None:
        """Answer one read, listing or watch, or a change of a watch, from the applied state. If it has to wait, it is among the
        `unanswered`.
        """
        work = self._shared.work
        began_s = work.clock()
        self._run(stream, operation, turn, now_ms, unanswered)
        if operation.kind != Kind.ARGUMENTS:  # `Fanout` notes these
            work.read(began_s, (operation.space, operation.key), operation.principal)

    def _run(self, stream: StreamKey, operation: Operation, turn: ReadyBuilder, now_ms: float, unanswered: Unanswered) -> None:
        try:
            if operation.kind == Kind.LIST:
                reply = self._list(operation)
            elif operation.kind == Kind.QUERY:
                counted = self._count(stream, operation, unanswered)
                if counted is None:
                    return
                reply = counted
            elif operation.kind == Kind.WATCH and operation.principal == SUBSCRIBER:
                followed = self._follow(stream, operation, turn, unanswered)
                if followed is None:
                    return
                reply = followed
            elif operation.kind == Kind.UPLOAD:
                reply = self._upload(operation, turn, now_ms, unanswered)
            elif operation.principal == FILES:
                reply = self._part(operation)
            elif operation.kind == Kind.WATCH:
                opened = self._watch(stream, operation, turn, now_ms, unanswered)
                if opened is None:
                    return
                reply = opened
            elif operation.kind == Kind.PRESENT:
                self._fanout.present(stream, operation.watch, operation.shown)
                reply = Reply(operation.id)
            elif operation.kind == Kind.ARGUMENTS:
                self._fanout.arguments(stream, operation.watch, operation.arguments, operation.version, turn)
                reply = Reply(operation.id)
            elif operation.channel in ITEM_CHANNELS and operation.principal.endswith(DOCUMENTS):
                reply = self._answer_document(operation)
            elif operation.channel == PAGE_CHANNEL:
                reply = self._page(operation)
            else:
                read = self._read(stream, operation, now_ms, unanswered)
                if read is None:
                    return
                reply = read
        except StorageDamaged as error:
            self._cache.unreadable = error.message
            reply = Reply(operation.id, failure=failure_for_clients(error))
        except StorageError:
            raise  # the storage engine failed, so the node must stop; clients ask another node
        except Shelved:
            unanswered.shelved.append((stream, operation))
            return
        except ClusterError as error:
            reply = Reply(operation.id, 0, 0, b"", failure_of(error))
            if type(error) is UnknownDocument and operation.consistency == Consistency.LINEARIZABLE:
                unanswered.missing.append((stream, operation, reply))
                return
        turn.reply(stream, reply)

    def _living(self, operation: Operation, now_ms: float, unanswered: Unanswered) -> LiveDocument:
        if self._cache.held and (operation.space, operation.key) in self._cache.held:
            raise compared()
        live = self._cache.find(operation.space, operation.key)
        missing = unanswered.confirmed and (live is None or live.instance is None)
        if operation.kind == Kind.READ and operation.consistency == Consistency.AT_LEAST and not missing:
            wanted = Position(operation.epoch, operation.index)
            here = live.position if live is not None else Position(0, 0)
            fits = wanted <= here and (not wanted.epoch or wanted.epoch == here.epoch)
            if not fits and live is not None and (refused := of_stranger(live, Principal.parse(operation.principal))):
                raise refused  # its position is not for strangers either
            if wanted > here:  # checked first: a replica that is behind knows neither whether the document exists nor its epoch
                raise Unavailable(f"the document is at {here} here, not yet at {wanted}", retry_after_ms=20)
            if not fits:
                raise PositionRewound(f"the document is at {here}", current=here)
        if live is None:
            raise UnknownDocument(f"{operation.space}/{operation.key} was never created")
        live.touched_ms = now_ms
        if live.instance is None:
            if live.epoch:
                raise DocumentDeleted(f"{live.id} was deleted")
            raise UnknownDocument(f"{live.id} was never created")
        self._cache.read(live)
        unanswered.met_large |= live.weighed_bytes >= LARGE_BYTES or live.instance.reads_run_code
        return live

    def _awaits_upgrade(self, live: LiveDocument, stream: StreamKey, operation: Operation, unanswered: Unanswered) -> bool:
        """Whether this must wait until its document is upgraded. Then it is among the `unanswered`."""
        if self.upgrades is None or not self.upgrades.due(live):
            return False
        unanswered.outdated.append((stream, operation))
        return True

    @staticmethod
    def _prepares(live: LiveDocument, who: Principal, stream: StreamKey, operation: Operation, unanswered: Unanswered) -> bool:
        """Whether a view can be made in little time. If not, a part of the work is done, and this is among the `unanswered`."""
        assert live.instance is not None
        if live.instance.prepare(who):
            return True
        unanswered.met_large = True
        unanswered.begun.append((stream, operation))
        return False

    def _read(self, stream: StreamKey, operation: Operation, now_ms: float, unanswered: Unanswered) -> Reply | None:
        """Answer a read. None if it must wait until its document is upgraded, or its view is prepared."""
        live = self._living(operation, now_ms, unanswered)
        assert live.instance is not None
        awaited = operation.consistency == Consistency.LINEARIZABLE
        if awaited and self._awaits_upgrade(live, stream, operation, unanswered):
            return None
        who = Principal.parse(operation.principal)
        if not live.instance.admits(who):
            self._observer.report_read_failures(live, who)
            raise PermissionDenied("the document's gate says no")
        instance = live.instance
        if operation.channel != HTTP_CHANNEL and not self._prepares(live, who, stream, operation, unanswered):
            return None
        shown: Payload
        try:
            if operation.channel == HTTP_CHANNEL:
                if instance.http is None:
                    raise UnknownRoute
                shown = _with_code(instance.http.respond(who, operation.payload), live.code_hash)
            elif operation.channel:
                arguments = instance.arguments(operation.arguments)
                if instance.blobs is None:
                    raise UnknownBlob
                hash, _, part = operation.channel.partition("/")
                blob = instance.blobs.blob(who, hash, arguments)
                shown = Relayed(self._with_part(blob, operation) if part else blob)
            else:
                shown = instance.view(who, instance.arguments(operation.arguments))
        finally:
            self._observer.report_read_failures(live, who)
        return Reply(operation.id, live.epoch, live.index, shown)

    def _page(self, operation: Operation) -> Reply:
        """A file that the newest code shows to everybody. The answer is the same for a key that no document has."""
        program = self._shared.programs.get(self._shared.metadata.code_for(operation.space, operation.key))
        return Reply(operation.id, payload=_file_with_code(program.public_file(operation.payload), program.code_hash))

    def _with_part(self, shown: bytes, operation: Operation) -> bytes:
        """The blob that somebody sees, with the part of its file that is wanted. One whose bytes are in the state has them
        already.
        """
        blob = msgspec.json.decode(shown)
        if "data" in blob:
            return shown
        part = self._part(operation).payload
        return msgspec.json.encode({**blob, "data": base64.b64encode(part).decode("ascii")})

    def _part(self, operation: Operation) -> Reply:
        """A part of a file. The gateway has seen that the caller may have it."""
        hash, _, part = operation.channel.partition("/")
        return Reply(operation.id, payload=Unredacted(self._files.part(hash, int(part))))

    def _upload(self, operation: Operation, turn: ReadyBuilder, now_ms: float, unanswered: Unanswered) -> Reply:
        """Somebody uploads a file, which he wants to send to the document."""
        live = self._living(operation, now_ms, unanswered)
        assert live.instance is not None, "it is alive"
        who = Principal.parse(operation.principal)
        admitted = live.instance.admits(who)
        self._observer.report_read_failures(live, who)
        if not admitted:
            raise PermissionDenied("the document's gate says no")
        return Reply(operation.id, payload=Stateless(self._files.take(live, operation, turn, now_ms)))

    @property
    def _files(self) -> UploadedFiles:
        assert self._voters is not None, "a replica has voters"
        return self._shared.uploaded_files(self._voters)

    def _watch(
        self, stream: StreamKey, operation: Operation, turn: ReadyBuilder, now_ms: float, unanswered: Unanswered
    ) -> Reply | None:
        """Open a watch. None if it must wait until its document is upgraded or was told about the connection, or its view is
        prepared.
        """
        live = self._living(operation, now_ms, unanswered)
        if self._awaits_upgrade(live, stream, operation, unanswered):
            return None
        seen = (operation.epoch, operation.index) if operation.index >= 0 else None
        who = Principal.parse(operation.principal)
        assert live.instance is not None
        if live.instance.admits(who) and not self._prepares(live, who, stream, operation, unanswered):
            return None
        given = (operation.arguments, operation.version, operation.presence.encode())
        doorkeeper = self.get_connections() if live.instance is not None and live.instance.connections is not None else None
        try:
            if doorkeeper is not None:
                self._fanout.admit(live, who, seen, operation.arguments)
                if not doorkeeper.lets_in(live, stream, operation, who):
                    return None
            crowds = operation.sender_takes == TAKES_CROWDS
            self._fanout.open(live, stream, operation.id, who, seen, operation.credit, turn, *given, takes_crowds=crowds)
        except ClusterError:
            if doorkeeper is not None:
                doorkeeper.not_opened(live, stream, operation.id, who)
            raise
        if doorkeeper is not None:
            doorkeeper.opened(live, stream, operation.id, who)
        return Reply(operation.id, live.epoch, live.index)

    def _follow(self, stream: StreamKey, operation: Operation, turn: ReadyBuilder, unanswered: Unanswered) -> Reply | None:
        """A document follows an export, also of one that does not exist yet. None if it must wait until that is upgraded."""
        if (operation.space, operation.key) in self._cache.held:
            raise compared()
        live = self._cache.find(operation.space, operation.key)
        if live is not None and live.instance is not None:
            self._cache.read(live)
            if self._awaits_upgrade(live, stream, operation, unanswered):
                return None
        if self._fanout.subscribers is None:
            self._fanout.subscribers = Subscribers(self._cache, self._shared.metadata, self._observer)
        self._fanout.subscribers.open(stream, operation, turn)
        return Reply(operation.id)

    def _answer_document(self, operation: Operation) -> Reply:
        """Another document asks about what documents send each other."""
        if (operation.space, operation.key) in self._cache.held:
            raise compared()
        live = self._cache.find(operation.space, operation.key)
        reply = items.answer(live, operation)
        reply.cause = cause_of(self._cache, live)
        return reply

    def _count(self, stream: StreamKey, operation: Operation, unanswered: Unanswered) -> Reply | None:
        """Answer with this shard's part of an aggregate. None if it must wait until documents are counted, or until there is
        another part than the sender has.
        """
        if self._cache.totals is None:
            shared = self._shared
            self._cache.totals = Totals(
                self._cache, self._records, shared.metadata, shared.programs, shared.clock, shared.watched_totals
            )
        part = self._cache.totals.answer(operation)
        if part is None:
            unanswered.outdated.append((stream, operation))
            return None
        if self._cache.totals.keep(stream, operation, part):
            return None
        return Reply(operation.id, epoch=self.term, payload=Unredacted(part))

    def get_connections(self) -> Connections:
        """The connections of the shard; created on first use. Only for the leader."""
        if self.connections is None:
            self.connections = Connections(self._cache, self._fanout, self.waiting_watches, self._shared.connection_grace_ms)
        return self.connections

    def _list(self, operation: Operation) -> Reply:
        """A page of this shard's living documents with a key prefix, in the order of their keys."""
        limit = operation.page_size or 100
        if not 1 <= limit <= LIST_PAGE_MAX:
            raise InvalidRequest(f"a page has 1 to {LIST_PAGE_MAX} documents, not {limit}")
        try:
            after = base64.b64decode(operation.page_token, altchars=b"-_", validate=True).decode()
        except ValueError as error:
            raise InvalidRequest("the page token is not one of ours") from error
        if operation.prefix:
            check_key(operation.prefix)
        if operation.shard_end not in (-1, self._cache.interval[1]):  # or a part would be taken for all
            raise self._cache.moved_away(f"shard with hashes up to {operation.shard_end - 1:08x}")
        documents: list[dict[str, str | int]] = []
        more = ""
        looked_at = size = 0
        whole = False
        while len(documents) < limit and not whole:
            if looked_at >= LIST_ROWS_MAX or size >= LIST_BYTES_MAX:
                more = base64.urlsafe_b64encode(after.encode()).decode()
                break
            pairs, whole = self._rows(operation.space, operation.prefix, after, limit + 1)
            looked_at += len(pairs)
            for key, body in pairs:
                after = key
                size += len(body)
                stands = self._cache.peek_with_stubs(operation.space, key) or decode_record(body)
                if stands.alive:
                    epoch = epoch_after(stands, self._cache.lineage)
                    documents.append({"key": key, "epoch": epoch, "index": stands.index})
                    if len(documents) == limit:
                        more = base64.urlsafe_b64encode(key.encode()).decode()
                        break
        return Reply(operation.id, 0, 0, Stateless(msgspec.json.encode({"documents": documents, "next_page_token": more})))

    def _rows(self, space: str, prefix: str, after: str, count: int) -> tuple[list[tuple[str, bytes]], bool]:
        """The next records in the order of their keys, as far as LIST_BYTES_MAX reaches, and whether there are no others.
        Documents that this turn created are included without a body: they are in memory, and their records cannot be read
        before the turn's write.
        """
        rows: list[tuple[str, bytes]] = []
        size = 0
        for row in self._records.scan(self._cache.generation, space, prefix, after, count):
            rows.append(row)
            size += len(row[1])
            if size >= LIST_BYTES_MAX:
                break
        whole = len(rows) < count and size < LIST_BYTES_MAX
        if self._cache.fresh:
            stored = {key for key, _ in rows}
            names = [key for within, key in self._cache.fresh if within == space and key.startswith(prefix)]
            new = [key for key in names if key > after and key not in stored and (whole or key < rows[-1][0])]
            rows = sorted(rows + [(key, b"") for key in new])
        return rows[:count], whole and len(rows) <= count


def _is_leased(operation: Operation) -> bool:
    """Whether a lease is enough. It is not for what cannot be undone: operations that open or change a watch, which run in the
    order of arrival, questions that may begin to wait, the beginning of an upload, and refusals of commands.
    """
    return not (operation.stays or operation.kind in _UNLEASED)


_UNLEASED = COMMAND_KINDS | {Kind.ARGUMENTS, Kind.UPLOAD}


class WaitingReads:
    """Reads, and refusals of commands, that wait until leadership is confirmed, in batches. Each batch has a number, its
    `context`, which is never reused.

    A lease confirms leadership in advance. Batches under a lease are kept apart, because their answers are dropped if the lease
    ends too early. Those that cannot be undone always wait for a round of heartbeats.
    """

    __slots__ = (
        "_arrived",
        "_asked",
        "_confirmed",
        "_context",
        "_count",
        "_held",
        "_leased",
        "_watches",
    )

    def __init__(self, watches: WaitingWatches) -> None:
        self._arrived: list[Waiting] = NO_ITEMS
        self._asked: dict[int, list[Waiting]] = NO_ENTRIES
        self._confirmed: list[tuple[int, list[Waiting]]] = NO_ITEMS
        self._leased: list[tuple[int, list[Waiting]]] = NO_ITEMS
        self._held: dict[tuple[str, str], list[Waiting]] = NO_ENTRIES
        self._context = 0
        self._count = 0
        """Watches that are cancelled count until they leave their batch, because they take memory."""
        self._watches = watches

    def __len__(self) -> int:
        return self._count

    @property
    def asked(self) -> bool:
        """Whether a confirmation is in progress."""
        return bool(self._asked)

    @property
    def arrived(self) -> bool:
        """Whether there are reads for which no confirmation was requested yet."""
        return bool(self._arrived)

    @property
    def held(self) -> Collection[tuple[str, str]]:
        """The documents that reads wait for. The first ones have waited longest."""
        return self._held.keys()

    @property
    def unasked(self) -> bool:
        """Whether a confirmation should be requested: reads wait, and none is in progress."""
        return bool(self._arrived) and not self._asked

    def add(self, stream: StreamKey, operation: Operation) -> bool:
        """Add a read. False if too many wait already."""
        if self._count >= READS_WAITING_MAX:
            return False
        self._count += 1
        if not self._arrived:
            self._arrived = []
        self._arrived.append((stream, operation))
        if operation.stays:
            self._watches.add(stream, operation)
        return True

    def add_confirmed(self, reads: list[Waiting]) -> None:
        """Add reads that need no confirmation: they may be answered with what is applied."""
        self._await(reads)
        self._confirmed = [*self._confirmed, (0, reads)]

    def begin(self, *, by_lease: bool = False) -> int | None:
        """Begin a batch with everything that arrived, or only with what a lease may answer. Returns its context; None if there
        is nothing.
        """
        if not self._arrived:
            return None
        if by_lease:
            batch = [read for read in self._arrived if _is_leased(read[1])]
            self._arrived = [read for read in self._arrived if not _is_leased(read[1])]
        else:
            batch, self._arrived = self._arrived, NO_ITEMS
        if not batch:
            return None
        self._context += 1
        if not self._asked:
            self._asked = {}
        self._asked[self._context] = batch
        return self._context

    def confirm(self, context: int, index: int, *, by_lease: bool = False) -> None:
        """Leadership is confirmed for a batch. It can be answered when `index` is applied. The batch may be gone, if its reads
        were refused because this replica may not serve any more.
        """
        batch = self._asked.pop(context, None)
        if batch is None:
            return
        if by_lease:
            self._leased = [*self._leased, (index, batch)]
        else:
            self._confirmed = [*self._confirmed, (index, batch)]

    @property
    def waits(self) -> bool:
        """Whether a read waits until more is applied."""
        return bool(self._confirmed or self._leased)

    def answerable(self, applied: int) -> bool:
        """Whether `ready` would return anything."""
        if not (self._confirmed or self._leased):
            return False
        return any(index <= applied for index, _ in (*self._confirmed, *self._leased))

    def ready(self, applied: int) -> list[Waiting]:
        """Take reads that can be answered when `applied` is applied, at most READS_AT_ONCE."""
        if not self._confirmed:
            return []
        ready, self._confirmed = _split(self._confirmed, applied, READS_AT_ONCE)
        self._count -= len(ready)
        return self._watches.take(ready)

    def put_back(self, applied: int, reads: list[Waiting]) -> None:
        """There was no time for these, which `ready` returned last. They are the first of the next call."""
        self._await(reads)
        self._confirmed = [(applied, reads), *self._confirmed]

    def _await(self, reads: list[Waiting]) -> None:
        """These reads wait again."""
        self._count += len(reads)
        for stream, operation in reads:
            if operation.stays:
                self._watches.add(stream, operation)

    def ready_by_lease(self, applied: int) -> list[Waiting]:
        """The same for reads under a lease. If the lease has ended when they are answered, give them back with `ask_again`."""
        if not self._leased:
            return []
        ready, self._leased = _split(self._leased, applied, READS_AT_ONCE)
        self._count -= len(ready)
        return ready

    def ask_again(self, reads: list[Waiting]) -> None:
        """The lease ended before these were answered. They wait for a round of heartbeats."""
        self._arrived = reads + self._arrived
        self._count += len(reads)

    def go_on(self, reads: list[Waiting]) -> None:
        """The answers to these, which `ready` or `ready_by_lease` returned, are begun. They go on in a later turn."""
        self._await(reads)
        self._arrived = reads + self._arrived

    def hold(self, reads: list[Waiting]) -> None:
        """Keep reads, which `ready` or `ready_by_lease` returned, until their documents are upgraded."""
        if not self._held:
            self._held = {}
        for read in reads:
            self._held.setdefault((read[1].space, read[1].key), []).append(read)
        self._await(reads)

    def release(self, documents: Iterable[tuple[str, str]]) -> None:
        """Run the held reads of these documents again. Those whose document is not upgraded yet will be held again."""
        released = [read for name in documents for read in self._held.pop(name, NO_ITEMS)]
        if released:
            self._arrived = released + self._arrived

    def release_all(self) -> None:
        """Run all held reads again."""
        self.release(list(self._held))

    def refuse(self, context: int) -> list[Waiting]:
        """Take a batch that cannot be confirmed."""
        reads = self._asked.pop(context, [])
        self._count -= len(reads)
        return self._watches.take(reads)

    def refuse_all(self) -> list[Waiting]:
        """Take all reads, because this replica does not lead or may not serve any more."""
        reads = [read for batch in self._asked.values() for read in batch] + self._arrived
        reads += [read for held in self._held.values() for read in held]
        reads += [read for _, batch in self._confirmed + self._leased for read in batch]
        self._asked = NO_ENTRIES
        self._arrived = NO_ITEMS
        self._held = NO_ENTRIES
        self._confirmed = NO_ITEMS
        self._leased = NO_ITEMS
        self._count = 0
        return self._watches.take(reads)


def _split(
    confirmed: list[tuple[int, list[Waiting]]], applied: int, count: int
) -> tuple[list[Waiting], list[tuple[int, list[Waiting]]]]:
    """The first `count` reads that can be answered when `applied` is applied, and the batches that must wait."""
    ready: list[Waiting] = []
    later = []
    for index, reads in confirmed:
        taken = count - len(ready) if index <= applied else 0
        ready += reads[:taken]
        if taken < len(reads):
            later.append((index, reads[taken:]))
    return ready, later
