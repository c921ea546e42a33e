"""Tests for the log of halted replicas."""

from types import SimpleNamespace

from cluster.node.monitoring.halt_log import HaltLog


def test_a_replica_that_was_lost_before_the_log_was_attached_is_logged(caplog):
    core = SimpleNamespace(
        context=SimpleNamespace(containment=SimpleNamespace()),
        replicas={},
        replica_set=SimpleNamespace(registry=SimpleNamespace(lost={3: SimpleNamespace(why="its log is corrupt")})),
    )
    HaltLog().attach(core)
    assert [record.args for record in caplog.records] == [{"event": "shard_halted", "shard": 3, "why": "its log is corrupt"}]
