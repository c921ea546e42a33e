"""Tests for a gateway's client streams against scripted leaders: what it forwards, what it delivers, and when it gives up."""

from unittest.mock import Mock

import msgspec
import pytest

from cluster.foundation.session.operations import SUPPORTS_WATCH_GROUPS, Delta, Kind, Operation, Reply
from cluster.node.core.clients import streams
from cluster.node.core.clients.inflight import REMOTE_OPERATION_TIMEOUT_MS
from cluster.node.core.clients.presence import PRESENT_INTERVAL_MS
from cluster.node.core.clients.watch_failover import SHED_RETRY_MS, WATCH_RETRY_MS
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.messages.ready import CloseItem, ForwardItem, GrantItem, ResetItem, group_stream_of
from cluster.shard.reads.fanout import CREDIT_DEFAULT_BYTES
from tests.node.core.lone_node import ANN, SPACE, LoneNode, refuse, summarize

CREDIT, PATCH_BYTES = 1_000, Delta(1, 0, 0, 0, 0).credit_bytes


@pytest.fixture
def node():
    return LoneNode()


def start_watch(node, confirmed=True, **fields):
    """Open a stream whose watch 1 resumes at position 2.5, on the shard that n1 leads."""
    stream = node.streams.open()
    node.submit(stream, node.build(1, Kind.WATCH, **{"epoch": 2, "index": 5, "credit": CREDIT, **fields}))
    if confirmed:
        node.respond("n1", stream, Reply(1))
        assert node.take_events(stream) == [Reply(1)]
    node.take_sent()
    return stream


def wait(node, duration_ms=WATCH_RETRY_MS):
    """Let time pass, and return the operations that are forwarded."""
    node.run(node.streams, after_ms=duration_ms)
    return node.take_forwarded()


def list_kinds(forwarded):
    return [(peer, operation.kind) for peer, operation in forwarded]


def change(node, stream, number, version):
    node.submit(stream, node.build(number, Kind.ARGUMENTS, watch=1, version=version, arguments=b"%d" % version))


def test_a_batch_is_split_by_shard_in_order_and_each_operation_is_answered_once(node):
    stream = node.streams.open()
    node.submit(stream, *[node.build(number, Kind.SEND, shard) for number, shard in enumerate([1, 1, 2, 1, 2, 2], 1)])
    sent = [(peer, item.shard, [each.id for each in item.operations]) for peer, item in node.take_sent(ForwardItem)]
    assert sent == [("n1", 1, [1, 2, 4]), ("n2", 2, [3, 5, 6])]
    assert node.core.clients.routes.forwarded == 6

    node.respond("n1", stream, Reply(1), Reply(3), Reply(1), Reply(2))
    assert node.take_events(stream) == [Reply(1), Reply(2)], "3 was sent to another node"


@pytest.mark.parametrize("cause", ["reset", "new leader", "timeout"])
def test_operations_at_a_lost_leader_have_an_unknown_outcome_and_its_watches_are_reopened(node, cause):
    stream = start_watch(node, confirmed=False)
    node.submit(stream, node.build(2, Kind.SEND))
    node.now_ms += REMOTE_OPERATION_TIMEOUT_MS - 100
    node.submit(stream, node.build(3, Kind.SEND, 2), node.build(4, Kind.WATCH, 2))
    node.streams.leader_changed(1, None, node.now_ms)
    node.streams.leader_changed(2, "n2", node.now_ms)
    assert node.take_events(stream) == []

    node.take_sent()
    node.hear("n3", {1: 2})
    if cause == "reset":
        node.receive_items("n1", ResetItem())
    elif cause == "new leader":
        node.streams.leader_changed(1, "n3", node.now_ms)
    else:
        node.now_ms += 101
        node.streams.tick(node.now_ms)
    (lost,) = node.take_events(stream)
    assert (lost.id, lost.failure.applied, lost.failure.retryable) == (2, "unknown", True)
    assert node.core.routing.hint_for(1) == ("n3" if cause == "new leader" else None)

    node.respond("n1", stream, Reply(2), Reply(1))
    assert list_kinds(wait(node)) == [("n1", Kind.UNWATCH) if cause == "timeout" else ("n3", Kind.WATCH)]
    assert summarize(node.take_events(stream)) == ([(1, "UNAVAILABLE")] if cause == "timeout" else [])


