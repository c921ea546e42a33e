"""Checks that guests are admitted only by code that allows them, and that adoptions move their points exactly once."""

from __future__ import annotations

from collections import Counter

from chaos.checkers.violation import Violation
from cluster.errors import PermissionDenied
from cluster.foundation.session.operations import Operation, Reply


def check_admission(operation: Operation, reply: Reply, *, admitted: bool) -> None:
    """Raise Violation unless an admitted sender's operation succeeded, or another's was denied."""
    found = reply.failure.reason if reply.failure else "success"
    expected = "success" if admitted else PermissionDenied.reason
    if found != expected:
        raise Violation("guests", f"{operation.channel or 'a read'} by {operation.principal} expected {expected}: {reply}")


def check_points(found: dict[str, int], expected: Counter[str]) -> None:
    """Raise Violation unless the document agrees with the acknowledged scores and adoptions."""
    if Counter(found) != expected:
        raise Violation("guests", f"the points are {found}, but {dict(expected)} were acknowledged")
