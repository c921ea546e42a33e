"""Decides whether an unreadable object may contain entries that a restore or recovery would otherwise keep.

Only the object's name is known. The name of a base has the shard and index, but that of a log object has only the writer and
the day. That cannot prove a log object harmless, so the CLI also warns about those that pass these checks.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from cluster.ids import SYSTEM_SHARD, LogIndex, ShardId
from cluster.node.restore.catalog.catalog import Catalog
from cluster.node.restore.catalog.log_dates import is_clearly_later
from cluster.node.restore.catalog.overlaps import may_have_survived
from cluster.node.restore.catalog.source import ArchivedSplit, LogLineage, RestoreSource
from cluster.shard.archive.names import BaseName, LogName, parse_base_name, parse_log_name
from cluster.shard.map.map import Shard


class UnreadableObject(NamedTuple):
    """An unreadable archive object that a restore or recovery skips only with the operator's consent.

    reason: a description of the resulting loss.
    """

    name: str
    reason: str


def hiding_objects(
    catalog: Catalog, shard: ShardId, kept: tuple[int, LogIndex], known: Container[ShardId], source: RestoreSource | None = None
) -> Iterator[str]:
    """Yield the unreadable objects that may contain later entries of a shard than the plan keeps.

    kept: the timeline and index of the last entry that the plan keeps.
    known: the shards that the plan knows. Any other shard may have been split off this one.
    source: the source, if the shard is loaded from the archive alone.
    """
    if not catalog.problems:
        return
    timelines = [timeline for number, timeline in catalog.timelines.of(shard).items() if number >= kept[0]]
    yield from _beyond(catalog, shard, timelines, kept, known)
    if shard != SYSTEM_SHARD and source is not None:
        is_own = any(each.shard == shard for each in source.entries)
        for other, name in _bases_of_survivors(catalog, [source]):
            if other not in known or (other == shard and not is_own):
                yield name


def later_bases(catalog: Catalog, shards: Container[ShardId], kept: tuple[int, LogIndex]) -> Iterator[str]:
    """Yield the unreadable bases of these shards that follow a timeline and index."""
    for name in catalog.problems:
        if (base := parse_base_name(name)) and base.shard in shards and (base.timeline, base.point) > kept:
            yield name


def _beyond(
    catalog: Catalog, shard: ShardId, timelines: Sequence[LogLineage], kept: tuple[int, LogIndex], known: Container[ShardId]
) -> Iterator[str]:
    """Like `hiding_objects`, but only the log objects of these timelines show how far the shard had advanced."""
    readable = [(timeline, _logs_of([timeline])) for timeline in timelines]

    def is_superseded(log: LogName, *, is_gap: bool) -> bool:
        return any(
            any(_supersedes(catalog, each, log) for each in logs) and (is_gap or not _may_be_reshipping(timeline, log))
            for timeline, logs in readable
        )

    for name in sorted(catalog.problems):
        base = parse_base_name(name)
        log = parse_log_name(name)
        if (base and _is_later(base, shard, kept, known)) or (
            log and not is_superseded(log, is_gap=name in catalog.after_gaps)
        ):
            yield name


def hidden_from_restore(
    catalog: Catalog, sources: Mapping[ShardId, RestoreSource], shards: Iterable[Shard]
) -> dict[ShardId, str]:
    """Return, by shard, an unreadable object that may contain later entries up to the target time.

    A shard that ends before a gap has already given up those entries, and entries after a consistent cut are reported with the
    cut.

    A gap in a node's sequence numbers counts only for the shards whose newest entries that node shipped. Such a gap remains
    after the cluster has repaired a rollback of the store, even though the archive is complete again.
    """
    if not catalog.problems:
        return {}
    hidden: dict[ShardId, str] = {}
    known = {*catalog.mapped, *catalog.divisions}
    intact = {each.name for timeline in catalog.timelines.values() for each in timeline.segments} - catalog.disputed
    after_gaps = intact & catalog.problems.keys()

    def after(shard: ShardId, timelines: list[LogLineage], kept: tuple[int, LogIndex]) -> Iterator[str]:
        if any(timeline.later_than(catalog.at_ms) for timeline in timelines):
            return
        logged = [((each.timeline, each.last), each.name) for timeline in timelines for each in timeline.segments]
        end = max([position for position, _ in logged], default=kept)
        writers = {_writer(name) for position, name in logged if position == end}
        for name in _beyond(catalog, shard, timelines, max(end, kept), known):
            if name not in after_gaps or not writers or _writer(name) in writers:
                yield name

    for shard in [each for each in catalog.mapped if each not in catalog.before_gaps]:
        source = sources[shard]
        timelines = catalog.timelines.of(shard)
        newest = [timeline for number, timeline in timelines.items() if number >= source.lineage.timeline]
        names = list(after(shard, newest, (source.lineage.timeline, source.last)))
        # A timeline that began after the target time does not show where the previous one ended.
        if later := _begun_later(timelines, catalog.at_ms):
            then = max([0, *[number for number in source.lineage.numbers if number < min(later)]])
            earlier = [timeline for number, timeline in timelines.items() if then <= number < min(later)]
            names += [name for name in after(shard, earlier, (then, source.last)) if _may_precede(catalog, name, later)]
        if names:
            hidden[shard] = names[0]
    restored = [sources[shard] for shard in catalog.mapped if shard != SYSTEM_SHARD]
    for shard, name in _bases_of_survivors(catalog, restored):
        if shard not in catalog.mapped:
            hidden.setdefault(shard, name)
    for each in shards:
        if each.shard not in catalog.before_gaps:
            for shard, name in _bases_of_successors(catalog, each, sources[each.shard]):
                hidden.setdefault(shard, name)
    return hidden


def _bases_of_successors(catalog: Catalog, shard: Shard, source: RestoreSource) -> Iterator[tuple[ShardId, str]]:
    """Yield the unreadable bases, each with its shard, of omitted shards that took over hashes of `shard` in a later timeline.

    If another shard ends before a gap, the plan falls back on shards that a recovery abandoned. They have no gap of their own.
    """
    for name in sorted(catalog.problems):
        base = parse_base_name(name)
        if base is None or base.shard in catalog.mapped:
            continue
        for split in catalog.divisions.get(base.shard, ()):
            start, end = split.interval
            is_later = min(split.timeline, base.timeline) > source.lineage.timeline
            if is_later and start < shard.end and shard.start < end and not _follows_target(catalog, split):
                yield base.shard, name


def _follows_target(catalog: Catalog, split: ArchivedSplit) -> bool:
    """Whether a split follows an entry that is later than the target time."""
    timeline = catalog.timelines.get((split.shard, split.timeline))
    if timeline is None:
        return False
    later = timeline.later_than(catalog.at_ms)
    return later is not None and later.last <= split.at


def _bases_of_survivors(catalog: Catalog, sources: Sequence[RestoreSource]) -> Iterator[tuple[ShardId, str]]:
    """Yield the unreadable bases, each with its shard, that may be newer than these sources despite an earlier timeline."""
    for name in sorted(catalog.problems):
        base = parse_base_name(name)
        if base and base.shard != SYSTEM_SHARD and any(may_have_survived(base.timeline, source) for source in sources):
            yield base.shard, name


def _begun_later(timelines: Mapping[int, LogLineage], at_ms: float) -> dict[int, LogLineage]:
    """Return the timelines whose numbers, which are Unix times in seconds, show that they may have begun after `at_ms`."""
    return {number: timeline for number, timeline in timelines.items() if number and (number + 1) * 1000 > at_ms}


def _may_precede(catalog: Catalog, name: str, timelines: Mapping[int, LogLineage]) -> bool:
    """Whether an object may have entries from before these timelines began."""
    if (base := parse_base_name(name)) is not None:
        return base.timeline < min(timelines)
    log = parse_log_name(name)
    forked = _logs_from_forks(timelines.values())
    return log is not None and not any(each != log and _supersedes(catalog, log, each) for each in forked)


def _logs_of(timelines: Iterable[LogLineage]) -> list[LogName]:
    """Return the log objects that show how far these timelines had advanced."""
    return [log for timeline in timelines for log in _without_repeats(timeline)]


def _without_repeats(timeline: LogLineage) -> Iterator[LogName]:
    """Yield a timeline's log objects, except those that end before an earlier object of the same node.

    A leader that finds a corrupt object starts over, and ships its oldest entries first.
    """
    reached: dict[str, int] = {}
    logs = [(log, each.last) for each in timeline.segments if (log := parse_log_name(each.name))]
    for log, last in sorted(logs, key=lambda each: (each[0].boot, each[0].number)):
        if last >= reached.get(log.node, 0):
            reached[log.node] = last
            yield log


def _may_be_reshipping(timeline: LogLineage, unreadable: LogName) -> bool:
    """Whether the writer of an object repeated older entries after it, and may not have reached that object's entries again.

    A progress marker shows that the writer has caught up. So does a base beyond all entries that precede the repetition.
    """
    written = sorted(
        ((log.boot, log.number), each)
        for each in timeline.segments
        if (log := parse_log_name(each.name)) and log.node == unreadable.node
    )
    later = [each for position, each in written if position > (unreadable.boot, unreadable.number)]
    if not later or any(each.first > each.last for each in later):
        return False
    reached = max([each.last for each in set(timeline.segments).difference(later) if each.last <= later[-1].last], default=0)
    return later[0].first <= reached and not any(base.name.point > reached for base in timeline.bases)


def _logs_from_forks(timelines: Iterable[LogLineage]) -> list[LogName]:
    """Return the log objects that reach their timeline's fork. Before those, a survivor ships the earlier timeline."""
    own = [each for timeline in timelines for each in timeline.segments if each.last >= timeline.lineage.fork]
    return [log for each in own if (log := parse_log_name(each.name))]


def _writer(name: str) -> str:
    log = parse_log_name(name)
    assert log is not None, "the catalog has entries of no other objects"
    return log.node


def _is_later(base: BaseName, shard: ShardId, kept: tuple[int, LogIndex], known: Container[ShardId]) -> bool:
    if base.shard == shard:
        return (base.timeline, base.point) > kept
    return base.shard not in known and base.timeline >= kept[0]


def _supersedes(catalog: Catalog, one: LogName, other: LogName) -> bool:
    """Whether `one` was written no earlier than `other`."""
    if one.node == other.node:
        return (one.boot, one.number) >= (other.boot, other.number)
    return other.node not in catalog.misdated and is_clearly_later(one.day, other.day)
