"""Tests that the document which scopes an index decides who sees its rows, at once and for as long as a query is open."""

from __future__ import annotations

import math
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

import chaos.documents
from cluster.documents.deploy import bundle
from cluster.documents.state.patches.patch import apply_patch
from cluster.errors import PermissionDenied
from cluster.foundation.access import Role
from cluster.foundation.session.operations import Kind, Operation
from cluster.node.core.routers import check_routed
from cluster.shard.model.entries import SUBSCRIBER
from cluster.shard.model.link_freshness import GRACE_MS
from cluster.shard.reads import permit_table
from cluster.shard.reads.subscribers import SubscribeOrder, Subscribers
from cluster.shard.reads.totals import Totals
from tests.node.core.alarm_cluster import AnyLoader
from tests.node.core.world import World
from tests.seeds import thinned

pytestmark = pytest.mark.slow

FILE = Path(chaos.documents.__file__).with_name("helpdesk.py")
ANN, BOB, EVE = "ann@acme", "bob@acme", "eve@acme"
POLICY = "return who in self.agents"
SCOPED = '"number", scope="team", allow=Team.is_agent'


class Desk:
    """A cluster with the team `acme` of Ann and Bob, which has the ticket `t1`. The client's node does not lead the team."""

    def __init__(self, **options):
        self.world = World(loader=lambda node: AnyLoader(), registry=True, **options)
        self.client = self.world.bootstrap()
        self.deploy("Team")
        self.deploy("Ticket")
        self.team(Kind.CREATE)
        self.appoint(ANN, BOB)
        for key, team in (("t1", "acme"), ("other", "rival")):
            self.client.result(Kind.CREATE, key, "", {"team": team}, space="tickets")
        self.leader = self.world.leader("acme", "teams")
        self.client = self.world.client([*self.world.others(self.leader), self.leader][0].name)

    def decide(self, channel, **request):
        assert self.client.decide(channel, **request).failure is None

    def deploy(self, name, *edits):
        code = bundle.from_path(Path(f"{FILE}:{name}"))
        for old, new in edits:
            files = tuple((path, text.replace(old.encode(), new.encode())) for path, text in code.files)
            assert files != code.files
            code = replace(code, files=files)
        self.client.deploy(f"{name.lower()}s", code.encode())

    def team(self, kind, channel="", **arguments):
        self.client.result(kind, "acme", channel, arguments, space="teams")

    def appoint(self, *agents):
        self.team(Kind.SEND, "appoint", agents=agents)

    def put(self, number):
        self.client.result(Kind.SEND, "t1", "put", {"number": number}, space="tickets")
        self.world.run(500)

    def submit(self, kind, who, team="acme"):
        return self.client.submit(kind, "", "Tickets.queue", {"where": {"team": team}}, space="tickets", principal=who)

    def ask(self, who, team="acme", kind=Kind.QUERY):
        return self.client.reply_to(self.submit(kind, who, team))

    def watch(self, who):
        reply = self.ask(who, kind=Kind.WATCH)
        assert reply.failure is None
        return reply.id

    def shown(self, watch):
        """The numbers in a watch's last rows, and the reason for which it has ended, if any."""
        view, reason = {"rows": []}, None
        for delta in [each for each in self.client.deltas if each.watch == watch]:
            if delta.failure is not None:
                reason = delta.failure.reason
            else:
                body = msgspec.json.decode(delta.body)
                view = body if delta.reset else apply_patch(view, body)
        return [row["value"]["number"] for row in view["rows"]], reason

    def give_teams_an_owner(self):
        self.decide("access", do="add_authority", name="staff")
        self.decide("access", do="grant", principal="olga@staff", role=Role.OWNER, space="teams")


