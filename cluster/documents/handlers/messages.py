"""Builds the messages that a document sends to other documents: `ctx.send(Purse.receive, "ann", 5)`.

The named handler determines the target's space, the channel and the parameter types, so a wrong argument fails at the call
site. The target validates the message again on arrival, because it may run a different code version.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, get_type_hints

from cluster.documents import canonical_json
from cluster.documents.api.document import Document, class_of, marks_of
from cluster.documents.api.newer_values import defaults_of
from cluster.documents.meter import METER, uncounted
from cluster.documents.sandbox.author_types import TYPES_BY_GUARD
from cluster.documents.sandbox.costs import charge_traversal
from cluster.documents.state import StateType, state_type
from cluster.documents.state.blob_store import holds_blobs
from cluster.documents.stored_formats.rules import DETAILED_ERRORS
from cluster.ids import SYSTEM_SPACE, Principal, check_key, check_space


class _Parameter(NamedTuple):
    """A parameter of the handler that a message is sent to."""

    name: str
    type: StateType
    required: bool


@dataclass(frozen=True, slots=True)
class Message:
    """The signature of a message handler, as seen by a document that sends to it.

    owner: the document class that handles the message.
    name: the name of the handler.
    defaults: the field defaults of the records in its parameters, as JSON (see newer_values.py). Empty if there are none.
    """

    owner: type[Document]
    name: str
    parameters: tuple[_Parameter, ...]
    defaults: bytes

    def space_for(self, sender: type) -> str:
        """Return the target space for a sender of class `sender`. Raises InvalidName or ValueError.

        Returns "" for the sender's own space: a class that names itself means that space, wherever it is deployed.
        """
        if issubclass(sender, self.owner):
            return ""
        space = self.owner._moot_space
        check_space(space)
        if space == SYSTEM_SPACE:
            raise ValueError(
                f"cannot send messages to the space {space}: declare the space of {self.owner.__name__} (space=...)"
            )
        return space

    def payload(self, args: tuple[object, ...]) -> bytes:
        """Encode positional arguments as canonical JSON. Raises TypeError or ValueError."""
        return bind_arguments(f"after the key of the document, {self.name}", self.parameters, args)


_MESSAGE: Final = "_moot_message"
"""The attribute that caches a `Message` on its handler, so that it is freed together with the class."""


def message_of(handler: Callable[..., Any]) -> Message:
    """Return the `Message` for a handler. Raises TypeError or ValueError."""
    if not inspect.isfunction(handler) or not any(mark.kind == "message" for mark in marks_of(handler)):
        raise TypeError("the message must be an @on.message handler of a document class, such as Purse.receive")
    found: Message | None = getattr(handler, _MESSAGE, None)
    if found is None:
        with uncounted():
            found = _read(handler)
        setattr(handler, _MESSAGE, found)
    return found


def _read(handler: Callable[..., Any]) -> Message:
    owner = class_of(handler)
    if owner is None:
        raise TypeError(f"{handler.__qualname__} is not defined in a document class")
    hints = get_type_hints(handler, include_extras=True)
    parameters = []
    for parameter in list(inspect.signature(handler).parameters.values())[2:]:
        annotation = hints.get(parameter.name)
        kind = state_type(TYPES_BY_GUARD.get(annotation, annotation), owner=owner)
        if holds_blobs(kind):
            raise TypeError(f"{handler.__qualname__} takes a blob, which cannot be sent between documents: send its hash")
        parameters.append(_Parameter(parameter.name, kind, parameter.default is parameter.empty))
    defaults = defaults_of(parameter.type for parameter in parameters)
    return Message(owner, handler.__name__, tuple(parameters), canonical_json.encode(defaults) if defaults else b"")


def target_of(key: object) -> str:
    """Validate the key of another document. A Principal is converted to a string. Raises TypeError or InvalidName."""
    text = str(key) if type(key) is Principal else key
    if type(text) is not str:
        raise TypeError(f"a document key must be a str or a Principal, not {type(key).__name__}")
    check_key(text)
    return text


def bind_arguments(name: str, parameters: Any, args: tuple[object, ...]) -> bytes:
    """Encode positional arguments as a handler's canonical payload. Raises TypeError or ValueError."""
    if len(args) > len(parameters):
        raise TypeError(f"{name} takes {len(parameters)} arguments, {len(args)} were given")
    missing = [parameter.name for parameter in parameters[len(args) :] if parameter.required]
    if missing:
        raise TypeError(f"{name} requires the argument {missing[0]!r}")

    members = {}
    METER.sends = True
    try:
        for parameter, value in zip(parameters, args, strict=False):
            charge_traversal(value)
            try:
                members[parameter.name] = parameter.type.to_json(parameter.type.admit(value))
            except (TypeError, ValueError) as error:
                # Other errors build their message from several arguments.
                if METER.semantics >= DETAILED_ERRORS and len(error.args) == 1:
                    error.args = (f"{parameter.name}: {error.args[0]}",)
                raise
    finally:
        METER.sends = False
    return canonical_json.encode(members)
