"""Measures one cell in the simulator: the steps of author code that the leader runs while a healthy neighbour waits."""

from __future__ import annotations

import asyncio
import base64
import itertools
import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache, partial
from typing import Any, Final, NamedTuple
from unittest.mock import patch

import msgspec

from chaos.checkers.violation import Violation
from chaos.runaways import subjects
from chaos.runaways.bundles import bundle_of
from chaos.runaways.cells import WAIT_BUDGETS_MAX, Cell
from chaos.runaways.recipes import (
    GUEST_TOKEN,
    NEIGHBOUR_KEY,
    OTHER_SPACE,
    PROBES,
    SILENCE_MS,
    SPACE,
    UPLOAD_BYTES,
    Request,
    play,
)
from chaos.runaways.step_cluster import LATENCY_MS, Node, Run, StepCluster
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.http import requests as http
from cluster.documents.http.webhooks import delivery_payload, webhook_sender
from cluster.documents.runtime import ADOPT_CHANNEL, HTTP_CHANNEL, WEBHOOK_PATH, Program, Settings
from cluster.foundation.guests import guest_of
from cluster.foundation.session.claims import IDENTIFY_CHANNEL, encode_claims
from cluster.foundation.session.operations import CREDIT_BYTES_MAX, Delta, Kind, Operation, Reply
from cluster.ids import SYSTEM_KEY, SYSTEM_SPACE
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MAX
from cluster.shard.apply import runner
from cluster.shard.model.entries import ENTRY_STEPS_MAX
from cluster.shard.system.program import JOIN_CHANNEL, OPERATOR

BUDGET_MS: Final = 1_500.0
"""The simulated duration of a full budget, which is about that of a real one."""
JAVASCRIPT_STEPS_MAX: Final = 50_000
"""A smaller budget, because even padded JavaScript takes real time."""
BUDGETS_OBSERVED: Final = 6
"""The measurement ends after the leader has run this many budgets, or no bug for `QUIET_MS`."""
QUIET_MS: Final = 5_000.0
PAUSE_MS: Final = 100.0
"""The pause between a neighbour's reply and its next request."""
RUNS_MIN: Final = 3
"""How many runs must happen. Backoff may delay the others beyond the measurement."""
BUG_STEPS_MIN: Final = 4_000
"""More steps than any healthy run of a subject takes."""

Outcome = Reply | Delta


class Result(NamedTuple):
    """The measurements of one cell.

    waits: each probe's longest wait, in full budgets of steps that the leader ran.
    elapsed: the longest wait in budgets of time, which includes the time of followers and any idle time.
    ran: how often the leader ran the bug.
    exhausted: how many of these runs the meter stopped.
    """

    cell: Cell
    waits: dict[str, float]
    elapsed: float
    ran: int
    exhausted: int

    @property
    def problem(self) -> str:
        """Why the cell fails, or an empty string."""
        probe = max(self.waits, key=self.waits.__getitem__)
        if self.waits[probe] > WAIT_BUDGETS_MAX:
            return f"a neighbour's {probe} waited for {self.waits[probe]:.2f} budgets"
        if self.ran < min(self.cell.runs, RUNS_MIN):
            return f"the bug ran only {self.ran} times"
        if self.exhausted != (0 if self.cell.trigger.fits else self.ran):
            return f"the meter stopped {self.exhausted} of {self.ran} runs"
        return ""


def measure(cell: Cell, nodes: int) -> Result:
    """Run a cell on a new cluster. Raises Violation, or the error with which a node failed."""
    with _triggered(cell, nodes) as neighbours:
        neighbours.observe(cell.trigger.delay_ms)
        return neighbours.finish(cell)


