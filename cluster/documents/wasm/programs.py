"""The functions of a program. They read the document's state while they run, so nobody has to declare what they will need.

Invariant: a read changes nothing here, and what it costs follows from what it gives. It is paid with the fuel of the call,
because a node may run a call twice to compare the ends (cluster/wasm/kept.py).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, ClassVar, Final

from cluster.documents import canonical_json
from cluster.documents.declaration.document import Document
from cluster.documents.declaration.links import Linked
from cluster.documents.handlers.context import Command
from cluster.documents.meter import ITEMS_PER_STEP, METER
from cluster.documents.runtime import READ_BYTES_MAX
from cluster.documents.state.operator_patch import OPERATIONS_MAX, check_operations
from cluster.documents.state.table import RowIdType, TableType
from cluster.documents.wasm.calls import GuestFunction, entry_types, random_digits
from cluster.documents.wasm.guest import PROGRAM_FUEL_PER_STEP, Ended, Unreadable

READ_STEPS: Final = 16
"""For a read that gives nothing."""
KEYS_STEPS_MAX: Final = 40_000
"""For saying which documents a link means. The interpreter needs more than Python to take all keys from the rows of a table."""

ASKED: Final[Mapping[tuple[str, str], Callable[[Command], str]]] = {
    ("", "random"): lambda ctx: random_digits(ctx._moot_invocation.seed),
    ("", "refused"): lambda ctx: ctx.refused,
    ("", "key"): lambda ctx: ctx.key,
}
"""Reads of no field. They give a command what few need: the random digits that other modules have in their request, why an
answer is missing, and the document's own key.
"""


class ProgramFunction(GuestFunction):
    """One function of a program. See GuestFunction."""

    __slots__ = ()
    fuel_per_step: ClassVar[int] = PROGRAM_FUEL_PER_STEP
    record_steps: ClassVar[int] = 4_000

    def _add_state(self, request: dict[str, Any], document: Document, args: dict[str, Any], who: str) -> None:
        """Programs read it while they run."""

    def _add_chance(self, request: dict[str, Any], ctx: Command) -> None:
        """Programs ask for it, by `ASKED`."""

    def _run(self, request: bytes, fuel: int, document: Document, ctx: Command | None) -> Ended:
        def read(field: str, key: str) -> tuple[bytes, int]:
            if ctx is not None and (asked := ASKED.get((field, key))) is not None:
                return asked(ctx).encode(), READ_STEPS * PROGRAM_FUEL_PER_STEP
            steps_left = METER.steps_left
            told = self._read(document, field, key)
            steps = READ_STEPS + len(told) // ITEMS_PER_STEP + steps_left - METER.steps_left
            METER.steps_left = steps_left
            return told, steps * PROGRAM_FUEL_PER_STEP

        program: Any = self.declared.guest  # others have a GuestFunction
        return program.call(request, fuel, read)  # type: ignore[no-any-return]

    def _read(self, document: Document, name: str, key: str) -> bytes:
        """The JSON of a field, of one of its rows or entries, or of what a link has. Raises Unreadable or Exhausted."""
        kind = self.declared.fields.get(name)
        if kind is None:
            return _arrived(document, name, key)
        try:
            value = document._moot_root.get(name)
        except AttributeError:  # while the document is created or upgraded
            return b""
        if key:
            try:
                named, kind = entry_types(kind)
                value = value.get(key if isinstance(named, RowIdType) else named.from_wire_key(key))
            except (TypeError, ValueError) as error:
                raise Unreadable(f"{name}[{key!r}]: {error}") from None
            if value is None:
                return b""
        size = kind.size(value)
        if size > READ_BYTES_MAX:
            METER.exhaust("read")
        if size // ITEMS_PER_STEP > METER.steps_left:  # a small budget does not get the work first
            METER.exhaust("steps")
        return canonical_json.encode(kind.to_json(value))

    def _check(self, patch: list[dict[str, Any]]) -> None:
        """Programs may put rows. Only the budget limits how many they write: the steps of each one pay for all its work."""
        rows = sum(self._is_row(operation.get("path")) for operation in patch) if len(patch) > OPERATIONS_MAX else 0
        check_operations(patch, puts=True, most=OPERATIONS_MAX + rows)

    def _is_row(self, path: object) -> bool:
        steps = path.split("/") if isinstance(path, str) else []
        return len(steps) == 3 and isinstance(self.declared.fields.get(steps[1]), TableType)


def _arrived(document: Document, name: str, key: str) -> bytes:
    """What a link has of one document. The program computes the key, because only it knows what its handler has changed."""
    link = vars(type(document)).get(name)
    if not isinstance(link, Linked):
        raise Unreadable(f"there is no field {name!r}")
    arrived = link.arrived(document, key)
    return canonical_json.encode(link.type.to_json(arrived.value)) if arrived.present else b""
