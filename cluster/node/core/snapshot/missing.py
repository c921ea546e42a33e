"""Determines what a replica is missing. Witnesses of retired copies, replica moves and `moot status` share this definition."""

from __future__ import annotations

import math
from collections.abc import Collection
from typing import NamedTuple

from cluster.errors import StorageDamaged
from cluster.shard.files.state import Files
from cluster.shard.persistence.snapshot import MissingHistory
from cluster.shard.replica import ShardReplica


class Missing(NamedTuple):
    """The data that keeps a replica from being a complete copy of its shard.

    state: whether it is empty, or needs a snapshot.
    files: whether its documents may reference a large file that its node does not have.
    history: the command history that it has yet to fetch, if any.
    """

    state: bool
    files: bool
    history: MissingHistory | None


def missing_from(
    replica: ShardReplica, files: Files, awaited: Collection[str] | None = None, lookups_max: float = math.inf
) -> Missing:
    """Return what a replica is missing. This reads the disk only while large files may be missing.

    awaited: the files that count, by default `files.awaited_files()`.
    lookups_max: if more files are awaited, a reference to any file counts, to bound the number of reads.
    """
    stored = replica.stored
    awaited = files.awaited_files() if awaited is None else awaited
    is_receiving = stored.partial is not None
    is_known = replica.id not in files.unread and len(awaited) <= lookups_max
    try:
        lacks_files = any(map(stored.names_file, awaited)) if is_known else bool(stored.named_files(b"", 1)[0])
    except StorageDamaged:
        lacks_files = True
    lacks_state = is_receiving or replica.wants_snapshot or not replica.raft.configuration.voters
    return Missing(lacks_state, is_receiving or lacks_files, stored.lacking)
