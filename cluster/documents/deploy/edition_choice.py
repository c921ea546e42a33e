"""Chooses the edition in which code is deployed, for the CLI, the nodes, `moot dev` and the test kit alike.

Pinned code gets its edition. Unpinned code gets the first edition that accepts it, in this order:

- In an existing space: the space's edition, then the later ones. An earlier edition would take back fixes.
- In a new space: the newest edition that the cluster supports, then the earlier ones.

No edition accepts code with a marker that should hide data but has no effect, because it exposes what it declares hidden.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from typing import Generic, TypeVar

from cluster.documents.deploy.bundle import FORMAT, FORMAT_MIN, Bundle
from cluster.documents.deploy.checks.findings import Finding, invalid
from cluster.documents.deploy.edition_changes import CHANGES, missing_features
from cluster.documents.deploy.editions import EDITIONS, how_to_pin
from cluster.documents.deploy.version_check import author_file
from cluster.documents.execution.program import DocumentProgram
from cluster.errors import InvalidBundle

Loaded = TypeVar("Loaded", bound=DocumentProgram)


@dataclass(frozen=True, slots=True)
class Choice(Generic[Loaded]):
    """A bundle in the edition that was chosen for it, and its program.

    passed_over: the preferred format and the reason why it rejected the code, if it did.
    """

    bundle: Bundle
    program: Loaded
    passed_over: tuple[int, str] | None = None

    def warnings(self) -> list[str]:
        """Return what the author should know about this code in this edition."""
        return [*self._fallback(), *self.program.declaration.doubts, *self._exposures(), *self._conflicts()]

    def how_to_pin(self, format: int) -> str:
        """Return the instruction that pins an edition, in the terms of the code's language."""
        return how_to_pin(format, is_typescript=author_file(self.program).endswith(".ts"))

    def _fallback(self) -> Iterator[str]:
        if self.passed_over is not None:
            preferred, reason = self.passed_over
            yield (
                f"the code runs in edition {EDITIONS[self.bundle.format]}, because edition {EDITIONS[preferred]} rejects it. "
                f"To confirm that, {self.how_to_pin(self.bundle.format)}\n{reason}"
            )

    def _exposures(self) -> Iterator[str]:
        if exposures := self.program.declaration.exposures:
            yield (
                f"edition {EDITIONS[self.bundle.format]} has a security advisory that this code may fall under. "
                f"To get the fixes, {self.how_to_pin(FORMAT)}\n" + "\n".join(exposures)
            )

    def _conflicts(self) -> Iterator[str]:
        format = self.bundle.format
        for change in () if self.bundle.is_pinned else CHANGES:
            if change.before and (places := change.places(self.program)):
                has_it = format >= change.since
                here, there = (change.what, change.before) if has_it else (change.before, change.what)
                other = change.since - 1 if has_it else FORMAT
                yield (
                    f"{', '.join(f'{file}:{line}' for file, line in places)}: in edition {EDITIONS[format]}, {here}. "
                    f"In {EDITIONS[other]}, {there}. If the code expects that, {self.how_to_pin(other)}; "
                    f"otherwise pin {EDITIONS[format]}"
                )


def candidates(files: Bundle, current: int | None = None, newest: int = FORMAT) -> range:
    """Return the formats in which code may be deployed, the preferred one first.

    current: the format of the space's code, or None for a new space.
    newest: the newest format that the cluster supports.
    """
    if files.is_pinned:
        return range(files.format, files.format + 1)
    return range(newest, FORMAT_MIN - 1, -1) if current is None else range(current, max(current, newest) + 1)


def choose(files: Bundle, load: Callable[[Bundle], Loaded], current: int | None = None, newest: int = FORMAT) -> Choice[Loaded]:
    """Load code in the first of its `candidates` that accepts it.

    Raises TooLarge, or InvalidBundle with the findings of the newest edition that was tried.
    """
    formats = candidates(files, current, newest)
    errors: dict[int, InvalidBundle] = {}
    for format in formats:
        bundle = replace(files, format=format)
        try:
            program = _checked(bundle, load(bundle))
        except InvalidBundle as error:
            if "classes" in error.details:  # the caller must select a class, which an earlier edition might guess
                raise
            errors[format] = error
        else:
            return Choice(bundle, program, (formats[0], errors[formats[0]].message) if errors else None)
    raise errors[max(errors)]


def _checked(bundle: Bundle, program: Loaded) -> Loaded:
    """Apply the checks that only a new deployment must pass, because deployed code has to keep loading."""
    reason = f"edition {EDITIONS[program.semantics]} does not have a feature that this line uses"
    findings = [Finding(*place, "edition", reason, "pin a later edition") for place in missing_features(bundle, program)]
    if findings := [*findings, *program.declaration.ignored_markers]:
        raise invalid(findings)
    return program
