"""One seed: a generated class whose paths are compared with the model, without a failure and after one."""

from __future__ import annotations

import random
import re
from collections.abc import Iterator
from itertools import product
from types import ModuleType
from typing import Final, NamedTuple

from chaos.checkers.violation import Violation
from chaos.privacy.narrowing.design import Design, Secret
from chaos.privacy.narrowing.failures import FAILURES
from chaos.privacy.narrowing.formulas import Person
from chaos.privacy.narrowing.paths import PATHS, Path
from chaos.privacy.narrowing.source import source_of
from chaos.privacy.narrowing.world import World
from chaos.privacy.roles.world import DELAY

VIEWERS: Final = ("ann@acme", "bob@acme", "cleo@acme", "dan@acme")
"""In alphabetical order, because the index names the first."""


class Trial(NamedTuple):
    """A test of one generated class. Consecutive numbers take turns with the failures."""

    number: int

    def __str__(self) -> str:
        return f"narrowing/{self.number}"

    @property
    def source(self) -> str:
        """The source of the first version."""
        return source_of(Design.draw(random.Random(self.number)))

    def check(self, code: ModuleType, seed: int) -> None:
        """Raise Violation if a viewer gets a secret that the model does not grant, or lacks one although nothing fails."""
        chance = random.Random(self.number)
        design = Design.draw(chance)
        facts = chance.sample(list(product((False, True), repeat=3)), len(VIEWERS))
        people = [Person(name, *each) for name, each in zip(VIEWERS, facts, strict=True)]

        healthy = World(code, design, people, seed)
        found = list(_compare(healthy, chance, failure=None))
        failing = World(code, design, people, seed)
        found += _compare(failing, chance, failure=list(FAILURES)[self.number % len(FAILURES)])

        if found:
            policies = [f"{name}: {formula.source}" for name, formula in failing.design.policies.items()]
            raise Violation("narrowing", "\n".join([*found, *policies, *map(str, people)]))


def trials_named(name: str) -> list[Trial]:
    """Return the trials that `narrowing/NUMBER` or `narrowing/FIRST-LAST` selects, or none for any other name."""
    found = re.fullmatch(r"narrowing/(\d{1,18})(?:-(\d{1,18}))?", name)
    if found is None:
        return []
    return [Trial(number) for number in range(int(found[1]), int(found[2] or found[1]) + 1)]


def rounds_of_trials(seed: int, rounds: int) -> list[Trial]:
    """Return a seed's trials, of which each round injects every failure once."""
    count = rounds * len(FAILURES)
    return [Trial(number) for number in range(seed * count, (seed + 1) * count)]


def _compare(world: World, chance: random.Random, failure: str | None) -> Iterator[str]:
    """Inject a failure, and describe each difference between the paths and the model."""
    looks = {name: path.prepare(world, world.add_subject()) for name, path in PATHS.items()}
    world.club.advance(DELAY)
    if chance.random() < 0.3:
        world.restart()

    situation = "nothing fails"
    if failure is not None:
        situation = FAILURES[failure](world, chance)
        world.club.advance(DELAY)
    for who, received in world.received:
        for difference in _differences(world, PATHS["read"], who, received, is_healthy=False):
            yield f"{situation}: early read: {difference}"

    for name in chance.sample(list(looks), len(looks)):
        for who, received in looks[name]().items():
            for difference in _differences(world, PATHS[name], who, received, is_healthy=failure is None):
                yield f"{situation}: {name}: {difference}"


def _differences(world: World, path: Path, who: str, received: bytes, *, is_healthy: bool) -> Iterator[str]:
    (person,) = [person for person in world.people if person.name == who]
    is_disclosed = path.can_disclose and world.design.discloses
    granted = world.design.granted(person, is_first=who == VIEWERS[0], is_disclosed=is_disclosed)
    for secret in Secret:
        has_it = secret.encode() in received
        if has_it and secret not in granted:
            yield f"{who} gets the {secret}"
        if is_healthy and not has_it and secret in granted and secret in path.delivers:
            yield f"{who} does not get the {secret}"
