"""The archive as a source for a quorum recovery: its histories of each shard, and the data to send to each node."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import chain, pairwise

from cluster.errors import ArchiveDamaged, StorageDamaged
from cluster.ids import SYSTEM_SHARD, DocumentId, LogIndex, ShardId, Term
from cluster.node.restore.catalog.catalog import Archive, Catalog, read_catalog, sound
from cluster.node.restore.catalog.dependencies import Load, MissingObjects
from cluster.node.restore.catalog.fallback import bases_to_exclude
from cluster.node.restore.catalog.overlaps import Overlaps, has_taken_over, successors_of
from cluster.node.restore.catalog.provenance import Provenance
from cluster.node.restore.catalog.replayed import Erasure
from cluster.node.restore.catalog.source import Base, LogSegment, RestoreSource
from cluster.node.restore.catalog.timeline_order import abandoned_until_ms
from cluster.node.restore.catalog.unreadable import UnreadableObject, hiding_objects, later_bases
from cluster.node.restore.planning.consistency import restored_ms_at
from cluster.node.restore.planning.erased import erased_key_hashes, logged_erasures, lost_erasures
from cluster.node.restore.planning.later_metadata import metadata_after
from cluster.node.restore.planning.sources import NEVER, ArchivedRanges
from cluster.node.restore.planning.stale import StaleCopies, last_owned
from cluster.raft.messages import Run
from cluster.shard.archive.bases import Records
from cluster.shard.archive.erasure_markers import ErasureMarkerName, parse_erased_name
from cluster.shard.archive.names import ERASED
from cluster.shard.map.hashing import HASH_SPACE, Interval, key_hash
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.document import decode_head
from cluster.shard.model.entries import SPLIT_MARK, CommandKind, Isolation, decode_entry
from cluster.shard.recovery.plan import Origin, RecoveryPlan, ShardRecovery, StaleEnd
from cluster.shard.recovery.surveys import NO_GAP, UNKNOWN_TERM, ArchivedHistory, DocumentEntry, SurvivingReplica
from cluster.shard.storage.keys import document_of

PORTION_BYTES = 1024 * 1024
"""The maximum size of the entries or checkpoints in one request to a node, unless a single one is larger."""
_LOST_SINCE = "the archived commands since then will be lost"
_CREATIONS = (CommandKind.CREATE, CommandKind.FORK, CommandKind.IMPORT)


class ArchiveSource:
    """The archived data from which one quorum recovery can rebuild shards.

    The constructor reads the archive's catalog, and raises ArchiveDamaged if an object changes while it is being read.

    starts: the first hash of each shard that the survivors know.
    replicas: all copies on the survivors. They reveal a stale range even if the archive has nothing of their shards.
    histories: the candidates to recover from. They are the newest entries of every timeline, and every usable base together
    with the entries after it.
    highest_timeline: see `Catalog`.
    """

    def __init__(self, archive: Archive, starts: Mapping[ShardId, int], replicas: Iterable[SurvivingReplica] = ()) -> None:
        self.archive = archive
        # A survivor that was offline, or a shard that was idle, needs objects from older days.
        self._catalog = catalog = read_catalog(archive, whole=True)
        self.highest_timeline = catalog.highest_timeline
        self.provenance = Provenance(archive, catalog)
        self._known = frozenset(starts)
        self._starts = frozenset(starts.values())
        self._surviving = [
            ArchivedHistory(
                each.shard,
                starts[each.shard],
                each.end,
                each.timeline,
                NEVER,
                each.last_term,
                each.last_index,
                0,
                complete=False,
            )
            for each in replicas
            if each.shard in starts
        ]
        ends = dict(pairwise([*sorted(set(starts.values())), HASH_SPACE]))
        known = {shard: (start, ends[start]) for shard, start in starts.items()}
        self._ranges = ArchivedRanges(catalog, _widen_ranges(archive, catalog, known))
        self._find_histories()

    @property
    def problems(self) -> Mapping[str, str]:
        """See `Catalog`."""
        return self._catalog.problems

    def fall_back(self, loads: Sequence[Load], lacks: MissingObjects) -> bool:
        """Withdraw the histories whose bases these loads cannot use. Returns whether the recovery needs a new plan."""
        if bases := bases_to_exclude(self.archive, self._catalog, loads, lacks):
            self._catalog = self._catalog.excluding(bases).with_new_problems(lacks.problems)
            self._ranges = self._ranges.with_sources_of(self._catalog)
            self._find_histories()
        return bool(bases)

    def _find_histories(self) -> None:
        archive = self.archive
        catalog = self._catalog
        ranges = self._ranges
        newest, _ = catalog.sources()

        self.histories: list[ArchivedHistory] = []
        for (shard, number), timeline in catalog.timelines.items():
            segments = timeline.chain(None)
            if shard in ranges.newest and segments and not timeline.ends_before_fork:
                term = _last_term(archive, timeline.bases, segments[-1])
                time_ms = max(each.time_ms for each in segments)
                owned = ranges.newest[shard]
                first = segments[0].first
                last = segments[-1].last
                history = ArchivedHistory(shard, *owned, number, first, term, last, time_ms, complete=False)
                history = replace(history, splits=tuple(ranges.splits_in(segments)), heals=ranges.heals_in(segments))
                terms = tuple([(each, *span) for each, span in sorted(timeline.terms.items())])
                self.histories.append(replace(history, isolations=ranges.isolations_of(shard, number), terms=terms))

        sources = {
            replace(history, last_term=_term_of(archive, source), unhealed=_unhealed(archive, catalog, history, source)): source
            for shard in ranges.newest
            for history, source in ranges.histories(shard, newest.get(shard), earlier=True)
        }
        overlaps = Overlaps(each for each in (*self.histories, *sources, *self._surviving) if each.shard in self._known)
        stale = StaleCopies(archive, catalog, ranges)
        self._sources = {
            stale.narrow(overlaps.without_stale_range(archive, history, source), source, self._starts): source
            for history, source in sources.items()
        }

        self._successors = successors_of(archive, self._sources, self._surviving)
        self.histories += [each for each in self._sources if not self._is_replaced(each)]

    def _is_replaced(self, history: ArchivedHistory) -> bool:
        """Whether a recovery abandoned a history, and later timelines cover its range. An outdated map may still list it."""
        if history not in self._successors:
            return False
        successor = self._successors[history]
        reached = successor.end
        for start, end in sorted((each.start, each.end) for each in self._sources if each.timeline >= successor.timeline):
            reached = max(reached, end) if start <= reached else reached
        return reached >= history.end

    def hidden_entries(self, plan: RecoveryPlan) -> Iterator[UnreadableObject]:
        """Yield, for each shard of a plan, an unreadable object that may prevent it from keeping later entries."""
        known = self._known.union(each.shard for each in self.histories)
        ends = {each.shard: (each.timeline, each.last_index) for each in sorted(self.histories, key=lambda each: each.recency)}
        if not self.problems:
            return

        for order in plan.shards:
            source = self._sources[order.archived] if order.origin is Origin.ARCHIVE and order.archived else None
            hiding = [*hiding_objects(self._catalog, order.shard, order.kept, known, source), *self._bases_of_ancestors(order)]
            has = order.extent.timeline, order.extent.index
            if order.origin is not Origin.PARENT and has < ends.get(order.shard, has):
                later = f"has entries of shard {order.shard} up to {ends[order.shard][1]}"
            elif hiding:
                later = f"may have later entries of shard {order.shard}"
            else:
                continue

            name = min(hiding or self.problems)
            last = order.extent.index if order.halted_at else order.kept[1]
            yield UnreadableObject(name, f"the archive {later}, and only those up to {last} can be used: {self.problems[name]}")

    def _bases_of_ancestors(self, order: ShardRecovery) -> Iterator[str]:
        """Yield the unreadable bases that may have a newer copy of a range whose source ends before its split."""
        first = max([order.log_start, *[each.at for each in order.all_splits if each.at <= order.start]])
        if first < order.start:
            ancestors = {shard for shard, (start, _) in self._ranges.newest.items() if first <= start < order.start}
            yield from later_bases(self._catalog, ancestors - {SYSTEM_SHARD}, self._with_stale_end(order).kept)

    def name_unplaced(self, plan: RecoveryPlan) -> RecoveryPlan:
        """Return the plan with a warning about each archived shard that has entries but no known hash range.

        The parent of such a shard is unknown, so the warning is added to every planned shard that is not in a later timeline.
        A shard that the plan revives after a recovery abandoned it gets a warning too, as does a range that may be stale.
        Each of these warnings requires `--give-up`. The plan also records where each stale copy ends.
        """
        placed = self._known.union(each.shard for each in self.histories)
        shards = [self._name_newer_timelines(self._name_unknown_children(each)) for each in plan.shards]
        for (shard, number), timeline in sorted(self._catalog.timelines.items()):
            last = max([each.last for each in timeline.segments if each.first <= each.last], default=0)
            if last and shard not in placed:
                caution = (
                    f"the archive has entries of shard {shard} up to {last}, which may belong to this range and will be lost"
                )
                shards = [
                    each.abandoning(shard, caution) if each.end and self._proven_timeline(each) <= number else each
                    for each in shards
                ]
        return replace(plan, shards=tuple(map(self._with_stale_end, self._name_heirs(self._name_takeovers(shards)))))

    def _name_takeovers(self, orders: Iterable[ShardRecovery]) -> Iterable[ShardRecovery]:
        """Warn of each shard that continues although an earlier recovery gave its range to another.

        If that shard has a quorum, the warning goes to the other shard, which is recovered without the range.
        """
        planned = {each.shard: each for each in orders}
        timelines = dict(sorted((each.shard, each.timeline) for each in self._surviving if each.last_index))
        by_age = sorted(self._successors.items(), key=lambda each: each[1].recency)
        for shard, later in {history.shard: successor for history, successor in by_age}.items():
            order = planned.get(shard)
            heir = planned.get(later.shard)
            if order is not None and order.kept[0] < later.timeline:
                caution = f"an earlier recovery gave this range to shard {later.shard}: {_LOST_SINCE}"
                planned[shard] = order.abandoning(later.shard, caution)
            elif order is None and heir is not None and timelines.get(shard, math.inf) < later.timeline == heir.kept[0]:
                caution = f"an earlier recovery gave it the range that shard {shard} keeps: in that range, {_LOST_SINCE}"
                planned[heir.shard] = heir.abandoning(later.shard, caution)
        return planned.values()

    def _name_heirs(self, orders: Iterable[ShardRecovery]) -> Iterable[ShardRecovery]:
        """Warn of each archived shard that no survivor knows, and whose range stays with an older shard outside the plan.

        The planner checks only the planned ranges. The warning goes to the nearest of them to the left, the likely parent.
        """
        planned = {each.shard: each for each in orders}
        ranged = sorted([each for each in planned.values() if each.end], key=lambda each: each.start, reverse=True)
        by_age = sorted(self._surviving, key=lambda each: (each.timeline, -each.end))
        keepers = {each.shard: each for each in by_age if each.last_index and each.shard not in planned}
        unknown = [each for each in self.histories if each.shard not in self._known and each.shard not in planned]

        for heir in {each.shard: each for each in sorted(unknown, key=lambda each: each.recency)}.values():
            parent = next((each.shard for each in ranged if each.start <= heir.start), None)
            for keeper in keepers.values():
                if (
                    parent is not None
                    and keeper.timeline < heir.timeline
                    and keeper.start < heir.end
                    and heir.start < keeper.end
                ):
                    has = f"the archive has later entries of shard {heir.shard} in the range that shard {keeper.shard} keeps"
                    planned[parent] = planned[parent].abandoning(heir.shard, f"{has}: they are lost")
        return planned.values()

    def _with_stale_end(self, order: ShardRecovery) -> ShardRecovery:
        """Record where an ancestor's copy of a range ends, if nothing shows that it has owned the range since a recovery."""
        history = order.archived
        if order.origin is not Origin.ARCHIVE or history is None or history.start == order.start:
            return order
        source = self._sources[history]
        last = last_owned(self.archive, history, source, order.start, self._ranges.splits_in(source.entries))
        if last == source.last:
            return order
        return replace(
            order, stale_end=StaleEnd(source.lineage.until(last).timeline, last, restored_ms_at(self.archive, source, last))
        )

    def _name_unknown_children(self, order: ShardRecovery) -> ShardRecovery:
        """Warn of the shards that no survivor knows, and of whose ranges the source may have only a stale copy."""
        history = order.archived
        if order.origin is not Origin.ARCHIVE or history is None:
            return order
        unknown = [each for each in self.histories if each.shard not in self._known]
        inside = [each for each in Overlaps(unknown).within(history) if each.start < order.end and order.start < each.end]
        for child in {each.shard: each for each in sorted(inside, key=lambda each: each.recency)}.values():
            if not has_taken_over(self.archive, self._sources[history], child):
                has = f"the archive has entries of shard {child.shard} in this range, up to {child.last_index}"
                order = order.abandoning(child.shard, f"{has}: they are lost")
        return order

    def _name_newer_timelines(self, order: ShardRecovery) -> ShardRecovery:
        """Warn of the timelines that are newer than the source, despite their lower numbers
        (`cluster.node.restore.catalog.timeline_order`).
        """
        history = order.archived
        if order.origin is not Origin.ARCHIVE or history is None:
            return order
        until_ms = partial(abandoned_until_ms, self._catalog.timelines, history.shard, self._sources[history].lineage)
        inside = [each for each in self.histories if each.shard == order.shard or order.start < each.start < order.end]
        for shard in sorted({each.shard for each in inside if each.time_ms > until_ms(each.timeline)}):
            has = f"shard {shard} has newer commands in a timeline with a lower number, as after a recovery with a wrong clock"
            order = order.abandoning(shard, f"{has}: they are lost, unless a survivor has them and you pass --without-archive")
        return order

    def _proven_timeline(self, order: ShardRecovery) -> int:
        """Return the newest timeline in which a source certainly owned its whole range
        (`cluster.node.restore.catalog.overlaps`).
        """
        if order.origin is not Origin.ARCHIVE or order.archived is None:
            return order.kept[0]
        source = self._sources[order.archived]
        return source.lineage.until(source.point).timeline

    def lost_erasures(self, plan: RecoveryPlan) -> list[ErasureMarkerName]:
        """Return the archived erasures that a plan does not keep, whose data therefore reappears. Raises Unavailable."""
        orders = {each.shard: self._with_stale_end(each) for each in plan.shards if each.shard != SYSTEM_SHARD}
        oldest = min(map(self._proven_timeline, orders.values()), default=math.inf)
        hashes = erased_key_hashes(self._catalog.timelines)
        from_ancestors = [each for each in orders.values() if each.origin is not Origin.NOTHING and each.log_start < each.start]

        def is_kept(note: ErasureMarkerName) -> bool:
            at = hashes.get(note, HASH_SPACE)
            if any(each.start <= at < each.end and each.kept < (note.timeline, note.entry) for each in from_ancestors):
                return False  # the shard that logged the erasure may keep it, but no longer has the document
            order = orders.get(note.shard)
            if order is None:  # the shard has a quorum, or this or an earlier recovery lost its split
                return note.shard in self._known or note.timeline < oldest
            if order.stale_end is not None:
                return (note.timeline, note.entry) <= order.kept
            return order.origin is Origin.NOTHING or (note.timeline, order.start, note.entry) <= order.recency

        try:
            return list(lost_erasures(self.archive, self._catalog.timelines, is_kept))
        except ArchiveDamaged:  # a corrupt marker must not block a recovery, and its name suffices for a warning
            return [note for note in map(parse_erased_name, self.archive.names(ERASED)) if note and not is_kept(note)]

    @property
    def logged_erasures(self) -> dict[ErasureMarkerName, Erasure]:
        """The erasures in the archived log. Unlike a marker, each names its document and says what was erased."""
        return logged_erasures(self._catalog.timelines)

    def repeatable_erasures(self, plan: RecoveryPlan, lost: Iterable[ErasureMarkerName]) -> dict[ErasureMarkerName, Erasure]:
        """Return those of the lost erasures whose documents the log names, and the plan certainly keeps in an earlier state.

        In any other state, the key may belong to a document that was created afterward.
        """
        logged = self.logged_erasures
        orders = [each for each in plan.shards if each.origin is not Origin.NOTHING and not each.halted_at]

        def follows_source(note: ErasureMarkerName) -> bool:
            at = key_hash(*logged[note].document)
            ends = [max(each.kept, (each.from_timeline, each.saved)) for each in orders if each.start <= at < each.end]
            return any(end < (note.timeline, note.entry) for end in ends)

        return {note: logged[note] for note in sorted(lost) if note in logged and follows_source(note)}

    def erased_in_history_gaps(self, plan: RecoveryPlan) -> list[DocumentId]:
        """Return the documents whose last erasure is in the history gap of their source. Raises Unavailable.

        Their checkpoints reflect the erasure, but only its history row would delete the earlier rows, or keep those of a
        retired copy out.
        """
        orders = [each for each in plan.shards if each.history_gap != NO_GAP and not each.halted_at]
        if not orders:
            return []
        markers = set(self.archive.names(ERASED))  # a rejected erasure has none
        logged = {note: each for note, each in self.logged_erasures.items() if str(note) in markers}
        last = {logged[note].document: note for note in sorted(logged, key=lambda note: (note.timeline, note.entry))}

        def is_in_gap(order: ShardRecovery, document: DocumentId, note: ErasureMarkerName) -> bool:
            after, through = order.history_gap
            is_inherited = note.timeline < order.from_timeline and note.entry < order.recovered
            is_of_source = note.timeline == order.from_timeline or is_inherited
            return is_of_source and after < note.entry <= through and order.start <= key_hash(*document) < order.end

        return [document for document, note in last.items() if any(is_in_gap(each, document, note) for each in orders)]

    def later_metadata(self, plan: RecoveryPlan) -> ClusterMetadata | None:
        """Return the metadata at the end of the archive, if that lies beyond the system shard that a plan recovers."""
        ends = [(each.timeline, each.last_index) for each in self.histories if each.shard == SYSTEM_SHARD]
        for order in plan.shards:
            if order.shard == SYSTEM_SHARD and any(end > order.kept for end in ends):
                with suppress(ArchiveDamaged):  # the plan warns of the entries that it loses
                    return next(reversed(metadata_after(self.archive, self._catalog, order.kept)), None)
        return None

    def inherited_isolations(self, shard: ShardId, source: RestoreSource) -> list[Isolation]:
        """See `Catalog.inherited_isolations`."""
        return self._catalog.inherited_isolations(shard, source)

    def missing(self, order: ShardRecovery) -> RestoreSource | list[LogSegment]:
        """Return the data to send to a shard's source node: segments that extend a survivor's log, or a whole restore source.

        Raises Unavailable, and ArchiveDamaged if the segments do not connect to the survivor's log.
        """
        assert order.archived is not None, "the plan uses the archive"
        if order.origin is not Origin.SURVIVOR:
            return self._sources[order.archived]
        there = self._catalog.timelines[order.shard, order.archived.timeline].chain(None)
        first = _common(self.archive, there, order)
        if there[0].first <= first:
            return [each._replace(first=max(each.first, first)) for each in there if each.last >= first]
        sure = f"the known commit index of {order.source} is only {order.commit_index}"
        begins = f"the archive has the entries of shard {order.shard} only from index {there[0].first}"
        raise ArchiveDamaged(f"{begins}, and {sure}", object=there[0].name)


