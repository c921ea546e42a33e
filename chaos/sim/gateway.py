"""Simulated streams between clients and a node, including the gateway's side.

Client sessions are served by the real gateway session. When the network breaks a stream, the gateway keeps the session for a
grace period, as `cluster.router.http.websocket_sessions` does. The client can resume it on a new stream to the same node
process, possibly before the gateway has noticed that the old stream is broken. A client behind a load balancer may reach
another gateway, which then serves the same connections.
"""

from __future__ import annotations

import random
from abc import abstractmethod
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec

from chaos.checkers.open_watches import OpenWatches
from chaos.checkers.violation import Violation
from cluster.client.connection.codec import encode_frame
from cluster.errors import ClusterError
from cluster.foundation.session.client_events import Frame
from cluster.foundation.session.operations import Delta, Operation, Reply
from cluster.foundation.session.runs import Runs
from cluster.router.auth.identity import Caller
from cluster.router.backend import Deliver, Follow
from cluster.router.limits import Limits
from cluster.router.sessions.session import Dependencies, Session

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

DELAY_MS = (0.1, 1.0)
"""The range of one-way latencies between a client and a node in its region."""
GRACE_MS: Final = 500.0
"""The grace period for resuming a session. It is shorter than in a real gateway, so that clients sometimes miss it."""
LIMITS: Final = Limits(watches_max=100_000, outgoing_bytes_pause=500, outgoing_bytes_max=1_000)
"""One turn often exceeds these buffer limits for slow readers. Simulated clients read at full speed and must not be dropped."""
ANY_TIME_MS: Final = 1 << 47
"""The gateway's clock for validating session timestamps, which `chaos.checkers.newcomers` checks instead."""


class Stream:
    """The base class of a simulated ordered stream between a client and one node process.

    It does not survive a node restart.

    distance_ms: the additional one-way latency if the client is in another region.
    """

    def __init__(
        self,
        world: World,
        node: SimulatedNode,
        principal: str,
        source: random.Random,
        on_events: Callable[[Stream, list[Reply | Delta]], None],
        on_end: Callable[[Stream], None],
        distance_ms: float = 0.0,
    ) -> None:
        self.node = node
        self._distance_ms = distance_ms
        self.life = node.lives
        self.open = True
        self._world = world
        self._principal = principal
        self._source = source
        self._on_events = on_events
        self._on_end = on_end
        self._up_ms = 0.0
        self._down_ms = 0.0

    def send(self, frame: Frame) -> None:
        """Send a frame. Frames arrive in the order in which they were sent."""
        self._up_ms = max(self._up_ms, self._world.now_ms + self._distance_ms + self._source.uniform(*DELAY_MS))
        self._world.after(self._up_ms - self._world.now_ms, "call", self._arrived, frame)

    def _arrived(self, frame: Frame) -> None:
        if self.open and self.life == self.node.lives:
            self._take(frame)

    @abstractmethod
    def _take(self, frame: Frame) -> None:
        """Handle a frame that arrives at the gateway."""

    def _deliver(self, events: list[Reply | Delta]) -> None:
        self._down_ms = max(self._down_ms, self._world.now_ms + self._distance_ms + self._source.uniform(*DELAY_MS))
        self._world.after(self._down_ms - self._world.now_ms, "call", self._received, events)

    def _received(self, events: list[Reply | Delta]) -> None:
        if self.open:
            self._on_events(self, events)

    def close(self) -> None:
        """Close the stream on the client's side."""
        if self.open:
            self.open = False
            if self.life == self.node.lives:
                self._end()

    @abstractmethod
    def _end(self) -> None:
        """Notify the gateway that the client has left permanently."""

    def break_off(self) -> None:
        """Close the stream and notify the client, so that it opens another."""
        if self.open:
            self.close()
            self._on_end(self)


class UnaryStream(Stream):
    """A simulated stream for a unary call, which passes operations directly to the node without a session."""

    def __init__(self, *given: Any) -> None:
        super().__init__(*given)
        self._number = self.node.open_stream(self._deliver)

    def _take(self, frame: Frame) -> None:
        operations = [msgspec.structs.replace(operation, principal=self._principal) for operation in frame.operations]
        self.node.submit(self._number, operations, frame.grants)

    def _end(self) -> None:
        self.node.close_stream(self._number)


