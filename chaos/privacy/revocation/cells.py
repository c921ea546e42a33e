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
from itertools import combinations, product
from pathlib import Path
from types import ModuleType
from typing import Final, NamedTuple

from chaos.checkers.violation import Violation
from chaos.privacy.revocation.circumstances import CONDITIONS, RESIDENCES, pad
from chaos.privacy.revocation.guards import GUARDS
from chaos.privacy.revocation.probes import PROBES, Attempt
from chaos.privacy.revocation.world import DISMISSED, OWNER, SUCCESSOR, World, secret_of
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
        return not {self.condition, self.residence} & set(PROBES[self.probe].excludes)

    @property
    def source(self) -> str:
        """The source of the cell's classes."""
        return GUARDS[self.guard].source

    def check(self, code: ModuleType, seed: int) -> None:
        """Replace the staff at the source, and raise Violation unless access follows. code: see `loaded`."""
        world, condition = World(code, seed), CONDITIONS[self.condition]
        control, first, second = world.subjects
        stranger, member = self._prepare(world, control, SUCCESSOR, DISMISSED)
        if stranger(secret_of(control)) or not member(secret_of(control)):
            raise Violation("controls", "before the revocation, access does not match the staff list")

        # Each person has a separate document, so that both attempts are a first use.
        (dismissed,), (successor,) = self._prepare(world, first, DISMISSED), self._prepare(world, second, SUCCESSOR)
        for subject in (first, second):
            condition.begin(world, subject)
        RESIDENCES[self.residence](world, [first, second])
        world.appoint(SUCCESSOR)
        world.staff.advance(DELAY)
        is_suspended = condition.may_suspend and PROBES[self.probe].keeps_copy
        if dismissed(self._replace_secret(first) if is_suspended else secret_of(first)):
            raise Violation("revocation", f"{DISMISSED} still has access after the source has revoked it")
        if condition.takes_writes and GUARDS[self.guard].is_open and (reason := pad(first, 1)):
            raise Violation("availability", f"a message that reads only a link with `stale_ok` fails with {reason}")

        if condition.may_fail_closed:
            for subject in (first, second):
                condition.end(world, subject)
            world.staff.advance(DELAY)
            if dismissed(secret_of(first)):
                raise Violation("revocation", f"{DISMISSED} has access when the document is no longer {self.condition}")
        if not successor(secret_of(second)):
            raise Violation("availability", f"{SUCCESSOR} is on the staff list, but a healthy document denies access")

    def _prepare(self, world: World, subject: Simulation, *people: str) -> list[Attempt]:
        attempts = [PROBES[self.probe].prepare(world, subject, who) for who in people]
        subject.visitor(OWNER).send("store", {"text": secret_of(subject)})
        return attempts

    def _replace_secret(self, subject: Simulation) -> str:
        """Extend the secret with a repair, which even a frozen document accepts, and return the new value."""
        secret = f"{secret_of(subject)}, amended"
        subject.repair([{"op": "replace", "path": GUARDS[self.guard].path, "value": secret}], reason="amend")
        return secret


def all_cells() -> list[Cell]:
    """Return every possible cell, grouped by guard."""
    names = (names for guard in GUARDS for names in product([guard], GUARDS[guard].probes, CONDITIONS, RESIDENCES))
    return [cell for cell in map(Cell._make, names) if cell.is_possible]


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
def loaded(source: str) -> Iterator[ModuleType]:
    """Yield the module of a cell's classes. Its file exists until the `with` block ends."""
    with tempfile.TemporaryDirectory(prefix="moot-privacy-") as directory:
        file = Path(directory, "subject.py")
        # The loader caches classes by source, and a cached one may have been loaded under another mutant.
        file.write_text(f"{source}# {Path(directory).name}\n", encoding="utf-8")
        yield sys.modules[load(f"{file}:Subject").__module__]
