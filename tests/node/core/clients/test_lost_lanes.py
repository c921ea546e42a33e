"""Tests for the failure of one connection class (`Lane`) to a peer while the others keep carrying frames."""

from __future__ import annotations

import pytest

from cluster.foundation.session.operations import Kind
from tests.node.core.world import tallies


@pytest.mark.parametrize("quiet_ms", [0, 150], ids=["at once", "after a round of heartbeats"])
def test_a_gateway_learns_that_its_watches_are_closed_before_it_gets_another_answer(quiet_ms: int) -> None:
    """Else its client is answered, and a watch that seems open does not show the change."""
    world, _ = tallies("a", shards=1)
    leader = world.leader("a")
    client = world.client(world.others(leader)[0].name)
    number = client.submit(Kind.WATCH, "a")
    assert client.reply_to(number).failure is None
    watch = client.node.core.clients.streams._streams[client.number].watches[number]

    leader.core.network.on_disconnected(client.node.name, False, world.now_ms)
    world.run(quiet_ms)
    reply = client.call(Kind.SEND, "a", "add", {"amount": 1})
    assert reply.failure is not None or watch.opening or watch.index >= reply.index

    leader.core.network.on_connected(client.node.name, world.now_ms)
    reply = client.insist(Kind.SEND, "a", "add", {"amount": 1})
    world.run_until(lambda: watch.index == reply.index)
