"""The cells of the revocation tests, and their checks.

The model is the staff list at the source: whoever it names has access, whatever a document's copy says.
"""

from __future__ import annotations

import random
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from fnmatch import fnmatchcase
from itertools import combinations, product
from pathlib import Path
from types import ModuleType
from typing import Final, NamedTuple

from chaos.checkers.violation import Violation
from chaos.privacy.revocation.circumstances import CONDITIONS, RESIDENCES
from chaos.privacy.revocation.guards import GUARDS
from chaos.privacy.revocation.probes import PROBES, Attempt
from chaos.privacy.revocation.world import DISMISSED, OWNER, SUCCESSOR, World, secret_of
from cluster.documents.deploy.editions import NEWEST
from cluster.simulate import Simulation, load

DELAY: Final = timedelta(seconds=2)
"""The simulated time that a change may take to reach a document."""


class Cell(NamedTuple):
    """One revocation test: where a link decides access, how the document is used, and its circumstances at the revocation."""

    guard: str
    probe: str
    condition: str
    residence: str

    def __str__(self) -> str:
        return "/".join(self)

    @property
    def is_possible(self) -> bool:
        """Whether the values can be combined."""
        if (self.condition, self.residence) == ("cut off", "in memory"):
            return False  # a partition only delays the updates of a link that is being followed
        return not {self.condition, self.residence} & set(PROBES[self.probe].excludes)

    def check(self, code: ModuleType, seed: int) -> None:
        """Replace the staff at the source, and raise Violation unless access follows. code: see `loaded`."""
        world, condition = World(code, seed), CONDITIONS[self.condition]
        control, *subjects = world.subjects
        # Each person has a separate document, so that both attempts are the first use.
        stranger, member = self._prepare(world, control, SUCCESSOR, DISMISSED)
        (dismissed,), (successor,) = self._prepare(world, subjects[0], DISMISSED), self._prepare(world, subjects[1], SUCCESSOR)
        if stranger() or not member():
            raise Violation("controls", "before the revocation, access does not match the staff list")
        for subject in subjects:
            condition.begin(world, subject)
        RESIDENCES[self.residence](world, subjects)
        world.appoint(SUCCESSOR)
        world.staff.advance(DELAY)
        if dismissed():
            raise Violation("revocation", f"{DISMISSED} still has access after the source has revoked it")
        if condition.may_fail_closed:
            for subject in subjects:
                condition.end(world, subject)
            world.staff.advance(DELAY)
            if dismissed():
                raise Violation("revocation", f"{DISMISSED} has access again when the document is no longer {self.condition}")
        if not successor():
            raise Violation("availability", f"{SUCCESSOR} is on the staff list, but a healthy document denies access")

    def _prepare(self, world: World, subject: Simulation, *people: str) -> list[Attempt]:
        attempts = [PROBES[self.probe].prepare(world, subject, who) for who in people]
        subject.visitor(OWNER).send("store", {"text": secret_of(subject)})
        return attempts


def all_cells() -> list[Cell]:
    """Return every possible cell, grouped by guard."""
    names = (names for guard in GUARDS for names in product([guard], GUARDS[guard].probes, CONDITIONS, RESIDENCES))
    return [cell for cell in map(Cell._make, names) if cell.is_possible]


def matching(pattern: str) -> list[Cell]:
    """Return the cells whose names match a shell pattern of four parts, such as `*/*/frozen/*`."""
    return [cell for cell in all_cells() if pattern.count("/") == len(cell) - 1 and fnmatchcase(str(cell), pattern)]


def covering_cells(chance: random.Random) -> list[Cell]:
    """Return cells that pair each guard and each probe with each condition and residence, and those two with each other."""
    cells, chosen = all_cells(), set[Cell]()
    pairs = {cell: set(combinations(cell, 2)) - {cell[:2]} for cell in chance.sample(cells, len(cells))}
    while any(pairs.values()):
        best = max(pairs, key=lambda cell: len(pairs[cell]))
        chosen.add(best)
        pairs = {cell: missing - pairs[best] for cell, missing in pairs.items()}
    return [cell for cell in cells if cell in chosen]


@contextmanager
def loaded(guard: str) -> Iterator[ModuleType]:
    """Yield the module of a guard's classes. Its file exists until the `with` block ends."""
    with tempfile.TemporaryDirectory(prefix="moot-privacy-") as directory:
        file = Path(directory, "subject.py")
        # The loader caches classes by source, and a cached one may have been loaded under another mutant.
        file.write_text(f'{GUARDS[guard].source}# {Path(directory).name}\n# moot: edition = "{NEWEST}"\n', encoding="utf-8")
        yield sys.modules[load(f"{file}:Subject").__module__]
