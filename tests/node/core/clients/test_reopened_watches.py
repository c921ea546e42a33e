"""Tests for reopening a watch under the same ID after the client has lost its connection to the gateway."""

from __future__ import annotations

import msgspec
import pytest

from cluster.foundation.session.operations import Kind
from tests.node.core.clients.calls import deployed, elsewhere
from tests.node.core.lobby import leader_of, name_of, send, view, watch, with_lobby
from tests.node.core.world import Client, failure_of


def again(client: Client, number: int, index: int, credit: int = 1 << 20, arguments: object = None) -> None:
    """Open the watch again after this position."""
    place = {"epoch": 1, "index": index, "credit": credit}
    opening = client.operation(Kind.WATCH, "one", "", arguments, space="lobby", principal="bob@acme", **place)
    client.submit_all(msgspec.structs.replace(opening, id=number))


def test_a_reopened_watch_resumes_without_its_document_noticing() -> None:
    world, client = with_lobby()
    leader = leader_of(world)
    for bob in (world.client(leader.name), elsewhere(world)):
        before = view(client)
        number = watch(bob, "bob")
        held = bob.deltas[-1].index
        send(client, "note", text="lost on its way to bob")
        world.run(50)
        bob.deltas.clear()
        bob.replies.clear()
        again(bob, number, held)
        world.run(50)
        assert [(delta.from_index, delta.reset) for delta in bob.deltas] == [(held, False)]
        assert [reply.failure for reply in bob.replies[number]] == [None], "it is answered again, once"
        assert view(client)["heard"] == [*before["heard"], f"+{name_of(bob, number, 'bob')}"]


@pytest.mark.slow
@pytest.mark.parametrize("missed", [0, 3])
def test_in_flight_changes_for_the_previous_connection_do_not_stall_the_watch(missed: int) -> None:
    """The document changes faster than a message travels: there is always one of them."""
    world, _ = with_lobby()
    bob = elsewhere(world)
    number = watch(bob, "bob", credit=1 << 20)
    world.delay_ms = lambda sender, receiver, lane: 30.0 if bob.node.name in (sender, receiver) else 0.0
    writer = world.client(leader_of(world).name)

    def write(times: int) -> None:
        for _ in range(times):
            writer.submit(Kind.SEND, "one", "note", {"text": "x"}, space="lobby")
            world.run(5)

    write(20)
    held = bob.deltas[-1 - missed].index
    bob.deltas.clear()
    again(bob, number, held)
    write(60)
    assert len(bob.deltas) > 40
    for delta in bob.deltas:
        assert (delta.from_index, delta.reset) == (held, False), "nothing is missing, and nothing comes twice"
        held = delta.index


def asked_twice(credit: int, arguments: object = None) -> tuple[Client, int]:
    """A watch is opened again twice. The first reply is on its way when the second request leaves, which has these."""
    world, _ = with_lobby()
    bob = elsewhere(world)
    number = watch(bob, "bob")
    held = bob.deltas[-1].index
    world.delay_ms = lambda sender, receiver, lane: 30.0
    again(bob, number, held)
    world.run(110)
    assert len(bob.replies[number]) == 1
    again(bob, number, held, credit, arguments)
    return bob, number


def test_credit_is_not_lost_when_the_reply_to_an_earlier_request_comes_first() -> None:
    """The credit must not reach the leader before the second request opens the watch."""
    bob, number = asked_twice(credit=1)
    bob.node.core.clients.streams.grant(bob.number, number, 1 << 20)
    bob.world.run(500)
    send(bob, "close")
    bob.world.run(500)
    assert b"closed" in bob.deltas[-1].body
    assert len(bob.replies[number]) == 2


def test_a_refusal_is_not_lost_when_the_reply_to_an_earlier_request_comes_first() -> None:
    bob, _ = asked_twice(1 << 20, {"unknown": {}})
    bob.world.run(500)
    assert failure_of(bob.deltas[-1]).reason == "INVALID_ARGUMENTS"


@pytest.mark.slow
@pytest.mark.parametrize("remote", [False, True])
@pytest.mark.parametrize("after_ms", [0, 20, 50, 80, 110])
def test_a_watch_that_ends_while_reopening_is_answered_once(remote: bool, after_ms: int) -> None:
    world, _ = with_lobby()
    writer = world.client(leader_of(world).name)
    bob = elsewhere(world) if remote else world.client(writer.node.name)
    number = watch(bob, "bob")
    world.delay_ms = lambda sender, receiver, lane: 30.0
    writer.submit(Kind.SEND, "one", "ban", {"agent": "bob"}, space="lobby")
    world.run(after_ms)
    bob.replies.clear()
    bob.order.clear()
    again(bob, number, bob.deltas[0].index)
    world.run(500)
    assert len(bob.replies.get(number, ())) == 1
    assert "PERMISSION_DENIED" in [event.failure.reason for event in bob.order if event.failure is not None]


def test_other_viewers_get_nothing_if_the_presence_value_is_unchanged() -> None:
    world = deployed(seed=1)
    leader = leader_of(world)
    bob, others = world.client(leader.name), world.client()
    place = {"space": "cursors", "principal": "bob@acme"}
    number = bob.submit(Kind.WATCH, "one", '{"at":3}', None, **place)
    others.submit(Kind.WATCH, "one", "", None, space="cursors")
    world.run(200)
    assert b'"at":3' in others.deltas[0].body
    for cursor, sent in (('{"at":3}', 1), ('{"at":4}', 2), ("", 3)):
        opening = bob.operation(Kind.WATCH, "one", cursor, None, epoch=1, index=bob.deltas[-1].index, **place)
        bob.submit_all(msgspec.structs.replace(opening, id=number))
        world.run(200)
        assert len(others.deltas) == sent, cursor


def test_the_watch_id_cannot_be_reused_for_another_document() -> None:
    _, client = with_lobby()
    number = watch(client, "bob")
    other = client.operation(Kind.WATCH, "two", "", None, space="lobby", principal="bob@acme")
    client.replies.clear()
    client.submit_all(msgspec.structs.replace(other, id=number))
    assert failure_of(client.reply_to(number)).reason == "INVALID_REQUEST"
    assert len(view(client)["here"]) == 1
