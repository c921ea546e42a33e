"""Accounts for the policy runs that determine what one viewer sees of one field.

A policy runs once per row, record or event, with its own budget for each run. The total that may run without interruption grows
with the number of runs, so a cheap policy stays within it on a table of any size, whereas one that loops over another table
does not.

Row policies run in slices, so beyond that total they are only slowed down (`RowPass`). The policies of records and events
cannot be interrupted, so beyond it they fail (`FieldBudget`).
"""

from __future__ import annotations

from typing import Final

from cluster.documents.meter import ExecutionGroup
from cluster.documents.quarantine import QUARANTINE, Read, ReadAborted

ROW_STEPS_MAX: Final = 10_000
"""The step budget of a policy for one row."""
FIELD_STEPS_MAX: Final = 2_000_000
FIELD_STEPS_PER_ROW: Final = 100
"""The steps that each policy run adds to FIELD_STEPS_MAX."""
PASS_CPU_MS: Final = 1_000
"""The CPU time after which a pass over a table is slow, regardless of its steps."""


class RowPass(ExecutionGroup):
    """The cost of one pass of a row policy over a table, for one viewer.

    runs: the number of policy runs so far.
    spent_ms: the CPU time of those runs. It is kept out of `cpu_ms`, so the guard limits each run but not the pass.
    """

    __slots__ = ("runs", "spent_ms")

    def __init__(self) -> None:
        super().__init__()
        self.runs = 0
        self.spent_ms = 0.0

    def spend(self, steps: int, policy: str) -> None:
        """Count one policy run."""
        self.runs += 1
        self.steps += steps
        self.spent_ms += self.cpu_ms
        self.cpu_ms = 0.0

    def is_slow(self, pending: int) -> bool:
        """Whether the pass exceeds the total, assuming that `pending` more rows each cost the average so far."""
        excess = self.steps - FIELD_STEPS_PER_ROW * self.runs
        return excess * (self.runs + pending) > FIELD_STEPS_MAX * self.runs or self.spent_ms > PASS_CPU_MS


class FieldBudget(ExecutionGroup):
    """The step budget shared by the policies of all records in one field, or of all events, for one viewer.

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
