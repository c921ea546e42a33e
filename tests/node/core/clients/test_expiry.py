"""Tests that documents never expire early in a cluster, and that they leave nothing behind."""

from __future__ import annotations

import gc
import sys
from collections.abc import Callable

import msgspec
import pytest

from chaos.checkers.endings import PERIOD_MS, SPACE
from chaos.sim.endings import SOURCE
from cluster.documents.deploy.bundle import from_path
from cluster.foundation.session.operations import Consistency, Kind
from cluster.ids import ShardId
from cluster.node.core.config import CoreConfig
from cluster.shard.log_size import OUTLINE_MARKS
from cluster.shard.map.hashing import key_hash
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.proposals import alarms
from cluster.shard.proposals.renewal_waits import WAIT_MS, RenewalWaits
from cluster.shard.reads.viewers import WatchGroupLimits
from cluster.shard.storage.engine import Family
from tests.node.core.alarm_cluster import AnyLoader
from tests.node.core.replicas.splitting import divided
from tests.node.core.world import Client, World, tallies
from tests.seeds import at_both_sizes, stride, thinned

pytestmark = pytest.mark.slow

SHARD = ShardId(1)
HISTORY_MS = 8_000.0


def started(**options) -> tuple[World, Client]:
    """A cluster with one shard, and a client at one of its followers."""
    core = CoreConfig(tombstones_kept_ms=1_000, log_kept_ms=1_000, history_ms=HISTORY_MS)
    world, client = tallies(shards=1, loader=lambda node: AnyLoader(), core=core, **options)
    client.deploy(SPACE, from_path(SOURCE).encode())
    return world, world.client(world.others(world.leader_of(SHARD))[0].name)


def caches(world: World) -> list[DocumentCache]:
    return [node.core.replicas[SHARD].cache for node in world.holders(SHARD)]


def listed(client: Client) -> int:
    count, after = 0, ""
    while True:
        page = client.result(Kind.LIST, "", "", after.encode(), space=SPACE)
        count, after = count + len(page["documents"]), page["next_page_token"]
        if not after:
            return count


def assert_ends_after_a_period(world: World, client: Client) -> None:
    world.run(PERIOD_MS - 100)
    assert listed(client) == 1
    world.run(3_000)
    assert listed(client) == 0


def fail_over(world: World) -> None:
    world.go_on_without(world.leader_of(SHARD))


def split(world: World) -> None:
    world.tell_system("split", {"shard": SHARD, "at": key_hash(SPACE, "room")})
    world.run_until(lambda: divided(world))


@pytest.mark.parametrize("disturb", thinned([fail_over, split], 2))
def test_a_viewer_on_another_node_keeps_its_document(disturb: Callable[[World], None]) -> None:
    world, client = started()
    for key in ("room", "idle"):
        client.result(Kind.CREATE, key, space=SPACE)
    client.result(Kind.WATCH, "room", credit=1000, space=SPACE)
    world.run(PERIOD_MS - 50)
    disturb(world)
    world.run(1.5 * PERIOD_MS)
    client.node.driver.close_stream(client.number)
    assert_ends_after_a_period(world, world.client(client.node.name))


@pytest.mark.parametrize("disturb", [fail_over, split])
def test_a_group_member_without_credit_keeps_its_document(disturb: Callable[[World], None]) -> None:
    world, client = started(watch_group_limits=WatchGroupLimits(viewers_min=1, joining_bytes=1))
    client.result(Kind.CREATE, "room", space=SPACE)
    watch = client.insist(Kind.WATCH, "room", credit=200, space=SPACE).id
    for _ in range(20):
        last = client.insist(Kind.SEND, "room", "cheer", space=SPACE).index
    assert client.deltas[-1].crowd
    assert client.deltas[-1].index < last
    disturb(world)
    world.run(2.5 * PERIOD_MS)
    assert listed(client) == 1
    last = client.insist(Kind.SEND, "room", "cheer", space=SPACE).index
    world.run(100)
    assert client.deltas[-1].index < last
    client.node.core.clients.streams.grant(client.number, watch, 10_000)
    world.run_until(lambda: client.deltas[-1].index == last)


def test_reads_that_a_follower_serves_keep_their_document_although_it_is_evicted() -> None:
    world, client = started()
    client.result(Kind.CREATE, "room", space=SPACE)
    for _ in range(3):
        world.run(0.6 * PERIOD_MS)
        for cache in caches(world):
            cache.discard()
        client.result(Kind.READ, "room", consistency=Consistency.ANY, space=SPACE)
    assert_ends_after_a_period(world, client)


