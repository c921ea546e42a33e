"""Checks that a point-in-time restore (`moot backup restore --at`) omits no command silently.

Invariant: if a command was acknowledged before the target time and is in the archive, then the plan restores it, reports it or
is rejected, unless the operator agreed to lose the command before that time.

The checker looks for the journals' commands in the objects themselves, so it shares neither the planner's reasoning about
timelines nor its audit. It runs once, at the end. Some trials hide the later uploads, as if the cluster had been lost earlier.
"""

from __future__ import annotations

import math
import random
from collections.abc import Container, Iterable, Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from chaos.checkers.disasters.archive_copy import ArchiveCopy
from chaos.checkers.violation import Violation
from chaos.plans.journal import SPACE, number_of
from cluster.errors import ArchiveDamaged, InvalidRequest
from cluster.ids import SYSTEM_SHARD, DocumentId, ShardId
from cluster.node.restore.catalog.catalog import Archive, sound
from cluster.node.restore.catalog.source import Base, RestoreSource
from cluster.node.restore.restore import Plan, plan_restore
from cluster.shard.archive.bases import decode_end
from cluster.shard.archive.logs import decode_log
from cluster.shard.archive.names import LOGS, parse_base_name
from cluster.shard.map.hashing import key_hash
from cluster.shard.model.document import STUB_FORMAT, decode_head
from cluster.shard.model.entries import SPLIT_MARK, decode_entry
from cluster.shard.storage.keys import checkpoint_name

if TYPE_CHECKING:
    from chaos.checkers.disasters.journals import Acknowledged
    from chaos.sim.disasters.world import DisasterWorld

TRIALS = 4
NEAR_MS = (0, 0, 100, 1_000)
"""The maximum distances between a target and the moment for which it is drawn. Timeline numbers count whole seconds."""


class RestoreTrial(NamedTuple):
    """A restore to `at_ms` from the objects that a cluster had uploaded by `lost_ms`. Both are Unix times.

    missing: the earlier objects that had not arrived by then, or that the store has lost.
    corrupt: the objects that the store has damaged.
    disputed: log objects, each with a shard on whose entries another object disagrees with it.
    """

    cluster: str
    at_ms: float
    lost_ms: int
    latest: bool
    before_gaps: bool = True
    missing: tuple[str, ...] = ()
    corrupt: tuple[str, ...] = ()
    disputed: tuple[tuple[str, ShardId], ...] = ()


class _Copy(NamedTuple):
    """An occurrence of a command in a log object, or in the base whose `end` object is `name`."""

    name: str
    shard: ShardId
    timeline: int


class PointInTimeChecker:
    """A checker that plans restores to a few target times, and compares them with the acknowledged commands."""

    def __init__(self, world: DisasterWorld) -> None:
        self._world = world
        self.uploaded_ms: dict[str, dict[str, int]] = {}
        """The Unix time of each upload, by cluster and object name."""

    def archived(self, name: str) -> None:
        """Record that an object has just been uploaded."""
        cluster, _, newest = next(reversed(self._world.stores.bucket.objects), "").partition("/")
        if newest == name:
            self.uploaded_ms.setdefault(cluster, {})[name] = self._world.true_wall_ms

    def check(self) -> None:
        """Run the trials. All kinds of moment are equally likely, however few moments they have."""
        source = self._world.streams.named("disasters/targets")
        archives = [Contents(self._world, *each) for each in self.uploaded_ms.items()]
        kinds = [(contents, moments) for contents in archives for moments in contents.moments() if moments]
        source.shuffle(kinds)
        for contents, moments in (kinds * TRIALS)[:TRIALS]:
            contents.check(contents.trial_near(*source.choice(moments), source))