REVOCATIONS = {
    "message": lambda desk: desk.appoint(BOB),
    "alarm": lambda desk: desk.team(Kind.SEND, "give_notice"),
    "deletion": lambda desk: desk.team(Kind.DELETE),
    "erasure": lambda desk: desk.team(Kind.ERASE, reason="on request"),
    "deleted space": lambda desk: desk.decide("delete_space", space="teams"),
    "stricter policy": lambda desk: desk.deploy("Team", (POLICY, "return False")),
    "failing policy": lambda desk: desk.deploy("Team", (POLICY, "return who != self.agents[9]")),
    "missing policy": lambda desk: desk.deploy("Team", ("is_agent", "is_lead")),
    "other policy": lambda desk: desk.deploy("Ticket", ("is_agent", "is_lead")),
    "other owner": Desk.give_teams_an_owner,
}


@pytest.mark.parametrize("cause", thinned(REVOCATIONS, 3))
def test_a_revocation_ends_an_idle_live_query(cause):
    desk = Desk(cache_bytes_max=1)
    watch = desk.watch(ANN)
    desk.world.run(20_000)
    clients = desk.client.node.core.clients
    assert clients.permits.deadline_ms == clients.live_queries.deadline_ms == math.inf, "an idle query has no timer"

    REVOCATIONS[cause](desk)
    desk.world.run(GRACE_MS)
    assert desk.shown(watch) == ([0], "PERMISSION_DENIED")
    assert desk.ask(ANN).failure == desk.ask(ANN, "nobody").failure, "a denial does not tell whether the team exists"
    desk.world.run(100)
    assert not len(clients.permits)
    assert not any(len(replica.fanout) for replica in desk.leader.core.replicas.values())


def test_callers_share_a_live_query_but_not_their_access():
    desk = Desk()
    ann, bob, eve = desk.watch(ANN), desk.watch(BOB), desk.ask(EVE, kind=Kind.WATCH)
    assert len(desk.client.node.core.clients.live_queries) == 1
    assert eve.failure.reason == "PERMISSION_DENIED"
    desk.appoint(BOB)
    desk.put(1)
    assert [desk.shown(each) for each in (ann, bob, eve.id)] == [([0], "PERMISSION_DENIED"), ([1], None), ([], None)]


def test_an_undecided_caller_misses_the_updates_of_a_shared_query(monkeypatch):
    desk = Desk()
    ann, bob = desk.watch(ANN), desk.watch(BOB)
    monkeypatch.setattr(Subscribers, "_decide", lambda subscribers, live, order, who: (True, int(order.caller == ANN)))
    desk.appoint(BOB, ANN)
    desk.put(1)
    assert (desk.shown(ann), desk.shown(bob)) == (([0], None), ([1], None))


def test_a_stranger_causes_no_search():
    desk = Desk()
    for kind in (Kind.QUERY, Kind.WATCH):
        assert desk.ask(EVE, kind=kind).failure.reason == "PERMISSION_DENIED"
    assert not any(replica.reader.totals for node in desk.world.others() for replica in node.core.replicas.values())


def test_a_revocation_during_a_slow_query_withholds_its_rows(monkeypatch):
    desk = Desk()
    with monkeypatch.context() as patch:
        patch.setattr(Totals, "_is_ready", lambda totals, *_: setattr(totals, "_awaited", True))
        query = desk.submit(Kind.QUERY, ANN)
        desk.world.run(50)
        desk.appoint(BOB)
        desk.world.run(50)
    reply = desk.client.reply_to(query)
    assert (reply.failure.reason, reply.payload) == ("PERMISSION_DENIED", b"")


def test_a_query_pauses_while_its_team_is_unreachable():
    desk = Desk(shards=3)
    assert desk.world.leader("t1", "tickets") is not desk.leader
    ann, bob = desk.watch(ANN), desk.watch(BOB)
    desk.world.cut_off(desk.leader.name, desk.client.node.name)
    desk.world.client(desk.leader.name).result(Kind.SEND, "acme", "appoint", {"agents": [BOB]}, space="teams")
    desk.world.run(GRACE_MS + desk.world.core.election_timeout_ms)
    desk.put(1)
    assert desk.shown(ann) == desk.shown(bob) == ([0], None)
    assert desk.ask(BOB).failure.reason == "LEADER_OUT_OF_REACH", "the client is sent to another gateway"

    desk.world.reconnect()
    desk.world.run(5_000)
    assert (desk.shown(ann), desk.shown(bob)) == (([0], "PERMISSION_DENIED"), ([1], None))