@pytest.mark.parametrize(
    ("reason", "named", "hint"),
    [("NOT_LEADER", "n3", "n3"), ("STALE_ROUTE", "n3", "n3"), ("NOT_LEADER", "n1", None), ("OVERLOADED", "n3", "n2")],
)
def test_only_a_refusal_about_the_route_teaches_leaders_and_splits(node, reason, named, hint):
    stream = node.streams.open()
    node.core.routing.hint(1, "n2")
    node.submit(stream, node.build(1, Kind.SEND))
    node.respond("n1", stream, Reply(1, failure=refuse(reason, leader=named, split=f"1:7:3:{HASH_SPACE // 2}")))

    assert node.core.routing.hint_for(1) == hint
    assert (node.core.routing.map.get(3) is None) == (reason == "OVERLOADED")


DELTAS = {  # for a client at 2.5: the delta, and its fate while the watch is open and while it is opening
    "next": (Delta(1, 2, 5, 2, 6), "delivered", "delivered"),
    "presence only": (Delta(1, 2, 5, 2, 5), "delivered", "delivered"),
    "view": (Delta(1, 0, 0, 2, 9, True), "delivered", "delivered"),
    "view of a later epoch": (Delta(1, 0, 0, 3, 1, True), "delivered", "delivered"),
    "old view": (Delta(1, 0, 0, 2, 4, True), "refunded", "refunded"),
    "view of an earlier epoch": (Delta(1, 0, 0, 1, 9, True), "refunded", "refunded"),
    "gap": (Delta(1, 2, 6, 2, 7), "reopened", "ignored"),
    "overlap": (Delta(1, 2, 4, 2, 5), "reopened", "ignored"),
    "from another epoch": (Delta(1, 1, 5, 2, 6), "reopened", "ignored"),
    "from other arguments": (Delta(1, 2, 5, 2, 6, from_arguments=2, arguments=2), "reopened", "ignored"),
    "for old arguments": (Delta(1, 2, 5, 2, 5, from_arguments=-1, arguments=-1), "refunded", "ignored"),
    "for another watch": (Delta(7, 2, 5, 2, 6), "ignored", "ignored"),
    "leader lost": (Delta(1, 2, 5, 2, 5, failure=refuse("NOT_LEADER")), "reopened", "reopened"),
}


@pytest.mark.parametrize(("delta", "if_open", "if_opening"), DELTAS.values(), ids=DELTAS)
def test_a_delta_is_delivered_only_if_it_continues_the_view_of_the_client(node, delta, if_open, if_opening):
    for confirmed, fate in ((True, if_open), (False, if_opening)):
        stream = start_watch(node, confirmed)
        node.respond("n2", stream, delta)
        node.respond("n1", stream, delta)

        assert node.take_events(stream) == [delta] * (fate == "delivered")
        assert node.take_sent() == [("n1", GrantItem(1, stream, 1, PATCH_BYTES))] * (fate == "refunded")
        assert list_kinds(wait(node)) == [("n1", Kind.WATCH)] * (fate == "reopened")


def test_a_watch_is_reopened_at_its_position_with_the_credit_that_remains(node):
    stream = start_watch(node, confirmed=False)
    node.streams.grant(stream, 1, 30)
    node.streams.grant(stream, 1, 40)
    assert node.take_sent() == [], "the leader would drop credit for a watch that it does not know yet"

    node.respond("n1", stream, Delta(1, 2, 5, 3, 1), Reply(1))
    node.streams.grant(stream, 1, 5)
    assert [item.credit_bytes for _, item in node.take_sent()] == [70, 5]
    assert [type(event) for event in node.take_events(stream)] == [Delta, Reply]

    node.streams.node_lost("n1", node.now_ms)
    node.streams.grant(stream, 1, -500)
    assert node.take_sent() == wait(node, WATCH_RETRY_MS - 1) == []
    ((_, again),) = wait(node, 1)
    assert (again.epoch, again.index, again.credit) == (3, 1, CREDIT + 75 - PATCH_BYTES)

    node.respond("n1", stream, Reply(1))
    assert node.take_events(stream) == node.take_sent() == []