class Contents:
    """The acknowledged commands in one cluster's archive, and the objects that contain them."""

    def __init__(self, world: DisasterWorld, cluster: str, uploaded_ms: dict[str, int]) -> None:
        self._world = world
        self._cluster = cluster
        self._uploaded_ms = uploaded_ms
        self._end_ms = max(uploaded_ms.values())
        self._keys = {command: key for key, commands in world.journals.commands.items() for command in commands}
        self._by_entry = {(each.number, each.logged[1], each.term): each for each in self._keys}
        self._copies: dict[Acknowledged, list[_Copy]] = {}
        """The copies of each command, in the order of their upload."""
        self._stubs: set[tuple[str, str]] = set()
        """The base and key of each cold document."""
        self._splits_ms: list[int] = []
        self._forks_ms: list[int] = []
        folder = ArchiveCopy(world.stores.bucket, cluster)
        names = sorted(folder.names(""), key=lambda name: uploaded_ms.get(name, 0))
        self._start_ms = uploaded_ms.get(names[0], 0) if names else math.inf
        for name in names:
            with suppress(ArchiveDamaged):
                for command, copy in self._in_log(folder, name) if name.startswith(LOGS) else self._in_base(folder, name):
                    self._copies.setdefault(command, []).append(copy)

    def _in_log(self, folder: ArchiveCopy, name: str) -> Iterator[tuple[Acknowledged, _Copy]]:
        for part, runs in decode_log(name, folder.read(name), self._cluster):
            if part.timeline and part.first <= part.lineage.fork <= part.last:
                self._forks_ms.append(self._uploaded_ms.get(name, 0))
            for run in runs if part.shard != SYSTEM_SHARD else ():
                for index, payload in enumerate(run.payloads, run.first_index):
                    if payload and payload[0] == SPLIT_MARK:
                        self._splits_ms.append(self._uploaded_ms.get(name, 0))
                    elif payload:
                        for each in decode_entry(payload).commands:
                            if command := self._by_entry.get((number_of(each), index, run.term)):
                                yield command, _Copy(name, part.shard, part.timeline)

    def _in_base(self, folder: ArchiveCopy, name: str) -> Iterator[tuple[Acknowledged, _Copy]]:
        base = parse_base_name(name)
        if base is None or name != base.end or base.shard == SYSTEM_SHARD:
            return
        archive, end = Archive(folder, self._cluster), decode_end(folder.read(name), self._cluster, base)
        bodies = dict(each for _, records in sound(archive.records(Base(base, end))) for each in records)
        for key, commands in self._world.journals.commands.items():
            body = bodies.get(checkpoint_name(DocumentId(SPACE, key)), b"")
            if body and decode_head(body).format == STUB_FORMAT:
                self._stubs.add((name, key))
            yield from [(each, _Copy(name, base.shard, base.timeline)) for each in commands if each.line.encode() in body]

    def moments(self) -> list[list[tuple[int, int]]]:
        """Return the moments worth targeting, grouped by kind. Each comes with a critical time at which to lose the cluster."""
        journals, end_ms = self._world.journals, self._end_ms
        abandoned, unlogged, reshipped, ordinary = [], [], [], []
        for command, (first, *_) in self._copies.items():
            if journals.is_given_up(self._keys[command], command):
                abandoned.append((command.wall_ms, end_ms))
            elif not first.name.startswith(LOGS):
                unlogged.append((command.wall_ms, self._uploaded_ms.get(first.name, end_ms)))
            elif first.timeline != command.logged[0]:
                reshipped.append((command.wall_ms, end_ms))
            else:
                ordinary.append((command.wall_ms, end_ms))
        recoveries = [(each.wall_ms, end_ms) for each in journals.consents]
        forking = [(at_ms, fork_ms) for at_ms, _ in abandoned + reshipped for fork_ms in self._forks_ms if fork_ms > at_ms]
        splits = [(each, each) for each in self._splits_ms]
        kinds = abandoned, unlogged, reshipped, ordinary, recoveries, forking, splits
        return [[each for each in kind if self._start_ms <= each[0] <= end_ms] for kind in kinds]

    def trial_near(self, moment_ms: int, critical_ms: int, source: random.Random) -> RestoreTrial:
        """Draw a trial for one of the `moments`."""
        near_ms = source.choice(NEAR_MS)
        at_ms = moment_ms + source.randint(-near_ms // 2, near_ms)
        later = [each for each in self._uploaded_ms.values() if each >= at_ms]
        lost_ms = source.choice(later) if later and source.random() < 0.3 else critical_ms
        return RestoreTrial(self._cluster, at_ms, lost_ms, latest=source.random() < 0.5)

    def check(self, trial: RestoreTrial) -> None:
        """Raise a Violation if the plan of a trial omits a command silently."""
        try:
            plan = self.plan(trial)
        except (ArchiveDamaged, InvalidRequest):
            return
        self.check_plan(trial, plan)

    def plan(self, trial: RestoreTrial) -> Plan:
        """Plan the restore of a trial. Raises the errors of `plan_restore`."""
        folder = ArchiveCopy(self._world.stores.bucket, self._cluster, self._absent(trial), trial.corrupt)
        for name, shard in trial.disputed:
            folder.dispute(name, shard)
        archive = Archive(folder, self._cluster)
        return plan_restore(archive, trial.at_ms, latest=trial.latest, before_gaps=trial.before_gaps, read_files=False)

    def _absent(self, trial: RestoreTrial) -> set[str]:
        return {name for name, at_ms in self._uploaded_ms.items() if at_ms > trial.lost_ms}.union(trial.missing)

    def restored(self, plan: Plan) -> Iterator[tuple[str, Acknowledged]]:
        """Yield the commands that a plan restores, each with the key of its document."""
        for key, commands in self._world.journals.commands.items():
            source = plan.sources[_shard_of(plan, key)]
            yield from [(key, each) for each in commands if self._restores(source, each, self._copies.get(each, []))]

    def check_plan(self, trial: RestoreTrial, plan: Plan) -> None:
        """Like `check`, for a trial that is already planned."""
        world = self._world
        hidden = self._absent(trial).union(trial.corrupt)
        hidden |= {base.end for base in map(parse_base_name, hidden) if base is not None}
        world.marks["targets_checked"] += 1
        for key, commands in world.journals.commands.items():
            for command in commands:
                copies = [each for each in self._copies.get(command, ()) if each.name not in hidden]
                if not copies or not self.omits_silently(trial, plan, command, hidden):
                    continue
                if not world.journals.is_given_up(key, command, by_ms=min(trial.at_ms, trial.lost_ms)):
                    what = f"'{command.line}' of {key}, entry {command.logged} in {copies[0].name}"
                    raise Violation("archives", f"a restore silently omits {what}: {trial}")

    def omits_silently(self, trial: RestoreTrial, plan: Plan, command: Acknowledged, hidden: Container[str] = ()) -> bool:
        """Whether a command from before the target time is neither restored nor reported.

        hidden: the objects whose copies of the command are disregarded.
        """
        key = self._keys[command]
        shard, copies = _shard_of(plan, key), [each for each in self._copies.get(command, ()) if each.name not in hidden]
        return not (
            command.wall_ms > trial.at_ms
            or plan.omits(DocumentId(SPACE, key))
            or self._restores(plan.sources[shard], command, copies)
            or _reported_from_ms(plan, {shard, *[each.shard for each in copies]}) <= command.wall_ms
        )

    def newest_copies(self, commands: Iterable[Acknowledged]) -> list[_Copy]:
        """Return the first archived copy of each document's last command among `commands`."""
        newest = {self._keys[each]: each for each in commands if each in self._copies}
        return [self._copies[each][0] for each in newest.values()]

    def _restores(self, source: RestoreSource, command: Acknowledged, copies: list[_Copy]) -> bool:
        """Whether a restore source loads or replays a copy of a command. A stub is trusted to cover its base's entries."""
        index = command.logged[1]
        read = {(each.name, each.shard) for each in source.entries if each.first <= index <= each.last}
        if source.base is not None:
            name, end = source.base
            if (name.end, self._keys[command]) in self._stubs and index <= end.through:
                return True
            read.add((name.end, name.shard))
        return any((each.name, each.shard) in read for each in copies)


def _shard_of(plan: Plan, key: str) -> ShardId:
    return next(each.shard for each in plan.others if each.start <= key_hash(SPACE, key) < each.end)


def _reported_from_ms(plan: Plan, shards: set[ShardId]) -> float:
    """Return the time from which a plan says that it omits commands of these shards, or infinity if it reports none."""
    reports = [*[(row.shard, row.since_ms) for row in plan.left_out], *plan.catalog.before_gaps.items()]
    return min([since_ms for shard, since_ms in reports if shard in shards], default=math.inf)
