"""Repairs: an operator either patches a document's state, or restores its fields from a whole state.

A repair is an ordinary command: it is atomic, it is recorded in the log and the history with its sender and reason, and viewers
see its writes. However, it runs no author code, not even the gate. Type checks, size limits and the space's budget apply as
they do to a handler. A restore has no budget, because it must be possible for a document of any legal size.

Invariant: a repair that does not apply to the state changes nothing, consumes no index and leaves no history entry.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import UNSET, Struct, UnsetType

from cluster.documents import canonical_json
from cluster.documents.handlers.alarms import FLOWS_FIELD, PendingHandlers
from cluster.documents.handlers.context import RowIds
from cluster.documents.handlers.identities import IDENTITIES_FIELD
from cluster.documents.meter import METER, Exhausted, charge, charge_items
from cluster.documents.runaways import FAULTS, halt_for
from cluster.documents.runtime import Invocation, Settings
from cluster.documents.state import Changes, Journal, StateRoot
from cluster.documents.state.blob_store import DocumentBlobs
from cluster.documents.state.operator_patch import check_operations, copy_rows, is_keyless_table, write_operations
from cluster.errors import InvalidPatch, InvalidRequest, StorageDamaged, TooLarge

REASON_BYTES_MAX: Final = 1024
OPERATION_STEPS: Final = 16
"""The base cost of each operation in steps, in addition to the cost of its writes."""
RESTORE_STEPS_MAX: Final = 1 << 48
"""A budget that no state exhausts. Steps are still counted, because they determine how much CPU time a command may use."""


STOPPED: Final = f"/{FLOWS_FIELD}/"
"""The path prefix of a flow. A repair can only remove a flow."""


def _stops(operation: dict[str, Any]) -> bool:
    return operation["op"] == "remove" and str(operation["path"]).startswith(STOPPED)


class WholeState(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The state from which a repair restores a document's declared fields. See `copied_state.py` for the hidden ones.

    code: the hash of the code that the state belongs to and that the document must run, in hexadecimal.
    encoded: the state in its stored form, which is base64 in JSON.
    kept: the fields that keep their current values.
    rewinds: whether the restore starts a new epoch, and puts back the rows of tables without a key. The leader sets it from log
    version 6 on. It is part of the command because histories do not record log versions.
    alarms: whether the state's alarms replace those of the document, from log version 8 on.
    position: with `alarms`, where the document itself had the state, from log version 9 on. Its earlier failures stay.
    """

    code: str
    encoded: bytes
    kept: tuple[str, ...]
    rewinds: bool = False
    alarms: bool = False
    position: tuple[int, int] | None = None


class RepairOrder(Struct, frozen=True, forbid_unknown_fields=True):
    """The payload of a repair command: an operator's patch and its preconditions.

    patch: see state/operator_patch.py.
    reason: an explanation that is recorded in the history.
    expect: the position (epoch, index) that the document must be at, or None for any.
    thaw: whether to unfreeze the document.
    state: set for a restore, from log version 5 on.
    forgets_claims: whether to forget the accepted claims. From log version 8 on, the leader sets it if the class accepts any.
    """

    patch: list[dict[str, Any]]
    reason: str
    expect: tuple[int, int] | None = None
    thaw: bool = False
    state: WholeState | UnsetType = UNSET
    forgets_claims: bool | UnsetType = UNSET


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


class RepairTargets(NamedTuple):
    """The components of a document that a repair modifies.

    stop: terminates the flow with a given ID. None if the class has no flows.
    load: loads another state with the document's code. Raises StorageDamaged.
    """

    root: StateRoot
    journal: Journal
    blobs: DocumentBlobs | None
    pending: PendingHandlers | None
    stop: Callable[[str], None] | None
    load: Callable[[bytes], StateRoot]


def write(parts: RepairTargets, settings: Settings, invocation: Invocation, *, semantics: int, keep: bool) -> Changes | None:
    """Apply a repair.

    semantics: the runtime version of the document's code (see meter.py).
    keep: if true, commit and return the writes. If false, do a dry run and return None.

    Raises InvalidPatch, or TooLarge at a limit of the space, and leaves the state unchanged. Raises ApplyHalted for any other
    error.
    """
    root, journal, blobs, pending, stop, load = parts
    order = order_of(invocation.payload)
    patch = order.patch
    if stop is not None:
        patch = [each for each in order.patch if not _stops(each)]

    source = None
    restored = {}
    steps_max = settings.steps_max
    if order.state is not UNSET:
        source = _load(order.state, load)
        restored = _changed_fields(root, source, order.state.kept)
        steps_max = RESTORE_STEPS_MAX

    METER.begin(steps_max, settings.call_depth_max, semantics)
    journal.begin(index=invocation.index, new_id=RowIds(invocation.seed))
    size_before = journal.size
    try:
        charge(OPERATION_STEPS * len(order.patch))
        charge_items(len(invocation.payload))
        if stop is not None and len(patch) < len(order.patch):
            for operation in filter(_stops, order.patch):
                stop(operation["path"].removeprefix(STOPPED))
        if order.state is not UNSET:
            charge(len(order.state.encoded))
        for name, value in restored.items():
            # The values are copied, so that their texts lack the splices of another history.
            if order.state and order.state.rewinds and is_keyless_table(value):
                copy_rows(value, root.get(name))
            else:
                root.set(name, root.type_of(name).admit(value))
        if order.state and order.state.alarms and source is not None and pending is not None:
            pending.restore_alarms(source, invocation.index)
        if order.forgets_claims and root.is_set(IDENTITIES_FIELD):
            root.set(IDENTITIES_FIELD, {})

        write_operations(root, patch)
        if blobs is not None:
            blobs.settle()
        # The leader has checked the size of a restored state. Pending work must not keep a full document from being restored.
        if journal.size > settings.state_bytes_max and journal.size > size_before and order.state is UNSET:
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


def _load(state: WholeState, load: Callable[[bytes], StateRoot]) -> StateRoot:
    """Load the state of a restore. Raises InvalidPatch."""
    try:
        return load(state.encoded)
    except StorageDamaged as error:  # the request is invalid, and this node's storage is fine
        raise InvalidPatch(error.message) from None


def _changed_fields(root: StateRoot, source: StateRoot, kept: tuple[str, ...]) -> dict[str, Any]:
    """Return the values that a restore must write, by field."""

    def encode_field(holder: StateRoot, name: str) -> bytes:
        """Encode a field, because equal dictionaries and tables can differ in their order."""
        return msgspec.msgpack.encode(holder.type_of(name).to_plain(holder.raw(name))) if holder.is_set(name) else b""

    names = [name for name in source.names() if not name.startswith("-") and source.is_set(name) and name not in kept]
    return {name: source.raw(name) for name in names if encode_field(source, name) != encode_field(root, name)}
