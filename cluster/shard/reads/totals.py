"""Adds up what the documents of one shard give to the aggregates of their space.

The documents of a space are counted when somebody asks first. A record has what its document gives
(`DocumentCheckpoint.shown`), so nothing
is loaded for this. From then on only documents that changed are looked at, and what each gave before is taken back. All of this
is in memory: the next leader counts again, and after a split both shards do.

While somebody follows an aggregate, its documents are also kept in the order of their changes (`cluster.shard.reads.changes`).
Nodes whose clients watch one have questions that wait here (`cluster.shard.reads.live_queries`). Meanwhile changed documents
are
looked at without being asked for, for a bounded part of the time.

A new aggregate comes with new code, which documents get when they are used. The leader has those upgraded that nobody uses,
some in each housekeeping. Until then, an aggregate leaves out a document if it would tell more than that document's own code
declares: the new code may mask a value that the old code exports.

Invariant: a total contains of each document that is counted: what `changed` has of it, or else `shown` of the document in
memory, or else that of its record.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from hashlib import blake2b
from itertools import islice
from typing import Final

import msgspec
from msgspec import Raw, Struct

from cluster.documents.runtime import Aggregated, Total
from cluster.documents.views.indexes import EVERYWHERE
from cluster.errors import CodeMissing, InvalidRequest, Overloaded, Unavailable
from cluster.ids import DocumentId
from cluster.session.operations import Operation
from cluster.shard.apply.upgrades import next_code
from cluster.shard.messages.ready import StreamKey
from cluster.shard.model.deployments import Space
from cluster.shard.model.document import DocumentCheckpoint, LiveDocument, decode_record
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.model.program_cache import ProgramCache
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.reads.changes import Changes, Cursor, NextChanges, cursor_of
from cluster.shard.reads.live_queries import LiveQueryRegistry
from cluster.shard.reads.waiting_watches import Waiting
from cluster.storage import keys
from cluster.storage.records import RecordStore

SLICE_BYTES = 32 * 1024
"""Records that are counted in one turn. This takes a few milliseconds."""
CHANGED_AT_ONCE = 64
"""Changed documents that are looked at in one turn. That takes longer, because it runs code of the author."""
CHANGED_MAX = 8192
"""Changed documents that may wait until somebody asks. To look at all takes half a second, in slices."""
OUTDATED_MAX: Final = 65_536
"""Documents that are known to need newer code. If there are more, the space is counted again when these have it."""
UPGRADED_AT_ONCE: Final = 256
"""Documents that one housekeeping has upgraded. They are about a second apart."""
FORGOTTEN_AFTER: Final = 60
"""A space is forgotten after so many housekeepings in which nobody asked, and the order of changes if nobody followed them."""
LOOK_EVERY_MS: Final = 20.0
"""Documents that somebody watches are looked at no more often than this, however often they change."""
REST_FACTOR: Final = 20
"""After a look all shards here rest for so many times as long as it took, unless somebody asks. So watching takes at most a
twentieth of a node's time: a tenth of what a node works that waits for its disk and its peers half of the time."""
SOON: Final = 1
"""As `Operation.last_change`, of a question that need not have what nobody has looked at yet."""
STANDING_MAX: Final = 16_384
"""Questions that wait in one shard. Each takes about a kilobyte."""


class Part(Struct, frozen=True, omit_defaults=True):
    """The answer of one shard. upgraded: whether all its documents have the newest code that they get. merged: for
    `cluster.documents.runtime.Merged`. left_out: see `cluster.session.operations.Found`; 0 if this is no page of an index.
    """

    upgraded: bool
    merged: Raw
    left_out: int = 0


def mark_of(part: bytes) -> int:
    """Tells the encoded parts of a shard apart. It is never 0."""
    return int.from_bytes(blake2b(part, digest_size=6).digest()) or 1


def _unless(withheld: tuple[str, ...], aggregate: str, shown: bytes | None) -> bytes | None:
    """What a document gives to an aggregate. A withheld value is like an export that has failed."""
    return b"" if aggregate in withheld else shown


