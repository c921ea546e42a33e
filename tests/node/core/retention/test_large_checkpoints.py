"""Tests that a large document's checkpoint is due by bytes, and that no routine task encodes it in one piece."""

from __future__ import annotations

import pytest

from cluster.documents.state import StateRoot
from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId, ShardId
from cluster.shard.model.document import decode_head
from cluster.shard.persistence.housekeeping import IDLE_MS_MAX
from tests.node.core.alarm_cluster import authored
from tests.node.core.world import SHORT_LOGS

pytestmark = pytest.mark.slow

SOURCE = """
from moot import Command, Document, anyone, field, on

class Sheet(Document):
    gate = anyone
    lines: list[str] = field.public()

    @on.message
    def fill(self, ctx: Command) -> None:
        self.lines.extend(["x" * 200] * 1500)

    @on.message
    def edit(self, ctx: Command, text: str) -> None:
        self.lines[0] = text[:200]
"""
SHEET = DocumentId("sheet", "a")


@pytest.mark.parametrize(
    "cause", ["commands", "idleness", "log age", "log on a full disk", "log budget", "eviction", "urgent eviction"]
)
def test_a_large_document_is_saved_in_slices_and_not_for_the_number_of_entries(cause, monkeypatch):
    world, client = authored("sheet", SOURCE, shards=1, compaction=SHORT_LOGS)
    client.result(Kind.CREATE, "a", space="sheet")
    whole, dump = [], StateRoot.dump
    monkeypatch.setattr(StateRoot, "dump", lambda root: whole.append(root) or dump(root))
    client.result(Kind.SEND, "a", "fill", {}, space="sheet")
    for number in range(3 * SHORT_LOGS.every_entries):
        client.result(Kind.SEND, "a", "edit", {"text": str(number)}, space="sheet")
    world.run(1_500)
    core = world.leader("a", "sheet").core
    replica = core.replicas[ShardId(1)]
    cache, through, live = replica.cache, replica.applied, replica.cache.get(*SHEET)
    assert decode_head(cache.read_checkpoint(SHEET)).index == 1

    if cause == "commands":
        client.result(Kind.SEND, "a", "edit", {"text": "y" * 400_000}, space="sheet")
    elif cause == "idleness":
        live.touched_ms -= IDLE_MS_MAX
    elif cause == "log age":
        replica.compactor.compact(world.now_ms, core._turn, through)
    elif cause == "log on a full disk":
        replica.set_room("full")
        replica.compactor.compact(world.now_ms, core._turn, through)
        replica.housekeep(world.now_ms, core._turn, lambda: False)
        assert replica.log.snapshot.index == through
    elif cause == "log budget":
        assert next(calls for calls in range(10) if replica.compactor.shrink_log(through, world.now_ms, core._turn)) > 1
    else:
        cache.budget.bytes_max = 1
        if cause == "urgent eviction":
            cache.budget.overrun_bytes = 1
            cache.budget.newest = None
    world.run(2_500)
    assert bool(whole) == (cause == "urgent eviction")
    assert cache.read_checkpoint(SHEET) == live.record()
    assert (replica.log.snapshot.index >= through) == cause.startswith("log")
    assert (cache.peek(*SHEET) is None) == cause.endswith("eviction")
