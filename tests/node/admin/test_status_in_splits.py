"""A node does not report its own unfinished work on a split as a halt or as missing data."""

from types import SimpleNamespace

import pytest

from cluster.node.admin.faults import list_halted
from cluster.shard.persistence.split_data import SplitCleanup, SplitStaging
from tests.node.admin.test_status import status
from tests.node.core.replicas.splitting import AT, CHILD, PARENT, divided, started

pytestmark = pytest.mark.slow


async def test_a_slow_copy_is_a_replay_and_not_a_halt(monkeypatch):
    world, client = started()
    node = next(each for each in world.nodes.values() if not each.core.replicas[PARENT].leads)
    slow, step = node.core.replicas[PARENT], SplitStaging.step
    monkeypatch.setattr(SplitStaging, "step", lambda self, batch: self is not slow.split_staging and step(self, batch))
    client.decide("split", shard=PARENT, at=AT)
    world.run_until(lambda: bool(slow.health.stalled))

    context = SimpleNamespace(core=node.core, nodes=list, monotonic_ms=lambda: world.now_ms)
    assert (await list_halted(context, {}))["halted"] == []
    assert [row["shard_id"] for row in (await status(node))["replicas_replaying"]] == [PARENT]

    monkeypatch.undo()
    world.run_until(lambda: divided(world))
    assert (await status(node))["replicas_replaying"] == []


async def test_history_that_the_local_parent_has_is_not_missing(monkeypatch):
    world, client = started()
    monkeypatch.setattr(SplitCleanup, "step", lambda *_: False)
    client.decide("split", shard=PARENT, at=AT)
    nodes = list(world.nodes.values())
    world.run_until(lambda: all(CHILD in [each.shard for each in node.core.routing.map.shards] for node in nodes))
    for node in nodes:
        assert node.core.replicas[CHILD].stored.lacking is not None
        assert (await status(node))["replicas_incomplete"] == []

    damaged, survivor, lost = nodes
    damaged.core.replicas[PARENT].stored.leaving.damaged = True
    assert [row["shards"] for row in (await status(damaged))["replicas_incomplete"]] == [[CHILD]]

    damaged.crash()
    lost.crash()
    monkeypatch.undo()
    world.run_until(lambda: survivor.core.replicas[CHILD].stored.lacking is None)  # it needed no other node
