"""Tests that leaders report the size and load of their shards, and that the cluster splits shards accordingly."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import msgspec
import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId, ShardId
from cluster.node.core.config import CoreConfig
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.placement.load import COMMANDS_MIN, REST_MS, WINDOW_MS, LoadMeter
from cluster.shard.map.hashing import key_hash
from cluster.shard.messages.placement import ReportItem, ShardState, Weight
from cluster.shard.persistence.snapshot import StoredShard
from cluster.shard.placement.plan import State
from tests.node.core.placement.movers import RULES, plan, settled
from tests.node.core.world import World, tallies

pytestmark = pytest.mark.slow

SMALL = replace(RULES, split_documents=100, split_load=0.5, split_load_after_ms=30_000.0)
ONE = ShardId(1)


def grown(documents: int, **rules: object) -> World:
    """One shard with this many documents."""
    world, client = tallies(nodes=3, shards=1, core=CoreConfig(placement=replace(SMALL, **rules)))
    create(world, [f"d{number}" for number in range(documents)])
    assert client.replies
    return world


def create(world: World, keys: list[str]) -> None:
    client = world.client()
    numbers = [client.submit(Kind.CREATE, key) for key in keys]
    world.run_until(lambda: all(number in client.replies for number in numbers))
    assert all(client.replies[number][0].failure is None for number in numbers)


def cuts(world: World) -> list[int]:
    """Where the shard was split, or will be, as the first node knows."""
    known = world.nodes[NodeId("n1")].core.routing.map.state
    return sorted({shard.start for shard in known.shards if shard.start} | {split.at for split in known.splits})


def measuring(world: World) -> LoadMeter:
    """The meter on the node that leads the shard."""
    return world.leader_of(ONE).core.replica_set.placement.load


def test_a_shard_with_too_many_documents_is_split_in_the_middle() -> None:
    world = grown(120)
    world.run_until(lambda: bool(cuts(world)), within_ms=60_000)
    (at,) = cuts(world)
    below = sum(key_hash("tally", f"d{number}") < at for number in range(120))
    assert 50 <= below <= 70, "all are of about one size"
    world.run(20_000)
    assert cuts(world) == [at], "neither half holds too much"


@pytest.mark.extended
def test_a_shard_within_the_limits_is_not_split_and_rarely_measured(monkeypatch: pytest.MonkeyPatch) -> None:
    read: list[int] = []
    really = StoredShard.read

    def note(self: StoredShard, generation: int, after: bytes, bytes_max: int):  # type: ignore[no-untyped-def]
        pieces = really(self, generation, after, bytes_max)
        read.append(len(pieces))
        return pieces

    monkeypatch.setattr(StoredShard, "read", note)
    world = grown(80)
    world.run(5_000)
    assert sum(read) == 80
    world.run(3 * REST_MS)
    assert sum(read) == 80, "nothing happened since"
    create(world, [f"e{number}" for number in range(COMMANDS_MIN - 1)])
    world.run(5_000)
    assert sum(read) == 80, "too little happened"
    create(world, ["f"])
    world.run_until(lambda: bool(cuts(world)), within_ms=10_000)


def work(world: World, keys: str, for_ms: float, share: float) -> None:
    """Send commands that take this share of a core. Each key gets one for each time that it is named."""
    ends_ms = world.now_ms + for_ms
    client = world.client()
    while world.now_ms < ends_ms:
        for key in keys:
            client.submit(Kind.SEND, key, "add", {"number": 1})
        measuring(world).ran(ONE, 500 * share)
        world.run(500)


def test_a_shard_that_stays_busy_is_split_where_its_load_is_halved() -> None:
    world = grown(0)
    create(world, list("abcdefgh"))
    work(world, "abcdefgh", SMALL.split_load_after_ms - 2 * WINDOW_MS, 0.8)
    assert not cuts(world), "not long enough"
    work(world, "abcdefgh", 5 * WINDOW_MS, 0.8)
    (at,) = cuts(world)
    halves = Counter(key_hash("tally", key) < at for key in "abcdefgh")
    assert halves == {True: 4, False: 4}


@pytest.mark.extended
def test_a_pause_restarts_the_measurement_of_a_busy_shard() -> None:
    world = grown(0)
    create(world, list("abcdefgh"))
    for _ in range(3):
        work(world, "abcdefgh", SMALL.split_load_after_ms - 2 * WINDOW_MS, 0.8)
        world.run(2 * WINDOW_MS)
    assert not cuts(world)


@pytest.mark.extended
def test_a_shard_with_one_hot_document_is_not_split_and_the_document_is_named() -> None:
    world = grown(0)
    create(world, list("ab"))
    work(world, "aaaaaaaab", SMALL.split_load_after_ms + 4 * WINDOW_MS, 0.8)
    now = plan(world)
    assert now is not None
    assert now.shards[ONE].state is State.BUSY
    assert "tally/a" in now.shards[ONE].why
    assert not cuts(world)
    world.run(3 * WINDOW_MS)
    assert settled(world)
    assert ONE not in plan(world).shards, "it is calm again"  # type: ignore[union-attr]


def test_the_weight_from_before_a_split_is_ignored() -> None:
    world = grown(0)
    world.run_until(lambda: settled(world))
    heavy = Weight(end=77, documents=10 * SMALL.split_documents, at=50)
    leader = world.leader_of(ONE)
    leader.core.replica_set.placement.reporter._weigh = lambda shard: heavy if shard == ONE else None
    leader.core.replica_set.placement.reporter.look_at(ONE)
    world.run(5_000)
    assert not cuts(world)


@pytest.mark.parametrize("weight", [Weight(-1), Weight(1, documents=-1), Weight(1, at=1 << 32), Weight(1, load_at=-1)])
def test_an_impossible_weight_is_rejected(weight: Weight) -> None:
    world = grown(0)
    state = world.leader_of(ONE).core.replica_set.placement.reporter._check(ONE, world.now_ms)
    assert isinstance(state, ShardState)
    node = world.nodes[NodeId("n1")]
    garbage = node.core.network.garbage_frames
    item = ReportItem(0, 1, [msgspec.structs.replace(state, weight=weight)], [], [])
    node.receive(NodeId("n2"), Lane.RAFT, item)
    assert node.core.network.garbage_frames == garbage + 1


def test_a_shard_is_not_split_repeatedly_for_one_large_document() -> None:
    """Each split would leave the document whole and create an empty shard. Shards never merge."""
    world = grown(1, split_bytes=200)
    client = world.client()
    for _ in range(3):
        numbers = [client.submit(Kind.SEND, "d0", "add", {"amount": 1 << 40}) for _ in range(COMMANDS_MIN)]
        world.run_until(lambda numbers=numbers: all(number in client.replies for number in numbers))
        world.run(REST_MS + 5_000)
    assert not cuts(world)
    create(world, [f"e{number}" for number in range(COMMANDS_MIN)])
    world.run_until(lambda: bool(cuts(world)), within_ms=10_000)


def test_an_idle_shard_that_grew_right_after_a_count_is_counted_again() -> None:
    world = grown(80)
    world.run(5_000)
    create(world, [f"e{number}" for number in range(COMMANDS_MIN)])
    world.run(REST_MS - 10_000)
    assert not cuts(world), "it rests"
    world.run_until(lambda: bool(cuts(world)), within_ms=20_000)
