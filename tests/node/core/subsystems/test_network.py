"""Tests for how a node reacts to heartbeats, invalid frames and connection events, against scripted peers and routers."""

from unittest.mock import Mock

import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import router_id
from cluster.node.core import node_metadata
from cluster.node.core.files.fetcher import ANSWER_MS
from cluster.node.core.peers import frames
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.liveness import Fenced, GroupLiveness, Heartbeat, HeartbeatReply, digest_of
from cluster.node.core.peers.receipts import NO_COUNTS, Receipt
from cluster.node.core.routers import FORGET_TIMEOUTS, AttachedRouter
from cluster.shard.messages.files import FileArchived, PartRequest
from cluster.shard.messages.ready import AnswerItem, BundleRequest, CloseItem, CompiledItem, ForwardItem, InquiryItem, ResetItem
from tests.node.core.lone_node import LoneNode, summarize
from tests.node.core.snapshot.stubs import make_replica
from tests.node.core.tally import BUNDLE

UNPACK = {Lane.RAFT: frames.unpack_raft, Lane.BULK: frames.unpack_bulk, Lane.LIVENESS: frames.unpack_liveness}
ROUTER = router_id("r1", bytes)


def take_output(node, kind, step=False):
    """Return the messages of one type that leave the node now, with their receivers."""
    output = node.core.step(node.now_ms, int(node.now_ms)) if step else node.core.flush(node.now_ms)
    node.engine.write(output.batch)
    return [(peer, each) for peer, lane, frame in output.frames for each in UNPACK[lane](frame) if isinstance(each, kind)]


def list_receivers(node, kind=Heartbeat):
    return [peer for peer, _ in take_output(node, kind, step=True)]


def start(*arguments, **options):
    """Return a node that has just sent a round, and has nothing left to do."""
    node = LoneNode(*arguments, **options)
    list_receivers(node)
    assert (node.core.busy, node.core.calls_for_turn) == (False, False)
    return node


def attach(node):
    node.network.routers.attached[ROUTER] = AttachedRouter("r1", 1, "", "", node.now_ms)
    node.network.on_connected(ROUTER, node.now_ms)


@pytest.mark.parametrize(
    ("fields", "timeout_ms", "at_once"),
    [
        ({}, 600, False),
        ({}, 599, True),
        ({"led": ()}, 600, True),
        ({"digest": b"new"}, 600, True),
        ({"urgent": True}, 600, True),
    ],
)
def test_a_heartbeat_is_acknowledged_with_the_next_round_unless_somebody_waits(fields, timeout_ms, at_once):
    node = start(election_timeout_ms=timeout_ms)
    attach(node)
    node.hear(ROUTER)
    list_receivers(node)

    for peer in ["n3"] if "urgent" in fields else ["n3", ROUTER]:
        node.receive(peer, Heartbeat(1, peer.encode(), 99, **{"digest": digest_of(()), "led": None} | fields))
        assert node.core.calls_for_turn or not at_once
        assert len(take_output(node, HeartbeatReply)) == at_once


@pytest.mark.parametrize(
    ("nodes", "after_ms", "urgent", "joins"),
    [(3, 49, False, False), (3, 50, True, True), (9, 50, False, True), (9, 50, True, False)],
)
def test_a_round_that_is_nearly_due_joins_the_round_of_a_peer(nodes, after_ms, urgent, joins):
    node = start(nodes=nodes)
    node.now_ms += after_ms
    node.hear("n1", urgent=urgent)
    assert bool(list_receivers(node)) == joins


@pytest.mark.parametrize(("nodes", "greeted"), [(3, ["n1", "n2", "n3"]), (9, ["n2"])])
def test_a_peer_that_lacks_the_leader_list_gets_it_in_the_next_turn(nodes, greeted):
    node = start(nodes=nodes)
    for lose_list in (
        lambda: node.network.on_connected("n2", node.now_ms),
        lambda: node.receive("n2", HeartbeatReply(1, b"n2", 0, True, ())),
    ):
        lose_list()
        assert node.core.calls_for_turn
        assert (list_receivers(node), node.network.heartbeats.greeting_due) == (greeted, False)

    node.network.on_frame_lost("n3", Lane.LIVENESS, node.now_ms)
    node.now_ms += 100
    assert [peer for peer, beat in take_output(node, Heartbeat, step=True) if beat.led is not None] == ["n3"]


