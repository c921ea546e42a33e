"""Tests for the life of a link's watch, and for the operations that wait until its copy is confirmed."""

from __future__ import annotations

import math
from types import SimpleNamespace

import msgspec
import pytest

from cluster.documents.handlers.links import Update, decode_update
from cluster.documents.runtime import LINK_CHANNEL, NO_LINK_USES, LinkUses
from cluster.errors import CodeMissing, StaleRoute, StorageDamaged, Unavailable
from cluster.errors.not_ready import DocumentCold
from cluster.errors.obstacles import DocumentNotReady
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Cause, Delta, Kind, Reply
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.causes import UNKNOWN
from cluster.shard.model.entries import SUBSCRIBER, CommandKind, LogCommand
from cluster.shard.model.link_freshness import DOUBT_MAX, GRACE_MS, SHARED, Freshness, digest_of
from cluster.shard.model.read_observer import NO_OBSERVER
from cluster.shard.proposals import link_guard, links
from cluster.shard.proposals.link_guard import LinkGuard, await_links
from cluster.shard.proposals.links import HOPS_AT_ONCE, LATER_MS, PAUSE_MS, PAUSE_MS_MAX, STUCK_MS, Links, pause_after
from cluster.shard.reads.subscribers import lease_notice
from cluster.shard.waiting.table import WaitingTable
from tests.shard.proposals.documents import ONE, Documents, make_operation, take_failures, unfiltered

CARDS = frozenset([".card"])
READS_CARDS = LinkUses(watch=CARDS, access=CARDS)
A, B, CARD = ("shop", "a"), ("shop", "b"), ("shop", f"{SHARED}.card/x")


class Leader:
    """A leader with `Links` and `LinkGuard`. It steps them only when they ask for it."""

    serves = guards_links = True

    def __init__(self):
        self.documents, self.turn, self.now_ms, self.retried, self.ended = Documents(), ReadyBuilder(), 1_000.0, [], []
        self.watches, self.leader_tasks = {}, self
        self.fanout = SimpleNamespace(subscribers=None, end_viewers=lambda name, *_, lost: self.ended.append((name, lost)))
        parts = (self.documents, self.documents.damage, self.documents.checks)
        self.freshness, self.totals = self.documents.checks.get_freshness(), None
        self.links = Links(*parts, NO_OBSERVER, unfiltered)
        self.guard = LinkGuard(*parts, self.fanout, self, WaitingTable(), self.retried.extend, lambda: self.totals)
        self.run()

    def get(self, kind):
        return self.links if kind is Links else self.guard

    find = get

    def on_change(self, live, occasion, turn):
        self.links.on_change(live)

    def add(self, key, *sources, uses=READS_CARDS, wakes=False, followed=True):
        stored = {}
        copies = SimpleNamespace(wanted=dict.fromkeys(f".card/{source}" for source in sources), uses=uses, wakes=wakes)
        copies.stored, copies.received, copies.has_value = stored, stored.get, lambda link: True
        copies.lacks = lambda payload: stored.get(decode_update(payload).link) != decode_update(payload).index
        live = self.documents.add(key, links=copies)
        if followed:
            self.links.on_change(live)
        return live

    def run(self, passed_ms=0):
        """Return the commands. `sent` has the watches that were opened (+) and closed (-), by the key of their source."""
        self.now_ms += passed_ms
        commands = []
        for _ in range(20):
            if self.guard.step_ms <= self.now_ms:
                self.guard.step(self.now_ms, 0, self.turn)
            elif self.links.deadline_ms <= self.now_ms:
                commands += self.links.take(self.now_ms)
            else:
                self.operations, self.links.operations = self.links.operations, []
                self.watches |= {each.key: each.id for each in self.operations if each.kind == Kind.WATCH}
                self.sent = [("+" if each.kind == Kind.WATCH else "-") + each.key for each in self.operations]
                return commands
        raise AssertionError("the tasks never come to rest")

    def receive(self, source, index=1, body=None, failure=None, **fields):
        body = msgspec.json.encode(Update(f".card/{source}", 1, index, present=True, **fields)) if body is None else body
        delta = Delta(self.watches[source], 0, -1, 1, index, True, body, failure, cause=Cause(7, 0, index))
        self.links.on_responses([delta], self.now_ms)
        return delta

    def apply(self, commands):
        for command in commands:
            update = decode_update(command.payload)
            self.documents.all[command.space, command.key].instance.links.stored[update.link] = update.index
        self.links.on_concluded(commands, [], self.turn)

    def follow(self, key, *sources, **options):
        """Add a document whose copies are confirmed."""
        live = self.add(key, *sources, **options)
        self.run()
        for source in sources:
            self.receive(source)
        self.apply(self.run())
        self.run()
        self.links.grants.clear()
        self.ended.clear()  # no watch can have been open yet
        return live

    def wait(self, *operations):
        await_links(self, [(ONE, operation) for operation in operations], self.turn)

    def freshness_after(self, passed_ms, name=A):
        self.run()
        self.run(passed_ms)
        return self.freshness.of(name, CARDS)


