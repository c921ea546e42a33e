"""Tests how a replica fetches missing history from its peers and from retired copies, message by message."""

import math

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidName
from cluster.node.core.snapshot import retired_history
from cluster.node.core.snapshot.history import IN_VAIN_PATIENCES, PAUSE_MAX_MS, PULLS_MAX
from cluster.node.core.snapshot.rate_limit import TokenBucket
from cluster.node.core.snapshot.retired_history import IDLE_OFFERS, ReplayStatus, RetiredHistory
from cluster.node.core.snapshot.transfers import TransferConfig, Transfers
from cluster.shard.messages.copies import Label, RetiredHistoryChunk, RetiredHistoryPull
from cluster.shard.messages.ready import HistoryChunk, HistoryPull, ReadyBuilder
from cluster.shard.persistence.snapshot import MissingHistory
from tests.node.core.snapshot.stubs import Stub, make_context, make_replica, raise_damage, take_sent, work_for

PATIENCE_MS, KEEP_MS = 1_000, 500
ROW, INVALID_ROW = (b"a", b"row"), (b"", b"row")


class Store:
    """The store of a replica that is missing the history of the entries in (5, 20]."""

    def __init__(self):
        self.lacking, self.rows, self.changed = MissingHistory(5, 20, b"", math.inf), [], None
        self.asked_in_vain, self.ahead_of_log, self.inherits_until_ms, self.history_arrivals = True, False, 0, 0

    def write_history(self, rows, after, turn):
        if INVALID_ROW in rows:
            raise InvalidName("an empty name")
        self.rows += rows
        self.lacking = replace(self.lacking, after=after)

    def history_complete(self, turn):
        self.lacking = None

    def lack_only(self, first, last, turn):
        self.lacking = replace(self.lacking, first=first, last=last)

    def lacks_only_older(self, before_ms):
        return self.lacking.until_ms < before_ms


def make_incomplete(shard=1):
    replica = make_replica(shard, stored=Store(), cache=Stub(interval=(0, 99)), shard=Stub(start=0))
    replica.time_at, replica.raft.leader = lambda now_ms, wall_ms: now_ms, 3
    replica.raft.commit_index, replica.raft.snapshot_at = 30, lambda index: f"position {index}"
    return replica


class Puller:
    """A node with an incomplete replica, whose leader is on n3."""

    def __init__(self):
        self.replica, self.turn, self.now_ms = make_incomplete(), ReadyBuilder(), 0
        self.stored = self.replica.stored
        self.transfers = Transfers(TransferConfig(patience_ms=PATIENCE_MS, history_ms=lambda: KEEP_MS), lambda node: True, 0)
        self.transfers.look_after(self.adopt(self.replica), 0, self.turn)

    @staticmethod
    def adopt(replica):
        replica.stored.partial = replica.leader_node = replica.wants_snapshot = None
        return replica

    @property
    def deadline_ms(self):
        return self.transfers.deadline_ms(self.now_ms)

    def tick(self, now_ms=None):
        self.now_ms = self.deadline_ms if now_ms is None else now_ms
        self.transfers.tick(self.now_ms, self.turn, work_for)
        return take_sent(self.turn)

    def answer(self, sender, after=b"", through=b"a", **changes):
        chunk = HistoryChunk(1, sender, 1, after, [ROW], through, not through, False, 20, 99)
        self.transfers.on_item(self.replica, replace(chunk, **changes), self.now_ms, self.turn)
        return self.tick(self.now_ms)

    def fail_round(self, **changes):
        """Let all peers refuse, and return the pause before the next round."""
        sent = self.tick()
        while sent:
            sent = self.answer(sent[0][1].receiver, refused=True, **changes)
        return self.deadline_ms - self.now_ms


def request(peer, after=b"", last=20, partial=False, documents=None):
    return [(f"n{peer}", HistoryPull(1, 1, peer, 5, last, after, partial, documents))]


