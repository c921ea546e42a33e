"""A simulated cluster of real node cores in one thread.

It has virtual time, a network that can be partitioned, and in-memory engines that lose unsynced writes in a crash.
`cluster.simulate.driver` runs the turns.
"""

from __future__ import annotations

import base64
import heapq
import math
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import msgspec

from cluster.documents.runtime import Loader
from cluster.errors import ApplyHalted
from cluster.foundation.session.operations import Delta, Failure, Kind, Operation, Reply
from cluster.ids import SYSTEM_KEY, SYSTEM_SHARD, SYSTEM_SPACE, NodeId, ShardId
from cluster.node.core import node_metadata
from cluster.node.core.assembly import CoreDependencies, open_core
from cluster.node.core.config import CoreConfig
from cluster.node.core.peers import frames
from cluster.node.core.peers.lanes import Lane
from cluster.node.membership.required_version import initial_requirement
from cluster.raft.config import RaftConfig
from cluster.shard.compaction import CompactionConfig
from cluster.shard.map import nodes as registry
from cluster.shard.model.entries import COMMANDS_MAX, LogCommand
from cluster.shard.model.failures import HandlerFailure
from cluster.shard.reads.viewers import DEFAULT_GROUP_LIMITS, WatchGroupLimits
from cluster.shard.storage.memory import MemoryEngine
from cluster.shard.system.program import OPERATOR
from cluster.simulate.driver import CoreDriver
from tests.node.core.tally import BUNDLE, TallyLoader

STEP_MS = 1.0
SHORT_LOGS = CompactionConfig(every_entries=12, kept_entries=4, lagging_entries=8)
"""Logs are cut all the time, so a replica that was away needs a snapshot."""


def failure_of(answer: Reply | Delta) -> Failure:
    """Why an operation was refused, or a watch has ended. It must have been."""
    assert answer.failure is not None, answer
    return answer.failure


class Marker:
    """A fake marker of the running command, which suspects a command only if a test requests it.

    ran: the location of every command that was executed.
    """

    def __init__(self) -> None:
        self.suspects: dict[tuple[int, int], int] = {}
        self.ran: list[tuple[int, int, int]] = []
        self.active = False
        self.halts = False
        """Whether every command of a document halts its replica."""

    def note(self, shard: int, index: int, offset: int, command: LogCommand) -> None:
        if self.halts and shard != SYSTEM_SHARD:
            raise ApplyHalted("a fault that is not an answer")
        self.ran.append((shard, index, offset))
        self.active = True

    def clear(self) -> None:
        self.active = False

    def suspected_offset(self, shard: int, index: int) -> int | None:
        return self.suspects.get((shard, index))


@dataclass
class Client:
    """A client stream to one node, which records everything that it receives, in order."""

    world: World
    node: SimulatedNode
    number: int = 0
    replies: dict[int, list[Reply]] = field(default_factory=dict)
    deltas: list[Delta] = field(default_factory=list)
    order: list[Reply | Delta] = field(default_factory=list)
    next_id: int = 1

    def take(self, events: list[Reply | Delta]) -> None:
        for event in events:
            self.order.append(event)
            if isinstance(event, Reply):
                self.replies.setdefault(event.id, []).append(event)
            else:
                self.deltas.append(event)

    def submit(self, kind: Kind, key: str, channel: str = "", payload: object = None, **more: object) -> int:
        """Send one operation. Returns its id."""
        operation = self.operation(kind, key, channel, payload, **more)
        self.node.core.submit(self.number, [operation], self.world.now_ms)
        return operation.id

    def submit_all(self, *operations: Operation) -> None:
        """Send operations together, so that they can share an entry."""
        self.node.core.submit(self.number, list(operations), self.world.now_ms)

    def operation(self, kind: Kind, key: str, channel: str = "", payload: object = None, **more: object) -> Operation:
        number, self.next_id = self.next_id, self.next_id + 1
        body = payload if isinstance(payload, bytes) else msgspec.json.encode(payload if payload is not None else {})
        space = str(more.pop("space", "tally"))
        principal = str(more.pop("principal", "alice@acme"))
        return Operation(number, kind, space, key, principal, channel, body, **more)  # type: ignore[arg-type]

    def reply_to(self, number: int) -> Reply:
        """Wait for the first reply to an operation."""
        self.world.run_until(lambda: number in self.replies)
        return self.replies[number][0]

    def call(self, kind: Kind, key: str, channel: str = "", payload: object = None, **more: object) -> Reply:
        """Send one operation and wait for its reply."""
        return self.reply_to(self.submit(kind, key, channel, payload, **more))

    def insist(self, kind: Kind, key: str, channel: str = "", payload: object = None, **more: object) -> Reply:
        """Like `call`, but repeat the operation while the refusal is retryable."""
        for _ in range(400):
            reply = self.call(kind, key, channel, payload, **more)
            if reply.failure is None or not reply.failure.retryable:
                return reply
            self.world.run(20)
        raise AssertionError(f"still refused: {reply.failure}")

    def result(self, kind: Kind, key: str, channel: str = "", payload: object = None, **more: object) -> Any:
        """Insist on an operation that must succeed. Returns what it answers."""
        reply = self.insist(kind, key, channel, payload, **more)
        assert reply.failure is None, reply.failure
        return msgspec.json.decode(reply.payload) if reply.payload else None

    def create(self, *keys: str) -> None:
        """Create tallies."""
        for key in keys:
            self.result(Kind.CREATE, key)

    def decide(self, channel: str, /, **request: object) -> Reply:
        """Insist on an operator's command to the system document."""
        return self.insist(Kind.SEND, SYSTEM_KEY, channel, request, space=SYSTEM_SPACE, principal=str(OPERATOR))

    def deploy(self, space: str, bundle: bytes, **more: object) -> None:
        """Give a space this code, and wait until every running node knows it."""
        reply = self.decide("deploy", space=space, bundle=base64.b64encode(bundle).decode(), **more)
        assert reply.failure is None, reply.failure
        caches = [node.core.metadata for node in self.world.nodes.values() if node.up]
        version = max(cache.current.version for cache in caches)
        self.world.run_until(lambda: all(cache.current.version >= version for cache in caches))


