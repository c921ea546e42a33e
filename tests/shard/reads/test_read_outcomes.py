"""Tests that each read is answered, refused or set aside for the right reason, and that the queue of reads loses none."""

from types import SimpleNamespace

import pytest

from cluster.documents.runtime import DELETE_CHANNEL, HTTP_CHANNEL
from cluster.errors.obstacles import Obstacle
from cluster.foundation.session.operations import Consistency, Kind, Operation
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.entries import SUBSCRIBER, CommandKind, importer_of
from cluster.shard.model.outbox_queries import HEARD_CHANNEL
from cluster.shard.model.read_observer import NO_OBSERVER
from cluster.shard.reads import listings
from cluster.shard.reads import reader as reading
from cluster.shard.storage.engine import Family
from cluster.shard.waiting import reads as waiting_reads
from cluster.shard.waiting.reads import WaitingReads
from cluster.shard.waiting.set_aside import UnansweredReads
from cluster.shard.waiting.table import WaitingTable
from tests.seeds import chance
from tests.shard.apply.operations import offloaded
from tests.shard.parts import STREAM
from tests.shard.persistence.disk import Disk, name
from tests.shard.reads.authored import COUNTER, Authored
from tests.shard.reads.leader import Leader

GATED = COUNTER.replace(
    "    gate = anyone\n    number: int = field.public(0)\n",
    """    number: int = field.public(0)

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.agent == "alice" or self.number > 0
""",
)
DOCUMENT = "document:tally/z@moot"
AT_LEAST = {"consistency": Consistency.AT_LEAST, "epoch": 1, "index": 9}


def run(shard, kind, key="a", channel="", who="alice@acme", unanswered=None, **more):
    """Return the reason of the failure, "ok", or the obstacle that the operation waits for."""
    turn, unanswered = ReadyBuilder(), unanswered or UnansweredReads()
    operation = Operation(1, kind, "tally", key, who, channel, **more)
    shard.reader.run(STREAM, operation, turn, float(shard.now_ms), unanswered)
    (outcome,) = [
        *(reply.failure.reason if reply.failure else "ok" for reply in turn.replies.get(STREAM, [])),
        *unanswered.set_aside,
    ]
    assert unanswered.set_aside.operations == ([] if turn.replies else [(STREAM, operation)])
    return outcome


@pytest.fixture(scope="module")
def shard():
    """A cold, a plain, a deleted and a held document, and a name whose only command was refused."""
    shard = Disk("abcd")
    shard.replay(offloaded(shard)[0])
    shard.apply(shard.command(CommandKind.DELETE, "c", DELETE_CHANNEL))
    shard.live("e")
    shard.cache.unready.hold(name("d"), doubted=False)
    return shard


@pytest.mark.parametrize(
    ("kind", "key", "more", "outcome"),
    [
        (Kind.READ, "a", {}, Obstacle.COLD),
        (Kind.READ, "b", {}, "ok"),
        (Kind.READ, "e", {}, Obstacle.CREATION),
        (Kind.WATCH, "x", {}, Obstacle.CREATION),
        (Kind.READ, "x", {"consistency": Consistency.ANY}, "UNKNOWN_DOCUMENT"),
        (Kind.READ, "b", {**AT_LEAST, "epoch": 0}, "ok"),
        (Kind.READ, "b", {**AT_LEAST, "consistency": Consistency.ANY}, "ok"),
        (Kind.READ, "b", {"channel": HTTP_CHANNEL}, "UNKNOWN_ROUTE"),
        (Kind.READ, "b", {"channel": "ab12/1"}, "UNKNOWN_BLOB"),
        (Kind.READ, "b", {"channel": HEARD_CHANNEL}, "UNKNOWN_BLOB"),
        (Kind.READ, "d", {"channel": HEARD_CHANNEL, "who": DOCUMENT}, "UNAVAILABLE"),
        (Kind.WATCH, "d", {"who": SUBSCRIBER}, "UNAVAILABLE"),
        (Kind.PRESENT, "b", {}, "UNAVAILABLE"),
        (Kind.ARGUMENTS, "b", {}, "UNAVAILABLE"),
        (Kind.LIST, "", {"index": HASH_SPACE, "credit": listings.LIST_PAGE_MAX}, "ok"),
        (Kind.LIST, "", {"index": 9}, "STALE_ROUTE"),
    ],
)
def test_the_outcome_of_a_read_depends_on_the_state_of_its_document(shard, kind, key, more, outcome):
    assert run(shard, kind, key, **more) == outcome


@pytest.mark.parametrize(("key", "outcome"), [("b", "UNAVAILABLE"), ("c", "DOCUMENT_DELETED"), ("x", "UNKNOWN_DOCUMENT")])
def test_a_confirmed_leader_does_not_wait_for_a_position_of_a_missing_document(shard, key, outcome):
    assert run(shard, Kind.READ, key, unanswered=UnansweredReads(confirmed=True), **AT_LEAST) == outcome


