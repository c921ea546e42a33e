"""The conventions of an input file, such as its decimal separator. Each is decided once for the whole file.

An import converts all values twice. The first pass only collects evidence and doubts, `settle` then decides, and the second
pass converts by that decision.

Invariant: a value with several readings is never guessed. An option selects one, or other values of the file prove it.
Otherwise its row is refused.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from datetime import tzinfo
from typing import TypeVar

from cluster.tools.transfer.nulls import Nulls

T = TypeVar("T")


class Convention:
    """A choice between alternatives, such as `dmy` and `mdy`.

    given: the alternative that the option selects, or empty.
    """

    def __init__(self, subject: str, option: str, given: str) -> None:
        self.given = given
        self._subject = subject
        self._option = option
        self._chosen: str | None = given or None  # None during the first pass, and empty if nothing decides
        self._evidence: dict[str, str] = {}  # for each alternative, the first value that allows no other
        self._has_doubts = False  # whether a value has several readings

    def choose(self, readings: dict[str, T], sample: str) -> T:
        """Return one of a value's valid readings, which are keyed by alternative. `sample` names the value in notes.

        Raises ValueError in the second pass if the value remains ambiguous.
        """
        (alternative, first), *others = readings.items()
        if not others:
            self._evidence.setdefault(alternative, sample)
        elif any(other != first for _, other in others):
            self._has_doubts = True
            if self._chosen is not None and self._chosen not in readings:
                options = " or ".join(f"{self._option} {each}" for each in readings)
                raise ValueError(f"the {self._subject} is ambiguous; use {options}")
        return readings.get(self._chosen or "", first)

    def settle(self, note: Callable[[str], None]) -> None:
        """Decide after the first pass."""
        if self.given:
            return
        self._chosen = ""
        if len(self._evidence) == 1:
            ((self._chosen, proof),) = self._evidence.items()
            if self._has_doubts:
                note(f"{proof} shows that the {self._subject} is {self._chosen!r}")


@dataclass(frozen=True, slots=True)
class Conventions:
    """All conventions of one file. Only an option can supply the last three.

    unix_time: the unit of times that are numbers, or empty.
    years_from: the first of the hundred years that two-digit years stand for.
    """

    decimal: Convention
    date_order: Convention
    nulls: Nulls
    zone: tzinfo | None
    unix_time: str
    years_from: int | None

    def settle(self, note: Callable[[str], None], *, is_header_quoted: bool) -> None:
        """Decide all conventions after the first pass."""
        self.nulls.settle(note, is_header_quoted=is_header_quoted)
        self.decimal.settle(note)
        self.date_order.settle(note)
