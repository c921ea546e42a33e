"""Simulated clients: the real client session over unreliable streams, and unary calls retried under one idempotency key."""

from __future__ import annotations

import random
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import msgspec

from chaos.checkers.history import Call, Name
from chaos.checkers.listings import Row, decode_page
from chaos.plans.operations import ScheduledOperation
from chaos.sim.gateway import SessionStream, Stream, UnaryStream
from chaos.sim.randomness import Streams
from cluster.foundation.payloads import Stateless
from cluster.foundation.session.client import ClientSession
from cluster.foundation.session.client_backoff import RetryQueue
from cluster.foundation.session.client_events import (
    OVERLOADED_MS,
    Answered,
    ArgumentsChanged,
    ArgumentsRefused,
    Changed,
    Connected,
    Consumed,
    Disconnected,
    Event,
    Frame,
    Intent,
    PresenceChanged,
    Received,
    Settings,
    StreamLimits,
    Submitted,
    TimerFired,
    WatchClosed,
    WatchEnded,
    WatchOpened,
)
from cluster.foundation.session.client_gateways import Gateways
from cluster.foundation.session.identity import RANDOM_BYTES, new_identity
from cluster.foundation.session.operations import Delta, Failure, Found, Kind, Operation, Reply
from cluster.ids import NodeId, name_of
from cluster.router.auth.identity import scoped_session

if TYPE_CHECKING:
    from chaos.sim.scenario import Scenario
    from chaos.sim.world import World

REDIAL_MS = (5.0, 80.0)
AWAY_MS = (5.0, 80.0, 300.0, 700.0)
"""The possible upper bounds on a client's reconnect delay after the network breaks its stream."""
CLIENT_RESTARTED = "ASKER_GONE"
"""The reason recorded in the history if a client process ends before its response arrives. It is not a cluster error."""
LOOK_BESIDE_MS = 20.0
BALANCED_SEEDS = 0.3
"""The share of seeds with a lobby in which a load balancer may take a reconnecting client to any gateway."""
CUTTING_CHANGES, CUTS_MAX = 0.1, 3
"""The probability per delta that the load balancer cuts a client's stream, and the limit per client."""
UNARY_TIMEOUT_MS = 3_000.0
ASKING_SEEDS, ASKING_CHANGES, ASKED_MAX = 0.25, 0.2, 16
"""The share of seeds in which viewers change watch arguments, the probability per delta, and the limit per client."""
ARGUMENTS = (b"{}", b'{"nowhere":{}}')
"""Arguments that leave the view unchanged, and arguments that every document rejects. Either way, views stay comparable."""


def asker_gone() -> Reply:
    """The result recorded for a pending call when its client process ends."""
    return Reply(0, failure=Failure(CLIENT_RESTARTED, "whoever asked is gone", False, "unknown"))


def is_balanced(scenario: Scenario) -> bool:
    """Return whether the clients of a scenario are behind a load balancer."""
    has_lobby = any(work.space == "lobby" for work in scenario.work)
    return has_lobby and Streams(scenario.seed).named("balancer").random() < BALANCED_SEEDS


