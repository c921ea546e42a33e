"""Finds and upgrades the idle documents whose exports newer code may change. Queries never wait for this."""

from __future__ import annotations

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
"""The number of outdated documents at which the search for more pauses."""
SHARES: Final = 8
"""The search takes only this part of a slice, because each query that runs meanwhile needs several turns."""
UPGRADED_AT_ONCE: Final = 256
"""The number of documents upgraded per housekeeping round. Rounds are about a second apart."""


class OutdatedDocuments:
    """The documents of one space in one shard that await an upgrade to the deployments of `space`.

    Its methods raise StorageDamaged.
    """

    def __init__(self, space: Space, cache: DocumentCache, unlisted: UnlistedCode, programs: ProgramCache) -> None:
        self._space, self._cache, self._unlisted, self._programs = space, cache, unlisted, programs
        self._store = cache.indexer.store(space.name)
        self._codes = [code for code in self._store.census(cache.interval[1]).codes if code != space.code_hash]
        """The code versions whose documents have yet to be searched."""
        self._unsearched: Iterator[str] | None = None
        self._keys: dict[str, None] = {}
        self.search()

    def __bool__(self) -> bool:
        """Whether there may be any."""
        return bool(self._keys or self._codes or self._unsearched)

    @property
    def is_searching(self) -> bool:
        return self._unsearched is not None and len(self._keys) < OUTDATED_MAX

    def search(self) -> None:
        """Examine the next documents whose code exports differently from the latest."""
        budget = self._cache.begin_slice(SHARES)
        while len(self._keys) < OUTDATED_MAX and (unsearched := self._unsearched or self._next_code()):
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
        space, cache = self._space, self._cache
        self._keys.pop(key, None)
        found = cache.peek_with_stubs(space.name, key) or cache.stored(DocumentId(space.name, key))
        state = decode_record(found) if isinstance(found, bytes) else found
        if state is None or not state.alive or next_code(space, key, state, self._unlisted, self._programs) is None:
            return False
        try:
            if differs := changes_exports(space, key, state.code_hash, self._programs):
                self._keys[key] = None
        except CodeMissing:
            differs, self._keys[key] = False, None
        return differs

    def upgrade(self) -> None:
        """Request the next upgrades. The documents take turns, so one that cannot be upgraded blocks no other."""
        for key in list(islice(self._keys, UPGRADED_AT_ONCE)):
            if self.examine(key):
                self._cache.touch((self._space.name, key))
        self.search()
