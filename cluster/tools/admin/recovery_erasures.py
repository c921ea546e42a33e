"""The last step of `moot shards recover`: repeats the erasures that the archive has after the end of a recovered log.

An erasure in the history gap of a source is repeated too, but only for the history, because the checkpoint reflects it.

A resumed run cannot find them again, because their shards have a quorum. The survivors therefore store the list.

Invariant: a document that was created after the recovery is never erased, however long the list has been stored.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

import msgspec

from cluster.errors import Applied, ClusterError, Unavailable, UnknownDocument, UnknownSpace
from cluster.ids import DocumentId
from cluster.shard.model.document import decode_record
from cluster.shard.model.epochs import EPOCHS_SKIPPED
from cluster.tools.rpc.calls import NodeRoute, ask_all, ask_one
from cluster.tools.rpc.consent import consenting

ERASE_TIMEOUT_S: Final = 60.0
REASON: Final = "erased before a recovery from quorum loss"


class PendingErasure(NamedTuple):
    """An erasure that a recovery has yet to repeat.

    history: whether it erases only the document's history.
    timeline: the timeline that the recovery starts.
    """

    document: DocumentId
    history: bool
    timeline: int

    @property
    def subject(self) -> str:
        """What was erased, for messages."""
        return f"the history of {self.document}" if self.history else str(self.document)


def decode_erasures(stored: bytes) -> list[PendingErasure]:
    """Decode the `erasures` of a survey."""
    return msgspec.msgpack.decode(stored, type=list[PendingErasure]) if stored else []


def merge_erasures(erasures: Iterable[PendingErasure]) -> list[PendingErasure]:
    """Return each erasure once, with its latest timeline."""
    return list({(each.document, each.history): each for each in sorted(erasures)}.values())


async def is_key_reused(survivors: Mapping[str, NodeRoute], erasure: PendingErasure) -> bool:
    """Return whether the key belongs to a document that was created after the recovery. Raises ClusterError."""
    document = erasure.document._asdict()
    answers = await ask_all(survivors, "InspectDocument", timeout_s=ERASE_TIMEOUT_S, document=document, with_record=True)
    copies = [each for each in answers.values() if not isinstance(each, ClusterError)]
    if not copies:
        unknown = (each for each in answers.values() if isinstance(each, UnknownSpace))
        raise next(unknown, Unavailable(f"no survivor can read {erasure.document}"))
    epochs = [decode_record(each.record).created_epoch for each in copies if each.exists and not each.deleted]
    return any(epoch // EPOCHS_SKIPPED >= erasure.timeline for epoch in epochs)


async def repeat_erasure(route: NodeRoute, erasure: PendingErasure) -> None:
    """Erase a document or its history again. Raises ClusterError."""
    ask = partial(ask_one, route, timeout_s=ERASE_TIMEOUT_S)
    try:
        with suppress(UnknownDocument):  # the recovery has lost its creation too
            await consenting(ask, "EraseDocument", document=erasure.document._asdict(), history=erasure.history, reason=REASON)
    except Unavailable as error:
        if error.applied is not Applied.YES:  # otherwise only the upload is pending
            raise
