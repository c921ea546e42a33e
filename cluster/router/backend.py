"""The interface between the gateway and its node. Tests and the development server have their own implementations.

A stream carries the operations of one client connection. Its replies and deltas are delivered in order, in batches, on the
event loop's thread. A delta that includes position p is delivered before the reply at p, or in the same batch.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol

from cluster.foundation.session.operations import Delta, Operation, Reply

Deliver = Callable[[list[Reply | Delta]], None]
"""Called with everything that one turn of the node core produced for one stream. It must not block or await."""


Follow = Callable[[Mapping[int, str]], None]
"""Receives the `traceparent` of the next submitted operations, by operation ID."""


class Stream(Protocol):
    """The interface through which the gateway submits one client connection's operations and watches to the node."""

    @property
    def follow(self) -> Follow | None:
        """The callback that propagates callers' traces to the node, or None if the node exports no traces. Never changes."""
        ...

    def submit(self, operations: list[Operation]) -> None:
        """Route and execute operations. Each gets exactly one reply through `deliver`, in order per (session, document).

        An invalid operation gets a reply with a failure, and never raises. The gateway has already validated names, sizes and
        the principal; the leader validates payloads against the schema.

        An open watch can be reopened at another position of its document, which still sees the same connection. Events that
        were pending for the watch are discarded.
        """
        ...

    def submit_to(self, part: int, operation: Operation) -> None:
        """Submit an operation that addresses all documents in one of the backend's shards (`Backend.parts`).

        A worker's request with a key goes to the current shard of that document, whatever `part` is.
        """
        ...

    def grant(self, watch: int, credit_bytes: int) -> None:
        """Grant a watch more flow-control credit."""
        ...

    def connection(self, principal: str, watch: int) -> str:
        """The connection ID by which a document knows a watch of this stream (`cluster.documents.declaration.presence`)."""
        ...

    def close(self) -> None:
        """End all watches of the stream. Replies to operations in progress are dropped."""
        ...


class Backend(Protocol):
    """The interface through which the gateway uses its node."""

    def open(self, deliver: Deliver, principal: str = "") -> Stream:
        """Open a stream for a principal, or for many principals if `principal` is empty. May raise Overloaded."""
        ...

    @property
    def parts(self) -> Sequence[int]:
        """The current shards. Finding all asks of a space requires a query to each of them."""
        ...

    @property
    def protocol(self) -> int:
        """The peer version that the cluster requires, which every leader therefore understands."""
        ...

    async def admin(self, method: str, request: dict[str, Any], principal: str, node: str = "") -> dict[str, Any]:
        """Run an AdminService method for an authenticated principal. Raises ClusterError.

        The request and response are dictionaries shaped like the messages in admin.proto. `node` is the node to which the
        caller routes the call, if any.
        """
        ...

    @property
    def ready(self) -> bool:
        """Whether this node should receive new clients, as reported by grpc.health.v1."""
        ...