class _Count:
    """The documents of one space.

    deployments: of the space, when counting began. totals: by the names of its aggregates. followed: the same for those that
    somebody follows. after: all documents up to this key are counted; None when all are. changed: documents that have changed
    since, in this order, each with the log entry of that change and what it gave before. wanted: somebody waits until changes
    up to this entry are looked at. outdated: documents that need newer code. more: whether there are others. unasked:
    housekeepings since the last question. standing: who waits for another answer. rests_until_ms: when changed documents are
    looked at for these. withheld: the aggregates that leave out a document with other code. declared: the aggregates of each
    code that was met.
    """

    __slots__ = (
        "after",
        "changed",
        "declared",
        "deployments",
        "followed",
        "more",
        "outdated",
        "rests_until_ms",
        "standing",
        "totals",
        "unasked",
        "wanted",
        "withheld",
    )

    def __init__(self, deployments: int, totals: Mapping[str, Total], followed: dict[str, Changes]) -> None:
        self.deployments = deployments
        self.totals = totals
        self.followed = followed
        self.after: str | None = ""
        self.changed: dict[str, tuple[int, bytes | None]] = {}
        self.wanted = 0
        self.outdated: dict[str, None] = {}
        self.more = False
        self.unasked = 0
        self.standing = LiveQueryRegistry()
        self.rests_until_ms = 0.0
        self.withheld: dict[str, tuple[str, ...]] = {}
        self.declared: dict[bytes, Mapping[str, Aggregated]] = {}

    def lacks(self, index: int) -> bool:
        """Whether some changes up to this entry are not looked at."""
        return self.after is not None or (bool(self.changed) and next(iter(self.changed.values()))[0] <= index)

    @property
    def busy(self) -> bool:
        return self.lacks(self.wanted) or len(self.changed) > CHANGED_MAX

    @property
    def deadline_ms(self) -> float:
        """When changed documents are to be looked at for those who wait."""
        return self.rests_until_ms if self.changed and len(self.standing) else math.inf

    @property
    def lacking(self) -> tuple[bool, list[int]]:
        """What every answer says about documents that it lacks."""
        return self.complete, [total.left_out for total in self.totals.values()]

    @property
    def complete(self) -> bool:
        """Whether all documents have the newest code that they get."""
        return not (self.outdated or self.more)


