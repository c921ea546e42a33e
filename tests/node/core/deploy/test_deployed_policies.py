"""Tests that the deployed code decides what clients see, also of documents that are idle or cannot be upgraded."""

from __future__ import annotations

import msgspec
import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.foundation.session.operations import Consistency, Kind
from tests.node.core.alarm_cluster import Worker, authored
from tests.node.core.world import failure_of

pytestmark = pytest.mark.slow

FIRST = """
from datetime import timedelta
from moot import Aggregate, Command, Document, Maybe, Principal, anyone, field, measure, on, read

class Profile(Document, version=1):
    salary: int = field.public(84000)
    pings: int = field.public(0)

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.agent != "stranger"

    @on.message
    def ping(self, ctx: Command) -> None:
        self.pings += 1

    @on.message
    def tell(self, ctx: Command) -> int:
        return self.salary

    @on.message
    def inquire(self, ctx: Command) -> None:
        ctx.ask(Principal("bob", "acme"), "why", self.told, timedelta(hours=1))

    @on.answer
    def told(self, ctx: Command, answer: Maybe[str]) -> None: ...

    @read.export
    def pay(self) -> int:
        return self.salary
    # hook

class Pay(Aggregate, source=Profile.pay):
    gate = anyone
    rows = measure.index()
"""
SECOND = FIRST.replace("version=1", "version=2")
HIDDEN = SECOND.replace("field.public(84000)", "field.private(84000)").replace("return self.salary", "return 0")
CLOSED = SECOND.replace('!= "stranger"', '== "alice"')
HOOK = "@on.upgrade(since=1)\n    def convert(self, ctx: Command) -> None:\n        raise ValueError"


def started():
    world, client = authored("profile", FIRST, shards=1)
    client.result(Kind.CREATE, "a", space="profile")
    world.run(100)
    return world, client


def deploy(world, source, *, fails=False, **more):
    world.client().deploy("profile", from_source(source.replace("# hook", HOOK * fails)).encode(), **more)
    world.run(50)


def ask(client, kind, channel="", **more):
    return client.insist(kind, "a", channel, space="profile", **more)


@pytest.mark.parametrize("consistency", [Consistency.ANY, Consistency.AT_LEAST])
@pytest.mark.parametrize("at_leader", [False, True])
def test_a_weak_read_of_an_idle_document_shows_the_deployed_view(consistency, at_leader):
    world, _ = started()
    deploy(world, HIDDEN)
    leader = world.leader("a", "profile")
    client = world.client((leader if at_leader else world.others(leader)[0]).name)
    reply = client.call(Kind.READ, "a", space="profile", consistency=consistency, epoch=1, index=1)
    assert reply.payload == b'{"pings":0}'


@pytest.mark.parametrize(("plan", "is_served"), [({}, False), ({"keys": ["other"]}, True)])
def test_a_follower_without_a_leader_serves_only_documents_that_need_no_upgrade(plan, is_served):
    world, _ = started()
    deploy(world, HIDDEN, plan=plan)
    follower = world.others(world.leader("a", "profile"))[0]
    world.cut_off(follower.name)
    reply = world.client(follower.name).call(Kind.READ, "a", space="profile", consistency=Consistency.ANY)
    assert (b"84000" in reply.payload) == is_served


def test_a_follower_that_has_yet_to_load_an_outdated_document_does_not_serve_it():
    world, _ = started()
    deploy(world, HIDDEN)
    follower = world.others(world.leader("a", "profile"))[0]
    follower.core.clients.streams._needs_leader = lambda replica, operation: False
    reply = world.client(follower.name).call(Kind.READ, "a", space="profile", consistency=Consistency.ANY)
    assert failure_of(reply).reason == "NOT_LEADER"


