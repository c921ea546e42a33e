"""Tests the final phase of a custody run, in which every retired copy must go."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from chaos.checkers.violation import Violation
from chaos.sim.disasters import custody


class Operator(custody.RetiredCopies):
    """The operator of one node, which retires the next of these replicas of shard 1 whenever a copy is given up."""

    def __init__(self, *replicas):
        self.replicas = list(replicas)
        core = SimpleNamespace(replica_set=SimpleNamespace(custody=self))
        machines = SimpleNamespace(existing=[SimpleNamespace(name="n1", up=True, core=core)])
        super().__init__(SimpleNamespace(now_ms=0.0, machines=machines))

    def copies(self):
        records = [SimpleNamespace(shard=SimpleNamespace(shard=1), lost=replica) for replica in self.replicas[:1]]
        return [SimpleNamespace(record=record, is_healthy=True) for record in records]

    def give_up_on(self, node, shard):
        del self.replicas[0]

    def _untransferred(self):
        return ""


@pytest.fixture(autouse=True)
def _no_pauses(monkeypatch):
    monkeypatch.setattr(custody, "LOOK_S", 0)


async def test_a_replica_that_retires_during_the_last_wait_is_given_up_too():
    operator = Operator(2, 6)
    await operator.settle()
    assert operator.replicas == []


@pytest.mark.parametrize("replicas", [(2, 2), (2, 6, 6)])
async def test_a_copy_that_stays_after_it_was_given_up_fails_the_run(replicas):
    with pytest.raises(Violation, match="n1 still has a retired copy of shard 1"):
        await Operator(*replicas).settle()
