"""Runs the hooks of the records in input that no command receives: view arguments and presence values.

Invariant: hooks are metered, and run only for a viewer that the gate has admitted. They touch neither the state nor its
journal, because such input also arrives while a command is paused.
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
from cluster.documents.state.values.input_hooks import hooked_records
from cluster.errors import ClusterError, InvalidArguments

if TYPE_CHECKING:
    from cluster.documents.declaration.channels import View
    from cluster.documents.views.arguments import Arguments
    from cluster.documents.views.evaluator import Evaluator

HOOK_STEPS_MAX: Final = 10_000
"""The budget for the hooks of one value. It is small, because they run when the value arrives, without waiting for a turn."""


def check_view_arguments(evaluator: Evaluator, views: Iterable[View], arguments: Arguments) -> None:
    """Raise InvalidArguments, HandlerRefused or HandlerFailed unless the hooks accept the arguments.

    The arguments stay as they were sent, because a view decodes and validates them whenever it runs.
    """
    for view in views:
        given = arguments.of(view.name)
        for one in view.parameters:
            if one.name in given and hooked_records(one.type):
                invalid = partial(InvalidArguments, view=view.name, argument=one.name)
                after_hooks(evaluator, f"{view.name}.{one.name}", one.type, given[one.name], invalid)


def after_hooks(evaluator: Evaluator, name: str, kind: StateType, given: Any, invalid: Callable[[str], ClusterError]) -> bytes:
    """Return the JSON of a value as its hooks leave it. Raises HandlerRefused or HandlerFailed.

    invalid: builds the error to raise for a value that a hook rejects.
    """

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

    result = evaluator.run_detached(f"input {name}", check, HOOK_STEPS_MAX)
    if isinstance(result, bytes):
        return result
    raise result()