@pytest.mark.parametrize(
    ("kind", "channel", "more"),
    [
        (Kind.READ, "", {}),
        (Kind.READ, "", {"consistency": Consistency.ANY}),
        (Kind.WATCH, "", {"index": -1}),
        (Kind.SEND, "tell", {}),
        (Kind.DELETE, "", {}),
    ],
)
def test_the_operation_that_causes_a_failed_upgrade_does_not_run_on_the_old_code(kind, channel, more):
    world, client = started()
    deploy(world, HIDDEN, fails=True)
    failure = failure_of(ask(client, kind, channel, **more))
    assert failure.reason == "DOCUMENT_SUSPENDED"
    assert "moot space rollback profile" in failure.message
    assert failure_of(ask(client, kind, channel, principal="stranger@acme", **more)).reason == "PERMISSION_DENIED"
    assert "profile/a" in world.leader("a", "profile").core.metadata.stranded["profile"]


def test_a_failed_upgrade_ends_open_watches():
    world, client = started()
    ask(client, Kind.WATCH, index=-1)
    deploy(world, HIDDEN, fails=True)
    world.run_until(lambda: client.deltas[-1].failure is not None)
    assert client.deltas[-1].failure.reason == "DOCUMENT_SUSPENDED"


@pytest.mark.parametrize("remedy", ["deploy", "rollback"])
def test_a_suspension_ends_with_a_working_hook_or_a_rollback(remedy):
    world, client = started()

    def rows():
        return client.result(Kind.QUERY, "", "Pay.rows", {}, space="profile")["rows"]

    deploy(world, HIDDEN, fails=True)
    assert ask(client, Kind.READ).failure is not None
    assert rows() == []

    if remedy == "deploy":
        deploy(world, HIDDEN.replace("version=2", "version=3"))
    else:
        assert client.decide("rollback", space="profile", returns=True).failure is None
        world.run(100)
    assert (b"84000" in ask(client, Kind.READ).payload) == (remedy == "rollback")
    assert [row["value"] for row in rows()] == [84000 if remedy == "rollback" else 0]
    assert not any(node.core.metadata.stranded for node in world.nodes.values())


def test_a_feed_reports_a_suspended_document_as_removed():
    world, client = started()

    def follow(name, after=""):
        page = client.result(Kind.QUERY, "", name, msgspec.json.encode(after), space="profile")
        return [change["value"] for change in page["changes"]], page["after"]

    first = {name: follow(name) for name in ("Pay", "Pay?")}
    deploy(world, HIDDEN, fails=True)
    ask(client, Kind.READ)
    for name, (values, after) in first.items():
        assert (values, follow(name, after)[0]) == ([84000], [None])


def test_after_a_failed_upgrade_only_the_messages_that_have_changed_are_refused():
    world, client = started()
    deploy(world, SECOND.replace("int:\n        return self.salary\n\n", "int:\n        return 0\n\n"), fails=True)
    replies = [ask(client, *each) for each in ((Kind.SEND, "tell"), (Kind.SEND, "ping"), (Kind.READ,))]
    assert [reply.failure and reply.failure.reason for reply in replies] == ["DOCUMENT_SUSPENDED", None, None]


def test_a_document_that_cannot_return_from_withdrawn_code_is_suspended():
    world, client = started()
    deploy(world, CLOSED)
    ask(client, Kind.READ)
    assert client.decide("rollback", space="profile", returns=False).failure is None
    world.run(100)
    assert "deploy a higher version" in failure_of(ask(client, Kind.READ)).message


@pytest.mark.parametrize(("source", "fails", "offers"), [(SECOND, True, 1), (CLOSED, False, 0), (CLOSED, True, 0)])
def test_an_idle_document_offers_asks_only_to_those_whom_the_deployed_gate_admits(source, fails, offers):
    world, client = started()
    ask(client, Kind.SEND, "inquire")
    deploy(world, source, fails=fails)
    worker = Worker(world, client, space="profile")
    taken = worker.take(1, lease_ms=60_000)
    world.run(2_000)
    assert len(taken + worker.take(1)) == offers
