"""The background task for large files."""

from __future__ import annotations

import math
from collections.abc import Callable

from cluster.node.core.context import CoreContext
from cluster.node.core.files.catch_up import FileCatchUpTracker
from cluster.node.core.files.fetcher import FileFetcher
from cluster.node.core.files.quorum import FileQuorumTracker
from cluster.node.core.files.reconciler import FileReconciler
from cluster.shard.files.state import Files
from cluster.shard.files.uploads import Uploads


class FilesTask:
    """The background task that replicates, downloads and garbage-collects large files. It is idle on a node without files."""

    def __init__(
        self,
        context: CoreContext,
        files: Files,
        uploads: Uploads,
        has_unsettled: Callable[[], bool],
        bytes_per_second: int,
        now_ms: float,
    ) -> None:
        self._files = files
        self._uploads = uploads
        self._turn = context.turn
        self.fetcher = FileFetcher(context, files, bytes_per_second, now_ms)
        self.quorum = FileQuorumTracker(context, files, self.fetcher)
        self.catch_up = FileCatchUpTracker(context, files)
        self.reconciler = FileReconciler(context, files, has_unsettled, now_ms)

    @property
    def busy(self) -> bool:
        """Whether the reconciler has work to do now."""
        return self.reconciler.busy

    @property
    def deadline_ms(self) -> float:
        """The earliest deadline of any component."""
        uploads_ms = self._uploads.deadline_ms if len(self._uploads) else math.inf
        return min(self.reconciler.deadline_ms, self.fetcher.deadline_ms, self.quorum.deadline_ms, uploads_ms)

    def tick(self, now_ms: float) -> None:
        """Run all components if any of them has work due."""
        if now_ms < self.deadline_ms and not self.busy:
            return
        self.reconciler.tick(now_ms)
        self._uploads.expire_idle(self._turn.batch, now_ms)
        self.quorum.tick(now_ms)
        self.fetcher.tick(now_ms)
