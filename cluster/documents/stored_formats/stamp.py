"""Derives the rules of stored code from its bundle's format and marker.

Every new bundle has the marker. Releases 0.4 to 0.8 also stored bundles without it, and most rules of later formats do not
apply to those.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from cluster.documents.stored_formats.rules import ASK_GATING, HEURISTICS_NEED_MARKER, STRICT_HEURISTICS, UNMARKED_RULES

_CAUTIOUS: Final = 4


@dataclass(frozen=True, slots=True)
class Stamp:
    """A bundle's format, and whether it has the marker."""

    format: int
    is_marked: bool

    @property
    def semantics(self) -> int:
        """The format whose rules the code has, apart from the exceptions below."""
        return self.format if self.is_marked else min(self.format, UNMARKED_RULES - 1)

    @property
    def conflict_semantics(self) -> int:
        """The format whose rules apply where correct programs of formats 4 and 5 need different ones.

        Code without the marker may have been written for either. From format 6 on, it has the rules of format 4, which admit
        nobody new and refuse no write.
        """
        return _CAUTIOUS if self.format > self.semantics else self.semantics

    @property
    def gates_asks(self) -> bool:
        """Whether the recipient of an ask loses it when the gate no longer admits them. It does not need the marker."""
        return self.format >= ASK_GATING

    @property
    def is_strict(self) -> bool:
        """Whether the findings of heuristics reject the code."""
        return self.semantics == STRICT_HEURISTICS or (self.semantics >= HEURISTICS_NEED_MARKER and self.is_marked)
