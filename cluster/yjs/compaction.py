"""The compactor: a worker that merges the update log of a `YDocument` into a snapshot."""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from typing import Any

from cluster.errors import ConfigurationInvalid
from cluster.workers import Ask, worker
from cluster.yjs.log import read_stored
from cluster.yjs.merging import merge_with_pycrdt
from cluster.yjs.nodejs import merge_with_yjs


async def compact(request: Any, ask: Ask, *, gc: bool = True) -> bool:
    """Compact the document that asks. `worker("merger@acme")(compact)` is the compactor for another principal.

    gc: whether to discard deleted content, which `Y.snapshot` needs.

    Raises ConfigurationInvalid if an update needs Yjs and that is unavailable. The earlier updates are compacted first, and
    `moot status` names the document while the ask is retried.
    """
    document = ask.client.document(*ask.document)
    read, updates = await read_stored(document)
    count, snapshot, advice = await asyncio.to_thread(_merge, updates, gc)
    if count:
        payload = {"through": read.value["through"] + count, "snapshot": await document.upload(snapshot)}
        # The pin keeps the snapshot out of a document that was restored or created again since the read.
        await ask.client.issue_checked(document.id, "compact", payload, pin=read.position.epoch)
    if advice:
        raise ConfigurationInvalid(f"{document.id} has an update that only Yjs can merge, so its log will fill up: {advice}")
    return True


def _merge(updates: list[bytes], gc: bool) -> tuple[int, bytes, str]:
    """Merge a snapshot and as many of the following updates as possible.

    Returns their number, the new snapshot, and what the remaining updates need, if there are any.
    """
    try:
        return len(updates) - 1, merge_with_yjs(updates, gc=gc), ""
    except ConfigurationInvalid as unavailable:
        advice = unavailable.message
    if merged := merge_with_pycrdt(updates, gc=gc):
        return len(updates) - 1, merged, ""
    count = bisect_left(range(2, len(updates)), True, key=lambda end: not merge_with_pycrdt(updates[:end], gc=gc))
    merged = merge_with_pycrdt(updates[: count + 1], gc=gc)
    return count if merged else 0, merged, advice


compactor = worker("compactor@service")(compact)
