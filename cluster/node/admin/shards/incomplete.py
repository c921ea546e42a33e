"""Reports the shards of which this node is a voter but does not have a complete copy.

The report is computed from memory when it is requested, so it causes no work in idle shards. It reads the disk only while
large files may be missing, or an index is being built.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from cluster.errors import StorageDamaged
from cluster.ids import NodeId, ShardId
from cluster.node.admin.context import Row, in_pieces, progress_row
from cluster.node.core import housekeeping
from cluster.node.core.node_core import NodeCore
from cluster.node.core.snapshot.missing import missing_from
from cluster.shard.files.state import Files
from cluster.shard.indexes.indexer import Indexer
from cluster.shard.placement.tolerance import Voters
from cluster.shard.replica import ShardReplica

FILES_LOOKED_UP_MAX: Final = 16
"""If more files are missing, every shard that references any file counts as incomplete, to bound the number of reads."""


async def missing_data(core: NodeCore, voters: Iterable[tuple[ShardId, Voters]]) -> Row:
    """Return the fields of `GetStatusResponse` about data that local replicas lack or cannot read."""
    corrupt = sorted(each.id for each in core.replicas.values() if each.stored.has_corrupt_history)
    return {"replicas_incomplete": await incomplete_replicas(core, voters), "shards_history_corrupt": corrupt}


async def incomplete_replicas(core: NodeCore, voters: Iterable[tuple[ShardId, Voters]]) -> list[Row]:
    """Return `GetStatusResponse.replicas_incomplete`. voters: the voters of each shard."""
    awaited = core.files.awaited_files()
    heirs = _heirs(core)
    groups: dict[tuple[str, frozenset[NodeId]], list[ShardId]] = {}
    async for shard, halves in in_pieces(voters):
        own = [half for half in halves if core.node in half]
        if not own:
            continue
        if missing := _missing(core.replicas.get(shard), core.files, awaited, heirs):
            for half in own:
                groups.setdefault((missing, half), []).append(shard)
    return [
        {"missing": f"MISSING_DATA_{missing}", "voters": sorted(half), "shards": sorted(shards)}
        for (missing, half), shards in groups.items()
    ]


def _heirs(core: NodeCore) -> set[ShardId]:
    """Return the shards to which a local parent is handing over history after a split."""
    cleanups = (each.stored.leaving for each in core.replicas.values() if not (each.health.damaged or each.health.failed))
    return {each.heir.shard for each in cleanups if each is not None and not (each.damaged or each.waits)}


def _missing(replica: ShardReplica | None, files: Files, awaited: list[str], heirs: set[ShardId]) -> str:
    """Return the name of the `MissingData` value for a replica, or "" if it is complete."""
    if replica is None or (missing := missing_from(replica, files, awaited, FILES_LOOKED_UP_MAX)).state:
        return "STATE"
    if missing.files:
        return "FILES"
    if missing.history is None:
        return ""
    if replica.id in heirs and (missing.history.first, missing.history.last) == (0, replica.shard.configured):
        return ""  # all of it is on this node's disk
    return "HISTORY" if replica.stored.expects_history or replica.health.no_room else "UNAVAILABLE_HISTORY"


async def index_builds(core: NodeCore) -> list[Row]:
    """Return `GetStatusResponse.index_builds`."""
    rows = []
    async for replica in in_pieces(list(core.replicas.values())):
        if spaces := replica.cache.indexer.building:
            with suppress(StorageDamaged):  # the build reads the same value, and starts over
                documents = sum(replica.cache.indexer.store(space).census(replica.shard.end).codes.total() for space in spaces)
                rows.append({"shard_id": replica.id, "documents": documents, "progress": _progress(replica.cache.indexer)})
    return rows


def _progress(indexer: Indexer) -> Row | None:
    """Return `IndexBuild.progress`."""
    totals = [size.total for size in indexer.sizes.values() if size.total is not None]
    if len(totals) < len({*indexer.building, *indexer.sizes}):
        return None
    done = sum(size.done for size in indexer.sizes.values())
    return progress_row(done, sum(totals), indexer.rounds * housekeeping.EVERY_MS)