def _widen_ranges(archive: Archive, catalog: Catalog, known: Mapping[ShardId, Interval]) -> dict[ShardId, Interval]:
    """Return the widest range that each shard is known to have owned.

    If the archive lacks a split before a shard's first base, only the documents that its log created reveal the wider range.
    """
    widened = dict(known)
    ends = sorted({end for _, end in known.values()})
    for shard, (start, end) in known.items():
        timelines = catalog.timelines.of(shard).values()
        if shard != SYSTEM_SHARD and end < HASH_SPACE:
            based = min([base.name.point for timeline in timelines for base in timeline.bases], default=NEVER)
            entries = [each for timeline in timelines for part in timeline.chains()[:1] if part[0].first == 1 for each in part]
            highest = max(_created_hashes(archive, [each for each in entries if each.first <= based]), default=start)
            widened[shard] = start, max(end, ends[bisect_right(ends, highest)])
    return widened


def _created_hashes(archive: Archive, entries: Iterable[LogSegment]) -> Iterator[int]:
    for run in chain.from_iterable(map(archive.entries, entries)):
        for payload in run.payloads:
            commands = decode_entry(payload).commands if payload and payload[0] != SPLIT_MARK else ()
            yield from [key_hash(each.space, each.key) for each in commands if each.kind in _CREATIONS]


