"""Checks the contents of `ledger` documents, which are append-only lists of numbers.

Every acknowledged number appears exactly once, in the order in which its client sent it. The history of calls must also be
linearizable, which is checked without using positions (`linearizability`).
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any

import msgspec

from chaos.checkers.checker import WorkloadChecker
from chaos.checkers.history import Call, Name, Revision
from chaos.checkers.linearizability import Interval, Verdict, search
from chaos.checkers.violation import Violation
from cluster.foundation.session.operations import Consistency, Kind

State = tuple[int, int]
"""A ledger: the number of its entries, and a digest of them in order. NOTHING: the document does not exist."""
NOTHING: State = (0, 0)
Step = Callable[[State], State | None]


class Ledgers(WorkloadChecker):
    """A checker for the simulator's `ledger` documents, which are append-only lists.

    Each ledger must hold every acknowledged write once and in order, and the calls to each ledger must be linearizable.
    """

    def finished(self) -> None:
        final = self.world.final_places()
        calls: dict[Name, list[Call]] = {}
        for call in self.world.history.calls:
            if call.name[0] == "ledger":
                calls.setdefault(call.name, []).append(call)
        views = self.world.final_views()
        for name, view in views.items():
            if name[0] == "ledger":
                self._content(name, view["entries"], calls.get(name, []), final[name])
        for name, place, view in self._last_views():
            self._content(name, view["entries"], calls.get(name, []), place)
        for name, asked in calls.items():
            self._one_order(name, asked, views.get(name))

    def _last_views(self) -> list[tuple[Name, Revision, Any]]:
        """The newest view that a client has seen of each epoch of a ledger. The final state omits deleted epochs."""
        seen = self.world.answers.views.items()
        views = {(name, place): view for (name, place, _, asked), view in seen if name[0] == "ledger" and not asked}
        newest = {(name, place[0]): place for name, place in sorted(views)}
        return [(name, place, views[name, place]) for (name, _), place in newest.items()]

    def _content(self, name: Name, entries: list[int], calls: list[Call], place: Revision) -> None:
        """Check that the entries at a position contain every number that was acknowledged up to it, and none twice."""
        counted: dict[int, int] = {}
        for number in entries[1:]:
            counted[number] = counted.get(number, 0) + 1
        sends = [(call, _number(call)) for call in calls if call.kind is Kind.SEND]
        twice = {number: count for number, count in counted.items() if count > 1}
        if twice:
            raise Violation("exactly once", f"duplicate write: {'/'.join(name)} contains {twice} more than once: {entries}")
        for call, number in sends:
            if call.ok and (place[0], 0) <= call.place <= place and number not in counted:
                raise Violation("lost", f"lost write: {number} was acknowledged, but is not in {'/'.join(name)}: {call}")
            if call.reported_unchanged and number in counted:
                raise Violation("exactly once", f"write {number} was reported as not applied, but is in the ledger: {call}")
        self._in_order(name, entries, sends)

    def _in_order(self, name: Name, entries: list[int], sends: list[tuple[Call, int]]) -> None:
        """Check that the numbers of each client's session are in the order in which it sent them."""
        places = {number: place for place, number in enumerate(entries)}
        last: dict[str, tuple[int, int]] = {}
        for call, number in sends:
            place = places.get(number)
            if call.unary or not call.ok or place is None:
                continue
            before = last.get(call.client)
            if before is not None and before[0] > place:
                raise Violation(
                    "order",
                    f"session order is violated: {call.client} sent {before[1]} before {number}, "
                    f"but {'/'.join(name)} contains {entries}",
                )
            last[call.client] = (place, number)

    def _one_order(self, name: Name, calls: list[Call], view: Any) -> None:
        """Check that the calls to one ledger are linearizable."""
        intervals: list[Interval[State]] = []
        numbers = None if view is None or _was_deleted(calls) else set(view["entries"])
        for call in calls:
            interval = _interval(call)
            if interval is None or (not interval.known and numbers is not None and _left_nothing(call, numbers)):
                continue
            intervals.append(interval)
        end_ms = self.world.now_ms
        if view is not None:
            intervals.append(Interval(end_ms, end_ms, _read(view["entries"]), f"the final read returns {view['entries']}"))
        found = search(intervals, NOTHING)
        self.world.marks[f"histories_{found.verdict.name.lower()}"] += 1
        if found.verdict is Verdict.NOT_LINEARIZABLE:
            explained = [str(intervals[number].label) for number in found.longest]
            left = [str(call.label) for number, call in enumerate(intervals) if number not in set(found.longest) and call.known]
            raise Violation(
                "linearizability",
                f"the history of {'/'.join(name)} is not linearizable; the longest valid order ends with "
                f"{explained[-3:]}, and none of these can follow: {left[:4]}",
            )


def _was_deleted(calls: list[Call]) -> bool:
    """Whether the document may have been deleted and created again, so that its final view omits earlier entries."""
    return any(call.kind is Kind.DELETE for call in calls)


def _left_nothing(call: Call, numbers: set[int]) -> bool:
    """Whether a call with an unknown outcome certainly had no effect. Such a call would only slow the search down."""
    return call.kind is Kind.SEND and _number(call) not in numbers


def _number(call: Call) -> int:
    number = msgspec.json.decode(call.payload)["number"]
    assert isinstance(number, int)
    return number


def _interval(call: Call) -> Interval[State] | None:
    """Model a call as an operation on a ledger. None if the call does not constrain the ledger's state."""
    reply = call.reply
    assert reply is not None, "everything is answered at the end"
    assert call.ended_ms is not None
    refused = reply.failure is not None and reply.failure.reason == "HANDLER_REFUSED"
    known = reply.failure is None or refused
    ended_ms = call.ended_ms if known else math.inf
    if call.kind is Kind.SEND:
        if refused:
            return Interval(call.began_ms, ended_ms, _unchanged, call)
        if call.channel == "doubt" and _number(call) % 2 == 0:
            return None  # the handler refuses even numbers, so it changed nothing even if it ran
        count = msgspec.json.decode(reply.payload) if known else None
        return Interval(call.began_ms, ended_ms, _append(_number(call), count), call)
    if call.kind is Kind.READ:
        if not known or call.consistency is not Consistency.LINEARIZABLE:
            return None
        return Interval(call.began_ms, ended_ms, _read(msgspec.json.decode(reply.payload)["entries"]), call)
    if call.kind is Kind.CREATE:
        return Interval(call.began_ms, ended_ms, _create, call)
    if call.kind is Kind.DELETE:
        return Interval(call.began_ms, ended_ms, _delete, call)
    return None


def _append(number: int, count: int | None) -> Step:
    def step(state: State) -> State | None:
        if state == NOTHING or (count is not None and state[0] + 1 != count):
            return None
        return _with(state, number)

    return step


def _read(entries: list[int]) -> Step:
    shown = _state_of(entries)

    def step(state: State) -> State | None:
        return state if state == shown else None

    return step


def _create(state: State) -> State | None:
    return _with(NOTHING, 0) if state == NOTHING else None


def _delete(state: State) -> State | None:
    return NOTHING if state != NOTHING else None


def _unchanged(state: State) -> State | None:
    return state if state != NOTHING else None


def _with(state: State, number: int) -> State:
    return state[0] + 1, hash((state[1], number))


def _state_of(entries: list[int]) -> State:
    state = NOTHING
    for number in entries:
        state = _with(state, number)
    return state
