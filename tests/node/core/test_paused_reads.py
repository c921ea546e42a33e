"""Tests that a paused gate, policy or view delays only its own document, and shows what it would have shown without a pause."""

import json
import random

import pytest

from cluster.documents.fibers import FIBERS
from cluster.documents.state.patches.patch import apply_patch
from cluster.foundation.session.operations import Consistency, Kind, Operation
from cluster.ids import DocumentId, ShardId
from cluster.shard.map.hashing import key_hash
from cluster.shard.reads import paused_reads
from cluster.shard.scheduling.busy import BusyRead
from cluster.shard.scheduling.handler_costs import EXPENSIVE_MS
from cluster.shard.scheduling.read_scheduler import VIEWS
from tests.documents.pauses import pausing
from tests.node.core.alarm_cluster import authored
from tests.node.core.replicas.aborting_cluster import SHARD, replica_of
from tests.node.core.world import failure_of

SPACE = "books"
A = DocumentId(SPACE, "a")
SOURCE = """
from cluster import Command, Document, Principal, Record, Table, field, on, read

class Line(Record):
    owner: str
    cents: int

class Book(Document):
    banned: list[str] = field.private()

    @read.gate
    def enter(self, who: Principal) -> bool:
        return all(name != who.agent for name in self.banned)

    @read.policy
    def is_even(self, who: Principal) -> bool:
        return sum(line.cents for line in self.lines) % 2 == len(who.agent) % 2

    @read.policy
    def owns(self, line: Line, who: Principal) -> bool:
        return line.owner == who.agent

    lines: Table[Line] = field.visible(owns)
    last: int = field.visible(is_even, 0)

    @read.view
    def total(self) -> int:
        return sum(line.cents for line in self.lines)

    @read.view
    def mine(self, who: Principal, times: int = 1) -> int:
        return times * sum(line.cents for line in self.lines if line.owner == who.agent)

    @on.message
    def add(self, ctx: Command, cents: int) -> None:
        self.lines.put(Line(ctx.sender.agent, cents))
        self.last = cents

    @on.message
    def ban(self, ctx: Command, name: str) -> None:
        self.banned.append(name)
"""
SHARED = SOURCE.replace("field.visible(owns)", "field.private()").replace("@read.view\n    def mine", "def _mine")
"""Viewers with the same result of `is_even` share their views."""
PLAIN = """
from cluster import Command, Document, anyone, field, on

class Book(Document):
    gate = anyone
    lines: list[list[int]] = field.public()

    @on.message
    def add(self, ctx: Command, cents: int) -> None:
        self.lines.append([cents])
"""


class Books:
    """A cluster with the documents a and b. While `holding` is set, reads of `a` stay paused once they have their result."""

    def __init__(self, monkeypatch, source=SOURCE, nodes=1):
        self.holding = False
        self.runs = 0
        self.world, self.writer = authored(SPACE, source, nodes=nodes, shards=1)
        for key in "ab":
            self.writer.result(Kind.CREATE, key, space=SPACE)
            self.add(key, 1)
        self.leader = self.world.leader_of(SHARD)
        self.replica = replica_of(self.leader)
        read_only = paused_reads.read_only

        def read_and_hold(function, arguments):
            self.runs += 1
            result = read_only(function, arguments)
            while self.holding == function.__name__ and not FIBERS.current.cancelled:
                FIBERS.pause()
            return result

        monkeypatch.setattr(paused_reads, "read_only", read_and_hold)

    def client(self):
        return self.world.client(self.leader.name)

    def add(self, key, cents, principal="alice@acme"):
        return self.writer.insist(Kind.SEND, key, "add", {"cents": cents}, space=SPACE, principal=principal)

    def hold(self, function, submit, node=None):
        """Submit an operation, and return its ID once the named function has paused for it."""
        self.holding = function
        number = submit()
        self.world.run(100)
        assert isinstance(replica_of(node or self.leader).cache.unready.busy[A], BusyRead)
        return number

    def finish(self):
        self.holding = False
        self.world.run(500)
        assert not FIBERS.paused


def view_of(client, watch):
    """Apply the deltas of a watch, each of which must start where the previous one has ended."""
    view, index = None, -1
    for delta in [each for each in client.deltas if each.watch == watch]:
        assert (delta.failure, delta.from_index) == (None, index)
        body = json.loads(delta.body)
        view = body if delta.reset else apply_patch(view, body)
        index = delta.index
    return view


@pytest.fixture
def fibers():
    with pausing(lambda: False):
        yield


