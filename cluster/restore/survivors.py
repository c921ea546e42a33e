"""The archive as a source of a quorum recovery: what it has of each shard, and what a node must be sent."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain

from cluster.archive.bases import Records
from cluster.errors import ArchiveDamaged
from cluster.ids import SYSTEM_SHARD, LogIndex, ShardId, Term
from cluster.placement.recovery_plan import Origin, ShardRecovery
from cluster.placement.surveys import ArchivedHistory
from cluster.raft.messages import Run
from cluster.restore.catalog import Archive, Catalog, sound
from cluster.restore.code import CodeCheck
from cluster.restore.past import Base, Past, Stretch, past_of
from cluster.shard.system.program import SYSTEM_CODE
from cluster.shardmap.hashing import HASH_SPACE, Interval, key_hash
from cluster.storage.keys import document_of

PORTION_BYTES = 1024 * 1024
"""Entries or records that are sent to a node at a time, unless a single one is larger."""
_UNKNOWN_TERM = Term(1 << 62)
_NEVER = LogIndex(1 << 62)


def archived_histories(archive: Archive, catalog: Catalog, starts: dict[ShardId, int]) -> list[ArchivedHistory]:
    """The newest entries of every line. starts: the first hash of the shards that survivors know. Raises ArchiveDamaged."""
    pasts, _ = catalog.pasts()
    ranges = _ranges(catalog, starts)
    found = []
    for (shard, number), line in catalog.lines.items():
        there = line.chain(None)
        if shard in ranges and there:
            term, time_ms = _last_term(archive, line.bases, there[-1]), max(each.time_ms for each in there)
            found.append(ArchivedHistory(shard, *ranges[shard], number, there[0].first, term, there[-1].last, time_ms, False))
    for shard, past in pasts.items():
        if shard in ranges:
            start, end = ranges[shard]
            end = min(end, past.base.end.end) if past.base is not None else end
            last = past.entries[-1] if past.entries else Stretch(LogIndex(past.point + 1), past.point, "", shard, 0)
            bases = [] if past.base is None else [past.base]
            term = _last_term(archive, bases, last)
            time_ms = max([each.time_ms for each in past.entries] + [each.end.now_ms for each in bases], default=0)
            # Only a line's own entries can be appended to a survivor's log, and they are listed above.
            found.append(ArchivedHistory(shard, start, end, past.lineage.line, _NEVER, term, last.last, time_ms, True))
    return found


def _ranges(catalog: Catalog, starts: dict[ShardId, int]) -> dict[ShardId, Interval]:
    """The range of each shard at the end of its newest line, as far as it is known. The end may be too high."""
    found = {shard: (start, 0 if shard == SYSTEM_SHARD else HASH_SPACE) for shard, start in starts.items()}
    splits = catalog.splits
    found |= {child: division.interval for child, division in splits.items()}
    for (shard, _), line in sorted(catalog.lines.items()):
        if line.bases and shard not in found:
            found[shard] = max(line.bases).end.start, max(line.bases).end.end
    for division in splits.values():
        if division.shard in found and found[division.shard][0] < division.split.at < found[division.shard][1]:
            found[division.shard] = found[division.shard][0], division.split.at
    return found


def _last_term(archive: Archive, bases: Iterable[Base], end: Stretch) -> Term:
    """The term of the last entry. That of an idle shard is in older objects, or deleted there, and a base tells its term. If
    none does, the entry counts as newer than all others.
    """
    runs = archive.entries(end) if end.first <= end.last else []
    terms = [runs[-1].term] if runs else [base.end.term for base in bases if base.name.point == end.last]
    return max(terms, default=_UNKNOWN_TERM)


def missing_past(archive: Archive, catalog: Catalog, order: ShardRecovery) -> Past | list[Stretch]:
    """What the source of a shard must be sent: the entries that continue its log, or else a whole past.

    Raises ArchiveDamaged if the archive has neither, and Unavailable. If the catalog is not whole, older objects may have them.
    """
    assert order.archived is not None, "the plan uses the archive"
    if order.origin is Origin.SURVIVOR:
        there = catalog.lines[order.shard, order.archived.line].chain(None)
        first = _common(archive, there, order)
        if there[0].first <= first:
            return [each._replace(first=max(each.first, first)) for each in there if each.last >= first]
        sure = f"{order.source} is only sure of those up to {order.commit_index}"
        begins = f"the archive has the entries of shard {order.shard} from {there[0].first} on"
        with suppress(ArchiveDamaged):
            if not order.cessions:
                return _past(catalog, order)
        raise ArchiveDamaged(f"{begins}, and {sure}", object=there[0].name)
    return _past(catalog, order)


def _past(catalog: Catalog, order: ShardRecovery) -> Past:
    owned = None if order.shard == SYSTEM_SHARD else (order.start, order.end)
    return past_of(catalog.lines, catalog.divisions, order.shard, interval=owned)


def _common(archive: Archive, there: list[Stretch], survivor: ShardRecovery) -> LogIndex:
    """Where to begin. The last entry of the survivor's log comes again if the archive has it too: that proves that the two are
    equal up to there. Otherwise only what the survivor knows to be committed is. After a restart that is little.
    """
    last = survivor.last_index
    for stretch in there:
        if stretch.first <= last <= stretch.last:
            (run,) = archive.entries(stretch._replace(first=last, last=last))
            if run.term == survivor.last_term:
                return last
    return LogIndex(survivor.commit_index + 1)


def check_readable(archive: Archive, wanted: Iterable[Past | list[Stretch]]) -> None:
    """Read everything that is to be sent. Raises ArchiveDamaged if an object is damaged, or code that it needs is missing."""
    check = CodeCheck(archive.codes | {SYSTEM_CODE})
    for each in wanted:
        base, stretches = (each.base, each.entries) if isinstance(each, Past) else (None, each)
        for _, records in sound(archive.records(base)) if base is not None else ():
            for stored, body in records:
                check.check_record(document_of(stored), body)
        for run in chain.from_iterable(map(archive.entries, stretches)):
            check.note(run)
    check.check_entries()


def record_portions(archive: Archive, past: Past, order: ShardRecovery) -> Iterator[Records]:
    """The records of the base that belong to the shard, as they are sent. Raises ArchiveDamaged and Unavailable."""
    portion: Records = []
    size = 0
    for _, records in sound(archive.records(past.base)) if past.base is not None else ():
        for stored, body in records:
            if order.shard == SYSTEM_SHARD or order.start <= key_hash(*document_of(stored)) < order.end:
                if portion and size + len(body) > PORTION_BYTES:
                    yield portion
                    portion, size = [], 0
                portion.append((stored, body))
                size += len(stored) + len(body)
    if portion:
        yield portion


def portions(archive: Archive, stretches: Iterable[Stretch], forks: Iterable[LogIndex] = ()) -> Iterator[Run]:
    """These entries as they are sent: as many of one term as fit. A portion begins at each of the `forks`.

    Raises ArchiveDamaged and Unavailable.
    """
    first, term, size, breaks = LogIndex(0), Term(0), 0, set(forks)
    payloads: list[bytes] = []
    for run in chain.from_iterable(archive.entries(each) for each in stretches):
        for index, payload in enumerate(run.payloads, run.first_index):
            if payloads and (run.term != term or index in breaks or size + len(payload) > PORTION_BYTES):
                yield Run(first, term, payloads)
                payloads = []
            if not payloads:
                first, term, size = LogIndex(index), run.term, 0
            payloads.append(payload)
            size += len(payload)
    if payloads:
        yield Run(first, term, payloads)
