"""Runs privacy test cases in two worlds, together with their control runs, and tracks pairwise coverage."""

from __future__ import annotations

import random
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import cache, partial
from itertools import groupby
from pathlib import Path
from typing import Final, NamedTuple

from chaos.checkers.violation import Violation
from chaos.privacy import typescript
from chaos.privacy.actions import ACTIONS
from chaos.privacy.cases import (
    CANDIDATES,
    EPISODE,
    Case,
    Pair,
    all_shapes,
    covering_shapes,
    episodes_of,
    pairs_of_class,
    pairs_of_episode,
    required_pairs,
)
from chaos.privacy.circumstances import CIRCUMSTANCES
from chaos.privacy.classes import EXITS, RULES, VIEWER, Level, Shape
from chaos.privacy.model import Script
from chaos.privacy.narrowing.trial import Trial, trials_named
from chaos.privacy.revocation import cells as revocation
from chaos.privacy.roles import cells as roles
from chaos.privacy.source import source_of
from chaos.privacy.variants import varied
from chaos.privacy.world import Code, World, turned_away
from cluster.documents.api.document import Document
from cluster.errors import InvalidBundle
from cluster.simulate import load
from cluster.simulate.noninterference import difference
from cluster.simulate.recording import Recording

TRIES_MAX: Final = 20
"""The maximum number of classes to try for a pair of action and circumstance that is still uncovered."""
Cell = revocation.Cell | roles.Cell | Trial


def matching(pattern: str) -> list[Cell]:
    """Return the revocation and role cells whose names match a shell pattern of four parts, such as `*/*/frozen/*`.

    A name such as `narrowing/7` or `narrowing/0-299` selects those trials instead.
    """
    if trials := trials_named(pattern):
        return [*trials]
    cells: list[Cell] = [*revocation.all_cells(), *roles.all_cells()]
    return [cell for cell in cells if pattern.count("/") == len(cell) - 1 and fnmatchcase(str(cell), pattern)]


class Failure(NamedTuple):
    """A privacy test case that failed.

    checker: "noninterference", "patched views", "revocation", "availability", "narrowing" or "controls".
    """

    case: Case | Cell
    checker: str
    report: str

    def __str__(self) -> str:
        return f"{self.checker}: {self.case}\n{self.report}"


