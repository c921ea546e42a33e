"""Checks that the documents of `chaos.sim.renames` keep each value in its field, whatever that field is called.

A rollback must cancel the alarms that its code lacks, and no others.
"""

from __future__ import annotations

from chaos.checkers.violation import Violation
from cluster.errors import DocumentSuspended
from cluster.foundation.session.operations import Failure


def check_values(document: str, number: int, found: list[int]) -> None:
    """Check the two fields of a document that was created with `number`, those of its record, and its first alarm."""
    if found != (expected := [number, -number, number, -number, 1]):
        raise Violation("renames", f"{document} has {found} instead of {expected}")


def check_served(document: str, failure: Failure) -> None:
    """Check that a command has not failed because its document is stuck with withdrawn code."""
    if failure.reason == DocumentSuspended.reason:
        raise Violation("renames", f"{document} has not reverted: {failure.message}")