def count_runs(cell: Cell) -> int:
    """Count the runs that a cell's recipe causes, up to `cell.runs`, with a bug that is too cheap to be backed off."""
    with _triggered(cell, 1, BUG_STEPS_MIN * 5 // 4) as neighbours:
        neighbours.observe(cell.trigger.delay_ms, cell.runs)
        return min(len(neighbours.bugs), cell.runs)


@contextmanager
def _triggered(cell: Cell, nodes: int, bug_steps: int = 0) -> Iterator[_Neighbours]:
    """Start a cluster and play a cell's recipe. bug_steps: the cost of the bug, if it is not the cell's."""
    is_scaled = cell.language == "javascript" and not cell.trigger.limit
    steps_max = JAVASCRIPT_STEPS_MAX if is_scaled else Settings().steps_max
    loader = BundleLoader(Settings(steps_max=steps_max))  # unlike a space's setting, this also applies to upgrades
    cluster = StepCluster(nodes, loader, BUDGET_MS / steps_max)
    entry_steps_max = ENTRY_STEPS_MAX * steps_max // Settings().steps_max
    with cluster.metered(), patch.object(runner, "ENTRY_STEPS_MAX", entry_steps_max):
        clients = Clients(cluster, partial(bundle_of, cell.code, bug_steps or cell.bug_steps(steps_max), padded=True))
        clients.deploy()
        if cell.trigger.secure:
            clients.make_secure()
        neighbours = _Neighbours(cluster, clients)
        asyncio.run(play(clients, cell.trigger.recipe, cell.runs))
        yield neighbours


@cache
def _compiled(bundle: bytes) -> Program:
    """Keep a bundle's code loaded, so that it is compiled once for all cells."""
    return BundleLoader().load(bundle)


class Clients:
    """The clients of a cell, which are connected to the shard's leader. See `Stage`."""

    def __init__(self, cluster: StepCluster, code: Callable[..., bytes]) -> None:
        cluster.run_until(lambda: cluster.leader(0) is not None and cluster.leader(1) is not None, "elections")
        leader = cluster.leader(1)
        assert leader is not None
        self.leader = leader
        self.on_fire: Callable[[], None] = lambda: None
        self._cluster = cluster
        self._code = code
        self._ids = itertools.count(1)
        self._streams: dict[str, int] = {}
        self._watches: dict[tuple[str, str], int] = {}
        self._waiting: dict[int, Callable[[Outcome], None]] = {}

    def deploy(self) -> None:
        """Create the cluster's metadata and both spaces."""
        shard_map = base64.b64encode(self.leader.core.routing.map.encode()).decode()
        self.complete([self._system(Kind.CREATE, "", shard_map=shard_map, protocol=PROTOCOL_VERSION_MAX)])
        self.complete([self._deployment(OTHER_SPACE, bundle_of(subjects.HEALTHY)), self._deployment(SPACE, self._code())])

    def make_secure(self) -> None:
        """Register a key for each node, which makes the cluster enforce roles."""
        address = {"peer_port": 1, "gossip_port": 2, "client_port": 3}
        for number, name in enumerate(self._cluster.nodes, 1):
            node = {"node": name, "directory": f"{number:032}", "key": f"{number:064}", "host": name, **address}
            self.complete([self._system(Kind.SEND, JOIN_CHANNEL, **node)])

    async def call(self, requests: list[Request]) -> list[Any]:
        if not requests:
            ends_ms = self._cluster.now_ms + SILENCE_MS
            self._cluster.run_until(lambda: self._cluster.now_ms >= ends_ms, "a pause")
            return []
        if requests[0].kind is Kind.PRESENT:  # it has no reply
            self.submit([self._operation(each) for each in requests], lambda outcome: None)
            return self.complete([])
        outcomes = self.complete([self._operation(each) for each in requests])
        return [msgspec.json.decode(each.payload or b"null") for each in outcomes if isinstance(each, Reply)]

    def fire(self, requests: list[Request]) -> None:
        self.submit([self._operation(each) for each in requests], lambda outcome: None)
        self.on_fire()

    def complete(self, operations: list[Operation]) -> list[Outcome]:
        """Run operations that must succeed, and wait until they have no more effects."""
        cluster, outcomes = self._cluster, list[Outcome]()
        self.submit(operations, outcomes.append)
        cluster.run_until(lambda: len(outcomes) == len(operations), "the preparation")
        if failure := next((each.failure for each in outcomes if each.failure), None):
            raise Violation("runaways", f"the preparation failed: {failure}")
        ran = -1
        while ran < len(self.leader.runs):
            ran = len(self.leader.runs)
            cluster.run_for(PAUSE_MS)
        return outcomes

    def submit(self, operations: list[Operation], then: Callable[[Outcome], None]) -> None:
        """Send operations, and repeat those that fail with a retryable error. Calls `then` with each first outcome."""

        def arrived(operation: Operation, outcome: Outcome) -> None:
            if outcome.failure is not None and outcome.failure.retryable:
                again_ms = self._cluster.now_ms + max(outcome.failure.retry_after_ms, PAUSE_MS)
                self._cluster.at(again_ms, partial(self.submit, [operation], then))
            else:
                then(outcome)

        frames: dict[int, list[Operation]] = {}
        for operation in operations:
            self._waiting[operation.id] = partial(arrived, operation)
            frames.setdefault(self._stream(operation.principal), []).append(msgspec.structs.replace(operation))
        for stream, frame in frames.items():
            self.leader.take(partial(self.leader.driver.submit, stream, frame, []))

    def new(self, kind: Kind, space: str, key: str, who: str, channel: str = "", payload: bytes = b"") -> Operation:
        """Build an operation with a new ID and idempotency key."""
        number = next(self._ids)
        operation = Operation(number, kind.value, space, key, who, channel, payload)
        if kind in (Kind.CREATE, Kind.SEND, Kind.DELETE, Kind.ANSWER, Kind.ADD):
            operation.session = number.to_bytes(16)
        elif kind is Kind.WATCH:
            operation.credit = CREDIT_BYTES_MAX
        return operation

    def _stream(self, who: str) -> int:
        def deliver(outcomes: list[Outcome]) -> None:
            self._cluster.at(self.leader.clock_ms + LATENCY_MS, partial(self._receive, outcomes))

        if who not in self._streams:
            self._streams[who] = self.leader.driver.open_stream(deliver)
        return self._streams[who]

    def _receive(self, outcomes: list[Outcome]) -> None:
        for outcome in outcomes:
            if then := self._waiting.pop(outcome.id if isinstance(outcome, Reply) else outcome.watch, None):
                then(outcome)

    def _system(self, kind: Kind, channel: str, **payload: object) -> Operation:
        return self.new(kind, SYSTEM_SPACE, SYSTEM_KEY, str(OPERATOR), channel, msgspec.json.encode(payload))

    def _deployment(self, space: str, bundle: bytes) -> Operation:
        _compiled(bundle)
        return self._system(Kind.SEND, "deploy", space=space, bundle=base64.b64encode(bundle).decode())

    def _operation(self, request: Request) -> Operation:
        """Translate a request as a gateway would."""
        kind, key, who, channel, payload = request
        if kind is Kind.CONTROL:
            return self._deployment(SPACE, self._code(version=2))
        operation = self.new(kind, SPACE, key, who, channel, msgspec.json.encode(payload))
        if channel == HTTP_CHANNEL:
            sent = http.Request("GET" if kind is Kind.READ else "POST", payload["path"])
            operation.payload = http.payload_of(sent)
            if sent.path.startswith(WEBHOOK_PATH):
                operation.principal = webhook_sender(SPACE, sent.path.removeprefix(WEBHOOK_PATH))
                operation.payload = delivery_payload(sent, str(operation.id))
        elif channel == ADOPT_CHANNEL:
            operation.payload = msgspec.json.encode({"guest": guest_of(GUEST_TOKEN)})
        elif channel == IDENTIFY_CHANNEL:
            operation.payload = encode_claims("", [], issued_ms=0, expires_ms=2**47)
        elif kind is Kind.WATCH:
            operation.payload, self._watches[who, key] = b"", operation.id
        elif kind is Kind.UNWATCH:
            operation.id = self._watches[who, key]
        elif kind in (Kind.ARGUMENTS, Kind.PRESENT):
            operation.watch, operation.version = self._watches[who, key], 1
        elif kind is Kind.UPLOAD:
            operation.payload, operation.upload, operation.size = b"", f"{operation.id:032x}", UPLOAD_BYTES
        elif kind is Kind.QUERY and "after" in payload:
            operation.payload = msgspec.json.encode(payload["after"])
        elif kind in (Kind.READ, Kind.QUERY, Kind.LIST):
            operation.payload = b""
        return operation


@dataclass
class _Probe:
    """A neighbour's request, which is repeated. sent_ms: when it was sent, or None if it has been answered."""

    kind: Kind
    space: str
    who: str
    sent_ms: float | None = None
    steps_max: float = 0.0
    elapsed_ms_max: float = 0.0


class _Neighbours:
    """The users of the healthy documents.

    They send their requests at the worst moments: right behind the trigger, and when the leader begins to run the bug. While
    the bug keeps running, they also repeat each request after its reply.

    bugs: the leader's runs of the bug.
    """

    def __init__(self, cluster: StepCluster, clients: Clients) -> None:
        self._cluster = cluster
        self._clients = clients
        self._probes = {name: _Probe(*probe) for name, probe in PROBES.items()}
        self.bugs: list[Run] = []
        self._budget = BUDGET_MS / cluster.step_ms
        self._steps = 0
        self._active_ms = 0.0
        self._ending = False
        for probe in self._probes.values():
            clients.complete([self._operation(probe)])
        clients.on_fire = self._begin

    def observe(self, delay_ms: int, runs_max: float = math.inf) -> None:
        """Run the cluster until the bug has run enough, or has stopped. delay_ms: see `Trigger`."""

        def has_seen_enough() -> bool:
            is_quiet = self._cluster.now_ms > self._active_ms + QUIET_MS + (0 if self.bugs else delay_ms)
            return is_quiet or self._steps >= BUDGETS_OBSERVED * self._budget or len(self.bugs) >= runs_max

        self._cluster.run_until(has_seen_enough, "the end of the runs")

    def finish(self, cell: Cell) -> Result:
        """Stop sending after the leader's current turn, and wait for the last replies."""
        cluster, probes = self._cluster, self._probes.values()
        cluster.at(self._clients.leader.clock_ms, partial(setattr, self, "_ending", True))
        cluster.run_until(lambda: self._ending and all(probe.sent_ms is None for probe in probes), "the neighbours' replies")
        waits = {name: probe.steps_max / self._budget for name, probe in self._probes.items()}
        elapsed = max(probe.elapsed_ms_max for probe in probes) / BUDGET_MS
        return Result(cell, waits, elapsed, len(self.bugs), sum(run.exhausted for run in self.bugs))

    def _begin(self) -> None:
        self._active_ms, self._cluster.on_run = self._cluster.now_ms, self._ran
        self._send_all()

    def _ran(self, node: Node, run: Run) -> None:
        if node is self._clients.leader and run.steps >= BUG_STEPS_MIN:
            self.bugs.append(run)
            self._steps += run.steps
            self._active_ms = node.clock_ms
            self._cluster.at(run.began_ms, self._send_all)

    def _operation(self, probe: _Probe) -> Operation:
        message = ("add", b"{}") if probe.kind is Kind.SEND else ()
        return self._clients.new(probe.kind, probe.space, NEIGHBOUR_KEY, probe.who, *message)

    def _send_all(self) -> None:
        for probe in self._probes.values():
            self._send(probe)

    def _send(self, probe: _Probe) -> None:
        if probe.sent_ms is None and not self._ending:
            probe.sent_ms, operation = self._cluster.now_ms, self._operation(probe)
            self._clients.submit([operation], partial(self._answered, probe, operation))

    def _answered(self, probe: _Probe, operation: Operation, outcome: Outcome) -> None:
        if outcome.failure is not None:
            raise Violation("runaways", f"the request of {probe.who} failed: {outcome.failure}")
        assert probe.sent_ms is not None
        sent_ms, now_ms, probe.sent_ms = probe.sent_ms, self._cluster.now_ms, None
        probe.steps_max = max(probe.steps_max, self._steps_between(sent_ms, now_ms - LATENCY_MS))
        probe.elapsed_ms_max = max(probe.elapsed_ms_max, now_ms - sent_ms)
        if probe.kind is Kind.WATCH:
            self._clients.submit([msgspec.structs.replace(operation, kind=Kind.UNWATCH.value)], lambda outcome: None)
        if self._active_ms > sent_ms:
            self._cluster.at(now_ms + PAUSE_MS, partial(self._send, probe))

    def _steps_between(self, from_ms: float, to_ms: float) -> float:
        """The steps that the leader ran in a period, including its share of the runs at both ends."""
        steps, step_ms = 0.0, self._cluster.step_ms
        for run in reversed(self._clients.leader.runs):
            ended_ms = run.began_ms + run.steps * step_ms
            if ended_ms <= from_ms:
                break
            steps += max(min(ended_ms, to_ms) - max(run.began_ms, from_ms), 0.0) / step_ms
        return steps
