"""Tests that the replay of a retired copy writes the same history as a running replica."""

from cluster.foundation.session.operations import Kind
from cluster.node.core.replicas.retired_replays import RetiredReplays
from cluster.node.core.subsystems import replica_set
from cluster.shard.faults.salvage import Salvage
from cluster.shard.health import HealthEvent
from cluster.shard.messages.ready import ReadyBuilder
from tests.node.core.world import tallies
from tests.shard.storage.rows import all_rows


def test_a_retired_copy_applies_only_the_entries_that_are_known_to_be_committed(monkeypatch):
    openers = []
    monkeypatch.setattr(replica_set, "RetiredReplays", lambda *parts: openers.append(parts[-1]) or RetiredReplays(*parts))
    world, client = tallies("a", shards=1)
    leader = world.leader("a")
    node = world.others(leader)[0]
    running, replica = leader.core.replicas[1], node.core.replicas[1]
    replica.health = replica.health.after(HealthEvent.APPLY_FAILED, "a test")
    for amount in range(3):
        client.result(Kind.SEND, "a", "add", {"amount": amount})
    world.run(20)
    whole = all_rows(running.stored.history)
    assert len(all_rows(replica.stored.history)) <= len(whole) - 3

    salvage, committed = Salvage(node.engine, 1, replica.raft.configuration), running.raft.snapshot_at(running.applied - 1)
    replay = openers[world.names.index(node.name)](replica.shard, 1, salvage, committed)
    for _ in range(replay.last - replay.applied):
        replay.apply_next(world.now_ms, turn := ReadyBuilder())
        node.engine.write(turn.batch)
    assert (replay.applied, all_rows(replica.stored.history)) == (committed.index, whole[:-1])