def test_history_comes_from_the_leader_first_and_continues_at_the_next_peer():
    node = Puller()
    assert (node.stored.asked_in_vain, node.tick(0), node.deadline_ms) == (False, request(3), PATIENCE_MS)
    node.transfers.look_after(node.replica, 0, node.turn)
    assert node.answer(2) == node.answer(3, b"x") == node.answer(3, later=True) == node.answer(3, gap=(0, 0)) == []

    assert (node.tick(900), node.answer(3), node.deadline_ms) == ([], request(3, b"a"), 900 + 3 * 900)
    node.stored.changed = Stub(list_after=lambda after: [after + b"b"])
    assert (node.tick(3_599), node.tick(3_600)) == ([], request(2, b"a", documents=[b"ab"]))
    assert (node.answer(2, b"a", b""), node.stored.rows, node.stored.lacking) == ([], [ROW, ROW], None)
    assert (node.deadline_ms, node.answer(2, b"a", b"")) == (math.inf, [])

    node.stored.lacking, node.stored.changed = MissingHistory(5, 20, b""), None
    node.transfers.look_after(node.replica, node.now_ms, node.turn)
    assert node.tick() == request(3)


@pytest.mark.parametrize("changes", [{"refused": True}, {"end": 98}, {"end": 1}, {"ended": False}, {"rows": [INVALID_ROW]}, {}])
def test_an_unusable_response_moves_the_search_to_the_next_peer(changes):
    node = Puller()
    node.tick(0)
    node.replica.health.no_room = not changes
    assert (node.answer(3, b"", b"", **changes), node.stored.rows) == (request(2), [])


def test_a_response_for_a_smaller_gap_is_requested_again():
    node = Puller()
    node.tick(0)
    node.stored.lacking = MissingHistory(5, 30, b"")
    assert (node.answer(3), node.stored.rows) == (request(3, last=30), [])


def test_history_is_not_complete_while_the_checkpoints_are_ahead_of_the_log():
    node = Puller()
    node.stored.ahead_of_log = True
    node.tick(0)
    assert node.answer(3) == request(3, b"a")
    assert node.answer(3, b"a", b"") == node.answer(3, b"a", b"") == []
    assert (len(node.stored.rows), node.deadline_ms, node.tick()) == (2, PATIENCE_MS, request(3, b"a"))


@pytest.mark.parametrize("hope", ["connection", "later", "inheritance", "rows"])
def test_rounds_back_off_until_there_is_reason_for_hope(hope):
    node = Puller()
    for rounds in range(8):
        assert node.fail_round() == min(PATIENCE_MS * 2**rounds, PAUSE_MAX_MS)
        assert node.stored.asked_in_vain == (2 ** (rounds + 1) >= IN_VAIN_PATIENCES)
    node.transfers.node_connected("n9", node.now_ms)
    assert node.deadline_ms == node.now_ms + PAUSE_MAX_MS

    if hope == "connection":
        node.transfers.node_connected("n2", node.now_ms)
        assert node.deadline_ms == node.now_ms
    node.stored.inherits_until_ms = node.deadline_ms + (hope == "inheritance")
    if hope == "rows":
        node.tick()
        node.answer(3)
    assert node.fail_round(later=hope == "later", after=node.stored.lacking.after) == PATIENCE_MS
    assert not node.stored.asked_in_vain


@pytest.mark.parametrize(("age_ms", "is_ahead", "gives_up"), [(1, False, True), (0, False, False), (1, True, False)])
def test_only_history_beyond_its_retention_is_given_up_and_only_after_the_longest_pause(age_ms, is_ahead, gives_up):
    node = Puller()
    node.stored.lacking, node.stored.ahead_of_log = MissingHistory(5, 20, b"", -KEEP_MS - 1), is_ahead
    while 2 * node.fail_round() < PAUSE_MAX_MS:
        assert node.stored.lacking

    node.stored.lacking = MissingHistory(5, 20, b"", node.deadline_ms - KEEP_MS - age_ms)
    assert (node.fail_round(), node.stored.lacking is None) == (math.inf if gives_up else PAUSE_MAX_MS, gives_up)


def test_requests_are_limited_per_node_and_a_lost_peer_or_replica_frees_its_slot():
    node = Puller()
    others = [node.adopt(make_incomplete(shard)) for shard in range(2, 6)]
    for other in others:
        node.transfers.look_after(other, 1, node.turn)
    assert (len(node.tick(1)), node.deadline_ms) == (PULLS_MAX, 1 + PATIENCE_MS)
    node.transfers.node_connected("n3", 2)
    node.transfers.node_lost("n2", 2, node.turn, work_for)
    assert node.tick(2) == []

    node.transfers.forget(2)
    node.transfers.forget(3)
    others[2].stored.lacking = None
    assert [pull.shard for _, pull in node.tick(2)] == [5]
    others[3].stored.lacking = None
    node.transfers.node_lost("n3", 3, node.turn, work_for)
    assert (node.tick(3), node.deadline_ms) == (request(2), 3 + PATIENCE_MS)
    node.stored.lacking = None
    assert (node.tick(4), node.deadline_ms) == ([], math.inf)