def list_indexes(commands):
    return [decode_update(command.payload).index for command in commands]


def test_one_update_is_in_flight_and_the_latest_one_confirms_the_copy_and_returns_the_credit():
    leader = Leader()
    leader.add("a", "x", followed=False)
    leader.wait(make_operation(1))
    assert (leader.run(), leader.sent) == ([], ["+x"])
    assert msgspec.json.decode(leader.operations[0].payload) == {"by": "shop/a", "export": "card", "link": ".card/x"}

    leader.wait(leader.retried.pop()[1])  # its retry has found the copy unconfirmed
    assert (leader.run(), leader.retried, leader.guard.awaited) == ([], [], True)

    deltas = [leader.receive("x", 1)]
    first = leader.links.take(leader.now_ms)
    payload = msgspec.json.encode(msgspec.structs.replace(decode_update(deltas[0].body), overdraws=True))
    assert first == [LogCommand(CommandKind.LINK, *A, LINK_CHANNEL, payload, SUBSCRIBER, b"", 0, 0, b"code")]
    assert (leader.links.causes, leader.documents.used) == ([Cause(7, 0, 1)], ["a"])
    deltas += [leader.receive("x", 2), leader.receive("x", 3)]
    assert leader.run() == []

    leader.apply(first)
    latest = leader.run()
    assert (list_indexes(latest), leader.links.grants, leader.freshness.of(A, CARDS)) == ([3], [], Freshness.CONFIRMING)

    leader.ended.clear()  # no watch can have been open yet
    leader.apply(latest)
    assert leader.links.grants == [(leader.watches["x"], sum(delta.credit_bytes for delta in deltas))]
    assert (leader.freshness_after(GRACE_MS), leader.guard.awaited, leader.ended) == (Freshness.CURRENT, False, [])
    assert leader.retried == [(ONE, make_operation(1))]
    assert leader.links.deadline_ms == leader.guard.step_ms == math.inf


@pytest.mark.parametrize(
    ("event", "sent"),
    [
        ({"failure": failure_of(Unavailable("deposed"))}, ["+x"]),
        ({"body": b"of another release"}, ["-x", "+x"]),
        ({"body": b""}, []),
        ({"doubt": 3}, []),
    ],
)
def test_a_copy_goes_stale_while_its_watch_is_interrupted(event, sent):
    leader = Leader()
    leader.follow("a", "x")
    leader.receive("x", **event)
    leader.run()
    closed = leader.sent
    leader.run(LATER_MS - 1)
    assert (leader.sent, leader.run(1), closed + leader.sent) == ([], [], sent)

    has_lease = not sent
    assert leader.freshness_after(GRACE_MS - LATER_MS - 1) == (Freshness.CURRENT if has_lease else Freshness.STALE)
    assert (leader.freshness_after(1), leader.ended) == (Freshness.STALE, [(A, True)])

    delta = leader.receive("x")
    assert (leader.run(), leader.freshness.of(A, CARDS)) == ([], Freshness.CURRENT), "the document has that value"
    assert leader.links.grants[-1] == (leader.watches["x"], delta.credit_bytes)