def _term_of(archive: Archive, source: RestoreSource) -> Term:
    """Return the term of a restore source's last entry, or of its base."""
    if source.entries:
        return _last_term(archive, (), source.entries[-1])
    return UNKNOWN_TERM if source.base is None else source.base.end.term


def _unhealed(archive: Archive, catalog: Catalog, history: ArchivedHistory, source: RestoreSource) -> tuple[DocumentEntry, ...]:
    """Return the heals that precede a base, but that the replica which wrote it had rejected. Heals are rare."""
    logged = sorted(catalog.heals.get((history.shard, history.timeline), ()))
    heals = {each.document: each for each in logged if each.entry <= source.point}
    if source.base is None or not heals:
        return ()

    found = []
    with suppress(ArchiveDamaged, StorageDamaged):  # a plan that loads this base reports the damage
        for _, records in sound(archive.records(source.base)):
            for stored, body in records:
                heal = heals.get(document_of(stored))
                if heal is not None and decode_head(body).epoch < heal.epoch:
                    found.append(DocumentEntry(str(heal.document), heal.entry))
    return tuple(found)


def _last_term(archive: Archive, bases: Iterable[Base], end: LogSegment) -> Term:
    """Return the term of the last entry.

    An idle shard's last entry is in an older or deleted object, so its term comes from a base. If no base records it, the entry
    counts as newer than all others.
    """
    runs = archive.entries(end) if end.first <= end.last else []
    terms = [runs[-1].term] if runs else [base.end.term for base in bases if base.name.point == end.last]
    return max(terms, default=UNKNOWN_TERM)


