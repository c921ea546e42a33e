"""Tests for the queries, live queries and permits of one gateway, against scripted shards that each contribute a number."""

import math
import random
from functools import partial
from types import SimpleNamespace
from unittest.mock import Mock

import msgspec
import pytest

from cluster.documents.deploy.bundle import FORMAT
from cluster.documents.views.indexes import Scope
from cluster.documents.views.measures import AggregateTotal, Amount, Group
from cluster.errors import CodeMissing
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply, code_name
from cluster.node.core.clients import aggregates, live_queries, permits
from cluster.node.core.clients.inflight import REMOTE_OPERATION_TIMEOUT_MS, STANDING_TIMEOUT_MS
from cluster.node.core.clients.live_queries import PACE_MAX_MS, PACE_MS, PACE_PER_WATCHER_MS
from cluster.node.core.clients.partial_results import RETRY_MS
from cluster.node.core.config import CoreConfig
from cluster.node.core.subsystems.clients import ClientSide
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.messages.ready import CloseItem, ForwardItem
from cluster.shard.reads import permit_table
from cluster.shard.reads.totals import mark_of
from tests.node.core.lone_node import ANN, SPACE, LoneNode, count_entries, refuse, summarize
from tests.seeds import seeds

BOB, TEAM = "bob@test", Scope("", "members", "red")
LATER_MS = 2 * PACE_MAX_MS


class Sum:
    """The result of an aggregate, or the page of an index."""

    read = int

    def __init__(self, personal=False, scope=None):
        self.personal, self.scope, self.total = personal, scope, 0

    def add(self, part):
        self.total += int(part)

    absorb = add

    def result(self):
        return {"total": self.total}

    def changes(self, before):
        return [{"op": "replace", "path": "/total", "value": self.total}] * (self.total != before.total)


class Gateway(LoneNode):
    """A gateway and its shards.

    parts: the partial result of each shard.
    requests: the unanswered requests to shards, by stream and ID.
    asked: all requests for partial results.
    subscriptions: the leader, stream and ID of each permit that was requested.
    """

    def __init__(self, **code):
        super().__init__()
        self.parts = {shard: {"upgraded": True, "merged": shard} for shard in (1, 2)}
        self.requests, self.asked, self.subscriptions, self.programs = {}, [], [], {}
        self.context.programs = self.programs
        self.context.gates = SimpleNamespace(admits=lambda gate, space, who: gate(who))
        self.clients = ClientSide(self.context, CoreConfig())
        self.streams, self.live = self.clients.streams, self.clients.live_queries
        self.redeploy(**code)

    def redeploy(self, name="Sum", denied="", hides_count=False, **page):
        aggregate = SimpleNamespace(admits=denied.__ne__, page=lambda *_: Sum(**page), hides_count=hides_count)
        aggregate.total = lambda hides_count: Sum()
        self.code_hash = self.deploy(b"tally %d" % len(self.programs), stored=False)
        self.programs[self.code_hash] = SimpleNamespace(aggregates={name: aggregate}, semantics=FORMAT)

    def wait(self, duration_ms=0):
        self.run(self.clients.permits, self.clients.aggregates, self.live, after_ms=duration_ms)
        for peer, item in self.take_sent(ForwardItem | CloseItem):
            if isinstance(item, CloseItem):
                self.requests = {key: each for key, each in self.requests.items() if (key[0], each[0]) != (item.stream, peer)}
            elif (operation := item.operations[0]).kind == Kind.QUERY:
                self.requests[item.stream, operation.id] = peer, item.shard, operation
                self.asked.append(operation)
            elif operation.kind == Kind.WATCH:
                assert (operation.space, operation.key) == (SPACE, TEAM.key)
                self.subscriptions.append((peer, item.stream, operation.id))

    def answer(self, *shards, failure=None):
        """Let these shards, or all, respond. A long poll is answered only if its result has changed."""
        for (stream, number), (peer, shard, request) in list(self.requests.items()):
            payload = msgspec.json.encode(self.parts[shard])
            if shard in (shards or self.parts) and (failure or not request.waits or request.known != mark_of(payload)):
                del self.requests[stream, number]
                self.respond(peer, stream, Reply(number, 7, 0, payload, failure))

    def settle(self, duration_ms=0):
        self.wait(duration_ms)
        for _ in range(3):
            self.answer()
            self.wait()

    def write(self, shard=1, amount=10):
        self.parts[shard]["merged"] += amount

    def decide(self, permit=-1, **update):
        peer, stream, number = self.subscriptions[permit]
        body = msgspec.json.encode({"link": "", "epoch": 1, "index": 1, **update})
        self.respond(peer, stream, Delta(number, 0, 0, 1, 1, True, body))
        self.settle()


