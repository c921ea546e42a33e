"""Tests that a recovery repeats the erasures that its source has skipped through a snapshot, without their history rows."""

import pytest

from chaos.sim.bare_admin import run_command
from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.shard.archive.names import ERASED
from cluster.shard.messages.ready import HistoryChunk
from cluster.shard.model.entries import CommandKind, decode_row
from tests.node.core.archiving.store import Store
from tests.node.core.recoveries import command, recover
from tests.node.core.replicas.losses import SHARD, lose
from tests.node.core.world import SHORT_LOGS, tallies

pytestmark = pytest.mark.slow


def test_a_recovery_erases_the_history_that_a_snapshot_has_left_behind(monkeypatch) -> None:
    core = CoreConfig(archive=ArchiveConfig(every_ms=100))
    keys = ("before", "history", "reused", "rejected", "after")
    world, _ = tallies(*keys, nodes=3, shards=1, registry=True, core=core, compaction=SHORT_LOGS)
    store, survivor = Store(world), world.nodes["n1"]

    def ask(kind, key, *arguments, at="n2"):
        assert world.client(at).insist(kind, key, *arguments).failure is None
        store.run(200)

    def erase(key, history=True, at="n2"):
        ask(Kind.ERASE, key, "", {"reason": "asked for", "history": history}, at=at)

    store.run(1_000)
    erase("before")
    survivor.crash(lose_unsynced=False)
    store.run(2_000)
    erase("history")
    erase("after")
    erase("reused", history=False)
    ask(Kind.CREATE, "reused")
    erase("rejected")
    del store.objects[store.names(ERASED)[-1]]  # an erasure without effect leaves no marker
    while world.leader_of(SHARD).core.replicas[SHARD].raft.snapshot.index <= survivor.core.replicas[SHARD].raft.last_index + 9:
        ask(Kind.SEND, "before", "add", {"amount": 1})

    survivor.boot()
    survivor.ignore(HistoryChunk)
    store.run(2_000)
    erase("after")
    lose(world, "n2", "n3")
    work = command(world, "n2", "n3", store=store)
    run_command(work.plan(), world.run)
    assert [each.subject for each in work.pending_erasures] == ["the history of tally/history", "the history of tally/reused"]

    def first_command():
        row = survivor.core.replicas[SHARD].stored.history.first(DocumentId("tally", "history"))
        return decode_row(row.body).commands[0].kind

    async def repeat(route, erasure):
        erase(erasure.document.key, erasure.history, at="n1")

    monkeypatch.setattr("cluster.tools.admin.recovery.repeat_erasure", repeat)
    recover(world, "n2", "n3", store=store, dated=True)
    store.run(1_000)
    assert first_command() == CommandKind.CREATE
    work = command(world, "n2", "n3")
    run_command(work.plan(), world.run)
    run_command(work.repeat_erasures(lambda step: None), world.run)
    assert first_command() == CommandKind.ERASE