@pytest.mark.parametrize(("kind", "more"), [(Kind.READ, {}), (Kind.READ, AT_LEAST), (Kind.WATCH, {}), (Kind.UPLOAD, {})])
def test_a_stranger_learns_nothing_but_the_refusal(kind, more):
    assert run(Authored(GATED, "a"), kind, who="bob@acme", **more) == "PERMISSION_DENIED"


def test_a_deleted_space_answers_only_other_documents():
    shard = Disk("a")
    shard.metadata.absorb(ClusterMetadata(9, deleted_spaces=("tally",)))
    assert [run(shard, Kind.READ, who=who) for who in ("alice@acme", DOCUMENT)] == ["UNKNOWN_SPACE", "ok"]


def test_a_corrupt_checkpoint_stops_the_replica_and_is_hidden_from_the_client():
    shard = Disk("a").restart()
    shard.corrupt(Family.RECORDS, lambda *_: True)
    assert (run(shard, Kind.READ), bool(shard.damage.unreadable)) == ("UNAVAILABLE", True)


def test_exports_and_imports_of_moved_documents_are_redirected():
    shard = Disk("a")
    shard.cache.narrow((0, 1))
    assert run(shard, Kind.EXPORT) == run(shard, Kind.UPLOAD, who=importer_of("tally")) == "STALE_ROUTE"


def test_the_caller_learns_of_reads_that_may_be_slow(monkeypatch):
    def is_slow(shard, kind, **more):
        run(shard, kind, unanswered=(unanswered := UnansweredReads()), **more)
        return unanswered.met_large

    shard = Disk("a")
    assert [is_slow(shard, kind) for kind in (Kind.READ, Kind.EXPORT, Kind.QUERY)] == [False, True, True]
    assert is_slow(Authored(GATED, "a"), Kind.READ)
    monkeypatch.setattr(reading, "LARGE_BYTES", shard.live("a").weighed_bytes)
    assert is_slow(shard, Kind.READ)


def test_only_reads_that_run_code_wait_for_the_scheduler_or_a_backoff(monkeypatch):
    gated, plain = Authored(GATED, "a"), Disk("a")
    plain.fanout.reads = gated.reads
    plain.cache.attach(plain.cache.observer, gated.reads)
    gated.reads.saturated = True
    assert [run(each, Kind.READ) for each in (gated, plain)] == [Obstacle.TURN, "ok"]
    assert run(plain, Kind.WATCH, who=SUBSCRIBER) == Obstacle.TURN

    monkeypatch.setattr(gated.reads, "backoff_ms", lambda *_: 0.5)
    failure = gated.read(gated.operation(Kind.READ, "a", "", b"")).failure
    assert (failure.reason, failure.retry_after_ms) == ("OVERLOADED", 1)


def test_replies_that_must_not_overtake_a_delta_are_listed():
    shard = Authored(GATED, "ab")
    for kind, key in (Kind.WATCH, "a"), (Kind.READ, "b"), (Kind.READ, "a"), (Kind.EXPORT, "a"), (Kind.ARGUMENTS, "a"):
        assert run(shard, kind, key, credit=1) == "ok"
    assert shard.reader.answered == [(name("a"), STREAM, 1)] * 2


@pytest.mark.parametrize(
    ("kind", "more", "outcome"),
    [
        (Kind.READ, {}, Obstacle.UPGRADE),
        (Kind.READ, {"consistency": Consistency.ANY}, "ok"),
        (Kind.WATCH, {}, Obstacle.UPGRADE),
        (Kind.WATCH, {"who": SUBSCRIBER}, Obstacle.UPGRADE),
    ],
)
def test_linearizable_reads_and_watches_wait_for_an_upgrade_and_request_it(kind, more, outcome):
    shard = Disk("a")
    shard.live("a").code_revision = shard.programs.compilations.revision
    awaited = []
    shard.reader.upgrades = SimpleNamespace(due=lambda _: True, note_awaited=awaited.append)
    assert (run(shard, kind, **more), bool(shard.cache.touched)) == (outcome, outcome == Obstacle.UPGRADE)
    assert awaited == list(shard.cache.touched)


def test_a_full_cache_refuses_only_watches_that_would_pin_another_large_document(monkeypatch):
    shard = Disk("ab")
    shard.cache.budget.end_pass(1 << 40)
    assert run(shard, Kind.WATCH) == "ok"

    monkeypatch.setattr(reading, "LARGE_BYTES", shard.live("b").weighed_bytes)
    assert [run(shard, Kind.WATCH, key) for key in "ab"] == ["ok", "OVERLOADED"]
    shard.cache.budget.end_pass(0)
    assert run(shard, Kind.WATCH, "b") == "ok"


