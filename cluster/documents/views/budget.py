"""The total step budget for the policies that determine what one viewer sees of one field.

A policy runs once per row or record, with its own budget for each run. The total budget grows with the number of runs, so a
cheap policy works on a table of any size, whereas one that loops over another table does not.
"""

from __future__ import annotations

from typing import Final

from cluster.documents.meter import Series
from cluster.documents.quarantine import QUARANTINE, Read, ReadAborted

ROW_STEPS_MAX: Final = 10_000
"""The step budget of a policy for one row."""
FIELD_STEPS_MAX: Final = 2_000_000
FIELD_STEPS_PER_ROW: Final = 100
"""The steps that each policy run adds to FIELD_STEPS_MAX."""


class FieldBudget(Series):
    """The step budget shared by all policy evaluations that determine what one viewer sees of one field.

    read: identifies the field and the viewer.
    runs: the number of policy runs so far.
    The constructor raises ReadAborted if the viewer has recently exhausted this budget.
    """

    __slots__ = ("_read", "runs")

    def __init__(self, read: Read) -> None:
        QUARANTINE.check(read)
        super().__init__()
        self._read = read
        self.runs = 0

    def spend(self, steps: int, policy: str) -> None:
        """Charge one policy run. Raises ReadAborted if the budget is exhausted."""
        self.runs += 1
        self.steps += steps
        if self.steps > FIELD_STEPS_MAX + FIELD_STEPS_PER_ROW * self.runs:
            why = f"the policies of a field exceeded their step limit: {FIELD_STEPS_MAX}, plus {FIELD_STEPS_PER_ROW} per row"
            aborted = ReadAborted("steps", f"  in {policy}\nBudgetExceeded: {why}")
            QUARANTINE.add(self._read, aborted)
            raise aborted
