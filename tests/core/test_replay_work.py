"""Tests that replaying a log in time slices reads each entry a bounded number of times."""

from __future__ import annotations

import itertools

import pytest

from cluster.raft.core import Raft
from cluster.session.operations import Kind
from cluster.shard import replica
from tests.core.world import tallies

ENTRIES_PER_SLICE = 30


@pytest.mark.parametrize("entries", [60, pytest.param(600, marks=pytest.mark.slow)])
@pytest.mark.parametrize("batch", [1, 8])
def test_the_entries_read_are_proportional_to_those_applied(monkeypatch, entries, batch):
    world, client = tallies("one", nodes=1, shards=1, checkpoints=False)
    world.leader("one").skip_slow_start("add")
    for _ in range(entries):
        operations = [client.operation(Kind.SEND, "one", "add", {"amount": 1}) for _ in range(batch)]
        client.submit_all(*operations)
        last = client.reply_to(operations[-1].id)
    read, apply, reads = Raft.entries, replica.apply_committed, []

    def counted(raft, first, last, bytes_max):
        runs = read(raft, first, last, bytes_max)
        reads.extend(len(run.payloads) for run in runs)
        return runs

    def sliced(shard, now_ms, turn, expired):
        checks = itertools.count(1)
        apply(shard, now_ms, turn, lambda: next(checks) >= ENTRIES_PER_SLICE)

    monkeypatch.setattr(Raft, "entries", counted)
    monkeypatch.setattr(replica, "apply_committed", sliced)
    world.restart_all(lose_unsynced=False)
    assert world.client().insist(Kind.READ, "one").index == last.index
    assert entries <= sum(reads) <= 3 * entries
