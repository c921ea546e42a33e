"""Tests that messages between documents execute once across leader changes, and that the sender receives the outcome."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.documents.runtime import Settings
from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId, ShardId
from cluster.raft.effects import Effects
from cluster.raft.events import Read
from cluster.shard.messages.ready import ITSELF, ReadyBuilder
from cluster.shard.proposals import outbox_relay
from cluster.shard.proposals.dedup_gc import DedupGC
from cluster.shard.proposals.links import HOPS_AT_ONCE
from cluster.shard.proposals.outbox_relay import OutboxRelay
from cluster.shard.replica import ShardReplica
from tests.node.core.clients.purses import BELL, DIARY, FULL, SPACE, Purses
from tests.node.core.recoveries import recover
from tests.seeds import thinned


def test_coins_arrive_once_and_refused_ones_are_returned() -> None:
    purses = Purses()
    one, other = purses.apart()
    purses.ask(Kind.CREATE, one)
    purses.ask(Kind.CREATE, other)
    purses.pay(one, other, other, one, coins=10)
    purses.pay(one, other, coins=3)
    assert purses.coins(one, other) == [FULL - 20, FULL + 20]
    assert len(set(purses.world.records(one, SPACE))) == 1


def test_a_message_to_a_missing_document_bounces_unless_it_creates_its_target() -> None:
    purses = Purses("a")
    purses.pay("a", "nobody")
    assert purses.coins("a") == [FULL]
    purses.pay("a", "new", creates=True)
    purses.coins("a")
    assert purses.coins("a", "new") == [FULL - 10, FULL + 10]


@pytest.mark.slow
@pytest.mark.parametrize("side", [0, 1])
def test_sends_continue_when_the_leader_of_either_side_dies(side: int) -> None:
    purses = Purses()
    keys = purses.apart()
    for key in keys:
        purses.ask(Kind.CREATE, key)
    for _ in range(5):
        purses.pay(keys[0], keys[1], coins=2)
    purses.crash(purses.leader(keys[side]))
    purses.pay(keys[0], keys[1], coins=2)
    assert purses.coins(*keys) == [FULL - 12, FULL + 12]


def test_evicted_documents_resume_sending_under_a_new_leader() -> None:
    purses = Purses("a", cache_bytes_max=1)
    purses.crash(purses.leader("a"))
    purses.pay("a", "b", "a", coins=2, creates=True)
    purses.coins("a")
    assert purses.coins("a", "b") == [FULL - 2, FULL + 2]


def test_messages_from_a_deleted_document_still_arrive() -> None:
    purses = Purses("a", "heir")
    purses.pay("a", "heir", "heir")
    purses.ask(Kind.DELETE, "a")
    purses.world.run_until(lambda: not purses.live("a").parting)
    assert purses.coins("heir") == [2 * FULL]


def test_an_item_that_is_withdrawn_in_time_is_returned() -> None:
    purses = Purses("a", "b")
    leader = purses.leader("b")
    purses.pay("a", "b", within_ms=1)
    assert sum(purses.coins("a", "b")) == 2 * FULL
    assert leader is purses.leader("b")
    purses.pay("a", "b", "b")
    purses.ask(Kind.SEND, "a", "change_mind")
    assert sum(purses.coins("a", "b")) == 2 * FULL


def test_a_sender_learns_that_a_target_could_not_be_created_by_use() -> None:
    diaries = Purses("a", bundle=from_source(DIARY).encode())
    diaries.ask(Kind.SEND, "a", "tell", other="b")
    diaries.world.run_until(lambda: not diaries.live("a").sends)
    assert diaries.ask(Kind.READ, "a")["unheard"] == ["document:purse/b"]


@pytest.mark.slow
@pytest.mark.parametrize(("near", "asks"), [("b", False), ("a", True)])
def test_a_cycle_of_links_and_messages_backs_off(near: str, asks: bool) -> None:
    bells = Purses("a", "b", bundle=from_source(BELL).encode())
    bells.ask(Kind.SEND, "a", "hang", near=near, asks=asks)
    bells.world.run(1_000)
    assert HOPS_AT_ONCE / 2 <= bells.ask(Kind.READ, near)["rung"] < HOPS_AT_ONCE + 10


@pytest.mark.slow
def test_documents_with_more_targets_than_lanes_take_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outbox_relay, "LANES_MAX", 2)
    purses = Purses(*"abcdefgh")
    purses.pay("a", *"cdefgh", coins=2)
    purses.pay("b", *"cdefgh", coins=2)
    assert purses.coins(*"abcdefgh") == [FULL - 12, FULL - 12, *[FULL + 4] * 6]


@pytest.mark.slow
@pytest.mark.parametrize("senders_max", thinned([1, 4], 2))
def test_a_document_forgets_senders_with_nothing_in_flight(senders_max: int) -> None:
    purses = Purses("bank", *"abcdefgh", settings=Settings(senders_max=senders_max))
    for _ in range(3):
        for key in "abcdefgh":
            purses.pay(key, "bank", coins=2)
    assert purses.coins(*"abcdefgh", "bank") == [*[FULL - 6] * 8, FULL + 48]
    heard = purses.live("bank").heard
    assert heard is not None
    assert len(heard) <= senders_max
    assert heard.forgets
    assert len(set(purses.world.records("bank", SPACE))) == 1


@pytest.mark.slow
def test_a_full_document_forgets_senders_under_a_leader_that_did_not_see_it_fill(monkeypatch: pytest.MonkeyPatch) -> None:
    purses = Purses("bank", *"abcde", settings=Settings(senders_max=4))
    shard = purses.shard_of("bank")
    with monkeypatch.context() as patch:
        patch.setattr(DedupGC, "take", lambda dedup_gc, now_ms: ([], []))
        for key in "abcd":
            purses.pay(key, "bank", coins=2)
        purses.coins(*"abcd")
        purses.world.run_until(lambda: not any(node.core.replicas[shard].cache.unsaved for node in purses.world.holders(shard)))
        purses.crash(purses.leader("bank"))
    purses.pay("e", "bank", coins=2)
    assert purses.coins("e") == [FULL - 2]


def refused_by_raft(replica: ShardReplica, event: Read, turn: ReadyBuilder) -> None:
    replica.read_server.confirm_reads(Effects(reads_refused=[event.context]), turn)


def refused_by_its_health(replica: ShardReplica, event: Read, turn: ReadyBuilder) -> None:
    replica.read_server.refuse_reads(turn)


@pytest.mark.slow
@pytest.mark.parametrize("refuse", [refused_by_raft, refused_by_its_health])
def test_sends_continue_after_a_leader_could_not_confirm_that_it_leads(
    refuse: Callable[[ShardReplica, Read, ReadyBuilder], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    purses = Purses("a")
    handle, asked = ShardReplica.handle, []

    def handled(replica: ShardReplica, event: Any, now_ms: float, turn: ReadyBuilder) -> Effects:
        _, reads = replica.read_server.waiting._asked.get(event.context, (0, ())) if type(event) is Read else (0, ())
        if not asked and any(stream == ITSELF for stream, _ in reads):
            asked.append(event)
            refuse(replica, event, turn)
            return Effects()
        return handle(replica, event, now_ms, turn)

    monkeypatch.setattr(ShardReplica, "handle", handled)
    purses.pay("a", "a", coins=2)
    assert purses.coins("a") == [FULL]
    assert asked


@pytest.mark.slow
def test_sends_continue_after_a_split() -> None:
    purses = Purses("a", "b", "c", "d", shards=1)
    for one, other in ("ab", "bc", "cd", "da"):
        purses.pay(one, other, coins=2)
    purses.world.tell_system("split", {"shard": 1, "at": 1 << 31})
    purses.world.run_until(lambda: all(len(node.core.routing.map.shards) == 3 for node in purses.world.nodes.values()))
    for one, other in ("ab", "bc", "cd", "da"):
        purses.pay(one, other, coins=4)
    purses.world.run(1_000)
    assert purses.coins("a", "b", "c", "d") == [FULL] * 4


@pytest.mark.slow
def test_after_a_recovery_that_lost_the_answer_nothing_is_paid_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    """The only survivor of the sender's shard has the payment, and not what came of it."""
    purses = Purses(nodes=5, shards=3, registry=True)
    world = purses.world
    one = next(key for key in "abcdefghij" if purses.shard_of(key) == 3)
    other = next(key for key in "abcdefghij" if purses.shard_of(key) != 3 and purses.leader(key).name in ("n1", "n2"))
    for key in (one, other):
        purses.ask(Kind.CREATE, key)
    assert [node.name for node in world.holders(ShardId(3))] == ["n3", "n4", "n5"]
    with monkeypatch.context() as patch:
        patch.setattr(OutboxRelay, "take", lambda relay, now_ms, time_ms: [])
        purses.pay(one, other)
        world.run(1_000)
        world.cut_off("n3", "n4", "n5")
    assert purses.coins(one, other) == [FULL - 10, FULL + 10]
    for name in ("n4", "n5"):
        world.nodes[NodeId(name)].crash()
    world.cut.clear()
    survivor = world.nodes[NodeId("n3")].core.replicas[ShardId(3)]
    assert survivor.cache.get(SPACE, one).sends
    recover(world, "n4", "n5")
    purses.client = world.client("n1")
    assert purses.coins(one, other) == [FULL - 10, FULL + 10]
    assert purses.live(one).epoch > 1
