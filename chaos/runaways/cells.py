"""The product of triggers, languages and numbers of runs."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, NamedTuple

from chaos.runaways.bundles import ENDLESS, LANGUAGES, JavaScript, Language, Python, Unsupported
from chaos.runaways.triggers import TRIGGERS, Trigger

RUNS: Final = (1, 10, 100)
WAIT_BUDGETS_MAX: Final = 3.0
"""The promise: a healthy document waits for at most this many full budgets."""
_FITTING_SHARE: Final = 0.8


class Cell(NamedTuple):
    """One trigger in one language, with the number of runs that it causes."""

    name: str
    language: Language
    runs: int

    def __str__(self) -> str:
        return f"{self.name}/{self.language}/{self.runs}"

    @property
    def trigger(self) -> Trigger:
        return TRIGGERS[self.name]

    @property
    def code(self) -> Python | JavaScript:
        code: Python | JavaScript = getattr(self.trigger.subject, self.language)
        return code

    def bug_steps(self, steps_max: int) -> int:
        """The steps that one run tries to use, if a command may use `steps_max`."""
        return int(_FITTING_SHARE * (self.trigger.limit or steps_max)) if self.trigger.fits else ENDLESS


def cells(names: Collection[str] = (), languages: Collection[str] = (), runs: Collection[int] = ()) -> list[Cell]:
    """Return the cells with these coordinates, except those that a language cannot have. An empty collection selects all.

    Raises ValueError for an unknown trigger or language.
    """
    for what, given, known in (("trigger", names, TRIGGERS), ("language", languages, LANGUAGES)):
        if unknown := [name for name in given if name not in known]:
            raise ValueError(f"unknown {what} {unknown[0]!r}: choose from {', '.join(known)}")
    return [
        Cell(name, language, count)
        for name in names or TRIGGERS
        for language in LANGUAGES
        if (not languages or language in languages) and not isinstance(getattr(TRIGGERS[name].subject, language), Unsupported)
        for count in runs or RUNS
    ]
