"""The exceptions that represent a document's refusals in the Python client and in tests."""

from __future__ import annotations

from typing import Any

import msgspec

from cluster.documents.state.errors import StaleEdit, known_as
from cluster.errors import HandlerRefused


class Refusal(HandlerRefused):
    """An application error that the document's author declared. The command was rolled back and would be refused again."""

    reason = HandlerRefused.reason

    @property
    def name(self) -> str:
        """The name of the author's exception class."""
        return self.details.get("name", "")

    @property
    def arguments(self) -> list[Any]:
        """The arguments of the author's exception, decoded from JSON."""
        text = self.details.get("arguments", "")
        return msgspec.json.decode(text, type=list[Any]) if text else []


@known_as(StaleEdit.__name__)
class RefusedEdit(Refusal, StaleEdit):
    """The client-side form of `StaleEdit`, a built-in refusal that the author does not have to declare.

    It is also a `Refusal`, because `moot-client` alone does not export `StaleEdit`.

    index: the document index of the current text, as in `StaleEdit`. It is 0 if the text was too long to include in the
    response to a unary gRPC call.
    """

    reason = HandlerRefused.reason


def refusal_of(message: str, retry_after_ms: int, details: dict[str, str]) -> Refusal:
    """Build the exception for a refusal when the caller does not have the author's class."""
    refusal = Refusal(message, retry_after_ms=retry_after_ms)
    refusal.details = dict(details)
    if refusal.name != StaleEdit.__name__:
        return refusal
    match refusal.arguments or ["", 0]:
        case [str(text), int(index)]:
            edit = RefusedEdit(message, retry_after_ms=retry_after_ms)
            edit.details = refusal.details
            edit.text = text
            edit.index = index
            return edit
    return refusal  # the author declared a class with the same name