@dataclass(slots=True)
class Matrix:
    """The runner of the privacy test matrix, which accumulates coverage and failures.

    seed: determines the choice of test cases, the secret values and the simulations.
    on_failure: called immediately for each failure.
    ran: the classes that were deployed.
    refused: the classes that `deploy` rejected, with the reason.
    """

    seed: int
    on_failure: Callable[[Failure], None] = lambda failure: None
    episodes: int = 0
    ran: set[Shape] = field(default_factory=set)
    refused: dict[Shape, str] = field(default_factory=dict)
    reached: set[Pair] = field(default_factory=set)
    failures: list[Failure] = field(default_factory=list)

    @property
    def unreached(self) -> list[Pair]:
        """The required pairs that are not covered yet."""
        return sorted(required_pairs() - self.reached)

    def run_cover(self, *, every_episode: bool) -> None:
        """Run classes that cover all pairs, each with every episode or with the one that covers the most new pairs."""
        chance = random.Random(self.seed)
        for shape in covering_shapes(chance):
            episodes = episodes_of(shape)
            self.run_class(shape, episodes if every_episode else [self._best(episodes, chance)])
        certain = [shape for shape in all_shapes() if not shape.doubtful]
        for (dimension, action), (_, circumstance) in self.unreached:
            if dimension == EPISODE[0]:
                fitting = [
                    shape for shape in certain if ACTIONS[action].fits(shape) and CIRCUMSTANCES[circumstance].fits(shape)
                ]
                drawn = chance.choices(fitting, k=TRIES_MAX)
                for shape in drawn:
                    self.run_class(shape, [Case(shape, action, circumstance)])
                    if ((dimension, action), (EPISODE[1], circumstance)) in self.reached:
                        break

    def run_named(self, name: str) -> None:
        """Run the case that a failure names, or the cells that match a pattern. Raises ValueError if none exists."""
        if cells := matching(name):
            self.run_revocations(cells)
        else:
            case = Case.parse(name)
            self.run_class(case.shape, [case])

    def run_revocations(self, cells: Iterable[Cell]) -> None:
        """Run revocation cells, role cells or narrowing trials, each of which counts as an episode."""
        for source, group in groupby(cells, lambda cell: cell.source):
            with revocation.loaded(source) as code:
                for cell in group:
                    self.episodes += 1
                    try:
                        cell.check(code, self.seed)
                    except Violation as violation:
                        self._fail(cell, violation)

    def run_typescript(self, project: Path, *, every_episode: bool) -> None:
        """Build the TypeScript class in an empty directory, and run each of its slots. See `run_cover`."""
        subject, chance = typescript.build(project), random.Random(self.seed)
        for shape in typescript.shapes(chance):
            episodes = episodes_of(shape)
            code = Code(subject, slot=typescript.slot_of(shape.place, shape.rule))
            self.run_episodes(code, episodes if every_episode else [self._best(episodes, chance)])

    def _best(self, episodes: list[Case], chance: random.Random) -> Case:
        def gain(case: Case) -> tuple[bool, int]:
            new = pairs_of_episode(case) - self.reached
            return any(first[0] == EPISODE[0] for first, _ in new), len(new)

        return max(chance.choices(episodes, k=CANDIDATES), key=gain)

    def run_class(self, shape: Shape, cases: Iterable[Case]) -> None:
        """Generate a class, and run its episodes unless `deploy` rejects it."""
        with _loader(shape) as loaded:
            try:
                subject = loaded(False)
            except InvalidBundle as refusal:
                self.refused[shape] = refusal.message
                self.reached |= pairs_of_class(shape) if shape.doubtful else set()
                return
            reader = getattr(sys.modules[subject.__module__], "Reader", None)
            self.run_episodes(Code(subject, lambda: loaded(True), reader=reader, varied=partial(loaded, False)), cases)

    def run_episodes(self, code: Code, cases: Iterable[Case]) -> None:
        """Run episodes of a loaded class. The first episode also includes the control runs."""
        for case in cases:
            self.episodes += 1
            try:
                self._run(code, case)
            except Violation as violation:
                self._fail(case, violation)

    def _run(self, code: Code, case: Case) -> None:
        shape, action = case.shape, ACTIONS[case.action]
        scripts = case.scripts(self.seed)
        guesses = [step.value for command in scripts.first for step in command if step.name in ("write", "amend", "draft")]
        assert scripts.first != scripts.second, f"{case} hides nothing"

        def play(script: Script) -> tuple[Recording, bool]:
            recording = Recording(VIEWER)
            with recording.active():
                world = World(shape, code, script[:1], guesses, self.seed)
                began = world.viewer.position[1]
                reached = CIRCUMSTANCES[case.circumstance].play(world, script[1:])
                with turned_away():
                    action.then(world.subject.visitor(VIEWER), code.slot, began)
                world.end()
            return recording, reached

        first, reached = play(scripts.first)
        if shape not in self.ran:
            self.ran.add(shape)
            self.reached |= pairs_of_class(shape)
            if report := difference(first, play(scripts.first)[0], ("first run", "second run")):
                self._fail(case, Violation("controls", f"two runs of the same world differ\n{report}"))
            if not _shows(shape, first, play(scripts.control)[0]):
                self._fail(
                    case,
                    Violation(
                        "controls", "the control failed: a value that the viewer may see makes no difference at the exit"
                    ),
                )
        if report := difference(first, play(scripts.second)[0], ("first world", "second world")):
            self._fail(case, Violation("noninterference", report))
        if reached:
            self.reached |= pairs_of_episode(case)

    def _fail(self, case: Case | Cell, violation: Violation) -> None:
        self.failures.append(Failure(case, violation.checker, violation.what))
        self.on_failure(self.failures[-1])


def _shows(shape: Shape, one: Recording, other: Recording) -> bool:
    """Whether two worlds differ on the channel of the exit, or anywhere if the exit never admits the viewer."""
    rule, channel = RULES[shape.rule], EXITS[shape.exit].channel
    admits = rule.level is Level.RECORD or (rule.condition and shape.exit != "aggregate")
    left, right = ([each for each in world.received if each.channel == channel or not admits] for world in (one, other))
    return left != right


@contextmanager
def _loader(shape: Shape) -> Iterator[Callable[..., type[Document]]]:
    """Yield a function that loads a class, its next version or a variant. Their files exist until the `with` block ends."""
    with tempfile.TemporaryDirectory(prefix="moot-privacy-") as folder:

        @cache
        def loaded(upgraded: bool, variant: str = "") -> type[Document]:
            file = Path(folder, variant or ("next" if upgraded else "first"), "subject.py")
            file.parent.mkdir()
            source = source_of(shape, upgraded=upgraded)
            # Make the source unique. The loader caches classes by source, and a cached one may have lost its file or been
            # loaded under another mutant.
            file.write_text(f"{varied(source, variant) if variant else source}# {Path(folder).name}\n", encoding="utf-8")
            return load(f"{file}:Subject")

        yield loaded
