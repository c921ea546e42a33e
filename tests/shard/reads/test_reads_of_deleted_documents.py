"""Tests the read with which a deferred round reaches the viewers of a document that was deleted meanwhile."""

from types import SimpleNamespace

from cluster.documents.fibers import FIBERS
from cluster.ids import Principal
from cluster.shard.reads.paused_reads import PausedReads


def test_it_runs_without_a_fiber(monkeypatch):
    monkeypatch.setattr(FIBERS, "enabled", True)
    reads = PausedReads()
    reads.replica = SimpleNamespace()
    deleted = SimpleNamespace(instance=None)
    assert reads.run(deleted, Principal("al", "acme"), str.upper, "refused") == "REFUSED"