@pytest.mark.parametrize("source", [SOURCE, SHARED], ids=["per viewer", "shared"])
@pytest.mark.parametrize("seed", range(4))
def test_reads_and_watches_show_the_same_with_pauses_at_any_point(monkeypatch, source, seed):
    def run(share):
        pauses, actions = random.Random(seed), random.Random(seed)
        with pausing(lambda: pauses.random() < share):
            books = Books(monkeypatch, source)
            clients = {name: books.client() for name in ("alice@acme", "bob@acme", "carol@acme", "dave@acme")}
            watches = {name: client.submit(Kind.WATCH, "a", space=SPACE, principal=name) for name, client in clients.items()}
            for _ in range(12):
                name = actions.choice(list(clients))
                clients[name].submit(Kind.READ, "a", space=SPACE, principal=name)
                books.add("a", actions.randrange(9), name)
            books.world.run(3_000)
            views = {name: view_of(client, watches[name]) for name, client in clients.items()}
            for name, client in clients.items():
                assert views[name] == client.result(Kind.READ, "a", space=SPACE, principal=name)
                assert all(len(replies) == 1 and replies[0].failure is None for replies in client.replies.values())
                if source is SOURCE:  # a viewer that changes its class may need a full view
                    assert [delta.reset for delta in client.deltas].count(True) == 1
            monkeypatch.undo()
            return views, books.replica.fanout.work.pauses

    expected, _ = run(0.0)
    views, pauses = run(0.3)
    assert (views, pauses > 20) == (expected, True)


def test_a_neighbour_is_served_while_commands_wait_for_a_paused_read(monkeypatch, fibers):
    books = Books(monkeypatch)
    client = books.client()
    read = books.hold("_show", lambda: client.submit(Kind.READ, "a", space=SPACE))
    write = client.submit(Kind.SEND, "a", "add", {"cents": 5}, space=SPACE)
    assert books.add("b", 2).index == 3
    assert client.replies == {}

    books.finish()
    assert [each.id for each in client.order] == [read, write]
    assert (json.loads(client.reply_to(read).payload)["total"], books.runs) == (1, 1)


def test_a_queue_of_reads_that_pause_neither_starves_a_command_nor_stops_apply(monkeypatch):
    with pausing():
        books = Books(monkeypatch, nodes=3)
        client = books.client()
        reads = [client.submit(Kind.READ, "a", space=SPACE, principal=f"user{number}@acme") for number in range(6)]
        books.world.run_until(lambda: A in books.replica.cache.unready.busy)
        write = client.submit(Kind.SEND, "a", "add", {"cents": 5}, space=SPACE)

        def is_answered():
            assert not any(busy.blocks_apply for busy in books.replica.cache.unready.busy.values())
            return write in client.replies

        books.world.run_until(is_answered)
        assert [client.reply_to(each).index for each in reads] == [2, 3, 3, 3, 3, 3]


def test_the_result_of_a_paused_read_goes_to_nobody_else(monkeypatch, fibers):
    books = Books(monkeypatch)
    alice, bob = books.client(), books.client()
    left = books.hold("_project", lambda: alice.submit(Kind.WATCH, "a", space=SPACE))
    watch = bob.submit(Kind.WATCH, "a", space=SPACE, principal="bob@acme")
    alice.submit_all(Operation(left, Kind.UNWATCH, SPACE, "a", "alice@acme"))
    books.world.run(100)
    books.finish()
    assert (alice.deltas, view_of(bob, watch)["lines"]) == ([], {})


def test_viewers_that_share_a_delta_need_no_fibers_of_their_own(monkeypatch, fibers):
    books = Books(monkeypatch, SHARED.replace("field.visible(is_even, 0)", "field.public(0)"))
    viewers = [books.client() for _ in range(5)]
    for number, viewer in enumerate(viewers):
        viewer.call(Kind.WATCH, "a", space=SPACE, principal=f"user{number}@acme")
    books.runs = 0
    books.add("a", 2)
    books.world.run(100)
    assert [viewer.deltas[-1].index for viewer in viewers] == [3] * 5
    assert books.runs == 2, "one for the first viewer's policies, and one for the delta"


def test_a_paused_gate_denies_access(monkeypatch):
    with pausing():
        books = Books(monkeypatch)
        books.writer.result(Kind.SEND, "a", "ban", {"name": "bob"}, space=SPACE)
        for kind in (Kind.READ, Kind.WATCH):
            assert failure_of(books.client().call(kind, "a", space=SPACE, principal="bob@acme")).reason == "PERMISSION_DENIED"
        assert books.replica.fanout.work.pauses


def test_the_first_view_of_a_large_document_pauses_although_it_runs_no_code(monkeypatch):
    with pausing():
        books = Books(monkeypatch, PLAIN)
        client = books.client()
        client.result(Kind.READ, "a", space=SPACE)
        assert not books.runs

        monkeypatch.setattr(paused_reads, "LARGE_BYTES", 0)
        watch = books.hold("_project", lambda: client.submit(Kind.WATCH, "a", space=SPACE))
        books.finish()
        assert (view_of(client, watch), len(client.replies[watch])) == ({"lines": [[1]]}, 1)


def test_the_reply_to_a_command_follows_the_delta_that_has_paused(monkeypatch, fibers):
    books = Books(monkeypatch)
    client = books.client()
    watch = client.call(Kind.WATCH, "a", space=SPACE).id
    write = books.hold("add_body", lambda: client.submit(Kind.SEND, "a", "add", {"cents": 5}, space=SPACE))
    assert write not in client.replies

    books.finish()
    assert client.order[-2:] == [client.deltas[-1], client.reply_to(write)]
    assert (view_of(client, watch)["total"], client.deltas[-1].reset) == (6, False)


