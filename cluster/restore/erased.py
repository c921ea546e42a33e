"""Leaves out of a restore what was erased after the moment that is restored."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from cluster.archive.erased import ErasedName, decode_erased, hash_of, parse_erased_name
from cluster.archive.names import ERASED
from cluster.ids import DocumentId, LogIndex, ShardId
from cluster.raft.messages import Run
from cluster.restore.catalog import Archive, sound
from cluster.restore.past import Past, Stretch
from cluster.shard.apply.erasures import order_of
from cluster.shard.apply.shelving import SHELVES
from cluster.shard.model.entries import SPLIT_MARK, TIME_PRINCIPAL, Command, CommandKind, decode_entry, encode_entry

_NOTHING = Command(CommandKind.SEND, "", "", "", b"{}", TIME_PRINCIPAL, b"", 0, 0, b"")
"""Stands for a command that is left out, because the places of the others decide on their random numbers. No document has an
empty name, so nothing comes of it."""


class Erased:
    """Documents that are left out. hashes: see `cluster.archive.erased`."""

    def __init__(self, cluster: str, hashes: frozenset[bytes]) -> None:
        self._cluster = cluster
        self._hashes = hashes

    def __contains__(self, document: DocumentId) -> bool:
        return bool(self._hashes) and hash_of(self._cluster, document) in self._hashes

    def __len__(self) -> int:
        return len(self._hashes)

    def without(self, run: Run) -> Run:
        """These entries without the commands of the documents."""
        return replace(run, payloads=[self._without(payload) for payload in run.payloads]) if self._hashes else run

    def _without(self, payload: bytes) -> bytes:
        if not payload or payload[0] == SPLIT_MARK:
            return payload
        entry = decode_entry(payload)
        kept = [_NOTHING if DocumentId(each.space, each.key) in self else each for each in entry.commands]
        if _NOTHING not in kept:
            return payload
        if entry.commands[0].kind in SHELVES:  # these entries have nothing else, and no random numbers
            kept = [each for each in kept if each is not _NOTHING]
        return encode_entry(replace(entry, commands=kept))


def erased_later(archive: Archive, pasts: Mapping[ShardId, Past]) -> Erased:
    """What was erased by commands that are not restored. The others erase it again when they are replayed.

    Raises ArchiveDamaged if a note cannot be read: nobody knows then what must not come back.
    """
    found = {name: parse_erased_name(name) for name in archive.names(ERASED)}
    restored = {name for name, erased in found.items() if erased is not None and _is_restored(erased, pasts.get(erased.shard))}
    # A survivor ships entries again, in its new line. So one erasure can have several notes, and only the first is restored.
    places = {name: None if erased is None else erased._replace(line=0) for name, erased in found.items()}
    later = {place for name, place in places.items() if name not in restored}
    wanted = [name for name, place in places.items() if place in later]
    notes = dict(sound(archive.each(wanted, lambda name, body: decode_erased(name, body, archive.cluster))))
    replayed = {(places[name], hashed) for name, hashed in notes.items() if name in restored}
    left_out = [hashed for name, hashed in notes.items() if (places[name], hashed) not in replayed]
    return Erased(archive.cluster, frozenset(left_out))


def last_history_erasure(archive: Archive, entries: Iterable[Stretch]) -> LogIndex | None:
    """The last of these entries that erased only the history of a document. A restore that ends before it must omit the whole
    document, although the document still exists. Raises ArchiveDamaged.
    """
    notes = [note for name in archive.names(ERASED) if (note := parse_erased_name(name)) is not None]
    found = []
    for stretch in entries:
        for shard, line, index, offset in notes:
            if (shard, line) == (stretch.shard, stretch.line) and stretch.first <= index <= stretch.last:
                (run,) = archive.entries(stretch._replace(first=index, last=index))
                if order_of(decode_entry(run.payloads[0]).commands[offset].payload).history:
                    found.append(index)
    return max(found, default=None)


def _is_restored(erased: ErasedName, past: Past | None) -> bool:
    """Whether the entry that erased a document is among those from which its shard is restored, or in its base.

    Both may belong to a later line than the entry: then they have what the shard had when it was recovered.
    """
    if past is None:
        return False
    (shard, line, entry, _), base = erased, None if past.base is None else past.base.name
    if base is not None and base.shard == shard and (base.line, base.point) >= (line, entry):
        return True
    return any(each.shard == shard and (each.line, each.last) >= (line, entry) for each in past.entries)
