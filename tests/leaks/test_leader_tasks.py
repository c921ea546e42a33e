"""Tests that the end of a leadership frees the leader's tasks without a full garbage collection."""

import gc

import pytest

from cluster.errors import Unavailable
from cluster.shard.proposals.leader_tasks import LEADER_TASKS
from tests.node.core.moving import SHARD, leader_of
from tests.node.core.world import tallies


@pytest.mark.parametrize("kind", LEADER_TASKS)
def test_an_ended_task_is_in_no_cycle(kind):
    world, _ = tallies(shards=1)
    core = leader_of(world).core
    tasks = core.replicas[SHARD].leader_tasks

    gc.disable()
    try:
        address = id(tasks.begin(kind))
        tasks.end(Unavailable("deposed"), "", core._turn, still_leads=False)
        assert not [each for each in gc.get_objects(0) if id(each) == address and type(each) is kind]
    finally:
        gc.enable()
