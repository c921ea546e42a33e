"""Tests that a leader's updates to a watch group reach every viewer and are then acknowledged to the leader."""

from __future__ import annotations

import pytest

from cluster.foundation.session.operations import Kind
from cluster.node.core.clients import streams
from cluster.node.core.clients.streams import Streams
from cluster.node.core.clients.watches import Watch
from cluster.shard.messages.ready import AnswerItem, ReadyBuilder
from cluster.shard.reads.viewers import WatchGroupLimits
from tests.node.core.clients.calls import LIMITS
from tests.node.core.world import Client, World, tallies

VIEWERS = 12


def gathered(limits: WatchGroupLimits = LIMITS) -> tuple[World, list[Client], Client]:
    """A document, its viewers at a node that does not lead, and somebody who changes it there."""
    world, _ = tallies("a", shards=1, watch_group_limits=limits)
    leader = world.leader("a")
    gateway = next(node for node in world.nodes.values() if node is not leader)
    viewers = [world.client(gateway.name) for _ in range(VIEWERS)]
    for viewer in viewers:
        viewer.submit(Kind.WATCH, "a")
    writer = world.client(leader.name)
    for _ in range(2):  # those who came first join the others
        change(world, viewers, writer)
    return world, viewers, writer


def change(world: World, viewers: list[Client], writer: Client) -> None:
    """Change the document, and wait until these viewers have seen it."""
    at = writer.insist(Kind.SEND, "a", "add", {"amount": 1}).index
    world.run_until(lambda: all(viewer.deltas and viewer.deltas[-1].index >= at for viewer in viewers))


def test_a_change_reaches_all_viewers_of_a_node_in_one_message(monkeypatch: pytest.MonkeyPatch) -> None:
    world, viewers, writer = gathered()
    sent: list[AnswerItem] = []
    send_now = ReadyBuilder.send_now

    def counted(turn: ReadyBuilder, node: object, item: object) -> None:
        if isinstance(item, AnswerItem) and item.deltas:
            sent.append(item)
        send_now(turn, node, item)  # type: ignore[arg-type]

    monkeypatch.setattr(ReadyBuilder, "send_now", counted)
    monkeypatch.setattr(streams, "WATCHES_SERVED_AT_ONCE", 5)
    for number in range(1, 4):
        change(world, viewers, writer)
        assert len(sent) == number
    assert all([delta.reset for delta in viewer.deltas] == [True, *[False] * (len(viewer.deltas) - 1)] for viewer in viewers)


def test_a_viewer_without_credit_leaves_the_watch_group_and_later_resumes() -> None:
    world, viewers, writer = gathered()
    slow = viewers[0]
    (watch,) = slow.node.core.clients.streams._streams[slow.number].watches.values()
    watch.credit_bytes = 1
    change(world, viewers, writer)
    seen = len(slow.deltas)
    for _ in range(3):
        change(world, viewers[1:], writer)
    assert len(slow.deltas) == seen
    slow.node.core.clients.streams.grant(slow.number, watch.operation.id, 10_000)
    world.run_until(lambda: slow.deltas[-1].index == viewers[1].deltas[-1].index)
    assert len(slow.deltas) == seen + 1, "it gets everything in one patch"
    assert not slow.deltas[-1].reset
    change(world, viewers, writer)


def test_a_response_waits_for_lagging_watches_and_scans_no_others(monkeypatch: pytest.MonkeyPatch) -> None:
    """A stream may have thousands of watches, and be answered all the time."""
    world, viewers, writer = gathered()
    viewer = viewers[0]
    for key in "bcd":
        writer.insist(Kind.CREATE, key)
        viewer.insist(Kind.WATCH, key)
    looked_at: list[int] = []
    serve = Streams._serve_member

    def counted(streams: Streams, number: int, watch: Watch, now_ms: float) -> int:
        looked_at.append(watch.operation.id)
        return serve(streams, number, watch, now_ms)

    monkeypatch.setattr(Streams, "_serve_member", counted)
    monkeypatch.setattr(streams, "WATCHES_SERVED_AT_ONCE", 0)
    for _ in range(2):
        at = writer.insist(Kind.SEND, "a", "add", {"amount": 1}).index
        world.run(50)
        assert viewer.deltas[-1].index < at
        assert viewer.insist(Kind.READ, "b").failure is None
        (behind,) = [delta for delta in viewer.deltas if delta.index == at]
        assert looked_at == [behind.watch]
        looked_at.clear()


def test_a_turn_forwards_a_limited_number_of_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each viewer may lack hundreds, and everybody else waits for the turn."""
    world, viewers, writer = gathered()
    with monkeypatch.context() as late:
        late.setattr(streams, "WATCHES_SERVED_AT_ONCE", 0)
        for _ in range(3):
            at = writer.insist(Kind.SEND, "a", "add", {"amount": 1}).index
            world.run(50)
    before = [len(viewer.deltas) for viewer in viewers]
    monkeypatch.setattr(streams, "DELTAS_PASSED_AT_ONCE", 4)
    here = viewers[0].node.core.clients.streams
    here._serve_watch_groups(world.now_ms)
    passed = [len(here._streams[viewer.number].out_deltas) for viewer in viewers]
    assert sorted(passed) == [*[0] * (VIEWERS - 2), 3, 3]
    world.run_until(lambda: all(viewer.deltas[-1].index == at for viewer in viewers))
    assert [len(viewer.deltas) for viewer in viewers] == [count + 3 for count in before]


def test_a_leader_regains_its_credit_even_if_all_viewers_have_left() -> None:
    world, viewers, writer = gathered(WatchGroupLimits(2, 1, 1))
    watch_groups = viewers[0].node.core.clients.streams._watch_groups
    for _ in range(3):
        change(world, viewers, writer)
    for viewer in viewers:
        ending = viewer.operation(Kind.UNWATCH, "a")
        ending.id = viewer.deltas[0].watch
        viewer.node.core.submit(viewer.number, [ending], world.now_ms)
    writer.insist(Kind.SEND, "a", "add", {"amount": 1})
    world.run(100)
    assert (watch_groups._watch_groups, watch_groups.late_groups, watch_groups.passed_on) == ({}, {}, [])


def test_a_viewer_that_runs_out_of_credit_during_a_reopen_later_resumes() -> None:
    """Its earlier subscription puts it in a watch group, which it leaves when its credit runs out."""
    world, _ = tallies("a", shards=1, watch_group_limits=LIMITS)
    leader = world.leader("a")
    gateway = world.others(leader)[0]
    slow, other, writer = world.client(gateway.name), world.client(gateway.name), world.client(leader.name)
    watch = slow.call(Kind.WATCH, "a").id
    other.call(Kind.WATCH, "a")
    world.delay_ms = lambda sender, receiver, lane: 200.0 if sender == gateway.name else 0.0
    again = slow.operation(Kind.WATCH, "a", epoch=slow.deltas[-1].epoch, index=slow.deltas[-1].index, credit=1)
    again.id = watch
    slow.submit_all(again)
    for _ in range(3):
        change(world, [other], writer)
    world.run_until(lambda: len(slow.replies[watch]) == 2, 2_000)
    gateway.core.clients.streams.grant(slow.number, watch, 10_000)
    change(world, [slow], writer)
