"""Runs the hooks of the records in input that no command receives: view arguments and presence values.

Invariant: hooks run like a view, metered and without access to the state, and only for a viewer that the gate has admitted.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from cluster.documents import canonical_json
from cluster.documents.handlers.author_errors import refusal_body
from cluster.documents.http.bad_request import BadRequest, validate
from cluster.documents.runtime import refusal_of
from cluster.documents.sandbox.costs import charge_traversal
from cluster.documents.state import Refused, StateType
from cluster.documents.state.input_hooks import hooked_records
from cluster.documents.verdicts import NO_CALLER
from cluster.errors import ClusterError, HandlerFailed, InvalidArguments, InvalidPayload

if TYPE_CHECKING:
    from cluster.documents.declaration.channels import View
    from cluster.documents.views.arguments import Arguments
    from cluster.documents.views.evaluator import Evaluator

HOOK_STEPS_MAX: Final = 10_000
"""The budget for the hooks of one value. It is small, because they run when the value arrives, without waiting for a turn."""


def check_view_arguments(evaluator: Evaluator, views: Iterable[View], arguments: Arguments) -> None:
    """Raise InvalidArguments or HandlerRefused if a hook rejects an argument.

    The arguments stay as they were sent. A view decodes and validates them whenever it runs, and so reports any other failure.
    """
    for view in views:
        given = arguments.of(view.name)
        for one in view.parameters:
            if one.name in given and hooked_records(one.type):
                invalid = partial(InvalidArguments, view=view.name, argument=one.name)
                _attempt(evaluator, f"{view.name}.{one.name}", one.type, given[one.name], invalid)


def checked_presence(evaluator: Evaluator, name: str, kind: StateType, value: bytes) -> bytes:
    """Return a canonical presence value as its hooks leave it. Raises InvalidPayload, HandlerRefused or HandlerFailed."""
    checked, error = _attempt(evaluator, name, kind, canonical_json.decode(value), InvalidPayload)
    if error is not None:
        error_id = evaluator.record_failure(f"input {name}", error, HOOK_STEPS_MAX)
        raise HandlerFailed("the document's code failed", error_id=error_id)
    return checked


def _attempt(
    evaluator: Evaluator, name: str, kind: StateType, given: Any, invalid: Callable[[str], ClusterError]
) -> tuple[bytes, BaseException | None]:
    """Return the JSON of a value after its hooks, or the error of a hook that failed. Raises if a hook rejects the value."""

    def check() -> bytes | Callable[[], ClusterError]:
        value = kind.from_json(given)
        try:
            validate(name, kind, value)
        except BadRequest as refusal:
            return partial(invalid, refusal_body(refusal)["message"])
        except Refused as refusal:
            return partial(refusal_of, refusal_body(refusal))
        charge_traversal(value)
        return canonical_json.encode(kind.to_json(value))

    result, _, error = evaluator.attempt(f"input {name}", check, NO_CALLER, HOOK_STEPS_MAX)
    if error is not None:
        return b"", error
    if isinstance(result, bytes):
        return result, None
    raise result()