def test_a_watch_without_a_position_starts_from_scratch_with_the_default_credit(node):
    start_watch(node, epoch=4, index=-1, credit=0)
    node.streams.node_lost("n1", node.now_ms)

    ((_, again),) = wait(node)
    assert (again.epoch, again.index, again.credit, again.sender_takes) == (0, -1, CREDIT_DEFAULT_BYTES, SUPPORTS_WATCH_GROUPS)


@pytest.mark.parametrize(
    ("confirmed", "reason", "told"), [(False, "DENIED", True), (True, "DENIED", False), (True, "TOO_LARGE", True)]
)
def test_a_final_failure_ends_a_watch_and_a_leader_that_may_not_know_is_told(node, confirmed, reason, told):
    stream = start_watch(node, confirmed)
    node.respond("n1", stream, Delta(1, 2, 5, 2, 5, failure=refuse(reason, retryable=False)))

    (event,) = node.take_events(stream)
    assert (type(event), event.failure.reason) == (Delta if confirmed else Reply, reason)
    assert list_kinds(wait(node)) == [("n1", Kind.UNWATCH)] * told
    assert not node.streams.watches_held()


def test_a_watch_that_a_leader_sheds_is_retried_slowly_and_fails_with_the_reason_at_its_deadline(node):
    stream = start_watch(node, confirmed=False)
    overloaded = refuse("OVERLOADED", retry_after_ms=int(SHED_RETRY_MS))
    kinds = []
    for _ in range(int(REMOTE_OPERATION_TIMEOUT_MS / SHED_RETRY_MS)):
        node.respond("n1", stream, Reply(1, failure=overloaded))
        assert wait(node, SHED_RETRY_MS - 1) == node.take_events(stream) == []
        kinds += [operation.kind for _, operation in wait(node, 1)]

    assert kinds == [Kind.WATCH] * (len(kinds) - 1) + [Kind.UNWATCH]
    assert [reply.failure.message for reply in node.take_events(stream)] == [overloaded.message]


def test_without_a_leader_commands_fail_at_once_and_watches_wait(node):
    opened = start_watch(node)
    node.streams.node_lost("n1", node.now_ms)
    node.core.connected.clear()
    stream = node.streams.open()
    arguments = node.build(3, Kind.ARGUMENTS, watch=1, version=1)
    node.submit(stream, node.build(1, Kind.WATCH), node.build(2, Kind.SEND), arguments, node.build(4, Kind.LIST))
    assert summarize(node.take_events(stream)) == [(2, "UNAVAILABLE"), (3, None), (4, "UNAVAILABLE")]

    assert wait(node, REMOTE_OPERATION_TIMEOUT_MS - 500) == node.take_events(stream) == []
    assert wait(node, 500) == []
    assert summarize(node.take_events(stream)) == [(1, "UNAVAILABLE")]
    node.submit(stream, node.build(5, Kind.SEND))
    assert summarize(node.take_events(stream)) == [(5, "UNAVAILABLE")]

    node.core.connected.add("n1")
    assert list_kinds(wait(node)) == [("n1", Kind.WATCH)]
    assert node.take_events(opened) == [], "a watch that was open waits indefinitely"


def test_a_watch_follows_its_document_into_the_child_of_a_split(node):
    stream = start_watch(node)
    node.core.routing.learn_split(f"1:1:3:{HASH_SPACE // 2}")
    node.hear("n3", {3: 1})
    node.respond("n1", stream, Delta(1, 2, 5, 2, 5, failure=refuse("STALE_ROUTE")))
    assert list_kinds(wait(node)) == [("n3", Kind.WATCH)]

    node.streams.leader_changed(1, "n2", node.now_ms)
    assert wait(node) == []
    node.streams.leader_changed(3, "n2", node.now_ms)
    assert len(wait(node)) == 1

    node.submit(stream, node.build(1, Kind.UNWATCH, 2))
    assert list_kinds(wait(node)) == [("n1", Kind.UNWATCH), ("n3", Kind.UNWATCH)]


