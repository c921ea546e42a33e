"""Generated policies: Boolean formulas over what a document and its club know about a person."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Final, NamedTuple

DEPTH_MAX: Final = 2


class Person(NamedTuple):
    """A viewer, and the facts that policies can test."""

    name: str
    is_listed: bool
    is_member: bool
    is_banned: bool


class Formula(NamedTuple):
    """A policy's expression over `self` and `who`, and its meaning, which is independent of Moot."""

    source: str
    admits: Callable[[Person], bool]

    def negated(self) -> Formula:
        """Return the formula that admits the others."""
        return Formula(f"not {self.source}", lambda person: not self.admits(person))

    def __and__(self, other: Formula) -> Formula:
        return Formula(f"({self.source} and {other.source})", lambda person: self.admits(person) and other.admits(person))

    def __or__(self, other: Formula) -> Formula:
        return Formula(f"({self.source} or {other.source})", lambda person: self.admits(person) or other.admits(person))


EVERYONE: Final = Formula("True", lambda person: True)
_TESTS: Final = (
    Formula("self.is_listed(who)", lambda person: person.is_listed),
    Formula("self.is_member(who)", lambda person: person.is_member),
    Formula("self.is_banned(who)", lambda person: person.is_banned),
    Formula("self.is_known_as_banned(who)", lambda person: person.is_banned),
)
_LINKED: Final = Formula("who in self.staff.get([])", lambda person: person.is_member)
"""It is never negated, because the default for an empty link is the author's own answer."""


def draw_formula(chance: random.Random, depth: int = DEPTH_MAX) -> Formula:
    """Return a random formula with negations only at its leaves, which every formula is equivalent to."""
    if depth and chance.random() < 0.4:
        left = draw_formula(chance, depth - 1)
        right = draw_formula(chance, depth - 1)
        return chance.choice((left & right, left | right))
    return chance.choice((_LINKED, *_TESTS, *(test.negated() for test in _TESTS)))
