"""`BadRequest`, the built-in refusal of invalid input, including records that their own hooks reject."""

from __future__ import annotations

from typing import Any

from cluster.documents.sandbox.exception_messages import AUTHORED
from cluster.documents.sandbox.formatting import text_of
from cluster.documents.state import Refused, StateType
from cluster.documents.state.values.input_hooks import hooked_records, run_hooks
from cluster.errors import InvalidName


class BadRequest(Refused):
    """The handler cannot read the request. Answered with status 400; other refusals have 409.

    The refusal of an invalid HTTP request, or of a record whose `__post_init__` raises ValueError. It produces status 400,
    whereas other refusals produce 409.
    """

    # Results are replicated and must be identical across releases, so this message must never change.
    def __init__(self, message: str = "the request can not be read") -> None:
        super().__init__(message)
        setattr(self, AUTHORED, True)  # expose the message to clients: it does not depend on the Python version


def validate(name: str, kind: StateType, value: Any) -> None:
    """Run the hooks of the records in decoded input. Raises their refusals, and BadRequest for a value that they reject.

    name: what the sender calls the value, such as the name of a parameter.
    """
    if not hooked_records(kind):
        return
    try:
        run_hooks(kind, value)
    except Refused:
        raise
    except (ValueError, AssertionError, InvalidName) as error:
        raise BadRequest(f"{name} is invalid: {text_of(error) or 'an assertion failed'}") from None
