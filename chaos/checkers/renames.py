"""Checks that the documents of `chaos.sim.renames` keep each value in its field, whatever that field is called now."""

from __future__ import annotations

from chaos.checkers.violation import Violation


def check_values(document: str, number: int, found: list[int]) -> None:
    """Check the two fields of a document that was created with `number`, and the two fields of its record."""
    if found != (expected := [number, -number] * 2):
        raise Violation("renames", f"{document} has {found} instead of {expected}")
