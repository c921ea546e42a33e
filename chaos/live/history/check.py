"""Checks a history of append-only lists for linearizability, one list at a time, with `chaos.checkers.linearizability`.

Lists only grow and their elements are unique, which shrinks the search without changing its verdict:

- The longest read fixes the order of the appends that it contains, so the model's state is just the length of the list.
- An append with an unknown outcome that a read contains took effect before that read ended.
- One that no read contains is dropped: it took effect after all reads or never, and neither constrains anything.

Failed operations are dropped too, so a read that contains a failed append has no linearization.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from chaos.checkers.linearizability import Interval, Verdict, search
from chaos.live.history.operations import Operation, Outcome

STEPS_MAX: Final = 1_000_000
CONTEXT_OPERATIONS: Final = 12


@dataclass(frozen=True, slots=True)
class Anomaly:
    """The point at which the history of one list stops being linearizable.

    before: the end of the longest valid order of operations.
    stuck: the operation that is due next, but does not fit.
    """

    before: list[Operation]
    stuck: Operation


@dataclass(frozen=True, slots=True)
class CheckResult:
    """The result of checking a history. `undecided` has the keys of the lists on which the search gave up."""

    anomalies: list[Anomaly]
    undecided: list[int]

    @property
    def verdict(self) -> Verdict:
        if self.anomalies:
            return Verdict.NOT_LINEARIZABLE
        return Verdict.UNDECIDED if self.undecided else Verdict.LINEARIZABLE


def check(history: Iterable[Operation]) -> CheckResult:
    """Check every list of a history. The anomalies are in time order."""
    lists: dict[int, list[Operation]] = defaultdict(list)
    for operation in history:
        lists[operation.key].append(operation)
    anomalies, undecided = [], []
    for key, operations in lists.items():
        deadlines = _deadlines(operations)
        effective = list(deadlines)
        order = max((each.seen for each in operations), key=len)
        # The search only compares times, so their unit does not matter.
        calls = [Interval(each.began_ns, deadlines[each], partial(_step, order, each)) for each in effective]
        found = search(calls, 0, STEPS_MAX)
        if found.verdict is Verdict.UNDECIDED:
            undecided.append(key)
        elif found.verdict is Verdict.NOT_LINEARIZABLE:
            placed = [effective[number] for number in found.longest]
            stuck = min(deadlines.keys() - placed, key=deadlines.__getitem__)
            anomalies.append(Anomaly(placed[-CONTEXT_OPERATIONS:], stuck))
    return CheckResult(sorted(anomalies, key=lambda each: each.stuck.ended_ns), undecided)


def _deadlines(operations: Sequence[Operation]) -> dict[Operation, int]:
    """Map each operation that must have taken effect to the latest time at which it can have done so."""
    latest_first = sorted(operations, key=lambda each: -each.ended_ns)
    first_seen_ns = {element: read.ended_ns for read in latest_first for element in read.seen}
    deadlines = {}
    for each in operations:
        if each.outcome is Outcome.OK:
            deadlines[each] = each.ended_ns
        elif each.outcome is Outcome.UNKNOWN and each.element in first_seen_ns:
            deadlines[each] = max(each.began_ns, first_seen_ns[each.element])
    return deadlines


def _step(order: tuple[int, ...], operation: Operation, length: int) -> int | None:
    """Return the length of the list after an operation, or None if the operation is impossible at this length."""
    if operation.element is None:
        return length if len(operation.seen) == length and operation.seen == order[:length] else None
    return length + 1 if length >= len(order) or order[length] == operation.element else None
