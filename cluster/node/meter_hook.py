"""Test hook, off by default: disables step metering in this process, as if no operation had a price.

Only the guard (`cluster.node.watchdogs.runaway_guard`) can then stop a runaway command, which the acceptance test and the
benchmark observe.
"""

from __future__ import annotations

from typing import Final

from cluster.documents.meter import METER, SEMANTICS, Meter

_BUDGET: Final = 1 << 50


class _FreeMeter(Meter):
    """A step meter whose budget never decreases. It can still be turned off, and exceeding another limit still exhausts it."""

    __slots__ = ()

    def begin(self, steps: int, depth: int, semantics: int = SEMANTICS, zoned: bool = False) -> None:
        """See Meter."""
        super().begin(_BUDGET, depth, semantics, zoned)

    def __setattr__(self, name: str, value: object) -> None:
        is_charge = name == "steps_left" and isinstance(value, int) and 0 <= value < self.steps_allowed and self.runs
        object.__setattr__(self, name, self.steps_allowed if is_charge else value)


def switch_off_charges() -> None:
    """Stop charging steps for the rest of the process's life."""
    METER.__class__ = _FreeMeter