class Viewer:
    """A client that sends one query or watch, and keeps its view up to date."""

    def __init__(self, node, kind=Kind.WATCH, name="Sum", who=ANN, **fields):
        self.node, self.stream = node, node.streams.open()
        self.view, self.at, self.replies, self.failure = {}, 0, [], None
        self.send(1, kind, name, who, **fields)

    def send(self, number, kind, name="Sum", who=ANN, **fields):
        self.node.submit(self.stream, Operation(number, kind, SPACE, "", who, name, **fields))

    def read(self):
        """Apply what has arrived. Returns each update as its kind and the new total."""
        updates = []
        for event in self.node.take_events(self.stream):
            self.failure = event.failure and event.failure.reason
            if isinstance(event, Reply):
                self.replies += summarize([event])
                self.view = msgspec.json.decode(event.payload) if event.payload else self.view
            elif event.failure is None:
                assert event.epoch >= self.at, "a position never decreases"
                body, self.delta = msgspec.json.decode(event.body), event
                if not event.reset:
                    assert event.from_epoch == self.at < event.epoch, "a patch starts where the last one ended"
                    body = self.view | {each["path"][1:]: each["value"] for each in body}
                self.view, self.at = body, event.epoch
                updates.append(("view" if event.reset else "patch", body["total"]))
        return updates


def open_viewers(node, count=1, **fields):
    viewers = [Viewer(node, **fields) for _ in range(count)]
    node.settle()
    assert all(len(viewer.read()) == 1 and viewer.replies == [(1, None)] for viewer in viewers)
    node.settle(LATER_MS)
    return viewers


def assert_idle(node):
    node.wait(LATER_MS)
    assert (len(node.live), len(node.clients.permits), node.streams.count) == (0, 0, node.streams.clients)
    assert node.live.deadline_ms == node.clients.permits.deadline_ms == math.inf
    assert count_entries(node.live, node.clients.permits, node.clients.aggregates) == len(node.programs)


@pytest.mark.parametrize("seed", seeds(range(4)))
def test_every_client_sees_the_writes_before_its_request_and_viewers_converge(seed, monkeypatch):
    monkeypatch.setattr(live_queries, "SERVED_AT_ONCE", 2)
    node, chance, floors = Gateway(), random.Random(seed), {}
    for _ in range(250):
        action, shard, total = chance.randrange(10), chance.choice([1, 2]), sum(part["merged"] for part in node.parts.values())
        if action < 2:
            node.write(shard)
        elif action < 4 and len(floors) < 6:
            floors[Viewer(node, chance.choice([Kind.WATCH, Kind.QUERY]), chance.choice(["Sum", "Sum.all"]))] = total
        elif action < 5 and floors:
            del floors[viewer := chance.choice(list(floors))]
            node.clients.close_stream(viewer.stream)
        else:
            node.answer(shard)
        node.wait(chance.choice([0, 1, PACE_MS]))

        for viewer, floor in floors.items():
            viewer.read()
            floors[viewer] = viewer.view.get("total", floor)
            assert floors[viewer] >= floor

    node.settle(LATER_MS)
    node.settle(LATER_MS)
    for viewer in floors:
        viewer.read()
        assert viewer.replies == [(1, None)]
        assert not viewer.at or viewer.view["total"] == sum(part["merged"] for part in node.parts.values())
        node.clients.close_stream(viewer.stream)
    assert_idle(node)