def test_a_copy_is_stale_until_its_lease_is_restored_and_its_update_is_stored():
    leader = Leader()
    leader.follow("a", "x")

    def notify(has_lapsed):
        leader.links.on_responses([lease_notice(leader.watches["x"], has_lapsed=has_lapsed)], leader.now_ms)
        return leader.freshness.of(A, CARDS)

    assert [notify(True), notify(False), notify(True)] == [Freshness.STALE, Freshness.CURRENT, Freshness.STALE]
    leader.receive("x", 2)
    leader.apply(leader.run())
    assert (leader.freshness.of(A, CARDS), leader.ended) == (Freshness.STALE, [(A, True)])

    leader.receive("x", 3)
    commands = leader.run()
    assert notify(False) == Freshness.STALE
    leader.apply(commands)
    assert leader.freshness.of(A, CARDS) == Freshness.CURRENT


def test_an_update_from_before_an_interruption_confirms_nothing():
    leader = Leader()
    leader.follow("a", "x", "y")
    leader.receive("x", 2)
    commands = leader.run()
    leader.receive("x", body=b"")
    leader.apply(commands)
    assert leader.freshness_after(GRACE_MS) == Freshness.STALE

    leader.receive("y", 2)
    leader.receive("y", failure=failure_of(Unavailable("deposed")))
    leader.receive("y", 3)
    assert leader.run() == [], "the updates of an ended watch are dropped"


@pytest.mark.parametrize("obstacle", ["held", "frozen", "rejected", "full"])
def test_an_update_that_cannot_be_stored_now_is_retried(obstacle):
    leader = Leader()
    live = leader.follow("a", "x")
    leader.documents.held, live.frozen = {A if obstacle == "held" else B}, "diverged" if obstacle == "frozen" else ""
    leader.receive("x", 2)
    commands, is_stuck = leader.run(), obstacle in ("frozen", "full")
    assert len(commands) == (obstacle in ("rejected", "full"))
    if obstacle == "rejected":
        leader.links.on_rejected(commands, leader.now_ms, leader.turn)
    else:
        leader.links.on_concluded(commands, [], leader.turn)
    assert bool(leader.links.grants) == is_stuck, "a newer value may fit"

    leader.documents.held, live.frozen = set(), ""
    assert leader.run((STUCK_MS if is_stuck else LATER_MS) - 1) == []
    assert list_indexes(leader.run(1)) == [2]


def test_an_update_from_outside_a_cycle_supersedes_one_that_backs_off():
    leader = Leader()
    leader.follow("a", "x")
    leader.receive("x", 2, hops=HOPS_AT_ONCE + 1)
    assert (leader.run(), len(leader.links.grants)) == ([], 1)

    leader.receive("x", 3, hops=HOPS_AT_ONCE)
    leader.apply(commands := leader.run())
    leader.receive("x", 4, hops=HOPS_AT_ONCE + 2)
    assert [list_indexes(each) for each in (commands, leader.run(PAUSE_MS), leader.run(PAUSE_MS))] == [[3], [], [4]]
    assert pause_after(10_000) == PAUSE_MS_MAX


def test_the_watches_follow_the_links_and_restart_with_new_code():
    leader = Leader()
    live = leader.add("a", "x", "y")

    def change(*sources):
        live.instance.links.wanted = dict.fromkeys(f".card/{source}" for source in sources)
        leader.links.on_change(live)
        leader.run()
        return leader.sent

    assert change("x", "z") == ["+x", "+z"]
    leader.receive("x")
    assert change("z") == ["-x"]
    leader.receive("z")
    leader.apply(leader.run())
    assert (change("z"), leader.freshness_after(GRACE_MS)) == ([], Freshness.CURRENT)

    live.upgraded_index = 9
    assert (change("z"), change("z"), leader.freshness_after(GRACE_MS)) == (["-z", "+z"], [], Freshness.STALE)
    assert leader.freshness.doubt(live, CARDS) == DOUBT_MAX
    assert (change(), leader.freshness.follows(A)) == (["-z"], False)


