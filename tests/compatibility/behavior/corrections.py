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


CORRECTIONS = [
    # A typed read has the added fields `consistency` and `at_least`, which is a position.
    Correction("service", r"/Read/request/consistency/(number None -> 3|type None -> 9|of None -> null)", seed=0),
    Correction("service", r"/Read/request/at_least/(number None -> 4|type None -> 11|of/(epoch|index)/\w+ None -> .+)", seed=0),
]
"""Empty this list at each release."""
