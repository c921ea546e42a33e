"""Finds what an archive has of shards that lost their majority, and the surviving replicas lack."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain

from cluster.errors import ArchiveDamaged
from cluster.ids import LogIndex, Term
from cluster.placement.recovery import ShardRecovery
from cluster.raft.messages import Run
from cluster.restore.catalog import Archive, Catalog
from cluster.restore.past import Line, Stretch
from cluster.storage.keys import INDEX_MAX

PORTION_BYTES = 1024 * 1024
"""Entries that are sent to a node at a time, unless a single one is larger."""


def newer_entries(archive: Archive, catalog: Catalog, survivor: ShardRecovery) -> list[Stretch]:
    """What continues the log of a survivor; nothing if that is as new as the archive.

    Raises ArchiveDamaged, also if entries are missing between the two, and Unavailable. If the catalog is not whole, older
    objects may have them.
    """
    for (shard, number), line in catalog.lines.items():
        if shard != survivor.shard or line.lineage.fork != survivor.recovered or survivor.from_line not in (0, number):
            continue
        there = line.chain(None)
        if not there:
            continue
        if _newest(archive, line, there[-1]) <= (survivor.last_term, survivor.last_index):
            continue
        first = _common(archive, there, survivor)
        if there[0].first > first:
            sure = f"{survivor.source} is only sure of those up to {survivor.commit_index}"
            begins = f"the archive has the entries of shard {shard} from {there[0].first} on"
            raise ArchiveDamaged(f"{begins}, and {sure}", object=there[0].name)
        return [each._replace(first=max(each.first, first)) for each in there if each.last >= first]
    return []


def _newest(archive: Archive, line: Line, end: Stretch) -> tuple[Term, LogIndex]:
    """Term and index of the last entry. That of an idle shard is in older objects, or deleted there, and a base tells its term.
    If none does, it counts as newer than all others.
    """
    runs = archive.entries(end)
    terms = [runs[-1].term] if runs else [base.end.term for base in line.bases if base.name.point == end.last]
    return max(terms, default=Term(INDEX_MAX)), end.last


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


def portions(archive: Archive, stretches: Iterable[Stretch]) -> Iterator[Run]:
    """These entries as they are sent: as many of one term as fit. Raises ArchiveDamaged and Unavailable."""
    first, term, size = LogIndex(0), Term(0), 0
    payloads: list[bytes] = []
    for run in chain.from_iterable(archive.entries(each) for each in stretches):
        for index, payload in enumerate(run.payloads, run.first_index):
            if payloads and (run.term != term or size + len(payload) > PORTION_BYTES):
                yield Run(first, term, payloads)
                payloads = []
            if not payloads:
                first, term, size = LogIndex(index), run.term, 0
            payloads.append(payload)
            size += len(payload)
    if payloads:
        yield Run(first, term, payloads)
