"""Tests for how a leader obtains, keeps and withdraws verdicts. tests/node/core/roles covers whole clusters."""

import math
from types import SimpleNamespace

import msgspec
import pytest

from cluster.documents.handlers.links import Update
from cluster.documents.runtime import ADOPT_CHANNEL, LinkUses
from cluster.documents.verdicts import guest_key
from cluster.errors import ClusterError, NotLeader, Unavailable
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.ids import Principal
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.link_freshness import GRACE_MS, Undecided
from cluster.shard.proposals.remote_policies import task
from cluster.shard.proposals.remote_policies.task import IDLE_MS, RemotePolicyTask, await_verdicts
from cluster.shard.reads import permit_table
from cluster.shard.reads.subscribers import SubscribeOrder, interruption, lease_notice
from cluster.shard.waiting.table import WaitingTable
from tests.shard.proposals.documents import ONE, Documents, take_failures

ANN, BOB, CY, GUEST = "ann@acme", "bob@acme", "cy@acme", "gus@acme"
AGENT, MEMBER = "orgs.is_agent/o", "orgs.is_member/o"
A = ("shop", "a")


class RemotePolicies:
    """The remote policies of one document, whose field `org` holds the key of their source. See `runtime.RemotePolicies`."""

    def __init__(self, sources):
        prefixes = frozenset(source.partition("/")[0] for source in sources)
        self.uses = LinkUses(prefixes, prefixes, prefixes, of_request=lambda channel, payload: prefixes)
        self.needs = LinkUses(of_request=lambda channel, payload: prefixes if channel == "note" else frozenset())
        self.watched = None
        self.org = "o"
        self.given = {}

    def sources(self, prefixes):
        return sorted(f"{prefix}/{self.org}" for prefix in prefixes)

    def set_verdict(self, who, source, verdict):
        self.given.pop((str(who), source), None)
        if verdict is not None:
            self.given[str(who), source] = verdict


class Viewers:
    """A stand-in for `Fanout`: the principals that watch the document `a`."""

    def __init__(self):
        self.watching = set()

    @property
    def documents(self):
        return {A} if self.watching else set()

    def is_viewer(self, name, who):
        return str(who) in self.watching

    def end_watches_of(self, name, who, error, turn):
        self.watching.discard(str(who))

    def end_viewers(self, name, error, turn, *, lost):
        self.watching.clear()


class Leader:
    """A leader with the document `a`, whose gate admits BOB even without a remote policy. It steps its task only on request.

    subscriptions: the ID of each open subscription, by principal and source.
    """

    def __init__(self, *sources):
        self.documents = Documents()
        self.documents.busy = {}
        self.remote_policies = RemotePolicies(sources or [AGENT])
        self.live = self.documents.add("a")
        self.live.instance = SimpleNamespace(
            remote_policies=self.remote_policies,
            admits=lambda who: str(who) == BOB,
            adopted_guest=lambda payload: Principal.parse(GUEST),
        )
        self.viewers = Viewers()
        self.turn = ReadyBuilder()
        self.retried = []
        self.subscriptions = {}
        self.now_ms = 0.0
        documents = self.documents
        self.task = RemotePolicyTask(
            documents, documents.damage, documents.checks, self.viewers, WaitingTable(), self.retried.extend
        )

    def check(self, who=ANN, kind=Kind.SEND, channel="say"):
        return outcome_of(self.task.check, self.live.instance, make(who, kind, channel))

    def advance(self, passed_ms=0):
        self.now_ms += passed_ms
        if self.task.step_ms <= self.now_ms:
            self.task.step(self.now_ms, 0, self.turn)
        for operation in self.task.operations:
            order = msgspec.json.decode(operation.payload, type=SubscribeOrder)
            source = f"{operation.space}.{order.export}/{operation.key}"
            if operation.kind == Kind.WATCH:
                self.subscriptions[order.caller, source] = operation.id
            else:
                del self.subscriptions[order.caller, source]
        self.task.operations.clear()

    def decide(self, verdict, who=ANN, source=AGENT):
        self.advance()
        body = msgspec.json.encode(Update("", 1, 1, present=verdict))
        self.task.on_responses([Delta(self.subscriptions[who, source], 0, 0, 1, 1, body=body)], self.now_ms)
        self.advance()

    def obtain(self, verdict, who=ANN):
        """Give the document a principal's verdict."""
        assert self.check(who) == "waits"
        self.decide(verdict, who)
        assert self.check(who) == {AGENT: verdict}

    @property
    def subscribed(self):
        return {who for who, _ in self.subscriptions}


