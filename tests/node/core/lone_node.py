"""A real node core whose peers are played by the test, which also decides when each component runs.

In a simulated cluster, retries and periodic ticks repair most mistakes. Here, every message that the node sends is visible.
"""

from collections import defaultdict, deque
from itertools import count

import msgspec

from cluster.foundation.session.operations import Delta, Failure, Operation
from cluster.node.core.assembly import CoreDependencies, open_core
from cluster.node.core.config import CoreConfig
from cluster.node.core.peers import frames
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.liveness import Heartbeat, HeartbeatReply, digest_of
from cluster.shard.map.map import BOOTSTRAP_NODES_MAX
from cluster.shard.messages.ready import ForwardItem
from cluster.shard.model.code.deployments import Deployment, Space
from cluster.shard.storage.bundles import bundle_hash
from cluster.shard.storage.memory import MemoryEngine
from tests.node.core.tally import TallyLoader
from tests.node.core.world import Marker
from tests.seeds import chance

SPACE, ANN = "tally", "ann@test"


def refuse(reason, retryable=True, retry_after_ms=0, **details):
    """Return a leader's refusal."""
    return Failure(reason, f"refused with {reason}", retryable, "no", retry_after_ms, details)


def summarize(events):
    """Return the operation or watch of each event, and the reason if it is a failure."""
    return [(event.watch if isinstance(event, Delta) else event.id, event.failure and event.failure.reason) for event in events]


def count_entries(*components):
    """Return the total size of the collections that these objects hold, to detect state that is never released."""
    fields = [getattr(each, name) for each in components for name in getattr(each, "__slots__", None) or vars(each)]
    return sum(len(field) for field in fields if isinstance(field, dict | list | set | deque))


class LoneNode:
    """A node that is connected to its peers. Under the default name it has no replicas, and node n{k} leads shard k."""

    def __init__(self, name="n0", nodes=3, shards=2, engine=None, loader=None, **config):
        names = [f"n{number}" for number in range(1, nodes + 1)]
        self.now_ms = 1_000.0
        self.engine = engine or MemoryEngine()
        self.core = open_core(
            CoreDependencies(
                node=name,
                engine=self.engine,
                generation=1,
                first_nodes=names[:BOOTSTRAP_NODES_MAX],
                peers=[each for each in names if each != name],
                shard_count=shards,
                replication_factor=3,
                loader=loader or TallyLoader(),
                marker=Marker(),
                on_failure=[].append,
                clock=lambda: self.now_ms,
                entropy=bytes,
                random=chance(),
                cache_bytes_max=1 << 20,
                core=CoreConfig(**config),
            )
        )
        self.context, self.network, self.streams = self.core.context, self.core.network, self.core.clients.streams
        self._rounds = count(1)
        self._led = {f"n{shard}": ((shard, 1),) for shard in range(1, shards + 1)} if name == "n0" else {}
        self._events = defaultdict(list)

        for peer in self.core.peers:
            self.network.on_connected(peer, self.now_ms)
            self.hear(peer)
        self.engine.write(self.core.flush(self.now_ms).batch)

    def hear(self, peer, led=None, generation=1, **fields):
        """Receive a heartbeat. led: the shards and terms that the peer leads from now on."""
        listed = self._led[peer] = self._led.get(peer, ()) if led is None else tuple(led.items())
        self.receive(peer, Heartbeat(generation, peer.encode(), next(self._rounds), digest_of(listed), listed, **fields))

    def acknowledge(self, *peers, **fields):
        """Exchange a round of heartbeats and replies with these peers."""
        self.context.liveness.begin_round(list(peers), self.now_ms)
        for peer in peers:
            self.hear(peer)
            self.receive(peer, HeartbeatReply(1, peer.encode(), self.context.liveness.round, False, (), **fields))

    def receive(self, peer, message):
        """Receive a message on the liveness connection."""
        self.network.on_frame(peer, Lane.LIVENESS, frames.pack_liveness([message]), self.now_ms)

    def receive_items(self, peer, *items, lane=Lane.RAFT):
        for frame in (frames.pack_raft if lane is Lane.RAFT else frames.pack_bulk)(list(items)):
            self.network.on_frame(peer, lane, frame, self.now_ms)

    def take_sent(self, kind=object):
        """Discard the items that await sending, and return those of one type with their receivers."""
        turn = self.context.turn
        sent = [(peer, item) for lane in (turn.raft_now, turn.bulk) for peer, items in lane.items() for item in items]
        turn.raft_now, turn.bulk = {}, {}
        return [(peer, item) for peer, item in sent if isinstance(item, kind)]

    def take_forwarded(self):
        """Like `take_sent`, for operations."""
        return [(peer, operation) for peer, item in self.take_sent(ForwardItem) for operation in item.operations]

    def build(self, number, kind, shard=1, principal=ANN, **fields):
        """Return an operation on a document of this shard."""
        key = next(key for key in map(str, count()) if self.core.routing.shard_of(SPACE, key) == shard)
        operation = Operation(number, kind, SPACE, key, principal)
        for name, value in fields.items():
            setattr(operation, name, value)
        return operation

    def submit(self, stream, *operations):
        self.streams.submit(stream, list(operations), self.now_ms)

    def respond(self, peer, stream, *events):
        """Receive a leader's replies and deltas."""
        deltas = [event for event in events if isinstance(event, Delta)]
        self.streams.handle_responses(stream, peer, deltas, [event for event in events if event not in deltas], self.now_ms)

    def take_events(self, stream):
        """Return what a client has received since the last call."""
        self.run()
        return self._events.pop(stream, [])

    def run(self, *tasks, after_ms=0):
        """Let time pass, and then run these background tasks for as long as they say that they have work."""
        self.now_ms += after_ms
        for _ in range(100):
            if self.streams.answered_some or not tasks:
                for stream, events in self.streams.deliveries(self.now_ms):
                    self._events[stream] += events
            due = [task for task in tasks if task.busy or task.deadline_ms <= self.now_ms]
            if not due:
                return
            for task in due:
                task.tick(self.now_ms)
        raise AssertionError(f"{due} never run out of work")

    def find_task(self, kind):
        return next(task for task in self.core.tasks.all if isinstance(task, kind))

    def revise(self, **fields):
        """Adopt the next version of the cluster metadata."""
        current = self.core.metadata.current
        assert self.core.metadata_sync.take(msgspec.structs.replace(current, version=current.version + 1, **fields))

    def deploy(self, bundle, stored=True):
        """Learn of a deployment, and return the hash of its code."""
        code_hash = bundle_hash(bundle)
        if stored:
            self.core.code.install(bundle, [])
            self.engine.write(self.context.turn.take().batch)
        before = self.core.metadata.find_space(SPACE)
        deployment = Deployment(code_hash, 0, ANN, 0)
        self.revise(spaces=(before.with_deployment(deployment) if before else Space(SPACE, code_hash, 1, ANN, 0),))
        return code_hash
