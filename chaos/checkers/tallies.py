"""Checks increments of tallies, whether they are sent as session messages or coalesced by a node.

An acknowledged increment counts exactly once, and any other at most once. All responses at one position report the same sum.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

import msgspec

from chaos.checkers.checker import WorkloadChecker
from chaos.checkers.history import Call, Name, Revision
from chaos.checkers.violation import Violation
from cluster.documents.runtime import ADDED_CHANNEL
from cluster.foundation.session.operations import Kind
from cluster.shard.model.entries import LogCommand

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

SPACE = "article"
TALLY = "views"


class Tallies(WorkloadChecker):
    """A checker that verifies that a tally counts each acknowledged increment exactly once, and each unacknowledged one at most
    once.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._returned: dict[tuple[Name, Revision], bytes] = {}
        self._acknowledged: Counter[Name] = Counter()
        self._attempted: Counter[Name] = Counter()
        """The sum of the increments that may have been applied."""
        self._floors: dict[int, int] = {}
        """For each open call: the least sum that it may return."""

    def ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        if command.channel == ADDED_CHANNEL:
            self.world.marks["sums_run"] += 1

    def asked(self, call: Call) -> None:
        if _is_increment(call):
            self._attempted[call.name] += _amount(call)
            self._floors[call.number] = self._acknowledged[call.name] + _amount(call)

    def answered(self, call: Call) -> None:
        """Check the sum in a response. By the end of the run, increments with an unknown outcome could hide a wrong one."""
        if not _is_increment(call):
            return
        least = self._floors.pop(call.number)
        if _undone(call):
            self._attempted[call.name] -= _amount(call)
        if not call.ok or call.reply is None:
            return
        self._acknowledged[call.name] += _amount(call)
        self._check_sum(call.name, msgspec.json.decode(call.reply.payload), least)
        place = (call.name, call.place)
        if self._returned.setdefault(place, call.reply.payload) != call.reply.payload:
            raise Violation(
                "tallies",
                f"{call} returned a different sum than {self._returned[place]!r}, which was returned for the same position",
            )

    def finished(self) -> None:
        """Check that each tally lies between the acknowledged and the attempted increments."""
        for name in self._attempted:
            view = self.world.final_view(name, self.world.clients[0].name)
            self._check_sum(name, 0 if view is None else view[TALLY], self._acknowledged[name])

    def _check_sum(self, name: Name, found: int, least: int) -> None:
        most = self._attempted[name]
        if not least <= found <= most:
            raise Violation(
                "tallies",
                f"{'/'.join(name)} has {found} {TALLY}, outside the range from {least} acknowledged to {most} attempted",
            )


def _is_increment(call: Call) -> bool:
    return call.name[0] == SPACE and call.channel == TALLY


def _amount(call: Call) -> int:
    return int(msgspec.json.decode(call.payload)["by"])


def _undone(call: Call) -> bool:
    """Whether a rejected increment is known not to have been applied."""
    failure = None if call.reply is None else call.reply.failure
    return call.kind is Kind.ADD and failure is not None and failure.applied == "no"
