"""Checks that the packs that a base references exist in the archive and are readable.

A cold document exists only in its pack. If the archive is replaced or emptied, no node can upload that pack again, so the
operator must copy it. Until then the base does not count as complete.

Invariant: every pack of the base in `ArchiveProgress.base_folder` has been read in this archive, so the next base reads only
new packs.
"""

from __future__ import annotations

from collections.abc import Callable, Set
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from cluster.errors import ArchiveDamaged
from cluster.ids import ShardId
from cluster.node.core.archiving.downloads import Downloads
from cluster.shard.archive.bases import decode_end
from cluster.shard.archive.names import PACKS, BaseName
from cluster.shard.archive.objects import Download, Store
from cluster.shard.archive.packs import decode_pack


class PackCheck(NamedTuple):
    """The progress of verifying the packs that a base references.

    lost: a pack that is missing or corrupt; empty if none was found.
    unread: the packs that the store lists and that remain to be read.
    """

    lost: str
    unread: tuple[str, ...] = ()


OnChecked = Callable[[PackCheck | Exception, float], None]
"""A callback that receives the result of one step, or the store's error, and the current time."""


class PackVerifier:
    """A verifier of the packs that base backups reference. It tracks the shards that have a missing or corrupt pack.

    missing: for each of those shards, one of its missing or corrupt packs.
    """

    def __init__(self, cluster: str, downloads: Downloads) -> None:
        self.missing: dict[ShardId, str] = {}
        self._cluster = cluster
        self._downloads = downloads

    def begin(self, base: BaseName, packs: Set[str], previous: BaseName | None, checked: OnChecked) -> None:
        """Start a check by listing a base's packs. `previous` is the shard's last complete base in this archive."""
        self._downloads.add(Download.query(PACKS + base.folder, partial(self._list, frozenset(packs), previous)), checked)

    def read_next(self, check: PackCheck, checked: OnChecked) -> None:
        """Read the next unread pack."""
        pack = check.unread[0]

        def on_response(is_sound: bool | Exception, now_ms: float) -> None:
            if isinstance(is_sound, Exception):
                checked(is_sound, now_ms)
            else:
                checked(PackCheck("", check.unread[1:]) if is_sound else PackCheck(pack), now_ms)

        self._downloads.add(Download.query(f"{pack}#check", partial(self._is_sound, pack)), on_response)

    def look_again(self, returned: Callable[[ShardId, float], None]) -> None:
        """Read the missing packs again, and call `returned` with each shard whose pack is now intact."""

        def on_response(shard: ShardId, check: PackCheck | Exception, now_ms: float) -> None:
            if isinstance(check, PackCheck) and not check.lost and shard in self.missing:
                del self.missing[shard]
                returned(shard, now_ms)

        for shard, pack in self.missing.items():
            self.read_next(PackCheck("", (pack,)), partial(on_response, shard))

    def _list(self, packs: Set[str], previous: BaseName | None, store: Store) -> PackCheck:
        folders = sorted({pack[: pack.rindex("/") + 1] for pack in packs})
        if missing := packs - {name for folder in folders for name in store.names(folder)}:
            return PackCheck(max(missing))  # a copy in name order restores this one last
        if previous is not None:
            with suppress(ArchiveDamaged):
                packs = packs - set(decode_end(store.read(previous.end), self._cluster, previous).packs)
        return PackCheck("", tuple(sorted(packs)))

    def _is_sound(self, pack: str, store: Store) -> bool:
        try:
            decode_pack(pack, store.read(pack), self._cluster)
        except ArchiveDamaged:
            return False
        return True