class SimulatedNode:
    """A simulated node. Its storage engine survives a crash, but its node core does not."""

    def __init__(self, world: World, name: NodeId) -> None:
        self.world = world
        self.name = name
        self.engine = MemoryEngine()
        self.generation = 0
        self.power_lost_before = 0
        self.up = False
        self.syncs = True
        """False while the disk hangs and no sync returns."""
        self.synced_at_ms = 0.0
        """When the sync in progress returns, unless the disk hangs."""
        self.paused_until_ms = 0.0
        self.clock_ahead_ms = 0
        """How far this node's wall clock is ahead of the true time."""
        self.halts = False
        """Whether the tally's channel `halt` fails on this node."""
        self.inbox: list[tuple[float, int, NodeId, Lane, bytes]] = []
        self.clients: dict[int, Client] = {}
        self.marker = Marker()
        self.failures: list[HandlerFailure] = []

    def boot(self) -> None:
        world = self.world
        self.generation += 1
        self.core = open_core(
            CoreDependencies(
                node=self.name,
                engine=self.engine,
                generation=self.generation,
                power_lost_before=self.power_lost_before,
                first_nodes=world.first if self.name in world.first else [],
                shard_count=world.shards,
                replication_factor=world.replication_factor,
                loader=world.loader(self),
                marker=self.marker,
                on_failure=self.failures.append,
                clock=self.clock_ms,
                entropy=world.random.randbytes,
                random=world.random,
                cache_bytes_max=world.cache_bytes_max,
                checkpoints=world.checkpoints,
                raft=world.raft,
                core=world.core,
                compaction=world.compaction,
                commands_max=world.commands_max,
                watch_group_limits=world.watch_group_limits,
                cluster_id=world.cluster_id,
            )
        )
        self.driver = CoreDriver(
            self.core,
            self.engine,
            now_ms=lambda: world.now_ms,
            wall_ms=lambda: world.wall_ms + self.clock_ahead_ms,
            send=lambda receiver, lane, frame: world.send(self.name, receiver, lane, frame),
            start_sync=self.start_sync,
        )
        self.up = True
        for other in world.nodes.values():
            if other.up and other is not self:
                self.core.network.on_connected(other.name, world.now_ms)
                other.core.network.on_connected(self.name, world.now_ms)

    def clock_ms(self) -> float:
        """The clock that ends time slices. It stands still during a turn."""
        return self.world.now_ms

    def crash(self, *, lose_unsynced: bool = True, keep_batches: int = 0, refused: bool = True) -> None:
        """End the process. The first `keep_batches` unsynced batches survive."""
        self.up = False
        self.inbox.clear()
        self.clients.clear()
        if lose_unsynced:
            self.power_lost_before = self.generation + 1
        self.engine = self.engine.crash(keep_batches if lose_unsynced else self.unsynced_batches)
        for other in self.world.nodes.values():
            if other.up:
                other.core.network.on_disconnected(self.name, refused, self.world.now_ms)

    def receive(self, sender: NodeId, lane: Lane, *items: Any) -> None:
        """Take these items at once, as if a peer had sent them."""
        for frame in (frames.pack_bulk if lane is Lane.BULK else frames.pack_raft)(list(items)):
            self.core.network.on_frame(sender, lane, frame, self.world.now_ms)

    def ignore(self, kind: type, which: Callable[[Any], bool] = lambda item: True) -> None:
        """Drop these items from peers until the next restart."""
        rows = self.core.network.inbox.rows
        row = rows[kind]
        rows[kind] = row._replace(handle=lambda peer, item, now: which(item) or row.handle(peer, item, now))

    def skip_slow_start(self, *channels: str) -> None:
        """Let any number of these messages to tallies be in flight, as after many cheap ones."""
        for channel in channels:
            cost = self.core.context.scheduler.cost_of(("tally", Kind.SEND.value, channel))
            cost.window, cost.waiting[ShardId(-1)] = 1_000, None  # a waiting shard keeps the window open during pauses

    @property
    def unsynced_batches(self) -> int:
        return self.engine.unsynced_batches

    def due_ms(self) -> float:
        """When this node takes its next turn without new input. The loop of a real node decides in the same way."""
        core = self.core
        if core.calls_for_turn or (core.needs_sync and self.driver.syncing is None):
            return self.paused_until_ms
        due_ms = core.deadline_ms
        if self.inbox:
            due_ms = min(due_ms, self.inbox[0][0])
        if self.driver.syncing is not None and self.syncs:
            due_ms = min(due_ms, self.synced_at_ms)
        return max(due_ms, self.paused_until_ms)

    @property
    def has_mail(self) -> bool:
        return bool(self.inbox and self.inbox[0][0] <= self.world.now_ms)

    def turn(self) -> None:
        core, now_ms = self.core, self.world.now_ms
        if now_ms < self.paused_until_ms:
            return
        while self.inbox and self.inbox[0][0] <= now_ms:
            _, _, sender, lane, frame = heapq.heappop(self.inbox)
            core.network.on_frame(sender, lane, frame, now_ms)
        if self.driver.syncing is not None and self.syncs and self.synced_at_ms <= now_ms:
            self.driver.finish_sync()
        self.driver.turn()
        core.tasks.check()
        core.leader_changes.clear()  # a real node's log takes them

    def start_sync(self) -> None:
        takes_ms = self.world.sync_ms()
        self.synced_at_ms = self.world.now_ms + takes_ms
        if self.syncs and not takes_ms:
            self.driver.finish_sync()


