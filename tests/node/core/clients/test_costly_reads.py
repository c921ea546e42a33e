"""Tests that expensive and runaway reads are time-sliced, halt no replica, and leave every watch with a consistent view."""

import pytest

from cluster.documents.quarantine import PAUSE_MS
from cluster.documents.views import budget, visible_rows
from cluster.documents.views.evaluator import Evaluator
from cluster.foundation.session.operations import Consistency, Kind
from cluster.node.core.node_core import NodeCore
from tests.documents.interrupts import hosting
from tests.node.core.alarm_cluster import authored
from tests.node.core.clients.calls import view_of

host = pytest.fixture(hosting)

SHARED = """
from cluster import Command, Document, Principal, anyone, field, on, read

class Desk(Document, on_missing="create"):
    gate = anyone
    count: int = field.public(0)

    @read.policy
    def is_ann(self, who: Principal) -> bool:
        if who.agent == "ann":
            print("runs away")
        return who.agent == "ann"

    secret: int = field.visible(is_ann, 0)

    @read.view
    def twice(self) -> list[int]:
        print("runs away")
        return [2 * self.count]

    @on.message
    def add(self, ctx: Command) -> None:
        self.count += 1
        self.secret += 1000
"""
ROWS = """
from cluster import Command, Document, Principal, Record, Table, anyone, field, on, read

class Row(Record):
    number: int

class Desk(Document, on_missing="create"):
    gate = anyone
    least: int = field.private(0)

    @read.policy
    def may_see(self, row: Row, who: Principal) -> bool:
        return row.number >= self.least

    rows: Table[Row] = field.visible(may_see, key="number")

    @on.message
    def fill(self, ctx: Command, least: int) -> None:
        self.least = least
        for number in range(len(self.rows), 60):
            self.rows.put(Row(number))
"""
DESK = {"space": "desk"}


def watch(client, who):
    number = client.submit(Kind.WATCH, "a", index=-1, principal=f"{who}@acme", **DESK)
    assert client.reply_to(number).failure is None
    return number


def test_watches_recover_from_a_runaway_and_share_nothing_hidden(host):
    _, client = authored("desk", SHARED, nodes=1, replication_factor=1)
    ann, bob = watch(client, "ann"), watch(client, "bob")
    for _ in range(3):
        client.result(Kind.SEND, "a", "add", **DESK)
    view = view_of(client, ann)
    assert (view == view_of(client, bob), view["count"], view.keys()) == (True, 3, {"count", "-errors"})
    assert (host.interrupts, {failure.channel for failure in client.node.failures}) == (2, {"policy is_ann", "view twice"})

    host.time_ms, host.is_armed = PAUSE_MS, False
    later = watch(client, "bob")  # at the same position, it has another view than the first watch of its class
    client.result(Kind.SEND, "a", "add", **DESK)
    assert view_of(client, bob) == view_of(client, later) == {"count": 4, "twice": [8]}
    assert view_of(client, ann) == {"count": 4, "twice": [8], "secret": 4000}
    assert not any(replica.health.cause for replica in client.node.core.replicas.values())


def test_the_view_of_a_viewer_whose_policy_was_aborted_is_not_shared(host):
    _, client = authored("desk", SHARED, nodes=1, replication_factor=1)
    client.result(Kind.SEND, "a", "add", **DESK)
    host.report = lambda *_: vars(host).update(is_armed=False, time_ms=PAUSE_MS)  # the pause is over at once
    asked = [client.operation(Kind.WATCH, "a", index=-1, principal=f"{who}@acme", **DESK) for who in ("ann", "bob")]
    client.submit_all(*asked)
    client.reply_to(asked[1].id)
    assert [view_of(client, each.id).get("secret") for each in asked] == [1000, None]


@pytest.mark.parametrize("how", ["linearizable", "stale", "watch"])
def test_row_policies_run_in_slices(monkeypatch, how):
    monkeypatch.setattr(visible_rows, "SLICE_STEPS", 10 * visible_rows.CALL_STEPS)
    world, client = authored("desk", ROWS, nodes=1, replication_factor=1)
    client.result(Kind.SEND, "a", "fill", {"least": 0}, **DESK)
    number = watch(client, "ann") if how == "watch" else 0
    runs, ask, emit = [0], Evaluator.evaluate_row_policy, NodeCore._emit

    def asked(*given):
        runs[-1] += 1
        world.now_ms += 1
        return ask(*given)

    monkeypatch.setattr(Evaluator, "evaluate_row_policy", asked)
    monkeypatch.setattr(NodeCore, "_emit", lambda *given: runs.append(0) or emit(*given))
    if how == "watch":
        other = world.client()  # the answer to a watcher's own command waits for no slices
        other.result(Kind.SEND, "a", "fill", {"least": 50}, **DESK)
        world.run_until(lambda: len(view_of(client, number)["rows"]) == 10)
    else:
        consistency = Consistency.LINEARIZABLE if how == "linearizable" else Consistency.ANY
        assert len(client.result(Kind.READ, "a", consistency=consistency, **DESK)["rows"]) == 60
    assert (sum(runs), max(runs) <= 20) == (60, True)


@pytest.mark.parametrize("cause", ["another's command", "its own command", "credit"])
def test_a_shard_serves_other_documents_while_a_slow_viewer_catches_up(monkeypatch, cause):
    world, client = authored("desk", ROWS, nodes=1, replication_factor=1)
    other = world.client()
    client.result(Kind.SEND, "a", "fill", {"least": 0}, **DESK)
    credit = 1 if cause == "credit" else 0
    number = client.submit(Kind.WATCH, "a", index=-1, principal="ann@acme", credit=credit, **DESK)
    client.reply_to(number)
    shard_of = client.node.core.routing.map.shard_of
    neighbour = next(key for key in map(str, range(100)) if shard_of("desk", key) == shard_of("desk", "a"))
    monkeypatch.setattr(visible_rows, "SLICE_STEPS", 1)
    monkeypatch.setattr(budget, "FIELD_STEPS_MAX", 1)
    monkeypatch.setattr(budget, "FIELD_STEPS_PER_ROW", 0)
    ask = Evaluator.evaluate_row_policy

    def asked(*given):
        world.now_ms += 10
        return ask(*given)

    monkeypatch.setattr(Evaluator, "evaluate_row_policy", asked)
    sender = client if cause == "its own command" else other
    sent = sender.submit(Kind.SEND, "a", "fill", {"least": 50}, **DESK)
    if sender is other:
        other.reply_to(sent)
    if cause == "credit":
        world.run_until(lambda: not client.node.core._schedule.to_apply)
        client.node.core.clients.streams.grant(client.number, number, 1 << 20)
    other.result(Kind.SEND, neighbour, "fill", {"least": 0}, **DESK)
    assert len(view_of(client, number)["rows"]) == 60
    if sender is client:
        client.reply_to(sent)
        assert len(view_of(client, number)["rows"]) == 10, "the reply does not overtake the delta"
    world.run_until(lambda: len(view_of(client, number)["rows"]) == 10)
    assert [failure.channel for failure in client.node.failures] == ["field rows"]
