"""Checks that a WebAssembly call has the same result and fuel cost as in a fresh instance.

State that a node retains between calls must have no effect, so that all nodes and all replays agree.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

import msgspec

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.documents.wasm.guest import CallOutcome

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.wasm_residue import Watched
    from chaos.sim.world import World


class FreshInstances(Checker):
    """A checker that repeats each WebAssembly call in a fresh instance and compares the outcomes.

    guests: the instrumented modules of the run, by space.
    """

    def __init__(self, world: World, guests: Mapping[str, Watched]) -> None:
        super().__init__(world)
        self._guests = guests

    def turned(self, node: SimulatedNode) -> None:
        for space, guest in self._guests.items():
            for call in guest.calls:
                ended, fresh = call.ended, call.again()
                if _shown(ended) != _shown(fresh):
                    raise Violation(
                        "fresh instances", f"a call of {space} on {node.name} returned {ended}, but {fresh} in a fresh instance"
                    )
                self.world.marks["guest_calls_compared"] += 1
            guest.calls.clear()


def _shown(ended: CallOutcome) -> CallOutcome:
    """A call's outcome without the file offset of a trap, which differs because the two modules have different exports."""
    return msgspec.structs.replace(ended, trap=ended.trap.rpartition("\n")[2])
