"""Checks that the documents of `chaos.sim.renames` keep each value in its field, whatever that field is called.

A rollback must keep the alarms that its code has. If it keeps any other, an upgrade fails, which `processes` reports.
"""

from __future__ import annotations

from chaos.checkers.violation import Violation


def check_values(document: str, number: int, found: list[int]) -> None:
    """Check the two fields of a document that was created with `number`, those of its record, and its first alarm."""
    if found != (expected := [number, -number, number, -number, 1]):
        raise Violation("renames", f"{document} has {found} instead of {expected}")