def make(who=ANN, kind=Kind.SEND, channel="say"):
    return Operation(1, kind.value, *A, who, channel)


def outcome_of(function, *arguments):
    try:
        return function(*arguments)
    except Undecided:
        return "waits"
    except ClusterError as error:
        return error.message


def unconfirmed(prefix):
    return f"access depends on {prefix}, which cannot be confirmed at the moment"


def test_an_operation_waits_until_all_of_its_verdicts_have_arrived():
    leader = Leader(AGENT, MEMBER)
    assert leader.check() == "waits"
    leader.decide(False)
    assert (leader.check(), leader.remote_policies.given) == ("waits", {})
    leader.decide(True, source=MEMBER)
    assert leader.check() == {AGENT: False, MEMBER: True}
    assert leader.remote_policies.given == {(ANN, AGENT): False, (ANN, MEMBER): True}


@pytest.mark.parametrize("is_queued", [False, True])
def test_only_the_senders_later_commands_wait_behind_an_undecided_operation(is_queued):
    leader = Leader()
    if is_queued:
        leader.task.wait(ONE, make(), briefly=False)
    else:
        leader.check()
    assert [outcome_of(leader.task.check_order, make(who)) for who in (ANN, BOB)] == ["waits", None]


def test_a_silent_source_fails_only_the_operations_that_need_its_verdict():
    leader = Leader(AGENT, MEMBER)
    for who in ANN, BOB:
        leader.check(who)
    leader.task.wait(ONE, make(), briefly=False)
    leader.advance()
    leader.advance(GRACE_MS - 1)
    assert leader.retried == []
    leader.advance(1)
    assert leader.retried == [(ONE, make())]

    error = unconfirmed("orgs.is_agent")
    assert [leader.check(ANN), leader.check(BOB), leader.check(BOB, channel="note")] == [error, {}, error]
    assert outcome_of(leader.task.verdict, make(BOB), MEMBER) == unconfirmed("orgs.is_member")


@pytest.mark.parametrize(
    ("kind", "channel", "adopts"),
    [(Kind.SEND, ADOPT_CHANNEL, True), (Kind.SEND, "say", False), (Kind.READ, ADOPT_CHANNEL, False)],
)
def test_only_an_adoption_carries_the_verdicts_of_a_guest(kind, channel, adopts):
    leader = Leader()
    leader.obtain(True)
    leader.obtain(False, GUEST)
    of_guest = {guest_key(Principal.parse(GUEST), AGENT): False} if adopts else {}
    assert leader.check(ANN, kind, channel) == {AGENT: True, **of_guest}


def test_watches_restart_only_when_their_sources_have_changed():
    leader = Leader()
    leader.obtain(True)
    assert leader.remote_policies.watched is None
    leader.check(kind=Kind.WATCH)
    leader.viewers.watching = {ANN}
    for org, watching in ("o", {ANN}), ("other", set()):
        leader.remote_policies.org = org
        leader.task.on_change(leader.live, leader.turn)
        assert leader.viewers.watching == watching


@pytest.mark.parametrize("event", ["removed", "deposed"])
def test_a_document_loses_a_verdict_and_its_watches_once_the_verdict_is_not_maintained(event):
    leader = Leader()
    leader.obtain(True)
    leader.viewers.watching = {ANN, BOB}
    if event == "removed":
        leader.decide(False)
    else:
        leader.task.end(NotLeader("deposed"), "n2", leader.turn)
    assert (leader.remote_policies.given, leader.viewers.watching) == ({}, {BOB})


def test_an_ask_is_reconsidered_when_the_verdict_of_its_recipient_arrives():
    leader = Leader()
    reconsidered = []
    arguments = (leader.remote_policies, A, Principal.parse(ANN), lambda *pair: reconsidered.append(pair))
    assert not leader.task.prepare_gate(*arguments)
    leader.decide(True)
    assert (reconsidered, leader.task.prepare_gate(*arguments)) == ([(A, ANN)], True)


