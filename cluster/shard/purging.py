"""The incremental jobs that purge a shard's documents and reclaim their disk space. `cluster.node.core.retention.purger` runs
them.

A job derives its work from the stored shard and the cluster metadata, so it can be abandoned at any step and started again.
Each step must run before the turn writes anything, so that the store includes every saved document.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec.structs import replace

from cluster.errors import StorageDamaged
from cluster.ids import DocumentId, LogIndex
from cluster.shard.apply import purges
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.deduplication import DedupEntry
from cluster.shard.model.document import DocumentCheckpoint, decode_record
from cluster.shard.model.entries import ENTRY_BYTES_MAX, SPLIT_MARK, decode_entry
from cluster.shard.model.metadata_cache import space_deleted
from cluster.shard.model.purge_summary import PurgeBounds, merge_floors
from cluster.shard.model.usage import ACCOUNTS
from cluster.shard.persistence import slicing
from cluster.shard.persistence.purged_history import drop_purged
from cluster.shard.proposals.outbox_relay import OutboxRelay
from cluster.shard.replica import ShardReplica
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family

AT_ONCE: Final = 128
"""The number of documents per step, which takes a few milliseconds."""

BYTES_AT_ONCE: Final = 128 * 1024

QUERIES_AT_ONCE: Final = 64
"""The number of senders that a job asks at a time. Its queries count toward the limit of the shard's deliveries."""

PAUSE_MS: Final = 5.0
"""The pause between steps, which leaves time for other documents."""

RETRY_MS: Final = 250.0

TRUNCATIONS_MAX: Final = 240
"""The attempts to truncate a log that a follower or the archive still needs. After that, daily retention takes over."""

Job = Iterator[float]
"""Performs one step per iteration, and yields the pause before the next in milliseconds. May raise StorageDamaged."""

Scrub = Callable[[Family, bytes, bytes], None]
"""Requests a background compaction of a key range whose deletions have been written."""


def holds_documents(replica: ShardReplica, space: str) -> bool:
    """Whether a replica stores any checkpoint of a space. Raises StorageDamaged."""
    return any(replica.cache.records.scan(replica.cache.generation, space, "", None, 1))


