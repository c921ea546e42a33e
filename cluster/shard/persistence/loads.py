"""Loads large documents in time slices, for callers that can wait: clients' commands, reads and apply.

A load only decodes a stored checkpoint, and the document is absent from the cache until it ends. A caller that cannot wait
finishes the load at once.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from cluster.documents.fibers import FIBERS, Fiber, Paused, pausable
from cluster.documents.meter import pause_point
from cluster.documents.runtime import Program
from cluster.errors import StorageDamaged
from cluster.ids import DocumentId, Name, ShardId
from cluster.shard.model.document import LiveDocument
from cluster.shard.persistence.budget import SLICE_BYTES, CacheBudget

if TYPE_CHECKING:
    from cluster.shard.persistence.cache import DocumentCache

RUNNING_MAX: Final = 8
"""The number of loads that a node runs in turn. Further ones wait, and use no memory."""
BUDGET_SHARE: Final = 1 / 4
"""The memory of the running loads as a fraction of the caches' budget, unless there is only one."""
MEMORY_PER_BYTE: Final = 8
"""The typical memory of a state, relative to its checkpoint."""
RESERVED_MS: Final = 1_000.0
"""How long a loaded document is safe from eviction, unless it is used sooner."""


@dataclass(slots=True, eq=False)
class Load:
    """The load of one document, from its request until the cache has the result.

    body: the checkpoint, until the load starts. A load that is queued behind others keeps none, and reads it again.
    fiber: set once the load has paused.
    entry: the documents of the entry at which apply waits for this load, if it does. They are not evicted.
    """

    id: DocumentId
    shard: ShardId
    program: Program
    memory_bytes: int
    body: bytes | None = None
    fiber: Fiber | None = None
    live: LiveDocument | None = None
    entry: Collection[Name] = ()


def is_slow(cache: DocumentCache, body: bytes) -> bool:
    """Whether a checkpoint is loaded in slices."""
    return len(body) > SLICE_BYTES and FIBERS.enabled


def next_load(budget: CacheBudget) -> Load | None:
    """Return the load that gets the node's next slice. None starts while eviction lags, and those that block apply go first."""
    running = [load for load in budget.loads if load.fiber is not None]
    queued = [load for load in budget.loads if load.fiber is None]
    if queued and len(running) < RUNNING_MAX and budget.used_bytes <= budget.overrun_bytes:
        first = next((load for load in queued if load.entry), queued[0])
        if not running or sum(load.memory_bytes for load in (first, *running)) <= BUDGET_SHARE * budget.bytes_max:
            return first
    return next(iter(running), None)


def advance(cache: DocumentCache, load: Load, now_ms: float) -> bool:
    """Give a load a time slice, and return whether it has ended. Raises StorageDamaged."""
    budget = cache.budget
    budget.loads[load] = budget.loads.pop(load)
    try:
        has_ended = _run_slice(cache, load)
    except StorageDamaged:
        cache.unready.drop_load(load.id)
        raise
    if not has_ended:
        return False
    live = cache.get(*load.id)
    live.touched_ms = now_ms + RESERVED_MS
    budget.loaded_bytes = max(budget.loaded_bytes, live.weighed_bytes)
    return True


def _run_slice(cache: DocumentCache, load: Load) -> bool:
    """Start or resume a load, and return whether it has ended."""
    if load.fiber is not None:
        return FIBERS.resume(load.fiber)

    body = load.body or cache.read_checkpoint(load.id)
    load.body = None
    if body is None:
        raise StorageDamaged(f"the checkpoint of {load.id} has disappeared")
    try:
        FIBERS.run(_run, body, load)
    except Paused as paused:
        load.fiber = paused.fiber
    return load.fiber is None


@pausable
def _run(body: bytes, load: Load) -> None:
    load.live = restore(load.id, body, load.program)
    pause_point()  # the last step has freed all decoded values at once


def restore(document: DocumentId, body: bytes, program: Program | None) -> LiveDocument:
    """Build a document from its stored checkpoint. Raises StorageDamaged."""
    try:
        return LiveDocument.load(document, body, program)
    except AssertionError as error:
        raise StorageDamaged(f"the checkpoint of {document} cannot be loaded: {error}") from error
