"""A fault-free cluster of real node cores and gossip in virtual time, which counts the traffic between its nodes.

Unlike the simulator, it has no checkers and uses the default intervals of a real node. Traffic excludes packet headers,
handshakes, and the load reports that real nodes gossip.
"""

from __future__ import annotations

import base64
import heapq
import itertools
import math
import random
from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any, Final

import msgspec

from chaos.bench.measuring import RunFailed
from cluster.documents.deploy.loader import BundleLoader
from cluster.foundation.config import REPLICATION_FACTOR_DEFAULT, NodeConfig
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.gossip.config import GossipConfig
from cluster.gossip.core import Gossip
from cluster.gossip.effects import Datagram, DataPath, Event, StreamFailed, StreamReplied, StreamRequested, Tick
from cluster.gossip.messages import Address, Tags
from cluster.ids import SYSTEM_KEY, SYSTEM_SHARD, SYSTEM_SPACE, NodeId
from cluster.node.assembly.core import NOTICE_AFTER_MS
from cluster.node.core import node_metadata
from cluster.node.core.assembly import CoreDependencies, open_core
from cluster.node.core.config import CoreConfig
from cluster.node.core.peers.lanes import Lane
from cluster.node.membership.gossip import DATA_PATH_FRESH_MS, GossipLiveness
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MAX
from cluster.raft.config import RaftConfig
from cluster.shard.map.map import BOOTSTRAP_NODES_MAX
from cluster.shard.map.nodes import DIRECTORY_BYTES
from cluster.shard.model.entries import LogCommand
from cluster.shard.placement.rules import PlacementRules
from cluster.shard.storage.memory import MemoryEngine
from cluster.shard.system.program import OPERATOR
from cluster.simulate.driver import CoreDriver

DEFAULTS: Final = NodeConfig(node_id="n1", data_dir="data")
PORTS: Final = {"gossip_port": 7402, "peer_port": 7401, "client_port": 7400}
RULES: Final = PlacementRules(warm_up_ms=2_000.0, balance_after_ms=2_500.0, moves_in_max=8, moves_out_max=8)
"""Rebalancing starts sooner and runs faster than by default, because every virtual second costs CPU time."""
LATENCY_MS: Final = 0.2
TURN_MS: Final = 0.05
"""The delay between an input and the next turn."""
WAIT_MS_MAX: Final = 600_000.0
WALL_EPOCH_MS: Final = 1_750_000_000_000


class _NoMarker:
    """A `RunningMarker` for nodes that never crash."""

    def note(self, shard: int, index: int, offset: int, command: LogCommand) -> None:
        pass

    def clear(self) -> None:
        pass

    def suspected_offset(self, shard: int, index: int) -> int | None:
        return None


