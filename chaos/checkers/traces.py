"""Checks tracing: no process records a span twice.

The checker attaches trace contexts to some client commands. The contexts are stored in the log, and must not affect any other
checker.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.foundation.session.operations import COMMAND_KINDS, Operation
from cluster.foundation.session.trace_context import CONTEXT_BYTES
from cluster.ids import NodeId

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

ONE_IN: Final = 8
"""One in this many commands is traced."""


class Traces(Checker):
    """A checker that enables tracing for a sample of commands and verifies that no process records a span twice."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._known: dict[NodeId, set[bytes]] = {}
        """The spans of each process, by parent context and span ID."""
        self._last = 0

    def booted(self, node: SimulatedNode) -> None:
        traces = node.core.context.traces
        traces.spans = []
        traces.clock = lambda: (
            node.clock_ms
        )  # the time-slice clock advances on every read, so using it would make commands appear slower
        self._known[node.name] = set()

    def submitted(self, node: SimulatedNode, stream: int, operations: list[Operation]) -> None:
        """Attach trace contexts to a sample of the commands that a gateway submits."""
        for operation in operations:
            if operation.kind in COMMAND_KINDS:
                self._last += 1
                if self._last % ONE_IN == 0:
                    context = self._last.to_bytes(CONTEXT_BYTES, "big")
                    node.core.context.traces.record_arrival((node.name, stream), [(operation.id, context)])

    def turned(self, node: SimulatedNode) -> None:
        traces = node.core.context.traces
        if not traces.spans:
            return
        spans, traces.spans = traces.spans, []
        known = self._known[node.name]
        for span in spans:
            name = span.parent + span.id
            if name in known:
                raise Violation("traces", f"{node.name} recorded the span {span.name} of {span.about} twice")
            known.add(name)
