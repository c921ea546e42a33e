"""Applies to a restore the removals and erasures of the clusters that have continued the archived one.

A restored cluster has its own archive, so a time before its restore exists only in the earlier one. A *successor* was restored
from a cluster, and went into service after that cluster's last command. Any other restored cluster is a *copy*, such as a test
system, whose erasures must not reach the original.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from cluster.errors import ClusterError
from cluster.ids import SYSTEM_SHARD
from cluster.node.restore.catalog.catalog import Archive, Catalog, read_catalog, sound
from cluster.node.restore.catalog.fallback import exclude_damaged
from cluster.node.restore.catalog.source import Base, RestoreSource, SourceMissing
from cluster.node.restore.planning.later_metadata import BEGINNING, metadata_after
from cluster.node.restore.planning.metadata import replay_metadata
from cluster.node.restore.restore import Plan
from cluster.shard.archive.bases import decode_end
from cluster.shard.archive.erasure_markers import decode_erased, parse_erased_name
from cluster.shard.archive.names import BASES, ERASED, parse_base_name
from cluster.shard.map.recoveries import Recovery, restored_from


class Relatives(NamedTuple):
    """The other clusters in a store that matter to a restore, by ID.

    unreadable: the clusters whose origin is unknown, each with the cause.
    """

    successors: list[str]
    copies: list[str]
    unreadable: dict[str, str]


def with_successors(plan: Plan, cluster: str, others: Sequence[Archive]) -> tuple[Plan, Relatives]:
    """Return the plan of a cluster's restore with what its successors have removed. Raises ArchiveDamaged or Unavailable."""
    relatives = Relatives([], [], {})
    restores: dict[Archive, Recovery] = {}
    for archive in others:
        try:
            if (record := _find_restore(archive)) is not None:
                restores[archive] = record
        except ClusterError as error:  # an unrelated cluster may have another key, or be closed to these credentials
            relatives.unreadable[archive.cluster] = error.message

    ends_ms = {cluster: _end_ms(plan.unplanned)}
    for archive, record in sorted(restores.items(), key=lambda each: each[1].at_ms):
        if (parent_ended_ms := ends_ms.get(restored_from(record))) is None:
            continue
        catalog = read_catalog(archive, whole=True)
        bases = [base for timeline in catalog.timelines.of(SYSTEM_SHARD).values() for base in timeline.usable_bases]
        history = metadata_after(archive, exclude_damaged(archive, catalog, bases), BEGINNING)
        releases_ms = [each.held_alarms.until_ms for each in history if each.held_alarms.per_second]
        if parent_ended_ms > max([record.at_ms, *releases_ms]):
            relatives.copies.append(archive.cluster)
            continue

        relatives.successors.append(archive.cluster)
        ends_ms[archive.cluster] = _end_ms(catalog)
        erased = {**plan.erased_by_successors, archive.cluster: _read_erasures(archive, record)}
        plan = dataclasses.replace(plan, removals=plan.removals.after(history), erased_by_successors=erased)
    return plan, relatives


def _find_restore(archive: Archive) -> Recovery | None:
    """Return the record of the restore that began a cluster, or None if it has none. One base of the system shard suffices."""
    names = [(name, parse_base_name(name)) for name in archive.names(f"{BASES}{SYSTEM_SHARD:05d}")]
    base = max((base for name, base in names if base is not None and name == base.end), default=None)
    if base is None:
        return None
    end = archive.read(base.end, lambda _, body: decode_end(body, archive.cluster, base))
    try:
        system = replay_metadata(archive, RestoreSource(Base(base, end), [], end.lineage, end.through))
    except SourceMissing:  # the base precedes the shard map, which a restored cluster has from the start
        return None
    return next(filter(restored_from, reversed(system.metadata.recoveries)), None)


def _end_ms(catalog: Catalog) -> int:
    """Return the time of the newest archived command, whatever the target of the restore."""
    return max([each.newest_ms for each in catalog.timelines.values()], default=0)


def _read_erasures(archive: Archive, restore: Recovery) -> frozenset[bytes]:
    """Return the hashes of the documents that a cluster has erased, except by the entries that its restore copied."""
    copied = {row.shard: row.last_index for row in restore.shards}
    markers = [(name, parse_erased_name(name)) for name in archive.names(ERASED)]
    own = [name for name, marker in markers if marker is not None and marker.entry > copied.get(marker.shard, 0)]
    return frozenset(hashed for _, hashed in sound(archive.each(own, partial(decode_erased, cluster=archive.cluster))))
