"""Repairs: an operator's change of a document's state.

A repair is a command like any other. It is in the log and in the history, with its author and reason. It is atomic, and
viewers see what it writes. But no author code runs: neither the gate nor a handler. Types, sizes and the budget of the
space apply as they do to a handler.

Invariant: a repair that does not fit the state changes nothing and leaves no trace in the document: no index, no history.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import Struct

from cluster.documents import canonical_json
from cluster.documents.execution.blobs import DocumentBlobs
from cluster.documents.handlers.alarms import FLOWS_FIELD
from cluster.documents.handlers.context import RowIds
from cluster.documents.meter import METER, Exhausted, charge, charge_items
from cluster.documents.runaways import FAULTS, halt_for
from cluster.documents.runtime import Invocation, Settings
from cluster.documents.state import Changes, Journal, StateRoot
from cluster.documents.state.operator_patch import check_operations, write_operations
from cluster.errors import InvalidPatch, InvalidRequest, TooLarge

REASON_BYTES_MAX: Final = 1024
OPERATION_STEPS: Final = 16
"""Steps that each operation costs, beside those for what it writes."""


STOPPED: Final = f"/{FLOWS_FIELD}/"
"""Begins the path of a flow. All that a repair can do with one is to remove it."""


def _stops(operation: dict[str, Any]) -> bool:
    return operation["op"] == "remove" and str(operation["path"]).startswith(STOPPED)


class RepairOrder(Struct, frozen=True, forbid_unknown_fields=True):
    """The payload of a repair.

    patch: see state/operator_patch.py.
    reason: for readers of the history.
    expect: the (epoch, index) that the document must have; None for any.
    thaw: whether a frozen document accepts commands again.
    """

    patch: list[dict[str, Any]]
    reason: str
    expect: tuple[int, int] | None = None
    thaw: bool = False


_decode_order: Final = msgspec.json.Decoder(RepairOrder).decode


def check_order(payload: bytes, settings: Settings) -> bytes:
    """The canonical form of an order. Raises InvalidPayload, InvalidPatch, InvalidRequest or TooLarge."""
    given = canonical_json.parse(payload, bytes_max=settings.payload_bytes_max, depth_max=settings.payload_depth_max)
    order = order_of(payload)
    check_reason(order.reason)
    if not order.patch and not order.thaw:
        raise InvalidRequest("there is nothing to do: the patch is empty")
    expect = None if order.expect is None else list(order.expect)
    return canonical_json.encode({"patch": given["patch"], "reason": order.reason, "expect": expect, "thaw": order.thaw})


def check_reason(reason: str) -> None:
    """Raise InvalidRequest or TooLarge unless the text can be the reason of an operator's order."""
    if not reason.strip():
        raise InvalidRequest("a reason is needed")
    if len(reason.encode()) > REASON_BYTES_MAX:
        raise TooLarge(f"the reason has at most {REASON_BYTES_MAX} bytes")


def order_of(payload: bytes) -> RepairOrder:
    """Read an order. Raises InvalidPatch."""
    try:
        order = _decode_order(payload)
        check_operations(order.patch)
    except (msgspec.DecodeError, ValueError) as error:
        raise InvalidPatch(f"that orders no repair: {error}") from None
    return order


class Parts(NamedTuple):
    """The parts of a document that a repair changes. stop: ends the flow of an id; None if the class has no flows."""

    root: StateRoot
    journal: Journal
    blobs: DocumentBlobs | None
    stop: Callable[[str], None] | None


def write(parts: Parts, settings: Settings, invocation: Invocation, *, semantics: int, keep: bool) -> Changes | None:
    """Apply the patch of an order. semantics: the rules of the document's code (see meter.py). keep: keep the writes and return
    them; otherwise undo them and return None, to see whether the patch fits.

    Raises InvalidPatch, or TooLarge at a limit of the space; nothing is changed then. Raises ApplyHalted for any other
    error.
    """
    root, journal, blobs, stop = parts
    order = order_of(invocation.payload)
    patch = order.patch if stop is None else [each for each in order.patch if not _stops(each)]
    METER.begin(settings.steps_max, settings.call_depth_max, semantics)
    journal.begin(index=invocation.index, new_id=RowIds(invocation.seed))
    size_before = journal.size
    try:
        charge(OPERATION_STEPS * len(order.patch))
        charge_items(len(invocation.payload))
        if stop is not None and len(patch) < len(order.patch):
            for operation in filter(_stops, order.patch):
                stop(operation["path"].removeprefix(STOPPED))
        write_operations(root, patch)
        if blobs is not None:
            blobs.settle()
        if journal.size > settings.state_bytes_max and journal.size > size_before:
            METER.exhaust("state")
        if keep:
            return journal.commit()
    except ValueError as error:
        raise InvalidPatch(str(error)) from None
    except Exhausted as error:
        if METER.fault is not None:
            raise halt_for(METER.fault, f"a repair at {invocation.index}") from error
        raise TooLarge(f"the repair exceeds the space's limit of {error.limit}", limit=error.limit) from None
    except FAULTS as error:
        raise halt_for(error, f"a repair at {invocation.index}") from error
    finally:
        METER.end()
        if journal.active:
            journal.rollback()
    return None