def test_a_deployment_that_adds_a_scope_checks_open_queries():
    desk = Desk()
    public = "team: str = field.private()", "team: str"
    desk.deploy("Ticket", public, (SCOPED, '"team", "number"'))
    ann, eve = desk.watch(ANN), desk.watch(EVE)
    desk.world.run(3_000)
    desk.deploy("Ticket", public)
    desk.put(1)
    assert (desk.shown(ann), desk.shown(eve)) == (([1], None), ([0], "PERMISSION_DENIED"))


def test_a_policy_is_scheduled_and_charged_to_its_caller(monkeypatch):
    desk, charged = Desk(), []
    reads = type(desk.leader.core.replicas[desk.world.shard_of("acme", "teams")].cache.reads)
    monkeypatch.setattr(reads, "stop", lambda reads, document, principal="", what="": charged.append((document, principal)))
    desk.ask(EVE)
    assert (("teams", "acme"), EVE) in charged


@pytest.mark.parametrize("kind", [Kind.WATCH, Kind.UNWATCH])
def test_a_router_may_subscribe_to_a_users_permit_but_not_to_an_export(kind):
    def order(caller):
        return msgspec.json.encode(SubscribeOrder("tickets/aggregates", "is_agent", "", caller))

    check_routed(Operation(1, kind, "teams", "acme", SUBSCRIBER, payload=order(ANN)))
    for payload in (order(""), order("operator@moot"), b"{"):
        with pytest.raises(PermissionDenied):
            check_routed(Operation(1, kind, "teams", "acme", SUBSCRIBER, payload=payload))


def test_one_principal_cannot_take_all_permits(monkeypatch):
    monkeypatch.setattr(permit_table, "PERMITS_OF_ONE_MAX", 1)
    desk = Desk()
    desk.watch(ANN)
    assert [desk.ask(ANN, kind=kind).failure.reason for kind in (Kind.QUERY, Kind.WATCH)] == ["OVERLOADED"] * 2
    assert desk.ask(BOB).failure is None


@pytest.mark.parametrize("tickets", [50, pytest.param(10_000, marks=pytest.mark.extended)])
def test_removing_an_agent_logs_one_entry(tickets):
    desk = Desk(nodes=1, replication_factor=1)
    for number in range(tickets):
        desk.client.result(Kind.CREATE, f"idle{number}", "", {"team": "acme"}, space="tickets")
    ann, bob = desk.watch(ANN), desk.watch(BOB)
    logs = [replica.raft for replica in desk.leader.core.replicas.values()]
    before = sum(log.last_index for log in logs)

    desk.appoint(BOB)
    desk.world.run(5_000)
    rows = [0] * min(tickets + 1, 100)
    assert (desk.shown(ann), desk.shown(bob)) == ((rows, "PERMISSION_DENIED"), (rows, None))
    assert desk.ask(BOB).failure is None
    assert sum(log.last_index for log in logs) == before + 1, "only the team's own command is logged"


def test_a_live_scoped_measure_is_evaluated_only_for_changes_in_its_scope(monkeypatch):
    desk = Desk()
    client = desk.client
    client.deploy("scores", bundle.from_path(Path(f"{FILE.with_name('scoreboard.py')}:Score")).encode())
    for team in ("acme", "acme2"):
        client.result(Kind.CREATE, team, "", {"team": team}, space="scores")
    watch = client.submit(Kind.WATCH, "", "Scores.total", {"where": {"team": "acme"}}, space="scores", principal=ANN)
    assert client.reply_to(watch).failure is None
    desk.world.run(500)

    answer, asked = Totals.answer, []
    monkeypatch.setattr(Totals, "answer", lambda self, operation: asked.append(operation) or answer(self, operation))
    for team in ("acme2", "acme"):
        client.result(Kind.SEND, team, "put", {"number": 5}, space="scores")
        desk.world.run(500)
        assert bool(asked) == (team == "acme")
    assert msgspec.json.decode(client.deltas[-1].body) == [{"op": "replace", "path": "/value/total", "value": 5}]
