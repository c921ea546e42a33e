"""Finds and upgrades the idle documents whose exports newer code may change. Queries never wait for this.

Every replica indexes an upgraded document again, so the leader requests one small batch at a time. While the node has
clients, it pauses after each. The shards of a node also share one pace (`cluster.shard.scheduling.upgrade_pace`).

Invariant: a batch is requested only when no upgrade of the last one is queued or in flight, so no backlog forms before clients.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final, NamedTuple

from cluster.errors import CodeMissing
from cluster.ids import DocumentId, Name
from cluster.shard.apply.upgrades import next_code
from cluster.shard.model.code.deployments import Space
from cluster.shard.model.code.differences import changes_exports
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.code.unlisted_code import UnlistedCode
from cluster.shard.model.document import decode_record
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.scheduling.scheduler import Scheduler
from cluster.shard.scheduling.upgrade_pace import BATCH_MS, batch_scale, batch_size, turn_ms

OUTDATED_MAX: Final = 4096
"""The maximum number of outdated documents that the search keeps in memory."""
SHARES: Final = 8
"""The search takes only this part of a slice, because each query that runs meanwhile needs several turns."""
UPGRADED_AT_ONCE: Final = 4096
"""The maximum number of documents upgraded per housekeeping round. Rounds are about a second apart."""
BYTES_PER_WEIGHT: Final = 512
"""A document weighs 1, and 1 more for this much of its exports."""
BATCH_WEIGHT: Final = 16
BATCH_TIMEOUT_MS: Final = 250.0
"""The interval at which an unfinished batch is checked. It may have documents whose upgrade has failed or cannot start."""


class UpgradeProgress(NamedTuple):
    """How many of a space's documents in one shard need no upgrade for its queries.

    remaining_ms: the expected time until all are upgraded, or None if none has been yet.
    """

    done: int
    total: int
    remaining_ms: float | None


class OutdatedDocuments:
    """The documents of one space in one shard that await an upgrade to the deployments of `space`.

    Its methods raise StorageDamaged.

    is_upgrading: returns whether a document has an upgrade that is queued or in flight.
    """

    def __init__(
        self,
        space: Space,
        cache: DocumentCache,
        unlisted: UnlistedCode,
        programs: ProgramCache,
        scheduler: Scheduler,
        is_upgrading: Callable[[Name], bool],
    ) -> None:
        self._space = space
        self._cache = cache
        self._unlisted = unlisted
        self._programs = programs
        self._scheduler = scheduler
        self._is_upgrading = is_upgrading
        self._store = cache.indexer.store(space.name)
        self._began_ms = scheduler.clock()
        self._census = self._store.census(cache.interval[1]).codes
        """The number of documents that ran each code version at `_began_ms`."""
        self._current = {space.code_hash}
        """The code versions that are known to export what the latest does."""
        self._codes = [code for code in self._census if code != space.code_hash]
        """The code versions whose documents have yet to be searched."""
        self._unsearched: Iterator[str] | None = None
        self._keys: dict[str, int] = {}
        """The weight of each outdated document."""
        self._sought = 1
        """The number of outdated documents at which the search pauses. It stays just ahead of the upgrades."""
        self._allowance = 0
        self._batch: list[str] = []
        """The requested documents that are not known to be upgraded."""
        self._booked_ms = 0.0
        """The length of the next batch's turn in the node's pace."""
        self._requested_ms = 0.0
        self._resumes_ms = 0.0
        self.search()

    def __bool__(self) -> bool:
        """Whether there may be any."""
        return bool(self._keys or self._codes or self._unsearched)

    def __contains__(self, key: str) -> bool:
        """Whether the search has found this document."""
        return key in self._keys

    @property
    def is_searching(self) -> bool:
        return self._unsearched is not None and len(self._keys) < self._sought

    @property
    def deadline_ms(self) -> float:
        """When to call `upgrade`."""
        return self._resumes_ms if self._allowance else math.inf

    def search(self) -> None:
        """Examine the next documents whose code exports differently from the latest."""
        budget = self._cache.begin_slice(SHARES)
        while len(self._keys) < self._sought:
            unsearched = self._unsearched or self._next_code()
            if not unsearched:
                return
            self._unsearched = unsearched
            if not budget.take_row():
                return
            if (key := next(unsearched, None)) is None:
                self._unsearched = None
            else:
                self.examine(key)

    def _next_code(self) -> Iterator[str] | None:
        for code_hash in list(self._codes):
            try:
                differs = changes_exports(self._space, None, code_hash, self._programs)
            except CodeMissing:
                continue  # `upgrade` asks again
            self._codes.remove(code_hash)
            if differs:
                return self._store.running(code_hash)
            self._current.add(code_hash)
        return None

    def examine(self, key: str) -> bool:
        """Record whether a document is outdated, and return whether it can be upgraded now."""
        space = self._space
        cache = self._cache
        self._keys.pop(key, None)
        found = cache.peek_with_stubs(space.name, key) or cache.read_checkpoint(DocumentId(space.name, key))
        state = decode_record(found) if isinstance(found, bytes) else found
        if state is None or not state.alive or next_code(space, key, state, self._unlisted, self._programs) is None:
            return False
        try:
            if differs := changes_exports(space, key, state.code_hash, self._programs):
                self._keys[key] = 1 + len(state.shown or b"") // BYTES_PER_WEIGHT
        except CodeMissing:
            differs = False
            self._keys[key] = 1
        return differs

    def begin_round(self) -> None:
        self._allowance = UPGRADED_AT_ONCE

    def note_upgrade(self, key: str, now_ms: float) -> None:
        """Record that a document has newer code. The last one of a batch starts the pause.

        The pause is as long as the batch took. That includes its waits behind clients, so the pace follows the spare time.
        """
        if key not in self._batch:
            return
        self._batch.remove(key)
        if self._batch:
            return
        self._end_batch()
        self._resumes_ms = now_ms
        if self._scheduler.has_clients(now_ms):
            self._resumes_ms += min(now_ms - self._requested_ms, BATCH_TIMEOUT_MS)

    def _end_batch(self) -> None:
        self._batch = []
        self._scheduler.stop_measuring(self._space.name)

    def upgrade(self, now_ms: float) -> None:
        """Request a batch of upgrades, unless the last one is unfinished or other shards have their turns first."""
        self._resumes_ms = now_ms + BATCH_TIMEOUT_MS
        if any(self._is_upgrading((self._space.name, key)) for key in self._batch):
            return
        if self._batch:
            self._end_batch()

        each_ms = self._scheduler.upgrade_ms(self._space.name)
        has_clients = self._scheduler.has_clients(now_ms)
        scale = batch_scale(has_clients=has_clients)
        size = int(min(scale * BATCH_WEIGHT, batch_size(each_ms, scale)))
        self._sought = min(len(self._keys) + size, OUTDATED_MAX)
        self.search()
        if self._unsearched is None:  # otherwise the same documents would be retried until the round ends
            self._allowance = min(self._allowance, len(self._keys))

        count = min(len(self._keys), self._allowance, size)
        work_ms = count * (BATCH_MS if each_ms is None else each_ms)
        needed_ms = turn_ms(work_ms, has_clients=has_clients)
        if needed_ms > 2 * self._booked_ms:  # it has no turn, or one from before the cost was known or the clients came
            self._booked_ms = needed_ms
            starts_ms = self._scheduler.upgrade_pace.book(now_ms, needed_ms)
            if starts_ms > now_ms:
                self._resumes_ms = starts_ms
                return
        self._booked_ms = 0.0
        self._request(count, scale * BATCH_WEIGHT, now_ms)

    def _request(self, count: int, room: int, now_ms: float) -> None:
        """Request up to `count` upgrades, of about this weight. The documents take turns, so a stuck one blocks no other."""
        self._requested_ms = now_ms
        for key, weight in list(islice(self._keys.items(), count)):
            if room <= 0:
                break
            self._allowance = self._allowance - 1
            room = room - weight
            if self.examine(key):
                self._batch.append(key)
                self._cache.touch((self._space.name, key))
        if self._batch:
            self._scheduler.start_measuring(self._space.name)

    def progress(self) -> UpgradeProgress:
        """Return the progress. It reads one total per code version, and no document.

        Documents that keep their code, such as frozen ones, count as outdated until the search has ended.
        """
        if not self:
            return UpgradeProgress(self._census.total(), self._census.total(), 0.0)

        were_outdated = self._count_outdated(self._census)
        census = self._store.census(self._cache.interval[1]).codes
        outdated = self._count_outdated(census)
        remaining_ms = None
        if outdated < were_outdated:
            remaining_ms = outdated * (self._scheduler.clock() - self._began_ms) / (were_outdated - outdated)
        return UpgradeProgress(census.total() - outdated, census.total(), remaining_ms)

    def _count_outdated(self, census: Counter[bytes]) -> int:
        return sum(documents for code, documents in census.items() if code not in self._current)
