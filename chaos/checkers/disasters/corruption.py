"""Checks that corrupt archive objects cannot make a restore lose commands silently.

Invariant: without `--skip-unreadable`, a plan is rejected, or it restores or reports every command that was acknowledged by
the target time and that the same plan restores from the intact archive.

Unlike `targets.py`, this covers commands of which no intact copy remains. No object is deleted, because a restore cannot detect
the deletion of a node's newest objects (docs/internals/archive.md).
"""

from __future__ import annotations

import math
import random
from typing import TYPE_CHECKING

from chaos.checkers.disasters.targets import Contents, RestoreTrial
from chaos.checkers.violation import Violation
from cluster.errors import ArchiveDamaged, InvalidRequest
from cluster.ids import NodeId, ShardId
from cluster.node.restore.restore import Plan
from cluster.shard.archive.names import BASES, LOGS, parse_base_name, parse_log_name

if TYPE_CHECKING:
    from chaos.sim.disasters.world import DisasterWorld

TARGETS = 5
"""The number of plans from one intact archive."""
CORRUPTIONS = 4
"""The number of corruptions that are drawn for each of those plans."""


def check_corruption(world: DisasterWorld, contents: Contents, uploaded_ms: dict[str, int]) -> None:
    """Compare plans from an intact archive, which must have some `moments`, with plans from corrupt copies of it."""
    source = world.streams.named("disasters/corruption")
    kinds = list(filter(None, contents.moments()))
    for _ in range(TARGETS):
        intact = contents.trial_near(*source.choice(source.choice(kinds)), source)
        intact = intact._replace(before_gaps=source.random() < 0.5, at_ms=math.inf if source.random() < 0.2 else intact.at_ms)
        if (before := _accepted(contents, intact)) is None:
            continue
        kept = [command for _, command in contents.restored(before)]
        stored = [name for name, at_ms in uploaded_ms.items() if at_ms <= intact.lost_ms and name.startswith((LOGS, BASES))]
        ends = [end for end in _last_objects(before) if end[0] in stored]
        ends += [(each.name, each.shard) for each in contents.newest_copies(kept) if each.name in stored]
        trials = [_corrupted(intact, stored, *source.choice(ends), source) for _ in range(CORRUPTIONS) if kept and ends]
        for trial in dict.fromkeys(trials):
            world.marks["corruptions_checked"] += 1
            if (after := _accepted(contents, trial)) is None:
                continue
            for command in kept:
                if contents.omits_silently(trial, after, command):
                    what = f"'{command.line}', entry {command.logged}"
                    raise Violation("archives", f"corruption makes a restore lose {what} without --skip-unreadable: {trial}")


def _accepted(contents: Contents, trial: RestoreTrial) -> Plan | None:
    try:
        return contents.plan(trial)
    except (ArchiveDamaged, InvalidRequest):
        return None


def _last_objects(plan: Plan) -> list[tuple[str, ShardId]]:
    """Return the object with which each restored shard ends. No gap in the entries would reveal its loss."""
    sources = [plan.sources[each.shard] for each in plan.others]
    logs = [(each.name, each.shard) for source in sources for each in source.entries[-1:]]
    return logs + [(source.base.name.end, source.base.name.shard) for source in sources if source.base and not source.entries]


def _corrupted(trial: RestoreTrial, stored: list[str], name: str, shard: ShardId, source: random.Random) -> RestoreTrial:
    """Dispute the entries of `shard` in the object `name`, or corrupt one object or a run of its writer's objects around it.

    stored: the log and base objects, in the order of their upload.
    """
    kind = source.random()
    if kind < 0.15 and name.startswith(LOGS):
        return trial._replace(disputed=((name, shard),))
    if kind < 0.35:
        return trial._replace(corrupt=(source.choice((name, source.choice(stored))),))
    prefix = source.choice(("", LOGS if name.startswith(LOGS) else BASES))
    own = [each for each in stored if each.startswith(prefix) and _writer(each) == _writer(name)]
    place = own.index(name)
    first = source.choice((place, source.randint(0, place)))
    end = source.choice((len(own), source.randint(place + 1, len(own))))
    return trial._replace(corrupt=tuple(own[first:end]))


def _writer(name: str) -> NodeId:
    parsed = parse_log_name(name) or parse_base_name(name)
    assert parsed is not None, "nodes write only valid names"
    return parsed.node