class Proposer:
    """The jobs with which a leader proposes purges. They end with its term.

    stamp: returns the leader's estimate of the wall clock (`Clocks.stamp`).
    """

    def __init__(self, replica: ShardReplica, turn: ReadyBuilder, clock: Callable[[], float], stamp: Callable[[], int]) -> None:
        self._replica = replica
        self._turn = turn
        self._clock = clock
        self._stamp = stamp
        self._term = replica.request_tracker.led_term

    def purge_spaces(self, deleted: frozenset[str]) -> Job:
        """End the watches of deleted spaces, and purge their documents and accounts."""
        replica = self._replica
        for name in [name for name in replica.fanout.guarding if name[0] in deleted]:
            replica.fanout.end_document(DocumentId(*name), space_deleted(name[0]), self._turn)
        yield from self._await_applied()  # earlier entries may create documents, but later ones cannot

        after = b""
        while self._leads and (first := replica.stored.read(replica.cache.generation, after, 1)):
            if deleted is not replica.services.metadata.deleted:
                return  # a recovery may have brought a space back
            space = keys.document_of(first[0][0]).space
            if space not in deleted and space != ACCOUNTS:
                after = keys.after_prefix(keys.checkpoint_name(DocumentId(space, "")))
                yield 0.0
                continue

            page = replica.stored.read(replica.cache.generation, after, BYTES_AT_ONCE)[:AT_ONCE]
            stored = {keys.document_of(name): body for name, body in page}
            doomed = [each for each in stored if (each.key if each.space == ACCOUNTS else each.space) in deleted]
            if self._propose({each: decode_record(stored[each]) for each in doomed}):
                after = page[-1][0]
                yield from self._await_applied()
            else:
                yield RETRY_MS

    def purge_erased(self, before_ms: int) -> Job:
        """Purge the tombstones of the documents that were erased by this time. Those in use are left for the next job.

        Those of retired keys stay if their markers could displace others, whose keys would then count as unused.
        """
        return self._purge_tombstones(self._replica.cache.records.list_erased, before_ms)

    def purge_ended(self, time_ms: float, kept_ms_min: float) -> Job:
        """Purge the tombstones of documents that deleted themselves or expired, once their history's retention has passed.

        Those of retired keys stay, because a purged key counts as unused.
        """
        cache = self._replica.cache
        metadata = self._replica.services.metadata
        space = ""
        while self._leads and (space := cache.records.next_ended_space(cache.generation, space)):
            before_ms = time_ms - max(kept_ms_min, metadata.settings.kept_ms(space))
            if before_ms > 0 and space not in metadata.retiring:
                yield from self._purge_tombstones(partial(cache.records.list_ended, space), int(before_ms))
            yield 0.0

    def _purge_tombstones(self, index: Callable[[int, bytes, int, int], list[bytes]], before_ms: int) -> Job:
        cache = self._replica.cache
        after = b""
        while self._leads and (names := index(cache.generation, after, before_ms, AT_ONCE)):
            doomed, after = self._read_tombstones(names)
            if messages := [each for record in doomed.values() for each in record.heard]:
                # A sender that still awaits its result would take the message for undelivered once the tombstone is gone.
                complete = yield from self._find_complete(messages)
                if not self._leads:
                    return
                current, after = self._read_tombstones(names)
                doomed = {document: record for document, record in current.items() if complete.issuperset(record.heard)}
            if not self._propose(doomed):
                return
            yield from self._await_applied()

    def _read_tombstones(self, names: list[bytes]) -> tuple[dict[DocumentId, DocumentCheckpoint], bytes]:
        """Return the unused tombstones among the first of these index rows, and the last row that was examined."""
        cache = self._replica.cache
        in_flight = self._in_flight()
        retiring = self._replica.services.metadata.retiring
        doomed: dict[DocumentId, DocumentCheckpoint] = {}
        size = 0
        for name in names:
            (since_ms, document) = keys.due_of(name)
            if document in in_flight or cache.unready.is_occupied(document):
                continue
            if document.space in retiring and cache.purged.room_for(document.space) <= len(in_flight) + len(doomed):
                continue
            body = cache.record(document)
            if body is None:
                continue
            record = decode_record(body)
            if since_ms in (record.erased_ms, record.ended_ms) and not record.parting:
                doomed[document] = record
            size += len(body)
            if size >= BYTES_AT_ONCE:
                return doomed, name
        return doomed, names[-1]

    def _find_complete(self, messages: list[DedupEntry]) -> Generator[float, None, set[DedupEntry]]:
        """Return the messages whose senders confirm that they have logged the result."""
        tasks = self._replica.leader_tasks
        relay = tasks.get(OutboxRelay)
        answers: list[tuple[DedupEntry, bool]] = []
        for first in range(0, len(messages), QUERIES_AT_ONCE):
            asked = messages[first : first + QUERIES_AT_ONCE]
            for message in asked:
                relay.ask_if_complete(message, answers)
            while len(answers) < first + len(asked):
                yield PAUSE_MS
                if tasks.find(OutboxRelay) is not relay:  # its queries have ended with it
                    return set()
        return {message for message, is_complete in answers if is_complete}

    @property
    def _leads(self) -> bool:
        return self._replica.leads and self._replica.request_tracker.led_term == self._term

    def _await_applied(self) -> Job:
        last = self._replica.raft.last_index
        yield PAUSE_MS
        while self._leads and self._replica.settled < last:
            yield PAUSE_MS

    def _in_flight(self) -> set[tuple[str, str]]:
        """Return the documents of unapplied entries. One of those may recreate a document, which a purge would then destroy."""
        raft = self._replica.raft
        index = self._replica.applied
        names: set[tuple[str, str]] = set()
        while index < raft.last_index:
            for run in raft.entries(LogIndex(index + 1), raft.last_index, ENTRY_BYTES_MAX):
                entries = [decode_entry(payload) for payload in run.payloads if payload and payload[0] != SPLIT_MARK]
                names.update((each.space, each.key) for entry in entries for each in entry.commands)
                index = run.last_index
        return names

    def _propose(self, records: dict[DocumentId, DocumentCheckpoint]) -> bool:
        """Propose to purge these documents. Return False if that is not possible now."""
        replica = self._replica
        cache = self._replica.cache
        if not records:
            return True
        if (
            cache.unready.has_lagging
            or replica.compactor.retention.sending
            or any(each in cache.unready.held for each in records)
        ):
            return False
        floors: dict[str, PurgeBounds] = {}
        for (space, _), record in records.items():
            floors = merge_floors(
                floors, {space: purges.floor_of(record, cache.lineage, deleted=space in replica.services.metadata.deleted)}
            )
        replica.proposer.batcher.proposed_floors = merge_floors(replica.proposer.batcher.proposed_floors, floors)
        self._advance_time()
        commands = [purges.command(each, is_erased=bool(record.erased_ms and record.epoch)) for each, record in records.items()]
        return replica.proposer.propose_now(commands, self._clock(), self._turn) is not None

    def _advance_time(self) -> None:
        """Give the next entry the current time. With that of the previous entry, a restore to a time in between would purge."""
        self._replica.proposer.clock.keep(self._clock(), self._stamp())