@pytest.mark.parametrize("error", [None, "no handlers", CodeMissing("fetching"), StorageDamaged("bad"), StaleRoute("moved")])
def test_an_update_loads_an_evicted_document_only_if_it_has_link_handlers(error):
    leader = Leader()
    leader.follow("a", "x", wakes=error != "no handlers", uses=NO_LINK_USES)
    leader.documents.evicted.add(A)
    leader.documents.errors = {A: error} if isinstance(error, Exception) else {}
    leader.receive("x", 2)
    assert (list_indexes(leader.run()), leader.sent) == (([], ["-x"]) if error else ([2], []))
    assert leader.documents.damage.unreadable == ("bad" if isinstance(error, StorageDamaged) else "")

    leader.documents.errors = {}
    leader.run(LATER_MS)
    assert leader.sent == (["+x"] if isinstance(error, DocumentNotReady) else [])


def test_the_commands_of_a_step_are_bounded_and_an_awaited_document_is_opened_first(monkeypatch):
    monkeypatch.setattr(links, "PREPARED_AT_ONCE", 2)
    leader = Leader()
    leader.add("a", "x", "y")
    leader.add("b", "z")
    leader.wait(make_operation(1, "b"))
    assert (leader.run(), leader.sent) == ([], ["+z", "+x", "+y"])

    for source in "xyz":
        leader.receive(source)
    assert [len(leader.links.take(leader.now_ms)) for _ in range(2)] == [2, 1]


def test_an_evicted_document_with_link_handlers_gets_its_next_turn_through_the_index(monkeypatch):
    monkeypatch.setattr(links, "FOLLOWS_MAX", 1)
    leader = Leader()
    leader.follow("a", "x", wakes=True, uses=NO_LINK_USES)
    leader.documents.evicted.add(A)
    leader.add("b", "y", uses=NO_LINK_USES)
    assert (leader.run(LATER_MS), leader.sent, leader.freshness.follows(A)) == ([], ["-x", "+y"], False)

    first = leader.watches["x"]
    for _ in range(4):
        leader.run(LATER_MS)
    assert leader.watches["x"] != first


def test_a_shared_watch_reports_its_value_to_the_aggregates_until_none_needs_it(monkeypatch):
    monkeypatch.setattr(links, "FOLLOWS_MAX", 2)
    leader, noted = Leader(), []
    counted = SimpleNamespace(sources={".card/x"}, followed={}, note_source=lambda *report: noted.append(report[:3]))
    leader.totals = SimpleNamespace(counted_links=lambda space: counted, last_change=0)
    leader.freshness.requested[CARD] = None
    assert (leader.run(), leader.sent, noted) == ([], ["+x"], [(".card/x", Freshness.CONFIRMING, b"")])
    assert msgspec.json.decode(leader.operations[0].payload) == {"by": "shop/aggregates", "export": "card", "link": ""}

    for value, shared, reports in ((b"1", True, 1), (b"1", True, 0), (b"2", True, 1), (b"2", False, 1)):
        noted.clear()
        leader.receive("x", value=msgspec.Raw(value), shared=shared)
        assert (leader.run(), noted) == ([], [(".card/x", Freshness.CURRENT, digest_of(value) if shared else b"")] * reports)

    counted.note_document = lambda *_: None
    leader.add("a", "y", "z", uses=NO_LINK_USES)
    leader.run()
    assert (leader.run(LATER_MS), leader.sent) == ([], ["-y", "+z"]), "the shared watch takes no part in the rotation"

    counted.sources = set()
    leader.receive("x")
    assert (leader.run(), leader.sent, leader.links.shared) == ([], ["-x"], {})