class VirtualNode:
    """A node core and its gossip, with a disk that syncs instantly."""

    def __init__(self, cluster: VirtualCluster, name: NodeId, engine: MemoryEngine) -> None:
        self._cluster = cluster
        self.name = name
        timeout_ms = DEFAULTS.election_timeout_ms
        self.core = open_core(
            CoreDependencies(
                node=name,
                engine=engine,
                generation=1,
                first_nodes=cluster.first if name in cluster.first else [],
                shard_count=cluster.shards,
                replication_factor=REPLICATION_FACTOR_DEFAULT,
                loader=BundleLoader(),
                marker=_NoMarker(),
                on_failure=lambda failure: None,  # the caller receives the error
                clock=lambda: cluster.now_ms,
                entropy=cluster.random.randbytes,
                random=cluster.random,
                cache_bytes_max=DEFAULTS.cache_bytes_max,
                raft=RaftConfig(
                    election_timeout_ms_min=timeout_ms, election_timeout_ms_max=2 * timeout_ms, notice_after_ms=NOTICE_AFTER_MS
                ),
                core=CoreConfig(DEFAULTS.heartbeat_interval_ms, timeout_ms, placement=RULES),
            )
        )
        self.driver = CoreDriver(
            self.core, engine, now_ms=lambda: cluster.now_ms, wall_ms=lambda: cluster.wall_ms, send=self._send
        )
        self._gossip = Gossip(
            cluster_id=bytes(16).hex(),
            node=name,
            boot_generation=1,
            address=Address(name, *PORTS.values()),
            tags=Tags("", ""),
            seeds=tuple((seed, PORTS["gossip_port"]) for seed in cluster.first if seed != name),
            config=GossipConfig(),
            source=cluster.random,
            now_ms=int(cluster.now_ms),
        )
        self.core.replica_set.placement.controller.gossip_liveness = GossipLiveness(self._gossip, lambda: cluster.now_ms)
        self._turn_ms = self._tick_ms = math.inf
        self._heard: set[NodeId] = set()
        """The peers that gossip considers reachable on the data path."""
        self._streams = itertools.count(1)
        self._askers: dict[int, tuple[VirtualNode, int]] = {}
        """The sender and request ID of each open gossip stream."""
        cluster.at(cluster.now_ms, partial(self._step_gossip, Tick()))

    def wake(self, at_ms: float = 0.0) -> None:
        """Schedule a turn, unless an earlier one is scheduled."""
        at_ms = max(at_ms, self._cluster.now_ms + TURN_MS)
        if at_ms < self._turn_ms:
            self._turn_ms = at_ms
            self._cluster.at(at_ms, self._turn)

    def _turn(self) -> None:
        if self._turn_ms == self._cluster.now_ms:
            self._turn_ms = math.inf
            self.driver.turn()
            self.wake(0.0 if self.driver.busy else self.core.deadline_ms)

    def _send(self, receiver: NodeId, lane: Lane, frame: bytes) -> bool:
        if receiver not in self.core.connected:
            return False
        self._cluster.send(self.name, frame, partial(self._cluster.nodes[receiver]._receive, self.name, lane, frame))
        return True

    def _receive(self, sender: NodeId, lane: Lane, frame: bytes) -> None:
        self.core.network.on_frame(sender, lane, frame, self._cluster.now_ms)
        if self.core.calls_for_turn:
            self.wake()

    # -- gossip ------------------------------------------------------------------------------------------------------

    def _step_gossip(self, event: Event) -> None:
        cluster = self._cluster
        effects = self._gossip.step(event, int(cluster.now_ms))
        for (host, _), data in effects.datagrams:
            datagram = Datagram((self.name, PORTS["gossip_port"]), data)
            cluster.send(self.name, data, partial(cluster.nodes[NodeId(host)]._step_gossip, datagram))
        for request in effects.requests:
            other = cluster.nodes[NodeId(request.target[0])]
            cluster.send(self.name, request.data, partial(other._serve, self, request.request, request.data))
        for reply in effects.replies:
            asker, number = self._askers.pop(reply.stream)
            answer = StreamReplied(number, reply.data) if reply.data else StreamFailed(number)
            cluster.send(self.name, reply.data, partial(asker._step_gossip, answer))
        if (due_ms := max(self._gossip.deadline_ms, cluster.now_ms + TURN_MS)) < self._tick_ms:
            self._tick_ms = due_ms
            cluster.at(due_ms, self._tick)

    def _serve(self, asker: VirtualNode, request: int, data: bytes) -> None:
        stream = next(self._streams)
        self._askers[stream] = asker, request
        self._step_gossip(StreamRequested(stream, data))

    def _tick(self) -> None:
        now_ms = self._cluster.now_ms
        if self._tick_ms == now_ms:
            self._tick_ms = math.inf
            self._step_gossip(Tick())
            heard = {peer for peer in self.core.peers if now_ms - self.core.liveness.alive_ms(peer) < DATA_PATH_FRESH_MS}
            for peer in sorted(heard ^ self._heard):
                self._step_gossip(DataPath(peer, 1, peer in heard))
            self._heard = heard


