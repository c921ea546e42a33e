"""The retention policy: decides which archived objects are needed to restore any point in the retention period.

Restoring a point in time takes a base with nothing newer than that point, and the entries after the base. Each shard therefore
keeps its newest base that is old enough, and all later bases and entries.

A pack is kept while a retained base references it, or if a shard may have started to use it after the oldest retained base.

A large file is kept while any remaining base references it. It is also kept for a while after it was stored or referenced
again, because a document may have referenced it only between two bases. If a shard has had no base for a long time, this lasts
as long as the log of those days is needed.

Nothing is deleted unless the retained bases cover all documents. After a split or a quorum recovery, a shard's history is in
older objects, some of them of other shards, until it has a base of its own that is old enough. A shard whose split was lost in
a recovery covers no documents, because its bases belong to an abandoned history. Its objects expire once that recovery has left
the retention period. Only its ID identifies it: a split that retention has not seen yet allocates a higher one.

Invariant: the set of retained objects depends only on the retained objects. It does not matter how many expired objects remain,
or whether several nodes delete them concurrently.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from datetime import date, timedelta
from functools import cache
from itertools import takewhile
from typing import Final, NamedTuple

from cluster.ids import SYSTEM_SHARD, LogIndex, ShardId
from cluster.raft.lineage import Lineage
from cluster.shard.archive.bases import BaseEnd
from cluster.shard.archive.erasure_markers import ErasureMarkerName
from cluster.shard.archive.files import FileName
from cluster.shard.archive.history import HistoryName
from cluster.shard.archive.logs import LogPart
from cluster.shard.archive.names import DAY_MS, PACKS, BaseName, day_of
from cluster.shard.map.hashing import HASH_SPACE

CLEAR_AFTER_DAYS: Final = 5
"""The maximum number of days after `archive_days` until erased data expires. Two bases must follow the erasure, each within a
day. Retention runs once a day, and deletes a large file a day after the last base that references it. Expiry takes longer if
a shard that changes gets no base.
"""


class RetainedObjects(NamedTuple):
    """The set of archived objects that retention must keep.

    oldest: the oldest needed base of each shard. A shard that is not listed needs all its objects, unless it has expired.
    day: all objects that were uploaded on or after this day are needed.
    packs: the packs that the needed bases reference.
    packs_day: all packs from this day onward are needed.
    files_day: all large files from this day onward are needed.
    highest_shard, unexpired: the shards with IDs up to `highest_shard` have expired, except for those in `unexpired`.
    """

    oldest: dict[ShardId, BaseName]
    day: str
    packs: frozenset[str]
    packs_day: str
    files_day: str
    highest_shard: int = -1
    unexpired: frozenset[ShardId] = frozenset()

    def has_shard(self, shard: ShardId) -> bool:
        """Whether any base or entry of a shard may be needed."""
        return shard > self.highest_shard or shard in self.unexpired

    def has_base(self, base: BaseName) -> bool:
        """Whether a base is needed. An unfinished base expires together with the complete bases of its age."""
        oldest = self.oldest.get(base.shard)
        if oldest is None:
            return self.has_shard(base.shard)
        return (base.timeline, base.point) >= (oldest.timeline, oldest.point)

    def has_log(self, parts: Iterable[LogPart]) -> bool:
        """Whether a log object with these parts is needed."""
        return any(part.first <= part.last and self._has_entry(part.shard, part.timeline, part.last) for part in parts)

    def has_pack(self, name: str) -> bool:
        """Whether a pack is needed."""
        return name in self.packs or name >= PACKS + self.packs_day

    def has_history(self, name: HistoryName) -> bool:
        """Whether a history object is needed."""
        return name.day >= self.day

    def has_file(self, name: FileName, named: Collection[str]) -> bool:
        """Whether a piece of a large file is needed.

        named: the hashes that any base references, even an expired one. A document may have passed the file to another document
        that is not in a base yet.
        """
        return name.hash in named or name.day >= self.files_day

    def with_log_of(self, day: str) -> RetainedObjects:
        """Also keep the files that entries shipped on `day` may reference, because those files may not be in any base."""
        before = date.fromisoformat(day) - timedelta(days=1)
        return self._replace(files_day=min(self.files_day, before.isoformat()))

    def _has_entry(self, shard: ShardId, timeline: int, index: LogIndex) -> bool:
        oldest = self.oldest.get(shard)
        if oldest is None:
            return self.has_shard(shard)
        return (timeline, index) > (oldest.timeline, oldest.point)


def needed_for(
    days: int,
    bases: Mapping[BaseName, BaseEnd],
    now_ms: int,
    timelines: Mapping[ShardId, int],
    recovered_ms: int = 0,
    highest_shard: int = -1,
    planned: Collection[ShardId] = (),
) -> RetainedObjects | None:
    """Return the objects that are needed to restore the last `days` days, or None if all are.

    bases: all complete bases.
    now_ms: the current time in Unix milliseconds. The period ends at the newest base if that is earlier, so that this
    node's clock alone expires nothing.
    timelines: the current timeline of each shard, according to its leader. The bases alone do not always show that a recovery
    has abandoned a shard or a timeline.
    recovered_ms: the time of the last recovery. Its fork may precede the bases that would be kept.
    highest_shard, planned: the highest allocated ID and the children of planned splits, in the shard map of `timelines`.
    """
    since_ms = min([now_ms, max([end.now_ms for end in bases.values()], default=0)]) - days * DAY_MS
    oldest = {shard: base for shard, base in _oldest_needed(bases, since_ms).items() if base.timeline == timelines.get(shard)}
    owned = sorted([(bases[base].start, bases[base].end) for shard, base in oldest.items() if shard != SYSTEM_SHARD])
    starts = [start for start, _ in owned]
    ends = [end for _, end in owned]
    # Each range is compared only with its predecessor: a grandparent's base is of no use once the parent's log has expired.
    complete = all(start <= end for start, end in zip([*starts, HASH_SPACE], [0, *ends], strict=True))
    if not complete or SYSTEM_SHARD not in oldest or recovered_ms > since_ms:
        return None
    needed = RetainedObjects(oldest, day_of(since_ms - DAY_MS), frozenset(), "", day_of(since_ms - 2 * DAY_MS))
    if day_of(recovered_ms) < needed.day and _is_independent_of_abandoned(bases, oldest, timelines, recovered_ms):
        # Nodes that the recovery missed may have kept an abandoned shard running.
        active = [base.shard for base, end in bases.items() if day_of(end.now_ms) >= needed.day]
        needed = needed._replace(highest_shard=highest_shard, unexpired=frozenset([*timelines, *planned, *active]))
    packs = frozenset([pack for base, end in bases.items() if needed.has_base(base) for pack in end.packs])
    settled_ms = min([bases[base].now_ms for shard, base in oldest.items() if shard != SYSTEM_SHARD])
    return needed._replace(packs=packs, packs_day=day_of(settled_ms - 2 * DAY_MS))


def outlived_markers(
    markers: Iterable[ErasureMarkerName],
    needed: RetainedObjects,
    bases: Mapping[BaseName, BaseEnd],
    old_parts: Sequence[LogPart],
) -> list[ErasureMarkerName]:
    """Return the erasure markers that precede everything from which their documents could still be restored.

    That includes the bases and logs of the shards from which a marker's shard was split off, which have lower IDs. The range of
    an expired shard is unknown, so its markers stay while any shard may have a source from before the recovery.

    old_parts: the parts of the retained log objects from before `needed.day`. A log from its first entry needs no base.
    """
    unbased = [part.shard for part in old_parts if part.shard != SYSTEM_SHARD and part.first <= 1 <= part.last]
    kept = [(base, end) for base, end in bases.items() if base.shard != SYSTEM_SHARD and needed.has_base(base)]
    stored = {base.shard for base, _ in kept} | {part.shard for part in old_parts if part.first <= part.last}
    has_only_current = not unbased and stored <= needed.oldest.keys()

    @cache
    def earliest(shard: ShardId) -> tuple[int, int]:
        if shard not in needed.oldest or any(other <= shard for other in unbased):
            return 0, 0
        own = bases[needed.oldest[shard]]
        return min((base.timeline, base.point) for base, end in kept if end.start < own.end and own.start < end.end)

    def is_outlived(marker: ErasureMarkerName) -> bool:
        if not needed.has_shard(marker.shard):
            return has_only_current
        return (marker.timeline, marker.entry) <= earliest(marker.shard)

    return list(filter(is_outlived, markers))


def _is_independent_of_abandoned(
    bases: Mapping[BaseName, BaseEnd], oldest: Mapping[ShardId, BaseName], shards: Collection[ShardId], recovered_ms: int
) -> bool:
    """Whether none of the current shards can need the objects of a shard that a recovery has abandoned.

    A shard without a base that is old enough is restored through its ancestors. None of those is abandoned if the base that
    covers its range is newer than the last recovery.
    """
    young = {base.shard: end for base, end in sorted(bases.items()) if base.shard in shards and base.shard not in oldest}
    if len(young) + len(oldest) < len(shards):
        return False  # the range of a shard without any base is unknown
    older = [bases[base] for shard, base in oldest.items() if shard != SYSTEM_SHARD and bases[base].now_ms <= recovered_ms]
    return not any(one.start < other.end and other.start < one.end for one in young.values() for other in older)


def _oldest_needed(bases: Mapping[BaseName, BaseEnd], since_ms: int) -> dict[ShardId, BaseName]:
    """Return, by shard, the newest base from which every point after `since_ms` can be restored, if there is one."""
    newest = {base.shard: base for base in sorted(bases)}
    old = sorted(
        base for base, end in bases.items() if base.timeline == newest[base.shard].timeline and _time_ms(end) <= since_ms
    )
    reached = {base.shard: base.point for base in old}
    oldest: dict[ShardId, BaseName] = {}
    for base in old:
        # A consistent cut may end before the newest base. The previous base must still expire: it may contain erased documents.
        needs_previous = base == newest[base.shard] and base.shard in oldest and bases[base].now_ms > since_ms - DAY_MS
        if bases[base].through <= reached[base.shard] and not needs_previous:
            oldest[base.shard] = base
    kept = {
        (end.lineage, end.start, end.end)
        for base, end in bases.items()
        if base.shard != SYSTEM_SHARD and base.timeline and base >= oldest.get(base.shard, base)
    }
    forked = sorted(kept, key=lambda each: -each[0].timeline)
    return {shard: base for shard, base in oldest.items() if shard == SYSTEM_SHARD or not _is_abandoned(bases[base], forked)}


def _time_ms(end: BaseEnd) -> int:
    """Return the earliest time that a base can restore. A recovery's entry has no timestamp, but its timeline number is one."""
    return max(end.now_ms, end.lineage.timeline * 1000)


def _is_abandoned(end: BaseEnd, forked: Sequence[tuple[Lineage, int, int]]) -> bool:
    """Whether a later timeline owns some of a base's key hashes without descending from that base.

    forked: the lineage and hash range of each retained base, the latest timeline first.
    """
    timeline = end.lineage.timeline
    later = takewhile(lambda each: each[0].timeline > timeline, forked)
    return any(
        start < end.end and end.start < stop and not lineage.includes(timeline, end.through) for lineage, start, stop in later
    )