def _common(archive: Archive, there: list[LogSegment], survivor: ShardRecovery) -> LogIndex:
    """Return the first index to send to a survivor.

    If the archive has the survivor's last entry, that entry is sent again: within one history
    (`cluster.node.restore.catalog.provenance`), it proves that the logs match up to there. Otherwise they are known to match
    only up to the survivor's commit index, which is low after a restart.
    """
    last = survivor.last_index
    for segment in there:
        if segment.first <= last <= segment.last:
            (run,) = archive.entries(segment._replace(first=last, last=last))
            if run.term == survivor.last_term:
                return last
    return LogIndex(survivor.commit_index + 1)


def record_portions(archive: Archive, source: RestoreSource, order: ShardRecovery) -> Iterator[Records]:
    """Yield the shard's checkpoints from the base, in request-sized batches. Raises ArchiveDamaged and Unavailable."""
    if source.base is None:
        return

    portion: Records = []
    size = 0
    for _, records in sound(archive.records(source.base)):
        for stored, body in records:
            if order.shard == SYSTEM_SHARD or order.start <= key_hash(*document_of(stored)) < order.end:
                if portion and size + len(body) > PORTION_BYTES:
                    yield portion
                    portion = []
                    size = 0
                portion.append((stored, body))
                size += len(stored) + len(body)
    if portion:
        yield portion


def portions(archive: Archive, segments: Iterable[LogSegment], forks: Iterable[LogIndex] = ()) -> Iterator[Run]:
    """Yield the entries in request-sized runs of one term each. A new run starts at each index in `forks`.

    Raises ArchiveDamaged and Unavailable.
    """
    first = LogIndex(0)
    term = Term(0)
    size = 0
    breaks = set(forks)
    payloads: list[bytes] = []
    for run in chain.from_iterable(archive.entries(each) for each in segments):
        for index, payload in enumerate(run.payloads, run.first_index):
            if payloads and (run.term != term or index in breaks or size + len(payload) > PORTION_BYTES):
                yield Run(first, term, payloads)
                payloads = []
            if not payloads:
                first = LogIndex(index)
                term = run.term
                size = 0
            payloads.append(payload)
            size += len(payload)
    if payloads:
        yield Run(first, term, payloads)