def test_an_interrupted_verdict_lasts_until_its_lease_lapses_and_returns_only_with_both():
    leader = Leader()
    leader.obtain(True)
    watch = leader.subscriptions[ANN, AGENT]

    def check_after(event):
        leader.task.on_responses([event], leader.now_ms)
        leader.advance()
        return leader.check()

    assert check_after(interruption(watch)) == {AGENT: True}
    assert (check_after(lease_notice(watch, has_lapsed=True)), leader.remote_policies.given) == ("waits", {})
    leader.decide(True)
    assert leader.check() == "waits"
    assert check_after(lease_notice(watch, has_lapsed=False)) == {AGENT: True}


def test_an_idle_permit_is_closed_when_its_source_evicts_it():
    leader = Leader()
    leader.obtain(True)
    leader.task.on_responses([interruption(leader.subscriptions[ANN, AGENT])], leader.now_ms)
    leader.advance(GRACE_MS)
    assert (leader.subscribed, leader.remote_policies.given) == (set(), {})


def test_a_failed_subscription_loses_its_verdict_and_is_reopened(monkeypatch):
    monkeypatch.setattr(permit_table, "PERMITS_MAX", 1)
    leader = Leader()
    leader.obtain(True)
    failed = leader.subscriptions.pop((ANN, AGENT))
    leader.task.on_responses([Reply(failed, failure=failure_of(Unavailable("no leader")))], leader.now_ms)
    leader.advance()
    leader.advance(GRACE_MS - 1)
    assert leader.check() == "waits"
    leader.advance(1)
    assert leader.check() == unconfirmed("orgs.is_agent")
    leader.decide(True)
    assert leader.check() == {AGENT: True}


def test_a_watched_permit_has_no_timer_until_that_viewer_leaves_or_another_document_uses_it():
    leader = Leader()
    leader.obtain(True)
    leader.viewers.is_viewer = lambda name, who: name == A
    leader.advance(IDLE_MS)
    leader.viewers.on_departure(A, Principal.parse(BOB))
    leader.viewers.on_departure(("shop", "b"), Principal.parse(ANN))
    assert (leader.subscribed, leader.task.step_ms) == ({ANN}, math.inf)

    other = RemotePolicies([AGENT])
    leader.documents.add("b").instance = SimpleNamespace(remote_policies=other)
    assert leader.task.prepare_gate(other, ("shop", "b"), Principal.parse(ANN), lambda name, who: None)
    for passed_ms in 0, IDLE_MS, IDLE_MS:
        leader.advance(passed_ms)
    assert (other.given, leader.subscribed, leader.task.step_ms) == ({}, {ANN}, math.inf)

    leader.viewers.is_viewer = lambda name, who: False
    leader.viewers.on_departure(A, Principal.parse(ANN))
    for passed_ms in 0, IDLE_MS:
        leader.advance(passed_ms)
    assert leader.task.at_rest


def test_a_permit_without_a_viewer_is_closed_after_a_whole_idle_period():
    leader = Leader()
    leader.obtain(True)
    for is_open in True, False:
        assert leader.task.step_ms == leader.now_ms + IDLE_MS
        leader.advance(IDLE_MS)
        assert (bool(leader.subscribed), bool(leader.remote_policies.given), leader.task.at_rest) == (
            is_open,
            is_open,
            not is_open,
        )


@pytest.mark.parametrize(("used_ms", "is_open"), [(0, False), (1, True)])
def test_a_permit_that_no_document_holds_stays_open_for_an_idle_period_after_its_use(used_ms, is_open):
    leader = Leader()
    leader.check()
    leader.advance()
    leader.advance(used_ms)
    leader.decide(True)
    leader.advance(IDLE_MS - used_ms)
    assert bool(leader.subscribed) == is_open


def fill(monkeypatch, verdicts):
    """Return a leader whose table is full with these verdicts, at the moment when they may be evicted."""
    monkeypatch.setattr(permit_table, "PERMITS_MAX", len(verdicts))
    leader = Leader()
    for who, verdict in verdicts.items():
        leader.obtain(verdict, who)
    leader.now_ms = GRACE_MS
    leader.task.step(leader.now_ms, 0, leader.turn)
    return leader


def test_a_full_table_evicts_no_permit_whose_watch_may_be_opening(monkeypatch):
    leader = fill(monkeypatch, {ANN: True})
    leader.check(ANN, Kind.WATCH)
    assert "permits of documents can be in use" in leader.check(BOB)


