"""Tests how much background work a client's request waits for. Only that work takes time, and only on the client's node."""

from __future__ import annotations

import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.fibers import FIBERS
from cluster.foundation.session.operations import Kind
from cluster.shard.apply.runner import CommandRunner
from cluster.shard.indexes import indexer
from cluster.shard.model.document import decode_record
from cluster.shard.proposals.admission import SLICE_MS
from cluster.tools.transfer.batches import BATCH_DOCUMENTS_MAX, IN_FLIGHT_MAX
from cluster.tools.transfer.restoring import AT_ONCE
from tests.node.core.world import SimulatedNode, World

pytestmark = pytest.mark.slow

SOURCE = """
from moot import Command, Document, anyone, field, on

class Note(Document):
    gate = anyone
    size: int = field.public(0)

    @on.message
    def add(self, ctx: Command) -> None:
        self.size += 1
"""
NOTES = {"space": "note"}
OPERATOR = {"principal": "operator@moot", **NOTES}
DOCUMENTS = BATCH_DOCUMENTS_MAX
DOCUMENT_MS = 0.75
"""The time for indexing a document, or for applying one of its commands."""
WAIT_MS_MAX = SLICE_MS
"""The scheduler's budget for one batch. An entry or a slice of an index build takes 15 ms, and a request may meet two."""
INDEXED_ROWS = 160
"""The index rows of 20 documents."""


class Stage:
    """A cluster whose first node leads the shard of the client's document, and does the background work."""

    def __init__(self, nodes, monkeypatch, **options):
        monkeypatch.setattr(FIBERS, "enabled", True)
        loader = BundleLoader()
        self.world = world = World(nodes=nodes, loader=lambda node: loader, replication_factor=nodes, **options)
        world.bootstrap().deploy("note", from_source(SOURCE).encode())
        self.node = world.leader("own", "note")
        self.client = world.client(self.node.name)
        self.client.result(Kind.CREATE, "own", **NOTES)
        self.operator = world.client(self.node.name)
        self.worked_ms = 0.0
        self._monkeypatch = monkeypatch

    @property
    def replica(self):
        return self.node.core.replicas[self.world.shard_of("own", "note")]

    def submit(self, kind, keys, channel="", payload=None):
        operations = [self.operator.operation(kind, key, channel, payload, **OPERATOR) for key in keys]
        self.operator.submit_all(*operations)
        return lambda: all(each.id in self.operator.replies for each in operations)

    def create(self, keys):
        self.world.run_until(self.submit(Kind.CREATE, keys))
        return keys

    def charge(self, kind, name, count=lambda *_: 1):
        """Let each call of a method take time."""
        method, turn = getattr(kind, name), SimulatedNode.turn
        running = []

        def timed(*arguments):
            if running == [self.node]:
                self.worked_ms += DOCUMENT_MS * count(*arguments)
                self.world.now_ms += DOCUMENT_MS * count(*arguments)
            return method(*arguments)

        def noted_turn(node):
            running[:] = [node]
            turn(node)

        self._monkeypatch.setattr(kind, name, timed)
        self._monkeypatch.setattr(SimulatedNode, "turn", noted_turn)

    def charge_commands(self):
        self.charge(CommandRunner, "run", lambda runner, live, offsets, task: len(offsets))

    def wait_ms(self, kind):
        """Return the work that the node does while a request waits."""
        before_ms = self.worked_ms
        message = ("add", {}) if kind is Kind.SEND else ("", b"")
        assert self.client.insist(kind, "own", *message, **NOTES).failure is None
        return self.worked_ms - before_ms


def keys(count=DOCUMENTS):
    return [f"key-{number}" for number in range(count)]


def index_build(nodes, monkeypatch):
    stage = Stage(nodes, monkeypatch, shards=1)
    stage.create(keys())
    stage.node.core.replica_set.save_records(None)
    stage.world.run(5)
    monkeypatch.setattr(indexer, "SLICE_ROWS", INDEXED_ROWS)
    stage.charge(indexer.Indexer, "update")
    own = stage.replica.cache.indexer
    own.require("note")
    stage.node.core.replica_changed(stage.replica, stage.world.now_ms)
    return stage, lambda: not own.is_building


def import_of_exports(nodes, monkeypatch):
    stage = Stage(nodes, monkeypatch, shards=1)
    record = decode_record(stage.replica.cache.get("note", "own").record())
    stage.charge_commands()
    order = {"index": 7, "code": record.code_hash.hex(), "state": record.state}
    return stage, stage.submit(Kind.IMPORT, keys(IN_FLIGHT_MAX * DOCUMENTS), "", order)


def import_of_rows(nodes, monkeypatch):
    stage = Stage(nodes, monkeypatch, shards=1)
    stage.charge_commands()
    return stage, stage.submit(Kind.CREATE, keys(IN_FLIGHT_MAX * DOCUMENTS))


def repairs(nodes, monkeypatch):
    """The repairs of `moot space restore`, which also reach the client's document."""
    stage = Stage(nodes, monkeypatch, shards=1)
    repaired = ["own", *stage.create(keys(AT_ONCE - 1))]
    stage.charge_commands()
    order = {"patch": [{"op": "replace", "path": "/size", "value": 7}], "reason": "test"}
    rounds = [stage.submit(Kind.REPAIR, repaired, "", order)]

    def is_done():
        if rounds[-1]():
            rounds.append(stage.submit(Kind.REPAIR, repaired, "", order))
        return len(rounds) > DOCUMENTS // AT_ONCE

    return stage, is_done


def replay(nodes, monkeypatch):
    """The replay of another shard. A request to that shard needs the whole log."""
    stage = Stage(nodes, monkeypatch, shards=2, checkpoints=False)
    world = stage.world
    other = next(key for key in keys() if world.shard_of(key, "note") != stage.replica.id)
    stage.create([other])
    for _ in range(DOCUMENTS // 4):
        world.run_until(stage.submit(Kind.SEND, [other] * 4, "add", {}))
    shard = world.shard_of(other, "note")
    last = world.leader(other, "note").core.replicas[shard].applied
    stage.charge_commands()
    world.restart_all(lose_unsynced=False)
    world.run_until(lambda: stage.replica.leader_node and stage.worked_ms > 10)
    stage.client = world.client(stage.node.name)
    return stage, lambda: stage.node.core.replicas[shard].applied >= last


@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("work", [index_build, import_of_exports, import_of_rows, repairs, replay])
def test_a_request_waits_for_at_most_one_batch_of_background_work(work, nodes, monkeypatch):
    stage, is_done = work(nodes, monkeypatch)
    stage.world.run_until(lambda: stage.worked_ms)
    waits_ms = []
    while not is_done():
        waits_ms += [stage.wait_ms(Kind.SEND), stage.wait_ms(Kind.READ)]
    assert stage.worked_ms > 4 * WAIT_MS_MAX
    assert 0 < max(waits_ms) <= WAIT_MS_MAX
