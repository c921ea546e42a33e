"""Tests for thawing a document whose replicas all differ: all replicas, even offline ones, adopt the operator's choice."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId, NodeId
from cluster.shard.apply import thaws as thawing
from cluster.shard.divergence import freeze
from cluster.shard.messages.divergence import Resolution
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.document import FREEZE_AFTER_DIVERGENCE
from cluster.shard.storage.engine import Family
from tests.node.core.divergence.frozen_documents import erase, frozen_world, order, thaw
from tests.node.core.nondeterminism import (
    MARKER,
    claim,
    followers_of,
    healed,
    leader_of,
    planted,
    replica_of,
    reports,
    restarted,
    state,
)
from tests.node.core.tally import session_id
from tests.node.core.world import Client, World, failure_of


def test_all_replicas_resume_from_the_chosen_one() -> None:
    world, client = frozen_world()
    chosen = followers_of(world)[1]
    assert claim(client, 2, "ann").failure is not None
    thawed = thaw(client, order(chosen, 2))
    assert (thawed.failure, thawed.epoch, thawed.index) == (None, 2, 3)
    world.run(500)
    assert len(set(world.records("a", "board"))) == 1
    assert {state(node)["board"][1]["owner"] for node in world.nodes.values()} == {f"host-of-{chosen.name}"}
    assert claim(client, 2, "ann").index == 4
    world.run(3_000)
    assert len(set(world.records("a", "board"))) == 1
    for node in world.nodes.values():
        restarted(world, node)
    assert len(set(world.records("a", "board"))) == 1, "replay comes to the same"


def test_commands_before_a_thaw_in_its_entry_are_not_part_of_the_new_chain() -> None:
    """A replica that never heard of the freeze runs commands that others refuse. It must still be equal after the thaw."""
    world, client = frozen_world()
    unaware = followers_of(world)[0]
    replica_of(unaware).cache.get("board", "a").frozen = ""
    leader = replica_of(leader_of(world)).cache.get("board", "a")
    refused = client.operation(Kind.SEND, "a", "claim", {"cell": 9, "owner": "ann"}, space="board")
    ordered = client.operation(Kind.THAW, "a", "", order(followers_of(world)[1], 2), space="board", principal="root@acme")
    applied = leader.applied_through
    client.submit_all(refused, ordered)
    world.run_until(lambda: ordered.id in client.replies)
    assert (client.replies[ordered.id][0].failure, leader.applied_through > applied) == (None, True)
    assert failure_of(client.replies[refused.id][0]).reason == "DOCUMENT_FROZEN"
    world.run(500)
    assert len(set(world.records("a", "board"))) == 1


def test_retries_that_the_record_remembers_are_not_executed_again() -> None:
    world, client = frozen_world()
    chosen = followers_of(world)[0]
    thaw(client, order(chosen, 2))
    again = claim(client, 1, MARKER, session=session_id(5), sequence=1)
    assert (again.failure, again.epoch, again.index, again.payload) == (None, 1, 2, f'"host-of-{chosen.name}"'.encode())
    assert claim(client, 2, "ben", session=session_id(5), sequence=2).index == 4


def test_watchers_get_the_full_view_in_the_new_epoch() -> None:
    world, client = frozen_world()
    client.submit(Kind.WATCH, "a", space="board", credit=100_000)
    world.run_until(lambda: bool(client.deltas))
    before = len(client.deltas)
    thaw(client, order(followers_of(world)[0], 2))
    world.run_until(lambda: len(client.deltas) > before)
    delta = client.deltas[-1]
    assert (delta.reset, delta.epoch, delta.index, delta.failure) == (True, 2, 3, None)


def test_an_offline_replica_converges_after_rejoining() -> None:
    world, client = frozen_world()
    away = followers_of(world)[0]
    away.crash()
    chosen = leader_of(world)
    client = world.client(chosen.name)
    assert thaw(client, order(chosen, 2)).failure is None
    assert claim(client, 3, "ann").failure is None
    away.boot()
    world.run_until(world.settled)
    world.run_until(lambda: len(set(world.records("a", "board"))) == 1)
    assert not replica_of(away).cache.get("board", "a").frozen


def test_a_voter_that_missed_the_freeze_keeps_its_state_and_is_frozen_too() -> None:
    """A frozen replica and a copy of it must not outvote the voter that was away: an operator may choose its state."""
    world, _ = frozen_world()
    leader, (copy, sleeper) = leader_of(world), followers_of(world)
    copied = replica_of(copy)
    copied.cache.adopt(DocumentId("board", "a"), replica_of(leader).cache.get("board", "a").record(), ReadyBuilder().batch)
    replica_of(sleeper).cache.get("board", "a").frozen = ""
    client = world.client(leader.name)
    assert failure_of(claim(client, 9, "ann")).reason == "DOCUMENT_FROZEN"
    assert state(sleeper)["board"][9]["owner"] == "ann"
    world.run_until(lambda: bool(replica_of(sleeper).cache.get("board", "a").frozen))
    world.run(3_000)
    assert not any(node.core.replica_set.divergences.reports.open for node in world.nodes.values())
    assert not any(replica_of(node).health.diverged for node in world.nodes.values())
    assert state(sleeper)["board"][9]["owner"] == "ann", "it is kept for who chooses"
    assert thaw(client, order(sleeper, 2)).failure is None
    world.run(500)
    assert len(set(world.records("a", "board"))) == 1
    assert state(leader)["board"][9]["owner"] == "ann"


def test_a_thaw_does_not_wait_for_a_voter_that_could_not_undo_the_freeze() -> None:
    """The leader compares again, and the voter that is away could agree with either. But both are frozen."""
    world, client = frozen_world()
    leader, (follower, away) = leader_of(world), followers_of(world)
    away.crash()
    detector = leader.core.replica_set.divergences
    detector.reports.keep(msgspec.structs.replace(detector.reports.all()[0], remedy=Resolution.WAITING, sides=()))
    world.run(3_000)
    assert not detector.reports.open
    told = order(follower, 2)
    assert client.call(Kind.THAW, "a", "", told, space="board", principal="root@acme").failure is None


def test_a_thaw_that_is_repeated_late_or_wrong_changes_nothing() -> None:
    world, client = frozen_world()
    chosen = followers_of(world)[0]
    right = order(chosen, 2)
    wrong: list[tuple[dict[str, object], str]] = [
        (order(chosen, 1), "already in epoch 1"),
        (order(chosen, 2, reason=" "), "reason"),
        (order(chosen, 2, record=b"nothing"), "invalid checkpoint"),
        (order(chosen, 2, record=b"x" * (thawing.RECORD_BYTES_MAX + 1)), str(thawing.RECORD_BYTES_MAX)),
        ({"epoch": 2}, "invalid thaw request"),
    ]
    for told, why in wrong:
        refused = failure_of(thaw(client, told))
        assert (refused.applied, why in refused.message) == ("no", True), refused
    assert thaw(client, right).failure is None
    records = world.records("a", "board")
    again = failure_of(thaw(client, right))
    assert "not frozen" in again.message
    assert world.records("a", "board") == records


def test_a_report_that_comes_after_the_thaw_does_not_freeze_again() -> None:
    """The leader tells all replicas how a divergence ended, however late they come back."""
    world, client = frozen_world()
    late = reports(world)[leader_of(world).name][0]
    assert thaw(client, order(followers_of(world)[0], 2)).failure is None
    world.run(500)
    for node in world.nodes.values():
        freeze(replica_of(node), late, ReadyBuilder())
        assert not replica_of(node).cache.get("board", "a").frozen
    assert claim(client, 4, "cid").failure is None


def test_a_document_that_is_the_same_everywhere_is_not_thawed() -> None:
    world = planted(lambda name: "")
    client = world.client(leader_of(world).name)
    refused = failure_of(thaw(client, order(leader_of(world), 2)))
    assert (refused.reason, "not frozen" in refused.message) == ("INVALID_REQUEST", True)
    assert msgspec.msgpack.decode(world.records("a", "board")[0])[2] == 1, "its epoch"


SECRET = "what-ann-said"


def with_secret(world: World) -> list[str]:
    """The nodes that have the secret in a history or in the document."""
    return [
        node.name
        for node in world.nodes.values()
        if SECRET.encode() in replica_of(node).cache.get("board", "a").record()
        or any(SECRET.encode() in value for _, value in node.engine.scan(Family.HISTORY, b"", b"\xff" * 16))
    ]


def with_one_frozen_early(leaks: Callable[[NodeId], str]) -> tuple[World, Client]:
    """A follower has heard of a freeze before it applies the commands that follow here."""
    world = planted(leaks)
    client = world.client(leader_of(world).name)
    assert claim(client, 1, SECRET).failure is None
    world.run(300)
    replica_of(followers_of(world)[0]).cache.get("board", "a").frozen = FREEZE_AFTER_DIVERGENCE
    return world, client


def test_a_follower_that_froze_early_keeps_no_history_that_the_others_have_erased() -> None:
    world, client = with_one_frozen_early(lambda name: f"host-of-{name}")
    last = [
        client.operation(Kind.SEND, "a", "claim", {"cell": 1, "owner": MARKER}, space="board"),
        client.operation(Kind.ERASE, "a", "", {"reason": "she asked", "history": True}, space="board", principal="root@acme"),
    ]
    client.submit_all(*last)
    world.run_until(lambda: all(each and each[0].remedy is Resolution.FROZEN for each in reports(world).values()))
    assert [client.replies[each.id][0].failure for each in last] == [None, None]
    assert thaw(client, order(leader_of(world), 2)).failure is None
    world.run(500)
    assert len(set(world.records("a", "board"))) == 1
    assert with_secret(world) == []


def test_an_early_frozen_follower_keeps_no_erased_document_whose_key_is_reused() -> None:
    """A repair brings the history of the present epoch, and the erasure is in the one before."""
    world, client = with_one_frozen_early(lambda name: "")
    last = [
        client.operation(Kind.SEND, "a", "claim", {"cell": 2, "owner": "ben"}, space="board"),
        client.operation(Kind.ERASE, "a", "", {"reason": "she asked"}, space="board", principal="root@acme"),
        client.operation(Kind.CREATE, "a", space="board"),
    ]
    client.submit_all(*last)
    world.run_until(lambda: healed(world))
    assert [client.replies[each.id][0].failure for each in last] == [None] * 3
    assert with_secret(world) == []


def test_nothing_is_erased_of_a_document_that_its_leader_has_frozen() -> None:
    world, client = frozen_world()
    replica_of(followers_of(world)[0]).cache.get("board", "a").frozen = ""  # it has not heard of it
    records = world.records("a", "board")
    refused = failure_of(erase(client, history=False))
    assert (refused.reason, refused.applied) == ("DOCUMENT_FROZEN", "no")
    world.run(300)
    assert world.records("a", "board") == records