def test_streams_and_watches_are_counted_and_limited_until_they_close(node):
    first, second, internal = start_watch(node), node.streams.open(watches_max=2), node.streams.open(Mock())
    node.submit(internal, node.build(1, Kind.WATCH))
    node.submit(second, *[node.build(number, Kind.WATCH, 2) for number in (1, 2, 3, 2)])
    assert summarize(node.take_events(second)) == [(3, "TOO_LARGE")]
    assert (node.streams.clients, node.streams.count, node.streams.watches_held()) == (2, 3, {ANN: 3})

    node.take_sent()
    for stream in (first, internal, first):
        node.core.clients.close_stream(stream)
    assert node.take_sent() == [("n1", CloseItem(first)), ("n1", CloseItem(internal))]
    assert (node.streams.clients, node.streams.count, node.streams.watches_held()) == (1, 1, {ANN: 2})

    node.streams.take_used_nodes()
    assert set(node.streams.take_used_nodes()) == {"n2"}

    node.streams.node_lost("n1", node.now_ms)
    node.respond("n2", second, Reply(1))
    node.streams.close(second)
    node.streams.grant(first, 1, 1)
    assert node.take_events(second) == []
    assert node.streams.connection(first, ANN, 1) != node.streams.connection(second, ANN, 1)

    node.submit(first, node.build(5, Kind.SEND))
    node.streams.submit_to(first, 1, node.build(6, Kind.QUERY), node.now_ms)
    node.streams.submit_to_node(first, "n1", node.build(7, Kind.CONTROL), node.now_ms)
    assert wait(node) == []


def test_a_watch_that_is_opened_again_drops_undelivered_deltas_and_still_ends_everywhere(node):
    stream = start_watch(node)
    node.respond("n1", stream, Delta(1, 2, 5, 2, 6))
    node.hear("n3", {1: 2})
    node.submit(stream, node.build(1, Kind.WATCH, epoch=2, index=0))
    node.respond("n3", stream, Delta(1, 2, 0, 2, 6))
    assert node.take_events(stream) == [Delta(1, 2, 0, 2, 6)]

    node.take_sent()
    node.streams.unwatch(stream, 1)
    node.streams.unwatch(stream, 1)
    node.respond("n3", stream, Reply(1))
    assert list_kinds(wait(node)) == [("n1", Kind.UNWATCH), ("n3", Kind.UNWATCH)]
    assert node.take_events(stream) == []


@pytest.mark.parametrize(
    ("reasons", "outcomes", "version"),
    [
        ([None, None], [None, None], 2),
        ([None, "INVALID_ARGUMENTS"], [None, "INVALID_ARGUMENTS"], 1),
        (["INVALID_ARGUMENTS", None], ["INVALID_ARGUMENTS", None], 2),
        (["INVALID_ARGUMENTS"] * 2, ["INVALID_ARGUMENTS"] * 2, 0),
        (["NOT_LEADER"] * 2, ["NOT_LEADER", None], 2),
        ([], [None, None], 2),
    ],
)
def test_a_watch_is_reopened_with_the_newest_arguments_that_were_not_rejected(node, reasons, outcomes, version):
    stream = start_watch(node, arguments=b"0")
    change(node, stream, 2, version=1)
    change(node, stream, 3, version=2)
    assert list_kinds(node.take_forwarded()) == [("n1", Kind.ARGUMENTS)] * 2

    node.respond("n1", stream, *[Reply(number, failure=why and refuse(why)) for number, why in enumerate(reasons, 2)])
    if "NOT_LEADER" not in reasons:
        node.streams.node_lost("n1", node.now_ms)
    assert summarize(node.take_events(stream)) == list(enumerate(outcomes, 2))
    ((_, again),) = wait(node)
    assert (again.version, again.arguments) == (version, b"%d" % version)
    assert (again.epoch, again.index) == ((0, -1) if version else (2, 5))


def test_arguments_for_an_unknown_watch_are_rejected_without_a_position(node):
    stream = node.streams.open()
    change(node, stream, 2, version=1)

    (reply,) = node.take_events(stream)
    assert (reply, reply.failure.reason, node.take_forwarded()) == (Reply(2, failure=reply.failure), "INVALID_REQUEST", [])


