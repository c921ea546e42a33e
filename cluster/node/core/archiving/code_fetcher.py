"""Fetches bundles from the archive if no peer sends them. After a quorum recovery, only the lost nodes may have had them."""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from typing import Final

from cluster.node.core.archiving.downloads import Downloads
from cluster.node.core.context import CoreContext
from cluster.shard.archive.bases import decode_code
from cluster.shard.archive.names import code_name
from cluster.shard.archive.objects import Download
from cluster.shard.storage.bundles import bundle_hash

PATIENCE_MS: Final = 2_000.0
"""How long to wait for a peer to send a missing bundle, and the interval between attempts."""


class ArchivedCodeFetcher:
    """A background task of the node core that downloads missing bundles from the archive.

    store: called with the hash and the bytes of each downloaded bundle.
    """

    busy = False

    def __init__(self, context: CoreContext, downloads: Downloads, store: Callable[[bytes, bytes], None]) -> None:
        self._programs = context.programs
        self._cluster_id = context.cluster_id
        self._downloads = downloads
        self._store = store
        self._requested: frozenset[bytes] = frozenset()
        self.overdue: frozenset[bytes] = frozenset()
        """The bundles that were still missing after an attempt to download them."""
        self.deadline_ms = math.inf

    def tick(self, now_ms: float) -> None:
        """Request the missing bundles if the wait for peers has expired."""
        missing = self._programs.missing
        if now_ms >= self.deadline_ms:
            self.deadline_ms = math.inf
            self.overdue = self._requested & missing
            self._requested = frozenset(missing)
            for code_hash in sorted(missing):
                decode = partial(decode_code, cluster=self._cluster_id.hex(), code_hash=code_hash)
                self._downloads.drop(code_name(code_hash))
                self._downloads.add(Download(code_name(code_hash), decode), partial(self._on_download, code_hash))
        if missing:
            self.deadline_ms = min(self.deadline_ms, now_ms + PATIENCE_MS)

    def _on_download(self, code_hash: bytes, content: object, now_ms: float) -> None:
        if isinstance(content, bytes) and bundle_hash(content) == code_hash:
            self._store(code_hash, content)
