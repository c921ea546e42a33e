"""Checks that the sources of a restore or recovery are readable and have their code. A shard would wait for that for ever.

Nodes ship code before the commands that name it. But these do not wait for ever, and earlier releases left the code to the log
of the system shard, which another node may ship.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Sequence
from datetime import UTC, datetime

from cluster.archive.names import code_name
from cluster.errors import ArchiveDamaged
from cluster.ids import DocumentId
from cluster.raft.messages import Run
from cluster.restore.catalog import Archive, sound
from cluster.restore.past import Base, Past, Stretch
from cluster.shard.apply.kinds import NEED_CODE
from cluster.shard.model.document import decode_head, packs_of
from cluster.shard.model.entries import SPLIT_MARK, decode_entry
from cluster.shard.system.program import SYSTEM_CODE
from cluster.storage.keys import document_of


def check_sources(
    archive: Archive,
    sources: Sequence[Past | list[Stretch]],
    deployed: Iterable[bytes] = (),
    unpacks: Callable[[Base, DocumentId], bool] = lambda base, document: False,
) -> None:
    """Read each object of these sources once. deployed: the hashes of code that is available besides the archive's.
    unpacks: whether a cold document of a base is read from its pack. A recovery reads none.

    Raises ArchiveDamaged if an object is damaged, or code or a pack that it needs is missing.
    """
    check = _CodeCheck({*archive.codes, *deployed, SYSTEM_CODE})
    packs: set[str] = set()
    for base in dict.fromkeys([each.base for each in sources if isinstance(each, Past) and each.base is not None]):
        for _, records in sound(archive.records(base)):
            for stored, body in records:
                document = document_of(stored)
                check.check_record(document, body)
                if base.end.packs and unpacks(base, document):
                    packs |= packs_of([body])
    for _ in sound(archive.packs(sorted(packs))):
        pass
    wanted: dict[str, list[Stretch]] = {}
    for each in sources:
        for stretch in each.entries if isinstance(each, Past) else each:
            wanted.setdefault(stretch.name, []).append(stretch)
    for name, pieces in sound(archive.logs(wanted)):
        for stretch in wanted[name]:
            for run in stretch.cut(pieces):
                check.note(run)
    check.check_entries()


class _CodeCheck:
    """there: the hashes of the code that is restored."""

    def __init__(self, there: Container[bytes]) -> None:
        self._there = there
        self._lacking: tuple[int, bytes] | None = None
        """The time of the earliest entry that lacks code, and the hash of that."""

    def check_record(self, document: DocumentId, body: bytes) -> None:
        """Raises ArchiveDamaged if a document could not run."""
        head = decode_head(body)
        if head.alive and head.code_hash not in self._there:
            name = code_name(head.code_hash)
            raise ArchiveDamaged(f"{name} is missing, and {document} needs it", object=name)

    def note(self, run: Run) -> None:
        """These entries are restored. They come in any order."""
        for payload in run.payloads:
            if payload and payload[0] != SPLIT_MARK:
                entry = decode_entry(payload)
                for command in entry.commands:
                    if command.kind in NEED_CODE and command.code_hash not in self._there:
                        found = (entry.now_ms, command.code_hash)
                        self._lacking = min(self._lacking or found, found)

    def check_entries(self) -> None:
        """Raises ArchiveDamaged if one of the entries could not be replayed."""
        if self._lacking is not None:
            time_ms, code_hash = self._lacking
            name, before = code_name(code_hash), f"{datetime.fromtimestamp((time_ms - 1) // 1000, UTC):%Y-%m-%d %H:%M:%S}"
            raise ArchiveDamaged(f"{name} is missing, and commands need it; --at '{before}' ends before them", object=name)
