"""Verifies a base backup and its dependencies before retention deletes the objects that it replaces.

Older bases and log entries can hold the only other copy of a checkpoint, a cold document or a bundle. They hold no large files,
so large files are not verified.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property

from cluster.errors import ArchiveDamaged
from cluster.node.restore.catalog.catalog import Archive, sound
from cluster.node.restore.catalog.source import Base
from cluster.node.restore.catalog.stubs import Stub, check_packs, needs_comparison
from cluster.shard.archive.bases import BaseEnd
from cluster.shard.archive.names import BaseName, code_name
from cluster.shard.model.document import STUB_FORMAT, decode_head, decode_record
from cluster.shard.storage.keys import document_of
from cluster.shard.system.program import SYSTEM_CODE


class BaseVerifier:
    """The verifier of base backups during one run of the archive's retention.

    If several bases reference the same bundle, it reads that bundle only once. It also reads a pack only once, provided that
    the pack has a digest.
    """

    def __init__(self, archive: Archive) -> None:
        self._archive = archive
        self._packs: set[str] = set()

    def read(self, base: BaseName, end: BaseEnd) -> Iterator[tuple[str, ArchiveDamaged | None]]:
        """Yield the name of each checkpoint object and pack of a base, with an error if it is corrupt.

        Raises ArchiveDamaged if a bundle is corrupt or missing. An older base cannot help then, because the other copy of a
        bundle is in the system shard's log.
        """
        archive = self._archive
        codes = self._codes
        stubs = []

        for name, records in archive.records(Base(base, end)):
            if isinstance(records, ArchiveDamaged):
                yield name, records
                continue
            for stored, body in records:
                head = decode_head(body)
                if head.alive and head.code_hash not in codes:
                    raise ArchiveDamaged(f"{code_name(head.code_hash)} is missing", object=code_name(head.code_hash))
                if head.format == STUB_FORMAT and needs_comparison((stub := decode_record(body)).pack):
                    stubs.append(Stub(base.shard, document_of(stored), stub.chain, stub.pack))
            yield name, None

        for name, damage in check_packs(archive, [name for name in end.packs if name not in self._packs], stubs):
            if damage is None and not needs_comparison(name):
                self._packs.add(name)
            yield name, damage

    @cached_property
    def _codes(self) -> set[bytes]:
        """The hashes of all bundles, each verified by reading it. Later commands may need bundles that no base references."""
        hashes = {code_name(code_hash): code_hash for code_hash in sorted(self._archive.codes)}
        return {SYSTEM_CODE, *[hashes[name] for name, _ in sound(self._archive.bundles(hashes))]}