class SessionClient:
    """A simulated client application that runs the real session state machine, with its watches and reconnects."""

    def __init__(self, world: World, number: int) -> None:
        limits = world.scenario.limits
        self.world = world
        self.name = f"c{number}"
        self._number = number
        self.principal = world.principals[self.name] = world.scenario.principal(number)
        self.stream: SessionStream | None = None
        self._lost: SessionStream | None = None
        """The stream that the network broke. Without a load balancer, the client first reconnects to the same node."""
        self._is_balanced = is_balanced(world.scenario)
        self._cuts_left = CUTS_MAX if self._is_balanced else 0
        self._source = world.streams.named(f"client/{self.name}")
        settings = Settings(
            window=limits.client_window,
            operation_timeout_ms=int(limits.operation_timeout_ms),
            reply_timeout_ms=int(limits.reply_timeout_ms),
            watch_credit_bytes=limits.watch_credit_bytes,
            overloaded_ms=OVERLOADED_MS,
        )
        self._settings = settings
        self._lives = 1
        self._ahead_ms = 0
        """How far the gateway's time was ahead of this client's clock when they connected."""
        self.machine = ClientSession(self._make_session, self._source.random, settings)
        self._calls: dict[int, Call] = {}
        self._sent_ms: dict[int, float] = {}
        """When each operation was sent over the current stream."""
        self._ticket = 0
        self.watching: dict[Name, int] = {}
        self._asking = world.streams.named(f"client/{self.name}/arguments")
        asks = world.scenario.authored is None and Streams(world.scenario.seed).named("arguments").random() < ASKING_SEEDS
        self._versions = iter(range(1, ASKED_MAX + 1) if asks else ())
        self._wake_ms = float("inf")
        names = world.routers.names or world.names
        self._gateways = Gateways([names[(number + place) % len(names)] for place in range(len(names))], self._source.random)

    def _make_session(self) -> bytes:
        return new_identity(self.world.true_wall_ms + self._ahead_ms, self._source.randbytes(RANDOM_BYTES))

    def start(self) -> None:
        self._redial()

    def restart(self) -> None:
        """End the application with all its state, and start it again with a new session."""
        calls, self._calls = list(self._calls.values()), {}
        for call in calls:
            self.world.end(call, asker_gone())
        for watch in self.watching.values():
            self.world.watches.closed(self.name, watch)
        self.watching.clear()
        self._lives += 1
        self.name = f"{self.name.partition('.')[0]}.{self._lives}"
        self.world.principals[self.name] = self.principal
        self.machine = ClientSession(self._make_session, self._source.random, self._settings)
        self._wake_ms = float("inf")
        self._lost = None
        if self.stream is not None:
            self.stream.close()
            self.stream = None
            self._redial()

    def perform(self, work: ScheduledOperation) -> None:
        """Start one operation."""
        name = (work.space, work.key)
        if work.kind is Kind.WATCH:
            if name not in self.watching:
                self._ticket += 1
                self.watching[name] = self._ticket
                self.world.watches.opened(self.name, self._ticket, name)
                self.world.newest_code.watched(self.name, self._ticket, name)
                self._step(WatchOpened(self._ticket, *name))
        elif work.kind is Kind.UNWATCH:
            watch = self.watching.pop(name, None)
            if watch is not None:
                self.world.watches.closed(self.name, watch)
                if self._lost is not None:
                    self.world.marks["given_up_while_away"] += 1
                self._step(WatchClosed(watch))
        elif work.kind is Kind.PRESENT:
            watch = self.watching.get(name)
            if watch is not None:
                self.world.presence.shows(self.name, watch, work.payload)
                self._step(PresenceChanged(watch, work.payload))
        else:
            call = self.world.begin(self.name, work)
            self._ticket += 1
            self._calls[self._ticket] = call
            intent = Intent(self._ticket, work.kind, work.space, work.key, work.channel, work.payload, work.consistency)
            if work.consistency:
                intent.epoch, intent.index = call.own_floor
            self._step(Submitted([intent]))
            writes = self.machine._documents.get(name)
            if writes is not None and writes.waiting and len(writes.sent) >= self.world.scenario.limits.client_window:
                self.world.marks["windows_full"] += 1

    # -- the session -------------------------------------------------------------------------------------------------

    def _step(self, event: Event) -> None:
        asked = self.machine.liveness.questions
        effects = self.machine.step(event, self.world.now_ms)
        if self.machine.liveness.questions > asked:
            self.world.marks["gateways_asked"] += 1
        if effects.happened:
            self._on_happened(effects.happened)
        for frame in effects.frames:
            if self.stream is not None:
                self._send(self.stream, frame)
        if effects.disconnect and self.stream is not None:
            self.world.after(0.0, "call", self.stream.break_off)
        elif effects.doubt and self.stream is not None:
            self.world.after(LOOK_BESIDE_MS, "call", self._look_beside, self.stream)
        elif effects.elsewhere is not None:
            named = effects.elsewhere.details["nodes"]  # a router names none
            self.go_on(named.split(",") if named else self._gateways.next_given)
        wake_ms = self.machine.wake_at_ms
        if wake_ms is not None and wake_ms < self._wake_ms:
            self._wake_ms = wake_ms
            self.world.after(max(0.001, wake_ms - self.world.now_ms), "call", self._on_time, wake_ms)

    def _send(self, stream: Stream, frame: Frame) -> None:
        stream.send(frame)
        self._sent_ms.update(dict.fromkeys([each.id for each in frame.operations], self.world.now_ms))

    def _on_happened(self, happened: list[Answered | Changed | ArgumentsRefused | WatchEnded]) -> None:
        for each in happened:
            if type(each) is Answered:
                self.world.end(self._calls.pop(each.ticket), each.reply)
            elif type(each) is Changed:
                self.world.changed(self.name, each.watch, each.delta)
                size = each.delta.credit_bytes
                self.world.after(self.world.scenario.limits.consume_ms, "call", self._consume, each.watch, size)
                if self._asking.random() < ASKING_CHANGES and (version := next(self._versions, 0)):
                    self.world.after(0.0, "call", self._ask, each.watch, version)
                if self._cuts_left and self._source.random() < CUTTING_CHANGES:
                    self._cuts_left -= 1
                    self.world.after(0.0, "call", self.lose_stream)
            elif isinstance(each, WatchEnded):
                self.world.watch_ended(self.name, each.watch, each.failure)
                self.watching = {name: watch for name, watch in self.watching.items() if watch != each.watch}

    def _consume(self, watch: int, size: int) -> None:
        if watch in self.watching.values():
            self._step(Consumed(watch, size))

    def _ask(self, watch: int, version: int) -> None:
        self._step(ArgumentsChanged(watch, self._asking.choice(ARGUMENTS), version))

    def _on_time(self, at_ms: float) -> None:
        if at_ms == self._wake_ms:
            self._wake_ms = float("inf")
            self._step(TimerFired())

    # -- the stream --------------------------------------------------------------------------------------------------

    def move_to(self, node: NodeId) -> None:
        """Disconnect from the current node and connect to `node`."""
        self._gateways.prefer(node)
        if self.stream is not None:
            self.stream.break_off()

    def go_on(self, named: list[str]) -> None:
        """Follow a redirect to one of these gateways, like `cluster.client.connection.redirects`.

        Gateways are named after their nodes.
        """
        if self.stream is None:
            return
        here = name_of(self.stream.node.name)
        named = self._gateways.open_to(named, here, self.world.now_ms)
        open_to_clients = [name for name in named if self.world.accepts_clients(self.world.gateway(NodeId(name)))]
        if open_to_clients:
            self.world.marks["clients_sent_on"] += 1
            self._gateways.prefer(open_to_clients[0])
            self._gateways.avoid(here, self.world.now_ms)
            self.world.after(0.0, "call", self.stream.break_off)

    def _look_beside(self, present: SessionStream) -> None:
        """Fail over to a responsive gateway, like `cluster.client.connection.hedging`, unless the current one
        responds first.
        """
        if self.stream is not present or not self.machine.liveness.is_doubted:
            return
        gateways = [*self.world.routers.current.items(), *self.world.nodes.items()]
        answering = [name for name, node in gateways if node is not present.node and self.world.accepts_clients(node)]
        if answering:
            self.world.marks["gateways_left"] += 1
            self.move_to(answering[0])
        else:
            self.world.after(LOOK_BESIDE_MS, "call", self._look_beside, present)

    def lose_stream(self) -> None:
        """Simulate a network failure that breaks the stream."""
        if self.stream is not None:
            self._lost = self.stream
            self.stream.lose()

    def _redial(self) -> None:
        longest_ms = self._source.choice(AWAY_MS) if self._lost is not None else REDIAL_MS[1]
        self.world.after(self._source.uniform(REDIAL_MS[0], longest_ms), "call", self._dial)

    def _dial(self) -> None:
        if self.stream is not None:
            return
        lost, self._lost = self._lost, None
        node = lost.node if lost is not None and not self._is_balanced else self.world.gateway(NodeId(self._gateways.take()))
        if not self.world.accepts_clients(node):
            self._redial()
            return
        place = (self.world, node, self.principal, self._source, self._on_events, self._on_end)
        distance_ms = self.world.distance_ms(self._number, node)
        self.stream = SessionStream(*place, distance_ms, name=self.machine.session, earlier=lost, is_balanced=self._is_balanced)
        if self.stream.resumes:
            self.world.marks["clients_resumed"] += 1
        self.world.opened(self.stream)
        self._ahead_ms = node.core.context.cluster_time.read(node.clock_ms) - self.world.true_wall_ms
        self._step(Connected(StreamLimits(), self.machine.session))

    def _on_events(self, stream: Stream, events: list[Reply | Delta]) -> None:
        if stream is self.stream:
            for each in events:
                if isinstance(each, Reply) and (pending := self.machine._in_flight.get(each.id)) is not None:
                    session = scoped_session(self.principal, pending.document.session)
                    name = (pending.intent.space, pending.intent.key, session, pending.sequence)
                    self.world.balances.record_reply(each, name, self._sent_ms[each.id])
                    if (call := self._calls.get(pending.intent.ticket)) is not None:
                        call.in_doubt = pending.ambiguous
            self._step(Received(events))

    def _on_end(self, stream: Stream) -> None:
        if stream is self.stream:
            self.stream = None
            self._step(Disconnected())
            self._redial()


