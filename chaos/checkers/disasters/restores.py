"""Checks restores from many states of an archive. Planning one costs far less than simulating the run that wrote the archive.

Invariants:
- A command of which an intact object has a copy is restored or reported, whichever other objects are missing or corrupt.
- Once an archive can be restored, neither uploads nor retention make it unrestorable, or make `--latest` lose a command that
  the operator has not given up.

Like `targets.py`, the checker finds the commands in the objects themselves.
"""

from __future__ import annotations

import copy
import math
import random
from contextlib import suppress
from typing import TYPE_CHECKING

from chaos.checkers.disasters.corruption import check_corruption
from chaos.checkers.disasters.targets import Contents, RestoreTrial
from chaos.checkers.violation import Violation
from cluster.errors import ArchiveDamaged
from cluster.node.archive.retention import judge_objects
from cluster.node.core.archiving.identity.known_timelines import KnownHistory
from cluster.node.core.node_core import NodeCore
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.restore import Plan, plan_restore
from cluster.shard.archive.logs import encode_log
from cluster.shard.archive.names import BASES, LOGS, parse_log_name

if TYPE_CHECKING:
    from chaos.sim.disasters.world import DisasterWorld

ORDERS = 6
TARGETS = 12
DAMAGES = 3
"""The number of trials of each kind for one archive."""
STATES = 5
"""The number of states that are restored for one order of arrival."""
RETAINED_DAYS = -3
"""No run lasts for days, so retention's cutoff is in the future."""


def check_restores(world: DisasterWorld) -> None:
    """Run the trials on each archive of a finished run."""
    source = world.streams.named("disasters/restores")
    for cluster, uploaded_ms in world.targets.uploaded_ms.items():
        contents = Contents(world, cluster, uploaded_ms)
        uploads = {name: at_ms for name, at_ms in uploaded_ms.items() if name.startswith(LOGS) or name.endswith("/end")}
        kinds = list(filter(None, contents.moments()))
        if not kinds or not uploads:
            continue
        for _ in range(ORDERS):
            lost_ms = max(source.choices(list(uploads.values()), k=3))
            trial = RestoreTrial(cluster, math.inf, lost_ms, latest=True, missing=_delayed(uploads, lost_ms, source))
            _check_arrivals(world, contents, trial, source)
        for number in range(TARGETS + DAMAGES):
            trial = contents.trial_near(*source.choice(source.choice(kinds)), source)
            trial = trial._replace(
                before_gaps=source.random() < 0.7, lost_ms=max(trial.lost_ms, source.choice([*uploads.values()]))
            )
            if number >= TARGETS:
                trial = _with_damage(trial, uploaded_ms, source)
            elif number % 3:
                delayed = _delayed(uploads, trial.lost_ms, source)
                trial = trial._replace(missing=delayed[source.randint(0, len(delayed)) :])
            contents.check(trial._replace(at_ms=math.inf, latest=False) if source.random() < 0.2 else trial)
        check_corruption(world, contents, uploaded_ms)


