"""Tests that no reply carries the ID of an ended watch, even if the nodes that served it still respond."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from cluster.errors import NotLeader, PermissionDenied
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Delta, Kind, Operation
from cluster.ids import ShardId
from tests.node.core.world import Client, World, tallies

SHARD = ShardId(1)


def watching(*, at_leader: bool = True) -> tuple[World, Client, int]:
    """A client with a watch that was answered."""
    world, _ = tallies("a", shards=1)
    leader = world.leader("a")
    client = world.client((leader if at_leader else world.others(leader)[0]).name)
    watch = client.submit(Kind.WATCH, "a")
    assert client.reply_to(watch).failure is None
    del client.replies[watch]
    return world, client, watch


def open_again(world: World, client: Client, watch: int) -> None:
    """What the node does when a watch has lost its leader. Its client does not notice."""
    streams = client.node.core.clients.streams
    streams._resubscribe(client.number, streams._streams[client.number].watches[watch], world.now_ms)


def with_id(client: Client, kind: Kind, identifier: int) -> Operation:
    return replace(client.operation(kind, "a"), id=identifier)


@pytest.mark.parametrize("at_leader", [True, False])
def test_an_unwatch_has_one_reply_although_the_watch_is_refused_in_the_same_turn(at_leader: bool) -> None:
    world, client, watch = watching(at_leader=at_leader)
    leader = world.leader("a")
    open_again(world, client, watch)
    client.submit_all(with_id(client, Kind.UNWATCH, watch))
    leader.core.replicas[SHARD].request_tracker.answer_all(leader.core._turn)  # as when it stops leading
    world.run(200)
    assert [reply.failure for reply in client.replies[watch]] == [None]
    assert not client.node.core.clients.streams._streams[client.number].ended


def test_the_id_of_a_watch_can_be_used_as_soon_as_its_end_is_answered() -> None:
    world, client, watch = watching()
    client.submit_all(with_id(client, Kind.UNWATCH, watch))
    assert client.node.core.clients.streams.deliveries(world.now_ms)  # before the replica has stepped
    client.submit_all(with_id(client, Kind.READ, watch))
    assert client.reply_to(watch).payload


def test_no_reply_follows_the_end_of_a_watch_when_a_node_queried_earlier_is_lost() -> None:
    world, client, watch = watching(at_leader=False)
    streams, leader = client.node.core.clients.streams, world.leader("a")
    (other,) = world.others(leader, client.node)

    def ends(error: NotLeader | PermissionDenied) -> list[Delta]:
        return [Delta(watch, 0, 0, 0, 0, failure=failure_of(error))]

    with pytest.MonkeyPatch.context() as misled:
        misled.setattr(client.node.core.clients.routes, "locate", lambda shard: other.name)
        open_again(world, client, watch)
    other.paused_until_ms = world.now_ms + 1_000
    streams.handle_responses(client.number, other.name, ends(NotLeader("of an earlier subscription")), [], world.now_ms)
    world.run(300)
    streams.handle_responses(client.number, leader.name, ends(PermissionDenied("no more")), [], world.now_ms)
    streams.node_lost(other.name, world.now_ms)
    client.node.turn()
    assert client.deltas[-1].failure is not None
    assert watch not in client.replies