def test_a_large_cluster_confirms_reads_with_the_members_of_their_shards_only():
    node = start("n1", nodes=9, shards=1)
    members = sorted(each.node for each in node.core.routing.map.shard(0).replicas if each.node != "n1")
    node.context.barred.add(members.pop())
    node.context.schedule.reading[0] = None
    for after_ms, receivers in [(99, members), (1, node.context.heartbeat_peers())]:
        node.now_ms += after_ms
        node.context.turn.round_needed = True
        beats = take_output(node, Heartbeat, step=True)
        assert [(peer, beat.urgent) for peer, beat in beats] == [(peer, True) for peer in receivers]
        assert node.network.heartbeats.due_ms > node.now_ms


def test_barred_and_wiped_peers_are_fenced_and_not_listened_to():
    node = start()
    node.context.barred.add("n1")
    node.receive_items("n1", InquiryItem(1, 0))
    node.hear("n1", decided=7)
    node.receive("n2", Heartbeat(1, b"wiped", 99, b"", None, decided=7))

    assert take_output(node, Fenced) == [("n1", Fenced(b"")), ("n2", Fenced(b"n2"))]
    assert (node.network.garbage_frames, set(node.core.metadata_sync.versions.values())) == (0, {0})
    assert (node.network.unanswering, node.context.heartbeat_peers()) == ({"n2"}, ["n2", "n3"])
    assert node_metadata.peer_stores(node.engine) == {peer: peer.encode() for peer in node.core.peers}


def test_the_first_heartbeat_of_a_new_process_fails_the_operations_at_the_old_one():
    node = start()
    stream = node.streams.open()
    node.submit(stream, node.build(1, Kind.SEND))
    for generation, events in [(1, []), (2, [(1, "UNAVAILABLE")])]:
        node.hear("n1", generation=generation)
        assert summarize(node.take_events(stream)) == events


@pytest.mark.parametrize("pauses", [False, True])
def test_a_probe_brings_the_next_round_forward_only_for_a_paused_peer(monkeypatch, pauses):
    node = start()
    monkeypatch.setattr(node.core.liveness, "pauses", lambda peer, now_ms: pauses)
    node.network.probe("n1", node.now_ms)
    assert (node.core.calls_for_turn, "n1" in node.context.pacer.wanted) == (pauses, pauses)

    list_receivers(node)
    assert not node.context.pacer.wanted


def test_invalid_items_and_unreadable_frames_are_counted():
    node = start()
    node.receive_items("n1", InquiryItem(1, 0), FileArchived("short"), InquiryItem(1, 1))
    assert (node.network.garbage_frames, node.network.unreadable) == (2, {})

    for lane in (Lane.RAFT, Lane.LIVENESS):
        node.network.on_frame("n1", lane, b"\xc1", 2_000)
    assert (node.network.garbage_frames, node.network.unreadable["n1"].total, node.core.now_ms) == (4, 2, 2_000)


@pytest.mark.parametrize("refused", [False, True])
def test_a_disconnected_peer_loses_its_identity_and_clock_and_if_it_has_exited_its_shards(refused):
    node = start()
    node.acknowledge("n1", wall_ms=1_000, cluster_ms=9_000)
    stream = node.streams.open()
    node.submit(stream, node.build(1, Kind.SEND))
    assert (node.context.clocks.known, node.context.cluster_time.read(node.now_ms)) == (True, 9_000)

    node.network.on_disconnected("n1", refused, node.now_ms)
    assert summarize(node.take_events(stream)) == [(1, "UNAVAILABLE")]
    assert (node.context.clocks.known, node.core.connected) == (False, {"n2", "n3"})

    node.network.on_connected("n1", node.now_ms)
    assert (node.network.unanswering, node.core.clients.routes.is_led(1)) == ({"n1"}, not refused)
    list_receivers(node)
    assert node_metadata.cluster_ahead(node.engine) == 8_000


