"""A linearizability checker: the search of Wing and Gong (1993), with Lowe's memoization of visited states (2017).

`answers` verifies almost everything from positions, without a search. This check is independent of it and uses only times and
contents. A call takes effect at one instant between its invocation and its response. A call with an unknown outcome takes
effect at any time after its invocation, or never. Documents are independent, so each is searched separately
(P-compositionality).

The cost depends on the number of overlapping calls, not on the length of the history. The search gives up with more than
OPERATIONS_MAX calls, with more than UNKNOWN_MAX unknown outcomes, or after STEPS_MAX steps. The verdict is then UNDECIDED,
which is neither a failure nor a proof.
"""

from __future__ import annotations

import enum
import math
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from typing import Generic, TypeVar

OPERATIONS_MAX = 2_000
UNKNOWN_MAX = 40
STEPS_MAX = 100_000

State = TypeVar("State", bound=Hashable)


class Verdict(enum.Enum):
    """The verdict of a linearizability search: linearizable, not linearizable, or undecided within the search limits."""

    LINEARIZABLE = "linearizable"
    NOT_LINEARIZABLE = "not linearizable"
    UNDECIDED = "undecided"


@dataclass(frozen=True, slots=True)
class Interval(Generic[State]):
    """One call in a linearizability search: its time span and its effect on the model state.

    step: maps the state before the call to the state after the call. It returns None if the call's response is impossible in
    the given state.
    ended_ms: when the call ended, or infinity if its outcome is unknown.
    label: describes the call in reports.
    """

    began_ms: float
    ended_ms: float
    step: Callable[[State], State | None]
    label: object = ""

    @property
    def known(self) -> bool:
        return self.ended_ms != math.inf


@dataclass(frozen=True, slots=True)
class SearchResult:
    """The result of a linearizability search: the verdict, the longest valid order of calls, and the number of search steps."""

    verdict: Verdict
    longest: tuple[int, ...]
    steps: int


class _Search(Generic[State]):
    """A backtracking search for a linearization of one history.

    The calls that are linearized so far are kept in three forms: a bit mask (`_taken`), one byte per call (`_placed`), and a
    list (`_order`).
    """

    def __init__(self, calls: Sequence[Interval[State]], initial: State) -> None:
        order = sorted(range(len(calls)), key=lambda number: calls[number].began_ms)
        self._known = [number for number in order if calls[number].known]
        self._unknown = [number for number in order if not calls[number].known]
        self._began_ms = [call.began_ms for call in calls]
        self._ended_ms = [call.ended_ms for call in calls]
        self._latest_first = [-call.ended_ms for call in calls]
        self._state = initial
        self._steps = [call.step for call in calls]
        self._taken = 0
        self._placed = bytearray(len(calls))
        self._order: list[int] = []

    def run(self, steps_max: int) -> SearchResult:
        tried: set[tuple[int, State]] = set()
        stack: list[tuple[State, list[int], int]] = [(self._state, *self._candidates(0))]
        longest: tuple[int, ...] = ()
        steps, left = 0, len(self._known)
        while left:
            before, candidates, passed = stack[-1]
            if not candidates:
                if len(self._order) > len(longest):
                    longest = tuple(self._order)
                stack.pop()
                if not stack:
                    return SearchResult(Verdict.NOT_LINEARIZABLE, longest, steps)
                undone = self._order.pop()
                self._taken ^= 1 << undone
                self._placed[undone] = 0
                left += self._ended_ms[undone] != math.inf
                continue
            steps += 1
            if steps > steps_max:
                return SearchResult(Verdict.UNDECIDED, max(longest, tuple(self._order), key=len), steps)
            number = candidates.pop()
            state = self._steps[number](before)
            if state is None:
                continue
            taken = self._taken | 1 << number
            known = len(tried)
            tried.add((taken, state))
            if len(tried) == known:
                continue
            self._taken = taken
            self._placed[number] = 1
            left -= self._ended_ms[number] != math.inf
            self._order.append(number)
            stack.append((state, *self._candidates(passed)))
        return SearchResult(Verdict.LINEARIZABLE, tuple(self._order), steps)

    def _candidates(self, passed: int) -> tuple[list[int], int]:
        """The calls that may come next, the most promising last: those that began before any remaining call ended.

        passed: the length of the prefix of known calls that are already linearized. Its new value is returned too.
        """
        known, placed, began_ms, ended_ms = self._known, self._placed, self._began_ms, self._ended_ms
        while passed < len(known) and placed[known[passed]]:
            passed += 1
        first_end_ms = math.inf
        found: list[int] = []
        for place in range(passed, len(known)):
            number = known[place]
            if placed[number]:
                continue
            if began_ms[number] > first_end_ms:
                break
            found.append(number)
            if ended_ms[number] < first_end_ms:
                first_end_ms = ended_ms[number]
        candidates = [number for number in found if began_ms[number] <= first_end_ms]
        if len(candidates) > 1:
            candidates.sort(key=self._latest_first.__getitem__)
        if self._unknown:
            unknown = [number for number in self._unknown if not placed[number] and began_ms[number] <= first_end_ms]
            candidates = unknown + candidates
        return candidates, passed


def search(calls: Sequence[Interval[State]], initial: State, steps_max: int = STEPS_MAX) -> SearchResult:
    """Search for a linearization of the calls, within the limits that the module describes."""
    unknown = sum(not call.known for call in calls)
    if len(calls) > OPERATIONS_MAX or unknown > UNKNOWN_MAX:
        return SearchResult(Verdict.UNDECIDED, (), 0)
    return _Search(calls, initial).run(steps_max)
