"""Tests that a recipient whom the gate admitted has an ask only while it still does, and that other recipients keep theirs."""

import pytest

from cluster.documents.deploy import bundle
from cluster.foundation.session.operations import Kind
from tests.node.core.alarm_cluster import Worker, answer, authored, make, send, view
from tests.node.core.clients import office
from tests.stored_bundles import stored

SOURCE = """
from datetime import timedelta
from moot import Command, Document, Maybe, Principal, field, on, read

class Claim(Document):
    members: list[str] = field.private()
    is_public: bool = field.private(False)
    log: list[str] = field.public()

    @read.gate
    def admits(self, who: Principal) -> bool:
        return self.is_public or who.agent == "alice" or who.agent in self.members

    @on.message
    def admit(self, ctx: Command, members: list[str], public: bool) -> None:
        self.members, self.is_public = members, public

    @on.message
    def submit(self, ctx: Command, members: list[str], fails: bool) -> str:
        id = ctx.ask(Principal("bob", "acme"), "approve?", then=self.decided, within=timedelta(seconds=20))
        self.members = members
        if fails:
            raise ValueError
        return id

    @on.answer
    def decided(self, ctx: Command, verdict: Maybe[str]) -> None:
        self.log.append(verdict.get(ctx.refused or "late"))
"""
CURRENT = bundle.from_source(SOURCE)
CODE = {"current": CURRENT, "unpinned": stored(CURRENT, 8, pinned=False), "released": stored(CURRENT, 5, pinned=False)}


def dismissed(code, members=("bob",), public=False):
    """A cluster, a client, and the ID of an ask to Bob, whom the gate denies after it has made the ask."""
    world, client = authored("clock", CODE[code].encode(), shards=1)
    make(client, "a")
    send(client, "a", "admit", members=[], public=public)
    ask = send(client, "a", "submit", members=members, fails=False)
    send(client, "a", "admit", members=[], public=False)
    return world, client, ask


@pytest.mark.parametrize(
    ("code", "members", "public", "keeps"),
    [
        ("current", ["bob"], False, False),
        ("unpinned", ["bob"], False, False),
        ("released", ["bob"], False, True),
        ("current", [], False, True),
        ("unpinned", [], False, True),
        ("current", [], True, False),
        ("unpinned", [], True, True),
    ],
)
@pytest.mark.usefixtures("unfinished_upgrade")
def test_only_a_recipient_who_was_admitted_loses_the_ask(code, members, public, keeps):
    world, client, ask = dismissed(code, members, public)
    assert len(Worker(world, client).take(1)) == keeps
    failure = answer(client, "a", ask, "yes", "bob").failure
    assert (failure and (failure.reason, failure.details["by"])) == (None if keeps else ("PERMISSION_DENIED", "ask"))
    assert view(client, "a")["log"] == ["yes"] * keeps


def test_a_waiting_recipient_gets_the_ask_back_with_the_access():
    world, client, ask = dismissed("current")
    worker = Worker(world, client)
    waiting = worker.order(wait=True)
    assert answer(client, "a", ask, "yes", "bob").failure is not None
    send(client, "a", "admit", members=["bob"], public=False)
    assert worker.reply(waiting).failure is None
    assert worker.take(1) == [("a", "approve?", 1)]
    assert answer(client, "a", ask, "no", "bob").failure is None
    assert view(client, "a")["log"] == ["no"]


def test_a_dismissed_recipient_cannot_close_the_ask_and_its_timeout_leaves_nothing_behind():
    world, client, ask = dismissed("current")
    refusal = client.insist(Kind.ANSWER, "a", "", {"ask": ask, "refused": "no"}, space="clock", principal="bob@acme")
    assert refusal.failure.reason == "PERMISSION_DENIED"
    assert client.insist(Kind.SEND, "a", "submit", {"members": ["bob"], "fails": True}, space="clock").failure is not None
    world.run(21_000)
    assert view(client, "a")["log"] == ["late"]
    states = [replica.cache.get("clock", "a").instance.state() for replica in replicas_of(world)]
    assert [state["-gated"] for state in states] == [{}] * 3


def replicas_of(world):
    return [node.core.replicas[node.core.routing.shard_of("clock", "a")] for node in world.nodes.values()]


ASKING_DESK = office.SOURCE.replace("from moot import", "from datetime import timedelta\nfrom moot import Maybe,").replace(
    "    @on.message\n    def note(",
    """    @on.message
    def submit(self, ctx: Command) -> str:
        return ctx.ask(Principal("al", "acme"), "approve?", then=self.decided, within=timedelta(hours=1))

    @on.answer
    def decided(self, ctx: Command, verdict: Maybe[str]) -> None:
        pass

    @on.message
    def note(""",
)


@pytest.mark.slow
def test_a_gate_that_reads_a_link_decides_on_its_current_value():
    desk = office.Office(source=ASKING_DESK, cache_bytes_max=1)
    ask = desk.client.result(Kind.SEND, desk.ticket, "submit", space=office.SPACE)
    worker = Worker(desk.world, desk.client, "al", office.SPACE)
    worker.shard = 1

    def employ(who):
        desk.evict()
        desk.employ(who)
        desk.evict()

    employ(office.DI)
    given = {"ask": ask, "value": "yes"}
    reply = desk.client.insist(Kind.ANSWER, desk.ticket, "", given, space=office.SPACE, principal=office.AL)
    assert reply.failure.reason == "PERMISSION_DENIED"
    employ(office.AL)
    assert worker.take(1) == [], "the document was just loaded, so its link is not confirmed yet"
    assert worker.reply(worker.order(wait=True)).failure is None
    assert len(worker.take(1)) == 1
