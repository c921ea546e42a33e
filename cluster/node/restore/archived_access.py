"""Adds to what the survivors know about access the archived changes that a recovery cannot load, as after a gap in the log."""

from __future__ import annotations

from msgspec.structs import replace

from cluster.foundation.access import Access
from cluster.node.restore.planning.removals import Removals
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.system.known_access import KnownAccess


def with_archived_access(known: KnownAccess, archived: ClusterMetadata) -> KnownAccess:
    """Merge the metadata at the end of the archive. If each side lacks changes of the other, only what both allow stays."""
    if _has_missing_change(known.access, archived.access):
        seen = replace(archived, access=known.access, wasm_only=known.wasm_only, logins=known.logins, claims=known.claims)
        archived = Removals(archived, archived).after([archived, seen]).kept
    return known.merge(KnownAccess.of(archived))


def _has_missing_change(known: Access, archived: Access) -> bool:
    """Whether the last known change is not in the archived audit log, although that reaches back far enough."""
    if not (known.changes and archived.changes):
        return False
    last = known.changes[-1]
    return last not in archived.changes and last.at_ms >= archived.changes[0].at_ms
