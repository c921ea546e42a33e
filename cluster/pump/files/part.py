"""The part of a node that deals with large files."""

from __future__ import annotations

import math
from collections.abc import Callable

from cluster.pump.context import PumpContext
from cluster.pump.files.keeping import Keeping
from cluster.pump.files.newcomers import Newcomers
from cluster.pump.files.promises import Promises
from cluster.pump.files.receipts import Receipts


class FilesPart:
    """See `cluster.pump.files`. A node without large files does nothing here."""

    def __init__(self, context: PumpContext, has_unsettled: Callable[[], bool], bytes_per_second: int, now_ms: float) -> None:
        self._files = context.directory.files
        self._uploads = context.directory.uploads
        self._turn = context.turn
        self.receipts = Receipts(context, bytes_per_second, now_ms)
        self.promises = Promises(context, self.receipts)
        self.newcomers = Newcomers(context)
        self.keeping = Keeping(context, has_unsettled, now_ms)

    @property
    def busy(self) -> bool:
        """See Part."""
        return self.keeping.busy

    @property
    def deadline_ms(self) -> float:
        """See Part."""
        uploads_ms = self._uploads.deadline_ms if len(self._uploads) else math.inf
        return min(self.keeping.deadline_ms, self.receipts.deadline_ms, self.promises.deadline_ms, uploads_ms)

    def tick(self, now_ms: float) -> None:
        """See Part."""
        if now_ms < self.deadline_ms and not self.busy:
            return
        self.keeping.tick(now_ms)
        self._uploads.end_silent(self._turn.batch, now_ms)
        self.promises.tick(now_ms)
        self.receipts.tick(now_ms)