def test_incomplete_histories_are_copied_once_after_several_failed_rounds():
    node, gap = Puller(), (0, 9)
    node.stored.changed = Stub(list_after=lambda after: None)
    assert [node.fail_round(gap=gap), node.fail_round(gap=gap)] == [PATIENCE_MS, 2 * PATIENCE_MS]
    node.tick()
    assert node.answer(3, refused=True, gap=gap) == request(3, partial=True)
    assert node.answer(3) == [], "this is a late response to a request for the whole history"
    node.stored.asked_in_vain = True
    assert (node.answer(3, gap=gap), node.stored.asked_in_vain) == (request(3, b"a", partial=True), False)
    assert (node.tick(), node.answer(2, refused=True)) == (request(2), [])

    node.tick()
    assert node.answer(3, refused=True, gap=gap) == request(3, b"a", partial=True)
    assert (node.answer(3, b"a", b"", gap=gap), node.stored.lacking.after, len(node.stored.rows)) == (request(2), b"", 2)
    node.answer(2, refused=True)
    assert node.deadline_ms - node.now_ms == 8 * PATIENCE_MS

    node.tick()
    assert node.answer(3, refused=True, gap=gap) == request(2)
    node.answer(2, refused=True)
    node.tick()
    assert node.answer(3, refused=True, gap=(0, 8)) == request(3, partial=True), "the peer has received more"
    node.answer(3, b"", b"", gap=(0, 8))

    del node.replica.places[2]
    node.answer(2, refused=True)
    node.tick()
    assert node.answer(3, refused=True, gap=(0, 8)) == request(3, partial=True), "the removed peer may have passed on rows"


# -- retired copies -------------------------------------------------------------------------------------------------------

LABEL = Label(0, 99, 0, 0, 25, 5, 25, (0, 0), True)


class Custodian:
    """A node with an incomplete replica and a retired copy. The copy has two chunks, and sends one every 100 ms."""

    def __init__(self, monkeypatch):
        self.context, self.replica, self.steps = make_context(), make_incomplete(), []
        self.context.replicas[1], self.stored = self.replica, self.replica.stored
        replays = Stub(step=lambda *_: self.steps.pop(0), forget_destroyed=self.steps.clear)
        self.history = RetiredHistory(self.context, TokenBucket(1_000, 1, 0), 100, {LABEL: 77}.get, lambda _: None, replays)
        monkeypatch.setattr(retired_history, "read_history", lambda _, wanted, size: ([ROW], b"a" * (not wanted.after), size))

    def offer(self, times=IDLE_OFFERS + 1, label=LABEL, node="n2"):
        self.is_covered = [self.history.offer(self.replica, node, label) for _ in range(times)][-1]
        return [pull for _, pull in take_sent(self.context.turn)]

    def answer(self, pull, through=b"", node="n2", rows=(ROW,)):
        self.history.on_chunk(node, RetiredHistoryChunk(1, pull, [*rows], through), 0)
        return [pull for _, pull in take_sent(self.context.turn)]

    def tick(self, now_ms):
        self.history.tick(now_ms)
        return take_sent(self.context.turn)


@pytest.fixture
def node(monkeypatch):
    return Custodian(monkeypatch)


def test_a_retired_copy_is_asked_only_after_the_members_have_stopped_sending(node):
    assert node.offer(IDLE_OFFERS) == []
    node.stored.history_arrivals += 1
    assert node.offer(IDLE_OFFERS) == []
    first = RetiredHistoryPull(1, LABEL, 5, 20, b"")
    assert (node.offer(1), node.is_covered) == ([first], False)

    assert node.answer(first, b"a", "n3") == node.answer(first, b"a", rows=[INVALID_ROW]) == []
    assert node.answer(first, b"a") == node.offer(1) == [replace(first, after=b"a")]
    assert (node.answer(first, b"a"), node.stored.rows, node.stored.lacking.after) == ([], [ROW], b"")

    node.stored.lacking = MissingHistory(5, 21, b"")
    assert (node.answer(replace(first, after=b"a"), b"b"), node.offer(1)) == ([], [replace(first, last=21)])


