"""Decides which hidden fields a restore or fork copies from a state. docs/authoring/tools.md has the table of those fields.

Pending work is left behind, because its effects have happened or still will in the original. An operator may opt in to alarms.

Invariant: a copy revives no expired access. A state whose alarms the document would lack is accepted only together with them,
and only if none is overdue. The code does not tell which alarms end someone's access: one may merely advance a clock that a
policy reads. An operator who knows better has the alarms removed before this check.
"""

from __future__ import annotations

from typing import Any, Final

import msgspec
from msgspec import Raw, Struct
from msgspec.structs import replace

from cluster.documents.execution.foreign_state import check_pending
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.handlers.alarms import ALARMS_FIELD, ASKS_FIELD, FLOWS_FIELD, WAITS_FIELD
from cluster.documents.handlers.links import LINK_HANDLERS_FIELD
from cluster.documents.handlers.outbox import OUTBOX_FIELD
from cluster.documents.runtime import Program
from cluster.documents.state.blob_store import BLOBS_FIELD
from cluster.errors import InvalidRequest
from cluster.foundation.decoding import UNDECODABLE

LATE_MS_MAX: Final = 5_000
"""How overdue a copied alarm may be. Tools run the overdue alarms first, so this covers the transfer and their clocks."""

NO_STATE: Final = msgspec.msgpack.encode({})
"""Stands for the state of a document that does not exist."""

_NOT_WORK: Final = (BLOBS_FIELD, LINK_HANDLERS_FIELD)
"""The hidden fields that hold the contents of blobs, and that describe the class."""
_EMPTY: Final = Raw(NO_STATE)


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


class _WorkItem(Struct):
    """The fields that describe an ask (`handler`), a flow (`at`) or a message (`channel`) in an encoded state."""

    handler: str = ""
    at: str = ""
    channel: str = ""


class _Work(Struct, rename={"asks": ASKS_FIELD, "flows": FLOWS_FIELD, "messages": OUTBOX_FIELD}):
    """The fields of an encoded state that `work_lacked` reads."""

    asks: dict[str, _WorkItem] = {}
    flows: dict[str, _WorkItem] = {}
    messages: dict[str, _WorkItem] = {}


def alarms_in(state: bytes) -> dict[str, StoredAlarm]:
    """Return the alarms of an encoded state by ID, except those that flows await. Raises InvalidRequest."""
    found = _decode(state, _Alarms)
    return {id: alarm for id, alarm in found.alarms.items() if id not in found.of_flows}


def alarms_lacked(state: bytes, current: bytes) -> list[StoredAlarm]:
    """Return the alarms of a state that are not pending in the current one. Raises InvalidRequest."""
    pending = alarms_in(current)
    return [alarm for id, alarm in alarms_in(state).items() if not _is_same(alarm, pending.get(id))]


def _is_same(alarm: StoredAlarm, other: StoredAlarm | None) -> bool:
    """Whether two alarms are equal, apart from how far a repeating one has advanced."""
    if other is None:
        return False
    if alarm.every:
        alarm = replace(alarm, due=other.due)
    return other == alarm


def work_lacked(state: bytes, current: bytes = NO_STATE) -> set[str]:
    """Describe the asks, flows and messages of a state that are not pending in the current one. Raises InvalidRequest."""
    work = _decode(state, _Work)
    kept = _decode(current, _Work)
    return {
        *(f"an ask for {each.handler or 'an undo'}" for id, each in work.asks.items() if kept.asks.get(id) != each),
        *(f"a flow at {each.at}" for id, each in work.flows.items() if kept.flows.get(id) != each),
        *(f"a message to {each.channel}" for id, each in work.messages.items() if each.channel and id not in kept.messages),
    }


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
    """Like `check_expiries`, for a class with `@on.identify`. It ends its roles with alarms, so even pending ones count."""
    if accepts_claims(program):
        check_expiries(state, NO_STATE, now_ms, with_alarms=with_alarms)


def check_expiries(state: bytes, current: bytes, now_ms: int, *, with_alarms: bool) -> None:
    """Raise InvalidRequest if a copy of this state could grant access that has expired, or that nothing would end.

    current: the state that the copy replaces, whose alarms stay unless `with_alarms` is set.
    """
    one_shots = {id: alarm for id, alarm in alarms_in(state).items() if not alarm.every}
    if with_alarms:
        for id, alarm in one_shots.items():
            if alarm.due < now_ms - LATE_MS_MAX:
                raise InvalidRequest(
                    f"the alarm {id} is overdue, and may end someone's access; check this machine's clock, and try again"
                )
        return

    imminent = [alarm for alarm in one_shots.values() if alarm.due < now_ms + LATE_MS_MAX]  # they may fire before the copy
    if handlers := sorted({alarm.handler for alarm in (*alarms_lacked(state, current), *imminent)}):
        raise InvalidRequest(
            f"the state has alarms ({', '.join(handlers)}), which may end someone's access; add --with-alarms, or "
            "--without-alarms if they end none (in a request: `without_alarms`)"
        )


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
