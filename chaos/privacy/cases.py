"""The cases of the privacy tests, and the generation of sets that cover all pairs of dimension values."""

from __future__ import annotations

import random
from collections.abc import Container, Iterator, Sequence
from functools import cache
from itertools import combinations, product
from typing import Final, NamedTuple

from chaos.privacy.actions import ACTIONS
from chaos.privacy.circumstances import CIRCUMSTANCES
from chaos.privacy.classes import EXITS, PLACES, RULES, SPELLINGS, Level, Shape
from chaos.privacy.model import Scripts, filled

Value = tuple[str, str]
"""A dimension, and the name of one of its values."""
Pair = tuple[Value, Value]
EPISODE: Final = ("action", "circumstance")
CANDIDATES: Final = 40
"""The number of random candidates from which the greedy covering picks at each step."""


class Case(NamedTuple):
    """One privacy test case: a generated document class, a script of commands, and the event that affects the viewer's
    watch.
    """

    shape: Shape
    action: str
    circumstance: str

    def __str__(self) -> str:
        return "/".join((*self.shape, self.action, self.circumstance))

    def scripts(self, seed: int) -> Scripts:
        """Generate the script of each world."""
        rule, leaf = RULES[self.shape.rule], PLACES[self.shape.place].leaf
        # A link carries the hidden fields of a record. Under the other rules, `to=` withholds the whole export.
        linked = leaf.content if self.shape.exit == "export" and rule.level is Level.RECORD else None
        return filled(ACTIONS[self.action].commands, random.Random(f"{seed} {self}"), private=not rule.condition, linked=linked)

    @classmethod
    def parse(cls, text: str) -> Case:
        """Parse the output of `str`. Raises ValueError unless it names a valid case."""
        names = text.split("/")
        tables: tuple[Container[str], ...] = (PLACES, RULES, SPELLINGS, EXITS, ACTIONS, CIRCUMSTANCES)
        if len(names) == len(tables) and all(name in table for name, table in zip(names, tables, strict=True)):
            case = cls(Shape(*names[:4]), *names[4:])
            if case.shape.is_possible and case in episodes_of(case.shape):
                return case
        raise ValueError(
            f"{text!r} is not a valid case: write place/rule/spelling/exit/action/circumstance, as a failure prints it"
        )


def pairs_of_class(shape: Shape) -> set[Pair]:
    """Return the pairs that a class covers. If `deploy` may reject it, it covers only the pairs that cause the rejection."""
    pairs = combinations(zip(Shape._fields, shape, strict=True), 2)
    return {pair for pair in pairs if set(shape.doubtful) <= {pair[0][0], pair[1][0]}}


def pairs_of_episode(case: Case) -> set[Pair]:
    """Return the pairs that an episode covers: its action with its circumstance, and each of them with each class value."""
    action, circumstance = zip(EPISODE, case[1:], strict=True)
    return {(action, circumstance), *product(zip(Shape._fields, case.shape, strict=True), (action, circumstance))}


def episodes_of(shape: Shape) -> list[Case]:
    """Return all episodes that apply to a class."""
    actions = [name for name, action in ACTIONS.items() if action.fits(shape)]
    circumstances = [name for name, circumstance in CIRCUMSTANCES.items() if circumstance.fits(shape)]
    return [Case(shape, *names) for names in product(actions, circumstances) if CIRCUMSTANCES[names[1]].takes(names[0])]


@cache
def all_shapes() -> Sequence[Shape]:
    """Return every valid combination of class dimensions."""
    return [shape for names in product(PLACES, RULES, SPELLINGS, EXITS) if (shape := Shape(*names)).is_possible]


def required_pairs() -> set[Pair]:
    """Return the required coverage: all pairs of place, rule, spelling and exit, and all pairs of action and circumstance."""
    pairs = product(product(EPISODE[:1], ACTIONS), product(EPISODE[1:], CIRCUMSTANCES))
    episodes = {(action, circumstance) for action, circumstance in pairs if CIRCUMSTANCES[circumstance[1]].takes(action[1])}
    return episodes.union(*map(pairs_of_class, all_shapes()))


def covering_shapes(chance: random.Random) -> Iterator[Shape]:
    """Greedily yield classes that together cover all pairs of place, rule, spelling and exit."""
    having: dict[Pair, list[Shape]] = {}
    for shape in all_shapes():
        for pair in pairs_of_class(shape):
            having.setdefault(pair, []).append(shape)
    missing = set(having)
    for pair in sorted(having, key=lambda pair: (len(having[pair]), pair)):
        if pair in missing:
            best = max(chance.choices(having[pair], k=CANDIDATES), key=lambda shape: len(pairs_of_class(shape) & missing))
            missing -= pairs_of_class(best)
            yield best
