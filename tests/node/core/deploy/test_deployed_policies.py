"""Tests that the deployed code decides what clients see, also of documents that are idle or cannot be upgraded."""

from __future__ import annotations

import msgspec
import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.errors import CodeMissing
from cluster.foundation.session.operations import Consistency, Kind
from cluster.shard.indexes import indexer, validity
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.entries import TIME_PRINCIPAL, CommandKind, LogCommand
from cluster.shard.reads import totals
from cluster.shard.scheduling.clearances import Job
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


def test_an_idle_document_that_meets_a_broken_hook_after_its_fix_goes_on_to_the_fix():
    world, client = started()
    deploy(world, HIDDEN, fails=True)
    deploy(world, HIDDEN.replace("version=2", "version=3"))
    assert ask(client, Kind.READ).payload == b'{"pings":0}'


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


def test_a_feed_reports_a_suspended_document_as_removed(monkeypatch):
    world, client = started()

    def follow(name, after=""):
        page = client.result(Kind.QUERY, "", name, msgspec.json.encode(after), space="profile")
        return [change["value"] for change in page["changes"]], page["after"]

    def follow_both(after=("", "")):
        full = follow("Pay", after[0])
        with monkeypatch.context() as patch:
            patch.setattr(world.nodes["n1"].core.clients.aggregates, "owns_space", lambda space, who: False)
            return full, follow("Pay", after[1])

    first = follow_both()
    assert [values for values, _ in first] == [[84000]] * 2
    deploy(world, HIDDEN, fails=True)
    ask(client, Kind.READ)
    assert [values for values, _ in follow_both([after for _, after in first])] == [[None]] * 2
    assert failure_of(client.insist(Kind.QUERY, "", "Pay?", b'""', space="profile")).reason == "INVALID_REQUEST"


def indexed(client):
    return [row["document"] for row in client.result(Kind.QUERY, "", "Pay.rows", {}, space="profile")["rows"]]


@pytest.mark.parametrize(
    ("base", "canary", "plan", "is_served"),
    [
        (SECOND, CLOSED, {"keys": ["other"]}, True),
        (SECOND, CLOSED, {"prefix": "b"}, True),
        (SECOND, CLOSED, {"keys": ["a"]}, False),
        (CLOSED, SECOND, {"keys": ["other"]}, False),
    ],
    ids=["another key", "another prefix", "this key", "old rules for another key"],
)
def test_during_a_rollout_an_index_has_a_stuck_document_only_if_that_serves(base, canary, plan, is_served):
    world, client = started()
    deploy(world, base, fails=True)
    ask(client, Kind.READ)
    deploy(world, canary.replace("version=2", "version=3"), fails=True, plan=plan)
    assert (ask(client, Kind.READ).failure is None, indexed(client)) == (is_served, ["a"] * is_served)


def test_too_many_stuck_documents_count_as_selected_by_a_rollout(monkeypatch):
    monkeypatch.setattr(totals, "PINNED_MAX", 0)
    world, client = started()
    deploy(world, SECOND, fails=True)
    ask(client, Kind.READ)
    assert indexed(client) == ["a"]
    deploy(world, CLOSED.replace("version=2", "version=3"), plan={"keys": ["other"]})
    assert indexed(client) == []


def test_a_stuck_document_whose_code_is_lost_delays_the_queries_of_its_space_only_briefly(monkeypatch):
    monkeypatch.setattr(totals, "CODE_WAIT_MS", 500)
    world, client = started()
    deploy(world, HIDDEN, fails=True)
    ask(client, Kind.READ)
    client.result(Kind.CREATE, "b", space="profile")
    assert indexed(client) == ["b"]

    def lack_code(programs, code_hash, deployed):
        programs.missing.add(code_hash)
        raise CodeMissing("the bundle is lost", retry_after_ms=50)

    monkeypatch.setattr(ProgramCache, "changed_outlets", lack_code)
    began_ms = world.now_ms
    assert indexed(client) == ["b"]
    assert world.now_ms >= began_ms + 500


