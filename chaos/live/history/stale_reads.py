"""A planted bug: nodes serve linearizable reads from their own replica, however far it is behind the leader."""

from __future__ import annotations

from chaos.live.history.callers import SPACE
from cluster.foundation.session.operations import Consistency, Kind, Operation
from cluster.node.core.node_core import NodeCore


def plant() -> None:
    """Plant the bug in this process. Clients still ask for linearizable reads."""
    original = NodeCore.submit

    def submit(self: NodeCore, stream: int, operations: list[Operation], now_ms: float) -> None:
        for operation in operations:
            if operation.kind == Kind.READ and operation.space == SPACE:
                operation.consistency = Consistency.ANY.value
        original(self, stream, operations, now_ms)

    NodeCore.submit = submit  # type: ignore[method-assign]