def _delayed(uploads: dict[str, int], lost_ms: int, source: random.Random) -> tuple[str, ...]:
    """Return the last uploads before `lost_ms`, in an order in which a slow store could have received them.

    A node's log objects keep their order. Bases do not, which stands for the bases that a slower leader would have skipped.
    """
    names = [name for name, at_ms in uploads.items() if at_ms <= lost_ms]
    names = names[source.randrange(len(names) // 6, len(names)) :]
    arrivals: dict[str, float] = {}
    writers: dict[str, float] = {}
    for name in names:
        if (log := parse_log_name(name)) is None:
            arrivals[name] = source.random()
            continue
        stalls = log.node not in writers or source.random() < 0.3
        arrivals[name] = writers[log.node] = writers.get(log.node, 0.0) + stalls * source.random()
    return tuple(sorted(names, key=arrivals.__getitem__))


def _check_arrivals(world: DisasterWorld, contents: Contents, first: RestoreTrial, source: random.Random) -> None:
    """Let the missing objects of a trial arrive in order, and restore some of the states on the way."""
    before, counts = None, range(len(first.missing) + 1)
    for count in sorted(source.sample(counts, min(STATES, len(counts)))):
        trial = first._replace(missing=first.missing[count:])
        try:
            after = contents.plan(trial)
        except ArchiveDamaged as error:
            if before is None:
                continue
            raise Violation("archives", f"uploads have made the archive unrestorable: {error.message}: {trial}") from error
        contents.check_plan(trial, after)
        if before is not None and (lost := _first_lost(world, contents, before, after, trial.lost_ms)):
            raise Violation("archives", f"uploads have made a restore lose {lost}: {trial}")
        # A leader ends a base only after uploading its entries, so a torn one is an artifact of the order in `_delayed`.
        if not any(each.is_torn for each in after.sources.values()):
            before = after


def _with_damage(trial: RestoreTrial, uploaded_ms: dict[str, int], source: random.Random) -> RestoreTrial:
    """Delete or corrupt one object, all log objects of one process, or all bases of one shard."""
    names = [name for name, at_ms in uploaded_ms.items() if at_ms <= trial.lost_ms and name.startswith((LOGS, BASES))]
    name = source.choice(names)
    prefix = source.choice((name, name.rsplit("-", 1)[0] if name.startswith(LOGS) else name.split("-")[0]))
    damaged = tuple([each for each in names if each.startswith(prefix)])
    return trial._replace(missing=damaged) if source.random() < 0.5 else trial._replace(corrupt=damaged)


def check_retention(world: DisasterWorld, leader: NodeCore) -> None:
    """Run retention on a copy of the archive, as the leader of the system shard would if nothing happened for days."""
    cluster, bucket = world.machines.cluster.hex(), copy.copy(world.stores.bucket)
    bucket.objects, bucket.healed = dict(bucket.objects), True
    store = bucket.client().of(cluster)
    try:
        before = plan_restore(Archive(store, cluster), latest=True, before_gaps=True)
    except ArchiveDamaged:
        return
    known = known_history(world, leader)
    with suppress(ArchiveDamaged):
        for name, is_outdated in judge_objects(store, cluster, RETAINED_DAYS, world.true_wall_ms, known):
            if is_outdated and name.startswith(LOGS):  # a gap in today's sequence numbers would count as damage
                bucket.overwrite(cluster, name, encode_log(cluster, 1, []))
            elif is_outdated:
                store.delete(name)
    try:
        after = plan_restore(Archive(store, cluster), latest=True, before_gaps=True)
    except ArchiveDamaged as error:
        raise Violation("archives", f"retention has made the archive unrestorable: {error.message}") from error
    if lost := _first_lost(world, Contents(world, cluster, world.targets.uploaded_ms[cluster]), before, after, math.inf):
        raise Violation("archives", f"retention has made a restore lose {lost}")


def known_history(world: DisasterWorld, leader: NodeCore) -> KnownHistory:
    """Return what a node knows before it runs retention, once it has asked its connected peers."""
    archivers = [world.nodes[name].core.archiver for name in (leader.node, *leader.connected) if world.nodes[name].up]
    restorable = [replica for each in archivers if each is not None for replica in each.restorable]
    timelines = [(each.id, each.raft.configuration.lineage.timeline) for each in restorable]
    return KnownHistory.of(leader.routing.map.state, leader.metadata.current, timelines)


def _first_lost(world: DisasterWorld, contents: Contents, before: Plan, after: Plan, by_ms: float) -> str:
    """Describe a command that only the first plan restores, and that the operator had not given up by `by_ms`."""
    kept = set(contents.restored(after))
    for key, command in contents.restored(before):
        if (key, command) not in kept and not world.journals.is_given_up(key, command, by_ms):
            return f"'{command.line}' of {key}, entry {command.logged}"
    return ""
