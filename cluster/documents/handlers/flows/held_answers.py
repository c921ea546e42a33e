"""Answers that a document has accepted for a flow, but that the flow's code has not received yet.

A `ctx.all` collects answers until it is complete, and a flow retains an answer whose segment failed. These answers have already
been acknowledged to their senders. From format 4 on, the document therefore stores each with its request, and returns it to the
sender in an undo ask if the flow stops waiting for it. See `runtime.UNDO_PREFIX`.

Invariant: in the command in which a flow stops waiting, each held answer is either passed to the flow or becomes an undo ask.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

import msgspec

from cluster.documents.handlers.alarms import Ask
from cluster.documents.meter import uncounted
from cluster.documents.state import Dict, FieldSpec, Record, field_spec
from cluster.ids import Principal

if TYPE_CHECKING:
    from cluster.documents.api.document import Document
    from cluster.documents.handlers.alarms import PendingHandlers

ANSWERS_FIELD: Final = "-answers"
UNDO_WITHIN_MS: Final = 7 * 86_400_000
"""The timeout of an undo ask."""

_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class HeldAnswer(Record):
    """An answer to an ask that the document has acknowledged, but that the awaiting flow has not received yet.

    The answer is stored in case the flow stops waiting for it. The document then asks the principal that answered to undo the
    work.

    by: the principal that answered.
    request, value: the request and the answer, as canonical JSON.
    """

    by: Principal
    request: bytes
    value: bytes


def answer_fields() -> dict[str, FieldSpec]:
    """The hidden field that stores held answers by ask id."""
    return {ANSWERS_FIELD: field_spec(ANSWERS_FIELD, dict[str, HeldAnswer], owner=HeldAnswer)}


class HeldAnswers:
    """The answers that one document has acknowledged but not yet passed to its flows.

    Bundle format 4 tracks these answers, and format 3 does not. The tracking costs no steps, so that a handler that fits its
    step budget in format 3 also fits it in format 4.
    """

    __slots__ = ("_arrived", "_document", "_pending")

    def __init__(self, document: Document, pending: PendingHandlers) -> None:
        self._document = document
        self._pending = pending
        self._arrived: tuple[str, Principal, bytes, bytes] | None = None

    @property
    def _held(self) -> Dict[str, HeldAnswer]:
        held: Dict[str, HeldAnswer] = self._document._moot_root.get(ANSWERS_FIELD)
        return held

    def arrive(self, id: str, ask: Ask, payload: bytes) -> None:
        """Record the ask that the next command closes, because it is removed from the state before the flow resumes."""
        self._arrived = id, ask.to, ask.request, payload

    def hold(self, cause: str) -> None:
        """Store the input of the running command, if it is an answer. cause: the id of the awaited operation."""
        if self._arrived is not None and self._arrived[0] == cause:
            _, by, request, payload = self._arrived
            if (value := _members(payload).get("value")) is not None:
                with uncounted():
                    self._held.put(cause, HeldAnswer(by, request, bytes(value)))

    def consume(self, ids: Iterable[str]) -> None:
        """Remove the answers to these asks, because the flow is receiving them. Other ids are ignored."""
        with uncounted():
            held = self._held
            for id in ids:
                if id in held:
                    del held[id]

    def send_back(self, ids: Iterable[str], now_ms: int) -> None:
        """Turn the answers to these asks into undo asks. Other ids are ignored."""
        with uncounted():
            held = self._held
            for id in ids:
                if (answer := held.get(id)) is not None:
                    request = b'{"request":%b,"value":%b}' % (answer.request, answer.value)
                    self._pending.ask_to_undo(id, answer.by, request, now_ms + UNDO_WITHIN_MS)
                    del held[id]
