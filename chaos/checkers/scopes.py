"""Checks that the rows of a scoped index reach only the callers whom the scope admits."""

from __future__ import annotations

import math
from typing import Any

from chaos.checkers.violation import Violation


class ScopedRows:
    """A checker for the pages that one team's agents receive. The numbers of the team's tickets only increase.

    tickets: the keys of the team's tickets.
    """

    def __init__(self, tickets: tuple[str, ...]) -> None:
        self._tickets = tickets
        self._hidden_from: dict[str, int] = {}

    def revoked(self, who: str, number: int) -> None:
        """Record that a revocation must have taken effect before any ticket gets this number."""
        self._hidden_from[who] = number

    def received(self, who: str, page: dict[str, Any]) -> None:
        """Raise Violation if a page has a row that its caller may not see."""
        for row in page["rows"]:
            if row["document"] not in self._tickets:
                raise Violation("scopes", f"{who} received {row}, which belongs to another team")
            if row["value"]["number"] >= self._hidden_from.get(who, math.inf):
                raise Violation("scopes", f"{who} received {row}, which was written after the revocation")
