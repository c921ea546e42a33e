"""Unary writes without an idempotency key, which a gateway numbers and retries with the real `GatewaySession` and `Retries`.

Each attempt travels on a stream of its own, so the numbers of one gateway reach a document in any order.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from msgspec.structs import replace

from chaos.checkers.observer import Observer
from chaos.checkers.violation import Violation
from chaos.plans.faults import SAFETY_MS
from chaos.sim.clients import UNARY_TIMEOUT_MS, UnaryCall
from chaos.sim.gateway import Stream, UnaryStream
from cluster.errors import Applied, Unavailable
from cluster.foundation.session.client_events import Frame
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.forgotten_keys import GATEWAY_KEPT_MS
from cluster.foundation.session.identity import NUMBERS_PER_MS, is_gateway_session
from cluster.foundation.session.operations import Delta, Failure, Kind, Operation, Reply
from cluster.router.sessions.gateway_session import GatewaySession
from cluster.router.sessions.retries import REPLY_EVICTED, Retries
from cluster.shard.model.entries import RULES, LogCommand

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

DEADLINE_MS = 6_000.0
LOST_SHARE = 0.1
"""The share of replies that are lost without any fault."""
SHARE = 0.5
"""The share of seeds with bursts, among those whose documents retain few sessions."""
SESSIONS_MAX = 16
BURSTS = 3
SPACE = "counter"
KEYS = ("keyless0", "keyless1")
_LOST = failure_of(Unavailable("the reply was lost", applied=Applied.UNKNOWN))
_NO_GATEWAY = failure_of(Unavailable("the gateway accepts no clients"))


class KeylessCall:
    """One write without a key, from its arrival at a gateway to its response. It ends with the gateway's process.

    node: the gateway; a random one by default.
    """

    def __init__(
        self,
        world: World,
        source: random.Random,
        operation: Operation,
        on_reply: Callable[[Reply], None],
        node: SimulatedNode | None = None,
    ) -> None:
        self._world = world
        self._source = source
        self._operation = operation
        self._on_reply = on_reply
        self._node = node or _any_gateway(world, source)
        self._life = self._node.lives
        self._stream: Stream | None = None
        self._session = world.keyless_calls.session_of(self._node)
        self._retries = Retries(self._session, operation, world.now_ms, world.now_ms + DEADLINE_MS, source.random)

    def attempt(self) -> None:
        """Send the write."""
        node = self._node
        if node.lives != self._life or not self._world.accepts_clients(node):
            self._end(Reply(0, failure=self._retries.give_up(_NO_GATEWAY)))
            return
        self._session.stamp([self._operation], node.core.context.cluster_time.read(node.clock_ms))
        stream = UnaryStream(self._world, node, self._operation.principal, self._source, self._on_events, self._on_lost)
        self._stream = stream
        self._world.opened(stream)
        self._world.after(UNARY_TIMEOUT_MS, "call", self._on_lost, stream)
        stream.send(Frame(b"", [replace(self._operation, id=1)], []))

    def _on_lost(self, stream: Stream) -> None:
        self._on_events(stream, [Reply(1, failure=_LOST)])

    def _on_events(self, stream: Stream, events: list[Reply | Delta]) -> None:
        reply = events[0]
        if stream is not self._stream or not isinstance(reply, Reply):
            return
        stream.close()
        self._stream = None
        failure = _LOST if self._source.random() < LOST_SHARE else reply.failure
        if failure is None:
            self._end(reply)
            return

        pause_ms = self._retries.after(failure, self._world.now_ms)
        if isinstance(pause_ms, Failure):
            self._end(replace(reply, failure=pause_ms))
            return
        if not self._operation.session:
            self._world.marks["calls_renumbered"] += 1
        self._world.after(pause_ms, "call", self.attempt)

    def _end(self, reply: Reply) -> None:
        self._session.release([self._operation])
        self._on_reply(reply)


class KeylessCalls(Observer):
    """The sessions of all gateways, and a workload of bursts that overrun a document's stored replies and gateways.

    It checks that each call runs at most once under any number, that its response tells the truth about that, and that no
    document evicts a call in progress without need.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._source = world.streams.named("keyless calls")
        drawn = self._source.random() < SHARE
        self.needed = drawn and world.scenario.limits.sessions_max <= SESSIONS_MAX
        self._sessions: dict[tuple[str, int], GatewaySession] = {}
        self._calls = 0
        self._waiting = 0
        self._replies: dict[bytes, Reply] = {}
        self._ran_at: dict[bytes, tuple[int, int, int]] = {}
        """The log location of each call that has run, by its payload."""
        self._writers: set[bytes] = set()
        self._highest = 0

    def session_of(self, node: SimulatedNode) -> GatewaySession:
        """Return the session of a gateway's current process."""
        process = (node.name, node.lives)
        if process not in self._sessions:
            entropy = self.world.streams.named(f"gateway session/{node.name}/{node.lives}").randbytes
            self._sessions[process] = GatewaySession(entropy, partial(_has_gateway_sessions, node))
        return self._sessions[process]

    def begin(self) -> None:
        for key in KEYS:
            self._waiting += 1
            creation = Operation(0, Kind.CREATE, SPACE, key, "keyless@sim", "", b"{}", self._source.randbytes(16))
            UnaryCall(self.world, self._source, creation, self._created).start()
        for _ in range(BURSTS):
            self._waiting += 1
            self.world.after(self._source.uniform(200.0, SAFETY_MS), "call", self._burst)

    def _created(self, reply: Reply) -> None:
        self._waiting -= 1

    def _burst(self) -> None:
        """Send writes of two principals through one or two gateways, mostly to one document."""
        self._waiting -= 1
        source = self._source
        gateways = [_any_gateway(self.world, source) for _ in range(source.randint(1, 2))]
        for _ in range(source.choice((4, 40))):
            self._calls += 1
            self._waiting += 1
            key = KEYS[source.random() < 0.2]
            write = Operation(0, Kind.SEND, SPACE, key, f"keyless{self._calls % 2}@sim", "add", b'{"amount":%d}' % self._calls)
            KeylessCall(self.world, source, write, partial(self._answered, write), source.choice(gateways)).attempt()

    def _answered(self, write: Operation, reply: Reply) -> None:
        self._waiting -= 1
        self._replies[write.payload] = reply
        is_crowded = len(self._writers) > self.world.settings.keys_max
        is_old = write.sequence <= self._highest - GATEWAY_KEPT_MS * NUMBERS_PER_MS
        if reply.failure == REPLY_EVICTED and not is_crowded and not is_old:
            raise Violation("answers", f"a document has evicted a call in progress, although it has room: {write}")

    def ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        if command.space != SPACE or command.key not in KEYS or command.kind != Kind.SEND:
            return
        if is_gateway_session(command.session):
            self._writers.add(command.session)
            self._highest = max(self._highest, command.sequence)
        where = (shard, index, offset)
        first = self._ran_at.setdefault(command.payload, where)
        if first != where:
            raise Violation("exactly once", f"a call without a key ran at {first}, and again at {where}: {command}")

    def unfinished(self) -> list[str]:
        return [f"{self._waiting} calls without a key are pending"] if self._waiting else []

    def finished(self) -> None:
        for payload, reply in self._replies.items():
            if reply.failure is None and payload not in self._ran_at:
                raise Violation("lost", f"the call {payload!r} was acknowledged, but has not run")
            if reply.failure is not None and reply.failure.applied == "no" and payload in self._ran_at:
                raise Violation("exactly once", f"the call {payload!r} has run, but failed with {reply.failure}")


def _any_gateway(world: World, source: random.Random) -> SimulatedNode:
    return world.gateway(source.choice(world.routers.names or world.fleet.joined or world.names))


def _has_gateway_sessions(node: SimulatedNode) -> bool:
    return RULES[node.core.metadata.log_version].has_gateway_sessions