@pytest.mark.parametrize("error", [CodeMissing("fetching"), DocumentCold("cold"), StorageDamaged("bad"), StaleRoute("moved")])
def test_a_counted_document_that_cannot_be_loaded_is_stale_until_a_retry_succeeds(error):
    leader, noted, is_transient = Leader(), [], isinstance(error, DocumentNotReady)
    counted = SimpleNamespace(sources={".card/x"}, followed={"a": None}, note_document=lambda key, _: noted.append(key))
    leader.totals = SimpleNamespace(counted_links=lambda space: counted, last_change=0)
    for key in "ab":
        leader.freshness.requested[leader.add(key, "x", followed=False).id] = None
    leader.documents.errors[A] = error
    leader.run()
    assert (leader.sent, counted.followed) == ([], {"a": Freshness.STALE if is_transient else Freshness.CURRENT})
    assert noted == ["a"], "no aggregate needs the other document"
    assert (A in leader.documents.wanted) == isinstance(error, DocumentCold)
    assert bool(leader.documents.damage.unreadable) == isinstance(error, StorageDamaged)
    assert leader.guard.step_ms == (leader.now_ms + LATER_MS if is_transient else math.inf)

    leader.documents.errors.clear()
    leader.run(LATER_MS)
    assert (leader.sent, counted.followed["a"]) == ((["+x"], Freshness.CONFIRMING) if is_transient else ([], Freshness.CURRENT))


def test_no_more_documents_are_loaded_than_watches_can_be_opened(monkeypatch):
    monkeypatch.setattr(link_guard, "OPENED_AT_ONCE", 1)
    leader = Leader()
    for key in "ab":
        leader.freshness.requested[leader.add(key, key, followed=False).id] = None
    leader.freshness.asking = {A, B}
    assert (leader.run(), leader.sent) == ([], ["+a"])
    assert (leader.run(GRACE_MS), leader.sent) == ([], ["+b"])


def test_waiting_operations_are_bounded_and_redirected_when_leadership_ends(monkeypatch):
    monkeypatch.setattr(link_guard, "WAITING_MAX", 1)
    leader, operations = Leader(), [make_operation(number, key) for number, key in enumerate("aab")]
    for operation in operations:
        leader.freshness.queue(operation)
    leader.wait(*operations)
    refused = {number: (each.reason, each.retry_after_ms) for number, each in take_failures(leader.turn).items()}
    assert refused == dict.fromkeys((1, 2), ("OVERLOADED", 100))
    assert (list(leader.freshness.queued), leader.freshness.keeps(A)) == ([A], True)

    leader.guard.end(Unavailable("deposed"), "n2", leader.turn)
    assert take_failures(leader.turn)[0].details["leader"] == "n2"

    leader.proposer = SimpleNamespace(refusal=lambda: Unavailable("catching up"))
    for leader.serves, leader.guards_links in ((True, False), (False, True)):
        leader.wait(operations[0])
        assert take_failures(leader.turn)[0].message == "catching up"


@pytest.mark.parametrize("uses", [NO_LINK_USES, READS_CARDS])
def test_only_an_update_on_which_access_depends_may_overdraw(uses):
    leader = Leader()
    leader.add("a", "x", uses=uses)
    leader.run()
    body = msgspec.json.encode(Update(".card/x", 1, 1, present=True))
    leader.links.on_responses([Reply(leader.watches["x"]), Delta(leader.watches["x"], 0, -1, 1, 1, True, body)], leader.now_ms)
    (command,) = leader.links.take(leader.now_ms)
    assert (bool(decode_update(command.payload).overdraws), leader.links.causes) == (uses is READS_CARDS, [UNKNOWN])


@pytest.mark.parametrize("fate", ["deleted", "moved", "evicted"])
def test_a_document_that_is_gone_is_dropped_when_another_watch_opens(fate):
    leader = Leader()
    live = leader.follow("a", "x", wakes=fate != "evicted")
    if fate == "deleted":
        live.instance = None
        leader.links.on_change(live)
    elif fate == "moved":
        del leader.documents.all[A]
    else:
        leader.documents.evicted.add(A)
    leader.add("b", "y")
    assert (leader.run(), leader.sent) == ([], ["-x", "+y"])


@pytest.mark.parametrize(("uses", "opened"), [(NO_LINK_USES, "+z"), (READS_CARDS, "+x")])
def test_a_rotation_closes_one_batch_and_reopens_at_once_what_viewers_depend_on(uses, opened, monkeypatch):
    monkeypatch.setattr(links, "FOLLOWS_MAX", 4)
    monkeypatch.setattr(links, "OPENED_AT_ONCE", 2)
    leader = Leader()
    for key, sources in (("a", "wx"), ("b", "uv")):
        leader.add(key, *sources, uses=uses)
    leader.run()
    leader.add("c", "z", uses=NO_LINK_USES)
    leader.run(LATER_MS)
    assert leader.sent[:3] == ["-w", "-x", opened]


