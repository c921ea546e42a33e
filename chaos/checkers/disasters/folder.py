"""Lets checkers read an archive without affecting the run."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from cluster.archive.objects import ObjectGone

if TYPE_CHECKING:
    from chaos.sim.store import Bucket


class Folder:
    """A read-only copy of one cluster's archive, optionally without some objects. Reading it consumes no random numbers.

    corrupt: the objects that are truncated.
    """

    def __init__(self, bucket: Bucket, cluster: str, without: Iterable[str] = (), corrupt: Iterable[str] = ()) -> None:
        self._keys = bucket.keys
        folder = f"{cluster}/"
        self._objects = {path.removeprefix(folder): body for path, body in bucket.objects.items() if path.startswith(folder)}
        for name in without:
            self._objects.pop(name, None)
        self._objects |= {name: self._objects[name][:-5] for name in corrupt}

    def names(self, prefix: str) -> list[str]:
        return sorted([name for name in self._objects if name.startswith(prefix)])

    def read(self, name: str) -> bytes:
        if name not in self._objects:
            raise ObjectGone(f"{name} is not in the archive", object=name)
        return self._keys.decrypt(name, self._objects[name])
