"""The cells of the role tests, and their checks.

The model is the organization's list of members: whoever it names has access, but only while a document can confirm that.
An organization that abstains confirms nothing, in either spelling.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from itertools import product
from types import ModuleType
from typing import Final, NamedTuple

from chaos.checkers.violation import Violation
from chaos.privacy.revocation.world import DENIALS
from chaos.privacy.roles.guards import GUARDS, SPELLINGS
from chaos.privacy.roles.probes import PROBES
from chaos.privacy.roles.world import COLLEAGUE, DELAY, SECRET, World
from chaos.privacy.watcher import Watcher
from cluster.errors import DocumentDeleted

Change = Callable[[World], None]
HISTORIES: Final[dict[str, tuple[Change, Change]]] = {
    "admitted": (World.remove, World.admit),
    "removed": (World.admit, World.remove),
    "expelled": (World.admit, World.expel),
    "failing": (World.admit, World.spoil),
    "dissolved": (World.admit, World.dissolve),
    "cut off": (World.admit, World.cut_off),
    "never decided": (World.cut_off, World.cut_off),
}
"""What happens to the principal before each of its two attempts. Only an attempt after `World.admit` may succeed."""


class Cell(NamedTuple):
    """One role test: where and how a document uses the role, how the principal tries it, and what happens to the principal."""

    guard: str
    spelling: str
    probe: str
    history: str

    def __str__(self) -> str:
        return "/".join(self)

    @property
    def is_possible(self) -> bool:
        """Whether the values can be combined."""
        return not (PROBES[self.probe].crosses_partitions and World.cut_off in HISTORIES[self.history])

    @property
    def source(self) -> str:
        """The source of the cell's classes."""
        return GUARDS[self.guard].source(self.spelling)

    def check(self, code: ModuleType, seed: int) -> None:
        """Raise Violation unless each attempt succeeds exactly if the principal is known to be a member."""
        probe = PROBES[self.probe]
        first, second = HISTORIES[self.history]
        world = World(code, probe.who, seed)
        first(world)
        Watcher(world.subject, COLLEAGUE, (*DENIALS, DocumentDeleted.reason)).open()
        attempt = probe.prepare(world)
        world.store(SECRET)
        if probe.is_repeatable or first is not World.admit:
            _compare(attempt(SECRET), first, "first")

        second(world)
        world.subject.advance(DELAY)
        secret = SECRET
        if probe.keeps_copy and second is World.cut_off and GUARDS[self.guard].entry_point == "a gate":
            secret = "a later secret"  # the watch is suspended, and keeps its last view
            world.store(secret)
        _compare(attempt(secret), second, "second")


def _compare(has_access: bool, change: Change, attempt: str) -> None:
    if has_access and change is not World.admit:
        raise Violation("revocation", f"the {attempt} attempt succeeds after `{change.__name__}`")
    if not has_access and change is World.admit:
        raise Violation("availability", f"the {attempt} attempt fails, although the principal is a member")


def all_cells() -> list[Cell]:
    """Return every cell, grouped by class."""
    names = (names for guard in GUARDS for names in product([guard], SPELLINGS, GUARDS[guard].probes, HISTORIES))
    return [cell for cell in map(Cell._make, names) if cell.is_possible]


def sampled_cells(chance: random.Random) -> list[Cell]:
    """Return the cells of each guard in one of the spellings."""
    spellings = {guard: chance.choice(list(SPELLINGS)) for guard in GUARDS}
    return [cell for cell in all_cells() if cell.spelling == spellings[cell.guard]]