def test_a_new_leader_finds_the_documents_with_link_handlers_and_pauses_between_batches():
    leader = Leader()
    leader.documents.evicted.add(leader.add("a", "x", wakes=True, followed=False).id)
    task = Links(leader.documents, leader.documents.damage, leader.documents.checks, NO_OBSERVER, unfiltered)
    assert (Links.waits(leader.documents), task.urgent) == (True, True)
    task.take(0.0)
    assert ([each.key for each in task.operations], task.deadline_ms) == (["x"], links.WAKING_PAUSE_MS)


def test_the_update_of_a_busy_document_is_proposed_after_a_pause():
    leader = Leader()
    leader.follow("a", "x")
    leader.documents.busy.add(A)
    leader.receive("x", 2)
    assert leader.run() == []
    leader.documents.busy.clear()
    assert [len(leader.run(passed_ms)) for passed_ms in (PAUSE_MS - 1, 1)] == [0, 1]


def test_a_document_whose_new_code_has_link_handlers_receives_updates_while_it_is_evicted():
    leader = Leader()
    live = leader.follow("a", "x", uses=NO_LINK_USES)
    live.upgraded_index = 5
    live.instance.links.wakes = True
    leader.links.on_change(live)
    leader.run()
    leader.documents.evicted.add(A)
    leader.receive("x", 2)
    assert [command.key for command in leader.run()] == ["a"]


def test_subscribers_whose_values_depend_on_a_link_learn_of_its_freshness():
    leader = Leader()
    changed = set()
    leader.fanout.subscribers = SimpleNamespace(depends_on_links=lambda name: name == A, note_change=changed.add)
    for key in "ab":
        leader.follow(key, key)
    assert changed == {A}


def test_a_shared_watch_is_opened_before_the_links_of_documents():
    leader = Leader()
    counted = SimpleNamespace(sources={".card/x"}, followed={}, note_source=lambda *_: None, note_document=lambda *_: None)
    leader.totals = SimpleNamespace(counted_links=lambda space: counted, last_change=0)
    leader.add("a", "y", uses=NO_LINK_USES)
    leader.freshness.requested[CARD] = None
    assert (leader.run(), leader.sent) == ([], ["+x", "+y"])


def test_the_failures_of_a_documents_link_keys_are_reported():
    leader = Leader()
    reported = []
    observer = SimpleNamespace(report_read_failures=lambda live, who: reported.append((live.id, who)))
    task = Links(leader.documents, leader.documents.damage, leader.documents.checks, observer, unfiltered)
    task.on_change(leader.add("a", followed=False))
    assert reported == [(A, None)]


@pytest.mark.parametrize(
    ("sources", "is_busy", "freshness"),
    [((), False, Freshness.CURRENT), ((), True, Freshness.CONFIRMING), (("x",), False, Freshness.CONFIRMING)],
)
def test_a_counted_document_needs_no_confirmation_only_if_it_is_known_to_have_no_links(sources, is_busy, freshness):
    leader = Leader()
    counted = SimpleNamespace(sources={".card/x"}, followed={"a": None}, note_document=lambda *_: None)
    leader.totals = SimpleNamespace(counted_links=lambda space: counted, last_change=0)
    leader.add("a", *sources, followed=False)
    leader.documents.busy = {A} if is_busy else set()
    leader.freshness.changed[A] = None
    leader.run()
    assert counted.followed == {"a": freshness}


@pytest.mark.parametrize(("is_new", "freshness"), [(True, Freshness.CONFIRMING), (False, Freshness.CURRENT)])
def test_a_link_without_a_value_needs_confirmation_unless_a_command_has_just_added_it(is_new, freshness):
    leader = Leader()
    live = leader.add("a", followed=False) if is_new else leader.follow("a", "x")
    copies = live.instance.links
    copies.wanted = {**copies.wanted, ".card/y": None}
    copies.has_value = lambda link: False
    leader.links.on_change(live)
    assert leader.freshness.of(A, CARDS) is freshness
