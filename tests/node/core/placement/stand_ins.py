"""Stand-ins for a node core and its replicas, which put the placement components into any state without running Raft."""

from __future__ import annotations

import itertools
from dataclasses import replace
from types import SimpleNamespace

import msgspec

from cluster.node.core.clients.call_counter import CallCounter
from cluster.node.core.placement.agent import PlacementAgent
from cluster.node.core.placement.confchange import ConfigurationChanges
from cluster.raft.messages import Configuration
from cluster.shard.map.map import bootstrap
from cluster.shard.map.nodes import MembershipState, RegisteredNode
from cluster.shard.members import Members
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.placement.rules import PlacementRules

NAMES = "abcde"
LAST_INDEX = 5_000
RULES = replace(PlacementRules(), warm_up_ms=0.0, balance_after_ms=1e9)


class Replica:
    """A leader that records the Raft events that it is given. The replica on node a has ID 1, that on b has ID 2, and so on."""

    def __init__(self, shard, voters="abc", learners="", node="a"):
        self.id, self.node, self.replica = shard, node, NAMES.index(node) + 1
        self.leads, self.serves, self.leader_node = True, True, node
        self.applied, self.commands_run = LAST_INDEX, 0
        self.raft = SimpleNamespace(term=1, last_index=LAST_INDEX, transferring_to=None)
        indexer = SimpleNamespace(has_indexes=False, is_build_long=False, building=(), count_round=lambda: None)
        self.cache = SimpleNamespace(generation=1, indexer=indexer)
        self.stored = SimpleNamespace(leaving=None, expects_history=False)
        self.health = SimpleNamespace(damaged=False, no_room=False)
        self.services = SimpleNamespace(metadata=ClusterMetadata())
        self.events, self.refusal, self.error = [], None, None
        self.configure(voters, learners, index=7)

    def configure(self, voters, learners="", outgoing="", *, index):
        """Commit a configuration whose members have all caught up."""
        ids = [tuple(NAMES.index(name) + 1 for name in names) for names in (voters, learners, outgoing)]
        places = tuple((number, name) for number, name in enumerate(NAMES, 1) if name in voters + learners + outgoing)
        self.raft.configuration = self.raft.committed_configuration = Configuration(*ids, places=places)
        self.raft.configured_index = self.raft.committed_configured_index = index
        self.raft.progress = {number: LAST_INDEX for number, _ in places}
        self.members = Members(self.raft.configuration)

    def lag(self, node, entries):
        self.raft.progress[NAMES.index(node) + 1] = LAST_INDEX - entries

    def follow(self, leader):
        self.leads, self.serves, self.leader_node = False, False, leader

    def handle(self, event, now_ms, turn):
        if self.error is not None:
            raise self.error
        self.events.append(event)
        return SimpleNamespace(refusal=self.refusal)


class Node:
    """The context of one of five nodes, with real placement components. It records what they send and propose."""

    def __init__(self, name="a", rules=RULES, shards=2):
        self.node, self.peers, self.replicas = name, [other for other in NAMES if other != name], {}
        self.connected, self.unheard, self.controller = set(self.peers), set(), "e"
        self.sent, self.proposed, self.halted, self.changed, self.streams = [], [], [], [], 0
        self.slice_expired = False
        self.routers, self.round_trips_ms, self._beats, self.calls = set(), {}, itertools.count(2), CallCounter()
        self.routing = SimpleNamespace(map=bootstrap(list("abc"), shards, 3), hint_for=lambda shard: "b")
        registry = tuple(RegisteredNode(each, MembershipState.ACTIVE, b"directory", each, 1, 2, 3) for each in NAMES)
        self.metadata = SimpleNamespace(current=ClusterMetadata(1, nodes=registry))
        self.liveness = SimpleNamespace(
            acknowledges=lambda node: node in self.peers and node not in self.unheard,
            acked_sent_ms=lambda *_: 0.0,
            round_trip_ms=lambda node: self.round_trips_ms.get(node, 0.0),
            alive_ms=lambda node: 1.0 if node in self.unheard else next(self._beats),
        )
        self.clocks = SimpleNamespace(off=False, read_ms=lambda now_ms: 1_000_000 + int(now_ms), worse=lambda replica: ())
        self.turn = SimpleNamespace(send_now=lambda *sent: self.sent.append(sent), batch=SimpleNamespace(operations=[]))
        self.schedule = SimpleNamespace(ready={})
        self.changes = ConfigurationChanges(self)
        self.agent = PlacementAgent(self, self.changes, self, lambda shard: self.controller, self.calls, rules)

    def slice(self):
        return lambda: self.slice_expired

    def contain(self, replica, error):
        self.halted.append((replica.id, error))

    def replica_changed(self, replica, now_ms):
        self.changed.append(replica.id)

    def open(self, deliver):
        self.streams += 1
        return self.streams

    def submit(self, stream, operations, now_ms):
        self.proposed += operations

    def lead(self, shard, voters="abc", learners=""):
        """Become the leader of a shard, and return its replica."""
        self.replicas[shard] = Replica(shard, voters, learners, self.node)
        self.agent.leader_changed(shard)
        return self.replicas[shard]

    def decide(self, **fields):
        """Commit a change of the cluster metadata."""
        current = self.metadata.current
        self.metadata.current = msgspec.structs.replace(current, version=current.version + 1, **fields)

    def register(self, name, **fields):
        """Change a node's entry in the registry."""
        registry = self.metadata.current.nodes
        self.decide(nodes=tuple(msgspec.structs.replace(each, **fields) if each.node == name else each for each in registry))

    def take_sent(self):
        sent, self.sent = self.sent, []
        return sent
