"""The final check of a recovery plan, which is independent of how the planner chose the sources.

Invariant: every archived history in a planned range is the range's source, is superseded by a source that is at least as new,
or is named in a warning. The same holds for every stored copy that overlaps the range, whatever its shard. The warning then
makes its node one of `ShardRecovery.forfeited`.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, ShardId
from cluster.shard.recovery.plan import Origin, ShardRecovery
from cluster.shard.recovery.sources import Sources, forfeiting, forfeiting_history, skips_terms, warned_of_corrupt_log
from cluster.shard.recovery.surveys import Continuations, StoredCopy, recency_at


class _Copy(NamedTuple):
    """One copy of a shard's log. A recovery plan either uses the copy, supersedes it, or warns the operator about it.

    node: the node that has the copy, or None for the archive.
    """

    timeline: int
    last: LogIndex
    shard: ShardId
    start: int
    node: NodeId | None


def name_omissions(sources: Sources, orders: Sequence[ShardRecovery]) -> tuple[ShardRecovery, ...]:
    """Return `orders`, each with a warning for every copy that has newer entries for its range than the order keeps."""
    by_id = {each.shard: each for each in orders}
    ranged = sorted([each for each in orders if each.end], key=lambda each: each.start)
    starts = [each.start for each in ranged]
    # A node that is already named for one copy may have another.
    continuations = Continuations([replace(each.continuation, forfeited=()) for each in orders])
    for stored in sources.copies:
        for each in continuations.losing(stored):
            if stored.exceeds(each):
                by_id[each.shard] = forfeiting(by_id[each.shard], stored.node, stored.replica)
            else:
                by_id[each.shard] = forfeiting_history(by_id[each.shard], stored.node)
        for each in continuations.replacing(stored):
            by_id[each.shard] = _naming_later_entries(by_id[each.shard], stored)
            by_id[each.shard] = _naming_replaced_entries(by_id[each.shard], stored)
    for stored in sources.doubted:
        for each in continuations.replacing(stored):
            by_id[each.shard] = _naming_unceded_entries(by_id[each.shard], stored)
    seen = set()
    for copy in sorted(_copies(sources), key=lambda each: (each.timeline, each.last), reverse=True):
        order = by_id.get(copy.shard)
        if copy.shard != SYSTEM_SHARD and (index := bisect_right(starts, copy.start)) and copy.start < ranged[index - 1].end:
            order = by_id[ranged[index - 1].shard]
        if order is not None and (copy.shard, copy.node) not in seen and _is_omitted(sources, copy, order):
            seen.add((copy.shard, copy.node))
            by_id[order.shard] = _add_warning(order, copy)
    return tuple([_warned_of_history_gap(_warned_of_ancestors(sources, each)) for each in by_id.values()])


def _warned_of_ancestors(sources: Sources, order: ShardRecovery) -> ShardRecovery:
    """Return `order` with a warning if its source is an ancestor's copy, and an ancestor's archived log has more of the range.

    Such a history starts at a lower hash, so the check of the range at its first hash does not cover this one.
    """
    if order.log_start == order.start or order.origin is Origin.NOTHING:
        return order

    at = order.start
    kept = recency_at(at, order.log_start, order.log_extent, order.all_splits)
    ends = [
        (recency_at(at, each.start, each.extent, each.splits), each.shard)
        for histories in sources.archived.values()
        for each in histories
        if each.start < at and (at < each.end or any(split.at <= at for split in each.splits))
    ]

    newest, shard = max(ends, default=(kept, order.shard))
    if newest <= kept:
        return order
    return order.with_warning(
        f"the archive has entries of shard {shard} up to {newest[2]} that may be in this range: they are lost"
    )


def _warned_of_history_gap(order: ShardRecovery) -> ShardRecovery:
    """Return `order` with a warning if its source is missing command history.

    Surveys show neither the rows that a node has within its own gap, nor the erasures within the source's gap.
    """
    after, last = order.history_gap
    if after >= last:
        return order
    return order.with_warning(
        f"the source on {order.source} has not received all command history of entries {after + 1} to {last}: it may be lost "
        "even if another survivor has it, and any erasures among those entries must be repeated unless the archive has them"
    )


def _naming_later_entries(order: ShardRecovery, copy: StoredCopy) -> ShardRecovery:
    """Return `order` with a warning if a copy of its log has later entries that a comparison of extents does not show.

    The source's extent may stem from a single checkpoint, and the copy's extent omits whatever follows a corrupt entry.
    """
    replica = copy.replica
    log = order.log_extent
    is_split_off = any(each.at <= order.start and each.index <= log.index for each in (*order.splits, *replica.splits))
    if copy.start != order.log_start or replica.loaded or is_split_off:
        return order
    # If the copy has seen a later recovery, its unusable entries may be in a timeline that the source does not have.
    supplied = 0 if skips_terms(replica.last_term, replica.term) else log.index
    if replica.timeline == log.timeline and replica.damaged_through > supplied:
        order = warned_of_corrupt_log(order, copy.node, replica)
    is_source = copy.node == order.source and replica.newness == (order.from_timeline, order.last_term, order.last_index)
    if log != order.extent and not is_source and copy.exceeds(replace(order.continuation, extent=log)):
        order = forfeiting(order, copy.node, replica)
    return order


def _naming_unceded_entries(order: ShardRecovery, copy: StoredCopy) -> ShardRecovery:
    """Return `order` with warnings for what a copy has of its range if the cession that the planner presumes does not exist."""
    if copy.replica.damaged_through and copy.start < order.start:
        order = warned_of_corrupt_log(order, copy.node, copy.replica)
    if copy.exceeds(replace(order.continuation, splits=())):  # as in the node's own check
        order = forfeiting(order, copy.node, copy.replica)
    return order


def _naming_replaced_entries(order: ShardRecovery, copy: StoredCopy) -> ShardRecovery:
    """Return `order` with a warning if a later leader may have replaced its unconfirmed entries with those of a copy.

    A comparison of extents misses this if the copy's log has forked since the range left it, which hides the range's last term.
    """
    replica = copy.replica
    timeline, _, index = recency_at(max(copy.start, order.start), copy.start, replica.extent, replica.splits)
    has_forked = copy.start == order.log_start and timeline == order.from_timeline < replica.timeline
    if has_forked and order.archived is None and order.commit_index < index:
        return forfeiting(order, copy.node, replica)
    return order


def _copies(sources: Sources) -> Iterator[_Copy]:
    for histories in sources.archived.values():
        yield from [_Copy(each.timeline, each.last_index, each.shard, each.start, None) for each in histories]
    for shard in sources.held:
        for node, replica in sources.replicas(shard).items():
            yield _Copy(replica.timeline, replica.last_index, shard, sources.starts.get(shard, 0), node)


def _is_omitted(sources: Sources, copy: _Copy, order: ShardRecovery) -> bool:
    # A recovered parent is in a later timeline than its child, but has nothing newer of a range that it has yet to cede.
    is_ceded = any(order.log_start < each.at <= copy.start for each in order.splits)
    if copy.node is None and is_ceded and copy.timeline < order.from_timeline:
        return True
    if copy.shard != order.shard:
        return order.origin is Origin.NOTHING or (copy.timeline, copy.start, copy.last) > order.recency
    if (copy.timeline, copy.last) <= order.kept:
        return False
    if order.origin is not Origin.SURVIVOR:
        return True
    source = sources.replicas(order.shard)[order.source]
    if copy.node is None:  # a halted source keeps more entries than it is sure to apply, and already has a warning for those
        return (copy.timeline, copy.last) > (source.timeline, source.last_index)
    # The extra entries in a longer log from an earlier term were never committed.
    newest = source.newness if order.archived is None else max(source.newness, order.archived.newness)
    return sources.replicas(copy.shard)[copy.node].newness > newest


def _add_warning(order: ShardRecovery, copy: _Copy) -> ShardRecovery:
    holder = copy.node or "the archive"
    if copy.node in order.forfeited:
        return order
    if copy.shard != order.shard:
        caution = f"{holder} has entries of shard {copy.shard} in this range, up to {copy.last}: they are lost"
        return order.with_warning(caution) if copy.node else order.abandoning(copy.shard, caution)
    has = f"{holder} has entries up to {copy.last}"
    return order if f"{has}," in order.caution else order.with_warning(f"{has}, but they cannot be used")
