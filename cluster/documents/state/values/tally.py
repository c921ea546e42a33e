"""`Tally`: a counter that many clients increment.

    likes: Tally = field.public(add=anyone)

Additions commute, so clients do not need to read before they write. With `add=policy`, the field is also a channel with the
same name, through which the clients that the policy allows can add without a handler: `send("likes", {"by": 3})`. The response
is the new value if the field is public, and otherwise null.

Invariant: the value is the sum of all additions since `construct`. An addition that would overflow 64 bits is rejected.
"""

from __future__ import annotations

from typing import Any

from cluster.documents.meter import METER
from cluster.documents.state.journal import REPLACE
from cluster.documents.state.locations import log
from cluster.documents.state.node import Node, copied_from
from cluster.documents.state.types import Schema, StateType, expected, of_another_document
from cluster.documents.state.values.scalars import INT_MAX, INT_MIN, IntType
from cluster.documents.stored_formats.rules import STATE_OPERATORS

ADDED_MAX = 2**31 - 1
"""The largest amount that one message may add to a Tally."""

_INTEGER = IntType("int")


class Tally(Node):
    """A 64-bit counter that supports `+=`, `-=` and comparison with numbers."""

    __slots__ = ("_value",)

    def __init__(self, value: int = 0) -> None:
        """Create a detached tally. Raises TypeError or ValueError."""
        self._lifetime = None
        self._parent = None
        self._slot = None
        self._value = _INTEGER.admit(value)

    @property
    def value(self) -> int:
        """The counter's current value."""
        self._check_live()
        return self._value

    def add(self, amount: int = 1) -> int:
        """Add `amount`, which may be negative, and return the counter's new value.

        Raises TypeError if `amount` is not an integer, and ValueError if the new value does not fit in 64 bits.
        """
        journal = self._writing()
        old = self._value
        if type(amount) is not int or not (INT_MIN <= amount <= INT_MAX and INT_MIN <= (new := old + amount) <= INT_MAX):
            new = _INTEGER.admit(old + _INTEGER.admit(amount))
        if new == old:
            return new
        if journal is not None:
            log(journal, self, 0, 0, REPLACE, (), TALLY, new, old)
            if id(self) not in journal.saved:
                journal.save(self, (self._put, old))
        self._value = new
        return new

    def __iadd__(self, amount: int) -> Tally:
        if METER.semantics < STATE_OPERATORS:
            return NotImplemented
        self.add(amount)
        return self

    def __isub__(self, amount: int) -> Tally:
        return self.__iadd__(-amount)

    def __add__(self, other: int) -> int:
        return self.value + other if METER.semantics >= STATE_OPERATORS else NotImplemented

    __radd__ = __add__

    def __sub__(self, other: int) -> int:
        return self.value - other if METER.semantics >= STATE_OPERATORS else NotImplemented

    def __rsub__(self, other: int) -> int:
        return other - self.value if METER.semantics >= STATE_OPERATORS else NotImplemented

    def _put(self, value: int) -> None:
        self._value = value

    def __int__(self) -> int:
        return self.value

    def __bool__(self) -> bool:
        return self.value != 0

    def __eq__(self, other: object) -> bool:
        if isinstance(other, Tally):
            return self._value == other._value
        return self._value == other if isinstance(other, int | float) else NotImplemented

    __hash__ = None  # type: ignore[assignment]

    def __lt__(self, other: Tally | float) -> bool:
        return self._value < (other._value if isinstance(other, Tally) else other)

    def __le__(self, other: Tally | float) -> bool:
        return self._value <= (other._value if isinstance(other, Tally) else other)

    def __gt__(self, other: Tally | float) -> bool:
        return self._value > (other._value if isinstance(other, Tally) else other)

    def __ge__(self, other: Tally | float) -> bool:
        return self._value >= (other._value if isinstance(other, Tally) else other)

    def __repr__(self) -> str:
        return f"Tally({self._value})"

    def _moot_snapshot(self) -> int:
        return self._value

    def _clone(self, depth: int = 0) -> Tally:
        return copied_from(self, Tally(self._value))


class TallyType(StateType):
    """The state type of `Tally`. A tally is stored and shown in JSON like an int."""

    __slots__ = ()

    leaf = False
    exact = False
    fixed_size = True
    flat = True

    def admit(self, value: Any, depth: int = 0) -> Tally:
        if isinstance(value, Tally):
            return value._clone()
        if type(value) is not int:
            raise expected("Tally", value)
        return Tally(value)

    def empty(self) -> Tally:
        """Return a detached tally with the value 0."""
        return Tally()

    def take(self, value: Any) -> Tally:
        return value if isinstance(value, Tally) and not of_another_document(value) else self.admit(value)

    def to_plain(self, value: Any) -> int:
        return value._value  # type: ignore[no-any-return]

    def from_plain(self, plain: Any) -> Tally:
        return Tally(plain)

    def plain_to_json(self, plain: Any) -> int | str:
        return _INTEGER.plain_to_json(plain)

    def from_json(self, value: Any, depth: int = 0) -> Tally:
        return Tally(_INTEGER.from_json(value))

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return _INTEGER.json_schema(definitions)


class AddedType(IntType):
    """The state type of the amount that one message adds to a Tally."""

    __slots__ = ()
    read_as = ()
    decoded_as = None

    def keeps(self, values: list[Any]) -> bool:
        return False

    def admit(self, value: Any, depth: int = 0) -> int:
        if not 1 <= super().admit(value) <= ADDED_MAX:
            raise ValueError(f"an increment must be between 1 and {ADDED_MAX}")
        return value  # type: ignore[no-any-return]

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"type": "integer", "minimum": 1, "maximum": ADDED_MAX}


TALLY = TallyType("Tally")
ADDED = AddedType("int")
