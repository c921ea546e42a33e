"""Repairs: patches that an operator applies to a document's state.

A repair is an ordinary command: it is atomic, it is recorded in the log and the history with its sender and reason, and viewers
see its writes. However, it runs no author code, not even the gate. Type checks, size limits and the space's budget apply as
they do to a handler.

Invariant: a repair that does not apply to the state changes nothing, consumes no index and leaves no history entry.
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
"""The base cost of each operation in steps, in addition to the cost of its writes."""


STOPPED: Final = f"/{FLOWS_FIELD}/"
"""The path prefix of a flow. A repair can only remove a flow."""


def _stops(operation: dict[str, Any]) -> bool:
    return operation["op"] == "remove" and str(operation["path"]).startswith(STOPPED)


class RepairOrder(Struct, frozen=True, forbid_unknown_fields=True):
    """The payload of a repair command: an operator's patch and its preconditions.

    patch: see state/operator_patch.py.
    reason: an explanation that is recorded in the history.
    expect: the position (epoch, index) that the document must be at, or None for any.
    thaw: whether to unfreeze the document.
    """

    patch: list[dict[str, Any]]
    reason: str
    expect: tuple[int, int] | None = None
    thaw: bool = False


_decode_order: Final = msgspec.json.Decoder(RepairOrder).decode


def check_order(payload: bytes, settings: Settings) -> bytes:
    """Validate a repair and return its canonical form. Raises InvalidPayload, InvalidPatch, InvalidRequest or TooLarge."""
    given = canonical_json.parse(payload, bytes_max=settings.payload_bytes_max, depth_max=settings.payload_depth_max)
    order = order_of(payload)
    check_reason(order.reason)
    if not order.patch and not order.thaw:
        raise InvalidRequest("the patch is empty")
    expect = None if order.expect is None else list(order.expect)
    return canonical_json.encode({"patch": given["patch"], "reason": order.reason, "expect": expect, "thaw": order.thaw})


def check_reason(reason: str) -> None:
    """Validate the reason that an operator gave for a command. Raises InvalidRequest or TooLarge."""
    if not reason.strip():
        raise InvalidRequest("a reason is required")
    if len(reason.encode()) > REASON_BYTES_MAX:
        raise TooLarge(f"the reason must be at most {REASON_BYTES_MAX} bytes")


def order_of(payload: bytes) -> RepairOrder:
    """Decode a repair payload. Raises InvalidPatch."""
    try:
        order = _decode_order(payload)
        check_operations(order.patch)
    except (msgspec.DecodeError, ValueError) as error:
        raise InvalidPatch(f"invalid repair: {error}") from None
    return order


class Parts(NamedTuple):
    """The components of a document that a repair modifies.

    stop: terminates the flow with a given ID. None if the class has no flows.
    """

    root: StateRoot
    journal: Journal
    blobs: DocumentBlobs | None
    stop: Callable[[str], None] | None


def write(parts: Parts, settings: Settings, invocation: Invocation, *, semantics: int, keep: bool) -> Changes | None:
    """Apply the patch of a repair.

    semantics: the runtime version of the document's code (see meter.py).
    keep: if true, commit and return the writes. If false, do a dry run and return None.

    Raises InvalidPatch, or TooLarge at a limit of the space, and leaves the state unchanged. Raises ApplyHalted for any other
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
        raise TooLarge(f"the repair exceeds the space's {error.limit} limit", limit=error.limit) from None
    except FAULTS as error:
        raise halt_for(error, f"a repair at {invocation.index}") from error
    finally:
        METER.end()
        if journal.active:
            journal.rollback()
    return None
