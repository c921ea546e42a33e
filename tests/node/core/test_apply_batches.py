"""Tests that followers apply entries in batches, which are bounded by time and by the cost of their handlers."""

from __future__ import annotations

import pytest

from cluster.foundation.session.operations import Kind
from cluster.node.core.schedule import APPLY_BATCH_MS
from cluster.raft.config import RaftConfig
from tests.node.core.world import tallies

NOTICE_MS = 500.0


def backlogs(handler_ms, writes, pause_ms=0.0):
    """Write one command at a time. Returns the world, a follower, and its unapplied committed entries after each write."""
    world, client = tallies("a", raft=RaftConfig(notice_after_ms=NOTICE_MS))
    world.run(2 * NOTICE_MS)
    core = world.others(world.leader("a"))[0].core
    follower, found = core.replicas[world.shard_of("a")], []
    object.__setattr__(core.context, "clock", lambda: world.now_ms + handler_ms * follower.commands_run)
    for _ in range(writes):
        client.insist(Kind.SEND, "a", "add", {"amount": 1})
        world.run(pause_ms)
        found.append(follower.raft.commit_index - follower.applied)
    return world, follower, found


@pytest.mark.parametrize("affordable", [0.5, 3.5])
def test_a_batch_is_bounded_by_handler_time(affordable):
    _, _, found = backlogs(APPLY_BATCH_MS / affordable, 12)
    assert max(found) == int(affordable)


def test_a_batch_of_cheap_commands_is_bounded_by_its_age():
    _, _, found = backlogs(0.0, 10, pause_ms=0.4 * NOTICE_MS)
    assert max(found) == 2


@pytest.mark.slow
@pytest.mark.parametrize("leader_crashes", [False, True])
def test_the_last_batch_is_applied_without_another_write(leader_crashes):
    world, follower, found = backlogs(0.0, 5)
    assert found[-1]
    if leader_crashes:
        world.leader("a").crash()
    world.run_until(lambda: follower.applied == follower.raft.last_index, 2 * NOTICE_MS)