def test_rejected_arguments_end_a_watch_only_if_they_are_its_current_ones(node):
    stream = start_watch(node, confirmed=False)
    change(node, stream, 2, version=1)
    node.take_sent()
    for kind, events in [(Kind.WATCH, []), (Kind.UNWATCH, [(1, "INVALID_ARGUMENTS")])]:
        node.respond("n1", stream, Reply(1, failure=refuse("INVALID_ARGUMENTS", retryable=False)))
        assert (list_kinds(wait(node)), summarize(node.take_events(stream))) == ([("n1", kind)], events)


def test_a_listing_continues_within_a_shard_and_then_in_the_next(node):
    stream, token, asked = node.streams.open(), b"", []
    for number, after in enumerate(["k", "", "m", ""], 1):
        node.submit(stream, Operation(number, Kind.LIST, SPACE, "", ANN, "", token))
        ((leader, inner),) = node.take_forwarded()
        asked.append((leader, inner.page_token, inner.shard_end))
        node.respond(leader, stream, Reply(number, payload=msgspec.json.encode({"documents": [], "next_page_token": after})))
        token = msgspec.json.decode(node.take_events(stream)[0].payload)["next_page_token"].encode()

    half = HASH_SPACE // 2
    assert (asked, token) == ([("n1", b"", half), ("n1", b"k", half), ("n2", b"", HASH_SPACE), ("n2", b"m", HASH_SPACE)], b"")


@pytest.mark.parametrize(
    ("token", "reply", "reason"),
    [
        *[(token, None, "INVALID_REQUEST") for token in (b"x:", b"0:|0:", b"9:|0:", b"0:|%d:" % HASH_SPACE, b"00000000000:")],
        (b"|".join(b"%d:" % start for start in range(65)), None, "INVALID_REQUEST"),
        (b"|".join(b"%d:" % start for start in range(64)), Reply(1, failure=refuse("OVERLOADED")), "OVERLOADED"),
        (b"1:", Reply(1, payload=b'{"documents":[],"next_page_token":""}'), "INVALID_REQUEST"),
        (b"", Reply(1, payload=b"["), "UNAVAILABLE"),
    ],
    ids=range(9),
)
def test_a_listing_fails_with_the_cause_if_its_token_or_page_is_invalid(node, token, reply, reason):
    stream = node.streams.open()
    node.submit(stream, Operation(1, Kind.LIST, SPACE, "", ANN, "", token))
    assert len(node.take_forwarded()) == (reply is not None)

    node.respond("n1", stream, *filter(None, [reply]))
    assert summarize(node.take_events(stream)) == [(1, reason)]


def test_a_failed_stream_ends_its_watches_and_answers_each_operation_in_hand_once(node):
    reporter = node.context.containment.reporter = Mock()
    stream, other, error = start_watch(node), start_watch(node), RuntimeError()
    node.submit(stream, node.build(2, Kind.SEND), node.build(3, Kind.SEND), node.build(4, Kind.SEND))
    node.respond("n1", stream, Reply(2))
    node.take_sent()

    node.streams.fail(stream, error, [Reply(0), Reply(2), Reply(3), Delta(4, 0, 0, 0, 0)])
    node.respond("n1", stream, Reply(3), Reply(4))
    events = node.take_events(stream)
    assert summarize(events) == [(1, "UNAVAILABLE"), (2, None), (3, "UNAVAILABLE"), (4, None)]
    assert (events[0].epoch, events[0].index, events[0].reset) == (2, 5, False)
    assert (list_kinds(wait(node)), node.take_events(other)) == ([("n1", Kind.UNWATCH)], [])
    reporter.connection_failed.assert_called_once_with(None, error)


def test_a_watch_whose_confirmation_is_lost_in_a_failed_delivery_still_gets_a_response(node):
    node.context.containment.reporter = Mock()
    stream = start_watch(node, confirmed=False)
    node.respond("n1", stream, Reply(1))

    node.streams.fail(stream, RuntimeError(), node.take_events(stream))
    events = node.take_events(stream)
    assert summarize(events) == [(1, "UNAVAILABLE")]
    assert isinstance(events[0], Reply)


