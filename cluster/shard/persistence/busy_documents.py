"""Withdraws a document from the cache while its work is paused (`cluster.shard.preemption`), and returns it afterward.

Invariant: a busy document is neither in `documents` nor in `unsaved`, so no pass can save or evict it. Loading it raises
DocumentBusy, `peek` asserts that it is not busy, and `oldest_unsaved` keeps the log that its checkpoint lacks.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.documents.fibers import FIBERS
from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import Name, Principal
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.parked import BusyState
from cluster.shard.persistence import loads
from cluster.shard.scheduling.scheduler import BUSY_MAX

if TYPE_CHECKING:
    from cluster.shard.persistence.cache import DocumentCache


def may_pause(cache: DocumentCache, live: LiveDocument) -> bool:
    """Return whether a document may become busy. Busy documents cannot be evicted, so they get half of the budget."""
    others = cache.reads.scheduler.busy
    if others and 2 * (live.weighed_bytes + sum(each.live.weighed_bytes for each in others)) > cache.budget.bytes_max:
        return False
    return len(others) < BUSY_MAX and live.id not in cache.held


def begin_pause(cache: DocumentCache, busy: BusyState) -> None:
    """Withdraw a document whose run has paused from all use. It still counts toward `size_bytes`."""
    name = busy.id
    assert name not in cache.busy, "no code starts on a busy document"
    busy.hide()
    busy.must_save = name in cache.slicing
    del cache.documents[name]
    cache.unsaved.pop(name, None)
    cache.slicing.pop(name, None)
    cache.busy = {**cache.busy, name: busy}
    cache.reads.block(name)
    cache.reads.scheduler.note_pause(busy)


def end_run(cache: DocumentCache, busy: BusyState) -> None:
    """Return a busy document to the cache. Its run has finished or was cancelled."""
    name = busy.id
    live = busy.live
    assert name in cache.busy, "a run ends only once"
    cache.busy = {other: each for other, each in cache.busy.items() if each is not busy} or NO_ENTRIES
    cache.reads.unblock(name)
    del cache.reads.scheduler.busy[busy]
    cache.reads.scheduler.granted = None  # it may refer to this document, whose memory must be freed with it
    cache.documents = cache.documents or {}
    cache.documents[name] = live
    if live.first_unsaved:
        cache.unsaved = cache.unsaved or {}
        cache.unsaved[name] = live
    for who, source in busy.withdrawn:
        _drop_verdict(live, who, source)
    if cache.listener is not None:
        cache.listener.note_return()


def withdraw_verdict(cache: DocumentCache, name: Name, who: Principal, source: str) -> None:
    """Take a viewer's verdict from a document. A paused run may be using it, so a busy document loses it when that ends."""
    if (busy := cache.busy.get(name)) is not None:
        busy.withdrawn.add((who, source))
    elif (live := cache.peek(*name)) is not None:  # one that is still loading has no verdicts
        _drop_verdict(live, who, source)


def _drop_verdict(live: LiveDocument, who: Principal, source: str) -> None:
    if live.instance is not None and live.instance.remote_policies is not None:
        live.instance.remote_policies.set_verdict(who, source, None)


def save_after_runs(cache: DocumentCache, through: int) -> None:
    """Have the busy documents checkpointed when their runs end, if their checkpoints lack entries up to `through`."""
    for busy in cache.busy.values():
        busy.must_save |= cache.writes_checkpoints and busy.first_unsaved <= through


def cancel_runs(cache: DocumentCache) -> None:
    """End the paused runs and loads, and drop their documents. The cache must not be used again unless it is discarded."""
    for name in list(cache.loads):
        loads.drop(cache, name)
    for busy in cache.busy.values():
        busy.reveal()
        FIBERS.cancel(busy.fiber)
        end_run(cache, busy)
        del cache.documents[busy.id]
        cache.unsaved.pop(busy.id, None)