class VirtualCluster:
    """A running cluster of `size` nodes. As in a real cluster, those beyond the initial nodes join without replicas.

    messages, bytes: what each node has sent, counting frames and gossip packets.
    """

    def __init__(self, size: int, shards: int) -> None:
        self.shards = shards
        self.now_ms = 0.0
        self.random = random.Random(size)
        self.messages: Counter[NodeId] = Counter()
        self.bytes: Counter[NodeId] = Counter()
        self.first = [NodeId(f"n{number + 1}") for number in range(min(size, BOOTSTRAP_NODES_MAX))]
        self.nodes: dict[NodeId, VirtualNode] = {}
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._order = itertools.count()
        for name in self.first:
            self._start(name, MemoryEngine())
        cores = [node.core for node in self.nodes.values()]
        self.run_until(lambda: all(core.clients.routes.is_led(SYSTEM_SHARD) for core in cores), "a leader of shard 0")
        shard_map = base64.b64encode(cores[0].routing.map.encode()).decode()
        nodes = [_registration(name, b"") for name in self.first]
        self.operate(Kind.CREATE, "", {"shard_map": shard_map, "nodes": nodes, "protocol": PROTOCOL_VERSION_MAX})
        while len(self.nodes) < size:
            self.join()

    @property
    def wall_ms(self) -> int:
        return WALL_EPOCH_MS + int(self.now_ms)

    @property
    def system_leader(self) -> VirtualNode:
        """The node that leads shard 0. If there is none, time passes until one is elected."""

        def leaders() -> list[VirtualNode]:
            return [node for node in self.nodes.values() if node.core.liveness.leads(SYSTEM_SHARD)]

        self.run_until(leaders, "a leader of shard 0")
        return leaders()[0]

    def join(self) -> None:
        """Register and start another node."""
        name, store, engine = NodeId(f"n{len(self.nodes) + 1}"), self.random.randbytes(DIRECTORY_BYTES), MemoryEngine()
        self.operate(Kind.SEND, "node", _registration(name, store))
        node_metadata.begin_joined(engine, store, self.system_leader.core.metadata.encode())
        self._start(name, engine)

    def _start(self, name: NodeId, engine: MemoryEngine) -> None:
        node = VirtualNode(self, name, engine)
        for other in self.nodes.values():
            node.core.network.on_connected(other.name, self.now_ms)
            other.core.network.on_connected(name, self.now_ms)
            other.wake()
        self.nodes[name] = node
        node.wake()

    def operate(self, kind: Kind, channel: str, payload: dict[str, Any]) -> None:
        """Run an operator's command on the system document."""
        encoded = msgspec.json.encode(payload)
        self.call(self.system_leader, Operation(1, kind, SYSTEM_SPACE, SYSTEM_KEY, str(OPERATOR), channel, encoded))

    def call(self, gateway: VirtualNode, operation: Operation) -> None:
        """Submit an operation at a node until it succeeds. Raises RunFailed."""

        def attempt() -> bool:
            events: list[Reply | Delta] = []
            stream = gateway.driver.open_stream(events.extend)
            gateway.driver.submit(stream, [msgspec.structs.replace(operation)], [])
            gateway.wake()
            self.run_until(lambda: events, "a response")
            gateway.driver.close_stream(stream)
            failure = events[0].failure
            if failure is not None and not failure.retryable:
                raise RunFailed(f"an operation on {operation.space}/{operation.key} failed: {failure.message}")
            return failure is None

        self.run_until(attempt, "an operation to succeed", every_ms=20.0)

    def send(self, sender: NodeId, data: bytes, arrive: Callable[[], None]) -> None:
        """Count a message, and schedule its arrival."""
        self.messages[sender] += 1
        self.bytes[sender] += len(data)
        self.at(self.now_ms + LATENCY_MS, arrive)

    def at(self, at_ms: float, action: Callable[[], None]) -> None:
        """Schedule an action."""
        heapq.heappush(self._events, (at_ms, next(self._order), action))

    def run(self, duration_ms: float) -> None:
        """Let time pass."""
        ends_ms = self.now_ms + duration_ms
        while self._events[0][0] <= ends_ms:
            self.now_ms, _, action = heapq.heappop(self._events)
            action()
        self.now_ms = ends_ms

    def run_until(self, holds: Callable[[], object], what: str, every_ms: float = 1.0) -> None:
        """Let time pass until `holds` returns a true value. Raises RunFailed after WAIT_MS_MAX."""
        ends_ms = self.now_ms + WAIT_MS_MAX
        while not holds():
            if self.now_ms > ends_ms:
                raise RunFailed(f"{len(self.nodes)} simulated nodes timed out waiting for {what}")
            self.run(every_ms)


def _registration(name: NodeId, store: bytes) -> dict[str, Any]:
    return {"do": "register", "node": name, "directory": store.hex(), "host": name, **PORTS}
