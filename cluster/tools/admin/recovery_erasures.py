"""The last step of `moot shards recover`: repeats the erasures that the archive has after the end of a recovered log."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Final

from cluster.errors import Applied, Unavailable, UnknownDocument
from cluster.node.restore.catalog.replayed import Erasure
from cluster.tools.rpc.calls import NodeRoute, ask_one
from cluster.tools.rpc.consent import consenting

ERASE_TIMEOUT_S: Final = 60.0
REASON: Final = "erased before a recovery from quorum loss"


async def repeat_erasure(route: NodeRoute, erasure: Erasure) -> None:
    """Erase a document or its history again. Raises ClusterError."""
    ask = partial(ask_one, route, timeout_s=ERASE_TIMEOUT_S)
    document = {"space": erasure.document.space, "key": erasure.document.key}
    try:
        with suppress(UnknownDocument):  # the recovery has lost its creation too
            await consenting(ask, "EraseDocument", document=document, history=erasure.history, reason=REASON)
    except Unavailable as error:
        if error.applied is not Applied.YES:  # otherwise only the upload is pending
            raise