class Sweeper:
    """The jobs with which any replica removes what purges have left on its disk."""

    def __init__(self, replica: ShardReplica, turn: ReadyBuilder, clock: Callable[[], float], scrub: Scrub) -> None:
        self._replica = replica
        self._turn = turn
        self._clock = clock
        self._scrub = scrub
        self._generation = replica.cache.generation

    def sweep(self, on_freed: Callable[[], None]) -> Job:
        """Delete the histories of purged documents. `on_freed` is called when a deleted space has left the replica."""
        stored = self._replica.stored
        cache = self._replica.cache
        while True:
            before = (stored.history_arrivals, cache.purged.through)
            yield from self._sweep_spaces(on_freed)
            # Purges start no sweep while this one runs, and the replica may be idle afterwards.
            if self._is_overtaken or before == (stored.history_arrivals, cache.purged.through):
                return
            yield PAUSE_MS

    def _sweep_spaces(self, on_freed: Callable[[], None]) -> Job:
        replica = self._replica
        cache = self._replica.cache
        arrivals = replica.stored.history_arrivals

        for space in cache.purged.unswept:
            through = cache.purged.through
            if not cache.floor(space).deleted or self._is_in_use(space):
                yield from self._sweep_documents(space)
            elif holds_documents(replica, space):
                continue  # more purges will follow
            elif self._next_history(DocumentId(space, "")) is not None:
                yield from self._free(space)
                on_freed()

            if self._is_overtaken or arrivals != replica.stored.history_arrivals:  # rows may have arrived behind the sweep
                return
            if cache.purged.through == through or not cache.floor(space).deleted:  # otherwise more history may be left
                unswept = tuple(each for each in cache.purged.unswept if each != space)
                cache.note_purged(replace(cache.purged, unswept=unswept), self._turn.batch)
            yield PAUSE_MS

    def truncate_log(self) -> Job:
        """Truncate and compact the applied part of the log."""
        replica = self._replica
        through = self._replica.applied
        for _ in range(TRUNCATIONS_MAX):
            if replica.health.may_apply and replica.save_some(through, self._turn):
                replica.compactor.compact(self._clock(), self._turn, through)
            yield RETRY_MS
            while slicing.holds_log(replica.cache, through):
                yield RETRY_MS  # waiting for large checkpoints uses up no attempt
            if replica.log.snapshot.index >= through:
                break
        self._scrub(Family.LOG, keys.log_entry(replica.id, 0), keys.log_entry(replica.id, through + 1))

    def drop_replayed(self) -> Job:
        """Truncate the log that a restore has written, and compact the shard. Both may have data that the replay has erased."""
        yield from self.truncate_log()
        for family, prefix in keys.shard_prefixes(self._replica.id):
            self._scrub(family, prefix, keys.after_prefix(prefix))

    @property
    def _is_overtaken(self) -> bool:
        """Whether more history is arriving, after which the sweep must start over."""
        return self._replica.cache.generation != self._generation or self._replica.stored.expects_history

    def _is_in_use(self, space: str) -> bool:
        """Whether a recovery may have lost a space's deletion, so that this shard or its child still needs some histories."""
        replica = self._replica
        is_deployed = replica.services.metadata.find_space(space) is not None
        return is_deployed and (replica.stored.leaving is not None or holds_documents(replica, space))

    def _next_history(self, after: DocumentId) -> DocumentId | None:
        found = self._replica.stored.history.next_document(after)
        return found if found is not None and found.space == after.space else None

    def _sweep_documents(self, space: str) -> Job:
        after = DocumentId(space, "")
        while not self._is_overtaken and (document := self._next_history(after)) is not None:
            with suppress(StorageDamaged):  # a later read of that document reports the corruption
                drop_purged(self._replica.cache, self._replica.stored.history, document, self._turn.batch)
            after = document
            yield 0.0

    def _free(self, space: str) -> Job:
        shard = self._replica.id
        self._replica.stored.history.delete_space(self._turn.batch, space)
        self._replica.cache.indexer.drop(self._turn.batch, space)
        yield PAUSE_MS

        generation = keys.checkpoints_prefix(shard, self._generation)
        prefixes = {
            Family.RECORDS: keys.checkpoint(generation, DocumentId(space, "")),
            Family.HISTORY: keys.history_space(shard, space),
            Family.WAITS: generation,
        }
        for family, prefix in prefixes.items():
            self._scrub(family, prefix, keys.after_prefix(prefix))
        if self._generation:  # the replica may have skipped the purges through a snapshot
            for family in (Family.RECORDS, Family.WAITS):
                self._scrub(family, keys.checkpoints_prefix(shard, 0), generation)
