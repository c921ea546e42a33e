"""Finds and upgrades the idle documents whose exports newer code may change. Queries never wait for this.

Every replica indexes an upgraded document again, so the leader requests one small batch at a time, and pauses after each.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from itertools import islice
from typing import Final

from cluster.errors import CodeMissing
from cluster.ids import DocumentId
from cluster.shard.apply.upgrades import next_code
from cluster.shard.model.code.deployments import Space
from cluster.shard.model.code.differences import changes_exports
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.code.unlisted_code import UnlistedCode
from cluster.shard.model.document import decode_record
from cluster.shard.persistence.cache import DocumentCache

OUTDATED_MAX: Final = 4096
"""The maximum number of outdated documents that the search keeps in memory."""
SHARES: Final = 8
"""The search takes only this part of a slice, because each query that runs meanwhile needs several turns."""
UPGRADED_AT_ONCE: Final = 256
"""The maximum number of documents upgraded per housekeeping round. Rounds are about a second apart."""
BYTES_PER_WEIGHT: Final = 512
"""A document weighs 1, and 1 more for this much of its exports."""
BATCH_WEIGHT: Final = 16
BATCH_TIMEOUT_MS: Final = 250.0
PAUSE_FACTOR: Final = 6
"""The pause after a batch, as a multiple of its duration. The upgrades thus slow down on a busy cluster."""


class OutdatedDocuments:
    """The documents of one space in one shard that await an upgrade to the deployments of `space`.

    Its methods raise StorageDamaged.
    """

    def __init__(self, space: Space, cache: DocumentCache, unlisted: UnlistedCode, programs: ProgramCache) -> None:
        self._space = space
        self._cache = cache
        self._unlisted = unlisted
        self._programs = programs
        self._store = cache.indexer.store(space.name)
        self._codes = [code for code in self._store.census(cache.interval[1]).codes if code != space.code_hash]
        """The code versions whose documents have yet to be searched."""
        self._unsearched: Iterator[str] | None = None
        self._keys: dict[str, int] = {}
        """The weight of each outdated document."""
        self._sought = 1
        """The number of outdated documents at which the search pauses. It stays just ahead of the upgrades."""
        self._allowance = 0
        self._requested_ms: float | None = None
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

    def note_upgrade(self, now_ms: float) -> None:
        """Start the pause. A batch shares a log entry, so it ends with its first upgrade."""
        if self._requested_ms is not None:
            took_ms = min(now_ms - self._requested_ms, BATCH_TIMEOUT_MS)
            self._requested_ms = None
            self._resumes_ms = now_ms + PAUSE_FACTOR * took_ms

    def upgrade(self, now_ms: float) -> None:
        """Request a batch of upgrades. The documents take turns, so one that cannot be upgraded blocks no other."""
        self._sought = min(len(self._keys) + BATCH_WEIGHT, OUTDATED_MAX)
        self.search()

        self._requested_ms = now_ms
        self._resumes_ms = now_ms + BATCH_TIMEOUT_MS
        room = BATCH_WEIGHT
        if self._unsearched is None:  # otherwise the same documents would be retried until the round ends
            self._allowance = min(self._allowance, len(self._keys))
        for key, weight in list(islice(self._keys.items(), min(self._allowance, BATCH_WEIGHT))):
            if room <= 0:
                break
            self._allowance = self._allowance - 1
            room = room - weight
            if self.examine(key):
                self._cache.touch((self._space.name, key))
