"""A simulated cluster whose nodes abort while they apply an entry."""

import math
from collections import Counter

from cluster.documents.meter import METER
from cluster.documents.runaways import Runaway
from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId, ShardId
from tests.node.core.tally import TallyLoader, session_id
from tests.node.core.world import tallies

SHARD = ShardId(1)
A = DocumentId("tally", "a")


class Cluster:
    """Three nodes with the documents a and b. needs: the patience that the channel `halt` needs on each node."""

    def __init__(self, **options):
        self.needs, self.runs, self.sessions = {}, Counter(), 0
        self._needs_of = {}
        self.world, _ = tallies("a", "b", shards=1, loader=lambda node: TallyLoader(lambda: self._spin(node)), **options)
        self.world.run(500)
        self.leader = self.world.leader("a")
        self.leader.skip_slow_start("add", "halt")
        self.followers = self.world.others(self.leader)

    def _spin(self, node):
        self.runs[node.name] += 1
        needs = self._needs_of.setdefault(node.marker.ran[-1], self.needs)  # a replay needs what the first run needed
        if 0 < METER.patience < needs.get(node.name, math.inf):
            raise Runaway("time", "tally.py:7", "while True:")
        return False

    def client(self):
        self.world.run_until(lambda: any(replica_of(node).request_tracker.led_term for node in self.world.holders(SHARD)))
        return self.world.client(self.world.leader("a").name)

    def new_session(self):
        self.sessions += 1
        return {"session": session_id(self.sessions, self.world.wall_ms), "sequence": 1}

    def run_away(self):
        """Send the command until it has an answer."""
        return self.client().insist(Kind.SEND, "a", "halt", **self.new_session())

    def park(self):
        """Send the command, and return its session as soon as the leader has parked the document."""
        session = self.new_session()
        self.world.client(self.leader.name).submit(Kind.SEND, "a", "halt", **session)
        self.world.run_until(lambda: self.runs[self.leader.name])
        return session

    def add(self, key, amount):
        return self.client().insist(Kind.SEND, key, "add", {"amount": amount}, **self.new_session())

    def settle(self):
        def is_settled():
            replicas = [replica_of(node) for node in self.world.holders(SHARD)]
            is_well = not any(each.health.cause or each.cache.unready.parked or each.incomplete for each in replicas)
            return is_well and len({each.applied for each in replicas}) == 1

        self.world.run_until(is_settled)
        assert all(len(set(self.world.records(key))) == 1 for key in "ab")
        return self.client().result(Kind.READ, "a")["numbers"]


def replica_of(node):
    return node.core.replicas[SHARD]
