"""Tests that a client keeps its connection and its presence value when it resumes a watch at another gateway."""

from __future__ import annotations

import itertools

import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.foundation.session.operations import Kind
from cluster.shard.proposals.connections import GRACE_MS
from tests.node.core.lobby import DEAF, SOURCE, leader_of, lobbies, send, view, watch
from tests.node.core.world import Client, World

SESSION = b"s" * 16
WITH_CURSORS = SOURCE.replace(
    "class Full(", "from cluster import Presence, Record\n\nclass Cursor(Record):\n    at: int\n\nclass Full("
).replace("    closed: bool", "    cursors: Presence[Cursor] = field.public()\n    closed: bool")


def open_at(world: World, node: str, cursor: str = '{"at":1}', session: bytes = SESSION) -> Client:
    """Start to open Ann's watch 1 at a gateway."""
    client = world.client(node)
    client.next_id = 1
    client.submit(Kind.WATCH, "one", cursor, None, space="lobby", principal="ann@acme", session=session)
    return client


def close(client: Client) -> None:
    client.node.core.clients.close_stream(client.number)


def connection(client: Client) -> str:
    assert client.reply_to(1).failure is None
    return client.node.core.clients.streams.connection(client.number, "ann@acme", 1)


def cursors(world: World) -> bytes:
    return leader_of(world).core.replicas[world.shard_of("one", "lobby")].fanout._watched["lobby", "one"].shown.whole()


def observed_lobby() -> tuple[World, Client]:
    world, observer = lobbies(WITH_CURSORS)
    watch(observer, "bob")
    return world, observer


def heard_of_ann(observer: Client) -> list[str]:
    return [each for each in view(observer)["heard"] if "ann@" in each]


@pytest.mark.parametrize(("old", "new"), [*itertools.permutations(["n1", "n2", "n3"], 2), ("n2", "n2")])
def test_other_viewers_notice_nothing(old: str, new: str) -> None:
    world, observer = observed_lobby()
    first = open_at(world, old)
    name = connection(first)
    world.run(100)
    deltas = len(observer.deltas)
    second = open_at(world, new)
    assert connection(second) == name
    close(first)
    world.run(GRACE_MS + 1000)
    assert (heard_of_ann(observer), len(observer.deltas)) == (["+" + name], deltas)

    close(second)
    world.run(100)
    assert (heard_of_ann(observer), cursors(world)) == (["+" + name, "-" + name], b"{}")


@pytest.mark.parametrize(("cursor", "shown"), [('{"at":2}', '{"NAME":{"at":2}}'), ("", "{}")])
@pytest.mark.parametrize("abandoned_last", [False, True])
def test_the_value_of_the_remaining_watch_is_shown(cursor: str, shown: str, abandoned_last: bool) -> None:
    world, _ = observed_lobby()
    clients = {}
    for node, value in [("n1", '{"at":1}'), ("n2", cursor)][:: -1 if abandoned_last else 1]:
        name = connection(clients.setdefault(node, open_at(world, node, value)))
    close(clients["n1"])
    world.run(100)
    assert cursors(world).decode() == shown.replace("NAME", name)


def test_a_watch_that_overtakes_its_own_connect_command_is_retried() -> None:
    world, observer = observed_lobby()
    old, new = (name for name, node in world.nodes.items() if node is not leader_of(world))
    first, second = open_at(world, old), open_at(world, new)
    world.run(1000)
    assert connection(first) == connection(second)
    assert heard_of_ann(observer) == ["+" + connection(first)]


@pytest.mark.parametrize("session", [b"", b"t" * 16])
def test_other_sessions_have_their_own_connections(session: bytes) -> None:
    world, _ = observed_lobby()
    assert connection(open_at(world, "n1", session=session and SESSION)) != connection(open_at(world, "n2", session=session))


@pytest.mark.parametrize("first_leaves", [False, True])
def test_new_code_that_refuses_a_connection_ends_all_its_watches(first_leaves: bool) -> None:
    world, operator = lobbies(DEAF)
    clients = [open_at(world, node, "") for node in ("n1", "n2")]
    assert len({connection(client) for client in clients}) == 1
    send(operator, "close")
    if first_leaves:
        close(clients.pop(0))
    operator.deploy("lobby", from_source(SOURCE).encode())
    world.run_until(lambda: all(client.deltas[-1].failure for client in clients))
    assert {client.deltas[-1].failure.reason for client in clients} == {"HANDLER_REFUSED"}
