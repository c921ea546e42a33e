"""The policies of a generated class, and the model of what they let a person see."""

from __future__ import annotations

import enum
import random
from dataclasses import dataclass, replace
from typing import Final

from chaos.privacy.narrowing.formulas import EVERYONE, Formula, Person, draw_formula

POLICIES: Final = ("gate", "field", "row", "allow", "event")


class Secret(enum.StrEnum):
    """A text that the class stores or sends, named after what guards it."""

    MARKED = "secret-under-a-marker"
    FIELD = "secret-of-a-field"
    ROW = "secret-of-a-row"
    ALLOWED = "secret-behind-allow"
    CHECKED = "secret-behind-a-check"
    EVENT = "secret-of-an-event"
    TURN = "secret-of-a-turn"
    ASKED = "secret-of-an-ask"
    PRIVATE = "secret-of-a-private-field"
    LINKED = "secret-of-a-link"
    OWNED = "secret-of-an-index"
    SCOPED = "secret-of-a-scope"


@dataclass(frozen=True, slots=True)
class Design:
    """One version of a generated class.

    policies: a formula for each of `POLICIES`.
    marker: the marker of the fields that hold `MARKED`, `LINKED` and `OWNED`.
    discloses: whether the author has chosen to disclose rows, asks and feeds.
    hook: the body of the upgrade hook, if there is one.
    """

    policies: dict[str, Formula]
    discloses: bool
    marker: str = "public"
    version: int = 1
    hook: str = ""

    @classmethod
    def draw(cls, chance: random.Random) -> Design:
        """Return a random first version."""
        policies = {name: draw_formula(chance) for name in POLICIES}
        if chance.random() < 0.5:  # otherwise the gate would often keep everyone from the other policies
            policies["gate"] = EVERYONE
        return cls(policies, discloses=chance.random() < 0.15)

    def narrowed(self, chance: random.Random, hook: str) -> Design:
        """Return a next version that grants nothing new."""
        policies = dict(self.policies)
        for name in chance.sample(POLICIES, chance.randint(0, 2)):
            policies[name] &= draw_formula(chance, depth=0)
        marker = chance.choice(("public", "private", "private"))
        return replace(self, policies=policies, marker=marker, version=self.version + 1, hook=hook)

    def granted(self, person: Person, *, is_first: bool, is_disclosed: bool) -> set[Secret]:
        """Return the secrets that a person may see.

        is_first: whether the person has the first turn, and is the one whom the index and the ask name.
        is_disclosed: whether the path is one that the author has opened.
        """
        admits = {name: formula.admits(person) for name, formula in self.policies.items()}
        is_public = self.marker == "public"
        behind_gate = {
            Secret.MARKED: is_public,
            Secret.FIELD: admits["field"],
            Secret.ROW: admits["row"] or is_disclosed,
            Secret.ALLOWED: admits["allow"],
            Secret.CHECKED: admits["allow"],
            Secret.EVENT: admits["event"],
            Secret.TURN: is_first,
            Secret.ASKED: is_first,
            Secret.PRIVATE: is_first and is_disclosed,
        }
        beside_gate = {
            Secret.LINKED: is_public,
            Secret.OWNED: is_public and (is_first or is_disclosed),
            Secret.SCOPED: person.is_member,
        }
        if admits["gate"]:
            beside_gate |= behind_gate
        return {secret for secret, is_granted in beside_gate.items() if is_granted}