class PaginatedQuery(ABC):
    """The base class for a paginated query, which fetches its pages sequentially and retries each until it gets a response."""

    def __init__(self, world: World, source: random.Random, call: Call, principal: str) -> None:
        self._world = world
        self._source = source
        self._call = call
        self._principal = principal

    def ask(self, after: str = "") -> None:
        """Request the page that follows the token `after`."""
        patience_ms = self._call.began_ms + self._call.patience_ms - self._world.now_ms
        question, routers = self._question(after), self._world.routers.names
        UnaryCall(self._world, self._source, question, self._answered, patience_ms=patience_ms, gateways=routers).start()

    def _answered(self, reply: Reply) -> None:
        if reply.failure is not None:
            self._world.end(self._call, reply)
        elif after := self._take(reply.payload):
            self.ask(after)
        else:
            self._end()

    @abstractmethod
    def _question(self, after: str) -> Operation: ...

    @abstractmethod
    def _take(self, payload: bytes) -> str:
        """Process a page. Returns the token for the next page, or an empty string after the last."""

    @abstractmethod
    def _end(self) -> None:
        """Complete the call after the last page."""


class Listing(PaginatedQuery):
    """A paginated listing of all documents in one space, checked on completion."""

    def __init__(self, world: World, source: random.Random, call: Call, principal: str, page_rows: int) -> None:
        super().__init__(world, source, call, principal)
        self._page_rows = page_rows
        self._known = world.listings.began(call.name[0])
        self._rows: list[Row] = []
        self._pages: list[int] = []

    def _question(self, after: str) -> Operation:
        space = self._call.name[0]
        return Operation(0, Kind.LIST, space, "", self._principal, "", after.encode(), credit=self._page_rows)

    def _take(self, payload: bytes) -> str:
        page = decode_page(payload)
        self._rows += page.documents
        self._pages.append(len(page.documents))
        return page.next_page_token

    def _end(self) -> None:
        self._world.end(self._call, Reply(0, payload=Stateless(b"%d documents" % len(self._rows))))
        self._world.listings.ended(self._call, self._known, self._rows, self._pages)
        self._world.marks["listings_of_pages" if len(self._pages) > 1 else "listings_of_one_page"] += 1