def test_every_read_leaves_the_queue_exactly_once_unless_its_watch_is_cancelled(monkeypatch):
    monkeypatch.setattr(waiting_reads, "READS_AT_ONCE", 2)
    source, table, inside = chance(), WaitingTable(), {}
    reads, watches, contexts = WaitingReads(table), table.watches, []
    for number in range(1, 900):
        left, document = [], name(source.choice("ab"))
        match source.choice(["add", "ask", "confirm", "serve"] * 3 + ["release", "continue", "cancel", "refuse", "end"]):
            case "add":
                operation = inside[number] = Operation(number, source.choice((Kind.READ, Kind.WATCH)), *document, "alice@acme")
                reads.add(STREAM, operation) if number % 3 else reads.add_confirmed([(STREAM, operation)])
            case "ask" if context := reads.begin():
                contexts.append(context)
                assert (reads.asked, reads.arrived) == (True, False)
            case "confirm" if contexts:
                reads.confirm(contexts.pop(0), source.randrange(3))
            case "serve" if ready := reads.ready(applied := source.randrange(3)):
                if number % 4 == 0:
                    reads.hold(ready)
                    assert {(each.space, each.key) for _, each in ready} <= set(reads.held)
                elif number % 4 == 1:
                    reads.defer(ready[0])
                    left = ready[1:]
                    assert reads.deferred_of(name(ready[0][1].key))
                elif number % 4 == 2:
                    reads.put_back(applied, ready)
                    assert reads.waits
                    assert (left := reads.ready(applied))[: len(ready)] == ready
                else:
                    left = ready
            case "release":
                reads.release([document]) if number % 2 else reads.release_all()
                assert document not in reads.held
            case "continue":
                left = reads.next_deferred(document)
                assert len(left) == 1 or (left, reads.deferred_of(document)) == ([], 0)
            case "cancel" if inside and inside[watch := source.choice(list(inside))].stays:
                assert watches.cancel(STREAM, watch) is inside.pop(watch)
            case "refuse" if contexts:
                left = reads.refuse(contexts.pop())
            case "end" if source.random() < 0.4:
                left = reads.refuse_all()
                assert (len(left), len(reads), reads.waits, reads.asked, reads.arrived) == (len(inside), 0, False, False, False)
                assert (list(reads.held), reads.deferred_of(document)) == ([], 0)

        assert all(inside.pop(operation.id) is operation for _, operation in left)
        assert bool(watches.streams) == any(operation.stays for operation in inside.values())
        assert len(reads) >= len(inside)
        if not (reads.asked or reads.arrived or reads.waits or reads.held or any(reads.deferred_of(name(key)) for key in "ab")):
            assert len(reads) == 0


@pytest.mark.parametrize(
    ("kind", "more"), [(Kind.READ, {}), (Kind.READ, AT_LEAST), (Kind.UPLOAD, {})], ids=["read", "future position", "upload"]
)
def test_the_gate_that_refuses_a_stranger_is_charged_to_that_stranger(kind, more, monkeypatch):
    shard = Authored(GATED, "a")
    reported = []
    monkeypatch.setattr(type(NO_OBSERVER), "report_read_failures", lambda observer, live, who: reported.append(str(who)))
    assert (run(shard, kind, who="eve@acme", **more), reported) == ("PERMISSION_DENIED", ["eve@acme"])


def test_a_reader_that_drops_its_totals_stops_following_changes():
    leader = Leader()
    leader.reader.drop_totals()
    assert (leader.reader.totals, leader.cache.listener) == (None, None)


@pytest.mark.parametrize(("event", "index"), [("nothing", 9), ("earlier batch", 1), ("refusal", 1)])
def test_a_required_index_delays_only_the_next_batch(event, index):
    waiting = WaitingReads(WaitingTable())
    read = Operation(1, Kind.READ, "tally", "a", "alice@acme")
    waiting.require(9)
    if event == "earlier batch":
        waiting.add(STREAM, read)
        waiting.begin()
    elif event == "refusal":
        waiting.refuse_all()
    waiting.add(STREAM, read)
    waiting.confirm(waiting.begin(), 1)
    assert [waiting.answerable(applied) for applied in (index - 1, index)] == [False, True]


@pytest.mark.parametrize("kind", [Kind.READ, Kind.WATCH, Kind.UPLOAD])
def test_an_operation_waits_for_the_links_that_its_gate_reads(kind):
    source = GATED.replace("field, measure", "field, link, measure").replace("self.number > 0", "self.parent.get(0) > 0")
    link = '    def base(self) -> int:\n        return 1\n\n    parent = link(base, key=lambda self: "x")\n\n'
    shard = Authored(source.replace("    @on.message", "    @read.export\n" + link + "    @on.message"), "a")
    assert run(shard, kind) == Obstacle.LINKS
