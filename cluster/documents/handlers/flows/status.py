"""Reads the status of a document's flows from its dump, without loading its code. Used by operators and tests."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta

import msgspec

from cluster.documents.handlers.alarms import ALARMS_FIELD, ASKS_FIELD, FLOWS_FIELD
from cluster.documents.handlers.context import EPOCH
from cluster.documents.handlers.outbox import MADE_ID, OUTBOX_FIELD


@dataclass(frozen=True, slots=True)
class FlowStatus:
    """The status of a suspended flow.

    at: the await at which it is suspended, such as "checkout.receipt".
    by: the principal that started it.
    above: the id of the parent flow that awaits it, or empty.
    since: when it was suspended.
    waits_for: human-readable descriptions of the operations that it awaits.
    failures: how many times the code after the await has failed.
    error: the id of the latest failure.
    due: the time of the next timeout, end of a sleep, or retry.
    """

    id: str
    at: str
    by: str
    above: str
    since: datetime
    waits_for: tuple[str, ...]
    failures: int
    error: str
    due: datetime | None


class _Alarm(msgspec.Struct):
    """The field of a stored alarm that a flow's status report needs."""

    due: int


class _Ask(msgspec.Struct):
    """The fields of a stored ask that a flow's status report needs."""

    to: str
    due: int


class _Item(msgspec.Struct):
    """The field of a stored outbox message that a flow's status report needs."""

    to: str


class _Flow(msgspec.Struct):
    """The fields of a stored flow that its status report needs."""

    at: str
    above: str
    by: str
    since: int
    waits: list[str]
    results: dict[int, bytes]
    failures: int
    error: str


_FIELDS = {"alarms": ALARMS_FIELD, "asks": ASKS_FIELD, "outbox": OUTBOX_FIELD, "flows": FLOWS_FIELD}


class _StoredWork(msgspec.Struct, rename=_FIELDS):
    """The internal fields of a document's serialized state that are needed to report the status of its flows."""

    alarms: dict[str, _Alarm] = {}
    asks: dict[str, _Ask] = {}
    outbox: dict[str, _Item] = {}
    flows: dict[str, _Flow] = {}


_decode = msgspec.msgpack.Decoder(_StoredWork).decode


def flows_in(state: bytes) -> list[FlowStatus]:
    """Return the flows in a document's dump, oldest first."""
    held = _decode(state)
    return [_status(held, id, held.flows[id]) for id in sorted(held.flows, key=_began)]


def _began(id: str) -> list[int]:
    """The sort key of a flow: the index of the command that started it, and its sequence number within that command."""
    return [int(number) for number in id.removeprefix(MADE_ID).split(".")]


def _status(held: _StoredWork, id: str, flow: _Flow) -> FlowStatus:
    waits = [each for index, each in enumerate(flow.waits) if index not in flow.results]
    pending = [found for each in (*waits, retry_of(id)) if (found := held.alarms.get(each) or held.asks.get(each)) is not None]
    due_ms = min((each.due for each in pending), default=None)
    descriptions = tuple(_describe_wait(held, each) for each in waits) if not flow.failures else ("another attempt",)
    due = None if due_ms is None else _moment(due_ms)
    return FlowStatus(id, flow.at, flow.by, flow.above, _moment(flow.since), descriptions, flow.failures, flow.error, due)


def _describe_wait(held: _StoredWork, id: str) -> str:
    """Describe an awaited operation for operators."""
    if id in held.asks:
        return f"an answer from {held.asks[id].to}"
    if id in held.outbox:
        return f"the result of a message to {held.outbox[id].to}"
    return f"{held.flows[id].at.partition('.')[0]} {id}" if id in held.flows else "time"


def _moment(ms: int) -> datetime:
    return EPOCH + timedelta(milliseconds=ms)


def retry_of(id: str) -> str:
    """The id of the alarm that retries a flow's failed segment."""
    return f"{id}!"
