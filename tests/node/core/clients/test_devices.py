"""Tests that a worker with a key follows its document across a cluster, and costs nothing while it is idle."""

from __future__ import annotations

import pytest

from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import NodeId, ShardId
from cluster.node.core.clients.inflight import STANDING_TIMEOUT_MS, InflightOperations
from cluster.shard.map.hashing import key_hash
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.proposals.asks import Asks
from tests.node.core.alarm_cluster import Worker, answer, clocks, leader_of, make, with_clock
from tests.node.core.clients.calls import asked
from tests.node.core.replicas.returning_node import split
from tests.node.core.world import failure_of


def remote_client(world):
    return world.client(world.others(leader_of(world, "a"))[0].name)


def test_the_poll_of_an_idle_device_is_renewed_at_most_six_times_an_hour():
    inflight, poll, sent = InflightOperations(), Operation(1, Kind.WORK, "clock", "a", "bob@acme", acked_through=1), 0
    for now_ms in range(1_000, 3_600_000, 1_000):
        if not sent or inflight.take_late(now_ms, lambda node: True):
            inflight.record_sent(NodeId("n2"), 1, ShardId(1), [poll], now_ms)
            sent += 1
    assert 1 < sent <= 6


def test_idle_devices_get_no_reply_and_the_leader_forgets_them_with_their_streams():
    world, client = with_clock(shards=1)
    devices = [Worker(world, remote_client(world), "eve", key=key) for key in ("a", "missing")]
    for device in devices:
        device.order(wait=True)
    asked(world, client, "a")
    world.run(STANDING_TIMEOUT_MS + 2_000)
    assert [device.client.replies for device in devices] == [{}, {}]

    task = leader_of(world, "a").core.replicas[devices[0].shard].leader_tasks.find(Asks)
    assert len(task._keyed) == 2
    for device in devices:
        device.client.node.core.clients.close_stream(device.client.number)
    world.run(200)
    assert not task._keyed


@pytest.mark.parametrize("event", ["split", "failover"])
def test_a_device_follows_its_document_without_a_scan(event, monkeypatch):
    world, client = with_clock(shards=1)
    client = remote_client(world)
    device = Worker(world, client, key="a")
    waits = device.order(wait=True)
    world.run(50)
    if event == "split":
        split(client, device.shard, key_hash("clock", "a"))
    else:
        world.go_on_without(leader_of(world, "a"))
    assert failure_of(device.reply(waits)).retryable

    monkeypatch.setattr(DocumentCache, "asking", None)
    ask = asked(world, client, "a")
    assert [work["ask"] for work in device.taken(1, 60_000, is_silent=True)] == [ask]
    holding = device.order(holding=[("a", ask)])
    world.run(1_000)
    assert holding not in client.replies
    answer(client, "a", ask, "open", "bob")
    world.run(50)
    assert ask.encode() in client.replies[holding][0].payload


def test_only_an_evicted_document_that_asks_the_device_is_loaded():
    world, client = clocks(shards=1, cache_bytes_max=1)
    for key in ("a", "ab"):
        make(client, key)
    asked(world, client, "ab")
    world.run(7_000)
    cache = leader_of(world, "a").core.replicas[world.shard_of("a", "clock")].cache
    read_bytes = cache.budget.read_bytes
    assert (len(cache), Worker(world, client, key="a").take(1), Worker(world, client, "eve", key="ab").take(1)) == (0, [], [])
    assert cache.budget.read_bytes == read_bytes
    assert Worker(world, client, key="ab").take(1) == [("ab", "why", 1)]