def test_a_lost_frame_fails_the_operations_in_flight_and_the_next_round_tells_the_peer():
    node = start()
    stream = node.streams.open()
    node.submit(stream, node.build(1, Kind.SEND))
    node.take_sent()
    for lane, events in [(Lane.BULK, []), (Lane.RAFT, [(1, "UNAVAILABLE")])]:
        node.network.on_frame_lost("n1", lane, node.now_ms)
        assert summarize(node.take_events(stream)) == events

    for receivers in (["n1"], []):
        node.now_ms += 100
        assert list_receivers(node, ResetItem) == receivers


@pytest.mark.parametrize(("stalled_ms", "silent"), [(0, {"n1", "n2", "n3"}), (900, set())])
def test_a_local_stall_does_not_count_as_silence_of_peers(stalled_ms, silent):
    node = start()
    node.network.stood_still(node.now_ms, node.now_ms + stalled_ms)
    assert node.core.calls_for_turn
    assert node.core.liveness.silence_due_ms == node.now_ms + 1_000 + stalled_ms

    node.now_ms += 1_000
    list_receivers(node)
    assert node.network.unanswering == silent


def test_code_spreads_while_this_node_or_a_responsive_peer_lacks_some():
    node, seen = start(), []
    for change in (
        lambda: node.hear("n1", lacks_code=True),
        lambda: (node.acknowledge("n1"), node.hear("n1", lacks_code=True)),
        lambda: node.hear("n1"),
        lambda: (node.deploy(BUNDLE, stored=False), node.core.rounds.beat(node.now_ms)),
    ):
        change()
        seen.append(node.network.code_spreads)
    assert seen == [False, True, False, True]


@pytest.mark.parametrize("exits", [False, True])
def test_a_router_is_forgotten_when_it_exits_or_stops_replying_and_late_events_are_ignored(exits):
    node = start()
    attach(node)
    assert [type(each) for peer, each in take_output(node, object, step=True) if peer == ROUTER] == [Heartbeat, ResetItem]
    node.now_ms += 100
    node.acknowledge(ROUTER)
    node.hear(ROUTER, {1: 9})
    node.receive(ROUTER, HeartbeatReply(1, b"", 0, False, (1,)))
    node.core.rounds.beat(node.now_ms + FORGET_TIMEOUTS * 1_000)
    assert (node.network.garbage_frames, node.network.routers.connected) == (2, {ROUTER})

    if exits:
        node.network.on_disconnected(ROUTER, True, node.now_ms)
    else:
        node.core.rounds.beat(node.now_ms + FORGET_TIMEOUTS * 1_000 + 1)
    node.network.on_connected(ROUTER, node.now_ms)
    node.network.on_frame_lost(ROUTER, Lane.RAFT, node.now_ms)
    node.receive_items(ROUTER, ForwardItem(1, 1, [node.build(1, Kind.READ)]))
    node.network.on_disconnected(ROUTER, True, node.now_ms)
    assert (node.network.routers.departed, node.network.routers.connected) == ([ROUTER], set())
    assert take_output(node, AnswerItem | ResetItem) == []


@pytest.mark.parametrize(
    ("state", "reasons"),
    [
        ("healthy", [(1, "STALE_ROUTE"), (2, "STALE_ROUTE")]),
        ("silent", [(1, "UNAVAILABLE"), (2, "STALE_ROUTE")]),
        ("disconnected", [(2, "STALE_ROUTE")]),
    ],
)
def test_a_watch_is_not_accepted_from_a_gateway_whose_loss_would_go_unnoticed(state, reasons):
    node = start()
    node.core.routing.hint(1, "n1")
    if state == "silent":
        node.core.liveness.silent.add("n2")
    elif state == "disconnected":
        node.core.connected.remove("n2")
    node.receive_items("n2", ForwardItem(1, 5, [node.build(1, Kind.WATCH), node.build(2, Kind.READ)]))

    ((_, answer),) = take_output(node, AnswerItem)
    assert (summarize(answer.replies), answer.replies[-1].failure.details["leader"]) == (reasons, "n1")
    assert node.context.pacer.wanted == {"n2"}


