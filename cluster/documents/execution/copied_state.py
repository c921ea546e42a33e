"""Decides which hidden fields a restore or fork copies from a state. docs/authoring/tools.md has the table of those fields.

Pending work is left behind, because its effects have happened or still will in the original. An operator may opt in to alarms.

Invariant: a copy revives no expired role. A class with `@on.identify` ends its roles with alarms, so its state is accepted only
together with them, and only if none is overdue. The code does not tell which alarms end a role: one may merely advance a clock
that a policy reads. An operator who knows better has the alarms removed before this check.
"""

from __future__ import annotations

from typing import Any, Final

import msgspec
from msgspec import Raw, Struct

from cluster.documents.execution.foreign_state import check_pending
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.handlers.alarms import ALARMS_FIELD, WAITS_FIELD
from cluster.documents.handlers.links import LINK_HANDLERS_FIELD
from cluster.documents.runtime import Program
from cluster.documents.state.blob_store import BLOBS_FIELD
from cluster.errors import InvalidRequest
from cluster.foundation.decoding import UNDECODABLE

LATE_MS_MAX: Final = 5_000
"""How overdue the alarm of a role may be. Tools run the overdue alarms first, so this covers the transfer and their clocks."""

_NOT_WORK: Final = (BLOBS_FIELD, LINK_HANDLERS_FIELD)
"""The hidden fields that hold the contents of blobs, and that describe the class."""
_EMPTY: Final = Raw(msgspec.msgpack.encode({}))


class StoredAlarm(Struct, frozen=True):
    """An alarm in an encoded state. See `handlers.alarms.Alarm`."""

    handler: str
    arguments: bytes
    due: int
    every: int


class _Alarms(Struct, rename={"alarms": ALARMS_FIELD, "of_flows": WAITS_FIELD}):
    """The fields of an encoded state that `alarms_in` reads."""

    alarms: dict[str, StoredAlarm] = {}
    of_flows: dict[str, Raw] = {}


def alarms_in(state: bytes) -> dict[str, StoredAlarm]:
    """Return the alarms of an encoded state by ID, except those that flows await. Raises InvalidRequest."""
    found = _decode(state, _Alarms)
    return {id: alarm for id, alarm in found.alarms.items() if id not in found.of_flows}


def disarm(state: bytes, *, keep_alarms: bool = False) -> bytes:
    """Return an encoded state without its pending work and accepted claims. Raises InvalidRequest if it is malformed."""
    fields = _decode(state, dict[str, Raw])
    emptied = {name: _EMPTY for name in fields if name.startswith("-") and name not in _NOT_WORK}
    if keep_alarms and ALARMS_FIELD in fields:
        emptied[ALARMS_FIELD] = Raw(msgspec.msgpack.encode(alarms_in(state)))
    return msgspec.msgpack.encode(fields | emptied)


def accepts_claims(program: Program) -> bool:
    """Return whether a class has an `@on.identify` handler."""
    return isinstance(program, DocumentProgram) and program.declaration.identify is not None


def check_roles(program: Program, state: bytes, now_ms: int, *, with_alarms: bool) -> None:
    """Raise InvalidRequest if a copy of this state could have a role that has expired, or that nothing would end."""
    if not accepts_claims(program):
        return

    alarms = alarms_in(state)
    if alarms and not with_alarms:
        handlers = ", ".join(sorted({alarm.handler for alarm in alarms.values()}))
        raise InvalidRequest(
            f"the state has alarms ({handlers}), which may end the roles that @on.identify granted; add --with-alarms, or "
            "--without-alarms if they end none (in a request: `without_alarms`)"
        )
    for id, alarm in alarms.items():
        if not alarm.every and alarm.due < now_ms - LATE_MS_MAX:
            raise InvalidRequest(f"the alarm {id} is overdue, and may end a role; check this machine's clock, and try again")


def check_alarms(program: Program, state: bytes) -> None:
    """Raise InvalidRequest unless the code can run the alarms of a state that `disarm` has kept."""
    if not (alarms := alarms_in(state)):
        return
    assert isinstance(program, DocumentProgram), "the system document is never restored"
    if gone := {alarm.handler for alarm in alarms.values()} - program.declaration.alarms.keys():
        raise InvalidRequest(f"the code lacks the handlers of the state's alarms: {', '.join(sorted(gone))}")
    try:
        check_pending({ALARMS_FIELD: msgspec.to_builtins(alarms, builtin_types=[bytes])}, program.declaration.zones)
    except (*UNDECODABLE, ValueError) as error:
        raise InvalidRequest(f"invalid document state: {error}") from None


def _decode(state: bytes, type: Any) -> Any:
    try:
        return msgspec.msgpack.decode(state, type=type)
    except UNDECODABLE as error:
        raise InvalidRequest(f"invalid document state: {error}") from None