def test_an_index_that_the_previous_release_has_built_loses_its_suspended_documents(monkeypatch):
    with monkeypatch.context() as previous:
        previous.setattr(validity, "INDEX_FORMAT", 2)
        previous.setattr(indexer, "pin_outline", lambda outline, code_hash: outline)
        world, client = started()
        for node in world.nodes.values():
            validity.claim_indexes(node.engine, 1)
        deploy(world, HIDDEN, fails=True)
        ask(client, Kind.READ)
        assert indexed(client) == ["a"]
        world.run(1_000)

    for node in world.nodes.values():
        node.crash(lose_unsynced=False)
        assert validity.claim_indexes(node.engine, 2)
        node.boot()
    world.run_until(world.settled)
    assert indexed(world.client()) == []


UNATTENDED = """
    seen: list[str] = field.private()

    @on.message
    def arm(self, ctx: Command, what: str) -> None:
        if what == "alarm":
            ctx.after(timedelta(seconds=1), self.ring)
        if what == "timeout":
            ctx.ask(Principal("bob", "acme"), "why", self.gave_up, timedelta(seconds=1))

    @on.alarm
    def ring(self, ctx: Command) -> None:
        self.seen.append("alarm")

    @on.answer
    def gave_up(self, ctx: Command, answer: Maybe[str]) -> None:
        self.seen.append("timeout")

    # hook
"""


@pytest.mark.parametrize("what", ["alarm", "timeout"])
def test_a_timer_waits_for_the_outcome_of_the_upgrade_that_it_causes(what):
    def with_timers(source):
        return source.replace("    # hook\n", UNATTENDED)

    def seen():
        live = world.leader("a", "profile").core.replicas[1].cache.get("profile", "a")
        return live.upgrade_failed > 0, live.instance.state()["seen"]

    world, client = authored("profile", with_timers(FIRST), shards=1)
    client.result(Kind.CREATE, "a", space="profile")
    client.result(Kind.SEND, "a", "arm", {"what": what}, space="profile")
    deploy(world, with_timers(HIDDEN), fails=True)
    assert seen() == (False, [])
    world.run(2_000)
    assert seen() == (True, [])

    deploy(world, with_timers(HIDDEN).replace("version=2", "version=3"))
    world.run(3_000)
    assert seen() == (False, [what])


@pytest.mark.parametrize("kind", ["ALARM", "ANSWER", "LINK", "SENT", "CONNECT", "DISCONNECT", "EXPIRE"])
def test_no_command_of_the_leader_shares_an_entry_with_an_upgrade(kind):
    world, _ = started()
    deploy(world, HIDDEN, fails=True)
    replica = world.leader("a", "profile").core.replicas[1]
    code_hash = replica.cache.get("profile", "a").code_hash
    job = Job(LogCommand(CommandKind[kind], "profile", "a", "", b"{}", TIME_PRINCIPAL, b"", 0, 0, code_hash))
    clearances = replica.proposer._get_clearances()
    clearances.begin(world.now_ms)
    result = replica.proposer.batcher.make_entries([], world.wall_ms, ReadyBuilder(), [job], clearances)
    assert [each.kind for _, _, commands in result.entries for each in commands] == [CommandKind.UPGRADE]
    assert [waiting for _, waiting, _ in result.waiting] == [job]


@pytest.mark.parametrize(("source", "is_withheld"), [(SECOND, False), (HIDDEN, True)], ids=["same rules", "other rules"])
def test_the_leader_withholds_its_commands_for_a_suspended_document_that_is_not_in_memory(source, is_withheld, monkeypatch):
    world, client = started()
    deploy(world, source, fails=True)
    ask(client, Kind.READ)
    replica = world.leader("a", "profile").core.replicas[1]
    monkeypatch.setattr(type(replica.cache), "peek_metadata", lambda cache, space, key: None)
    command = LogCommand(CommandKind.SENT, "profile", "a", "", b"{}", TIME_PRINCIPAL, b"", 0, 0, b"")
    assert replica.proposer.batcher.withholds(command) == is_withheld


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