@pytest.mark.parametrize("kind", [Kind.QUERY, Kind.WATCH])
@pytest.mark.parametrize(("hides_count", "left_out", "shown"), [(False, 2, 4), (True, 2, 1), (True, 0, 0)])
def test_identical_requests_share_a_round_whose_result_reports_what_is_missing(kind, hides_count, left_out, shown):
    node = Gateway(hides_count=hides_count)
    node.parts[1] |= {"upgraded": not left_out, "left_out": left_out}
    node.parts[2] |= {"left_out": left_out}
    clients = [Viewer(node, kind, who=who) for who in (ANN, BOB)]
    node.settle()

    asked = [(each.aggregate, each.principal, each.code_hash, each.shard_end) for each in node.asked if not each.waits]
    assert asked == [("Sum", "", node.code_hash, end) for end in (HASH_SPACE // 2, HASH_SPACE)]
    for client in clients:
        client.read()
        assert client.view == {"total": 3, "complete": not left_out, "left_out": shown}


def test_a_deployment_decides_again_whether_the_numbers_are_hidden():
    node = Gateway()
    viewers = {who: Viewer(node, who=who) for who in (ANN, BOB)}
    node.settle()

    for left_out, hides_count in enumerate([True, False, True], 5):
        node.redeploy(hides_count=hides_count)
        node.parts[1] |= {"left_out": left_out}
        node.settle(LATER_MS)
        node.settle(LATER_MS)
        for viewer in viewers.values():
            viewer.read()
            assert (viewer.failure, viewer.view["left_out"]) == (None, 1 if hides_count else left_out)


def test_a_failed_shard_fails_the_round_but_not_the_queries_that_wait_for_the_next():
    node = Gateway()
    first = Viewer(node, Kind.QUERY)
    node.wait()
    second = Viewer(node, Kind.QUERY)
    node.wait()
    assert len(node.asked) == 2

    node.answer(failure=refuse("INVALID_REQUEST"))
    node.settle()
    first.read()
    second.read()
    assert (first.replies, second.view["total"]) == ([(1, "INVALID_REQUEST")], 3)
    assert_idle(node)


@pytest.mark.parametrize("joined", [False, True])
def test_a_query_that_the_gate_of_replaced_code_admitted_must_be_retried(joined):
    node = Gateway()
    for _ in range(2):
        waiting = Viewer(node, Kind.QUERY)
        node.wait()
    node.redeploy()
    if joined:
        Viewer(node, Kind.QUERY)
    node.settle()

    waiting.read()
    assert waiting.replies == [(1, "UNAVAILABLE")]


@pytest.mark.parametrize("kind", [Kind.QUERY, Kind.WATCH])
def test_a_turn_merges_one_large_measure_of_one_shard(kind, monkeypatch):
    node, merged, merge = Gateway(), [], Group.merge
    measures = {name: Group(name, "by", Amount()) for name in "abc"}
    node.programs[node.code_hash].aggregates["Sum"].total = partial(AggregateTotal, measures)
    for shard, part in node.parts.items():
        part["merged"] = [2, shard, [{"both": 1, f"{name}{shard}": 1} for name in measures]]
    monkeypatch.setattr(aggregates, "MERGED_BYTES", 1)
    monkeypatch.setattr(live_queries, "MERGED_BYTES", 1)
    monkeypatch.setattr(Group, "merge", lambda group, total, part: merged.append(bool(part)) or merge(group, total, part))
    client = Viewer(node, kind)
    node.wait()
    node.answer()
    node.run()

    task, turns = node.live if kind == Kind.WATCH else node.clients.aggregates, []
    while task.busy:
        merged.clear()
        task.tick(node.now_ms)
        turns.append(sum(merged))
    assert (max(turns), sum(turns)) == (1, 6)

    first = node.take_events(client.stream)[0]
    result = msgspec.json.decode(first.payload if kind == Kind.QUERY else first.body)
    assert (result["documents"], result["left_out"]) == (4, 3)
    assert result["value"] == {name: {"both": 2, f"{name}1": 1, f"{name}2": 1} for name in measures}


def test_a_turn_merges_a_bounded_number_of_bytes(monkeypatch):
    node = Gateway()
    monkeypatch.setattr(aggregates, "MERGED_BYTES", len(msgspec.json.encode(node.parts[1])))
    client = Viewer(node, Kind.QUERY)
    node.wait()
    node.answer()

    for replies in ([], [], [(1, None)]):
        client.read()
        assert client.replies == replies
        node.clients.aggregates.tick(node.now_ms)


def test_shards_are_long_polled_and_the_pause_between_updates_doubles_while_changes_continue():
    node = Gateway()
    (viewer,) = open_viewers(node)
    assert [(each.waits, each.known_term) for *_, each in node.requests.values()] == [(1, 7)] * 2
    assert (node.live.deadline_ms, viewer.delta.code) == (math.inf, code_name(node.code_hash))
    assert viewer.at == node.now_ms - LATER_MS, "positions are cluster time"

    for pauses in ([PACE_MS, 2 * PACE_MS, PACE_MAX_MS, PACE_MAX_MS], [PACE_MS]):
        node.write()
        node.settle()
        assert [kind for kind, _ in viewer.read()] == ["patch"]
        for pause_ms in pauses:
            node.write(2)
            node.settle(pause_ms + PACE_PER_WATCHER_MS - 0.1)
            assert viewer.read() == []
            node.settle(0.11)
            assert [kind for kind, _ in viewer.read()] == ["patch"]
        node.settle(LATER_MS)

    node.parts[1]["left_out"] = 5
    node.settle()
    assert (len(viewer.read()), viewer.view["left_out"]) == (1, 5)

    node.write(1, 1)
    node.write(2, -1)
    node.settle(LATER_MS)
    assert (viewer.read(), node.live.deadline_ms) == ([], math.inf), "the total is unchanged"


@pytest.mark.parametrize(("undone", "total"), [(0, 23), (10, 13)])
def test_a_viewer_that_joins_during_a_pause_gets_the_newest_result_at_once(undone, total):
    node = Gateway()
    (first,) = open_viewers(node)
    node.write()
    node.settle()
    node.write()
    second = Viewer(node)
    node.settle(1)
    assert (first.read(), second.read(), second.replies) == ([("patch", 13)], [("view", 23)], [(1, None)])

    node.write(1, -undone)
    Viewer(node)
    node.settle(1)
    node.settle(LATER_MS)
    assert (first.read(), second.read()) == ([("patch", total)], [("view", total)])


@pytest.mark.parametrize(("writes", "update"), [(1, ("patch", 13)), (2, ("view", 23))])
def test_a_viewer_without_credit_gets_only_its_first_view_until_it_grants_more(writes, update):
    node = Gateway()
    viewer = Viewer(node, credit=1)
    node.streams.grant(viewer.stream, 1, 9)
    node.streams.grant(viewer.stream, 1, -9)
    node.settle()
    assert viewer.read() == [("view", 3)]

    for _ in range(writes):
        node.write()
        node.settle(LATER_MS)
    for credit, updates in [(viewer.delta.credit_bytes - 10, []), (-9, []), (1, [update]), (1_000, [])]:
        node.streams.grant(viewer.stream, 1, credit)
        node.wait()
        assert viewer.read() == updates


@pytest.mark.parametrize(("behind", "index", "updates"), [(0, 0, []), (1, 0, [("view", 3)]), (0, -1, [("view", 3)])])
def test_a_watch_that_resumes_at_the_current_position_needs_no_view(behind, index, updates):
    node = Gateway()
    (viewer,) = open_viewers(node)
    viewer.send(1, Kind.WATCH, epoch=viewer.at - behind, index=index)
    node.settle()
    assert (viewer.read(), viewer.replies) == (updates, [(1, None)] * 2)

    node.write()
    node.settle(LATER_MS)
    assert viewer.read() == [("patch", 13)]


def test_new_arguments_move_a_watch_to_another_query_unless_they_are_rejected(monkeypatch):
    node = Gateway()
    (viewer,) = open_viewers(node, name="Sum.all")
    viewer.send(2, Kind.ARGUMENTS, "", BOB, payload=b'{"limit":1}', sequence=4, credit=1)
    node.settle()
    assert (viewer.read(), viewer.delta.arguments, len(node.live)) == ([("view", 3)], 4, 1)
    assert msgspec.json.decode(node.asked[-1].page)["limit"] == 1

    monkeypatch.setattr(live_queries, "QUESTIONS_MAX", 1)
    viewer.send(3, Kind.ARGUMENTS, payload=b'{"limit":2}', credit=1)
    node.wait()
    monkeypatch.setattr(live_queries, "WATCHES_PER_STREAM_MAX", 0)
    viewer.send(4, Kind.ARGUMENTS, credit=1)
    viewer.send(5, Kind.PRESENT, credit=1)
    node.write()
    node.settle(LATER_MS)
    assert (viewer.read(), viewer.delta.from_arguments, viewer.delta.arguments) == ([("patch", 13)], 4, 4)

    viewer.send(1, Kind.UNWATCH)
    viewer.send(1, Kind.UNWATCH)
    viewer.send(6, Kind.ARGUMENTS, credit=1)
    assert_idle(node)
    viewer.read()
    refused = {3: "OVERLOADED", 4: "INVALID_ARGUMENTS", 6: "INVALID_REQUEST"}
    assert viewer.replies == [(number, refused.get(number)) for number in (1, 2, 3, 4, 5, 1, 6)]


def test_watches_beyond_a_limit_are_refused_until_others_end(monkeypatch):
    for name, value in {"QUESTIONS_MAX": 3, "QUESTIONS_OF_ONE_MAX": 2, "WATCHES_PER_STREAM_MAX": 1}.items():
        monkeypatch.setattr(live_queries, name, value)
    node, viewers = Gateway(denied="eve@test"), []

    def watch(name, who):
        viewers.append(Viewer(node, name=name, who=who))
        node.settle()
        viewers[-1].read()
        assert node.live.owns(viewers[-1].stream, 1) == (viewers[-1].failure is None)
        return viewers[-1].failure

    assert [watch(f"Sum.{index}", ANN) for index in "abc"] == [None, None, "OVERLOADED"]
    assert [watch(f"Sum.{index}", BOB) for index in "cdb"] == [None, "OVERLOADED", None]
    assert (watch("Sum.a", "eve@test"), watch("Other", BOB)) == ("PERMISSION_DENIED", "INVALID_REQUEST")

    node.clients.close_stream(viewers[0].stream)
    assert [watch(f"Sum.{index}", ANN) for index in "de"] == [None, "OVERLOADED"]

    viewers[1].send(2, Kind.WATCH, "Sum.b")
    node.settle()
    viewers[1].read()
    assert viewers[1].replies[1:] == [(2, "TOO_LARGE")]


@pytest.mark.parametrize(("limit", "names"), [("SERVED_AT_ONCE", "aaa"), ("LOOKED_AT_ONCE", "abc")])
def test_a_turn_serves_a_bounded_number_of_queries_and_viewers(monkeypatch, limit, names):
    node = Gateway()
    viewers = [open_viewers(node, name=f"Sum.{name}")[0] for name in names]
    monkeypatch.setattr(live_queries, limit, 2)
    node.write()
    node.answer()
    node.run()

    for served in (2, 1):
        assert node.live.busy
        node.live.tick(node.now_ms)
        assert sum(len(viewer.read()) for viewer in viewers) == served


@pytest.mark.parametrize("retry_after_ms", [0, 300])
def test_an_outage_pauses_open_watches_and_refuses_new_ones_at_their_deadline(retry_after_ms):
    node, outage = Gateway(), refuse("UNAVAILABLE", retry_after_ms=retry_after_ms)
    (old,) = open_viewers(node)
    new, pause_ms = Viewer(node), max(RETRY_MS, retry_after_ms)
    node.wait()
    node.answer(failure=outage)
    node.wait()
    node.wait(pause_ms - 1)
    assert not node.requests
    node.wait(1)
    assert len(node.requests) == 2

    for duration_ms, replies in [(REMOTE_OPERATION_TIMEOUT_MS - 2 * pause_ms, []), (pause_ms, [(1, "UNAVAILABLE")])]:
        node.wait(duration_ms)
        node.answer(failure=outage)
        node.wait()
        assert (new.read(), new.replies) == ([], replies)

    node.write()
    node.settle(LATER_MS)
    assert (old.read(), old.failure) == ([("patch", 13)], None)


@pytest.mark.parametrize("reason", ["TOO_LARGE", "INVALID_REQUEST", "PERMISSION_DENIED", "UNAVAILABLE"])
def test_a_final_failure_ends_a_watch_with_a_delta(reason):
    node = Gateway()
    (viewer,) = open_viewers(node)
    if reason == "TOO_LARGE":
        node.answer(1, failure=refuse(reason, retryable=False))
    elif reason == "UNAVAILABLE":
        node.context.containment.reporter = Mock()
        viewer.send(2, Kind.WATCH)
        node.streams.fail(viewer.stream, RuntimeError())
        node.live.leave(viewer.stream)
    else:
        node.redeploy(**{"denied": ANN} if reason == "PERMISSION_DENIED" else {"name": "Other"})
        node.live.tick(node.now_ms)
    node.settle()

    assert (viewer.read(), viewer.failure, viewer.replies, node.requests) == ([], reason, [(1, None)], {})
    assert_idle(node)


def test_code_that_makes_an_index_personal_gives_each_admitted_viewer_its_own_query():
    node = Gateway()
    viewers = [open_viewers(node, name="Sum.all", who=who, sequence=4)[0] for who in (ANN, BOB, "eve@test")]
    node.redeploy(personal=True, denied="eve@test")
    node.asked.clear()
    node.live.tick(node.now_ms)
    node.settle()

    assert [(viewer.read(), viewer.failure) for viewer in viewers] == [([("view", 3)], None)] * 2 + [([], "PERMISSION_DENIED")]
    assert (viewers[0].delta.code, viewers[0].delta.arguments, viewers[0].replies) == (
        code_name(node.code_hash),
        4,
        [(1, None)],
    )
    assert ({each.principal for each in node.asked}, len(node.live)) == ({ANN, BOB}, 2)


def test_after_a_split_only_its_halves_are_asked_again_and_no_result_lacks_one():
    node = Gateway()
    (viewer,) = open_viewers(node)
    node.core.routing.learn_split(f"1:7:3:{HASH_SPACE // 2}")
    node.parts[3] = {"upgraded": True, "merged": 30}
    node.asked.clear()
    node.revise()
    node.live.tick(node.now_ms)
    node.wait()
    assert [each.shard_end for each in node.asked] == [7, HASH_SPACE // 2]

    for shard, updates in [(3, []), (1, [("patch", 33)])]:
        node.answer(shard)
        node.wait()
        assert viewer.read() == updates


@pytest.mark.parametrize("kind", [Kind.QUERY, Kind.WATCH])
@pytest.mark.parametrize(("present", "reason"), [(True, None), (False, "PERMISSION_DENIED"), (None, "UNAVAILABLE")])
def test_a_scoped_index_is_searched_only_once_its_scope_admits_the_caller(kind, present, reason):
    node = Gateway(scope=TEAM)
    client = Viewer(node, kind, "Sum.all")
    node.settle()
    node.settle(permits.WAIT_MS - 1)
    assert (client.read(), client.replies, node.asked) == ([], [], [])

    if present is not None:
        node.decide(present=present)
    node.settle(1)
    client.read()
    assert (client.replies, bool(node.asked), bool(client.view)) == ([(1, reason)], bool(present), bool(present))
    assert len(node.clients.permits) == (kind == Kind.WATCH and reason is None)

    node.clients.close_stream(client.stream)
    assert_idle(node)


def test_a_query_whose_permit_is_revoked_during_its_round_gets_no_rows():
    node = Gateway(scope=TEAM)
    client = Viewer(node, Kind.QUERY, "Sum.all")
    node.wait()
    peer, stream, number = node.subscriptions[0]
    for present in (b"true", b"false"):
        body = b'{"link":"","epoch":1,"index":1,"present":%b}' % present
        node.respond(peer, stream, Delta(number, 0, 0, 1, 1, True, body))
        node.wait()
    node.settle()

    client.read()
    assert (len(node.asked), client.replies, client.view) == (2, [(1, "PERMISSION_DENIED")], {})


@pytest.mark.parametrize("cause", ["doubt", "lost leader", "failure"])
def test_a_watch_pauses_for_as_long_as_its_scope_cannot_decide(cause):
    node = Gateway(scope=TEAM)
    paused, other = Viewer(node, name="Sum.all"), Viewer(node, name="Sum.all", who=BOB)
    node.wait()
    node.decide(0, present=True)
    node.decide(1, present=True)
    assert paused.read() == other.read() == [("view", 3)]

    peer, stream, number = node.subscriptions[0]
    if cause == "doubt":
        node.decide(0, present=True, doubt=1)
    else:
        node.respond(peer, stream, Reply(number, failure=refuse("NOT_LEADER" if cause == "lost leader" else "GONE", False)))
    node.wait()
    node.write()
    node.settle(permits.WAIT_MS)
    assert (paused.read(), paused.failure, other.read()) == ([], None, [("patch", 13)])
    assert (len(node.subscriptions), len(node.clients.permits)) == (3, 2), "a new permit replaces the undecided one"

    node.decide(present=True)
    assert paused.read() == [("patch", 13)]
    node.decide(present=False)
    assert (paused.read(), paused.failure, len(node.clients.permits)) == ([], "PERMISSION_DENIED", 1)


def test_permits_are_limited_per_principal_and_in_total(monkeypatch):
    monkeypatch.setattr(permit_table, "PERMITS_MAX", 3)
    monkeypatch.setattr(permit_table, "PERMITS_OF_ONE_MAX", 2)
    node = Gateway(scope=TEAM)
    viewers = [Viewer(node, name="Sum.all", who=who) for who in (ANN, ANN, ANN, BOB, BOB)]
    node.wait()
    viewers[0].send(1, Kind.WATCH, "Sum.all")
    node.clients.close_stream(viewers.pop(1).stream)
    viewers += [Viewer(node, name="Sum.all"), Viewer(node, name="Sum.all")]
    node.wait()

    assert [viewer.read() or viewer.failure for viewer in viewers] == [None, "OVERLOADED"] * 3


def test_a_change_that_arrives_during_a_pause_is_published_when_the_pause_ends():
    node = Gateway()
    (viewer,) = open_viewers(node)
    node.write(1)
    node.write(2)
    for shard in (1, 2):
        node.answer(shard)
        node.wait()
    Viewer(node)
    node.wait()
    node.answer(failure=refuse("UNAVAILABLE", retry_after_ms=1_000))
    node.wait()
    node.wait(PACE_MS)
    assert viewer.read() == [("patch", 13)]

    node.wait(1)
    assert viewer.read() == [("patch", 23)]


def test_a_watch_waits_for_code_that_has_not_arrived():
    node = Gateway()
    (viewer,) = open_viewers(node)
    node.redeploy()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(node.clients.aggregates, "find", Mock(side_effect=CodeMissing("not here yet")))
        node.live.tick(node.now_ms)
    node.settle(PACE_MS - 1)
    assert (viewer.read(), viewer.failure) == ([], None)

    node.settle(1)
    assert viewer.read() == [("view", 3)]


@pytest.mark.parametrize(("name", "who", "reason"), [("Other", ANN, "INVALID_REQUEST"), ("Sum", BOB, "PERMISSION_DENIED")])
def test_a_refused_query_reaches_no_shard(name, who, reason):
    node = Gateway(denied=BOB)
    client = Viewer(node, Kind.QUERY, name, who)
    node.settle()
    assert (client.read(), client.replies, node.asked) == ([], [(1, reason)], [])


def test_viewers_that_join_during_a_round_wait_for_the_next_and_replaced_polls_are_withdrawn():
    node = Gateway()
    open_viewers(node)
    first = Viewer(node)
    node.wait()
    node.answer(1)
    second = Viewer(node)
    node.wait()
    node.answer(2)
    node.wait()
    assert (first.read(), second.read()) == ([("view", 3)], [])

    node.settle(LATER_MS)
    node.settle(LATER_MS)
    assert second.read() == [("view", 3)]

    node.acknowledge("n1", "n2")
    node.streams.tick(node.now_ms + STANDING_TIMEOUT_MS - LATER_MS)
    assert not node.streams.answered_some, "only the latest polls are in flight, and they have not timed out"


def test_a_large_group_that_joins_during_a_pause_waits_for_the_next_update(monkeypatch):
    monkeypatch.setattr(live_queries, "SERVED_AT_ONCE", 1)
    node = Gateway()
    open_viewers(node)
    node.write()
    node.settle()
    node.write()
    group = [Viewer(node), Viewer(node)]
    for duration_ms, updates in [(1, []), (PACE_MS, [("view", 23)])]:
        node.settle(duration_ms)
        assert [viewer.read() for viewer in group] == [updates] * 2


def test_a_query_that_joins_those_admitted_by_other_code_is_retried_even_after_a_rollback():
    node = Gateway()
    first = node.core.metadata.space(SPACE)
    for _ in range(2):
        Viewer(node, Kind.QUERY)
        node.wait()
    node.redeploy()
    joined = Viewer(node, Kind.QUERY)
    node.wait()
    node.revise(spaces=(first,))
    node.settle()

    joined.read()
    assert joined.replies == [(1, "UNAVAILABLE")]


def test_equivalent_pages_share_a_query_whose_arguments_survive_a_deployment():
    node = Gateway()
    for page in (b'{"limit":5,"reverse":true}', b'{ "reverse": true, "limit": 5 }'):
        operation = Operation(1, Kind.WATCH, SPACE, "", ANN, "Sum.all")
        operation.page = page
        node.submit(node.streams.open(), operation)
        node.settle()
    assert len(node.live) == 1

    node.redeploy(personal=True)
    node.asked.clear()
    node.live.tick(node.now_ms)
    node.settle()
    assert {msgspec.json.decode(each.page)["limit"] for each in node.asked} == {5}


def test_a_large_page_is_merged_at_once(monkeypatch):
    monkeypatch.setattr(aggregates, "MERGED_BYTES", 1)
    assert aggregates.pieces_of(Sum(), b"123") == [b"123"]
