"""The format of erasure markers, which keep an erased document out of restores to any point in time.

A marker outlives every base that contained the document. It therefore stores only a hash of the document's name, keyed
with the cluster id, which a reader can match only if it already knows the name.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from cluster.ids import DocumentId, LogIndex, ShardId
from cluster.shard.archive.names import ERASED
from cluster.shard.archive.objects import seal, unseal
from cluster.shard.model.purge_summary import hash_of

_NAME = re.compile(r"erased/(\d{5,})-(\d{4,})-(\d{12,})-(\d{3,})")


class ErasureMarkerName(NamedTuple):
    """The name of an erasure marker, the archived object that records that a document was erased.

    It identifies the erasing command by shard, timeline, log entry and offset within that entry.
    """

    shard: ShardId
    timeline: int
    entry: LogIndex
    offset: int

    def __str__(self) -> str:
        return f"{ERASED}{self.shard:05d}-{self.timeline:04d}-{self.entry:012d}-{self.offset:03d}"


def parse_erased_name(name: str) -> ErasureMarkerName | None:
    """Parse the name of an erasure marker, or return None if it is not valid."""
    found = _NAME.fullmatch(name)
    return (
        None
        if found is None
        else ErasureMarkerName(ShardId(int(found[1])), int(found[2]), LogIndex(int(found[3])), int(found[4]))
    )


def encode_erased(cluster: str, document: DocumentId) -> bytes:
    """Encode an erasure marker. Every node produces the same bytes."""
    return seal(cluster, 0, hash_of(cluster, document), [])


def decode_erased(name: str, body: bytes, cluster: str) -> bytes:
    """Return the document hash in a marker. Raises ArchiveDamaged."""
    return unseal(name, body, cluster, bytes)[0]
