"""The one list of what a document still owes to others. Expiry waits for all of it, and a deletion reports what it loses."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from cluster.documents.handlers.alarms import ASKS_FIELD
from cluster.documents.handlers.flows.held_answers import ANSWERS_FIELD
from cluster.documents.handlers.outbox import OUTBOX_FIELD
from cluster.documents.meter import uncounted
from cluster.documents.runtime import UNDO_PREFIX
from cluster.documents.state import StateRoot

_NAMED_MAX: Final = 20


class Obligation(NamedTuple):
    """An answer that a flow holds, an open undo ask, or a message without a result.

    to: the principal that answered, or the target of the message.
    survives_deletion: whether the document's tombstone settles it.
    """

    id: str
    to: str
    survives_deletion: bool = False


def debts_of(root: StateRoot) -> list[Obligation]:
    """Return everything that a document owes."""

    def items(field: str) -> Iterator[tuple[str, Any]]:
        yield from root.raw(field)._moot_parts() if root.is_set(field) else ()

    with uncounted():
        return [
            *[Obligation(id, str(answer.by)) for id, answer in items(ANSWERS_FIELD)],
            *[
                Obligation(id.removeprefix(UNDO_PREFIX), str(ask.to))
                for id, ask in items(ASKS_FIELD)
                if id.startswith(UNDO_PREFIX)
            ],
            *[Obligation(id, sent.to, survives_deletion=True) for id, sent in items(OUTBOX_FIELD)],
        ]


def lost_with(root: StateRoot) -> str:
    """Report the answers that would never be undone if the document were deleted. Empty if there are none.

    The report omits their values, because it outlives the document.
    """
    lost = [f"{debt.id} of {debt.to}" for debt in debts_of(root) if not debt.survives_deletion]
    if not lost:
        return ""
    more = f", and {len(lost) - _NAMED_MAX} more" if len(lost) > _NAMED_MAX else ""
    return (
        f"AnswersDropped: the document was deleted, so these answers will not be undone: {', '.join(lost[:_NAMED_MAX])}{more}"
    )
