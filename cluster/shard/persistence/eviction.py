"""Evicts documents from a shard's cache, the least recently used first.

Each pass sorts the documents, in steps. Keeping them sorted would instead cost time in every command.
"""

from __future__ import annotations

import heapq
import math
from array import array
from collections.abc import Callable, Container, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import islice
from operator import itemgetter

from cluster.ids import Name
from cluster.shard.model.document import LiveDocument
from cluster.shard.persistence import slicing
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.slice_budget import BYTES_MAX
from cluster.shard.storage.engine import Batch

GROUPS_SHARE = 1 / 4
"""The part of what a cache keeps that remembered groups may take."""
SORTED_AT_ONCE = 512
WEIGHED_AT_ONCE = 64
"""The number of documents that are measured, or evicted without a write, between checks of the time slice."""


@dataclass(slots=True)
class EvictionPass:
    """The progress of an eviction that spans time slices.

    leaving: the current stack of `candidates`, with the least recently used last.
    """

    candidates: Iterator[list[Name]]
    leaving: list[Name] = field(default_factory=list)


def evict(
    cache: DocumentCache,
    batch: Batch,
    pinned: Container[Name],
    expired: Callable[[], bool],
    kept_bytes: float = 0.0,
    spared: Name | None = None,
    now_ms: float = math.inf,
) -> bool:
    """Evict documents until the node has room, or only `kept_bytes` are left. Return False if time ran out.

    pinned, spared: the watched documents and one other, which are not evicted. Nor are those that a load has reserved.
    """
    budget = cache.budget
    documents = cache.documents
    if cache.listener is not None:
        cache.listener.forget_groups(GROUPS_SHARE * kept_bytes)
    current = cache.eviction or EvictionPass(least_recently_used(documents))
    cache.track_eviction(current)

    while cache.size_bytes > kept_bytes and budget.used_bytes > budget.target_bytes:
        if not current.leaving:
            if (leaving := next(current.candidates, None)) is None:
                break
            current.leaving = leaving
            if expired():
                return False
            continue

        name = current.leaving.pop()
        live = documents.get(name)
        if live is None or name in pinned or name == spared or (live.first_unsaved and not cache.writes_checkpoints):
            continue
        if cache.unready.is_reserved(live, now_ms):
            continue
        while live.first_unsaved and not (slicing.is_memory_short(cache, live) or slicing.prepare(cache, live)):
            if expired():
                current.leaving.append(name)
                return False

        is_slow = bool(live.first_unsaved) or live.weighed_bytes >= BYTES_MAX
        if live.first_unsaved and not cache.save_soon(live, batch):
            continue
        cache.evict(live)
        budget.used_bytes -= live.weighed_bytes
        if current.leaving and (is_slow or len(current.leaving) % WEIGHED_AT_ONCE == 0) and expired():
            return False

    cache.track_eviction(None)
    return True


def evict_ended(cache: DocumentCache, pinned: Container[Name], expired: Callable[[], bool]) -> bool:
    """Evict what remains of ended documents. Return False if time ran out."""
    while cache.ended:
        live = cache.take_ended()
        if live is not None and not (live.alive or live.first_unsaved or live.id in pinned):
            cache.evict(live)
        if len(cache.ended) % WEIGHED_AT_ONCE == 0 and expired():
            return not cache.ended
    return True


def free_moved(cache: DocumentCache, expired: Callable[[], bool]) -> bool:
    """Free the documents that a split has dropped. Return False if time ran out."""
    while cache.moved:
        cache.free_one_moved()
        if expired():
            return not cache.moved
    return True


def least_recently_used(documents: Mapping[Name, LiveDocument]) -> Iterator[list[Name]]:
    """Yield the names in stacks, with the least recently used on top of the first. A step that only sorts yields an empty one.

    `documents` may change between steps. New documents are omitted, and removed ones may be included.
    """
    names = list(documents)
    runs = []
    while names:
        used_ms = {name: live.touched_ms for name in reversed(names[-SORTED_AT_ONCE:]) if (live := documents.get(name))}
        del names[-SORTED_AT_ONCE:]
        runs.append(zip(array("d", sorted(used_ms.values())), sorted(used_ms, key=used_ms.__getitem__), strict=True))
        if names:
            yield []
    merged = heapq.merge(*runs, key=itemgetter(0))
    while oldest := [name for _, name in islice(merged, SORTED_AT_ONCE)]:
        yield oldest[::-1]
