"""The corrected results: the only differences that today's code may have from a release, for pinned programs."""

import re
from typing import NamedTuple


class Correction(NamedTuple):
    """A kind of difference.

    kind, code: the kind of scenario, and text that its source must contain.
    pattern: a regular expression for the whole of `PATH OLD -> NEW`.
    seed: a scenario that shows the difference, which every run includes.
    restores: an earlier release whose result today's must equal. The entry then covers only the editions of that release.
    """

    kind: str
    pattern: str
    seed: int | None = None
    code: str = ""
    restores: str = ""

    def matches(self, difference):
        scenario = difference.scenario
        return (
            scenario.kind == self.kind
            and any(self.code in source for source in scenario.files.values())
            and (not self.restores or numbers(scenario.edition) <= numbers(self.restores))
            and re.fullmatch(self.pattern, f"{difference.path} {difference.old} -> {difference.new}") is not None
        )


def numbers(version):
    return [int(part) for part in version.split(".")]


CORRECTIONS = {"0.7.0": []}
"""By the release that today's code is compared with."""