@pytest.fixture
def long_period(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let `PERIOD_MS` stand for much more than an hour."""
    monkeypatch.setattr("cluster.shard.model.lifetime.SETTLING_MS", 0)
    monkeypatch.setattr("cluster.shard.model.lifetime.UNLOGGED_MS", 500)


def idle_room(idle_ms: float = 0.3 * PERIOD_MS) -> tuple[World, Client]:
    world, client = started()
    client.result(Kind.CREATE, "room", space=SPACE)
    world.run(idle_ms)
    return world, client


def assert_is_kept_for_a_period(world: World, client: Client, used_ms: float) -> None:
    world.run(used_ms + PERIOD_MS - 100 - world.now_ms)
    assert listed(client) == 1
    world.run(PERIOD_MS)
    assert listed(client) == 0
    assert not any(node.core.context.unlogged_reads.read_ms for node in world.holders(SHARD))


@pytest.mark.usefixtures("long_period")
def test_a_read_during_a_failover_keeps_its_document() -> None:
    world, client = idle_room()
    client.result(Kind.READ, "room", consistency=Consistency.ANY, space=SPACE)
    world.leader_of(SHARD).crash()
    assert_is_kept_for_a_period(world, client, world.now_ms)


@pytest.mark.usefixtures("long_period")
@pytest.mark.parametrize(
    ("kind", "consistency", "idle_ms"),
    [
        (Kind.READ, Consistency.LINEARIZABLE, 3_000),
        (Kind.READ, Consistency.LINEARIZABLE, 400),
        (Kind.READ, Consistency.ANY, 3_000),
        (Kind.WATCH, Consistency.LINEARIZABLE, 3_000),
    ],
)
def test_a_use_survives_the_only_node_that_saw_it(kind: Kind, consistency: Consistency, idle_ms: float) -> None:
    world, client = idle_room(idle_ms)
    leader = world.leader_of(SHARD)
    world.client(leader.name).result(kind, "room", consistency=consistency, space=SPACE)
    world.cut_off(leader.name)
    leader.crash()
    assert_is_kept_for_a_period(world, client, world.now_ms)


@pytest.mark.usefixtures("long_period")
@pytest.mark.parametrize("at_leader", [False, True])
def test_a_node_without_a_quorum_serves_a_stale_read_and_reports_it_later(at_leader: bool) -> None:
    world, client = idle_room()
    if at_leader:
        client = world.client(world.leader_of(SHARD).name)
    world.cut_off(client.node.name)
    used_ms = world.now_ms
    assert client.insist(Kind.READ, "room", consistency=Consistency.ANY, space=SPACE).failure is None
    world.run(0.3 * PERIOD_MS)
    world.reconnect()
    assert_is_kept_for_a_period(world, client, used_ms)


@pytest.mark.usefixtures("long_period")
def test_only_the_first_read_after_a_pause_waits_for_the_log() -> None:
    world, _ = idle_room(100)
    leader = world.leader_of(SHARD)
    client, replica = world.client(leader.name), leader.core.replicas[SHARD]
    for _ in range(10):
        client.result(Kind.READ, "room", space=SPACE)
        world.run(300)
    assert replica.leader_tasks.find(RenewalWaits) is None

    world.run(0.3 * PERIOD_MS)
    applied, began_ms = replica.applied, world.now_ms
    client.result(Kind.READ, "room", space=SPACE)
    assert replica.applied == applied + 1
    assert world.now_ms < began_ms + WAIT_MS / 10


@pytest.mark.usefixtures("long_period")
def test_a_renewal_that_is_held_up_delays_one_read_and_is_not_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    world, client = idle_room()
    with monkeypatch.context() as blocked:
        blocked.setattr(alarms, "BACKLOG_MAX", 0)
        began_ms = world.now_ms
        for _ in range(3):
            client.result(Kind.READ, "room", space=SPACE)
        used_ms = world.now_ms
        assert WAIT_MS <= used_ms - began_ms < 2 * WAIT_MS
        leader = world.leader_of(SHARD)
        world.cut_off(leader.name)
        world.run_until(lambda: world.settled_without(leader))
        world.reconnect()
    assert_is_kept_for_a_period(world, client, used_ms)


@pytest.mark.parametrize("leader_survives", [False, True])
def test_downtime_does_not_count(leader_survives: bool) -> None:
    world, client = started()
    client.result(Kind.CREATE, "room", space=SPACE)
    world.run(PERIOD_MS / 2)
    for node in world.others(world.leader_of(SHARD)) if leader_survives else world.others():
        node.crash()
    world.run(PERIOD_MS)
    world.boot_all()
    assert_ends_after_a_period(world, world.client())


def test_an_idle_document_is_neither_loaded_nor_logged_before_it_expires() -> None:
    world, client = started()
    client.result(Kind.CREATE, "room", space=SPACE)
    world.run(100)
    for cache in caches(world):
        cache.discard()
    raft = client.node.core.replicas[SHARD].raft
    last = raft.last_index
    world.run(PERIOD_MS - 200)
    assert (sum(map(len, caches(world))), raft.last_index) == (0, last)
    world.run(200)
    assert (listed(client), raft.last_index) == (0, last + 1)


def stored(world: World, *families: Family) -> int:
    """The bytes that all nodes store in these column families."""
    rows = (row for node in world.others() for family in families for row in node.engine.scan(family, b"", b"\xff"))
    return sum(len(key) + len(value) for key, value in rows)


def stored_without_outlines(world: World) -> int:
    """The bytes that all nodes store, except the outlines of their logs, which have a fixed maximum size."""
    outlines = [node.core.replicas[SHARD].stored.metadata().log_outline for node in world.holders(SHARD)]
    assert max(map(len, outlines)) <= OUTLINE_MARKS
    return stored(world, *Family) - sum(len(msgspec.msgpack.encode(each)) for each in outlines)


def hold_parties(world: World, client: Client, keys: list[str]) -> None:
    """Create and use rooms, and wait until their retention has passed. The last one deletes itself, and the others expire."""
    before = stored(world, Family.HISTORY)
    for start in range(0, len(keys), 100):
        guest, some = world.client(client.node.name), keys[start : start + 100]
        for operations in (
            [guest.operation(Kind.CREATE, key, space=SPACE) for key in some],
            [guest.operation(Kind.WATCH, key, credit=1000, space=SPACE) for key in some],
            [guest.operation(Kind.SEND, key, "cheer", space=SPACE) for key in some],
            [guest.operation(Kind.SEND, key, "finish", {"to": keys[0]}, space=SPACE) for key in some if key == keys[-1]],
        ):
            guest.submit_all(*operations)
            assert [guest.reply_to(each.id).failure for each in operations] == [None] * len(operations)
        guest.node.driver.close_stream(guest.node.clients.pop(guest.number).number)
    assert client.result(Kind.QUERY, "", "Parties", b"", space=SPACE)["documents"] == len(keys) - 1
    world.run(PERIOD_MS + 3_000)
    assert [(len(cache), cache.size_bytes) for cache in caches(world)] == [(0, 0)] * 3
    assert listed(client) == 0
    assert client.result(Kind.QUERY, "", "Parties.ranked", space=SPACE)["rows"] == []
    assert stored(world, Family.HISTORY) > before + 3 * 100 * len(keys)
    world.run(HISTORY_MS + 4_000)
    for node in world.others():
        node.marker.ran.clear()
        node.engine.sync()
    key_hash.cache_clear()  # a bounded cache of recent keys
    gc.collect()


@pytest.mark.extended
@at_both_sizes
def test_expired_rooms_leave_nothing_behind(in_full: bool) -> None:
    world, client = started()
    documents = (Family.RECORDS, Family.HISTORY, Family.WAITS)
    hold_parties(world, client, [f"first{number}" for number in range(10)])  # which fills the caches of code
    rows, disk, blocks = stored(world, *documents), stored_without_outlines(world), sys.getallocatedblocks()
    count = 10_000 if in_full else 10_000 // stride(100)
    hold_parties(world, client, [f"room{number}" for number in range(count + 1)])
    assert stored(world, *documents) == rows
    left = {key[9:] for node in world.others() for key, _ in node.engine.scan(Family.WAITS, b"", b"\xff")}
    assert left == {b"A", b"\0" + SPACE.encode()}, "the last document number, and the state of the space's index"
    assert stored_without_outlines(world) < disk + 100, "only counters have grown"
    assert sum(map(len, caches(world))) == 0
    assert sys.getallocatedblocks() < blocks + 500 + count // 2, "no object remains per room"


def test_a_feed_continues_across_a_purge() -> None:
    world, client = started()
    client.result(Kind.CREATE, "room", space=SPACE)
    client.result(Kind.CREATE, "lobby", space=SPACE)
    after, values = "", []
    for second in range(14):
        page = client.result(Kind.QUERY, "", "Parties", msgspec.json.encode(after), space=SPACE)
        after = page["after"]
        values += [change["value"] for change in page["changes"] if change["document"] == "room"]
        if second == 0:  # the message's result changes the tombstone, but not the feed
            client.result(Kind.SEND, "room", "finish", {"to": "lobby"}, space=SPACE)
        world.run(1_000)
    assert (values, caches(world)[0].floor(SPACE).epoch) == ([{"cheers": 0}, None], 1)