def test_new_arguments_are_computed_once_although_their_view_pauses(monkeypatch, fibers):
    books = Books(monkeypatch)
    client = books.client()
    watch = client.call(Kind.WATCH, "a", space=SPACE).id
    change = client.operation(Kind.ARGUMENTS, "a", space=SPACE)
    change.watch, change.version, change.arguments = watch, 1, b'{"mine":{"times":7}}'
    books.hold("add_body", lambda: client.submit_all(change))
    books.finish()
    assert (view_of(client, watch)["mine"], client.deltas[-1].reset) == (7, False)


def test_a_viewer_that_leaves_during_a_pause_leaves_no_projection(monkeypatch, fibers):
    books = Books(monkeypatch)
    leaving, staying = books.client(), books.client()
    watch = leaving.call(Kind.WATCH, "a", space=SPACE, principal="bob@acme").id
    staying.call(Kind.WATCH, "a", space=SPACE)
    books.hold("add_body", lambda: books.writer.submit(Kind.SEND, "a", "add", {"cents": 5}, space=SPACE))
    books.replica.fanout.close((books.leader.name, leaving.number), watch)
    books.finish()
    assert [str(who) for who, _ in books.replica.fanout._watched[A].projections] == ["alice@acme"]


def test_a_follower_applies_the_next_command_before_its_next_read_can_pause(monkeypatch, fibers):
    books = Books(monkeypatch, nodes=3)
    follower = books.world.others(books.leader)[0]
    client = books.world.client(follower.name)
    books.world.run(500)
    first = books.hold("_show", lambda: client.submit(Kind.READ, "a", space=SPACE, consistency=Consistency.ANY), follower)
    second = client.submit(Kind.READ, "a", space=SPACE, consistency=Consistency.ANY)
    books.add("a", 2)
    books.world.run(500)
    books.finish()
    assert [client.reply_to(each).index for each in (first, second)] == [2, 3]


def test_a_split_waits_for_a_paused_read(monkeypatch, fibers):
    books = Books(monkeypatch)
    client = books.client()
    read = books.hold("_show", lambda: client.submit(Kind.READ, "a", space=SPACE))
    books.world.tell_system("split", {"shard": SHARD, "at": key_hash(*A)})
    books.world.run(2_000)
    assert ShardId(2) not in books.leader.core.replicas

    books.finish()
    assert ShardId(2) in books.leader.core.replicas
    assert (client.reply_to(read).index, books.add("a", 2).index) == (2, 3)


def test_saving_all_checkpoints_finishes_a_read_and_lets_no_other_pause(monkeypatch):
    with pausing():
        books = Books(monkeypatch)
        client = books.client()
        watch = books.hold("admits", lambda: client.submit(Kind.WATCH, "a", space=SPACE))
        books.holding = False
        books.leader.core.replica_set.save_records(SHARD)
        assert (books.replica.cache.unready.busy, books.replica.cache.oldest_unsaved()) == ({}, None)
        assert client.reply_to(watch).failure is None


def test_the_whole_time_of_a_paused_read_is_recorded_and_an_exhausted_budget_backs_off(monkeypatch, fibers):
    books = Books(monkeypatch)
    client = books.client()
    read = books.hold("_show", lambda: client.submit(Kind.READ, "a", space=SPACE))
    busy, reads = books.replica.cache.unready.busy[A], books.replica.cache.reads
    busy.spent_ms, busy.exhausted = 3 * EXPENSIVE_MS, True
    books.holding = False
    assert client.reply_to(read).failure is None
    assert reads.scheduler.expected_read_ms(A, VIEWS) == 3 * EXPENSIVE_MS
    assert A in reads.scheduler.backoffs.streaks


def test_an_expensive_read_waits_for_the_commands_in_flight_and_holds_back_the_next(monkeypatch, fibers):
    books = Books(monkeypatch, nodes=3)
    books.leader.skip_slow_start("add")
    scheduler = books.replica.services.scheduler
    scheduler.record_read(A, VIEWS, scheduler.clock(), 2 * EXPENSIVE_MS)
    books.world.run(3_000)
    books.world.delay_ms = lambda sender, receiver, lane: 40.0
    client = books.client()

    first = client.submit(Kind.SEND, "a", "add", {"cents": 2}, space=SPACE)
    books.world.run(10)
    read = client.submit(Kind.READ, "a", space=SPACE, consistency=Consistency.ANY)
    books.world.run(10)
    second = client.submit(Kind.SEND, "a", "add", {"cents": 3}, space=SPACE)
    books.world.run(10)
    assert (books.runs, books.replica.raft.last_index - books.replica.applied) == (0, 1)
    assert [client.reply_to(each).index for each in (first, read, second)] == [3, 3, 4]
