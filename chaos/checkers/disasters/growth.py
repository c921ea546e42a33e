"""Checks that no new archive object makes a restore lose commands, except those that the operator has agreed to lose.

The cluster can be lost between any two uploads, so the checker plans `moot backup restore --latest` with and without an object
that has just been uploaded. It checks only the objects that change how other objects are interpreted:

- the first log objects of a forked timeline, and the one that contains the fork point
- log objects that contain a split
- the first base of each timeline
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from chaos.checkers.disasters.archive_copy import ArchiveCopy
from chaos.checkers.violation import Violation
from chaos.plans.journal import SPACE
from cluster.errors import ArchiveDamaged
from cluster.ids import SYSTEM_SHARD, ShardId
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.catalog.source import RestoreSource
from cluster.node.restore.restore import Plan, draft_restore
from cluster.shard.archive.logs import decode_log
from cluster.shard.archive.names import LOGS, parse_base_name
from cluster.shard.map.hashing import key_hash
from cluster.shard.model.entries import SPLIT_MARK

if TYPE_CHECKING:
    from chaos.checkers.disasters.journals import Acknowledged
    from chaos.sim.disasters.world import DisasterWorld
    from chaos.sim.store import Bucket

FIRST_OBJECTS = 3
"""How many initial log objects of a forked timeline are checked, in addition to the one that contains the fork point."""


class ArchiveGrowthChecker:
    """A checker that compares the restore plans from before and after an upload, to detect lost commands.

    forked: the number of uploaded log objects of each forked timeline, keyed by shard and timeline number.
    """

    def __init__(self, world: DisasterWorld) -> None:
        self._world = world
        self.forked: Counter[tuple[ShardId, int]] = Counter()
        self._based: set[tuple[ShardId, int]] = set()

    def archived(self, name: str, body: bytes) -> None:
        """Check an object that has just been uploaded."""
        bucket = self._world.stores.bucket
        cluster, _, newest = next(reversed(bucket.objects), "").partition("/")
        if newest != name or not self._is_sampled(cluster, name, body) or not self._world.journals.commands:
            return
        before = _latest(bucket, cluster, without=name)
        if before is None or (after := _latest(bucket, cluster)) is None:
            return
        self._world.marks["archive_steps_checked"] += 1
        for key, commands in self._world.journals.commands.items():
            had, has = _source_of(before, key), _source_of(after, key)
            for command in commands:
                if _has(had, command) and not _has(has, command) and not self._world.journals.is_given_up(key, command):
                    raise Violation("archives", f"since the upload of {name}, a restore of {key} omits '{command.line}'")
        had, has = before.sources[SYSTEM_SHARD], after.sources[SYSTEM_SHARD]
        if _end(has) < _end(had) and not had.lineage.timeline < has.lineage.until(_end(has)).timeline:
            raise Violation(
                "archives", f"since the upload of {name}, shard 0 is restored to {_end(has)} instead of {_end(had)}"
            )

    def _is_sampled(self, cluster: str, name: str, body: bytes) -> bool:
        base = parse_base_name(name)
        if base is not None and name == base.end and (base.shard, base.timeline) not in self._based:
            self._based.add((base.shard, base.timeline))
            return True
        sampled = False
        for part, runs in decode_log(name, body, cluster) if name.startswith(LOGS) else ():
            sampled |= any(payload and payload[0] == SPLIT_MARK for run in runs for payload in run.payloads)
            if part.timeline:
                self.forked[part.shard, part.timeline] += 1
                sampled |= (
                    self.forked[part.shard, part.timeline] <= FIRST_OBJECTS or part.first <= part.lineage.fork <= part.last
                )
        return sampled


def _latest(bucket: Bucket, cluster: str, without: str = "") -> Plan | None:
    """Plan a restore to the latest state. Return None if the restore would fail, since it then loses nothing silently."""
    try:
        return draft_restore(Archive(ArchiveCopy(bucket, cluster, {without}), cluster), latest=True, before_gaps=True)
    except ArchiveDamaged:
        return None


def _source_of(plan: Plan, key: str) -> RestoreSource:
    return next(plan.sources[each.shard] for each in plan.others if each.start <= key_hash(SPACE, key) < each.end)


def _end(source: RestoreSource) -> int:
    """Return the last index that the archive objects supply. The checker does not trust the end that `source` reports."""
    return max([0 if source.base is None else source.base.end.through, *[each.last for each in source.entries]])


def _has(source: RestoreSource, command: Acknowledged) -> bool:
    timeline, index = command.logged
    return index <= _end(source) and source.lineage.until(index).timeline == timeline
