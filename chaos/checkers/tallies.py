"""Checks increments of tallies, whether they are sent as session messages or coalesced by a node.

An acknowledged increment counts exactly once, and any other at most once. All responses at one position report the same sum.
"""

from __future__ import annotations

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
        self._told: dict[tuple[Name, Revision], bytes] = {}

    def ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        if command.channel == ADDED_CHANNEL:
            self.world.marks["sums_run"] += 1

    def answered(self, call: Call) -> None:
        """Check that all responses at one position report the same sum."""
        if call.name[0] != SPACE or call.channel != TALLY or not call.ok or call.reply is None:
            return
        place = (call.name, call.place)
        if self._told.setdefault(place, call.reply.payload) != call.reply.payload:
            raise Violation(
                "tallies",
                f"{call} returned a different sum than {self._told[place]!r}, which was returned for the same position",
            )

    def finished(self) -> None:
        """Check that each tally lies between the acknowledged and the attempted increments."""
        for name in dict.fromkeys(call.name for call in self.world.history.calls if call.name[0] == SPACE):
            calls = [call for call in self.world.history.calls if call.name == name and call.channel == TALLY]
            least = sum(_amount(call) for call in calls if call.ok)
            most = least + sum(_amount(call) for call in calls if not call.ok and not _undone(call))
            view = self.world.final_view(name, self.world.clients[0].name)
            found = 0 if view is None else view[TALLY]
            if not least <= found <= most:
                raise Violation(
                    "tallies",
                    f"{'/'.join(name)} has {found} {TALLY}, outside the range from {least} acknowledged to {most} attempted",
                )


def _amount(call: Call) -> int:
    return int(msgspec.json.decode(call.payload)["by"])


def _undone(call: Call) -> bool:
    """Whether a rejected increment is known not to have been applied."""
    failure = None if call.reply is None else call.reply.failure
    return call.kind is Kind.ADD and failure is not None and failure.applied == "no"