def test_a_failure_while_a_confirmed_watch_is_reopened_causes_no_second_response(node, monkeypatch):
    node.context.containment.reporter = Mock()
    stream = start_watch(node)
    monkeypatch.setattr(streams.Streams, "_on_watch_reply", Mock(side_effect=RuntimeError))

    node.respond("n1", stream, Reply(1))
    events = node.take_events(stream)
    assert summarize(events) == [(1, "UNAVAILABLE")]
    assert isinstance(events[0], Delta)


@pytest.mark.parametrize("is_open", [True, False], ids=["ended", "refused"])
@pytest.mark.parametrize("leader", ["n0", "n1"], ids=["local", "remote"])
def test_the_end_of_a_watch_is_repeated_a_bounded_number_of_times_while_deliveries_fail(node, leader, is_open):
    node.context.containment.reporter = Mock()
    if leader == "n0":
        node.core.replicas[1] = Mock(leads=True, health=Mock(failed=""))
    stream = node.streams.open()
    for _ in range(2):  # each failure has its own repeats
        node.submit(stream, node.build(1, Kind.WATCH))
        if is_open:
            node.respond(leader, stream, Reply(1))
            node.take_events(stream)
            node.respond(leader, stream, Delta(1, 0, 0, 0, 0, failure=refuse("NOT_FOUND")))
        else:
            node.respond(leader, stream, Reply(1, failure=refuse("NOT_FOUND")))
        events = node.take_events(stream)
        assert summarize(events) == [(1, "NOT_FOUND")]

        for expected in [[(1, "UNAVAILABLE")]] * (1 + streams.REPORT_REPEATS_MAX) + [[]]:
            node.streams.fail(stream, RuntimeError(), events)
            events = node.take_events(stream)
            assert summarize(events) == expected
            assert all(isinstance(event, Delta) == is_open for event in events)


def test_presence_is_forwarded_at_most_once_per_interval_and_the_latest_value_is_never_lost(node):
    stream = start_watch(node)

    def show(*values):
        for value in values:
            node.submit(stream, node.build(10 + value, Kind.PRESENT, watch=1, shown=b"%d" % value))

    def take_shown(after_ms=0):
        return [(each.watch, each.shown) for _, each in wait(node, after_ms)]

    show(1, 2, 3)
    assert (take_shown(), node.take_events(stream)) == ([(1, b"1")], [Reply(12), Reply(13)])
    assert (take_shown(PRESENT_INTERVAL_MS - 1), take_shown(1)) == ([], [(1, b"3")])
    show(4)
    assert (take_shown(PRESENT_INTERVAL_MS - 1), take_shown(1), take_shown(PRESENT_INTERVAL_MS)) == ([], [(1, b"4")], [])

    show(5, 6)
    assert take_shown() == [(1, b"5")]
    node.now_ms += PRESENT_INTERVAL_MS - 1
    node.streams.node_lost("n1", node.now_ms)
    assert take_shown(1) == []
    assert [each.presence for _, each in wait(node)] == ["6"]

    show(7)
    assert take_shown(PRESENT_INTERVAL_MS) == [], "the leader has not confirmed the watch"
    node.respond("n1", stream, Reply(1))
    assert take_shown(PRESENT_INTERVAL_MS) == [(1, b"7")]

    show(8)
    node.submit(stream, node.build(1, Kind.UNWATCH))
    node.take_events(stream)
    show(9)
    assert list_kinds(wait(node, PRESENT_INTERVAL_MS)) == [("n1", Kind.UNWATCH)]
    assert summarize(node.take_events(stream)) == [(19, "INVALID_REQUEST")]


def join_group(node, index=5, **fields):
    stream = start_watch(node, **fields)
    node.respond("n1", stream, Delta(1, 2, 5, 2, index, crowd=9))
    node.take_events(stream)
    return stream


