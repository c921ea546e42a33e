"""A simulated cluster of real node cores, in which only author code takes time.

A node's clock advances with the steps that the node runs, and the node takes no input meanwhile. There are no faults, and the
election timeout is longer than a run, so the leaders never change.
"""

from __future__ import annotations

import heapq
import itertools
import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final, NamedTuple
from unittest.mock import patch

from chaos.checkers.violation import Violation
from cluster.documents.meter import Meter
from cluster.documents.runtime import Loader
from cluster.ids import NodeId
from cluster.node.core.assembly import CoreDependencies, open_core
from cluster.node.core.config import CoreConfig
from cluster.node.core.peers.lanes import Lane
from cluster.raft.config import RaftConfig
from cluster.shard.model.entries import LogCommand
from cluster.shard.storage.memory import MemoryEngine
from cluster.simulate.driver import CoreDriver

LATENCY_MS: Final = 0.25
"""The delay of a frame, and the pause between two turns."""
ELECTION_MS: Final = 600_000.0
HEARTBEAT_MS: Final = 2_000.0
WALL_EPOCH_MS: Final = 1_800_000_000_000


class Run(NamedTuple):
    """One execution of author code. exhausted: whether the meter stopped it."""

    began_ms: float
    steps: int
    exhausted: bool


class Node:
    """One node. runs: the author code that it has executed, oldest first."""

    def __init__(self, cluster: StepCluster, name: NodeId, names: list[NodeId], loader: Loader) -> None:
        self.name = name
        self.clock_ms = cluster.now_ms
        self.runs: list[Run] = []
        self._cluster = cluster
        self._inputs: list[Callable[[], object]] = []
        self._turn_ms = float("inf")
        patience_ms = ELECTION_MS + 1.0 if name == names[0] else 1_000 * ELECTION_MS  # the first node leads
        source, engine = random.Random(name), MemoryEngine()
        self.core = open_core(
            CoreDependencies(
                node=name,
                engine=engine,
                generation=1,
                first_nodes=names,
                shard_count=1,
                replication_factor=len(names),
                loader=loader,
                marker=self,
                on_failure=lambda failure: None,
                clock=lambda: self.clock_ms,
                entropy=source.randbytes,
                random=source,
                cache_bytes_max=1 << 26,
                raft=RaftConfig(election_timeout_ms_min=ELECTION_MS, election_timeout_ms_max=patience_ms),
                core=CoreConfig(HEARTBEAT_MS, ELECTION_MS),
            )
        )
        self.driver: CoreDriver = CoreDriver(
            self.core,
            engine,
            now_ms=lambda: self.clock_ms,
            wall_ms=lambda: WALL_EPOCH_MS + int(self.clock_ms),
            send=self._send,
            start_sync=lambda: self.driver.finish_sync(),
        )

    def take(self, action: Callable[[], object]) -> None:
        """Run `action` before the node's next turn."""
        self._inputs.append(action)
        self._wake(self._cluster.now_ms)

    def _send(self, receiver: NodeId, lane: Lane, frame: bytes) -> bool:
        peer = self._cluster.nodes[receiver]
        arrive = partial(peer.take, lambda: peer.core.network.on_frame(self.name, lane, frame, peer.clock_ms))
        self._cluster.at(self.clock_ms + LATENCY_MS, arrive)
        return True

    def _wake(self, at_ms: float) -> None:
        at_ms = max(at_ms, self.clock_ms + LATENCY_MS)
        if at_ms < self._turn_ms:
            self._turn_ms = at_ms
            self._cluster.at(at_ms, partial(self._turn, at_ms))

    def _turn(self, at_ms: float) -> None:
        if at_ms != self._turn_ms:
            return
        self._turn_ms, self.clock_ms, self._cluster.running = float("inf"), at_ms, self
        inputs, self._inputs = self._inputs, []
        for action in inputs:
            action()
        self.driver.turn()
        self._wake(self.clock_ms if self.driver.busy or self.core.calls_for_turn else self.core.deadline_ms)

    # -- RunningMarker -----------------------------------------------------------------------------------------------

    def note(self, shard: int, index: int, offset: int, command: LogCommand) -> None:
        """See RunningMarker."""

    def clear(self) -> None:
        """See RunningMarker."""

    def suspected_offset(self, shard: int, index: int) -> int | None:
        """Return None, because no node crashes."""
        return None


class StepCluster:
    """A cluster with one shard for documents. Use it inside `metered`.

    step_ms: the simulated duration of one step.
    on_run: called after each run of author code, which the event queue has not reached yet.
    """

    def __init__(self, size: int, loader: Loader, step_ms: float) -> None:
        self.now_ms = 0.0
        self.step_ms = step_ms
        self.on_run: Callable[[Node, Run], None] = lambda node, run: None
        self._events: list[tuple[float, int, Callable[[], object]]] = []
        self._order = itertools.count()
        names = [NodeId(f"n{number}") for number in range(1, size + 1)]
        self.nodes = {name: Node(self, name, names, loader) for name in names}
        self.running = self.nodes[names[0]]
        for node, peer in itertools.permutations(self.nodes.values(), 2):
            node.core.network.on_connected(peer.name, 0.0)
        for node in self.nodes.values():
            node.driver.turn()  # starts the election timers
            self.at(ELECTION_MS + 1.0, partial(node.take, lambda: None))
        self.now_ms = ELECTION_MS

    @contextmanager
    def metered(self) -> Iterator[None]:
        """Advance the clock of the running node whenever the meter has counted a run."""
        end = Meter.end

        def timed_end(meter: Meter) -> int:
            is_loading, exhausted, steps = meter.loads, meter.limit == "steps", end(meter)
            if steps and not is_loading:
                node = self.running
                node.runs.append(Run(node.clock_ms, steps, exhausted))
                node.clock_ms += steps * self.step_ms
                self.on_run(node, node.runs[-1])
            return steps

        with patch.object(Meter, "end", timed_end):
            yield

    def at(self, at_ms: float, action: Callable[[], object]) -> None:
        """Schedule an action."""
        heapq.heappush(self._events, (at_ms, next(self._order), action))

    def run_until(self, holds: Callable[[], bool], what: str, within_ms: float = 600_000.0) -> None:
        """Run events until a condition holds. Raises Violation if that takes too long."""
        ends_ms = self.now_ms + within_ms
        while not holds():
            at_ms, _, action = heapq.heappop(self._events)
            if at_ms > ends_ms:
                raise Violation("runaways", f"timed out waiting for {what}")
            self.now_ms = max(self.now_ms, at_ms)
            action()

    def run_for(self, duration_ms: float) -> None:
        """Let time pass."""
        ends_ms = self.now_ms + duration_ms
        self.at(ends_ms, lambda: None)
        self.run_until(lambda: self.now_ms >= ends_ms, "a pause")

    def leader(self, shard: int) -> Node | None:
        """Return the node that serves a shard."""
        return next((node for node in self.nodes.values() if node.core.replicas[shard].serves), None)  # type: ignore[index]
