"""Lets checkers read an archive without affecting the run."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from cluster.ids import ShardId, Term
from cluster.raft.messages import Run
from cluster.shard.archive.logs import decode_log, encode_log
from cluster.shard.archive.objects import ObjectGone

if TYPE_CHECKING:
    from chaos.sim.store import Bucket


class ArchiveCopy:
    """A private copy of one cluster's archive, optionally without some objects. Reading it consumes no random numbers.

    corrupt: the objects that are truncated.
    """

    def __init__(self, bucket: Bucket, cluster: str, without: Iterable[str] = (), corrupt: Iterable[str] = ()) -> None:
        self._keys = bucket.keys
        self._cluster = cluster
        folder = f"{cluster}/"
        self._objects = {path.removeprefix(folder): body for path, body in bucket.objects.items() if path.startswith(folder)}
        for name in without:
            self._objects.pop(name, None)
        self._objects |= {name: self._objects[name][:-5] for name in corrupt}
        self._added: dict[str, bytes] = {}
        """The objects that `dispute` has added. They are not encrypted, because encryption consumes random numbers."""

    def dispute(self, name: str, shard: ShardId) -> None:
        """Add another node's copy of a log object, in which the entries of one shard have different terms."""
        pieces = [
            (part, [Run(run.first_index, Term(run.term + 1), run.payloads) for run in runs] if part.shard == shard else runs)
            for part, runs in decode_log(name, self.read(name), self._cluster)
        ]
        day, _, writer = name.rpartition("/")
        other = f"{day}/z{writer}"  # sorts last, so that plans read the other shards from the original
        self._added[other] = encode_log(self._cluster, 1, pieces)

    def names(self, prefix: str) -> list[str]:
        return sorted([name for name in (*self._objects, *self._added) if name.startswith(prefix)])

    def sizes(self, prefix: str) -> dict[str, int]:
        return {name: len(body) for name, body in (self._objects | self._added).items() if name.startswith(prefix)}

    def read(self, name: str) -> bytes:
        if name in self._added:
            return self._added[name]
        if name not in self._objects:
            raise ObjectGone(f"{name} is not in the archive", object=name)
        return self._keys.decrypt(name, self._objects[name])
