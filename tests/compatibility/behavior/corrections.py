"""The corrected results: the only differences that today's code may have from the last release."""

import re
from typing import NamedTuple


class Correction(NamedTuple):
    """A kind of difference.

    kind, code: the kind of scenario, and text that its source must contain.
    pattern: a regular expression for the whole of `PATH OLD -> NEW`.
    seed: a scenario that shows the difference, which every run includes.
    """

    kind: str
    pattern: str
    seed: int
    code: str = ""

    def matches(self, difference):
        scenario = difference.scenario
        return (
            scenario.kind == self.kind
            and any(self.code in source for source in scenario.files.values())
            and re.fullmatch(self.pattern, f"{difference.path} {difference.old} -> {difference.new}") is not None
        )


CORRECTIONS: list[Correction] = []
"""Empty this list at each release."""
