"""Reads a document's old commands from the archive, after the nodes have deleted them from their disks.

Objects that connect to the start of a node's own history form one history with it, whichever nodes wrote them:

    n1   1 ────── 40 ────── 90
    n2   1 ─────────── 60 ─────────── 120
    this node's disk                110 ──── 150

Objects before a gap are ignored, because replay cannot cross the gap. An erasure leaves such a gap.

For a cold document, even the last history row may exist only in the archive, in the pack that holds its checkpoint.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from cluster.errors import ArchiveDamaged
from cluster.ids import DocumentId, ShardId
from cluster.shard.archive.history import HistoryName, HistoryPosition, Rows, decode_history, history_folder, parse_history_name
from cluster.shard.archive.objects import ObjectReader
from cluster.shard.archive.packs import decode_pack
from cluster.shard.model.entries import decode_first_row, is_cut
from cluster.shard.persistence.last_rows import encode_restored_row
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.history import HistoryStore, StoredCommands
from cluster.shard.storage.keys import checkpoint_name
from cluster.shard.storage.memory import MemoryEngine

OBJECTS_MAX: Final = 4
"""The maximum number of objects to read for one page."""


class OlderPage(NamedTuple):
    """One page of a document's archived command history.

    epochs: the epochs that have archived commands, in order.
    earliest: the first archived index of the requested epoch, or 0 if there is none.
    rows: history rows of that epoch, in order. The first contains the requested command.
    record: the checkpoint from which the archived history starts, if this page is at the start of the archived history;
    otherwise empty.
    """

    epochs: list[int]
    earliest: int
    rows: Rows
    record: bytes


NOTHING_OLDER: Final = OlderPage([], 0, [], b"")


def build_chain(names: list[HistoryName], until: HistoryPosition) -> list[HistoryName]:
    """Return the objects that lead up to `until` without a gap, in order, skipping those that others contain."""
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
    cluster: str, document: DocumentId, own: StoredCommands, epoch: int, first: int, limit: int, objects: ObjectReader
) -> OlderPage:
    """Read up to about `limit` commands of an epoch, starting at index `first`, or at the earliest index if that is 0.

    own: the first history row on the calling node's own disk.

    A page may end early even though more commands follow. Raises ArchiveDamaged and Unavailable.
    """
    if not is_cut(own.body):
        return NOTHING_OLDER
    until = own.first
    named = [parse_history_name(name) for name in objects.names(history_folder(cluster, document))]
    chain = build_chain([name for name in named if name is not None], until)
    there = [name for name in chain if name.start[0] == epoch]
    earliest = there[0].start[1] if there else 0
    wanted = first or earliest
    end = wanted + limit if wanted >= earliest else 0
    rows: Rows = []
    read = 0
    for name, behind in zip(there, [*[each.start for each in there[1:]], until], strict=False):
        if wanted < end and read < OBJECTS_MAX and (epoch, wanted) < min(name.until, behind):
            content = decode_history(str(name), objects.read(str(name)), cluster)
            # Where objects overlap, the later one wins, because the earlier one may end with abandoned commands.
            rows += [row for row in content if row[0] + row[1] > wanted and (epoch, row[0]) < behind]
            wanted = rows[-1][0] + rows[-1][1] if rows else end
            read += 1
    begins = bool(rows) and chain[0].start == (epoch, rows[0][0])
    record = decode_first_row(rows[0][2]).record if begins else None
    return OlderPage(list(dict.fromkeys([name.start[0] for name in chain])), earliest, rows, record or b"")


def read_packed(cluster: str, document: DocumentId, pack: str, objects: ObjectReader) -> HistoryStore:
    """Return the history that a cold document will have once it is loaded from `pack`, which is just its last row.

    Raises ArchiveDamaged and Unavailable.
    """
    records, rows = decode_pack(pack, objects.read(pack), cluster)
    name = checkpoint_name(document)
    row = next((StoredCommands(*row[1:]) for row in rows if row[0] == name), None)
    if row is None:
        raise ArchiveDamaged(f"{pack} does not contain the last command of {document}", object=pack)
    engine = MemoryEngine()
    batch = Batch()
    history = HistoryStore(engine, ShardId(0))
    history.append(batch, document, row.epoch, row.first_index, row.count, encode_restored_row(row, dict(records)[name]))
    engine.write(batch)
    return history