class SessionStream(Stream):
    """A simulated stream for a client session, served by the real gateway `Session`.

    name: the session's ID.
    earlier: the client's broken stream, whose session this stream resumes if possible.
    is_balanced: whether the client is behind a load balancer, and so asks for connections that can move between gateways.
    """

    def __init__(self, *given: Any, name: bytes, earlier: SessionStream | None, is_balanced: bool) -> None:
        super().__init__(*given)
        kept = earlier.hand_over(self.node) if earlier is not None else None
        self.resumes = kept is not None
        """Whether this stream resumes the session of the earlier stream."""
        session = kept or Session(_Backend(self.node), LIMITS, Caller(self._principal), lambda: ANY_TIME_MS)
        self._session: Session | None = session
        self._open_watches = OpenWatches(self.node.name)
        first = encode_frame(Frame(name, [], []))
        first.open.resumes = is_balanced
        self._inside(lambda session: session.open(first, Dependencies(), lambda: self._write(session), self._failed))
        if self.resumes:
            self._inside(self._begin_grace)

    def _begin_grace(self, session: Session) -> None:
        self._world.after(GRACE_MS, "call", self._inside, partial(self._end_grace, session.left))

    def _end_grace(self, left: set[int], session: Session) -> None:
        session.end_left(left)
        if self.open:
            self._open_watches.grace_ended(session)

    def hand_over(self, node: SimulatedNode) -> Session | None:
        """Release the session to the client's next stream. Returns None if it has ended or belongs to another node."""
        if node is not self.node or self.life != node.lives:
            return None
        session, self._session = self._session, None
        return session

    def _inside(self, action: Callable[[Session], Any]) -> None:
        """Run an action on the session in the node's process."""
        session = self._session
        if session is not None and self.life == self.node.lives:
            self.node.run(lambda: action(session))

    def _take(self, frame: Frame) -> None:
        self._open_watches.arrived(frame.operations)
        request = encode_frame(frame, Runs.COLUMNS)
        self._inside(lambda session: session.take(request))

    def _write(self, session: Session) -> None:
        events, size = session.take_events()
        while events:
            session.note_written(size)
            self._deliver(events)
            events, size = session.take_events()

    def _failed(self, error: ClusterError) -> None:
        raise AssertionError(f"the gateway closed a session: {error}")

    def _end(self) -> None:
        self._inside(Session.close)
        self._session = None

    def lose(self) -> None:
        """Simulate a network failure that breaks the stream. The client notices it, and the gateway may."""
        if self.open:
            self.open = False
            if self._source.random() < 0.5:
                self._inside(Session.handle_disconnect)
            self._world.after(GRACE_MS, "call", self._end)
            self._on_end(self)


class _Backend:
    """An adapter that exposes a simulated node as the subset of `cluster.router.backend` that a session uses."""

    ready = True
    parts: Sequence[int] = ()

    def __init__(self, node: SimulatedNode) -> None:
        self._node = node

    @property
    def protocol(self) -> int:
        return self._node.core.metadata.current.protocol

    def open(self, deliver: Deliver, principal: str = "") -> _NodeStream:
        return _NodeStream(self._node, deliver)

    async def admin(self, method: str, request: dict[str, Any], principal: str, node: str = "") -> dict[str, Any]:
        raise AssertionError("a session sends no operator calls")


class _NodeStream:
    """A `cluster.router.backend.Stream` to a simulated node, which checks that no operation gets more than one response."""

    follow: Follow | None = None

    def __init__(self, node: SimulatedNode, deliver: Deliver) -> None:
        self._node = node
        self._deliver = deliver
        self._owed: Counter[int] = Counter()
        self._number = node.open_stream(self._checked)

    def _checked(self, events: list[Reply | Delta]) -> None:
        self._node.world.failed_deliveries.strike(self._node)
        for event in events:
            if isinstance(event, Reply):
                self._owed[event.id] -= 1
                if self._owed[event.id] < 0:
                    raise Violation("answers", f"{self._node.name} responded to operation {event.id} twice: {event}")
        self._deliver(events)

    def submit(self, operations: list[Operation]) -> None:
        self._owed.update(operation.id for operation in operations)
        self._node.submit(self._number, operations, [])

    def submit_to(self, part: int, operation: Operation) -> None:
        raise AssertionError("a session requests only whole documents")

    def grant(self, watch: int, credit_bytes: int) -> None:
        self._node.submit(self._number, [], [(watch, credit_bytes)])

    def connection(self, principal: str, watch: int) -> str:
        return self._node.core.clients.streams.connection(self._number, principal, watch)

    def close(self) -> None:
        self._node.close_stream(self._number)
