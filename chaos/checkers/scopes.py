"""Checks that the rows of a scoped index, and scoped measures, reach only the callers whom the scope admits."""

from __future__ import annotations

import math
from typing import Any

from chaos.checkers.violation import Violation


class ScopedRows:
    """A checker for the pages that one team's agents receive. The numbers of the team's tickets only increase.

    Each ticket has a score with its key and number. Only the scores of other teams are negative.

    tickets: the keys of the team's tickets.
    """

    def __init__(self, tickets: tuple[str, ...]) -> None:
        self._tickets = tickets
        self._hidden_from: dict[str, int] = {}

    def revoked(self, who: str, number: int) -> None:
        """Record that a revocation must have taken effect before any ticket gets this number."""
        self._hidden_from[who] = number

    def received(self, who: str, page: dict[str, Any]) -> None:
        """Raise Violation if a page or a measure has anything that its caller may not see."""
        measures = page.get("value", {})
        if page.get("documents"):
            raise Violation("scopes", f"{who} received {page}, which reveals a number of documents")
        numbers = [int(name) for name in measures.get("per_number", ())]
        if "total" in measures:
            numbers.append(math.ceil(measures["total"] / len(self._tickets)))  # some score is at least the mean
        for number in numbers:
            if number < 0:
                raise Violation("scopes", f"{who} received {measures}, which includes another team")
            if number >= self._hidden_from.get(who, math.inf):
                raise Violation("scopes", f"{who} received {measures}, which includes a write after the revocation")

        for row in [*page.get("rows", ()), *measures.get("best", ())]:
            if row["document"] not in self._tickets:
                raise Violation("scopes", f"{who} received {row}, which belongs to another team")
            if row["value"]["number"] >= self._hidden_from.get(who, math.inf):
                raise Violation("scopes", f"{who} received {row}, which was written after the revocation")
