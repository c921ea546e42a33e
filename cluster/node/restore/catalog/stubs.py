"""Checks that packs contain the documents whose stubs refer to them.

A pack with a digest in its name only needs to be decoded. Names from releases before 0.4 have no digest, and a diverged history
of the cluster can reuse such a name for other documents, so such a pack is compared with its stubs.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from cluster.errors import ArchiveDamaged
from cluster.ids import DocumentId, ShardId
from cluster.node.restore.catalog.catalog import Archive
from cluster.shard.archive.names import digest_in
from cluster.shard.archive.packs import Pack
from cluster.shard.model.document import decode_record
from cluster.shard.storage.keys import checkpoint_name


class Stub(NamedTuple):
    """A reference from a shard to the pack that holds a cold document's checkpoint.

    chain: the document's chain hash when it was offloaded.
    """

    shard: ShardId
    document: DocumentId
    chain: bytes
    pack: str


def needs_comparison(pack: str) -> bool:
    """Whether a pack's name has no digest, so that it must be verified against its stubs."""
    return digest_in(pack) is None


def check_packs(archive: Archive, names: Iterable[str], stubs: Iterable[Stub]) -> Iterator[tuple[str, ArchiveDamaged | None]]:
    """Read packs and yield each name with its error, or None.

    A pack that misses the checkpoint of one of `stubs` is corrupt.
    """
    by_pack: dict[str, list[Stub]] = {}
    for stub in stubs:
        by_pack.setdefault(stub.pack, []).append(stub)
    for name, pack in archive.packs(names):
        yield name, pack if isinstance(pack, ArchiveDamaged) else _mismatch(pack, by_pack.get(name, ()))


def _mismatch(pack: Pack, stubs: Iterable[Stub]) -> ArchiveDamaged | None:
    bodies = dict(pack.records)
    for stub in stubs:
        body = bodies.get(checkpoint_name(stub.document))
        if body is None or decode_record(body).chain != stub.chain:
            return ArchiveDamaged(
                f"{stub.pack} is damaged: it contains documents from a different history of the cluster", object=stub.pack
            )
    return None
