"""Sorts cached documents by their last use, in steps. Keeping them sorted would instead cost time in every command."""

from __future__ import annotations

import heapq
from array import array
from collections.abc import Iterator, Mapping
from itertools import islice
from operator import itemgetter

from cluster.ids import Name
from cluster.shard.model.document import LiveDocument

SORTED_AT_ONCE = 512


def least_recently_used(documents: Mapping[Name, LiveDocument]) -> Iterator[list[Name]]:
    """Yield the names in stacks, with the least recently used on top of the first. A step that only sorts yields an empty one.

    `documents` may change between steps. New documents are omitted, and removed ones may be included.
    """
    names, runs = list(documents), []
    while names:
        used_ms = {name: live.touched_ms for name in reversed(names[-SORTED_AT_ONCE:]) if (live := documents.get(name))}
        del names[-SORTED_AT_ONCE:]
        runs.append(zip(array("d", sorted(used_ms.values())), sorted(used_ms, key=used_ms.__getitem__), strict=True))
        if names:
            yield []
    merged = heapq.merge(*runs, key=itemgetter(0))
    while oldest := [name for _, name in islice(merged, SORTED_AT_ONCE)]:
        yield oldest[::-1]
