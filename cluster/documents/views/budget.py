"""The total budget of the policies that decide what one viewer sees of one field.

A policy runs once for each row or record, with a budget for that run. The total grows with the number of runs, so a cheap
policy fits a table of any size, while one that loops over another table does not.
"""

from __future__ import annotations

from typing import Final

from cluster.documents.meter import Series
from cluster.documents.quarantine import QUARANTINE, Read, ReadAborted

ROW_STEPS_MAX: Final = 10_000
"""Steps that a policy may use for one row."""
FIELD_STEPS_MAX: Final = 2_000_000
FIELD_STEPS_PER_ROW: Final = 100
"""What each run of a policy adds to FIELD_STEPS_MAX."""


class FieldBudget(Series):
    """The budget for one pass over a field. read: names the field and the viewer. runs: of policies, so far.

    Raises ReadAborted if the viewer has spent such a budget lately.
    """

    __slots__ = ("_read", "runs")

    def __init__(self, read: Read) -> None:
        QUARANTINE.check(read)
        super().__init__()
        self._read = read
        self.runs = 0

    def spend(self, steps: int, policy: str) -> None:
        """Count one run of a policy. Raises ReadAborted when the budget is spent."""
        self.runs += 1
        self.steps += steps
        if self.steps > FIELD_STEPS_MAX + FIELD_STEPS_PER_ROW * self.runs:
            why = f"the limit of steps for a field was reached: {FIELD_STEPS_MAX}, and {FIELD_STEPS_PER_ROW} for each row"
            aborted = ReadAborted("steps", f"  in {policy}\nBudgetExceeded: {why}")
            QUARANTINE.add(self._read, aborted)
            raise aborted
