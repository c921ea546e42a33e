"""The compactor: a worker that merges the update log of a `YDocument` into a snapshot."""

from __future__ import annotations

import asyncio
import logging
from bisect import bisect_left
from functools import lru_cache
from typing import Any

from cluster.errors import ConfigurationInvalid
from cluster.ids import DocumentId
from cluster.workers import Ask, worker
from cluster.yjs.log import read_stored
from cluster.yjs.merging import merge_with_pycrdt
from cluster.yjs.nodejs import merge_with_yjs

_log = logging.getLogger(__name__)


async def compact(request: Any, ask: Ask, *, gc: bool = True) -> bool:
    """Compact the document that asks. `worker("merger@acme")(compact)` is the compactor for another principal.

    gc: whether to discard deleted content, which `Y.snapshot` needs.
    """
    document = ask.client.document(*ask.document)
    read, updates = await read_stored(document)
    count, snapshot = await asyncio.to_thread(_merge, document.id, updates, gc)
    if count:
        payload = {"through": read.value["through"] + count, "snapshot": await document.upload(snapshot)}
        # The pin keeps the snapshot out of a document that was restored or created again since the read.
        await ask.client.issue_checked(document.id, "compact", payload, pin=read.position.epoch)
    return count == len(updates) - 1


def _merge(document: DocumentId, updates: list[bytes], gc: bool) -> tuple[int, bytes]:
    """Merge a snapshot and as many of the following updates as possible. Returns their number, and the new snapshot."""
    try:
        return len(updates) - 1, merge_with_yjs(updates, gc=gc)
    except ConfigurationInvalid as unavailable:
        if merged := merge_with_pycrdt(updates, gc=gc):
            return len(updates) - 1, merged
        _warn_once(document, str(unavailable))
    count = bisect_left(range(2, len(updates)), True, key=lambda end: not merge_with_pycrdt(updates[:end], gc=gc))
    merged = merge_with_pycrdt(updates[: count + 1], gc=gc)
    return count if merged else 0, merged


@lru_cache(maxsize=10_000)
def _warn_once(document: DocumentId, advice: str) -> None:
    _log.warning("%s has an update that only Yjs can merge, so its log will fill up: %s", document, advice)


compactor = worker("compactor@service")(compact)