@pytest.mark.parametrize(("changes", "asks"), [({"is_intact": False}, False), ({"index": 5}, False), ({"index": 6}, True)])
def test_a_retired_copy_must_be_intact_and_reach_into_the_gap(node, changes, asks):
    assert (bool(node.offer(label=replace(LABEL, **changes))), node.is_covered) == (asks, False)


@pytest.mark.parametrize(
    ("changes", "gap", "replays", "is_covered"),
    [
        ({}, (0, 0), False, True),
        ({"history_through": 20, "end": 0}, (0, 0), False, True),
        ({"history_through": 19}, (19, 20), True, False),
        ({"history_through": 19, "log_start": 1}, (19, 20), False, False),
        ({"history_through": 15, "index": 15, "history_gap": (7, 9)}, (7, 20), False, True),
        ({"history_gap": (7, 9)}, (7, 9), False, True),
        ({"end": 50}, (5, 20), False, True),
    ],
)
def test_a_drained_copy_leaves_only_the_gap_that_it_cannot_fill(node, changes, gap, replays, is_covered):
    label = replace(LABEL, **changes)
    (pull,) = node.offer(label=label)
    assert pull.committed == ("position 30" if replays else None)
    (pull,) = node.answer(replace(pull, committed=None), b"a")
    assert (pull.committed, node.answer(pull), node.answer(pull), len(node.stored.rows)) == (None, [], [], 2)
    assert ((node.stored.lacking.first, node.stored.lacking.last), list(node.context.schedule.moved)) == (gap, [1])

    node.stored.lacking = MissingHistory(5, 20, b"")
    assert (node.offer(1, label), node.is_covered) == ([], is_covered)


@pytest.mark.parametrize("obstacle", ["failed", "no_room", "replaced", "complete", "ahead"])
def test_a_replica_that_cannot_take_the_rows_keeps_its_gap(node, obstacle):
    (pull,) = node.offer()
    node.replica.health.failed, node.replica.health.no_room = obstacle == "failed", obstacle == "no_room"
    node.context.replicas[1] = make_incomplete() if obstacle == "replaced" else node.replica
    node.stored.lacking = lacking = None if obstacle == "complete" else node.stored.lacking
    node.stored.ahead_of_log = obstacle == "ahead"
    assert (node.answer(pull), node.stored.lacking, bool(node.stored.rows)) == ([], lacking, obstacle == "ahead")


@pytest.mark.parametrize("change", ["nothing", "complete", "stopped"])
def test_housekeeping_forgets_replicas_that_need_no_history(node, change):
    node.offer()
    lacking, node.steps[:] = node.stored.lacking, ["a replay of a destroyed copy"]
    node.stored.lacking = None if change == "complete" else lacking
    node.context.replicas[1] = None if change == "stopped" else node.replica
    node.history.forget_complete()

    node.stored.lacking = lacking
    assert (len(node.offer(1)), node.steps) == (change == "nothing", [])


def test_a_local_copy_hands_over_its_rows_within_the_rate_limit(node):
    assert node.history.deadline_ms(0) == math.inf
    assert (node.offer(node="n1"), node.context.schedule.tasks_due) == ([], True)
    assert (node.tick(0), node.history.deadline_ms(0), node.tick(50), node.stored.rows) == ([], 100, [], [ROW])
    assert (node.tick(100), node.stored.rows, node.history.deadline_ms(100)) == ([], [ROW, ROW], math.inf)


def test_a_copy_applies_its_entries_before_it_answers_and_drops_what_it_cannot_answer(node, monkeypatch):
    pull = RetiredHistoryPull(1, LABEL, 5, 20, b"")
    node.steps[:] = [ReplayStatus.RUNNING, ReplayStatus.ENDED, ReplayStatus.STALLED]
    node.history.on_pull("n2", replace(pull, committed="position"), 0)
    assert [node.tick(0) for _ in range(3)] == [[], [], [("n2", RetiredHistoryChunk(1, pull, [ROW], b"a"))]]

    for unanswered in (replace(pull, committed="position"), replace(pull, label=replace(LABEL, index=1)), pull):
        if unanswered is pull:
            monkeypatch.setattr(retired_history, "read_history", raise_damage)
        node.history.on_pull("n2", unanswered, 100)
        assert (node.tick(100), node.history.deadline_ms(100)) == ([], math.inf)
