"""Checks that the archive has the packs that a base needs.

A shelved document exists only in its pack. If the archive is replaced or emptied, no node can store that pack again: the
operator has to copy it. Until then the base does not count.
"""

from __future__ import annotations

from collections.abc import Callable, Set
from functools import partial

from cluster.archive.objects import Download
from cluster.ids import ShardId
from cluster.pump.archiving.downloads import Downloads


class LostPacks:
    """missing: by shard, one of the packs that its last base needs and the archive lacks."""

    def __init__(self, downloads: Downloads) -> None:
        self.missing: dict[ShardId, str] = {}
        self._downloads = downloads

    def find(self, packs: Set[str], found: Callable[[set[str] | None, float], None]) -> None:
        """List the folders of some packs, one after the other. found: called with the packs that are missing, or with None if
        the store does not answer.
        """
        self._list(sorted({_folder(pack) for pack in packs}), set(packs), found)

    def look_again(self, returned: Callable[[ShardId, float], None]) -> None:
        """Look for the missing packs. returned: called with each shard whose pack is there now."""

        def answered(shard: ShardId, missing: set[str] | None, now_ms: float) -> None:
            if missing == set() and shard in self.missing:
                del self.missing[shard]
                returned(shard, now_ms)

        for shard, pack in self.missing.items():
            self.find({pack}, partial(answered, shard))

    def _list(self, folders: list[str], missing: set[str], found: Callable[[set[str] | None, float], None]) -> None:
        def listed(names: list[str] | Exception, now_ms: float) -> None:
            if isinstance(names, Exception):
                found(None, now_ms)
                return
            missing.difference_update(names)
            if folders:
                self._list(folders, missing, found)
            else:
                found(missing, now_ms)

        self._downloads.add(Download.listing(folders.pop()), listed)


def _folder(pack: str) -> str:
    return pack[: pack.rindex("/") + 1]