class World:
    """A simulated cluster: its nodes, its virtual time and its network."""

    def __init__(
        self,
        nodes: int = 3,
        shards: int = 2,
        seed: int = 1,
        cache_bytes_max: int = 1 << 24,
        checkpoints: bool = True,
        compaction: CompactionConfig | None = None,
        loader: Callable[[SimulatedNode], Loader] | None = None,
        raft: RaftConfig | None = None,
        core: CoreConfig | None = None,
        replication_factor: int = 3,
        registry: bool = False,
        watch_group_limits: WatchGroupLimits = DEFAULT_GROUP_LIMITS,
        cluster_id: bytes = b"",
        commands_max: int = COMMANDS_MAX,
    ) -> None:
        self.commands_max = commands_max
        self.cluster_id = cluster_id
        self.watch_group_limits = watch_group_limits
        self.registry = registry or (core is not None and core.placement is not None)
        self.raft = raft or RaftConfig(invariants_checked=True)
        self.core = core or CoreConfig()
        self.loader = loader or (lambda node: TallyLoader(lambda: node.halts))
        self.sync_ms: Callable[[], float] = lambda: 0.0
        self.delay_ms: Callable[[NodeId, NodeId, Lane], float] = lambda sender, receiver, lane: 0.0
        self.duplicated = 0.0
        self.refusing: set[tuple[NodeId, NodeId]] = set()
        """Links on which the sender's transport refuses frames."""
        self.broken: set[tuple[NodeId, NodeId]] = set()
        """Links that have lost a frame since they were last mended."""
        self.zones: dict[str, str] = {}
        self._arrivals: dict[tuple[NodeId, NodeId, Lane], float] = {}
        self._sent = 0
        self.compaction = compaction or CompactionConfig()
        self.random = random.Random(seed)
        self.now_ms = 1_000.0
        self.shards = shards
        self.replication_factor = replication_factor
        self.cache_bytes_max = cache_bytes_max
        self.checkpoints = checkpoints
        self.names = [NodeId(f"n{number}") for number in range(1, nodes + 1)]
        self.first = list(self.names)
        self.cut: set[tuple[NodeId, NodeId]] = set()
        self.loss = 0.0
        self.nodes = {name: self.new_node(name) for name in self.names}
        for node in self.nodes.values():
            node.boot()

    def new_node(self, name: NodeId) -> SimulatedNode:
        """Create a node, without starting it."""
        return SimulatedNode(self, name)

    def listed(self, name: NodeId) -> dict[str, object]:
        """A node's entry for the system document."""
        ports = {"peer_port": 7401, "gossip_port": 7402, "client_port": 7400}
        zone = self.zones.get(name, "")
        return {"do": "register", "node": name, "directory": "", "host": name, "zone": zone, **ports}

    def join(self, name: str, client: Client) -> SimulatedNode:
        """Add a node with an empty directory: it is registered, and starts with what the client's node knows then."""
        number = NodeId(name)
        node = self.new_node(number)
        store = self.random.randbytes(16)
        fields = {**self.listed(number), "directory": store.hex()}
        assert client.decide("node", **fields).failure is None
        self.run_until(lambda: registry.find(client.node.core.metadata.current.nodes, name) is not None)
        node_metadata.begin_joined(node.engine, store, client.node.core.metadata.encode())
        self.names.append(number)
        self.nodes[number] = node
        node.boot()
        return node

    @property
    def wall_ms(self) -> int:
        return 1_700_000_000_000 + int(self.now_ms)

    def send(self, sender: NodeId, receiver: NodeId, lane: Lane, frame: bytes) -> bool:
        """Send a frame. Only frames of the same lane keep their order. Returns False if the sender's transport refuses it."""
        if (sender, receiver) in self.refusing:
            return False
        node = self.nodes[receiver]
        if node.up and (sender, receiver) not in self.cut and self.random.random() >= self.loss:
            link = (sender, receiver, lane)
            at_ms = self.now_ms + self.delay_ms(*link)
            for _ in range(2 if self.duplicated and self.random.random() < self.duplicated else 1):
                at_ms = self._arrivals[link] = max(at_ms, self._arrivals.get(link, 0.0))
                self._sent += 1
                heapq.heappush(node.inbox, (at_ms, self._sent, sender, lane, frame))
        else:
            self.broken.add((sender, receiver))
        return True

    def mend(self) -> None:
        """Reconnect links that have lost frames. A real transport loses no frame while its connection lasts."""
        for sender, receiver in sorted(self.broken):
            if self.nodes[sender].up and self.nodes[receiver].up and (sender, receiver) not in self.cut:
                self.broken.discard((sender, receiver))
                self.nodes[sender].core.network.on_disconnected(receiver, False, self.now_ms)
                self.nodes[sender].core.network.on_connected(receiver, self.now_ms)

    def cut_off(self, name: str, *others: str) -> None:
        """Nothing gets through between a node and these others, or all others. Their connections stand."""
        for other in others or self.names:
            self.cut |= {(NodeId(name), NodeId(other)), (NodeId(other), NodeId(name))}

    def reconnect(self) -> None:
        """End all cuts."""
        self.cut = set()
        self.mend()

    def boot_all(self) -> None:
        """Start the nodes that are down."""
        for node in self.nodes.values():
            if not node.up:
                node.boot()

    def restart_all(self, *, lose_unsynced: bool = True) -> None:
        """All nodes crash, and then all start again."""
        for node in self.nodes.values():
            node.crash(lose_unsynced=lose_unsynced)
        self.boot_all()

    def go_on_without(self, node: SimulatedNode) -> Client:
        """The node crashes, and the others elect leaders. Returns a client at one of them."""
        node.crash()
        self.run_until(lambda: self.settled_without(node))
        return self.client(next(name for name, other in self.nodes.items() if other.up))

    def set_clocks(self, ahead_ms: int) -> None:
        """Set all wall clocks, and let the nodes notice."""
        for node in self.nodes.values():
            node.clock_ahead_ms = ahead_ms
        self.run(400)

    def run(self, duration_ms: float, without: SimulatedNode | None = None) -> None:
        """Let time pass. `without`: a node that takes no turns meanwhile."""
        ends_ms = self.now_ms + duration_ms
        while self.now_ms < ends_ms:
            self._pass(ends_ms, without)

    def run_until(self, holds, within_ms: float = 30_000.0) -> None:  # type: ignore[no-untyped-def]
        ends_ms = self.now_ms + within_ms
        while not holds():
            assert self.now_ms < ends_ms, "nothing came of it in time"
            self._pass(ends_ms)

    def _pass(self, ends_ms: float, without: SimulatedNode | None = None) -> None:
        """Move time to the next step at which a node has work, and let these nodes take their turns."""
        due = {node: node.due_ms() for node in self.nodes.values() if node.up and node is not without}
        ahead_ms = min([ends_ms, *due.values()]) - self.now_ms
        self.now_ms += STEP_MS * max(1, math.ceil(ahead_ms / STEP_MS))
        for node, due_ms in due.items():
            if node.up and (due_ms <= self.now_ms or node.has_mail):
                node.turn()

    def client(self, name: str = "n1") -> Client:
        node = self.nodes[NodeId(name)]
        client = Client(self, node)
        client.number = node.driver.open_stream(client.take)
        node.clients[client.number] = client
        return client

    def settled(self) -> bool:
        """Whether every shard has one leader that serves."""
        return self.settled_without()

    def settled_without(self, *away: SimulatedNode) -> bool:
        for shard in range(self.shards + 1):
            leaders = [
                node
                for node in self.nodes.values()
                if node.up
                and node not in away
                and ShardId(shard) in node.core.replicas
                and node.core.replicas[ShardId(shard)].serves
            ]
            if len(leaders) != 1:
                return False
        return True

    def start(self, *keys: str, protocol: int = 0) -> Client:
        """Elect leaders, create the system document, deploy the tally and create these. Returns a client at n1."""
        client = self.bootstrap(protocol)
        client.deploy("tally", BUNDLE)
        client.create(*keys)
        return client

    def bootstrap(self, protocol: int = 0) -> Client:
        """Elect leaders, and create the system document. Returns a client at n1.

        protocol: the peer version that the cluster requires, if not that of a new cluster.
        """
        self.run_until(self.settled)
        client = self.client("n1")
        payload: dict[str, object] = {
            "shard_map": base64.b64encode(self.nodes[NodeId("n1")].core.routing.map.encode()).decode(),
            "nodes": [self.listed(name) for name in self.first] if self.registry else [],
            "replication_factor": self.replication_factor,
            **({"protocol": protocol} if protocol else initial_requirement(())),
        }
        system = {"space": SYSTEM_SPACE, "principal": str(OPERATOR)}
        assert client.insist(Kind.CREATE, SYSTEM_KEY, "", payload, **system).failure is None
        return client

    def tell_system(self, channel: str, payload: dict[str, object]) -> None:
        """Send an operator's command to the system document until it succeeds."""
        self.tell_system_at(next(node.name for node in self.nodes.values() if node.up), channel, payload)

    def tell_system_at(self, name: str, channel: str, payload: dict[str, object]) -> None:
        """Like `tell_system`, at the node with this name."""
        assert self.client(name).decide(channel, **payload).failure is None

    def shard_of(self, key: str, space: str = "tally") -> ShardId:
        """The shard of space/key, as the first node knows."""
        return next(iter(self.nodes.values())).core.routing.shard_of(space, key)

    def leader(self, key: str, space: str = "tally") -> SimulatedNode:
        """The leader of the shard of space/key."""
        return self.leader_of(self.shard_of(key, space))

    def others(self, *but: SimulatedNode) -> list[SimulatedNode]:
        """All nodes but these."""
        return [node for node in self.nodes.values() if node not in but]

    def leader_of(self, shard: ShardId) -> SimulatedNode:
        """The leader of a shard."""
        return next(node for node in self.holders(shard) if node.core.replicas[shard].leads)

    def holders(self, shard: ShardId) -> list[SimulatedNode]:
        """The running nodes that hold a replica of a shard."""
        return [node for node in self.nodes.values() if node.up and shard in node.core.replicas]

    def records(self, key: str, space: str = "tally") -> list[bytes]:
        """The record of space/key on every running node that holds its shard."""
        shard = self.shard_of(key, space)
        return [node.core.replicas[shard].cache.get(space, key).record() for node in self.holders(shard)]


def tallies(*keys: str, **options: Any) -> tuple[World, Client]:
    """A world that has started, with these tallies, and a client at n1."""
    world = World(**options)
    return world, world.start(*keys)
