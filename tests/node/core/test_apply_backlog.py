"""Tests for the commands that a leader queues while earlier entries wait to be committed or applied."""

from __future__ import annotations

from unittest.mock import patch

import pytest

from cluster.foundation.session.operations import Kind
from cluster.shard.proposals.proposer import UNAPPLIED_MAX
from tests.node.core.world import tallies


@pytest.mark.parametrize("nodes", [1, 3])
def test_commands_that_arrive_while_apply_lags_share_an_entry(nodes):
    world, client = tallies("one", nodes=nodes, shards=1)
    core = world.leader("one").core
    replica = core.replicas[world.shard_of("one")]
    world.leader("one").skip_slow_start("add")
    before, sent = replica.raft.last_index, []
    with patch.object(core, "_apply_waiting", lambda now_ms: None):
        for _ in range(UNAPPLIED_MAX + 5):
            sent.append(client.submit(Kind.SEND, "one", "add", {"amount": 1}))
            world.run(50)
        assert replica.raft.last_index == before + UNAPPLIED_MAX
    positions = [client.reply_to(number).index for number in sent]
    assert positions == list(range(positions[0], positions[0] + len(sent)))
    assert replica.raft.last_index == before + UNAPPLIED_MAX + 1


def test_batches_that_wait_for_an_entry_in_flight_keep_their_order():
    """The commands have no session, whose retries would restore the order."""
    world, _ = tallies("one", shards=1)
    leader = world.leader("one")
    client, replica, sent = world.client(leader.name), leader.core.replicas[world.shard_of("one")], []
    for _ in range(4):
        sent.append(client.submit(Kind.SEND, "one", "add", {"amount": 1}))
        replica.step(world.now_ms, replica.time_ms, leader.core._turn)
        assert replica.proposer.must_wait
    positions = [client.reply_to(number).index for number in sent]
    assert positions == list(range(positions[0], positions[0] + len(sent)))
