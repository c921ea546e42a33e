"""Worker processes whose `@worker` functions charge payments for `kiosk` documents, with failures, retries and refunds.

Everything except the payment provider is production code: the worker, the gateway's work streams, and the leaders' leases on
asks. Processes are killed or stopped gracefully, and one ask crashes them. Some receipts are undeliverable, and the client
fakes aborted commands and frozen documents. `chaos.checkers.kiosks` compares the buyers' tickets with their payments.
"""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import AsyncGenerator, Callable, Iterable
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from chaos.checkers.kiosks import SPACE
from chaos.checkers.observer import Observer
from chaos.determinism.event_loop import SimulatedLoop
from chaos.plans.faults import SAFETY_MS
from chaos.sim.clients import UnaryCall
from chaos.sim.gateway import LIMITS, Stream, _Backend, _NodeStream
from cluster.client.asks import Ask as LeasedAsk
from cluster.client.asks import reference_to
from cluster.client.worker_runner import WorkerPool
from cluster.documents.runtime import UNDO_PREFIX
from cluster.errors import BudgetExceeded, ClusterError, DocumentFrozen, HandlerRefused, InvalidPayload, RetryableError
from cluster.foundation.session.failures import error_of
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.ids import SYSTEM_SHARD, ShardId
from cluster.router.auth.identity import Caller
from cluster.router.backend import Deliver
from cluster.router.grpc.worker_leases import Worker
from cluster.router.sessions import codec
from cluster.v1 import documents_pb2 as wire
from cluster.workers import Ask, Backoff, Function, worker
from cluster.workers import Final as Declined
from cluster.workers.attempts import ALONE_AFTER, CRASHED

if TYPE_CHECKING:
    import random

    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

PRINCIPAL: Final = "cashier@sim"
PROCESSES: Final = 2
CONCURRENCY: Final = 3
LIVES_MS: Final = 1_500.0
"""The mean lifetime of a worker process."""
PATIENCE_MS: Final = 5_000.0
POSTPONED_MS_MAX: Final = 3_000
"""The longest that a process postpones an ask. Like leases, it is shortened to fit in a run."""
FROZEN: Final = 0.03
"""Share of the calls that find their document frozen."""
FATAL_LEFT_MS: Final = 60_000
"""The first ask with this much time left crashes every process that runs it, until a worker reports that."""


class PaymentProvider:
    """A fake payment provider that records one charge per ask, and its refund.

    lost: the asks whose charge may never be reported to the document or refunded. This happens in three cases: a worker process
    was killed, the ask expired before the next attempt, or the document no longer knows whether it accepted an answer.
    repeated: the asks for which a process wrongly ran the worker function. Either the process still held an undelivered receipt
    for the ask, or the ask was an undo ask (a request to compensate for an earlier answer).
    overlapping: the asks for which a process called the worker function while it was still running.
    crowded: the asks that ran beside another function although they had lost enough attempts to run alone.
    miscounted: the asks for which a leader reported more lost attempts than workers had announced.
    calm_crashes: how many processes the fatal ask has crashed since the end of failure injection.
    """

    def __init__(self) -> None:
        self.paid: set[str] = set()
        self.refunded: set[str] = set()
        self.lost: set[str] = set()
        self.repeated: set[str] = set()
        self.overlapping: set[str] = set()
        self.crowded: set[str] = set()
        self.miscounted: set[str] = set()
        self.calm_crashes = 0
        self.receipts: list[dict[str, object]] = []
        """For each process: the receipts that it has returned and not passed to `undo`, by ask."""

    @property
    def owed(self) -> set[str]:
        """The asks whose receipts the document must have consumed."""
        return {ask for receipts in self.receipts for ask in receipts}


