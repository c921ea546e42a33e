"""Reads old commands of one document, which nodes have deleted from their disks, from the archive.

A node's history begins somewhere. The objects that join up to there are one history with it, whichever nodes wrote them:

    n1   1 ────── 40 ────── 90
    n2   1 ─────────── 60 ─────────── 120
    this node's disk                110 ──── 150

Objects before a gap are left out: nobody could run the commands behind it. An erasure leaves such a gap.

Of a document that nobody uses, even the last row may be in the archive alone: in the pack that has its record.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from cluster.archive.history import HistoryName, Place, Rows, decode_history, history_folder, parse_history_name
from cluster.archive.objects import Objects
from cluster.archive.packs import decode_pack
from cluster.errors import ArchiveDamaged
from cluster.ids import DocumentId, ShardId
from cluster.shard.model.entries import decode_first_row, is_cut
from cluster.shard.persistence.last_rows import returned
from cluster.storage.engine import Batch
from cluster.storage.history import HistoryStore, StoredCommands
from cluster.storage.keys import record_name
from cluster.storage.memory import MemoryEngine

OBJECTS_MAX: Final = 4
"""Objects that are read for one page."""


class OlderPage(NamedTuple):
    """epochs: those of which the archive has commands, in order. earliest: the first index of the epoch that was asked for; 0
    if there is none. rows: of that epoch, in order; the first has the command that was asked for. record: see `first_record`.
    """

    epochs: list[int]
    earliest: int
    rows: Rows
    record: bytes


NOTHING_OLDER: Final = OlderPage([], 0, [], b"")


def joined(names: list[HistoryName], until: Place) -> list[HistoryName]:
    """The objects that lead up to a position without a gap, in order, without those that others contain."""
    chain: list[HistoryName] = []
    for name in sorted(names, key=lambda each: (each.start, [-part for part in each.until])):
        if name.start >= until:
            break
        if chain and name.start > chain[-1].until:
            chain = []
        if not chain or name.until > chain[-1].until:
            chain.append(name)
    return chain if chain and chain[-1].until >= until else []


def read_older(
    cluster: str, document: DocumentId, own: StoredCommands, epoch: int, first: int, limit: int, objects: Objects
) -> OlderPage:
    """Some commands of an epoch from the index `first` on, 0 for the earliest. own: the first value that the asking node
    has itself. The page may end early: then there are more behind it.

    Raises ArchiveDamaged, and Unavailable.
    """
    if not is_cut(own.body):
        return NOTHING_OLDER
    until = own.first
    named = [parse_history_name(name) for name in objects.names(history_folder(cluster, document))]
    chain = joined([name for name in named if name is not None], until)
    there = [name for name in chain if name.start[0] == epoch]
    earliest = there[0].start[1] if there else 0
    wanted = first or earliest
    end = wanted + limit if wanted >= earliest else 0
    rows: Rows = []
    read = 0
    for name, behind in zip(there, [*[each.start for each in there[1:]], until], strict=False):
        if wanted < end and read < OBJECTS_MAX and (epoch, wanted) < min(name.until, behind):
            content = decode_history(str(name), objects.read(str(name)), cluster)
            # Where objects overlap, the later one counts: the earlier one may end with commands that were abandoned.
            rows += [row for row in content if row[0] + row[1] > wanted and (epoch, row[0]) < behind]
            wanted = rows[-1][0] + rows[-1][1] if rows else end
            read += 1
    begins = bool(rows) and chain[0].start == (epoch, rows[0][0])
    record = decode_first_row(rows[0][2]).record if begins else None
    return OlderPage(list(dict.fromkeys([name.start[0] for name in chain])), earliest, rows, record or b"")


def read_packed(cluster: str, document: DocumentId, pack: str, objects: Objects) -> HistoryStore:
    """The history that a document will have when its record comes back from this pack: the last row. Raises ArchiveDamaged, and
    Unavailable.
    """
    records, rows = decode_pack(pack, objects.read(pack), cluster)
    name = record_name(document)
    row = next((StoredCommands(*row[1:]) for row in rows if row[0] == name), None)
    if row is None:
        raise ArchiveDamaged(f"{pack} does not have the last command of {document}", object=pack)
    engine, batch = MemoryEngine(), Batch()
    history = HistoryStore(engine, ShardId(0))
    history.append(batch, document, row.epoch, row.first_index, row.count, returned(row, dict(records)[name]))
    engine.write(batch)
    return history
