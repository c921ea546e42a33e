"""The compactor: a worker that merges the update log of a `YDocument` into a snapshot."""

from __future__ import annotations

from typing import Any

from cluster.workers import Ask, worker
from cluster.yjs.log import read_merged


async def compact(request: Any, ask: Ask) -> bool:
    """Compact the document that asks. `worker("merger@acme")(compact)` is the compactor for another principal."""
    document = ask.client.document(*ask.document)
    read, snapshot = await read_merged(document)
    payload = {"through": read.value["last"], "snapshot": await document.upload(snapshot)}
    # The pin keeps the snapshot out of a document that was restored or created again since the read.
    await ask.client.issue_checked(document.id, "compact", payload, pin=read.position.epoch)
    return True


compactor = worker("compactor@service")(compact)