@pytest.mark.parametrize(("item", "contained"), [(CloseItem(1), True), (CompiledItem(b""), False)])
def test_an_exception_resets_the_connection_only_if_it_concerns_nothing_but_that_peer(item, contained):
    node = start()
    reporter = node.context.containment.reporter = Mock()
    rows = node.network.inbox.rows
    rows[type(item)] = rows[type(item)]._replace(handle=Mock(side_effect=KeyError))
    if contained:
        node.receive_items("n1", item)
    else:
        with pytest.raises(KeyError):
            node.receive_items("n1", item)

    node.now_ms += 100
    assert (reporter.connection_failed.call_count, list_receivers(node, ResetItem)) == (contained, ["n1"] * contained)


@pytest.mark.parametrize(
    "event",
    [
        lambda node: node.network.on_frame_lost("n1", Lane.BULK, node.now_ms),
        lambda node: node.network.forget_router(ROUTER),
        lambda node: node.hear("n1", {2: 9}),
        lambda node: node.hear("n1", receipt=Receipt(NO_COUNTS, True)),
        lambda node: node.hear(ROUTER, receipt=Receipt(NO_COUNTS, True)),
        lambda node: node.context.look_at_all(node.now_ms),
        lambda node: node.network.on_connected("n1", node.now_ms),
        lambda node: node.core.rounds.beat_for_reads(node.network.heartbeats.due_ms),
    ],
    ids=[
        "lost frame",
        "router gone",
        "new leader",
        "blocked peer",
        "blocked router",
        "node-wide change",
        "new connection",
        "full round",
    ],
)
def test_an_event_that_concerns_the_background_tasks_wakes_them_before_the_next_round(event):
    node = start()
    attach(node)
    node.hear(ROUTER)
    list_receivers(node)
    node.network.paths.connections = Mock(count_sent=lambda peer: NO_COUNTS)
    node.core.tasks.poll()
    assert not node.context.schedule.tasks_due
    event(node)
    assert node.context.schedule.tasks_due


def test_a_router_that_connects_but_never_sends_a_heartbeat_becomes_silent():
    node = start()
    attach(node)
    node.now_ms += 1_000
    list_receivers(node)
    assert ROUTER in node.core.liveness.silent


def test_a_round_trip_excludes_the_time_for_which_the_peer_held_its_reply():
    node = start()
    node.now_ms += 50
    node.receive("n1", HeartbeatReply(1, b"n1", node.core.liveness.round, False, (), held_us=20_000))
    group = GroupLiveness(node.core.liveness, 1, make_replica().members)
    assert [group.round_trip_ms(replica) for replica in (1, 2, 9)] == [30, 0, 0]


@pytest.mark.parametrize(("silent", "asked"), [({"n1", "n2"}, {"n3"}), ({"n1", "n2", "n3"}, {"n1", "n2", "n3"})])
def test_missing_code_is_requested_from_silent_peers_only_if_none_responds(silent, asked):
    node = start()
    node.core.liveness.silent |= silent
    node.core.programs.missing.add(b"code")
    for minute in range(1, 4):
        node.core.code.ask_for_missing(minute * 60_000)
    assert {peer for peer, _ in node.take_sent(BundleRequest)} == asked


def test_a_download_is_retried_at_once_when_its_source_disconnects():
    node = start()
    fetcher = node.core.replica_set.files.fetcher
    node.core.files.need("0" * 64, 5)
    fetcher.tick(node.now_ms)
    ((source, _),) = node.take_sent(PartRequest)
    node.now_ms += 10
    node.network.on_disconnected(source, False, node.now_ms)
    assert fetcher.deadline_ms <= node.now_ms

    fetcher.tick(node.now_ms)
    ((other, _),) = node.take_sent(PartRequest)
    assert (other != source, fetcher.deadline_ms) == (True, node.now_ms + ANSWER_MS)