class Totals:
    """Exists while the replica leads and somebody has asked for an aggregate.

    clock: monotonic milliseconds. watched: the instances on this node that have live queries; they share one time budget.
    due: questions that waited and must be answered again. The replica takes them after each call.
    """

    __slots__ = ("_awaited", "_cache", "_changes", "_clock", "_counts", "_metadata", "_programs", "_records", "_watched", "due")

    def __init__(
        self,
        cache: DocumentCache,
        records: RecordStore,
        metadata: MetadataCache,
        programs: ProgramCache,
        clock: Callable[[], float],
        watched: set[Totals],
    ) -> None:
        self._cache = cache
        self._records = records
        self._metadata = metadata
        self._programs = programs
        self._clock = clock
        self._watched = watched
        self._counts: dict[str, _Count] = {}
        self._changes = 0
        """The log entry of the last change of a counted document."""
        self._awaited = False
        """Whether somebody waits until documents are counted."""
        self.due: list[Waiting] = []

    def answer(self, operation: Operation) -> bytes | None:
        """This shard's part of an aggregate, or of a page. None if documents must be counted first: `count_on` says when to ask
        again.

        A question waits for the changes before it, and for no later ones. So it is answered however fast documents change.

        Raises StaleRoute if the shard was split, Unavailable if the nodes do not know the same code, UnknownSpace, CodeMissing,
        StorageDamaged, or what `Total.page` raises.
        """
        space = self._metadata.space(operation.space)
        if operation.code_hash != space.code_hash:
            raise Unavailable("the nodes do not know the same code of this space yet", retry_after_ms=20)
        if operation.shard_end != self._cache.interval[1]:  # or documents would be missing, or counted twice
            raise self._cache.moved_away(f"shard with hashes up to {operation.shard_end - 1:08x}")
        count = self._counts.get(space.name)
        if count is None or count.deployments != space.deployments:
            count = self._begin(space)
        name, _, index = operation.aggregate.partition(".")
        if name not in count.totals:
            raise InvalidRequest(f"{space.name} has no aggregate {name!r}")
        count.unasked = 0
        follows = bool(operation.page) and not index
        if follows and name not in count.followed:
            count = self._begin(space, name)
        operation.last_change = operation.last_change or self._changes
        if count.after is None and count.lacks(operation.last_change):
            self._look_at_changed(space, count)
            count = self._counts[space.name]
        if count.lacks(operation.last_change):
            count.wanted = max(count.wanted, operation.last_change)
            self._awaited = True
            return None
        total = count.totals[name]
        if follows:
            part = self._next_changes(space, count, count.followed[name], cursor_of(operation.page))
        else:
            part = total.page(index, operation.page, operation.principal) if index else total.partial()
        return msgspec.json.encode(Part(count.complete, Raw(part), total.left_out if index else 0))

    def keep(self, stream: StreamKey, operation: Operation, part: bytes) -> bool:
        """Keep a question whose sender has this part already, until it is another one. Returns whether that is so. Raises
        Overloaded.
        """
        if not operation.waits or operation.known != mark_of(part):
            return False
        if sum([len(count.standing) for count in self._counts.values()]) >= STANDING_MAX:
            raise Overloaded(f"{STANDING_MAX} questions wait in this shard", retry_after_ms=1_000)
        count = self._counts[operation.space]
        name, _, index = operation.aggregate.partition(".")
        reach = count.totals[name].reach(index, operation.page, operation.principal) if index else EVERYWHERE
        operation.last_change = SOON
        count.standing.add(stream, operation, reach)
        self._watched.add(self)
        return True

    @property
    def standing(self) -> list[StreamKey]:
        """The streams that have questions here."""
        return [stream for count in self._counts.values() for stream in count.standing.streams]

    @property
    def stands(self) -> bool:
        """Whether there are any."""
        return any(len(count.standing) for count in self._counts.values())

    def close_stream(self, stream: StreamKey) -> None:
        """Nobody takes the answer any more."""
        for count in self._counts.values():
            count.standing.drop(stream)

    def end(self) -> list[Waiting]:
        """Take all questions that wait. Somebody else has to answer them."""
        for name in list(self._counts):
            self._drop(name)
        due, self.due = self.due, []
        self._watched.discard(self)
        return due

    def _drop(self, name: str) -> _Count | None:
        """What was counted of a space does not hold any more. Whoever waits asks again. Returns what there was."""
        count = self._counts.pop(name, None)
        if count is not None:
            self.due += count.standing.take_all()
        return count

    def _begin(self, space: Space, follow: str = "") -> _Count:
        """Count all documents of a space. follow: an aggregate that somebody begins to follow. Raises CodeMissing; then none
        are counted.
        """
        before = self._drop(space.name)
        followed = {follow, *(before.followed if before is not None else ())}
        aggregates = self._programs.get(space.code_hash).aggregates
        count = _Count(
            space.deployments,
            {name: each.total() for name, each in aggregates.items()},
            {name: Changes(each) for name, each in aggregates.items() if name in followed},
        )
        count.declared[space.code_hash] = aggregates
        self._counts[space.name] = count
        return count

    # -- those who follow --------------------------------------------------------------------------------------------

    def _next_changes(self, space: Space, count: _Count, changes: Changes, cursor: Cursor) -> bytes:
        """A page of what has changed behind a cursor: a NextChanges as JSON. Raises StorageDamaged."""
        changes.unasked = 0
        recoveries = self._cache.lineage.line
        last = next(iter(count.changed.values()))[0] - 1 if count.changed else changes.newest
        if not cursor.index:
            cursor = Cursor(recoveries, since=last)
        elif cursor.recoveries != recoveries:
            cursor = Cursor(recoveries)
        found: list[Raw] = []
        size, more = 0, False
        for index, key, takes_part in changes.between(cursor, last):
            if size >= SLICE_BYTES:
                more = True
                break
            value = None
            if takes_part:
                stands = self._stands(space, key)
                assert stands is not None, "a deleted document keeps its record"
                value = changes.aggregate.given(count.changed[key][1] if key in count.changed else stands.shown)
                size += len(stands.state) if isinstance(stands, DocumentCheckpoint) else 0
            found.append(Raw(msgspec.json.encode({"document": key, "value": Raw(value or b"null")})))
            size += len(found[-1])
            cursor = Cursor(recoveries, index, key, cursor.since)
        if not more and cursor.index <= last:
            cursor = Cursor(recoveries, last + 1, "", cursor.since)  # without a key, tokens stay small
        return msgspec.json.encode(NextChanges(self._cache.interval[1], cursor, more, found))

    # -- documents that change ---------------------------------------------------------------------------------------

    def changed(self, live: LiveDocument) -> None:
        """Commands changed this document. Called before it is written."""
        count = self._counts.get(live.id.space)
        if count is not None and (count.after is None or live.id.key <= count.after):
            self._changes = live.applied_through
            count.changed.setdefault(live.id.key, (self._changes, live.shown))

    def replaced(self, document: DocumentId) -> None:
        """This document has another past than before. Its space is counted again."""
        self._drop(document.space)

    def _look_at_changed(self, space: Space, count: _Count) -> None:
        """Look at some documents that have changed. If this leaves too little, all are counted again."""
        clock = self._clock
        began_ms, lacked = clock(), count.lacking
        for key in list(islice(count.changed, CHANGED_AT_ONCE)):
            index, before = count.changed.pop(key)
            was_outdated = count.more or key in count.outdated
            was_withheld = count.withheld.get(key, ())
            shown = self._look_at(space, count, key, before, self._stands(space, key))
            withheld = count.withheld.get(key, ())
            # Those who follow have what older code has read of it, so nothing here says whether that has changed.
            upgraded = was_outdated and key not in count.outdated
            for name, changes in count.followed.items() if upgraded or (shown, withheld) != (before, was_withheld) else ():
                given = changes.aggregate.given(_unless(withheld, name, shown))
                if upgraded or given != changes.aggregate.given(_unless(was_withheld, name, before)):
                    changes.place(key, index, takes_part=given is not None)
        if count.lacking != lacked:  # all answers say so
            self.due += count.standing.take_all()
        now_ms = clock()
        rest_ms = REST_FACTOR * (now_ms - began_ms) * len(self._watched)
        count.rests_until_ms = now_ms + max(LOOK_EVERY_MS, rest_ms)
        if any(total.spent for total in count.totals.values()):
            self._begin(space)

    def _stands(self, space: Space, key: str) -> LiveDocument | DocumentCheckpoint | None:
        """A document as it is now, in memory or in its record."""
        found = self._cache.peek_with_stubs(space.name, key) or self._cache.stored(DocumentId(space.name, key))
        return decode_record(found) if isinstance(found, bytes) else found

    def _look_at(
        self, space: Space, count: _Count, key: str, before: bytes | None, stands: LiveDocument | DocumentCheckpoint | None
    ) -> bytes | None:
        """Count a document as it stands now, instead of what it gave before. Returns what it gives."""
        if stands is None or not stands.alive:
            shown = None
        elif isinstance(stands, DocumentCheckpoint) or not stands.first_unsaved:
            shown = stands.shown
        else:
            shown = stands.show()
            self._cache.exported(stands)
        was_withheld = count.withheld.pop(key, ())
        withheld = self._withheld(space, count, stands.code_hash, shown) if stands is not None and shown else ()
        if withheld:
            count.withheld[key] = withheld
        if shown != before or withheld != was_withheld:
            for name, total in count.totals.items():
                moved = total.replace(key, _unless(was_withheld, name, before), _unless(withheld, name, shown))
                for index, row in moved if len(count.standing) else ():
                    self.due += count.standing.take_met(f"{name}.{index}" if index else name, row)
        count.outdated.pop(key, None)
        if stands is not None and stands.alive and next_code(space, key, stands) is not None:
            if len(count.outdated) < OUTDATED_MAX:
                count.outdated[key] = None
            else:
                count.more = True
        return shown

    def _withheld(self, space: Space, count: _Count, code_hash: bytes, shown: bytes) -> tuple[str, ...]:
        """The aggregates that would tell more about a document than the code that made `shown` declares."""
        if code_hash == space.code_hash:
            return ()
        if code_hash not in count.declared:
            try:
                count.declared[code_hash] = self._programs.get(code_hash).aggregates
            except CodeMissing:  # it is being fetched, so count again later
                count.declared[code_hash], count.more = {}, True
        own, newest = count.declared[code_hash], count.declared[space.code_hash]
        return tuple([name for name, each in newest.items() if name not in own or each.tells_more(own[name], shown)])

    # -- the leader's own work ---------------------------------------------------------------------------------------

    @property
    def busy(self) -> bool:
        """Whether `count_on` has something to do now."""
        return self._awaited or bool(self.due) or any(count.busy for count in self._counts.values())

    @property
    def deadline_ms(self) -> float:
        """When it has something to do, if nobody asks before. Infinite for never."""
        return min([count.deadline_ms for count in self._counts.values()], default=math.inf)

    def count_on(self, now_ms: float) -> bool:
        """Count the next documents of one space. Returns whether those who wait for this should ask again.

        Call it before the turn writes anything: the records then have everything that was saved. Raises CodeMissing or
        StorageDamaged.
        """
        for space, count in self._current():
            if not count.busy and count.deadline_ms > now_ms:
                continue
            if count.after is None:
                self._look_at_changed(space, count)
            else:
                found = self._next(space, count.after)
                for key, body in found:
                    stands = self._cache.peek_with_stubs(space.name, key) or decode_record(body)
                    shown = self._look_at(space, count, key, None, stands)
                    for name, changes in count.followed.items():
                        index = max(stands.applied_through, self._cache.lineage.fork)
                        given = changes.aggregate.given(_unless(count.withheld.get(key, ()), name, shown))
                        changes.place(key, index, takes_part=given is not None)
                count.after = found[-1][0] if found else None
            if self._counts[space.name].busy:
                self._counts[space.name] = self._counts.pop(space.name)  # the others are first the next time
                return False
            break
        awaited, self._awaited = self._awaited, False
        return awaited

    @property
    def outdated(self) -> bool:
        """Whether `housekeep` has something to do, or may have when everything is counted."""
        return any(count.outdated or count.more or count.after is not None for count in self._counts.values())

    def housekeep(self) -> None:
        """Have some documents upgraded that nobody uses, and forget spaces for which nobody asks. Call it at each housekeeping,
        when `count_on` may be called. Raises CodeMissing or StorageDamaged.
        """
        if not self.stands:
            self._watched.discard(self)
        for space, count in self._current():
            count.unasked = 0 if len(count.standing) else count.unasked + 1
            for name, changes in list(count.followed.items()):
                changes.unasked += 1
                if changes.unasked > FORGOTTEN_AFTER:
                    del count.followed[name]
            if count.after is not None:
                continue
            if not (count.outdated or count.more):
                if count.unasked > FORGOTTEN_AFTER:
                    del self._counts[space.name]
                continue
            self._look_at_changed(space, count)
            for key in list(islice(count.outdated, UPGRADED_AT_ONCE)):
                self._cache.touch((space.name, key))
                count.outdated[key] = count.outdated.pop(key)  # the others are first the next time
            if count.more and not count.outdated:
                self._begin(space)

    def _current(self) -> list[tuple[Space, _Count]]:
        """The spaces that are counted, without those that have other code since."""
        found = []
        for name, count in list(self._counts.items()):
            space = self._metadata.find_space(name)
            if space is not None and space.deployments == count.deployments:
                found.append((space, count))
            else:
                self._drop(name)
        return found

    def _next(self, space: Space, after: str) -> list[tuple[str, bytes]]:
        """The keys and records of the next documents of a space."""
        pairs = self._records.scan_all(self._cache.generation, keys.record_name(DocumentId(space.name, after)), SLICE_BYTES)
        named = [(keys.document_of(name), body) for name, body in pairs]
        return [(document.key, body) for document, body in named if document.space == space.name]
