"""Tests a rolling update in which every node loses its indexes, and only readiness says when to restart the next one."""

from __future__ import annotations

from dataclasses import replace

import pytest

from chaos.bench.search.seeding import SOURCE, SPACE
from cluster.foundation.session.operations import Kind
from cluster.node.core.config import CoreConfig
from cluster.node.core.readiness import Readiness, Status, logged_by
from cluster.node.leader_transfer import shards_led, start_transfers
from cluster.shard.indexes.indexer import Indexer
from cluster.shard.indexes.validity import drop_indexes
from tests.node.core.alarm_cluster import authored
from tests.node.core.placement.movers import RULES, settled

pytestmark = pytest.mark.slow

SHARDS = (1, 2, 3)
KEYS = "abcdefghijkl"
BUILD_MS = 7_000
"""Longer than the placement controller insists on a transfer."""
STEP_MS = 250


class Update:
    """A cluster whose placement controller returns leadership to a restarted node at once."""

    def __init__(self, monkeypatch):
        rules = replace(RULES, balance_after_ms=0.0)
        self.world, client = authored(SPACE, SOURCE.read_text(), shards=len(SHARDS), core=CoreConfig(placement=rules))
        for key in KEYS:
            client.result(Kind.CREATE, key, payload={"title": key, "text": "one", "members": []}, space=SPACE)
        assert {self.world.shard_of(key, SPACE) for key in KEYS} == set(SHARDS)
        self.world.run_until(lambda: settled(self.world))
        self.built_ms = 0.0
        fill = Indexer._fill

        def fill_slowly(indexer, *arguments):
            return b"" if self.world.now_ms < self.built_ms else fill(indexer, *arguments)

        monkeypatch.setattr(Indexer, "_fill", fill_slowly)

    def terms(self):
        return [self.world.leader_of(shard).core.replicas[shard].raft.term for shard in SHARDS]

    def stop(self, node):
        while shards_led(node.core):
            assert start_transfers(node.core, frozenset(), self.world.now_ms, is_urgent=True)
            self.world.run(5)
        for replica in node.core.replicas.values():
            replica.save_all(node.core._turn)
        self.world.run(STEP_MS)
        node.crash(lose_unsynced=False)

    def start(self, node):
        """Start a node without its indexes, and check a query and the terms at every step until it is ready."""
        world, before = self.world, self.terms()
        drop_indexes(node.engine)
        self.built_ms = world.now_ms + BUILD_MS
        node.boot()
        client = world.client(world.others(node)[0].name)
        readiness = Readiness(1_000, logged_by(node.core))

        while readiness.update(readiness.look(node.core, world.now_ms), world.now_ms) is not Status.READY:
            began_ms = world.now_ms
            assert began_ms < self.built_ms + STEP_MS, "the node is ready once it has its indexes"
            assert began_ms >= self.built_ms or not set(shards_led(node.core)) & set(SHARDS), "others have the indexes"
            changes = [now - then for now, then in zip(self.terms(), before, strict=True)]
            assert max(changes) <= 1, "the controller may balance the other nodes, but no leadership bounces"
            total = client.result(Kind.QUERY, "", "Pages", b"", space=SPACE)
            assert total["value"]["length"] == len("one") * len(KEYS)
            assert world.now_ms - began_ms < STEP_MS, "a query does not wait for the build"
            world.run(STEP_MS)
        assert world.now_ms >= self.built_ms, "the next node must not stop during the build"


def test_no_leadership_bounces_and_no_query_waits_while_a_node_builds(monkeypatch):
    update = Update(monkeypatch)
    world = update.world

    for node in world.nodes.values():
        update.stop(node)
        update.start(node)
    world.run_until(lambda: all(set(shards_led(node.core)) & set(SHARDS) for node in world.nodes.values()), within_ms=90_000)
