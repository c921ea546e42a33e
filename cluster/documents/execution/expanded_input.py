"""The leader's limits on what declared defaults add to the input of a command (see state/expansion.py).

Apply fills in defaults without a limit, and its results can never change. An oversized input must therefore be stopped before
it is logged.

Invariant: these checks build no value, and reject input only for its size. Malformed input is left to its own validation.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Final

import msgspec

from cluster.documents import canonical_json
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.execution.repairs import order_of
from cluster.documents.handlers.outbox import OVERSIZED, decode_delivery
from cluster.documents.http.bad_request import BadRequest
from cluster.documents.runtime import HTTP_CHANNEL, Limits, Program
from cluster.documents.state import StateType, expansion
from cluster.documents.state.expansion import BYTES_MAX, SLIGHT, UNMETERED_MAX, Expansion, Typed
from cluster.documents.state.json_coercion import item_type
from cluster.documents.state.patches.patch import steps_of
from cluster.documents.state.types import MembersType
from cluster.documents.state.values.dicts import DictType
from cluster.documents.state.values.table import TableType
from cluster.documents.stored_formats.rules import PARSING_STEPS
from cluster.errors import RejectedError, TooLarge, UnknownChannel
from cluster.foundation.decoding import UNDECODABLE

COSTLY: Final = Expansion(steps=128 * 1024, size=1024 * 1024)
"""An expansion that takes about a tenth of a second."""


def small_bytes(program: Program, channel: str) -> int:
    """Return the size below which a channel's payloads are cheap to decode, even with their defaults."""
    if not isinstance(program, DocumentProgram):
        return canonical_json.SMALL_BYTES
    found = program.small_bytes.get(channel)
    if found is None:
        try:
            kinds = _kinds(program, channel)
        except UnknownChannel:  # it is not cached, because a client can send any name
            return canonical_json.SMALL_BYTES
        found = min(expansion.safe_bytes(kinds, SLIGHT), canonical_json.SMALL_BYTES)
        program.small_bytes[channel] = found
    return found


def check_message(program: Program, channel: str, payload: bytes, limits: Limits | None) -> None:
    """Raise TooLarge if defaults add too much to a message, a constructor's arguments or an HTTP request.

    limits: the space's limits.
    """
    if not isinstance(program, DocumentProgram):
        return
    limit = UNMETERED_MAX if channel == HTTP_CHANNEL else _message_limit(program, limits)
    for values in _readings(program, channel, payload, limit):
        expansion.check("the request", values, limit)


def check_answer(program: Program, kind: StateType, value: Any) -> None:
    """Raise TooLarge if defaults add too much to the decoded value of an answer."""
    if isinstance(program, DocumentProgram):
        expansion.check("the answer", [(kind, value)], UNMETERED_MAX)


def is_costly(program: Program, channel: str, payload: bytes) -> bool:
    """Return whether a message has or gains so many values that the gate must admit its sender before it is decoded."""
    if canonical_json.estimate_values(payload) > COSTLY.steps:
        return True
    if not isinstance(program, DocumentProgram):
        return False
    return any(expansion.exceeds(values, COSTLY) for values in _readings(program, channel, payload, COSTLY))


def checked_delivery(program: Program, payload: bytes, limits: Limits | None) -> bytes:
    """Return the payload to log for a message from another document. Raises InvalidPayload.

    The target must store even a rejection, for the sender's retries. An oversized message is therefore logged as OVERSIZED.
    """
    delivery = decode_delivery(payload)
    try:
        if delivery.channel:
            check_message(program, delivery.channel, bytes(delivery.payload), limits)
    except TooLarge:
        return msgspec.json.encode(msgspec.structs.replace(delivery, payload=msgspec.Raw(OVERSIZED)))
    return payload


def check_repair(program: Program, payload: bytes) -> None:
    """Raise TooLarge if defaults add too much to the values of a validated patch."""
    if isinstance(program, DocumentProgram):
        values = [(_type_at(program, each["path"]), each.get("value")) for each in order_of(payload).patch]
        expansion.check("the patch", values, UNMETERED_MAX)


def check_state(program: Program, state: bytes) -> None:
    """Raise TooLarge if defaults add too much to an encoded state. Only an edited state omits any field."""
    if not isinstance(program, DocumentProgram):
        return
    if program.small_state_bytes is None:
        program.small_state_bytes = expansion.safe_bytes(_fields(program).values(), UNMETERED_MAX, empty_bytes=1)
    if len(state) >= program.small_state_bytes:
        with suppress(*UNDECODABLE):
            expansion.check("the state", _members(_fields(program), msgspec.msgpack.decode(state)), UNMETERED_MAX)


def _fields(program: DocumentProgram) -> dict[str, StateType]:
    return {name: spec.type for name, spec in program.declaration.fields.items()}


def _parameters(program: DocumentProgram, channel: str) -> dict[str, StateType]:
    return {parameter.name: parameter.type for parameter in program.channel(channel).parameters}


def _members(types: dict[str, StateType], given: Any) -> Iterable[Typed]:
    if not isinstance(given, dict):
        return ()
    return [(kind, given.get(name)) for name, kind in types.items()]


def _message_limit(program: DocumentProgram, limits: Limits | None) -> Expansion:
    if program.semantics < PARSING_STEPS:  # decoding is free, and no default has fewer bytes than half its steps
        return Expansion(2 * BYTES_MAX, BYTES_MAX)
    settings = program.settings
    if limits is not None:
        settings = limits.over(settings)
    return expansion.limit_for(settings.steps_max)


def _kinds(program: DocumentProgram, channel: str) -> Iterable[StateType]:
    if channel == HTTP_CHANNEL:
        return program.body_types.all
    return _parameters(program, channel).values()


def _readings(program: DocumentProgram, channel: str, payload: bytes, limit: Expansion) -> list[Iterable[Typed]]:
    """Return the values of a payload, once for each way in which its handler may read them.

    Return none if the payload is malformed, or too short to exceed the limit.
    """
    settings = program.settings
    try:
        if not expansion.safe_bytes(_kinds(program, channel), limit) <= len(payload) <= settings.payload_bytes_max:
            return []
        given = canonical_json.parse_value(payload, depth_max=settings.payload_depth_max, exact=False)
        if not isinstance(given, dict):
            return []
        if channel != HTTP_CHANNEL:
            return [_members(_parameters(program, channel), given)]

        routes = program.declaration.routes
        request = routes.check(given, program.semantics)
        kinds = program.body_types.of(routes.route_of(request))
        if not kinds:
            return []
        body = request._json_value(program.semantics, exact=False)
    except (RejectedError, BadRequest, UnicodeEncodeError):
        return []
    return [[(kind, body)] for kind in kinds]


def _type_at(program: DocumentProgram, path: str) -> StateType | None:
    """Return the declared type at a path of the state, or None if there is none."""
    name, *steps = steps_of(path)
    spec = program.declaration.fields.get(name)
    if spec is None:
        return None

    kind: StateType | None = spec.type
    for step in steps:
        if kind is None:
            return None
        kind = kind.without_none
        if isinstance(kind, MembersType):
            kind = kind.fields.get(step)
        elif isinstance(kind, DictType):
            kind = kind.value
        elif isinstance(kind, TableType):
            kind = kind.row
        else:
            kind = item_type(kind, 0)
    return kind