class PaymentWorkers(Observer):
    """The pool of simulated worker processes in one run, which are periodically killed or stopped and then replaced.

    calm: whether failure injection has ended.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.source = world.streams.named("cashiers")
        self.provider = PaymentProvider()
        self.needed = any(work.space == SPACE for work in world.scenario.work)
        self.calm = False
        self.sent: set[str] = set()
        """The asks for which an answer or refusal was really sent. A frozen document would return its stored outcome."""
        self.announced: Counter[str] = Counter()
        self.fatal = ""
        """The ask that crashes processes."""
        self.is_mended = False
        self._processes: list[_Process] = []
        self._all: list[_Process] = []
        """All processes, including those that have ended."""

    def begin(self) -> None:
        self._processes = [self._start() for _ in range(PROCESSES)]
        self.world.after(self.source.expovariate(1 / LIVES_MS), "call", self._replace)

    def _start(self) -> _Process:
        process = _Process(self)
        self._all.append(process)
        return process

    def _replace(self) -> None:
        """End the oldest process and start a replacement."""
        if self.world.now_ms < self.world.safety_ms(SAFETY_MS) and not self.calm:
            ending = self._processes.pop(0)
            if self.source.random() < 0.5:
                ending.kill()
            else:
                ending.stop()
            self._processes.append(self._start())
            self.world.after(self.source.expovariate(1 / LIVES_MS), "call", self._replace)

    def crash(self, process: _Process) -> None:
        """Kill a process that is running the fatal ask, and replace it unless it was stopping."""
        if not process.killed:
            process.kill()
            self.provider.calm_crashes += self.calm
            if process in self._processes:
                self._processes[self._processes.index(process)] = self._start()

    def heal(self) -> None:
        """Stop injecting failures."""
        self.calm = True

    def behind(self) -> list[str]:
        """Report whether a worker is still processing a payment."""
        busy = any(process.working is not None and process.working.busy for process in self._all if not process.killed)
        return ["a payment worker is busy"] if busy else []


class _Process:
    """A simulated worker process that runs the real worker runtime (`WorkerPool`) on a simulated event loop."""

    def __init__(self, cashiers: PaymentWorkers) -> None:
        self._cashiers = cashiers
        self._world = world = cashiers.world
        self._source = cashiers.source
        self.loop = world.new_loop()
        self._taken: set[str] = set()
        self._running: set[str] = set()
        self._alone: set[str] = set()
        self._receipts: dict[str, object] = {}
        cashiers.provider.receipts.append(self._receipts)
        self._client = _Client(cashiers)
        self.killed = False
        self.working: WorkerPool | None = None
        self.loop.begin(self._work())

    async def _work(self) -> None:
        world, source = self._world, self._source
        self.working = WorkerPool(CONCURRENCY, self._report, lambda: int(world.true_wall_ms), source)
        client: Any = self._client
        self.working.serve(client, SPACE, [self._function()])

    def _report(self, text: str) -> None:
        self._world.marks["cashiers_failed"] += 1
        if text.endswith(CRASHED) and not self._cashiers.is_mended:
            self._cashiers.is_mended = True
            self._world.marks["crashing_asks_isolated"] += 1
        if text.startswith(("it is unknown whether", "the worker stops")):
            for ask in [ask for ask in self._taken if ask in text]:
                self._cashiers.provider.lost.add(ask)
                self._receipts.pop(ask, None)

    def kill(self) -> None:
        """End the process immediately."""
        self.killed = True
        self._cashiers.provider.lost |= self._taken
        self._receipts.clear()
        self.loop.end()

    def stop(self) -> None:
        """Ask the process to shut down gracefully."""
        if self.working is not None:
            self.loop.begin(self.working.stop(grace_s=10.0))

    def _function(self) -> Function[..., Any]:
        provider, source = self._cashiers.provider, self._source

        async def fail(chance: float) -> None:
            await asyncio.sleep(source.choice((0.0, 0.01, 0.1)))
            if not self._cashiers.calm and source.random() < chance:
                await asyncio.sleep(source.choice((0.0, 1.0)))
                raise ConnectionError("the provider is down")

        @worker(PRINCIPAL, retry=Backoff(first=0.05, most=1.0), timeout=timedelta(seconds=2))
        async def charge(number: int, ask: Ask) -> object:
            if ask.id in self._running:
                provider.overlapping.add(ask.id)
            self._running.add(ask.id)
            if self._client.lost.get((ask.id, ask.attempt), 0) >= ALONE_AFTER:
                self._alone.add(ask.id)
            if len(self._running) > 1:
                provider.crowded |= self._alone
            try:
                await crash_if_fatal(number, ask)
                return await pay(number, ask)
            finally:
                self._running.discard(ask.id)
                self._alone.discard(ask.id)

        async def crash_if_fatal(number: int, ask: Ask) -> None:
            cashiers = self._cashiers
            is_patient = ask.deadline.timestamp() * 1000 - self._world.true_wall_ms > FATAL_LEFT_MS
            if is_patient and number % 5 not in (2, 4):  # flows cancel those asks
                cashiers.fatal = cashiers.fatal or ask.id
            if ask.id == cashiers.fatal and not cashiers.is_mended:
                self._world.after(source.choice((0.0, 20.0)), "call", partial(cashiers.crash, self))
                await asyncio.Event().wait()

        async def pay(number: int, ask: Ask) -> object:
            waits = self._world.true_wall_ms < ask.deadline.timestamp() * 1000
            if ask.id.startswith(UNDO_PREFIX) or (waits and ask.id in self._receipts and ask.id not in self._client.closed):
                provider.repeated.add(ask.id)
            await fail(0.3)
            if number % 11 == 10:
                raise Declined("declined")
            self._taken.add(ask.id)
            provider.paid.add(ask.id)
            provider.lost.add(ask.id)  # if there is no time for another attempt
            await fail(0.1)
            provider.lost.discard(ask.id)
            undeliverable = {3: _Unencodable(), 8: number}
            self._receipts[ask.id] = receipt = undeliverable.get(number % 13, f"receipt {number}")
            return receipt

        @charge.undo
        async def refund(receipt: object, number: int, ask: Ask) -> None:
            await fail(0.3)
            provider.refunded.add(ask.id)
            for receipts in provider.receipts:  # any process may get an undo ask
                if receipts.get(ask.id) == receipt:
                    receipts.pop(ask.id, None)
            self._world.marks["charges_undone"] += 1

        return charge


@dataclass(frozen=True)
class _Unencodable:
    """A receipt that cannot be encoded as JSON, and so cannot be delivered to the document."""

    amount: complex = 1j


class _Client:
    """A simulated client with the subset of `cluster.client.Client` that a worker uses.

    closed: the asks that a response has shown to be closed.
    lost: the count of lost attempts, by ask and attempt. A new leader repeats attempt numbers, so it is the lowest one.
    """

    def __init__(self, cashiers: PaymentWorkers) -> None:
        self._cashiers = cashiers
        self._world = cashiers.world
        self._source = cashiers.source
        self.closed: set[str] = set()
        self.lost: dict[tuple[str, int], int] = {}

    def asks(self, space: str, *, take: int, lease: timedelta, undoes: bool) -> _Asks:
        opening = wire.WorkRequest()
        opening.open.space, opening.open.take, opening.open.undoes = space, take, undoes
        opening.open.lease_ms = self._source.choice((1_000, 3_000))
        return _Asks(self._cashiers, opening, self._received)

    def _received(self, leased: wire.LeasedAsk) -> None:
        attempt = (leased.ask, leased.attempt)
        self.lost[attempt] = min(leased.lost, self.lost.get(attempt, leased.lost))
        if leased.lost > self._cashiers.announced[leased.ask]:
            self._cashiers.provider.miscounted.add(leased.ask)

    async def answer(self, space: str, key: str, ask: str, value: bytes, *, idempotency_key: str) -> None:
        if ask.startswith(UNDO_PREFIX):
            self._world.marks["dropped_answers_undone"] += 1
        if value.endswith(b'5"'):
            self._world.marks["answers_aborted"] += 1
            raise BudgetExceeded.of("time")
        await self._write(space, key, ask, codec.answer_payload(ask, value), idempotency_key)

    async def refuse(self, space: str, key: str, ask: str, reason: str, *, idempotency_key: str) -> None:
        await self._write(space, key, ask, codec.refusal_payload(ask, reason), idempotency_key)

    async def _write(self, space: str, key: str, ask: str, payload: bytes, once: str) -> None:
        if not self._cashiers.calm and self._source.random() < FROZEN and ask not in self._cashiers.sent:
            raise DocumentFrozen
        self._cashiers.sent.add(ask)
        document = wire.Document(space=space, key=key)
        operation = codec.write_operation(Kind.ANSWER, document, "", payload, once.encode(), PRINCIPAL, LIMITS)
        replied: asyncio.Future[Reply] = asyncio.get_running_loop().create_future()

        def answered(reply: Reply) -> None:
            if not replied.done():
                replied.set_result(reply)

        UnaryCall(self._world, self._source, operation, answered, patience_ms=PATIENCE_MS).start()
        reply = await replied
        error = None if reply.failure is None else error_of(reply.failure)
        if not isinstance(error, RetryableError | InvalidPayload | HandlerRefused):
            self.closed.add(ask)
        if error is not None:
            raise error


class _Asks:
    """A simulated stream of leased asks that reconnects after a failure, like `cluster.client.asks.Asks`."""

    def __init__(self, cashiers: PaymentWorkers, opening: wire.WorkRequest, received: Callable[[wire.LeasedAsk], None]) -> None:
        self._cashiers = cashiers
        self._world = cashiers.world
        self._source = cashiers.source
        self._opening = opening
        self._received = received
        self._unconfirmed: dict[str, asyncio.Event] = {}
        self._arrived: deque[wire.WorkResponse | None] = deque()
        """Received responses. None marks the end of the stream."""
        self._news = asyncio.Event()
        self._stream: WorkStream | None = None

    def _came(self, response: wire.WorkResponse | None) -> None:
        self._arrived.append(response)
        self._news.set()

    def _finish(self, ask: LeasedAsk, after_ms: int) -> None:
        if self._stream is not None:
            frame = wire.WorkRequest(finished=[reference_to(ask, min(after_ms, POSTPONED_MS_MAX))])
            self._stream.send(frame)  # type: ignore[arg-type]

    async def _announce(self, ask: LeasedAsk) -> None:
        if self._stream is not None:
            self._cashiers.announced[ask.id] += 1
            self._stream.send(wire.WorkRequest(starting=[reference_to(ask)]))  # type: ignore[arg-type]
            await self._unconfirmed.setdefault(ask.id, asyncio.Event()).wait()

    def _confirm(self, ids: Iterable[str]) -> None:
        for id in ids:
            self._unconfirmed.pop(id, asyncio.Event()).set()

    async def __aiter__(self) -> AsyncGenerator[LeasedAsk, None]:
        unused: Any = None
        while True:
            nodes = [node for node in self._world.running() if self._world.accepts_clients(node)]
            if not nodes:
                await asyncio.sleep(0.05)
                continue
            self._arrived.clear()
            stream = self._stream = WorkStream(self._world, self._source.choice(nodes), self._source, self._came)
            self._world.opened(stream)
            stream.send(self._opening)  # type: ignore[arg-type]
            try:
                while (response := await self._next()) is not None:
                    self._confirm(response.confirmed)
                    for leased in response.asks:
                        self._received(leased)
                        yield LeasedAsk(leased, unused, unused, self._finish)
            finally:
                self._stream = None
                self._confirm(list(self._unconfirmed))
                stream.close()
            await asyncio.sleep(0.05)

    async def _next(self) -> wire.WorkResponse | None:
        while not self._arrived:
            self._news.clear()
            await self._news.wait()
        return self._arrived.popleft()


class WorkStream(Stream):
    """A simulated stream over which a worker leases asks from a node.

    The real gateway `Worker` serves the stream, and uses this object as its gRPC context.
    """

    def __init__(
        self,
        world: World,
        node: SimulatedNode,
        source: random.Random,
        came: Callable[[wire.WorkResponse | None], None],
        principal: str = PRINCIPAL,
        *,
        is_silent: bool = False,
    ) -> None:
        def on_events(_: Stream, events: list[Any]) -> None:
            for event in events:
                came(event)

        super().__init__(world, node, principal, source, on_events, lambda _: came(None))
        self._requests: deque[Any] = deque()
        self._news: asyncio.Event | None = None
        self._loop = world.new_loop(self._inside)
        worker: Any = Worker(_WorkBackend(node, self._loop, self._observe), Caller(principal), self, is_silent=is_silent)
        self._inside(partial(self._loop.begin, self._serve(worker)))

    def _observe(self, batch: list[Reply | Delta]) -> None:
        """Called just before the gateway handles the replies of leaders."""

    def _inside(self, action: Callable[[], Any]) -> None:
        """Run an action in the node's process, if that process is still alive."""
        if self.life == self.node.lives:
            self.node.run(action)

    async def _serve(self, worker: Worker) -> None:
        self._news = asyncio.Event()
        try:
            await worker.run()
        except ClusterError as error:
            if self.open:  # a closed stream may have ended before its first frame arrived
                raise AssertionError(f"the gateway rejected a worker: {error}") from error

    def _take(self, frame: Any) -> None:
        self._requests.append(frame)
        self._inside(self._wake)

    def _wake(self) -> None:
        if self._news is not None:
            self._news.set()

    def _end(self) -> None:
        self._take(None)

    # -- the context of the gateway's worker -------------------------------------------------------------------------

    def peer(self) -> str:
        return "sim"

    def expect_silence(self) -> None:
        """Do nothing: the stream has no keepalive."""

    async def read(self) -> Any:
        assert self._news is not None, "it is served"
        while not self._requests:
            self._news.clear()
            await self._news.wait()
        return self._requests.popleft()

    async def write(self, response: Any) -> None:
        self._deliver([response])


class _WorkBackend(_Backend):
    """A gateway backend that serves workers' streams on a simulated node. Its `parts` are the shards that hold documents."""

    def __init__(self, node: SimulatedNode, loop: SimulatedLoop, observe: Deliver) -> None:
        super().__init__(node)
        self._loop = loop
        self._observe = observe

    @property
    def parts(self) -> list[int]:  # type: ignore[override]
        return [each.shard for each in self._node.core.routing.map.shards if each.shard != SYSTEM_SHARD]

    def open(self, deliver: Deliver, principal: str = "") -> _ShardStream:
        def delivered(batch: list[Reply | Delta]) -> None:
            self._loop.call_soon(self._observe, batch)
            self._loop.call_soon(deliver, batch)

        return _ShardStream(self._node, delivered)


class _ShardStream(_NodeStream):
    """A backend stream that can submit an operation to a specific shard."""

    def submit_to(self, part: int, operation: Operation) -> None:
        self._owed[operation.id] += 1
        self._node.submit_to(self._number, ShardId(part), operation)