def test_an_operation_does_not_evict_its_own_permits(monkeypatch):
    monkeypatch.setattr(permit_table, "PERMITS_OF_ONE_MAX", 1)
    leader = Leader(AGENT, MEMBER)
    assert "permits of documents can be in use" in leader.check()
    leader.decide(True)
    assert "permits of documents can be in use" in leader.check()


def test_a_principal_that_uses_one_verdict_at_a_time_never_reaches_its_limit(monkeypatch):
    monkeypatch.setattr(permit_table, "PERMITS_OF_ONE_MAX", 2)
    leader = Leader()
    leader.obtain(False, BOB)
    for number in range(5):  # no time passes
        leader.remote_policies.org = f"o{number}"
        assert leader.check() == "waits"
        leader.decide(True, source=f"{AGENT}{number}")
        assert leader.check() == {f"{AGENT}{number}": True}
    assert (
        set(leader.subscriptions) == set(leader.remote_policies.given) == {(BOB, AGENT), (ANN, f"{AGENT}3"), (ANN, f"{AGENT}4")}
    )


@pytest.mark.parametrize("event", ["used", "admitted"])
def test_a_full_table_evicts_the_least_recently_used_permit_if_none_is_denied(event, monkeypatch):
    leader = fill(monkeypatch, {ANN: True, BOB: event == "used"})
    if event == "used":
        leader.check(ANN)
    else:
        leader.decide(True, BOB)
    leader.task.step(2 * GRACE_MS, 0, leader.turn)
    leader.check(CY)
    leader.advance(GRACE_MS)
    assert leader.subscribed == {CY, ANN if event == "used" else BOB}

    for _ in range(3):
        leader.advance(IDLE_MS)
    assert (leader.subscribed, leader.task.step_ms) == (set(), math.inf)


def test_refused_requests_examine_few_permits_on_average_and_still_find_an_unused_one(monkeypatch):
    members = [f"m{number}@acme" for number in range(100)]
    monkeypatch.setattr(task, "EXAMINED_MAX", len(members))
    leader = fill(monkeypatch, dict.fromkeys(members, True))
    examined = []
    leader.viewers.is_viewer = lambda name, who: examined.append(who) or str(who) in members
    assert all("permits of documents can be in use" in leader.check(CY) for _ in range(50))
    assert len(examined) <= task.EXAMINED_MAX + 50 * 2 * task.EXAMINED_MEAN

    members.pop()
    assert "waits" in [leader.check(CY) for _ in range(100 // task.EXAMINED_MEAN)]


def test_watched_permits_do_not_hide_the_others_from_eviction(monkeypatch):
    monkeypatch.setattr(task, "EXAMINED_MAX", 1)
    leader = fill(monkeypatch, {ANN: True, BOB: True})
    leader.viewers.watching = {ANN}
    assert [leader.check(CY) == "waits" for _ in range(2)] == [False, True]
    leader.advance()
    assert leader.subscribed == {ANN, CY}


@pytest.mark.parametrize(
    ("serves", "has_tasks", "refusal", "reasons"),
    [
        (True, True, None, {2: "OVERLOADED"}),
        (False, True, None, {1: "NOT_LEADER", 2: "NOT_LEADER"}),
        (True, False, Unavailable("catching up"), {1: "UNAVAILABLE", 2: "UNAVAILABLE"}),
    ],
)
def test_only_a_serving_leader_queues_operations_and_only_so_many(serves, has_tasks, refusal, reasons, monkeypatch):
    monkeypatch.setattr(task, "WAITING_MAX", 1)
    leader = Leader()
    replica = SimpleNamespace(id=1, node="n1", leader_node="n2", serves=serves, access_checks=leader.documents.checks)
    replica.health = SimpleNamespace(halted="", failed="")
    replica.proposer = SimpleNamespace(refusal=lambda: refusal)
    replica.leader_tasks = SimpleNamespace(alarms=object() if has_tasks else None, get=lambda kind: leader.task)
    await_verdicts(replica, [(ONE, Operation(number, Kind.SEND, *A, ANN)) for number in (1, 2)], leader.turn)
    assert {number: failure.reason for number, failure in take_failures(leader.turn).items()} == reasons