@pytest.mark.parametrize(("limit", "value"), [("WATCHES_SERVED_AT_ONCE", 2), ("DELTAS_PASSED_AT_ONCE", 4)])
def test_a_group_is_served_in_slices_and_its_credit_returns_once_all_members_have_its_deltas(node, monkeypatch, limit, value):
    monkeypatch.setattr(streams, limit, value)
    members = [join_group(node), join_group(node), join_group(node, index=6)]
    node.respond("n1", group_stream_of(1), Delta(9, 2, 5, 2, 6), Delta(9, 2, 6, 2, 7), Delta(8, 2, 5, 2, 6))

    for indexes, group, credit in [([[6, 7], [6, 7], []], 8, PATCH_BYTES), ([[], [], [7]], 9, 2 * PATCH_BYTES)]:
        assert node.streams.busy
        node.streams.tick(node.now_ms)
        assert [[delta.index for delta in node.take_events(member)] for member in members] == indexes
        assert node.take_sent() == [("n1", GrantItem(1, group_stream_of(1), group, credit))]
    assert not node.streams.busy


def test_a_member_without_credit_receives_nothing_until_it_has_some_again(node):
    stream = join_group(node, credit=2 * PATCH_BYTES)
    node.respond("n1", group_stream_of(1), Delta(9, 2, 5, 2, 6), Delta(9, 2, 6, 2, 7))
    wait(node)
    node.respond("n1", stream, Delta(1, 2, 6, 2, 7))
    node.streams.grant(stream, 1, 0)
    assert (wait(node), [delta.index for delta in node.take_events(stream)]) == ([], [6])

    node.streams.grant(stream, 1, 1)
    assert [(each.index, each.credit) for _, each in wait(node)] == [(6, 1)]
    node.respond("n1", stream, Delta(1, 2, 6, 2, 7))
    assert len(node.take_events(stream)) == 1


def test_a_patch_continues_from_the_arguments_of_the_previous_delta(node):
    stream = start_watch(node)
    deltas = [Delta(1, 2, 5, 2, 5, arguments=1), Delta(1, 2, 5, 2, 6, from_arguments=1, arguments=1)]
    node.respond("n1", stream, *deltas)
    assert node.take_events(stream) == deltas


def test_a_member_sees_the_changes_of_its_group_before_a_response(node):
    stream, other = join_group(node), join_group(node)
    node.submit(stream, node.build(2, Kind.SEND))
    node.respond("n1", group_stream_of(1), Delta(9, 2, 5, 2, 6))
    node.respond("n1", stream, Reply(2))
    assert (summarize(node.take_events(stream)), node.take_events(other)) == ([(1, None), (2, None)], [])

    node.take_sent()
    node.streams.close(other)
    node.respond("n1", stream, Delta(1, 2, 6, 2, 7))
    node.respond("n1", group_stream_of(1), Delta(9, 2, 7, 2, 8))
    node.streams.tick(node.now_ms)
    assert [delta.index for delta in node.take_events(stream)] == [7], "a delta without a group ends the membership"
    assert [item.credit_bytes for _, item in node.take_sent()] == [PATCH_BYTES] * 2


def test_commands_for_the_same_key_in_different_spaces_go_to_their_own_shards(node):
    first = node.build(1, Kind.SEND)
    space = next(space for space in "abcdefghijkl" if node.core.routing.shard_of(space, first.key) == 2)
    node.submit(node.streams.open(), first, node.build(2, Kind.SEND, space=space), node.build(3, Kind.SEND))
    assert [(peer, operation.id) for peer, operation in node.take_forwarded()] == [("n1", 1), ("n1", 3), ("n2", 2)]


@pytest.mark.parametrize("cause", ["query", "credit", "internal reply"])
def test_input_for_a_background_task_wakes_the_tasks(node, cause):
    client, internal = node.streams.open(), node.streams.open(Mock())
    node.submit(client, node.build(1, Kind.WATCH, key=""))
    node.context.schedule.tasks_due = False
    {
        "query": lambda: node.submit(client, node.build(2, Kind.QUERY)),
        "credit": lambda: node.streams.grant(client, 1, CREDIT),
        "internal reply": lambda: node.streams.reply(internal, Reply(1)),
    }[cause]()
    node.run()
    assert node.context.schedule.tasks_due


