"""Tests that a leader's slices pay for work that fails, and that the work behind the failures is still done."""

from __future__ import annotations

import msgspec
import pytest

from cluster.errors import CodeMissing
from cluster.shard.persistence import slice_budget
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.proposals import asks
from tests.node.core.alarm_cluster import Worker, clocks, make, send

ROWS = 3
KEYS = [f"d{number:02}" for number in range(4 * ROWS)]


class Backlog:
    """A shard whose documents each have an ask, and are not in memory."""

    def __init__(self, monkeypatch, without_code):
        self.world, client = clocks(nodes=1, shards=1, cache_bytes_max=1)
        for key in KEYS:
            make(client, key)
            send(client, key, "ask", who="bob", question="why", within_ms=600_000)
        self.world.run(7_000)
        self.worker = Worker(self.world, client)
        self.without_code = set(without_code)
        self.visited = []
        find = DocumentCache.find

        def find_if_compiled(cache, space, key, waits=False):
            self.visited.append(key)
            if key in self.without_code:
                raise CodeMissing("it is being compiled")
            return find(cache, space, key, waits)

        monkeypatch.setattr(DocumentCache, "find", find_if_compiled)
        monkeypatch.setattr(slice_budget, "ROWS_MAX", ROWS)

    def drain(self):
        """Take asks as a gateway does, until the leader lets the worker wait. Return their keys."""
        keys = []
        for _ in KEYS:
            before = len(self.visited)
            reply = msgspec.json.decode(self.worker.reply(self.worker.order(take=100, lease_ms=60_000)).payload)
            assert len(self.visited) - before <= ROWS, "a request examines one slice"
            keys += [work["key"] for work in reply["work"]]
            if not reply["more"]:
                self.waits = self.worker.order(wait=True)
                self.world.run(10)
                if not self.is_notified:
                    return keys
        pytest.fail("the worker spins")

    @property
    def is_notified(self):
        return self.waits in self.worker.client.replies


def test_a_queue_waits_for_its_code_instead_of_reading_every_document(monkeypatch):
    backlog = Backlog(monkeypatch, KEYS)
    assert backlog.drain() == []
    backlog.world.run(3 * asks.LATER_MS)
    assert set(backlog.visited) == {KEYS[0]}

    backlog.without_code.clear()
    backlog.world.run(2 * asks.LATER_MS)
    assert backlog.is_notified
    assert sorted(backlog.drain()) == KEYS


@pytest.mark.parametrize("listed_max", [2, asks.LISTED_MAX])
def test_code_that_stays_missing_does_not_block_other_documents(monkeypatch, listed_max):
    monkeypatch.setattr(asks, "LISTED_MAX", listed_max)
    monkeypatch.setattr(asks, "READ_KEYS", 2)
    backlog = Backlog(monkeypatch, KEYS[:-1])
    assert backlog.drain() == []
    backlog.world.run(asks.CODE_WAIT_MS + 2 * asks.LATER_MS)
    assert backlog.is_notified
    assert backlog.drain() == KEYS[-1:]

    backlog.without_code.clear()
    backlog.world.run(2 * asks.LATER_MS)
    assert backlog.is_notified
    assert sorted(backlog.drain()) == KEYS[:-1], "skipped documents are examined again"


def test_workers_that_arrive_together_share_one_slice_evenly(monkeypatch):
    worker = Backlog(monkeypatch, ()).worker
    orders = [worker.order(take=100) for _ in range(ROWS)]
    assert [len(msgspec.json.decode(worker.reply(order).payload)["work"]) for order in orders] == [1] * ROWS
