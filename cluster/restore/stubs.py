"""Checks that packs have the documents that stubs leave to them.

A pack with a digest in its name has them if it can be decoded. The names of releases before 0.4 have no digest, and another
history of the cluster can give the same name to other documents. So such a pack is compared with its stubs.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from cluster.archive.names import digest_in
from cluster.archive.packs import Pack
from cluster.errors import ArchiveDamaged
from cluster.ids import DocumentId, ShardId
from cluster.restore.catalog import Archive
from cluster.shard.model.document import decode_record
from cluster.storage.keys import record_name


class Stub(NamedTuple):
    """A document that a shard leaves to a pack, at this chain."""

    shard: ShardId
    document: DocumentId
    chain: bytes
    pack: str


def needs_comparison(pack: str) -> bool:
    """Whether only its stubs show that a pack is the right one."""
    return digest_in(pack) is None


def check_packs(archive: Archive, names: Iterable[str], stubs: Iterable[Stub]) -> Iterator[tuple[str, ArchiveDamaged | None]]:
    """Read these packs, and yield each with its damage. A pack that lacks the record of one of these stubs is damaged."""
    by_pack: dict[str, list[Stub]] = {}
    for stub in stubs:
        by_pack.setdefault(stub.pack, []).append(stub)
    for name, pack in archive.packs(names):
        yield name, pack if isinstance(pack, ArchiveDamaged) else _mismatch(pack, by_pack.get(name, ()))


def _mismatch(pack: Pack, stubs: Iterable[Stub]) -> ArchiveDamaged | None:
    bodies = dict(pack.records)
    for stub in stubs:
        body = bodies.get(record_name(stub.document))
        if body is None or decode_record(body).chain != stub.chain:
            return ArchiveDamaged(f"{stub.pack} is damaged: it has the documents of another history", object=stub.pack)
    return None