@pytest.mark.parametrize("removed", [False, True])
def test_a_local_replica_is_told_that_a_watch_ended_and_its_late_reply_is_dropped_until_the_id_is_reused(node, removed):
    replica = node.core.replicas[1] = Mock(leads=True, health=Mock(failed=""))
    stream = start_watch(node, confirmed=False)
    if removed:
        del node.core.replicas[1]
    node.submit(stream, node.build(1, Kind.UNWATCH))
    assert [each.args[1][0].kind for each in replica.submit.mock_calls] == [Kind.WATCH, Kind.UNWATCH][: 2 - removed]
    assert (node.take_events(stream), node.context.turn.replies, node.streams.take_used_nodes()) == ([Reply(1)], {}, ["n0"])

    node.respond("n0", stream, Reply(1), Reply(0))
    assert node.take_events(stream) == []
    node.submit(stream, node.build(1, Kind.SEND, shard=2))
    node.respond("n2", stream, Reply(1))
    assert node.take_events(stream) == [Reply(1)]


def test_an_ended_watch_is_forgotten_once_its_local_replica_has_stepped(node):
    node.core.replicas[1] = Mock(leads=True, health=Mock(failed=""))
    stream = start_watch(node, confirmed=False)
    node.submit(stream, node.build(1, Kind.UNWATCH))
    node.context.schedule.take_ready()
    node.take_events(stream)
    node.respond("n0", stream, Reply(1))
    assert node.take_events(stream) == [Reply(1)]


def test_a_watch_that_opens_and_ends_in_one_batch_is_never_sent_and_its_operations_are_answered(node):
    stream, arguments = node.streams.open(), node.build(2, Kind.ARGUMENTS, watch=1, version=1)
    node.submit(stream, node.build(1, Kind.WATCH), arguments, node.build(1, Kind.UNWATCH), node.build(3, Kind.READ))
    assert (list_kinds(node.take_forwarded()), node.take_events(stream)) == ([("n1", Kind.READ)], [Reply(1), Reply(2)])


def test_a_watch_that_starts_from_scratch_accepts_the_first_position_of_a_document(node):
    stream = start_watch(node, epoch=9, index=-1)
    node.respond("n1", stream, Delta(1, 0, 0, 0, 0, reset=True))
    assert node.take_events(stream) == [Delta(1, 0, 0, 0, 0, reset=True)]


def test_an_exception_while_reopening_watches_fails_their_stream_once_and_spares_the_others(node):
    reporter = node.context.containment.reporter = Mock()
    failing, other = start_watch(node), start_watch(node)
    node.submit(failing, node.build(2, Kind.WATCH))
    node.take_sent()
    node.streams.node_lost("n1", node.now_ms)
    forward = node.core.clients.routes.forward

    def fail_to_reopen(peer, shard, stream, operations):
        if (stream, operations[0].kind) == (failing, Kind.WATCH):
            raise KeyError
        forward(peer, shard, stream, operations)

    node.core.clients.routes.forward = fail_to_reopen
    assert [operation.kind for _, operation in wait(node)].count(Kind.WATCH) == reporter.connection_failed.call_count == 1
    assert summarize(node.take_events(failing)) == [(1, "UNAVAILABLE"), (2, "UNAVAILABLE")]
    assert node.take_events(other) == []


def test_input_for_a_closed_stream_is_ignored(node):
    node.context.containment.reporter = Mock()
    stream = start_watch(node)
    assert (node.streams.close(stream), node.streams.close(stream)) == ({"n1"}, set())

    node.submit(stream, node.build(2, Kind.SEND))
    node.streams.submit_to(stream, 1, node.build(3, Kind.SEND), node.now_ms)
    node.streams.submit_to_node(stream, "n1", node.build(4, Kind.CONTROL), node.now_ms)
    node.streams.grant(stream, 1, CREDIT)
    node.streams.reply(stream, Reply(1))
    node.streams.tell(stream, Delta(1, 2, 5, 2, 6))
    node.streams.fail(stream, KeyError())
    node.respond("n1", stream, Reply(1))
    assert (node.streams.answered_some, node.take_sent(), node.streams.clients) == (False, [], 0)
