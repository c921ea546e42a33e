"""Tests that a simulated run counts only the faults that affected something."""

from chaos.plans.faults import BitFlip, Crash, FileRot, LeaderPause, LeadersCut, Partition, Pause
from cluster.shard.storage.engine import Family
from tests.chaos.sim.scenarios import cluster

NO_SHARD = 99


def test_a_fault_without_a_target_is_neither_counted_nor_reported():
    with cluster() as world:
        one, other, third = world.names
        crash = Crash(0.0, 1.0, one, "anywhere", 1.0, False)
        effective = [LeaderPause(0.0, 1.0, 1), crash, Partition(0.0, 1.0, ((other, third),), 1.0)]
        effective.append(BitFlip(0.0, 0.0, other, Family.LOG))
        idle = [crash, Pause(0.0, 1.0, one), LeaderPause(0.0, 1.0, NO_SHARD), LeadersCut(0.0, 1.0, 1, 1, "both", 1.0)]
        idle += [Partition(0.0, 1.0, (), 1.0), FileRot(0.0, 0.0, other)]
        for fault in effective + idle:
            world.injector.begin(fault)
    assert world.injector.counts == {fault.kind: 1 for fault in effective}
    assert sum(line.split()[1] == "fault" for line in world.log) == len(effective)