class Search(PaginatedQuery):
    """A paginated scan of all documents in an index, checked on completion."""

    def __init__(self, world: World, source: random.Random, call: Call, principal: str) -> None:
        super().__init__(world, source, call, principal)
        self._rows: list[dict[str, Any]] = []

    def _question(self, after: str) -> Operation:
        call = self._call
        page = msgspec.json.encode({**msgspec.json.decode(call.payload), "after": after})
        return Operation(0, Kind.QUERY, call.name[0], "", self._principal, call.channel, page)

    def _take(self, payload: bytes) -> str:
        page = msgspec.json.decode(payload, type=Found)
        self._rows += page.rows
        return page.next

    def _end(self) -> None:
        self._world.end(self._call, Reply(0, payload=Stateless(b"%d documents" % len(self._rows))))
        self._world.aggregates.found(self._call, self._principal, self._rows)


class UnaryCall:
    """A single operation on its own stream, retried under its idempotency key until it gets a final response.

    It backs off like a real client, but retries sooner than the server asks it to, to test that early retries are harmless.

    once: whether to stop retrying as soon as the operation may have taken effect. Such a call has no idempotency key.
    gateways: the nodes to try; all by default.
    client: the number of the client, which determines its region.
    """

    def __init__(
        self,
        world: World,
        source: random.Random,
        operation: Operation,
        on_reply: Callable[[Reply], None],
        *,
        once: bool = False,
        patience_ms: float = float("inf"),
        gateways: list[NodeId] | None = None,
        client: int | None = None,
    ) -> None:
        self._world = world
        self._client = client
        self._gateways = gateways or world.fleet.joined or world.names
        self._on_reply = on_reply
        self._source = source
        self._operation = operation
        self._once = once
        self._stream: Stream | None = None
        self._gives_up_ms = world.now_ms + patience_ms
        self.attempts = 0
        self._sent_ms = 0.0
        self.done = False
        self._next_node = source.randrange(len(self._gateways))
        self._failures = 0
        self._pauses = RetryQueue[None](Settings().backoff_min_ms, Settings().backoff_max_ms, source.random)

    def start(self) -> None:
        """Try the next node."""
        if self.done:
            return
        if self._world.now_ms >= self._gives_up_ms:
            self.done = True
            self._on_reply(Reply(0, failure=Failure("OUTCOME_UNKNOWN", "its time is up", False, "unknown")))
            return
        node = self._world.gateway(self._gateways[self._next_node % len(self._gateways)])
        self._next_node += 1
        if not self._world.accepts_clients(node):
            self._again()
            return
        self.attempts += 1
        self._sent_ms = self._world.now_ms
        place = (self._world, node, self._operation.principal, self._source, self._on_events, self._on_end)
        self._stream = UnaryStream(*place, self._world.distance_ms(self._client, node))
        self._world.opened(self._stream)
        self._world.after(UNARY_TIMEOUT_MS, "call", self._overdue, self.attempts)
        self._stream.send(Frame(b"", [msgspec.structs.replace(self._operation, id=1)], []))

    def _again(self) -> None:
        self._failures += 1
        self._world.after(self._pauses.length_ms(self._failures, None), "call", self.start)

    def _retry(self, failure: Failure) -> None:
        """Repeat the operation, unless it could run twice."""
        if self._once and failure.applied != "no":
            self.done = True
            self._on_reply(Reply(0, failure=failure))
        else:
            self._again()

    def _overdue(self, attempt: int) -> None:
        if not self.done and attempt == self.attempts and self._stream is not None:
            self._on_end(self._stream)

    def _on_end(self, stream: Stream) -> None:
        if stream is self._stream:
            stream.close()
            self._stream = None
            self._retry(Failure("OUTCOME_UNKNOWN", "the stream broke", False, "unknown"))

    def _on_events(self, stream: Stream, events: list[Reply | Delta]) -> None:
        reply = events[0]
        if self.done or stream is not self._stream or not isinstance(reply, Reply):
            return
        stream.close()
        self._stream = None
        asked = self._operation
        self._world.balances.record_reply(reply, (asked.space, asked.key, asked.session, asked.sequence), self._sent_ms)
        if reply.failure is not None and reply.failure.retryable:
            self._retry(reply.failure)
            return
        self.done = True
        self._on_reply(reply)
