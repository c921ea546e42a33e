"""Tests that a feed reports documents that leave or rejoin an aggregate without a log entry."""

from __future__ import annotations

import pytest

from chaos.sim.watchers import newer
from chaos.sim.widening import wider
from cluster.errors import HistoryTrimmed
from cluster.foundation.session.operations import Kind
from cluster.raft.lineage import TIMELINE_MAX
from cluster.shard.reads import changes
from cluster.shard.reads.changes import Cursor
from tests.node.core.clients.feed_cluster import CODE, KEYS, SCORE, Follower, put, started

NUMBERS = {key: number for number, key in enumerate(KEYS, 1)}


@pytest.mark.parametrize("pages", [0, 3, 20])
def test_consumers_follow_a_wider_aggregate_and_its_rollback(pages: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(changes, "PAGE_BYTES", 1)
    world, client = started(shards=1, nodes=1)
    put(client, "gone", 9)
    client.result(Kind.DELETE, "gone", **SCORE)
    early, slow, late = Follower(client), Follower(client), Follower(client)
    assert early.catch_up() == slow.catch_up() == NUMBERS
    client.deploy("score", wider(CODE), plan={"keys": ["k1"]})
    world.run(100)
    put(client, "k1", 50)
    assert early.catch_up() == late.catch_up() == {"k1": 50}
    client.result(Kind.DELETE, "k7", **SCORE)
    for _ in range(pages):
        slow.page()
    assert client.decide("rollback", space="score", returns=True).failure is None
    world.run(100)
    put(client, "k1", 60)
    for follower in (early, slow, late):
        assert follower.catch_up() == {key: NUMBERS[key] for key in KEYS[:7]} | {"k1": 60}
        assert "gone" not in follower.delivered


def test_a_deployment_that_masks_nothing_repeats_nothing() -> None:
    world, client = started(shards=1, nodes=1)
    follower = Follower(client)
    follower.catch_up()
    client.deploy("score", newer(CODE), plan={"keys": ["nobody"]})
    world.run(100)
    assert (follower.catch_up(), follower.delivered) == (NUMBERS, KEYS)


def test_a_rewound_cursor_remembers_which_purges_it_has_passed() -> None:
    masked = TIMELINE_MAX + (1 << 62)
    cursor = Cursor(TIMELINE_MAX, 50)
    assert cursor.resume_position(masked, last=60, purged=49) == Cursor(masked, since=49)
    with pytest.raises(HistoryTrimmed):
        cursor.resume_position(masked, last=60, purged=50)
