"""The gateway backend that connects the browser pages of `moot dev` to the in-memory node.

Errors from the author's code include their traceback in the `frames` detail. A real cluster reserves tracebacks for operators.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from cluster.errors import InvalidRequest
from cluster.foundation.session.failures import error_of
from cluster.foundation.session.operations import Delta, Operation, Reply
from cluster.ids import SYSTEM_SHARD, ShardId
from cluster.router.backend import Deliver, Follow
from cluster.simulate.node import SimulatedNode
from cluster.tools.devserver.development_node import DevelopmentNode


class DevelopmentBackend:
    """A gateway backend that runs operations on the in-memory development node.

    changed: called after each operation, to refresh the UI of `moot dev`.
    """

    ready = True

    def __init__(self, node: DevelopmentNode, changed: Callable[[], None]) -> None:
        self.node = node
        self.changed = changed

    @property
    def parts(self) -> Sequence[int]:
        """See `cluster.router.backend.Backend`."""
        return [each.shard for each in self.node.simulated.core.routing.map.shards if each.shard != SYSTEM_SHARD]

    @property
    def protocol(self) -> int:
        """See `cluster.router.backend.Backend`."""
        return self.node.simulated.core.metadata.current.protocol

    def open(self, deliver: Deliver, principal: str = "") -> DevelopmentStream:
        """See `cluster.router.backend.Backend`."""
        return DevelopmentStream(self, self.node.simulated, deliver)

    async def admin(self, method: str, request: dict[str, Any], principal: str, node: str = "") -> dict[str, Any]:
        """See `cluster.router.backend.Backend`."""
        raise InvalidRequest("the development server does not support admin calls")


class DevelopmentStream:
    """A client stream to the development node, which implements `cluster.router.backend.Stream`.

    It is bound to the node instance on which it was opened, and becomes inactive when the UI's `Start over` action replaces
    that instance.
    """

    follow: Follow | None = None

    def __init__(self, backend: DevelopmentBackend, simulated: SimulatedNode, deliver: Deliver) -> None:
        self._backend = backend
        self._simulated = simulated
        self._deliver = deliver
        self._is_worker = False
        self._number = simulated.open_stream(self._attach_frames)

    def submit(self, operations: list[Operation]) -> None:
        """Run operations and refresh the UI."""
        self._run(operations, [])

    def submit_to(self, part: int, operation: Operation) -> None:
        """Run a worker's request for the asks of a shard."""
        self._is_worker = True
        operation.space = self._backend.node.space(operation.space)
        self._simulated.submit_to(self._number, ShardId(part), operation)
        self._run([], [])

    def grant(self, watch: int, credit_bytes: int) -> None:
        """Grant flow-control credit to a watch."""
        self._run([], [(watch, credit_bytes)])

    def connection(self, principal: str, watch: int) -> str:
        """Return the connection name under which the document knows a watch."""
        return self._simulated.core.clients.streams.connection(self._number, principal, watch)

    def close(self) -> None:
        """Close the stream and all its watches."""
        self._simulated.close_stream(self._number)
        self._run([], [])
        self._deliver = lambda events: None

    def _attach_frames(self, events: list[Reply | Delta]) -> None:
        for event in events:
            if event.failure is not None and (frames := self._simulated.frames_of(error_of(event.failure))):
                event.failure = msgspec.structs.replace(event.failure, details={**event.failure.details, "frames": frames})
        if self._is_worker:  # it submits again as soon as it has a reply, and the node is not reentrant
            asyncio.get_running_loop().call_soon(self._deliver, events)
        else:
            self._deliver(events)

    def _run(self, operations: list[Operation], grants: list[tuple[int, int]]) -> None:
        if self._backend.node.simulated is self._simulated:
            self._backend.node.tick()
            for operation in operations:
                operation.space = self._backend.node.space(operation.space)
            if operations or grants:
                self._simulated.submit(self._number, operations, grants)
            self._backend.node.settle()
            self._backend.changed()
