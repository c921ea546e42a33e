"""Causal dependencies between the logs of shards, from which a restore finds a consistent cut
(`cluster.node.restore.planning.cut`).

All information that flows from one document to another carries a `Cause`: the log entry that last changed the source. The
leader records it in the entry that it proposes as a result. The cause is part of the request or response, so a new leader
obtains it again when it repeats the request.

| command | cause |
|---|---|
| DELIVER, and a CREATE by a document | the sender, when the message became its first pending one for the target |
| SENT | the target, when it ran the message or reported on it |
| FORGET | each sender, when it reported that its message is complete |
| LINK | the source, when it exported the value |
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from msgspec import UNSET, Raw, Struct, UnsetType

from cluster.errors import StorageDamaged
from cluster.foundation.session.operations import Cause
from cluster.shard.model.decoders import of_msgpack
from cluster.shard.model.entries import SPLIT_MARK, CommandKind, decode_entry

if TYPE_CHECKING:
    from cluster.shard.model.document import LiveDocument
    from cluster.shard.persistence.cache import DocumentCache

UNKNOWN: Final = Cause(-1, 0, 0)
"""The placeholder for a cause that no response has reported, or that an entry from release 0.3 or earlier lacks."""

NO_CAUSE: Final = Cause(0, 0, 0)
"""The cause of a response that depends on no log entry. Every cut includes it."""

_EXCHANGES: Final = frozenset((CommandKind.DELIVER, CommandKind.SENT, CommandKind.FORGET, CommandKind.LINK))


class _EntryCauses(Struct, array_like=True, frozen=True):
    """A log entry with only its causal dependencies decoded. They are unset in entries from release 0.3 or earlier."""

    semantics: int
    now_ms: int
    seed: Raw
    commands: Raw
    limits: Raw = Raw()
    traces: Raw = Raw()
    causes: list[Cause] | UnsetType | None = UNSET


_decode_causes = of_msgpack(_EntryCauses, StorageDamaged, "cannot decode a committed entry")


def cause_at(cache: DocumentCache, index: int) -> Cause:
    """Return the cause that identifies the applied entry `index` of the cache's shard."""
    return Cause(cache.interval[0], cache.lineage.timeline, index)


def cause_of(cache: DocumentCache, live: LiveDocument | None) -> Cause:
    """Return the entry that produced a document's current state. `live` is None if the document never existed."""
    return cause_at(cache, max(0 if live is None else live.applied_through, cache.lineage.fork))


def newest(causes: Iterable[Cause]) -> list[Cause]:
    """Return the latest cause from each shard, which implies the earlier ones."""
    return list({cause.start: cause for cause in sorted(causes)}.values())


def causes_in(payload: bytes) -> list[Cause]:
    """Return the causes of a committed entry of any kind and release. Raises StorageDamaged."""
    if not payload or payload[0] == SPLIT_MARK:
        return []
    causes = _decode_causes(payload).causes
    if causes is UNSET:
        return [UNKNOWN] if any(command.kind in _EXCHANGES for command in decode_entry(payload).commands) else []
    return causes or []
